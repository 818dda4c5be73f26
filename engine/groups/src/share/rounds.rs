//! The coordinator reminds the leaders of a share group's partitions of it, whether or not it has workers.
//! A leader would otherwise write no dead letters after a failover, and not notice what retention removes.

use std::collections::BTreeSet;
use std::ops::Bound;
use std::sync::Arc;

use highwater_base::Now;

use crate::DeliveryState;
use crate::group::Group;
use crate::partition::Records;
use crate::share::keeping::{Address, partition_of};
use crate::turn::{Action, Turn};

const FIRST_ROUND_MS: u64 = 1_000;
const ROUND_INTERVAL_MS: u64 = 10_000;
/// A round looks at so many records of the group in one step, and then pauses.
const PAGE_RECORDS: usize = 128;
const PAGE_INTERVAL_MS: u64 = 10;

/// Asks the leader of a partition to look after a group's queue there.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reminder {
    pub group: Arc<str>,
    pub partition: Address,
    /// The first unfinished offset.
    pub start: i64,
    /// Records wait for their dead letters.
    pub has_dead: bool,
}

/// What a share group keeps in memory only.
#[derive(Debug, Default)]
pub(crate) struct Upkeep {
    /// The version of all topics in which it last looked for topics that have appeared.
    pub topics_version: Option<u64>,
    /// When the round goes on. `None` before the first step of the group.
    round_at_ns: Option<u64>,
    /// The key of the last record that the round has looked at.
    round_after: Option<Arc<[u8]>>,
}

impl Upkeep {
    pub fn wake_ns(&mut self, now: Now) -> u64 {
        *self.round_at_ns.get_or_insert(now.plus_ms(FIRST_ROUND_MS))
    }
}

impl Group {
    /// Goes on with the round, if it is time.
    pub(crate) fn remind_leaders(&mut self, turn: &mut Turn<'_>) {
        let now = turn.now;
        let is_due = |it: &&mut Upkeep| it.round_at_ns.is_some_and(|at_ns| now.reached(at_ns));
        let Some(upkeep) = self.upkeep().filter(is_due) else {
            return;
        };
        let after = upkeep.round_after.take();
        if after.is_none() {
            self.start_later_partitions(turn);
        }

        let from = after.map_or(Bound::Unbounded, Bound::Excluded);
        let records = self.consumer_records.range((from, Bound::Unbounded));
        let page = Vec::from_iter(records.take(PAGE_RECORDS));
        let (topics, mut names) = (turn.topics, BTreeSet::new());
        for (key, slot) in &page {
            let state = || DeliveryState::decode(slot.durable()?).ok();
            if let Some(partition) = partition_of(key)
                && let Some(name) = topics.names.get(&partition.0)
                && let Some(state) = state().filter(|it| it.start >= 0)
            {
                self.remind(turn, partition, &state);
                names.extend(slot.latest().map(|_| &**name));
            }
        }

        // The topic may be a later one, or an earlier release may have written its states.
        let mut batch = Records::at(now.wall_ms);
        self.remember(turn, names, (&BTreeSet::new(), 0), &mut batch);
        if !batch.is_empty() {
            turn.actions.push(Action::Write(batch));
        }

        let last = page.get(PAGE_RECORDS - 1).map(|(key, _)| Arc::clone(key));
        let pause_ms = last
            .as_ref()
            .map_or(ROUND_INTERVAL_MS, |_| PAGE_INTERVAL_MS);
        if let Some(upkeep) = self.upkeep() {
            upkeep.round_at_ns = Some(now.plus_ms(pause_ms));
            upkeep.round_after = last;
        }
    }

    fn remind(&self, turn: &mut Turn<'_>, partition: Address, state: &DeliveryState) {
        turn.actions.push(Action::Remind(Reminder {
            group: Arc::clone(&self.id),
            partition,
            start: state.start,
            has_dead: state.has_dead(),
        }));
    }
}
