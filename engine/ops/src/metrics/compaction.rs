//! The metrics of log compaction.

use super::{Snapshot, per_core};
use crate::catalog::{self as metric, Metric};
use crate::figures::compaction::TopicCompaction;
use crate::text::Exposition;

type TopicValue = fn(&TopicCompaction) -> u64;

pub(super) fn expose(snapshot: &Snapshot<'_>, text: &mut Exposition) {
    let named = snapshot
        .topics
        .topics
        .iter()
        .map(|(name, topic)| (name.as_str(), topic));
    let topics = named.chain([("", &snapshot.topics.rest)]);
    let topics =
        Vec::from_iter(topics.filter_map(|(name, topic)| Some((name, topic.compaction.as_ref()?))));
    let families: [(Metric, TopicValue); 3] = [
        (metric::COMPACTION_DIRTY, |it| it.dirty_bytes),
        (metric::COMPACTION_LAST_PASS, |it| {
            (it.last_pass_ms / 1000).max(0) as u64
        }),
        (metric::COMPACTION_BLOCKED, |it| it.blocked),
    ];
    for (family, value) in families {
        text.family(family);
        for (name, topic) in &topics {
            text.sample(&[("topic", name)], value(topic) as f64);
        }
    }
    text.family(metric::COMPACTION_PURGE_DELAYED);
    for (name, topic) in &topics {
        for (node, partitions) in &topic.purge_waits_for {
            text.sample(
                &[("topic", name), ("node", &node.to_string())],
                *partitions as f64,
            );
        }
    }
    let cores = snapshot.cores;
    per_core(cores, text, metric::COMPACTION_PASSES, |core| {
        core.compaction.passes
    });
    per_core(cores, text, metric::COMPACTION_READ, |core| {
        core.compaction.read_bytes
    });
    per_core(cores, text, metric::COMPACTION_WRITTEN, |core| {
        core.compaction.written_bytes
    });
    per_core(cores, text, metric::COMPACTION_COPIED, |core| {
        core.compaction.copied_bytes
    });
}
