//! What is wrong with this core's partitions: those it could not recover, those with holes, those whose
//! marks were lost. Holes are looked up in the store each time: they may be found at any time. What
//! partitions lack of their replicas is counted on the same way through them.

use std::ops::Range;

use highwater_base::Now;
use highwater_meta::Topic;
use highwater_ops::figures::{DamageFigures, DamagedPartition, KeptPartition, PartitionFigures};
use highwater_store::LogId;

use super::cluster::replicas_of;
use super::sliced::logs_among;
use crate::core::Core;

/// The metadata log is no topic of the image.
pub(super) fn damage_of_metadata(core: &Core, log: Option<LogId>) -> DamageFigures {
    let mut damage = DamageFigures::default();
    if let Some(since_ms) = log.and_then(|log| disk_full_since_ms(core, log)) {
        damage.add_full(1, Some(since_ms));
    }
    damage
}

fn disk_full_since_ms(core: &Core, log: LogId) -> Option<i64> {
    core.store.disk_full_since_ms(log, core.meters.now_ns())
}

fn kept_by_future(
    core: &Core,
    now: Now,
    topic: &Topic,
    partitions: Range<u32>,
) -> Vec<KeptPartition> {
    let kept = logs_among(core, topic, partitions).filter_map(|(partition, log)| {
        let end = core.store.kept_by_future_timestamp(now, log)?;
        Some(KeptPartition {
            topic: topic.name.to_string(),
            partition,
            end: end.0,
        })
    });
    kept.collect()
}

pub(super) fn damage_of(
    core: &Core,
    now: Now,
    topic: &Topic,
    partitions: Range<u32>,
    listed_max: usize,
) -> DamageFigures {
    let mut damage = DamageFigures {
        replicas: replicas_of(core, topic, partitions.clone()),
        kept_by_future: kept_by_future(core, now, topic, partitions.clone()),
        ..DamageFigures::default()
    };
    if damage.replicas.under_min_isr > 0 {
        damage.under_min_isr_topics.push(topic.name.to_string());
    }
    let Some(entry) = core.table.by_id(topic.id) else {
        return damage;
    };
    let mut list = |partition, holes, offline| {
        if damage.partitions.len() < listed_max {
            damage.partitions.push(DamagedPartition {
                topic: topic.name.to_string(),
                partition,
                core: core.id.0,
                holes,
                offline,
            });
        }
    };
    let mut full = DamageFigures::default();
    let (mut offline, mut with_holes, mut hole_offsets, mut unvouched) = (0, 0, 0, 0);
    let with_reason = |at: u32| Some((at, entry.offline_reason(at as i32)?));
    for (partition, reason) in partitions.clone().filter_map(with_reason) {
        offline += 1;
        list(partition, Vec::new(), Some(reason.to_string()));
    }
    for (partition, log) in logs_among(core, topic, partitions) {
        unvouched += u64::from(core.is_unverified(log));
        if let Some(since_ms) = disk_full_since_ms(core, log) {
            full.add_full(1, Some(since_ms));
        }
        let holes = core.store.all_holes(log);
        if holes.is_empty() {
            continue;
        }
        with_holes += 1;
        let lost: i64 = holes.iter().map(|hole| hole.to - hole.from).sum();
        hole_offsets += lost.max(0) as u64;
        let ranges = holes.iter().map(|hole| (hole.from, hole.to));
        list(partition, ranges.collect(), None);
    }
    DamageFigures {
        offline,
        with_holes,
        hole_offsets,
        unvouched,
        disk_full: full.disk_full,
        disk_full_since_ms: full.disk_full_since_ms,
        ..damage
    }
}

/// The figures of a partition that could not be recovered.
pub(super) fn offline_partition(core: &Core, partition: u32, reason: &str) -> PartitionFigures {
    PartitionFigures {
        partition,
        core: core.id.0,
        log_start: -1,
        high_watermark: -1,
        log_end: -1,
        log_bytes: 0,
        segments: 0,
        leader_epoch: -1,
        holes: Vec::new(),
        offline: Some(reason.to_owned()),
        vouched: true,
        compaction: None,
        tier: None,
    }
}
