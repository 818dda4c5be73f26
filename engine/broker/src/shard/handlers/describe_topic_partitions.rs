//! DescribeTopicPartitions (key 75): topics in name order, page by page (KIP-966).

use std::collections::BTreeSet;

use highwater_base::ErrorCode;
use highwater_meta::image::{is_internal, is_topic_name};
use highwater_meta::{Image, Topic};
use highwater_security::acl::ResourceType;
use highwater_wire::Array;
use highwater_wire::describe_topic_partitions::{
    DescribeTopicPartitionsRequest, DescribeTopicPartitionsResponse,
    DescribeTopicPartitionsResponsePartition, DescribeTopicPartitionsResponseTopic, NextCursor,
};

use super::{Context, Encoded, Handled, Owners, as_code, authorized_operations};
use crate::base::request::{Arrived, Request};
use crate::core::Core;
use crate::core::leaders::ReplicaLists;

/// Partitions in one answer, whatever the client wants (Kafka's default bound).
const PARTITIONS_PER_ANSWER_MAX: usize = 2000;

/// A topic of the page, and the partitions of it that fit.
struct PageTopic<'a> {
    name: &'a str,
    topic: Option<&'a Topic>,
    from: u32,
    to: u32,
}

impl PageTopic<'_> {
    fn error(&self) -> ErrorCode {
        match self.topic {
            Some(_) => ErrorCode::None,
            None if !is_topic_name(self.name) => ErrorCode::InvalidTopicException,
            None => ErrorCode::UnknownTopicOrPartition,
        }
    }
}

/// The page of `names`, which ascend, that starts at the cursor, and where the next one starts.
fn page_of<'a>(
    image: &'a Image,
    names: impl Iterator<Item = &'a str>,
    cursor: Option<(&str, u32)>,
    limit: usize,
) -> (Vec<PageTopic<'a>>, Option<(&'a str, u32)>) {
    let mut page = Vec::new();
    let mut left = limit as u32;
    for name in names {
        let from = match cursor {
            Some((start, _)) if name < start => continue,
            Some((start, partition)) if name == start => partition,
            _ => 0,
        };
        let topic = image.topic_by_name(name);
        let total = topic.map_or(0, |topic| topic.partitions);
        if left == 0 {
            return (page, Some((name, from)));
        }
        let to = total.min(from.saturating_add(left));
        left -= to.saturating_sub(from);
        page.push(PageTopic {
            name,
            topic,
            from,
            to,
        });
        if to < total {
            return (page, Some((name, to)));
        }
    }
    (page, None)
}

pub(super) fn handle(cx: &mut Context<'_>, _: &mut Owners, arrived: &Arrived<'_>) -> Handled {
    let decoded = arrived.decode(DescribeTopicPartitionsRequest::parse)?;
    let request = arrived.request;
    cx.core.respond(&request, cx.out, |core, bytes| {
        encode(core, &request, &decoded, bytes)
    });
    Ok(())
}

fn encode(
    core: &Core,
    request: &Request,
    decoded: &DescribeTopicPartitionsRequest<'_>,
    bytes: &mut Vec<u8>,
) -> Encoded {
    let access = core.access(request);
    let requested = usize::try_from(decoded.response_partition_limit).unwrap_or(0);
    let limit = requested.clamp(1, PARTITIONS_PER_ANSWER_MAX);
    let cursor = decoded
        .cursor
        .map(|cursor| (cursor.topic_name, cursor.partition_index.max(0) as u32));
    let mut denied = BTreeSet::new();
    let (page, next) = if decoded.topics.is_empty() {
        let start = cursor.map_or("", |(name, _)| name);
        let names = core
            .image
            .topics_from(start)
            .map(|topic| &*topic.name)
            .filter(|name| access.sees(ResourceType::Topic, name));
        page_of(&core.image, names, cursor, limit)
    } else {
        let names: BTreeSet<&str> = decoded.topics.iter().map(|topic| topic.name).collect();
        denied.extend(
            names
                .iter()
                .filter(|name| access.to(ResourceType::Topic, name).is_err()),
        );
        page_of(
            &core.image,
            names.difference(&denied).copied(),
            cursor,
            limit,
        )
    };
    encode_page(core, request, &page, &denied, next, bytes)
}

fn encode_page(
    core: &Core,
    request: &Request,
    page: &[PageTopic<'_>],
    denied: &BTreeSet<&str>,
    next: Option<(&str, u32)>,
    bytes: &mut Vec<u8>,
) -> Encoded {
    let lists = ReplicaLists::of(core, page.iter().filter_map(|entry| entry.topic))
        .for_request(core, request);
    let partitions: Vec<Vec<DescribeTopicPartitionsResponsePartition<'_>>> = page
        .iter()
        .map(|entry| {
            let Some(topic) = entry.topic else {
                return Vec::new();
            };
            (entry.from..entry.to)
                .map(|at| partition_row(core, topic, at, &lists))
                .collect()
        })
        .collect();
    let topics: Vec<DescribeTopicPartitionsResponseTopic<'_>> = page
        .iter()
        .zip(&partitions)
        .map(|(entry, partitions)| DescribeTopicPartitionsResponseTopic {
            error_code: as_code(entry.error()),
            name: Some(entry.name),
            topic_id: entry.topic.map(|topic| topic.id).unwrap_or_default(),
            is_internal: is_internal(entry.name),
            partitions: Array::from(partitions),
            // This API has no field that requests them.
            topic_authorized_operations: authorized_operations::if_requested(
                true,
                core.access(request),
                ResourceType::Topic,
                entry.name,
            ),
            ..Default::default()
        })
        .chain(
            denied
                .iter()
                .map(|name| DescribeTopicPartitionsResponseTopic {
                    error_code: ErrorCode::TopicAuthorizationFailed.code(),
                    name: Some(name),
                    ..Default::default()
                }),
        )
        .collect();
    let response = DescribeTopicPartitionsResponse {
        topics: Array::from(&topics),
        next_cursor: next.map(|(topic_name, partition)| NextCursor {
            topic_name,
            partition_index: partition as i32,
        }),
        ..Default::default()
    };
    response.encode(request.version, bytes)
}

fn partition_row<'a>(
    core: &Core,
    topic: &Topic,
    partition: u32,
    lists: &'a ReplicaLists,
) -> DescribeTopicPartitionsResponsePartition<'a> {
    let view = lists.partition(core, topic, partition);
    DescribeTopicPartitionsResponsePartition {
        error_code: as_code(view.error()),
        partition_index: partition as i32,
        leader_id: view.leader,
        leader_epoch: view.leader_epoch,
        replica_nodes: Array::from(&view.replicas.nodes),
        isr_nodes: Array::from(&view.replicas.in_sync),
        offline_replicas: Array::from(&view.replicas.offline),
        // The Java client takes no null here.
        eligible_leader_replicas: Some(Array::default()),
        last_known_elr: Some(Array::default()),
    }
}

#[cfg(test)]
mod tests {
    use highwater_meta::MetadataRecord;
    use highwater_meta::config::TopicConfig;

    use super::*;

    #[test]
    fn pages_follow_each_other_until_every_partition_was_told() {
        let mut image = Image::new(1, TopicConfig::default());
        for (id, name, partitions) in [(1, "a", 3), (2, "b", 1), (3, "c", 5)] {
            image.apply(&MetadataRecord::Topic {
                topic_id: [id; 16],
                name: name.to_string(),
                partitions,
                core_slot_base: 0,
                config: Vec::new(),
            });
        }
        let names = ["a", "b", "b/d", "c", "unknown"];
        let (mut listed, mut cursor) = (Vec::new(), None);
        loop {
            let (page, next) = page_of(&image, names.into_iter(), cursor, 2);
            for entry in &page {
                let partitions = entry.from..entry.to;
                listed.extend(partitions.map(|at| (entry.name, at)));
                match entry.name {
                    "b/d" => assert_eq!(entry.error(), ErrorCode::InvalidTopicException),
                    "unknown" => assert_eq!(entry.error(), ErrorCode::UnknownTopicOrPartition),
                    _ => assert_eq!(entry.error(), ErrorCode::None),
                }
            }
            cursor = next;
            if cursor.is_none() {
                break;
            }
        }
        let whole = [("a", 3), ("b", 1), ("c", 5)];
        let expected: Vec<(&str, u32)> = whole
            .into_iter()
            .flat_map(|(name, partitions)| (0..partitions).map(move |at| (name, at)))
            .collect();
        assert_eq!(listed, expected);
    }
}
