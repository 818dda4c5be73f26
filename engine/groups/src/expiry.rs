//! Old committed offsets are removed: those of a group that has had no members for the retention time,
//! and, each by its own age, those of a group that never had any and those of a topic that a running group
//! no longer subscribes to. A group without offsets and members is removed, too. The progress of
//! `highwater group redrive` stays for as long as its topic.
//!
//! All groups are looked at once an interval, a few of them in each tick.

use std::collections::BTreeSet;
use std::ops::Bound;
use std::sync::Arc;

use highwater_base::Now;
use highwater_base::mutants::mutant;
use highwater_wire::REDRIVE_SUFFIX;

use crate::classic::GroupState;
use crate::consumer::topics::Topics;
use crate::coordinator::Coordinator;
use crate::group::Group;
use crate::log_records::StoredOffset;
use crate::partition::{Partition, Records};
use crate::port::Outbox;
use crate::record_key::RecordKey;
use crate::transactional::PendingOffsets;
use crate::turn::Gate;
use highwater_base::coordinator::Phase;

/// Between two rounds over all groups.
const ROUND_INTERVAL_MS: u64 = 60 * 1000;
/// The same while memory is short.
const HURRIED_INTERVAL_MS: u64 = 1000;
/// Between two ticks of one round.
const STEP_INTERVAL_MS: u64 = 10;
/// Groups looked at in one tick.
const GROUPS_PER_TICK_MAX: usize = 256;
/// Tombstones written in one tick.
const TOMBSTONES_PER_TICK_MAX: usize = 2000;
/// A tick looks at no further group after so many.
const TOMBSTONES_PER_TICK_ENOUGH: usize = 500;

/// How far the round has come.
#[derive(Debug, Default)]
pub(crate) struct Sweep {
    at_ns: Option<u64>,
    /// The group looked at last.
    cursor: Option<(u32, Arc<str>)>,
    warn_at_ns: u64,
}

impl Sweep {
    /// There are groups now: the first round comes after an interval.
    pub(crate) fn start(&mut self, now: Now) {
        let at_ns = now.plus_ms(ROUND_INTERVAL_MS);
        self.at_ns.get_or_insert(at_ns);
    }

    /// Memory is short: the next round begins soon.
    pub(crate) fn hurry(&mut self, now: Now) {
        self.at_ns = self.at_ns.min(Some(now.plus_ms(HURRIED_INTERVAL_MS)));
    }
}

impl Coordinator {
    /// Whether the host should warn that memory is short. True at most once per round interval.
    pub fn take_memory_warning(&mut self, now: Now) -> bool {
        let is_due = now.reached(self.sweep.warn_at_ns) && self.memory.is_short();
        if is_due {
            self.sweep.warn_at_ns = now.plus_ms(ROUND_INTERVAL_MS);
        }
        is_due
    }

    pub(crate) fn sweep_deadline_ns(&self) -> Option<u64> {
        self.sweep.at_ns
    }

    /// Goes on with the round if it is time.
    pub(crate) fn sweep_expired(&mut self, now: Now, out: &mut Outbox) {
        if !self.sweep.at_ns.is_some_and(|at_ns| now.reached(at_ns)) {
            return;
        }
        let mut tombstones = 0;
        for _ in 0..GROUPS_PER_TICK_MAX {
            let Some((index, id)) = self.next_swept() else {
                self.sweep.cursor = None;
                self.sweep.at_ns = Some(now.plus_ms(ROUND_INTERVAL_MS));
                return;
            };
            let budget = TOMBSTONES_PER_TICK_MAX - tombstones;
            tombstones += self.expire_group(now, index, &id, budget, out);
            self.sweep.cursor = Some((index, id));
            if tombstones >= TOMBSTONES_PER_TICK_ENOUGH {
                // What is left of this group is looked at in the next round: a disk that takes no
                // writes would otherwise be offered the same ones again at once.
                break;
            }
        }
        self.sweep.at_ns = Some(now.plus_ms(STEP_INTERVAL_MS));
    }

    fn next_swept(&self) -> Option<(u32, Arc<str>)> {
        let cursor = self.sweep.cursor.as_ref();
        let from = cursor.map_or(0, |(index, _)| *index);
        let active = self.partitions.range(from..);
        let swept = |here: &Partition| here.phase == Phase::Active && !here.is_undecided();
        for (index, here) in active.filter(|(_, here)| swept(here)) {
            let after = match cursor {
                Some((last, group)) if last == index => Bound::Excluded(Arc::clone(group)),
                _ => Bound::Unbounded,
            };
            if let Some((id, _)) = here.groups.range((after, Bound::Unbounded)).next() {
                return Some((*index, Arc::clone(id)));
            }
        }
        None
    }

    /// Removes what has expired of one group, at most `budget` records. Returns how many.
    fn expire_group(
        &mut self,
        now: Now,
        index: u32,
        id: &Arc<str>,
        budget: usize,
        out: &mut Outbox,
    ) -> usize {
        let Some(here) = self.partitions.get_mut(&index) else {
            return 0;
        };
        let Some(group) = here.groups.get_mut(id) else {
            return 0;
        };
        let mut records = Records::at(now.wall_ms);
        let retention_ms = self.config.offsets_retention_ms;
        let pending = &here.pending_offsets;
        let all_gone = group.expire(
            now,
            retention_ms,
            budget,
            pending,
            &self.topics,
            &mut records,
        ) && pending.keys_of(id).next().is_none();
        self.counters.offsets_expired += records.count() as u64;
        let before_ms = now.wall_ms.saturating_sub_unsigned(retention_ms);
        let all_gone = group.expire_states(&self.topics, before_ms, &mut records) && all_gone;
        if all_gone
            && group.record.latest().is_some()
            && group.classic().is_none_or(|it| it.pending_joins.is_empty())
        {
            records.group(id, None);
        }
        if all_gone {
            group.remove_consumers(&mut records);
        }
        let count = records.count();
        if count > 0 {
            here.append(records, Gate::None, out);
        }
        count
    }
}

impl Group {
    /// Adds tombstones of its expired offsets. True if the group is empty and no offset is left.
    fn expire(
        &self,
        now: Now,
        retention_ms: u64,
        budget: usize,
        pending: &PendingOffsets,
        topics: &Topics,
        records: &mut Records,
    ) -> bool {
        // Reading the subscriptions compiles their patterns, so it waits until an offset is old enough.
        let mut stored = self
            .offsets
            .values()
            .flat_map(|it| it.values())
            .filter_map(|it| it.latest());
        if self.state() != GroupState::Empty
            && !stored.any(|it| self.has_expired(now, retention_ms, it))
        {
            return false;
        }
        let Some(subscribed) = self.topics_in_use() else {
            return false;
        };
        let mut all_gone = self.state() == GroupState::Empty;
        let unused = self
            .offsets
            .iter()
            .filter(|(topic, _)| !subscribed.contains(&***topic) || mutant("M07"));
        for (topic, slots) in unused {
            // Without these offsets, the next redrive would send every dead letter of the topic again.
            if self.is_redrive_progress() && topics.by_name.contains_key(&**topic) {
                all_gone &= slots.values().all(|slot| slot.latest().is_none());
                continue;
            }

            for (partition, slot) in slots {
                let Some(stored) = slot.latest() else {
                    continue;
                };
                let key = || RecordKey::Offset {
                    group: Arc::clone(&self.id),
                    topic: Arc::clone(topic),
                    partition: *partition,
                };
                if records.count() < budget
                    && self.has_expired(now, retention_ms, stored)
                    && !pending.has(&key())
                {
                    records.offset(&self.id, topic, *partition, None);
                } else {
                    all_gone = false;
                }
            }
        }
        all_gone
    }

    /// Whether the group holds the progress of `highwater group redrive`, which commits without joining.
    fn is_redrive_progress(&self) -> bool {
        self.id.ends_with(REDRIVE_SUFFIX) && self.protocol_type().is_none()
    }

    /// The topics whose offsets do not expire; `None` for all.
    fn topics_in_use(&self) -> Option<BTreeSet<&str>> {
        match self.state() {
            GroupState::Empty => Some(BTreeSet::new()),
            GroupState::Stable if self.protocol_type() == Some("consumer") => {
                self.subscribed_topics()
            }
            GroupState::Stable
            | GroupState::PreparingRebalance
            | GroupState::CompletingRebalance => None,
        }
    }

    fn has_expired(&self, now: Now, retention_ms: u64, stored: &StoredOffset) -> bool {
        if stored.expire_timestamp >= 0 {
            return now.wall_ms >= stored.expire_timestamp;
        }
        let had_members = self.protocol_type().is_some() && self.state_timestamp() >= 0;
        let since = if had_members && self.state() == GroupState::Empty {
            // A commit after that, of an administrator for example, starts the time anew.
            self.state_timestamp().max(stored.commit_timestamp)
        } else {
            stored.commit_timestamp
        };
        let age_ms = now.wall_ms.saturating_sub(since);
        u64::try_from(age_ms).is_ok_and(|age_ms| age_ms >= retention_ms)
    }
}
