//! Walks the batches from the next wanted offset on, and locks their records for one session.
//!
//! A response cannot list aborted transactions, so their batches and all markers are withheld here.

use std::ops::Range;

use highwater_base::account::{Account, Need};
use highwater_base::mutants::mutant;
use highwater_base::record_batch::batches_in;
use highwater_base::{BatchHeader, ErrorCode};
use highwater_groups::{Company, Demand, Finding, Halt, Lock};

use crate::core::Core;
use crate::core::reader::Batches;
use crate::parts::queues::chunks::check_whole;
use crate::parts::queues::mail::{Delivery, QueueContext};
use crate::parts::queues::queue::{Queue, Readers};
use crate::parts::queues::scan::{Goal, Scan};

/// The chunks that one visit walks, and the pause before another attempt that no event announces.
const CHUNKS_MAX: usize = 8;
const RETRY_MS: u64 = 2;
/// The pause while a party has to read its earlier responses first.
const UNREAD_RETRY_MS: u64 = 100;

struct Visit {
    account: Account,
    lock: Lock,
    demand: Demand,
    delivery: Delivery,
    /// That of the demand, with the records of this visit.
    company: Company,
    halt: Option<Halt>,
    /// The batches before this offset are done.
    from: i64,
}

impl Visit {
    fn records(&self) -> i64 {
        self.company.records - self.demand.company.records
    }
}

impl Queue {
    /// The next offset that a session could get, at or after `from`.
    pub(super) fn wanted(&self, cx: &QueueContext<'_>, from: i64) -> Option<i64> {
        let store = &cx.core.store;
        let mut end = store.committed_durable_end(self.log).0;
        if self.hides_aborted {
            end = end.min(store.stable_end(self.log).0);
        }
        // Without memory a queue still moves, one batch at a time.
        if self.window.unfinished() > 0 && !cx.has_memory(self.charge.account(), Need::Growth) {
            end = end.min(self.window.end());
        }
        self.window
            .wanted(from)
            .filter(|it| *it < end && self.is_open())
    }

    /// The next offset that this visit could get.
    fn wanted_by(&self, cx: &QueueContext<'_>, visit: &Visit) -> Option<i64> {
        match visit.company.passes_last_attempts {
            true => self.wanted(cx, self.window.after_last_attempts(visit.from)),
            false => self.wanted(cx, visit.from),
        }
    }

    fn is_withheld(&self, core: &Core, chunk: &Batches, header: &BatchHeader) -> bool {
        header.is_control()
            || header.record_count == 0
            || self.hides_aborted && chunk.is_aborted(core, self.log, header) && !mutant("Q10")
    }

    pub(super) fn deliver(
        &mut self,
        cx: &mut QueueContext<'_>,
        readers: &mut Readers,
        lock: Lock,
        demand: Demand,
        account: Account,
    ) -> Result<(Finding, Delivery), ErrorCode> {
        let mut visit = Visit {
            account,
            lock,
            demand,
            delivery: Delivery::default(),
            company: demand.company,
            halt: None,
            from: 0,
        };
        let walked = self.walk(cx, readers, &mut visit);
        if visit.records() == 0 {
            walked?;
            return Ok((self.explain_empty(cx, &visit), visit.delivery));
        }

        let bytes = visit.delivery.bytes;
        cx.core.count_out(self.log, visit.records(), bytes);
        let finding = Finding::Records {
            bytes,
            company: visit.company,
            locked_until_ns: lock.until_ns,
        };
        Ok((finding, visit.delivery))
    }

    /// Why a visit has locked no record.
    fn explain_empty(&mut self, cx: &QueueContext<'_>, visit: &Visit) -> Finding {
        match visit.halt {
            Some(Halt::NoRoom) => return Finding::NoRoom,
            Some(Halt::LastAttempt) => return Finding::LastAttempt,
            None if self.wanted(cx, 0).is_none() => return Finding::Nothing,
            None if self.wanted_by(cx, visit).is_none() => return Finding::LastAttempt,
            None => {}
        }
        if !visit.account.may_borrow_records() {
            self.stalled_until_ns = cx.now.plus_ms(UNREAD_RETRY_MS);
            return Finding::Nothing;
        }

        self.stalled_until_ns = cx.now.plus_ms(RETRY_MS);
        if visit.demand.may_wait && self.line.wait_for_read(visit.lock.holder) {
            Finding::Reading
        } else {
            Finding::Nothing
        }
    }

    fn walk(
        &mut self,
        cx: &mut QueueContext<'_>,
        readers: &mut Readers,
        visit: &mut Visit,
    ) -> Result<(), ErrorCode> {
        for _ in 0..CHUNKS_MAX {
            let Some(wanted) = self.wanted_by(cx, visit) else {
                break;
            };
            // The records may have to be copied, so none is locked without room for that.
            if !visit.account.may_borrow_records() {
                break;
            }
            let Some(chunk) =
                readers
                    .chunks
                    .read(cx, self.id, (self.log, self.partition), wanted)?
            else {
                break;
            };

            let mut taken = Vec::new();
            let goes_on = self.walk_chunk(cx, readers, visit, &chunk, &mut taken);
            if let Some((first, last)) = taken.first().zip(taken.last()) {
                let lent = chunk.lend(cx.core, self.log, first.start..last.end, &visit.account);
                let parts = taken
                    .iter()
                    .map(|part| lent.slice(part.start - first.start, part.len()));
                visit.delivery.batches.extend(parts);
            }
            if !goes_on? {
                break;
            }
        }
        Ok(())
    }

    /// Adds the positions of the batches to send to `taken`, and returns whether the visit goes on.
    fn walk_chunk(
        &mut self,
        cx: &QueueContext<'_>,
        readers: &mut Readers,
        visit: &mut Visit,
        chunk: &Batches,
        taken: &mut Vec<Range<usize>>,
    ) -> Result<bool, ErrorCode> {
        for (header, place) in batches_in(chunk.bytes()) {
            let span = header.base_offset..header.next_offset().0;
            if let Some(wanted) = self.wanted_by(cx, visit).filter(|it| *it < span.start) {
                check_whole(cx.core, self.log, wanted..span.start)?;
                self.window.skip(wanted..span.start);
            }
            let Some(wanted) = self.wanted_by(cx, visit) else {
                return Ok(false);
            };
            visit.from = wanted;
            if span.end <= wanted {
                continue;
            }
            if self.is_withheld(cx.core, chunk, &header) {
                self.window.skip(span);
                continue;
            }
            if visit.company.records > 0 && visit.delivery.bytes + place.len() > visit.demand.bytes
            {
                visit.halt = Some(Halt::NoRoom);
                return Ok(false);
            }
            if wanted == self.window.end() {
                if i64::from(header.record_count) < span.end - span.start {
                    let goal = Goal::Offsets {
                        rest: wanted..span.end,
                        max: self.window.locks_max as usize,
                        found: Vec::new(),
                    };
                    readers.scan.get_or_insert_with(|| {
                        Scan::new(self.id, chunk.clone(), place.start, goal)
                    });
                    return Ok(false);
                }
                self.window.admit(span.clone());
            }
            if self.lock_batch(visit, span.clone()) {
                visit.delivery.bytes += place.len();
                push_range(taken, place);
            }
            let is_full = visit.records() >= visit.demand.records || visit.company.is_complete();
            if is_full || visit.halt.is_some() || self.window.end() < span.end {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Locks the available records of a batch that fit the response, and returns whether there were any.
    fn lock_batch(&mut self, visit: &mut Visit, offsets: Range<i64>) -> bool {
        let before = self.window.held();
        let max = if visit.demand.is_exact {
            (visit.demand.records - visit.records()).min(self.window.locks_max - before)
        } else {
            i64::MAX
        };
        let acquired = &mut visit.delivery.acquired;
        visit.halt = self
            .window
            .acquire(offsets, visit.lock, max, &mut visit.company, acquired)
            .err();
        self.window.held() > before
    }
}

fn push_range(taken: &mut Vec<Range<usize>>, place: Range<usize>) {
    match taken.last_mut() {
        Some(last) if last.end == place.start => last.end = place.end,
        _ => taken.push(place),
    }
}
