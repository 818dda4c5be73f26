//! What ends without a request: prepared transactions, those that time out, and idle ids.

use std::sync::Arc;

use highwater_base::Now;
use highwater_base::mutants::mutant;
use highwater_base::transaction::Outcome;

use super::{Coordinator, MarkerOrder, Order};
use crate::Output;
use crate::call::Call;
use crate::guard::Stamp;
use crate::partition::{IDS_PER_STEP, Phase};
use crate::record::State;
use crate::request::Response;
use crate::rules::WAIT;

/// Between two searches for expired ids, and between two steps of one.
const EXPIRY_INTERVAL_MS: u64 = 10_000;
const EXPIRY_STEP_MS: u64 = 10;

/// How far the search for expired ids is.
#[derive(Debug, Default)]
pub(super) struct Expiry {
    at_ns: u64,
    partition: u32,
    last_id: Option<Arc<str>>,
}

impl Coordinator {
    #[must_use]
    #[inline]
    pub fn deadline_ns(&self) -> Option<u64> {
        (!self.partitions.is_empty()).then(|| {
            let others = [
                self.held.front().map(|it| it.until_ns),
                self.timeouts.first().map(|it| it.0),
            ];
            others
                .into_iter()
                .flatten()
                .fold(self.expiry.at_ns, u64::min)
        })
    }

    pub fn tick(&mut self, now: Now, out: &mut Vec<Output>) {
        while let Some(held) = self.held.pop_front_if(|it| now.reached(it.until_ns)) {
            out.push(Output::Answer(held.ticket, Response::Rejected(WAIT)));
        }
        let due = self
            .timeouts
            .iter()
            .take_while(|it| now.reached(it.0))
            .take(IDS_PER_STEP);
        for (_, id) in Vec::from_iter(due.cloned()) {
            let record = &mut self
                .entry_mut(&id)
                .expect("a timeout goes with its id")
                .record;
            record.fence(Some(record.producer));
            self.totals.timed_out += 1;
            self.changed(now, &id, out);
        }
        if now.reached(self.expiry.at_ns) {
            self.expire(now, out);
        }
    }

    /// One marker of this id is committed, or its topic is deleted.
    pub fn marked(&mut self, now: Now, id: &Arc<str>, out: &mut Vec<Output>) {
        if let Some(missing) = self
            .entry_mut(id)
            .and_then(|it| it.markers_missing.as_mut())
        {
            *missing -= 1;
            if *missing == 0 || mutant("T15") {
                self.complete(now, id, out);
            }
        }
    }

    /// Starts or stops the timeout, as the state requires.
    pub(super) fn set_timeout(&mut self, now: Now, id: &Arc<str>) {
        let Some(entry) = self.entry_mut(id) else {
            return;
        };
        let record = &entry.record;
        if record.state == State::Ongoing {
            // The clock of the previous coordinator may have been ahead.
            let used_ms = now.wall_ms.saturating_sub(record.started_ms).max(0);
            let left_ms = i64::from(record.timeout_ms).saturating_sub(used_ms).max(0);
            let at_ns = *entry
                .times_out_ns
                .get_or_insert(now.plus_ms(left_ms as u64));
            self.timeouts.insert((at_ns, Arc::clone(id)));
        } else if let Some(at_ns) = entry.times_out_ns.take() {
            self.timeouts.remove(&(at_ns, Arc::clone(id)));
        }
    }

    /// Orders the markers of a transaction whose decision is committed, once.
    pub(super) fn send_markers(&mut self, now: Now, id: &Arc<str>, out: &mut Vec<Output>) {
        let from = self.index_of(id);
        let Some(partition) = self.partitions.get_mut(&from) else {
            return;
        };
        let entry = partition
            .entries
            .get_mut(id)
            .filter(|it| (it.write.is_none() || mutant("T14")) && it.markers_missing.is_none());
        let Some((State::Prepare(outcome), entry)) = entry.map(|it| (it.record.state, it)) else {
            return;
        };
        let (record, stamp) = (
            &entry.record,
            Stamp {
                epoch: partition.leader_epoch,
                offset: entry.offset,
            },
        );
        for ((_, topic), numbers) in &record.partitions {
            self.orders.extend(numbers.iter().map(|number| {
                Order::Mark(MarkerOrder {
                    id: Arc::clone(id),
                    from,
                    to: (*topic, *number),
                    metadata_end: record.metadata_end,
                    call: Call::Mark {
                        producer: record.producer,
                        outcome,
                        stamp,
                    },
                })
            }));
        }
        if *entry.markers_missing.insert(record.partition_count()) == 0 {
            self.complete(now, id, out);
        }
    }

    fn complete(&mut self, now: Now, id: &Arc<str>, out: &mut Vec<Output>) {
        let entry = self.entry_mut(id).expect("it has markers");
        entry.markers_missing = None;
        entry.record.complete();
        let is_commit = entry.record.state == State::Complete(Outcome::Commit);
        if entry.is_uncertain {
            self.partition_mut(self.index_of(id)).entries.remove(id);
        }
        self.totals.committed += u64::from(is_commit);
        self.totals.aborted += u64::from(!is_commit);
        self.changed(now, id, out);
        self.retry_held(now, |held| held == &**id, out);
    }

    fn expire(&mut self, now: Now, out: &mut Vec<Output>) {
        let mut rest = self.partitions.range_mut(self.expiry.partition..);
        let Some((&index, partition)) =
            rest.find(|(_, it)| it.phase == Phase::Active && !it.entries.is_empty())
        else {
            self.expiry = Expiry {
                at_ns: now.plus_ms(EXPIRY_INTERVAL_MS),
                ..Expiry::default()
            };
            return;
        };
        let ids = partition.ids_after(self.expiry.last_id.as_deref());
        let last_id = ids.get(IDS_PER_STEP - 1).cloned();
        self.expiry = Expiry {
            at_ns: now.plus_ms(EXPIRY_STEP_MS),
            partition: index + u32::from(last_id.is_none()),
            last_id,
        };
        for id in ids {
            let record = &partition.entries[&id].record;
            if !record.state.is_open()
                && now.wall_ms.saturating_sub(record.updated_ms) >= self.config.id_expiration_ms
            {
                partition.entries.remove(&id);
                partition.write(&id);
            }
        }
        partition.flush(now, out);
    }
}
