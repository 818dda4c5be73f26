//! The description of a Streams group (KIP-1071).

use std::collections::BTreeMap;

use highwater_wire::{ApiKey, Array, EncodeError, streams_group_describe as describe};

use super::{AnswerError, Call};
use crate::calls::DescribedGroup;
use crate::calls::consumer_groups::is_other_kind;
use crate::calls::group_admin::DescribedMember;
use crate::calls::group_membership::{check_group, group_subject};
use crate::group::TopicPartition;

/// StreamsGroupDescribe. The answer is `None` if there is no such group. Members have the input partitions
/// of their active tasks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DescribeStreamsGroup {
    pub group: String,
}

impl Call for DescribeStreamsGroup {
    const API: ApiKey = ApiKey::StreamsGroupDescribe;
    type Answer = Option<DescribedGroup>;

    fn encode(&self, version: i16, out: &mut Vec<u8>) -> Result<(), EncodeError> {
        let ids = [self.group.as_str()];
        let request = describe::StreamsGroupDescribeRequest {
            group_ids: Array::from(&ids),
            include_authorized_operations: false,
        };
        request.encode(version, out)
    }

    fn decode(&self, version: i16, body: &[u8]) -> Result<Self::Answer, AnswerError> {
        let response = describe::StreamsGroupDescribeResponse::parse(version, body)?;
        let group = response
            .groups
            .iter()
            .next()
            .ok_or_else(|| AnswerError::Missing(group_subject(&self.group)))?;
        if is_other_kind(group.error_code) {
            return Ok(None);
        }
        check_group(&self.group, group.error_code, group.error_message)?;
        let parts = group
            .topology
            .and_then(|it| it.subtopologies)
            .unwrap_or_default();
        let parts = BTreeMap::from_iter(parts.iter().map(|it| (it.subtopology_id, it)));
        let inputs = |tasks: describe::TaskIds<'_>| {
            let part = parts.get(tasks.subtopology_id).copied().unwrap_or_default();
            let topics = part
                .source_topics
                .iter()
                .chain(part.repartition_source_topics.iter().map(|it| it.name));
            Vec::from_iter(topics.flat_map(|topic| {
                tasks
                    .partitions
                    .iter()
                    .map(|number| TopicPartition::new(topic, number))
            }))
        };
        let members = group.members.iter().map(|it| DescribedMember {
            member_id: it.member_id.to_owned(),
            instance_id: None,
            client_id: it.client_id.to_owned(),
            client_host: it.client_host.to_owned(),
            assigned: it.assignment.active_tasks.iter().flat_map(inputs).collect(),
        });
        Ok(Some(DescribedGroup {
            state: group.group_state.to_owned(),
            protocol_type: "streams".to_owned(),
            protocol: "sticky".to_owned(),
            members: members.collect(),
        }))
    }
}
