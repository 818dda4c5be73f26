//! Warns before retention removes jobs that a share group has not finished.

use std::collections::BTreeMap;
use std::sync::Arc;

use highwater_base::{Now, Offset};
use highwater_groups::Reminder;
use highwater_store::{LogId, Retention};

use crate::base::envelope::Address;
use crate::core::{Core, reader};

/// An entry that no reminder renews ends after this time, which covers a lost one.
const KEPT_MS: u64 = 25_000;
const LISTED_MAX: usize = 16;

/// Some of the queues of this core whose oldest job is near its removal, each with the end of its entry.
#[derive(Default)]
pub struct NearRemoval(BTreeMap<(Arc<str>, Address), u64>);

/// Whether three quarters of the retention would remove the oldest job. `None` while the bucket is read.
fn is_near(core: &mut Core, now: Now, log: LogId, reminder: &Reminder) -> Option<bool> {
    let start = Offset(reminder.start).max(core.log_start(log));
    if start >= core.store.committed_end(log) {
        return Some(false);
    }

    let retention = core
        .image
        .topic(reminder.partition.0)?
        .config
        .total_retention();
    let lowered = |limit: i64| if limit > 0 { limit - limit / 4 } else { limit };
    let sooner = Retention {
        ms: lowered(retention.ms),
        bytes: lowered(retention.bytes),
        floor_ms: lowered(retention.floor_ms),
    };
    Some(reader::start_under(core, log, sooner, now).ok()? > start)
}

impl NearRemoval {
    pub fn check(&mut self, core: &mut Core, now: Now, log: LogId, reminder: &Reminder) {
        self.0.retain(|_, until_ns| !now.reached(*until_ns));
        let Some(is_near) = is_near(core, now, log, reminder) else {
            return;
        };

        let key = (Arc::clone(&reminder.group), reminder.partition);
        let was_near = self.0.remove(&key).is_some();
        if !is_near || self.0.len() >= LISTED_MAX {
            return;
        }
        self.0.insert(key, now.plus_ms(KEPT_MS));
        if !was_near {
            let (topic, partition) = core.name_of(log);
            tracing::warn!(
                group = &*reminder.group,
                topic,
                partition,
                "retention will soon remove jobs that a share group has not finished; add workers, or \
                 raise retention.ms and retention.bytes"
            );
        }
    }

    /// Their groups and topics.
    pub fn listed(&self, core: &Core, now: Now) -> Vec<(String, String)> {
        let current = self
            .0
            .iter()
            .filter(|(_, until_ns)| !now.reached(**until_ns));
        let named = current.filter_map(|((group, (topic, _)), _)| {
            Some((
                group.to_string(),
                core.image.topic(*topic)?.name.to_string(),
            ))
        });
        named.collect()
    }
}
