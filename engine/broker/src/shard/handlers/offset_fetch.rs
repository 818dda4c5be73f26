//! OffsetFetch (key 9): committed offsets, of one group, or from version 8 on of several (KIP-709);
//! by topic id from version 10 on.

use std::sync::Arc;

use highwater_base::mutants::mutant;
use highwater_base::{ErrorCode, TopicId};
use highwater_groups::{CommittedOffset, FetchedOffset};
use highwater_security::acl::ResourceType;
use highwater_wire::Array;
use highwater_wire::array::UnreadArray;
use highwater_wire::offset_fetch::{
    OffsetFetchRequest, OffsetFetchRequestGroup, OffsetFetchResponse, OffsetFetchResponseGroup,
    OffsetFetchResponsePartition, OffsetFetchResponsePartitions, OffsetFetchResponseTopic,
    OffsetFetchResponseTopics,
};

use super::offset_commit::TOPIC_ID_FROM;
use super::{Context, Encoded, Handled, Owners, as_code};
use crate::base::request::{Arrived, Request};
use crate::core::Core;
use crate::core::access::Access;
use crate::parts::coordinators::groups::ask;
use crate::parts::long_responses::inquiries::{Inquiry, Part, Response};
use crate::parts::long_responses::{Slice, encode_row};

/// First version with several groups.
const GROUPS_FROM: i16 = 8;
/// First version with an error of the whole group.
const GROUP_ERROR_FROM: i16 = 2;
/// librdkafka's name for "ask the coordinator".
const OFFSET_STORED: i64 = -1000;
/// The memory of a topic beside its name, and of an offset beside its metadata.
const TOPIC_BYTES: usize = 128;
const OFFSET_BYTES: usize = size_of::<FetchedOffset>();
/// A slice reads no further group after so many bytes of the request.
const READ_BYTES: usize = 8 << 10;

/// The groups that have not been asked.
struct OffsetInquiry {
    /// The only group of a version before [`GROUPS_FROM`], or one that the previous parts already had.
    next: Option<Part<Self>>,
    groups: UnreadArray,
    require_stable: bool,
    /// The error of the last group, which those versions have for the whole response.
    error: ErrorCode,
}

/// A topic that the request names.
struct RequestedTopic {
    name: Arc<str>,
    id: TopicId,
    /// Why the coordinator is not asked for it.
    error: Option<ErrorCode>,
    /// Empty unless the response may have to list them with an error.
    partitions: Vec<i32>,
}

/// A topic of the response.
struct TopicRow {
    name: Arc<str>,
    /// The id in the request. `None` if the request names no topics, and so has authorized none.
    requested_id: Option<TopicId>,
    partitions: Vec<FetchedOffset>,
}

pub(super) fn handle(cx: &mut Context<'_>, _: &mut Owners, arrived: &Arrived<'_>) -> Handled {
    let decoded = arrived.decode(OffsetFetchRequest::parse)?;

    let (request, require_stable) = (arrived.request, decoded.require_stable);
    let single = (request.version < GROUPS_FROM).then(|| {
        let topics = decoded.topics.map(|all| {
            all.iter()
                .map(|it| (it.name, TopicId::ZERO, it.partition_indexes))
        });
        part_for(
            cx.core,
            &request,
            (decoded.group_id, "", -1),
            topics,
            require_stable,
        )
    });
    let inquiry = OffsetInquiry {
        next: single,
        groups: UnreadArray::of(decoded.groups),
        require_stable,
        error: ErrorCode::None,
    };
    cx.inquire(request, inquiry);
    Ok(())
}

/// Asks for those of a group's topics that the client may describe.
fn part_for<'a>(
    core: &Core,
    request: &Request,
    (group, member, member_epoch): (&str, &str, i32),
    topics: Option<impl Iterator<Item = (&'a str, TopicId, Array<'a, i32>)>>,
    require_stable: bool,
) -> Part<OffsetInquiry> {
    let topics = topics.map(|topics| {
        let (mut requested, mut permitted) = (Vec::new(), Vec::new());
        for (name, id, partitions) in topics {
            let known = permitted_name(core.access(request), request.version, name, id);
            if let Ok(name) = &known {
                permitted.push((Arc::clone(name), partitions.iter().collect()));
            }

            let may_fail = known.is_err() || request.version < GROUP_ERROR_FROM;
            requested.push(RequestedTopic {
                error: known.as_ref().err().copied(),
                name: known.unwrap_or_else(|_| name.into()),
                id,
                partitions: partitions.iter().take_while(|_| may_fail).collect(),
            });
        }
        (requested, permitted)
    });

    let (requested, permitted) = topics.unzip();
    let fetch = ask::FetchOffsets(
        group.to_owned(),
        member.to_owned(),
        member_epoch,
        permitted,
        require_stable,
    );
    ((group.to_owned(), requested), None, fetch)
}

fn permitted_name(
    access: Access<'_>,
    version: i16,
    name: &str,
    id: TopicId,
) -> Result<Arc<str>, ErrorCode> {
    if version >= TOPIC_ID_FROM {
        return Ok(Arc::clone(&access.topic_or_id(name, Some(id))?.name));
    }
    access.to(ResourceType::Topic, name).map(|_| name.into())
}

/// Nothing is known of these partitions but an error.
fn failed(partitions: Vec<i32>, error: ErrorCode) -> Vec<FetchedOffset> {
    let partitions = partitions.into_iter().map(|partition| FetchedOffset {
        error,
        committed: CommittedOffset {
            partition,
            offset: -1,
            leader_epoch: -1,
            metadata: String::new(),
            origin: highwater_groups::Origin::Plain,
        },
    });
    partitions.collect()
}

impl Inquiry for OffsetInquiry {
    type Ask = ask::FetchOffsets;
    /// A group, and its topics unless all are requested.
    type Key = (String, Option<Vec<RequestedTopic>>);
    type Row = (String, ErrorCode);
    type Item = TopicRow;

    fn parts_left(&self) -> usize {
        usize::from(self.next.is_some()) + self.groups.len()
    }

    fn next_parts(&mut self, core: &Core, request: &Request, count: usize) -> Vec<Part<Self>> {
        let mut parts = Vec::from_iter(self.next.take());
        let before = self.groups.bytes();
        while parts.len() < count
            && before - self.groups.bytes() < READ_BYTES
            && let Some(group) = self.groups.pop::<OffsetFetchRequestGroup<'_>>()
        {
            let member = group.member_id.unwrap_or_default();
            let identity = (group.group_id, member, group.member_epoch);
            let topics = group.topics.map(|all| {
                all.iter()
                    .map(|it| (it.name, it.topic_id, it.partition_indexes))
            });
            let part = part_for(core, request, identity, topics, self.require_stable);

            // The coordinator copies a group's offsets for each part, so a repetition comes later.
            if parts.iter().any(|(key, ..)| key.0 == group.group_id) {
                self.next = Some(part);
                break;
            }
            parts.push(part);
        }
        parts
    }

    /// Merges what the coordinator has found with what was rejected before, in the order of the request.
    fn receive(
        &mut self,
        _: &Core,
        request: &Request,
        (group, requested): Self::Key,
        found: Response<Self>,
    ) -> (Self::Row, Vec<TopicRow>) {
        self.error = found.error;
        let mut answered = found.topics.into_iter();
        let Some(requested) = requested else {
            let topics = answered.map(|(name, partitions)| TopicRow {
                name,
                requested_id: None,
                partitions,
            });
            return ((group, found.error), topics.collect());
        };

        let topics = requested.into_iter().filter_map(|topic| {
            let partitions = match (found.error, topic.error) {
                (ErrorCode::None, None) => answered.next().expect("each topic has a result").1,
                (ErrorCode::None, Some(code)) => failed(topic.partitions, code),
                // The oldest version has no other place for it.
                (error, _) if request.version < GROUP_ERROR_FROM => failed(topic.partitions, error),
                _ => return None,
            };
            Some(TopicRow {
                name: topic.name,
                requested_id: Some(topic.id),
                partitions,
            })
        });
        ((group, found.error), topics.collect())
    }

    fn item_bytes(topic: &TopicRow) -> usize {
        let offsets = topic.partitions.iter();
        let offsets = offsets.map(|it| OFFSET_BYTES + it.committed.metadata.len());
        TOPIC_BYTES + topic.name.len() + offsets.sum::<usize>()
    }

    fn encode_item(
        core: &Core,
        request: &Request,
        _: &Self::Row,
        topic: &TopicRow,
        topics: &mut Slice,
    ) -> Encoded {
        let name = &*topic.name;
        let Some(topic_id) = topic
            .requested_id
            .or_else(|| listed_id(core, request, name))
        else {
            return Ok(());
        };

        if request.version < GROUPS_FROM {
            let partitions = single_partitions_of(topic);
            let partitions = Array::from(&partitions);
            return topics.push(request, &OffsetFetchResponseTopic { name, partitions });
        }
        let partitions = partitions_of(topic);
        let row = OffsetFetchResponseTopics {
            name,
            topic_id,
            partitions: Array::from(&partitions),
        };
        topics.push(request, &row)
    }

    fn encode_row(
        &self,
        _: &Core,
        request: &Request,
        (group_id, error): &Self::Row,
        topics: Slice,
        rows: &mut Slice,
    ) -> Encoded {
        if request.version < GROUPS_FROM {
            rows.append(topics);
            return Ok(());
        }

        rows.push_around(request, topics, |count, bytes| {
            let topics = vec![OffsetFetchResponseTopics::default(); count];
            let row = OffsetFetchResponseGroup {
                group_id,
                topics: Array::from(&topics),
                error_code: as_code(*error),
            };
            encode_row(request, &row, bytes)
        })
    }

    fn encode_response(&self, request: &Request, count: usize, bytes: &mut Vec<u8>) -> Encoded {
        let topics = vec![OffsetFetchResponseTopic::default(); count];
        let groups = vec![OffsetFetchResponseGroup::default(); count];
        let mut response = OffsetFetchResponse::default();
        if request.version < GROUPS_FROM {
            response.topics = Array::from(&topics);
            response.error_code = as_code(self.error);
        } else {
            response.groups = Array::from(&groups);
        }
        response.encode(request.version, bytes)
    }
}

/// The id of a topic that the request does not name, unless the response has to leave the topic out.
fn listed_id(core: &Core, request: &Request, name: &str) -> Option<TopicId> {
    if !core.access(request).sees(ResourceType::Topic, name) {
        return None;
    }
    if request.version < TOPIC_ID_FROM {
        return Some(TopicId::ZERO);
    }
    core.table.by_name(name).map(|it| it.id)
}

/// Other clients ignore the offset beside an error. If librdkafka's assignment has changed since its
/// request, it uses the offset beside UNSTABLE_OFFSET_COMMIT. Kafka's -1 would make it apply
/// `auto.offset.reset`, and repeat or skip records.
fn offset_of(row: &FetchedOffset) -> i64 {
    if row.error == ErrorCode::UnstableOffsetCommit && !mutant("T42") {
        OFFSET_STORED
    } else {
        row.committed.offset
    }
}

fn partitions_of(topic: &TopicRow) -> Vec<OffsetFetchResponsePartitions<'_>> {
    let rows = topic.partitions.iter();
    rows.map(|row| OffsetFetchResponsePartitions {
        is_local: row.committed.origin == highwater_groups::Origin::Local,
        partition_index: row.committed.partition,
        committed_offset: offset_of(row),
        committed_leader_epoch: row.committed.leader_epoch,
        metadata: Some(&row.committed.metadata),
        error_code: as_code(row.error),
    })
    .collect()
}

/// The same before [`GROUPS_FROM`].
fn single_partitions_of(topic: &TopicRow) -> Vec<OffsetFetchResponsePartition<'_>> {
    let rows = topic.partitions.iter();
    rows.map(|row| OffsetFetchResponsePartition {
        partition_index: row.committed.partition,
        committed_offset: offset_of(row),
        committed_leader_epoch: row.committed.leader_epoch,
        metadata: Some(&row.committed.metadata),
        error_code: as_code(row.error),
    })
    .collect()
}
