//! What ends without a request: prepared transactions, and those that time out.

use std::sync::Arc;

use highwater_base::Now;
use highwater_base::mutants::mutant;
use highwater_base::transaction::Outcome;

use super::{Coordinator, MarkerOrder, Order};
use crate::Output;
use crate::call::Call;
use crate::guard::Stamp;
use crate::partition::IDS_PER_STEP;
use crate::record::State;
use crate::request::Response;
use crate::rules::WAIT;

impl Coordinator {
    #[must_use]
    #[inline]
    pub fn deadline_ns(&self) -> Option<u64> {
        (!self.partitions.is_empty()).then(|| {
            let others = [
                self.held.front().map(|it| it.until_ns),
                self.hold.map(|it| it.until_ns),
                self.timeouts.first().map(|it| it.0),
            ];
            others
                .into_iter()
                .flatten()
                .fold(self.sweep_at_ns, u64::min)
        })
    }

    pub fn tick(&mut self, now: Now, out: &mut Vec<Output>) {
        if self.hold.is_some_and(|it| now.reached(it.until_ns)) {
            self.release(now, out);
        }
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
        if now.reached(self.sweep_at_ns) {
            self.sweep(now);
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
            out.extend(numbers.iter().map(|number| {
                Output::Order(Order::Mark(MarkerOrder {
                    id: Arc::clone(id),
                    from,
                    to: (*topic, *number),
                    metadata_end: record.metadata_end,
                    call: Call::Mark {
                        producer: record.marker_producer(),
                        outcome,
                        stamp,
                        decided_ms: Some(record.updated_ms),
                    },
                }))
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
        self.totals.committed += u64::from(is_commit);
        self.totals.aborted += u64::from(!is_commit);
        self.changed(now, id, out);
        self.retry_held(now, |held| held == &**id, out);
    }
}
