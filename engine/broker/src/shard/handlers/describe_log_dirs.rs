//! DescribeLogDirs (key 35): what each partition takes on disk, and the volume it is on (KIP-113,
//! KIP-827).
//!
//! There is one directory. Partitions that do not exist are left out, as Kafka does. Tagged fields of
//! our own (numbers from 10000 on, which other clients skip) add what our command line shows: number of
//! segments, log start, high-water mark, holes, why a partition is offline, whether its marks were lost,
//! and the state of its compaction and its uploads.
//! In direct mode each broker answers for the partitions it leads, so that a client that adds up all
//! brokers counts each once.

use std::collections::{BTreeMap, BTreeSet};

use highwater_base::CoreId;
use highwater_meta::Topic;
use highwater_wire::Array;
use highwater_wire::describe_log_dirs::{
    DescribableLogDirTopic, DescribeLogDirsCompaction, DescribeLogDirsHole,
    DescribeLogDirsPartition, DescribeLogDirsRequest, DescribeLogDirsResponse,
    DescribeLogDirsResult, DescribeLogDirsTier, DescribeLogDirsTopic,
};

use super::{Context, Encoded, Handled, Owners, Respond};
use crate::base::message::{Query, QueryResult};
use crate::base::request::{Arrived, Request};
use crate::core::Core;
use crate::core::gather::Replies;
use crate::parts::query::TopicQuery;

/// Holes listed of one partition.
const HOLES_LISTED_MAX: usize = 1000;

/// Partitions by topic name, each once and in order.
type Wanted<'a> = BTreeMap<&'a str, BTreeSet<i32>>;

pub(super) fn handle(cx: &mut Context<'_>, _: &mut Owners, arrived: &Arrived<'_>) -> Handled {
    let decoded = arrived.decode(DescribeLogDirsRequest::parse)?;
    let core = &mut *cx.core;
    let mut wanted = Wanted::new();
    match decoded.topics {
        None => {
            for topic in core.image.topics_by_name() {
                let all = 0..topic.partitions as i32;
                let here = all.filter(|partition| answers_for(core, topic, *partition));
                wanted.insert(&topic.name, here.collect());
            }
        }
        Some(topics) => {
            for requested in topics.iter() {
                let Some(topic) = core.image.topic_by_name(requested.topic) else {
                    continue;
                };
                let there = wanted.entry(&topic.name).or_default();
                let partitions = requested.partitions.iter();
                there.extend(partitions.filter(|partition| answers_for(core, topic, *partition)));
            }
        }
    }
    wanted.retain(|_, partitions| !partitions.is_empty());
    let (explicit, queries) = queries_of(core, &arrived.request, &wanted);
    let held = arrived.hold_with(explicit);
    cx.queries
        .gather(core, cx.policies, held, encode, queries, cx.out);
    Ok(())
}

/// Whether the topic has this partition and the broker that got the request answers for it.
fn answers_for(core: &Core, topic: &Topic, partition: i32) -> bool {
    let Ok(index) = u32::try_from(partition) else {
        return false;
    };
    let owner = core.image.core_of(topic, index, core.cores);
    let broker_of = |owner: CoreId| core.node.broker_of(owner);
    index < topic.partitions && owner.map(broker_of) == Some(broker_of(core.id))
}

/// A request body that names what is wanted, and the queries in its order: topics may come and go before
/// the response is encoded.
fn queries_of(core: &Core, request: &Request, wanted: &Wanted<'_>) -> (Vec<u8>, Vec<TopicQuery>) {
    let mut parts = Vec::new();
    let lists: Vec<(&str, Vec<i32>)> = wanted
        .iter()
        .map(|(name, partitions)| (*name, partitions.iter().copied().collect()))
        .collect();
    for (name, partitions) in &lists {
        let id = core.access(request).topic_id(name);
        parts.extend(partitions.iter().map(|at| (id, *at, Query::LogSize)));
    }
    let topics: Vec<DescribableLogDirTopic<'_>> = lists
        .iter()
        .map(|(name, partitions)| DescribableLogDirTopic {
            topic: name,
            partitions: Array::from(partitions),
        })
        .collect();
    let mut explicit = Vec::new();
    DescribeLogDirsRequest {
        topics: Some(Array::from(&topics)),
    }
    .encode(request.version, &mut explicit)
    .expect("names and numbers of topics that exist fit a request");
    (explicit, parts)
}

fn encode(to: Respond<'_>, replies: &Replies<QueryResult>) -> Encoded {
    let decoded = to.held.decode(DescribeLogDirsRequest::parse);
    let holes: Vec<Vec<DescribeLogDirsHole>> = replies.iter().map(holes_of).collect();
    let states = Vec::from_iter(replies.iter().map(|it| (compaction_of(it), tier_of(it))));
    let mut results = replies.iter().zip(holes.iter().zip(&states));
    let mut found: Vec<(&str, Vec<DescribeLogDirsPartition<'_>>)> = Vec::new();
    for topic in decoded.topics.unwrap_or_default().iter() {
        let rows = topic.partitions.iter().zip(&mut results);
        let rows = rows.filter_map(|(index, (result, (holes, (compaction, tier))))| {
            Some(DescribeLogDirsPartition {
                tier: Array::from(tier.as_slice()),
                ..partition_row(index, result, holes, compaction.as_slice())?
            })
        });
        found.push((topic.topic, rows.collect()));
    }
    found.retain(|(_, partitions)| !partitions.is_empty());
    let topics: Vec<DescribeLogDirsTopic<'_>> = found
        .iter()
        .map(|(name, partitions)| DescribeLogDirsTopic {
            name,
            partitions: Array::from(partitions),
        })
        .collect();
    let log_dir = to.core.node.config.data_dir.display().to_string();
    let space = to.core.node.volume.read();
    let bytes_of = |bytes: u64| i64::try_from(bytes).unwrap_or(i64::MAX);
    let directories = [DescribeLogDirsResult {
        log_dir: &log_dir,
        topics: Array::from(&topics),
        total_bytes: space.map_or(-1, |space| bytes_of(space.total_bytes)),
        usable_bytes: space.map_or(-1, |space| bytes_of(space.usable_bytes)),
        ..Default::default()
    }];
    let response = DescribeLogDirsResponse {
        results: Array::from(&directories),
        ..Default::default()
    };
    response.encode(to.version, to.bytes)
}

/// The row of a partition that is still there.
fn partition_row<'a>(
    index: i32,
    result: &'a QueryResult,
    holes: &'a [DescribeLogDirsHole],
    compaction: &'a [DescribeLogDirsCompaction<'a>],
) -> Option<DescribeLogDirsPartition<'a>> {
    match result {
        QueryResult::LogSize {
            size_bytes,
            segments,
            log_start,
            high_watermark,
            vouched,
            ..
        } => Some(DescribeLogDirsPartition {
            partition_index: index,
            partition_size: i64::try_from(*size_bytes).unwrap_or(i64::MAX),
            segments: i32::try_from(*segments).unwrap_or(i32::MAX),
            log_start_offset: log_start.0,
            high_watermark: high_watermark.0,
            holes: Array::from(holes),
            unvouched: !vouched,
            compaction: Array::from(compaction),
            ..Default::default()
        }),
        QueryResult::Offline(reason) => Some(DescribeLogDirsPartition {
            partition_index: index,
            offline_reason: Some(reason),
            ..Default::default()
        }),
        QueryResult::Offset { .. }
        | QueryResult::EpochEnd { .. }
        | QueryResult::Producers(_)
        | QueryResult::Forecast(_)
        | QueryResult::Protected(_)
        | QueryResult::LogStart(_)
        | QueryResult::Error(_) => None,
    }
}

/// -1 stands for none.
fn compaction_of(result: &QueryResult) -> Option<DescribeLogDirsCompaction<'_>> {
    let QueryResult::LogSize {
        compaction: Some(figures),
        ..
    } = result
    else {
        return None;
    };
    Some(DescribeLogDirsCompaction {
        compacted_below: figures.compacted_below.unwrap_or(-1),
        compacted_bytes: figures.compacted_bytes as i64,
        dirty_bytes: figures.dirty_bytes as i64,
        last_pass_ms: figures.last_pass_ms.unwrap_or(-1),
        percent: figures.percent.map_or(-1, |it| it as i8),
        requested: figures.requested,
        blocked: figures.blocked.as_deref(),
        purge_waits_for: figures.purge_waits_for.unwrap_or(-1),
    })
}

/// The holes of a partition, a bounded number of them.
fn holes_of(result: &QueryResult) -> Vec<DescribeLogDirsHole> {
    let holes = match result {
        QueryResult::LogSize { holes, .. } => holes.as_slice(),
        QueryResult::Offset { .. }
        | QueryResult::EpochEnd { .. }
        | QueryResult::Producers(_)
        | QueryResult::Forecast(_)
        | QueryResult::Protected(_)
        | QueryResult::LogStart(_)
        | QueryResult::Offline(_)
        | QueryResult::Error(_) => &[],
    };
    let first = holes.iter().take(HOLES_LISTED_MAX);
    first
        .map(|hole| DescribeLogDirsHole {
            from_offset: hole.from,
            to_offset: hole.to,
        })
        .collect()
}

fn tier_of(result: &QueryResult) -> Option<DescribeLogDirsTier<'_>> {
    let QueryResult::LogSize { tier: Some(it), .. } = result else {
        return None;
    };
    Some(DescribeLogDirsTier {
        local_start: it.local_start,
        uploaded_end: it.uploaded_end.unwrap_or(-1),
        bucket_bytes: it.bucket_bytes as i64,
        lag_bytes: it.lag_bytes as i64,
        problem: it.problem.as_deref(),
        restorable_records: it.uploaded_end.map_or(-1, |_| it.restorable as i64),
        conflicting_records: it.uploaded_end.map_or(-1, |_| it.conflicting as i64),
        is_held: it.is_held,
        is_attached: it.is_attached,
    })
}

#[cfg(test)]
mod tests {
    use highwater_wire::ApiKey;

    use super::*;
    use crate::testing::{TestNode, batch};

    /// Topic, partition, bytes, segments, log start, high-water mark of each row.
    fn describe(node: &mut TestNode, topics: Option<&[(&str, &[i32])]>) -> Vec<String> {
        let topics: Option<Vec<DescribableLogDirTopic<'_>>> = topics.map(|topics| {
            let topics = topics.iter();
            topics
                .map(|(topic, partitions)| DescribableLogDirTopic {
                    topic,
                    partitions: Array::from(*partitions),
                })
                .collect()
        });
        let request = DescribeLogDirsRequest {
            topics: topics.as_ref().map(Array::from),
        };
        let mut body = Vec::new();
        request.encode(4, &mut body).expect("encodes");
        let client = node.connect(0);
        node.request(0, client, ApiKey::DescribeLogDirs, 4, &body);
        node.settle();
        let answers = node.answers(0, client, ApiKey::DescribeLogDirs, 4);
        let response = DescribeLogDirsResponse::parse(4, &answers[0]).expect("readable");
        let directory = response.results.iter().next().expect("one directory");
        assert_eq!((response.error_code, directory.error_code), (0, 0));
        let mut rows = Vec::new();
        for topic in directory.topics.iter() {
            for row in topic.partitions.iter() {
                rows.push(format!(
                    "{}-{} {} {} {}..{}",
                    topic.name,
                    row.partition_index,
                    row.partition_size,
                    row.segments,
                    row.log_start_offset,
                    row.high_watermark
                ));
            }
        }
        rows
    }

    #[test]
    fn partitions_of_all_cores_are_told_and_those_that_do_not_exist_left_out() {
        let mut node = TestNode::new(2, &[("a", 2), ("b", 1)]);
        node.append("a", 1, &batch(39));
        node.append("a", 1, &batch(39));
        let all = describe(&mut node, None);
        assert_eq!(all, ["a-0 0 0 0..0", "a-1 200 1 0..2", "b-0 0 0 0..0"]);
        let requested: &[(&str, &[i32])] = &[("a", &[1, 7, 1, -1]), ("none", &[0]), ("a", &[1])];
        assert_eq!(describe(&mut node, Some(requested)), ["a-1 200 1 0..2"]);
        assert!(describe(&mut node, Some(&[])).is_empty());
    }
}
