//! The list of a cluster's groups, and the coordinators, offsets and members of many.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::join;
use highwater_base::ErrorCode;
use highwater_client::ClientError;
use highwater_client::calls::{
    AnswerError, Call, CommittedOffset, DescribeConsumerGroup, DescribeGroup, DescribeShareGroup,
    DescribeStreamsGroup, DescribedGroup, GroupList, ListGroups, OffsetCommit, ResetShareOffsets,
    Target,
};
use highwater_client::driver::any_runtime::Client;
use highwater_client::driver::{Coordinators, Responses, Runtime};
use highwater_client::group::TopicPartition;
use highwater_wire::find_coordinator::{FindCoordinatorRequest, FindCoordinatorResponse};
use highwater_wire::offset_fetch::{
    OffsetFetchRequest, OffsetFetchRequestGroup, OffsetFetchResponse,
};
use highwater_wire::{ApiKey, Array, EncodeError, describe_share_group_offsets as share};

use super::{Results, at_brokers, passes_soon, pipelined, until_settled};

pub(crate) const OFFSETS_TOPIC: &str = Coordinators::GROUPS.topic;

/// How long a complete list waits for a coordinator that is moving.
const ELECTION_MS: u64 = 1_000;

/// The last version of OffsetFetch that names topics.
const FETCH_BY_NAME: i16 = 9;

pub(crate) type Offsets = BTreeMap<TopicPartition, CommittedOffset>;

/// Groups by their names, and why there may be more.
pub(crate) type Listing = (BTreeMap<String, Group>, Vec<ClientError>);

/// Decides which topics' offsets are wanted.
pub(crate) type TopicFilter<'a> = &'a dyn Fn(&str) -> bool;

/// A group of one cluster.
#[derive(Clone, Debug, Default)]
pub(crate) struct Group {
    pub name: String,
    /// `classic`, `consumer`, `share` or `streams`. Kafka before 3.8 has only the first, and sends none.
    pub kind: String,
    /// Also true if the cluster does not say, as Kafka before 2.6.
    pub may_have_members: bool,
    pub coordinator: i32,
}

impl Group {
    pub fn is_queue(&self) -> bool {
        self.kind == "share"
    }
}

/// The offsets of one group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Standing {
    pub offsets: Offsets,
    /// The partitions of copies in which the group has committed in this cluster.
    pub local: BTreeSet<TopicPartition>,
}

impl Standing {
    /// Adds one row of a response. An error in a topic that is not wanted does not count.
    fn add(
        &mut self,
        at: TopicPartition,
        code: i16,
        found: CommittedOffset,
        is_local: bool,
    ) -> Result<(), ClientError> {
        ClientError::check(&at.to_string(), code, None)?;
        if found.offset >= 0 {
            self.local.extend(is_local.then(|| at.clone()));
            self.offsets.insert(at, found);
        }
        Ok(())
    }
}

/// A group that does not exist has no offsets.
fn check_group(code: i16) -> Result<(), ClientError> {
    match ErrorCode::from_code(code) {
        Some(ErrorCode::GroupIdNotFound) => Ok(()),
        _ => ClientError::check("its offsets", code, None),
    }
}

/// The groups of all brokers. Unlike [`list_all`], it silently misses a group whose coordinator is moving.
pub(crate) async fn list<R: Runtime>(client: &Client<R>) -> Listing {
    listing_of(client.call_all(&ListGroups::default()).await)
}

/// A list that is known to be complete, for steps that cannot be undone.
pub(crate) async fn list_all<R: Runtime>(client: &Client<R>) -> Listing {
    let mut coordinators = Coordinators::GROUPS;
    coordinators.is_strict = true;
    coordinators.election_ms = ELECTION_MS;

    let is_final = |it: &Responses<GroupList>| !it.errors().any(|error| passes_soon(&error));
    listing_of(
        coordinators
            .ask(client, &ListGroups::default(), is_final)
            .await,
    )
}

fn listing_of(responses: Result<Responses<GroupList>, ClientError>) -> Listing {
    let responses = match responses {
        Ok(responses) => responses,
        Err(error) => return (BTreeMap::new(), vec![error]),
    };

    let (mut groups, errors) = (BTreeMap::new(), responses.errors().collect());
    for (coordinator, list) in responses.found {
        for listed in list.groups {
            let group = Group {
                name: listed.group.clone(),
                kind: listed.kind.to_ascii_lowercase(),
                may_have_members: listed.state != "Empty",
                coordinator,
            };
            groups.insert(listed.group, group);
        }
    }
    (groups, errors)
}

struct FindCoordinators(Vec<String>);

impl Call for FindCoordinators {
    const API: ApiKey = ApiKey::FindCoordinator;
    type Answer = Results<String, i32>;

    fn encode(&self, version: i16, out: &mut Vec<u8>) -> Result<(), EncodeError> {
        let keys = Vec::from_iter(self.0.iter().map(String::as_str));
        FindCoordinatorRequest {
            key: keys[0],
            key_type: 0,
            coordinator_keys: Array::from(&keys),
        }
        .encode(version, out)
    }

    fn decode(&self, version: i16, body: &[u8]) -> Result<Self::Answer, AnswerError> {
        let response = FindCoordinatorResponse::parse(version, body)?;
        let row = |key: &str, code: i16, node: i32| {
            (
                key.to_owned(),
                ClientError::check("its coordinator", code, None).map(|()| node),
            )
        };
        Ok(match version {
            ..4 => [row(&self.0[0], response.error_code, response.node_id)].into(),
            _ => (response.coordinators.iter())
                .map(|it| row(it.key, it.error_code, it.node_id))
                .collect(),
        })
    }
}

/// The coordinator of each group, whether it exists or not.
pub(crate) async fn coordinators<R: Runtime>(
    client: &Client<R>,
    names: Vec<String>,
) -> Results<String, i32> {
    let attempt = async |names: Vec<String>, _| {
        let anywhere = names.into_iter().map(|name| (None, name));
        at_brokers(client, anywhere.collect(), FindCoordinators).await
    };
    until_settled::<R, _, _>(names, attempt).await
}

struct FetchOffsets<'a> {
    groups: Vec<String>,
    is_wanted: TopicFilter<'a>,
    require_stable: bool,
}

fn committed(offset: i64, metadata: Option<&str>) -> CommittedOffset {
    CommittedOffset {
        metadata: metadata.filter(|it| !it.is_empty()).map(str::to_owned),
        ..CommittedOffset::at(offset)
    }
}

impl Call for FetchOffsets<'_> {
    const API: ApiKey = ApiKey::OffsetFetch;
    const VERSION_MAX: i16 = FETCH_BY_NAME;
    type Answer = Results<String, Standing>;

    fn encode(&self, version: i16, out: &mut Vec<u8>) -> Result<(), EncodeError> {
        let groups = Vec::from_iter(self.groups.iter().map(|group_id| OffsetFetchRequestGroup {
            group_id,
            topics: None,
            ..Default::default()
        }));
        OffsetFetchRequest {
            group_id: &self.groups[0],
            topics: None,
            groups: Array::from(&groups),
            require_stable: self.require_stable,
        }
        .encode(version, out)
    }

    fn decode(&self, version: i16, body: &[u8]) -> Result<Self::Answer, AnswerError> {
        let response = OffsetFetchResponse::parse(version, body)?;
        if version < 8 {
            let mut standing = Standing::default();
            let mut topics = response
                .topics
                .iter()
                .filter(|it| (self.is_wanted)(it.name));
            let read = check_group(response.error_code).and(topics.try_for_each(|topic| {
                topic.partitions.iter().try_for_each(|row| {
                    let at = TopicPartition::new(topic.name, row.partition_index);
                    standing.add(
                        at,
                        row.error_code,
                        committed(row.committed_offset, row.metadata),
                        false,
                    )
                })
            }));
            return Ok([(self.groups[0].clone(), read.map(|()| standing))].into());
        }

        let groups = response.groups.iter().map(|group| {
            let mut standing = Standing::default();
            let mut topics = group.topics.iter().filter(|it| (self.is_wanted)(it.name));
            let read = check_group(group.error_code).and(topics.try_for_each(|topic| {
                topic.partitions.iter().try_for_each(|row| {
                    let at = TopicPartition::new(topic.name, row.partition_index);
                    let found = committed(row.committed_offset, row.metadata);
                    standing.add(at, row.error_code, found, row.is_local)
                })
            }));
            (group.group_id.to_owned(), read.map(|()| standing))
        });
        Ok(groups.collect())
    }
}

struct FetchQueueOffsets<'a> {
    groups: Vec<String>,
    is_wanted: TopicFilter<'a>,
}

impl Call for FetchQueueOffsets<'_> {
    const API: ApiKey = ApiKey::DescribeShareGroupOffsets;
    type Answer = Results<String, Standing>;

    fn encode(&self, version: i16, out: &mut Vec<u8>) -> Result<(), EncodeError> {
        let groups = Vec::from_iter(self.groups.iter().map(|group_id| share::RequestGroup {
            group_id,
            topics: None,
        }));
        let groups = Array::from(&groups);
        share::DescribeShareGroupOffsetsRequest { groups }.encode(version, out)
    }

    fn decode(&self, version: i16, body: &[u8]) -> Result<Self::Answer, AnswerError> {
        let response = share::DescribeShareGroupOffsetsResponse::parse(version, body)?;
        let groups = response.groups.iter().map(|group| {
            let mut standing = Standing::default();
            let mut topics = group
                .topics
                .iter()
                .filter(|it| (self.is_wanted)(it.topic_name));
            let read = check_group(group.error_code).and(topics.try_for_each(|topic| {
                topic.partitions.iter().try_for_each(|row| {
                    let at = TopicPartition::new(topic.topic_name, row.partition_index);
                    standing.add(
                        at,
                        row.error_code,
                        CommittedOffset::at(row.start_offset),
                        row.is_local,
                    )
                })
            }));
            (group.group_id.to_owned(), read.map(|()| standing))
        });
        Ok(groups.collect())
    }
}

/// With `require_stable`, a group fails while a transaction has one of the wanted offsets.
pub(crate) async fn offsets<'a, R: Runtime>(
    client: &Client<R>,
    groups: impl IntoIterator<Item = &'a Group>,
    is_wanted: TopicFilter<'_>,
    require_stable: bool,
) -> Results<String, Standing> {
    let groups = BTreeMap::from_iter(groups.into_iter().map(|it| (it.name.clone(), it)));
    let attempt = async |names: Vec<String>, is_repeated: bool| {
        // A coordinator may have moved since the groups were listed.
        let moved = match is_repeated {
            true => coordinators(client, names.clone()).await,
            false => Results::new(),
        };
        let located = names.into_iter().map(|name| {
            let found = moved.get(&name).and_then(|it| it.as_ref().ok());
            (Some(*found.unwrap_or(&groups[&name].coordinator)), name)
        });
        let (queues, others) = located.partition(|(_, name)| groups[name].is_queue());

        let of_queues = at_brokers(client, queues, |groups| FetchQueueOffsets {
            groups,
            is_wanted,
        });
        let of_others = at_brokers(client, others, |groups| FetchOffsets {
            groups,
            is_wanted,
            require_stable,
        });
        let (mut results, more) = join(of_queues, of_others).await;
        results.extend(more);
        results
    };
    until_settled::<R, _, _>(groups.keys().cloned().collect(), attempt).await
}

async fn describe<R: Runtime>(
    client: &Client<R>,
    it: &Group,
) -> Result<DescribedGroup, ClientError> {
    let (target, group) = (Target::Broker(it.coordinator), it.name.clone());
    let found = match &it.kind[..] {
        "consumer" => {
            client
                .call(target, &DescribeConsumerGroup { group })
                .await?
        }
        "share" => client.call(target, &DescribeShareGroup { group }).await?,
        "streams" => client.call(target, &DescribeStreamsGroup { group }).await?,
        _ => Some(client.call(target, &DescribeGroup { group }).await?),
    };
    match found {
        Some(described) => Ok(described),
        // It has changed its kind since it was listed.
        None => client.describe_group(&it.name).await,
    }
}

/// Whether each group has a member that reads a wanted topic, or may be about to.
pub(crate) async fn readers<'a, R: Runtime>(
    client: &Client<R>,
    groups: impl IntoIterator<Item = &'a Group>,
    is_wanted: TopicFilter<'_>,
) -> Results<String, bool> {
    let reads = |group: DescribedGroup| {
        // Members have no assignment during a rebalance.
        let mut assigned = group.members.iter().flat_map(|it| &it.assigned);
        assigned.any(|at| is_wanted(&at.topic)) || group.state.contains("Rebalance")
    };
    let with_members = groups.into_iter().filter(|it| it.may_have_members);
    let found = pipelined(with_members, async |it: &Group| {
        (it.name.clone(), describe(client, it).await.map(reads))
    });
    found.await.into_iter().collect()
}

/// Commits the offsets of a group without members. Those that a local commit keeps out are no error.
pub(crate) async fn commit<R: Runtime>(
    client: &Client<R>,
    group: &Group,
    offsets: Offsets,
) -> Result<(), ClientError> {
    let (target, name) = (Target::Broker(group.coordinator), group.name.clone());
    if group.is_queue() {
        let offsets = offsets
            .into_iter()
            .map(|(at, it)| (at, it.offset))
            .collect();
        return client
            .call(
                target,
                &ResetShareOffsets {
                    group: name,
                    offsets,
                },
            )
            .await;
    }

    let call = OffsetCommit {
        group: name,
        generation: -1,
        member_id: String::new(),
        instance_id: None,
        offsets,
    };
    let results = client.call(target, &call).await?.into_values();
    let is_kept_out = |error: &ClientError| error.code() == Some(ErrorCode::InvalidUpdateVersion);
    results
        .filter(|it| !it.as_ref().is_err_and(is_kept_out))
        .collect()
}

/// Whether a commit was rejected because the group has members.
pub(crate) fn has_members(error: &ClientError) -> bool {
    matches!(
        error.code(),
        Some(
            ErrorCode::UnknownMemberId | ErrorCode::NonEmptyGroup | ErrorCode::RebalanceInProgress
        )
    )
}
