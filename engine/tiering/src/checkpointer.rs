//! The active controller's state machine that takes a [checkpoint](crate::checkpoint) once per interval.
//!
//! ```text
//!  Loading ──▶ Idle ──▶ Surveying ──▶ Taking ──▶ Comparing ──▶ Publishing
//!               ▲                       │ void       │ no change   │
//!               └───────────────────────┴────────────┴─────────────┘
//! ```
//!
//! `round` has the steps of `Taking`, and `sampling` the responses of a partition's leader.

mod comparison;
pub mod messages;
mod port;
mod round;
pub mod sampling;

use std::sync::Arc;

use highwater_base::Now;

use self::comparison::Comparison;
pub use self::port::{Input, Kind, Output, Survey, Surveyed, Timing, Void};
use self::round::{Absences, Context, Outcome, Round, Taken};
use crate::TierError;
use crate::checkpoint::Checkpoint;

/// After a void round the timeout of a call doubles, at most this often.
const TIMEOUT_DOUBLINGS_MAX: u32 = 2;
/// A checkpoint is overdue after so many times [`Timing::absence_ms`], which is at least an interval.
const OVERDUE_FACTOR: u64 = 3;

#[derive(Debug)]
enum State {
    Loading,
    Idle,
    Surveying,
    Taking(Box<Round>),
    Comparing(Taken, Comparison),
    Publishing(Taken),
}

/// What an operator sees of the checkpoints.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Status {
    /// The last checkpoint has all that was acknowledged so long ago. `None` if none is known.
    pub age_ms: Option<u64>,
    pub is_overdue: bool,
    /// The partitions that the last checkpoint leaves out.
    pub left_out: usize,
    pub void_rounds: u64,
}

/// Takes the checkpoints of one term of the controller.
#[derive(Debug)]
pub struct Checkpointer {
    timing: Timing,
    term: u32,
    state: State,
    /// When the next load or round is due. `None` while one is under way.
    due_ns: Option<u64>,
    /// The bucket's newest checkpoint, if that is known.
    last: Option<Arc<Checkpoint>>,
    absences: Absences,
    /// Rounds that were void since the last one that was not.
    failures: u32,
    /// As of the monotonic time `status_ns`, so that a step of the wall clock does not change the age.
    status: Status,
    status_ns: u64,
}

impl Checkpointer {
    pub fn new(now: Now, term: u32, timing: Timing) -> Checkpointer {
        Checkpointer {
            timing,
            term,
            state: State::Loading,
            due_ns: Some(now.monotonic_ns),
            last: None,
            absences: Absences::default(),
            failures: 0,
            status: Status::default(),
            status_ns: now.monotonic_ns,
        }
    }

    /// When [`Input::Tick`] is due.
    pub fn deadline_ns(&self) -> Option<u64> {
        match &self.state {
            State::Taking(round) => round.deadline_ns(),
            State::Loading
            | State::Idle
            | State::Surveying
            | State::Comparing(..)
            | State::Publishing(_) => self.due_ns,
        }
    }

    pub fn status(&self, now: Now) -> Status {
        let passed_ms = now
            .monotonic_ns
            .saturating_sub(self.status_ns)
            .div_ceil(1_000_000);
        let age_ms = self.status.age_ms.map(|ms| ms + passed_ms);
        Status {
            age_ms,
            is_overdue: age_ms.is_none_or(|ms| ms > OVERDUE_FACTOR * self.timing.absence_ms),
            ..self.status
        }
    }

    pub fn step(&mut self, now: Now, input: Input, out: &mut Vec<Output>) {
        let is_due = self.due_ns.is_some_and(|ns| now.reached(ns));
        let cx = &mut Context {
            now,
            timing: Timing {
                call_ms: self.timing.call_ms << self.failures.min(TIMEOUT_DOUBLINGS_MAX),
                ..self.timing
            },
            absences: &mut self.absences,
            out,
        };

        match (&mut self.state, input) {
            (State::Loading, Input::Tick) if is_due => {
                self.due_ns = None;
                out.push(Output::Load);
            }
            (State::Loading, Input::Stored(result)) => self.loaded(now, result),
            (State::Idle, Input::Tick) if is_due => {
                self.due_ns = None;
                self.state = State::Surveying;
                out.push(Output::Survey);
            }
            (State::Surveying, Input::Surveyed(survey)) => {
                self.state = State::Taking(Box::new(Round::begin(cx, self.term, survey)));
            }
            (State::Taking(round), input) => {
                if let Some(outcome) = round.step(cx, input) {
                    self.end_round(now, outcome, out);
                }
            }
            (State::Comparing(taken, comparison), Input::Slice(count)) => {
                let Some(is_same) = comparison.run_slice(&taken.checkpoint, count) else {
                    return out.push(Output::Slice);
                };
                let taken = taken.clone();
                match is_same {
                    true => self.succeed(now, taken, out),
                    false => self.publish(taken, out),
                }
            }
            (State::Publishing(taken), Input::Stored(Ok(_))) => {
                let taken = taken.clone();
                self.succeed(now, taken, out);
            }
            (State::Publishing(_), Input::Stored(Err(error))) => {
                // The write may have landed, so `last` stays unknown.
                self.fail(now, Void::Bucket(error), out);
            }
            // An early tick, or a response to a round that has ended.
            _ => {}
        }
    }

    fn loaded(&mut self, now: Now, result: Result<Option<Checkpoint>, TierError>) {
        match result {
            Ok(Some(last)) => {
                self.status.age_ms = now.wall_ms.saturating_sub(last.taken_ms).try_into().ok();
                self.status_ns = now.monotonic_ns;
                self.status.left_out = last.left_out_count();
                self.last = Some(Arc::new(last));
            }
            // The next checkpoint replaces a corrupt one.
            Ok(None) | Err(TierError::Corrupt { .. }) => {}
            Err(_) => return self.due_ns = Some(now.plus_ms(self.timing.retry_ms)),
        }
        self.state = State::Idle;
        self.due_ns = Some(now.monotonic_ns);
    }

    fn end_round(&mut self, now: Now, outcome: Outcome, out: &mut Vec<Output>) {
        let taken = match outcome {
            Ok(taken) => taken,
            Err(why) => return self.fail(now, why, out),
        };
        let Some(last) = self.last.take() else {
            return self.publish(taken, out);
        };

        let comparison = Comparison::new(Arc::unwrap_or_clone(last), &taken.checkpoint);
        self.state = State::Comparing(taken, comparison);
        out.push(Output::Slice);
    }

    fn publish(&mut self, taken: Taken, out: &mut Vec<Output>) {
        out.push(Output::Publish {
            checkpoint: Arc::clone(&taken.checkpoint),
            catalog_version: taken.catalog_version,
        });
        self.state = State::Publishing(taken);
    }

    fn succeed(&mut self, now: Now, taken: Taken, out: &mut Vec<Output>) {
        self.status.age_ms = Some(0);
        self.status_ns = taken.began.monotonic_ns;
        self.status.left_out = taken.left_out.len();
        if !taken.left_out.is_empty() {
            out.push(Output::LeftOut(taken.left_out));
        }
        self.last = Some(taken.checkpoint);
        self.failures = 0;

        // Even after a round that took a whole interval, commits and compaction get time without one.
        let next_ns = taken.began.plus_ms(self.timing.interval_ms);
        self.due_ns = Some(next_ns.max(now.plus_ms(self.timing.poll_ms)));
        self.state = State::Idle;
    }

    fn fail(&mut self, now: Now, why: Void, out: &mut Vec<Output>) {
        // The pause grows, because each round holds commits, and may cause uploads.
        let pause_ms = self.timing.poll_ms << self.failures.min(u16::BITS);
        self.due_ns = Some(now.plus_ms(pause_ms.min(self.timing.retry_ms)));
        self.state = State::Idle;

        self.failures = self.failures.saturating_add(1);
        self.status.void_rounds += 1;
        out.push(Output::Void {
            why,
            in_a_row: self.failures,
        });
    }
}
