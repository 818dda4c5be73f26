//! Opens, configures and closes many logs a few at a time. `metadata/backlog` has the rules.

#[cfg(test)]
mod tests;

use std::ops::Range;

use highwater_meta::Topic;
use highwater_meta::image::Effect;
use highwater_store::LogId;

use super::{
    Replicas, configure_log, known_topic, quarantine_entry, reconfigure, remove, reports,
    write_note,
};
use crate::base::partition_table::Owner;
use crate::base::quarantine::Reason;
use crate::core::Core;
use crate::owners::metadata::Applied;
use crate::owners::metadata::backlog::{Action, Backlog, may_lag, slice_partitions};
use crate::owners::scrubbing::request_scrub;
use crate::parts::context::Context;

impl Replicas {
    /// Follows one record of the metadata, but leaves to the backlog the logs that it takes.
    pub(crate) fn apply_or_defer(
        &mut self,
        cx: &mut Context<'_>,
        mut applied: Applied,
        backlog: &mut Backlog,
    ) {
        if !may_lag(cx.core) {
            return self.apply(cx, applied);
        }

        if let Effect::Open { topic, from, to } = &mut applied.effect {
            let topic = known_topic(cx, *topic);
            let core = &mut *cx.core;
            if backlog.defer(core, Action::Open, &topic, *from..*to) {
                core.table.put(&core.image, &topic, &[]);
                let entry = core.table.by_id(topic.id).expect("it was just put");
                let is_here = |it: &u32| {
                    entry.owner(*it as i32, core.cores) == Some(Owner::Elsewhere(core.id))
                };
                let awaited = Vec::from_iter((*from..*to).filter(is_here));
                core.table.vacate(&core.image, &topic, awaited);
                // Only the topic itself is announced now.
                *to = *from;
            }
        } else if let Effect::Reconfigure { topic } = applied.effect {
            let topic = known_topic(cx, topic);
            if keeps_kind(cx.core, &topic)
                && backlog.defer(cx.core, Action::Configure, &topic, 0..topic.partitions)
            {
                reports::ineffective_settings(cx.core, &topic);
                applied.effect = Effect::None;
            }
        } else if applied.changes_settings
            && (matches!(applied.effect, Effect::ReconfigureBroker) || applied.is_of_bucket)
        {
            // A record about nodes that changes a default applies at once.
            applied.changes_settings = false;
            follow_defaults(cx, backlog);
            self.apply_expirations(cx);

            // All uploads have to stop at once, also those of the logs that wait for their slice.
            let is_read_only = cx.core.image.tiers.archive.standing.read_only.is_some();
            if applied.is_of_bucket && is_read_only && !backlog.jobs.is_empty() {
                cx.core.tiers.pause();
            }
        }
        self.apply(cx, applied);
    }

    /// Does one slice of the backlog's jobs.
    pub(crate) fn run_slice(&mut self, cx: &mut Context<'_>, backlog: &mut Backlog) {
        let mut room = slice_partitions(cx.core);
        while room > 0
            && let Some(mut job) = backlog.jobs.pop_front()
        {
            // A later record of the batch may have deleted it.
            let Some(topic) = cx.core.image.topic(job.topic).cloned() else {
                continue;
            };

            let cost = match job.action {
                // It also removes a directory.
                Action::Close { .. } => 2,
                // The same turn serves the replicas that the other nodes have just opened.
                Action::Open if cx.core.replicator.is_some() => 4,
                Action::Open | Action::Configure => 1,
            };
            let count = job.partitions.len().min(room.div_ceil(cost));
            let from = job.partitions.start;
            job.partitions.start += count as u32;
            self.perform(cx, &mut job.action, &topic, from..job.partitions.start);

            // Each topic costs this core as much as a log, even if it has none here.
            room = room.saturating_sub(count * cost + cx.core.cores);
            if !job.partitions.is_empty() {
                backlog.jobs.push_front(job);
            }
        }

        if backlog.jobs.is_empty() {
            cx.core.tiers.unpause();
        }
    }

    fn perform(
        &mut self,
        cx: &mut Context<'_>,
        action: &mut Action,
        topic: &Topic,
        partitions: Range<u32>,
    ) {
        match action {
            Action::Open => {
                self.create_logs(cx, topic, partitions.clone());
                if let Some((_, log)) = logs_of(cx.core, topic, partitions).first() {
                    cx.core.store.flush_marks_early(*log);
                }
            }
            Action::Configure => {
                if partitions.start == 0 {
                    cx.core.table.put(&cx.core.image, topic, &[]);
                }
                for (number, log) in logs_of(cx.core, topic, partitions) {
                    configure_log(cx, topic, topic.partition(number), log);
                }
            }
            // The record itself then removes offline partitions, and schedules the end of the quarantine.
            Action::Close {
                decided_ms,
                has_note,
            } => {
                // A retried reassignment would put an empty log in the place of a closed one.
                self.postponed
                    .retain(|partition, _| partition.0 != topic.id);

                let quarantine = quarantine_entry(cx, Reason::Deleted, topic.id, *decided_ms);
                let logs = logs_of(cx.core, topic, partitions);
                let mut has_data = false;
                for (number, log) in &logs {
                    cx.core.store.flush_marks_early(*log);
                    has_data |= remove(cx, topic, *number, quarantine);
                }
                let closed = logs.iter().map(|(number, _)| *number);
                cx.core.table.vacate(&cx.core.image, topic, closed);

                if let Some(entry) = quarantine.filter(|_| has_data && !*has_note) {
                    *has_note = true;
                    write_note(cx, topic, entry);
                }
            }
        }
    }
}

/// Whether a topic keeps its import, and its cleanup policy if it is or was tiered. Otherwise its logs
/// cannot wait: a new leader takes its tiering from the image, and the cleaner would contradict that.
/// Tiering itself may begin or end, because `tiering::follow` then configures the store too.
fn keeps_kind(core: &Core, topic: &Topic) -> bool {
    core.table.by_id(topic.id).is_some_and(|entry| {
        let (old, new) = (&entry.config, &topic.config);
        let keeps_policy = (old.compacts, old.deletes) == (new.compacts, new.deletes);
        old.imports == new.imports && (keeps_policy || !(old.is_tiered || new.is_tiered))
    })
}

fn follow_defaults(cx: &mut Context<'_>, backlog: &mut Backlog) {
    backlog.expect(cx.core, cx.core.image.partition_count());
    let all = cx.core.image.topics_by_id().into_iter();
    let at_once = all.filter(|topic| {
        // No default begins or ends tiering or an import.
        let may_wait = !topic.config.is_tiered || keeps_kind(cx.core, topic);
        !(may_wait && backlog.defer(cx.core, Action::Configure, topic, 0..topic.partitions))
    });
    for topic in Vec::from_iter(at_once.cloned()) {
        reconfigure(cx, &topic);
    }
    request_scrub(cx.core);
}

fn logs_of(core: &Core, topic: &Topic, partitions: Range<u32>) -> Vec<(u32, LogId)> {
    let log_of = |number| match core.owner_of(topic.id, number as i32)? {
        Owner::Here(log) => Some((number, log)),
        Owner::Offline | Owner::Elsewhere(_) | Owner::OtherNode => None,
    };
    partitions.filter_map(log_of).collect()
}
