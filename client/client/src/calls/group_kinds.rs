//! What the requests of consumer groups (KIP-848), share groups (KIP-932) and Streams groups (KIP-1071)
//! have in common. Each kind has wire types of its own with the same field names, so macros share the code.

use std::collections::BTreeMap;

use highwater_base::{ErrorCode, TopicId};
use highwater_wire::consumer_group_describe as consumer;
use highwater_wire::share_group_describe as share;
use highwater_wire::streams_group_describe as streams;
use highwater_wire::{ApiKey, Array, EncodeError};

use super::group_membership::{check_group, group_subject};
use super::{AnswerError, Call, DescribedGroup, DescribedMember, PROTOCOL_TYPE, owned};
use crate::group::TopicPartition;

/// The answer to the heartbeat of a consumer group or a share group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConsumerStatus {
    pub epoch: i32,
    pub interval_ms: i32,
    /// `None` if it has not changed.
    pub assignment: Option<BTreeMap<TopicId, Vec<i32>>>,
}

/// Reads the response to a heartbeat as a `Result<ConsumerStatus, AnswerError>`.
macro_rules! status_of {
    ($group:expr, $response:expr) => {{
        let response = $response;
        check_group($group, response.error_code, response.error_message)?;
        let assignment = response.assignment.map(|assignment| {
            let topics = assignment.topic_partitions.iter();
            topics
                .map(|it| (it.topic_id, it.partitions.iter().collect()))
                .collect()
        });
        Ok(ConsumerStatus {
            epoch: response.member_epoch,
            interval_ms: response.heartbeat_interval_ms,
            assignment,
        })
    }};
}
pub(super) use status_of;

/// Whether an error says that there is no group of the requested kind.
fn is_other_kind(code: i16) -> bool {
    [
        ErrorCode::GroupIdNotFound,
        ErrorCode::InvalidGroupId,
        ErrorCode::UnsupportedVersion,
    ]
    .iter()
    .any(|it| it.code() == code)
}

/// Defines the call that describes one kind of group. Its last three arguments are what differs between the
/// kinds, and may use the group and the member under the given names.
macro_rules! describe_call {
    (
        $(#[$doc:meta])*
        $call:ident: $api:ident, $request:path, $response:path, $protocol_type:expr;
        |$group:ident| $protocol:expr;
        |$member:ident| $instance_id:expr, $assigned:expr
    ) => {
        $(#[$doc])*
        #[derive(Clone, Debug, PartialEq, Eq)]
        pub struct $call {
            pub group: String,
        }

        impl Call for $call {
            const API: ApiKey = ApiKey::$api;
            type Answer = Option<DescribedGroup>;

            fn encode(&self, version: i16, out: &mut Vec<u8>) -> Result<(), EncodeError> {
                use $request as Request;

                let ids = [self.group.as_str()];
                let request = Request {
                    group_ids: Array::from(&ids),
                    include_authorized_operations: false,
                };
                request.encode(version, out)
            }

            fn decode(&self, version: i16, body: &[u8]) -> Result<Self::Answer, AnswerError> {
                let response = <$response>::parse(version, body)?;
                let Some($group) = response.groups.iter().next() else {
                    return Err(AnswerError::Missing(group_subject(&self.group)));
                };
                if is_other_kind($group.error_code) {
                    return Ok(None);
                }
                check_group(&self.group, $group.error_code, $group.error_message)?;

                let members = $group.members.iter().map(|$member| DescribedMember {
                    member_id: $member.member_id.to_owned(),
                    instance_id: $instance_id,
                    client_id: $member.client_id.to_owned(),
                    client_host: $member.client_host.to_owned(),
                    assigned: $assigned,
                });
                Ok(Some(DescribedGroup {
                    state: $group.group_state.to_owned(),
                    protocol_type: $protocol_type.to_owned(),
                    protocol: $protocol.to_owned(),
                    members: members.collect(),
                }))
            }
        }
    };
}

describe_call! {
    /// ConsumerGroupDescribe. The answer is `None` for a group that is classic or does not exist.
    DescribeConsumerGroup: ConsumerGroupDescribe, consumer::ConsumerGroupDescribeRequest,
        consumer::ConsumerGroupDescribeResponse, PROTOCOL_TYPE;
    |group| group.assignor_name;
    |member| owned(member.instance_id),
        partitions(member.assignment.topic_partitions.iter().map(|it| (it.topic_name, it.partitions)))
}

describe_call! {
    /// ShareGroupDescribe. The answer is `None` if there is no such share group.
    DescribeShareGroup: ShareGroupDescribe, share::ShareGroupDescribeRequest,
        share::ShareGroupDescribeResponse, "share";
    |group| group.assignor_name;
    |member| None,
        partitions(member.assignment.topic_partitions.iter().map(|it| (it.topic_name, it.partitions)))
}

describe_call! {
    /// StreamsGroupDescribe. The answer is `None` if there is no such group. Members have the input
    /// partitions of their active tasks.
    DescribeStreamsGroup: StreamsGroupDescribe, streams::StreamsGroupDescribeRequest,
        streams::StreamsGroupDescribeResponse, "streams";
    |group| "sticky";
    |member| None, inputs(group.topology, member.assignment.active_tasks)
}

fn partitions<'a>(topics: impl Iterator<Item = (&'a str, Array<'a, i32>)>) -> Vec<TopicPartition> {
    let mut all = Vec::new();
    for (topic, numbers) in topics {
        all.extend(
            numbers
                .iter()
                .map(|number| TopicPartition::new(topic, number)),
        );
    }
    all
}

/// The partitions that these tasks read.
fn inputs<'a>(
    topology: Option<streams::Topology<'a>>,
    tasks: Array<'a, streams::TaskIds<'a>>,
) -> Vec<TopicPartition> {
    let parts = topology.and_then(|it| it.subtopologies).unwrap_or_default();
    let parts: BTreeMap<_, _> = parts.iter().map(|it| (it.subtopology_id, it)).collect();

    partitions(tasks.iter().flat_map(|tasks| {
        let part = parts.get(tasks.subtopology_id).copied().unwrap_or_default();
        let repartitioned = part.repartition_source_topics.iter().map(|it| it.name);
        let topics = part.source_topics.iter().chain(repartitioned);
        topics.map(move |topic| (topic, tasks.partitions))
    }))
}
