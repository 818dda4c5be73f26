//! DescribeLogDirs (key 35): what each partition takes on disk, and the volume it is on (KIP-113,
//! KIP-827).
//!
//! There is one directory. Partitions that do not exist are left out, as Kafka does. Tagged fields of
//! our own (numbers from 10000 on, which other clients skip) add what our command line shows: number of
//! segments, log start, high-water mark, holes, why a partition is offline, whether its marks were lost,
//! and the state of its compaction and its uploads.
//! In direct mode each broker answers for the partitions it leads, so that a client that adds up all
//! brokers counts each once.

use std::sync::Arc;

use highwater_base::{ErrorCode, TopicId};
use highwater_wire::Array;
use highwater_wire::array::UnreadArray;
use highwater_wire::describe_log_dirs::{
    DescribableLogDirTopic, DescribeLogDirsCompaction, DescribeLogDirsHole,
    DescribeLogDirsPartition, DescribeLogDirsRequest, DescribeLogDirsResponse,
    DescribeLogDirsResult, DescribeLogDirsTier, DescribeLogDirsTopic,
};

use super::{Context, Encoded, Handled, Owners};
use crate::base::message::{Query, QueryResult};
use crate::base::partition_table::{Owner, TopicEntry};
use crate::base::request::{Arrived, Request};
use crate::core::Core;
use crate::core::access::Permit;
use crate::parts::long_responses::partitions::{PartitionRows, QueriedPartition, QueriedTopic};
use crate::parts::long_responses::{Slice, encode_row};
use crate::parts::query::TopicQuery;

/// Holes listed of one partition.
const HOLES_LISTED_MAX: usize = 1000;

/// The number of a partition whose log is described.
struct DescribedLog(i32);

pub(super) fn handle(cx: &mut Context<'_>, _: &mut Owners, arrived: &Arrived<'_>) -> Handled {
    let decoded = arrived.decode(DescribeLogDirsRequest::parse)?;
    let rows = match decoded.topics {
        Some(named) => PartitionRows::requested(cx.core, UnreadArray::of(named), read_topic),
        None => PartitionRows::of_all_topics(cx.core, |core, topic| {
            of_this_broker(core, topic, 0..topic.partitions() as i32)
        }),
    };
    cx.query_partitions(arrived.request, rows);
    Ok(())
}

/// A topic without logs here has neither a name nor partitions, and gets no row.
fn read_topic(core: &Core, topics: &mut UnreadArray) -> Option<QueriedTopic<DescribedLog>> {
    let requested: DescribableLogDirTopic<'_> = topics.pop()?;
    let topic = core.table.by_name(requested.topic);
    let logs = topic.and_then(|it| of_this_broker(core, it, requested.partitions.iter()));
    Some(logs.unwrap_or_default())
}

/// Those of these partitions for which the broker that got the request answers, if there are any.
fn of_this_broker(
    core: &Core,
    topic: &TopicEntry,
    partitions: impl Iterator<Item = i32>,
) -> Option<QueriedTopic<DescribedLog>> {
    let is_here = |partition: &i32| match topic.owner(*partition, core.cores) {
        Some(Owner::Here(_) | Owner::Offline) => true,
        Some(Owner::Elsewhere(owner)) => core.node.broker_of(owner) == core.node.broker_of(core.id),
        Some(Owner::OtherNode) | None => false,
    };
    let mut logs = Vec::with_capacity(partitions.size_hint().0);
    logs.extend(partitions.filter(is_here).map(DescribedLog));
    (!logs.is_empty()).then(|| (Arc::clone(&topic.name), logs))
}

impl QueriedPartition for DescribedLog {
    const LISTS_EMPTY_TOPICS: bool = false;

    /// Each partition is described once, and in order.
    fn check(topics: &mut Vec<QueriedTopic<Self>>) {
        topics.retain(|(_, logs)| !logs.is_empty());
        topics.sort_unstable_by(|one, other| one.0.cmp(&other.0));
        topics.dedup_by(|(name, logs), (kept_name, kept_logs)| {
            if name == kept_name {
                kept_logs.append(logs);
            }
            logs.is_empty()
        });

        for (_, logs) in topics {
            logs.sort_unstable_by_key(|it| it.0);
            logs.dedup_by_key(|it| it.0);
        }
    }

    fn query(&self, topic: Result<Permit<TopicId>, ErrorCode>) -> TopicQuery {
        (topic, self.0, Query::LogSize)
    }

    fn encode(&self, request: &Request, reply: &QueryResult, rows: &mut Slice) -> Encoded {
        let (holes, compaction, tier) = (holes_of(reply), compaction_of(reply), tier_of(reply));
        let Some(row) = partition_row(self.0, reply, &holes, compaction.as_slice()) else {
            return Ok(());
        };
        let tier = Array::from(tier.as_slice());
        rows.push(request, &DescribeLogDirsPartition { tier, ..row })
    }

    fn encode_topic(request: &Request, name: &str, count: usize, bytes: &mut Vec<u8>) -> Encoded {
        let blank = vec![DescribeLogDirsPartition::default(); count];
        let partitions = Array::from(&blank);
        encode_row(request, &DescribeLogDirsTopic { name, partitions }, bytes)
    }

    fn encode_response(
        core: &Core,
        request: &Request,
        count: usize,
        bytes: &mut Vec<u8>,
    ) -> Encoded {
        let topics = vec![DescribeLogDirsTopic::default(); count];
        let log_dir = core.node.config.data_dir.display().to_string();
        let space = core.node.volume.read();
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
        response.encode(request.version, bytes)
    }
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
    use highwater_wire::describe_log_dirs::DescribableLogDirTopic;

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
