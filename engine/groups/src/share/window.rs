//! The unfinished records of one share group in one partition.
//!
//! ```text
//! admit ─> available ──acquire──> held ──accept──> finished
//!              ^                   │                  ^
//!           delayed <──release, ───┤                  │
//!                      expiry      └─reject, limit─> dead ──archive
//! ```
//!
//! Finished records take no memory, so a slow record holds up no others.

use std::collections::BTreeMap;
use std::ops::Range;

use highwater_base::mutants::mutant;
use highwater_base::{CoreId, ErrorCode, Now};
use highwater_wire::error::DecodeError;
use highwater_wire::reader::Reader;
use highwater_wire::stored;
use highwater_wire::writer::put_varlong;

use crate::DeliveryState;
use crate::memory::tree_bytes;
use crate::share::redelivery::{Backoff, Company, Halt, is_last_attempt};

/// A batch may exceed the limit on locks, up to so many unfinished records.
const UNFINISHED_MAX: i64 = 16_384;

/// A share session, by its core and its number there.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Holder {
    pub core: CoreId,
    pub session: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lock {
    pub holder: Holder,
    pub until_ns: u64,
}

/// Why a record is not delivered again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    Rejected = 1,
    Exhausted = 2,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Disposition {
    Accept,
    Release,
    Reject,
    Renew,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Acknowledgement {
    pub offsets: Range<i64>,
    pub disposition: Disposition,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Acquired {
    pub offsets: Range<i64>,
    pub deliveries: i16,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DeadLetter {
    pub offset: i64,
    pub deliveries: i16,
    pub cause: Cause,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Status {
    Available,
    /// Available from this time on.
    Delayed(u64),
    Held(Lock),
    Dead(Cause),
}

/// Neighbouring records in one state.
#[derive(Clone, Copy, Debug)]
struct Run {
    start: i64,
    end: i64,
    deliveries: i16,
    status: Status,
}

impl Run {
    fn is_held_by(&self, holder: Holder) -> bool {
        matches!(self.status, Status::Held(it) if it.holder == holder)
    }

    /// When its status changes by itself.
    fn deadline_ns(&self) -> u64 {
        match self.status {
            Status::Delayed(until_ns) | Status::Held(Lock { until_ns, .. }) => until_ns,
            Status::Available | Status::Dead(_) => u64::MAX,
        }
    }

    fn is_waiting(&self) -> bool {
        matches!(self.status, Status::Available | Status::Delayed(_))
    }

    fn released(self, now: Now, limit: i16, backoff: Backoff) -> Run {
        let status = match backoff.delay_ms(self.deliveries) {
            _ if self.deliveries >= limit => Status::Dead(Cause::Exhausted),
            0 => Status::Available,
            delay_ms => Status::Delayed(now.plus_ms(delay_ms)),
        };
        Run { status, ..self }
    }
}

/// The unfinished records of one share group in one partition.
#[derive(Debug, Default)]
pub struct Window {
    /// Disjoint, before `end`, and keyed by their ends.
    runs: BTreeMap<i64, Run>,
    end: i64,
    /// The records of each status.
    available: i64,
    delayed: i64,
    held: i64,
    dead: i64,
    /// No lock or delay ends before.
    expires_ns: u64,
    redeliveries: i64,
    archived: i64,
    /// Since it was restored.
    removed: i64,
    /// From the settings of the group.
    pub delivery_limit: i16,
    pub locks_max: i64,
    pub backoff: Backoff,
    /// Something has changed that has to be saved. Acquiring is no such change.
    pub is_dirty: bool,
}

impl Window {
    /// The window of a saved state, without offsets from `log_end` on, which an unclean election reuses.
    ///
    /// # Errors
    /// The runs are malformed.
    pub fn restore(state: &DeliveryState, log_end: i64) -> Result<Window, DecodeError> {
        let mut window = Window {
            end: state.end.min(log_end),
            redeliveries: state.redeliveries,
            archived: state.archived,
            is_dirty: state.end > log_end,
            ..Window::default()
        };
        let reader = &mut Reader::new(&state.runs);
        let mut end = 0;
        while reader.left() > 0 {
            let mut within = |field, min, max| match reader.varlong(field)? {
                found if (min..=max).contains(&found) => Ok(found),
                found => Err(stored::unknown(field, found)),
            };
            let start = end + within("gap", 0, state.end - end)?;
            end = start + within("length", 1, (state.end - start).min(window.room()))?;
            let deliveries = within("deliveries", 0, i16::MAX.into())? as i16;
            let status = [
                Status::Available,
                Status::Dead(Cause::Rejected),
                Status::Dead(Cause::Exhausted),
            ][within("status", 0, 2)? as usize];
            window.insert(Run {
                start,
                end: end.min(log_end),
                deliveries,
                status,
            });
        }
        Ok(window)
    }

    /// What to save. A held record counts as not yet delivered, because a failover is not its fault.
    #[must_use]
    pub fn state(&self) -> DeliveryState {
        let mut runs = Vec::new();
        let mut end = 0;
        for run in self.runs.values() {
            let (deliveries, status) = match run.status {
                Status::Available | Status::Delayed(_) => (run.deliveries, 0),
                Status::Held(_) if mutant("Q03") => continue,
                Status::Held(_) => (run.deliveries - 1, 0),
                Status::Dead(cause) => (run.deliveries, cause as i64),
            };
            for number in [
                run.start - end,
                run.end - run.start,
                deliveries.into(),
                status,
            ] {
                put_varlong(&mut runs, number);
            }
            end = run.end;
        }
        DeliveryState {
            start: self.start(),
            end: self.end,
            unfinished: self.unfinished(),
            in_flight: self.held,
            redeliveries: self.redeliveries,
            archived: self.archived,
            removed: self.removed,
            runs,
            ..DeliveryState::default()
        }
    }

    /// The first unfinished offset.
    #[must_use]
    pub fn start(&self) -> i64 {
        self.runs.values().next().map_or(self.end, |it| it.start)
    }

    /// The first offset that was never admitted.
    #[must_use]
    pub fn end(&self) -> i64 {
        self.end
    }

    #[must_use]
    pub fn held(&self) -> i64 {
        self.held
    }

    #[must_use]
    pub fn unfinished(&self) -> i64 {
        self.available + self.delayed + self.held + self.dead
    }

    fn room(&self) -> i64 {
        UNFINISHED_MAX - self.unfinished()
    }

    #[must_use]
    pub fn heap_bytes(&self) -> usize {
        tree_bytes::<(i64, Run)>(self.runs.len())
    }

    fn count(&mut self, status: Status) -> &mut i64 {
        match status {
            Status::Available => &mut self.available,
            Status::Delayed(_) => &mut self.delayed,
            Status::Held(_) => &mut self.held,
            Status::Dead(_) => &mut self.dead,
        }
    }

    fn insert(&mut self, mut run: Run) {
        if run.start >= run.end {
            return;
        }
        *self.count(run.status) += run.end - run.start;
        self.expires_ns = self.expires_ns.min(run.deadline_ns());
        if let Some(&before) = self.runs.get(&run.start)
            && (before.status, before.deliveries) == (run.status, run.deliveries)
        {
            self.runs.remove(&before.end);
            run.start = before.start;
        }
        assert!(
            self.runs.insert(run.end, run).is_none(),
            "runs are disjoint"
        );
    }

    /// The parts of runs within `offsets`.
    fn within(&self, offsets: Range<i64>) -> impl Iterator<Item = Run> {
        let runs = self.runs.range(offsets.start.saturating_add(1)..);
        runs.map(move |(_, it)| Run {
            start: it.start.max(offsets.start),
            end: it.end.min(offsets.end),
            ..*it
        })
        .take_while(|it| it.start < it.end)
    }

    /// Replaces a part of one run, or finishes it.
    fn replace(&mut self, part: Run, new: Option<Run>) {
        let (_, &whole) = self
            .runs
            .range(part.end..)
            .next()
            .expect("a run has the part");
        self.runs.remove(&whole.end);
        *self.count(whole.status) -= whole.end - whole.start;
        self.insert(Run {
            end: part.start,
            ..whole
        });
        new.into_iter().for_each(|it| self.insert(it));
        self.insert(Run {
            start: part.end,
            ..whole
        });
    }

    fn change(
        &mut self,
        mut offsets: Range<i64>,
        is_chosen: impl Fn(&Run) -> bool,
        change: impl Fn(Run) -> Option<Run>,
    ) {
        loop {
            let Some(part) = self.within(offsets.clone()).find(&is_chosen) else {
                return;
            };
            offsets.start = part.end;
            let new = change(part);
            // A save shows neither a renewal nor the end of a delay.
            let is_unseen = |it: Run| matches!(it.status, Status::Held(_)) || part.is_waiting();
            self.is_dirty |= !new.is_some_and(is_unseen);
            self.replace(part, new);
        }
    }

    fn first_available(&self, offsets: Range<i64>) -> Option<Run> {
        (self.available > 0).then(|| {
            self.within(offsets)
                .find(|it| it.status == Status::Available)
        })?
    }

    /// The next offset to deliver: an available one at or after `from`, or the end. `None` at the limit.
    #[must_use]
    pub fn wanted(&self, from: i64) -> Option<i64> {
        let again = self.first_available(from..self.end).map(|it| it.start);
        again
            .or((self.unfinished() < self.locks_max).then_some(self.end))
            .filter(|_| self.held < self.locks_max)
    }

    fn awaits_last_attempt(&self, run: &Run) -> bool {
        is_last_attempt(run.deliveries.saturating_add(1), self.delivery_limit)
    }

    /// The first available offset at or after `from` that has several attempts left, or the end.
    #[must_use]
    pub fn after_last_attempts(&self, from: i64) -> i64 {
        let mut runs = self.within(from..self.end);
        runs.find(|run| run.status == Status::Available && !self.awaits_last_attempt(run))
            .map_or(self.end, |run| run.start)
    }

    /// The next records of the log have these offsets. Returns whether there was room for all.
    pub fn admit(&mut self, offsets: Range<i64>) -> bool {
        let start = offsets.start.max(self.end);
        self.end = offsets.end.clamp(start, start + self.room());
        self.insert(Run {
            start,
            end: self.end,
            deliveries: 0,
            status: Status::Available,
        });
        self.end >= offsets.end
    }

    /// These offsets have nothing to deliver. Records that workers hold stay theirs.
    pub fn skip(&mut self, offsets: Range<i64>) {
        if offsets.contains(&self.end) {
            self.end = offsets.end;
            self.is_dirty = true;
        }
        self.change(offsets, Run::is_waiting, |_| None);
    }

    /// The log now starts here. Counts and returns the offsets before it that no worker will get.
    pub fn remove_before(&mut self, log_start: i64) -> i64 {
        if self.start() >= log_start {
            return 0;
        }
        let (end, unfinished) = (self.end, self.unfinished());
        self.skip(0..log_start);

        let removed = (self.end - end) + (unfinished - self.unfinished());
        self.removed += removed * i64::from(!mutant("Q18"));
        removed
    }

    /// Locks up to `max` available records within `offsets`, as far as they may join `company`.
    ///
    /// # Errors
    /// Why an available record is left.
    pub fn acquire(
        &mut self,
        mut offsets: Range<i64>,
        lock: Lock,
        mut max: i64,
        company: &mut Company,
        out: &mut Vec<Acquired>,
    ) -> Result<(), Halt> {
        while let Some(mut part) = self.first_available(offsets.clone()) {
            if company.passes_last_attempts && self.awaits_last_attempt(&part) {
                offsets.start = part.end;
                continue;
            }

            let deliveries = part.deliveries.saturating_add(1);
            let wanted = max.min(part.end - part.start);
            let count = company.admit(wanted, deliveries, self.delivery_limit, self.locks_max)?;

            part.end = part.start + count;
            offsets.start = part.end;
            max -= count;
            self.redeliveries += count * i64::from(deliveries > 1);
            self.replace(
                part,
                Some(Run {
                    deliveries,
                    status: Status::Held(lock),
                    ..part
                }),
            );
            match out.last_mut() {
                Some(last) if (last.offsets.end, last.deliveries) == (part.start, deliveries) => {
                    last.offsets.end = part.end
                }
                _ => out.push(Acquired {
                    offsets: part.start..part.end,
                    deliveries,
                }),
            }
        }
        Ok(())
    }

    /// Applies disjoint acknowledgements. A renewed record gets `lock`.
    ///
    /// # Errors
    /// INVALID_RECORD_STATE unless the holder has all the records. Nothing changes then.
    pub fn acknowledge(
        &mut self,
        now: Now,
        lock: Lock,
        all: &[Acknowledgement],
    ) -> Result<(), ErrorCode> {
        for Acknowledgement { offsets, .. } in all {
            let held = self
                .within(offsets.clone())
                .filter(|it| it.is_held_by(lock.holder) || mutant("Q04"));
            if held.fold(offsets.start, |at, it| at + (it.end - it.start)) != offsets.end {
                return Err(ErrorCode::InvalidRecordState);
            }
        }
        let (limit, backoff) = (self.delivery_limit, self.backoff);
        for it in all {
            self.change(
                it.offsets.clone(),
                |_| true,
                |run| match it.disposition {
                    Disposition::Accept => None,
                    Disposition::Release => Some(run.released(now, limit, backoff)),
                    Disposition::Reject => Some(Run {
                        status: Status::Dead(Cause::Rejected),
                        ..run
                    }),
                    Disposition::Renew => Some(Run {
                        status: Status::Held(lock),
                        ..run
                    }),
                },
            );
        }
        Ok(())
    }

    /// When the last lock of a session expires; `None` if it holds nothing.
    #[must_use]
    pub fn locked_until_ns(&self, holder: Holder) -> Option<u64> {
        let runs = self.runs.values().take_while(|_| self.held > 0);
        runs.filter(|it| it.is_held_by(holder))
            .map(Run::deadline_ns)
            .max()
    }

    /// Releases all records of a session that has ended.
    pub fn release(&mut self, now: Now, holder: Holder) {
        let (limit, backoff) = (self.delivery_limit, self.backoff);
        self.change(
            0..self.end,
            |it| it.is_held_by(holder),
            |it| Some(it.released(now, limit, backoff)),
        );
    }

    /// When [`Window::expire`] may have work.
    #[must_use]
    pub fn deadline_ns(&self) -> u64 {
        if self.held + self.delayed > 0 {
            self.expires_ns
        } else {
            u64::MAX
        }
    }

    pub fn expire(&mut self, now: Now) {
        if !now.reached(self.deadline_ns()) {
            return;
        }
        let (limit, backoff) = (self.delivery_limit, self.backoff);
        let after = |run: Run| match run.status {
            Status::Held(_) => run.released(now, limit, backoff),
            Status::Available | Status::Delayed(_) | Status::Dead(_) => Run {
                status: Status::Available,
                ..run
            },
        };
        self.change(
            0..self.end,
            |it| now.reached(it.deadline_ns()),
            |it| Some(after(it)),
        );
        self.expires_ns = self
            .runs
            .values()
            .map(Run::deadline_ns)
            .fold(u64::MAX, u64::min);
    }

    /// The records that wait to be archived.
    pub fn dead(&self) -> impl Iterator<Item = DeadLetter> {
        let runs = self.runs.values().filter_map(|it| {
            if let Status::Dead(cause) = it.status {
                Some((it, cause))
            } else {
                None
            }
        });
        runs.flat_map(|(it, cause)| {
            (it.start..it.end).map(move |offset| DeadLetter {
                offset,
                deliveries: it.deliveries,
                cause,
            })
        })
        .take(self.dead as usize)
    }

    /// Finishes the dead records among these.
    pub fn archive(&mut self, offsets: Range<i64>) {
        let before = self.dead;
        self.change(offsets, |it| matches!(it.status, Status::Dead(_)), |_| None);
        self.archived += before - self.dead;
    }
}
