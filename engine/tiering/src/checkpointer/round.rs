//! One attempt at a checkpoint. Each stage ends before the next one begins.
//!
//! | stage | establishes that |
//! |---|---|
//! | `Hold` | each transaction has all of its commit markers, or none |
//! | `Sample` of offsets, then of records | the output and input of each sampled commit are sampled too |
//! | `Release` | the hold has lasted until now |
//! | `Confirm`, `Resurvey` | no other leader has been elected, so no response came from a stale one |
//! | `Upload`, `Pause`, `Probe` | the bucket has each sample |
//!
//! A partition that fails a stage voids the round, until it has failed for so long that it is left out.
//! `passes` has the stages before the hold, after the second survey and after the uploads.

mod passes;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use highwater_base::mutants::mutant;
use highwater_base::{CoreId, Now};

use self::passes::{Absent, Pass};
use super::messages::{
    HOLD_MS_MAX, Key, Led, PAGE_PARTITIONS, Place, Progress, Request, Response, RoundId, Sampled,
    Ticket, Upload,
};
use super::port::{Input, Kind, Output, Survey, Surveyed, Timing, Void};
use crate::TierError;
use crate::checkpoint::{Checkpoint, PartitionCut};

/// A hold lasts for at most so many timeouts of a call: one for each of its stages.
const HOLD_CALLS: u64 = 4;
const FIRST_POLL_MS: u64 = 5;

/// Since when each partition has failed in every round that got as far.
#[derive(Debug, Default)]
pub(super) struct Absences {
    unavailable: BTreeMap<Key, Now>,
    not_uploaded: BTreeMap<Key, Now>,
}

/// What a round borrows.
pub(super) struct Context<'a> {
    pub now: Now,
    pub timing: Timing,
    pub absences: &'a mut Absences,
    pub out: &'a mut Vec<Output>,
}

/// A checkpoint whose records are in the bucket.
#[derive(Clone, Debug)]
pub(super) struct Taken {
    pub checkpoint: Arc<Checkpoint>,
    pub left_out: Vec<Key>,
    pub began: Now,
    pub catalog_version: u64,
}

pub(super) type Outcome = Result<Taken, Void>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    Pass(Pass),
    Hold,
    Sample(Kind),
    Release,
    Confirm,
    Resurvey,
    Upload,
    Pause {
        until_ns: u64,
    },
    /// Uploads make no progress. A read shows whether the whole bucket is down.
    Probe,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Status {
    /// It is not sampled or released yet.
    #[default]
    Expected,
    Unavailable,
    Unflushed,
    Flushed,
    NotUploaded,
    Done,
}

/// What is known of the partition at the same index of the survey.
#[derive(Clone, Debug, Default)]
struct Row {
    status: Status,
    start: i64,
    cut: PartitionCut,
}

/// The one request that a core has at a time.
#[derive(Debug)]
struct Call {
    place: Place,
    /// The rows that it is asked about in this stage and has not reported. The request has the first page.
    rows: Vec<usize>,
    deadline_ns: u64,
}

#[derive(Debug)]
pub(super) struct Round {
    id: RoundId,
    began: Now,
    survey: Survey,
    rows: Vec<Row>,
    stage: Stage,
    /// The rows that the current pass has visited.
    visited: usize,
    absent: Absent,
    /// The rows that are still to be sampled or released, by their leaders. No list is empty.
    unasked: BTreeMap<(Kind, Place), Vec<usize>>,
    /// The partitions of the second survey, during the validation.
    resurveyed: Vec<Surveyed>,
    /// The rows for the next poll of the uploads, by their leaders.
    unpolled: BTreeMap<Place, Vec<usize>>,
    /// One of those rows is [`Status::Unflushed`].
    has_unflushed: bool,
    /// In the order of their deadlines.
    calls: BTreeMap<u64, Call>,
    last_call: u64,
    /// Partitions whose samples may lack the marker of a committed transaction.
    unmarked: BTreeSet<Key>,
    confirmations: usize,
    poll_ms: u64,
    /// The last time that an upload began or ended, or that the bucket was probed.
    progressed: Now,
    /// The bucket has passed a probe since the last progress.
    is_bucket_up: bool,
    /// The result, which the last pass fills.
    checkpoint: Checkpoint,
    left_out: Vec<Key>,
}

impl Round {
    pub fn begin(cx: &mut Context<'_>, term: u32, survey: Survey) -> Round {
        let mut round = Round {
            id: RoundId {
                term,
                began_ns: cx.now.monotonic_ns,
            },
            began: cx.now,
            rows: Vec::with_capacity(survey.partitions.len()),
            survey,
            stage: Stage::Pass(Pass::Prepare),
            visited: 0,
            absent: Absent::default(),
            unasked: BTreeMap::new(),
            resurveyed: Vec::new(),
            unpolled: BTreeMap::new(),
            has_unflushed: false,
            calls: BTreeMap::new(),
            last_call: 0,
            unmarked: BTreeSet::new(),
            confirmations: 0,
            poll_ms: FIRST_POLL_MS,
            progressed: cx.now,
            is_bucket_up: false,
            checkpoint: Checkpoint::default(),
            left_out: Vec::new(),
        };
        round.enter(cx, round.stage);
        round
    }

    pub fn deadline_ns(&self) -> Option<u64> {
        if let Stage::Pause { until_ns } = self.stage {
            return Some(until_ns);
        }
        self.calls.values().next().map(|call| call.deadline_ns)
    }

    /// Returns the outcome once the round has ended.
    pub fn step(&mut self, cx: &mut Context<'_>, input: Input) -> Option<Outcome> {
        match input {
            Input::Tick => self.expire_calls(cx.now),
            Input::Slice(count) => {
                if let Some(outcome) = self.run_slice(cx, count).transpose() {
                    return Some(outcome);
                }
            }
            Input::Response(ticket, response) if ticket.round == self.id => {
                self.receive(cx, ticket.call, response);
            }
            Input::Surveyed(mut survey) if self.stage == Stage::Resurvey => {
                if survey.uploaded_topics().ne(self.survey.uploaded_topics())
                    || survey.partitions.len() != self.rows.len()
                {
                    return Some(Err(Void::TopicsChanged));
                }
                // A new local topic may have had records at the sample. Were it missing and tiered later,
                // a restore would take it for empty at that time.
                self.survey.topics.append(&mut survey.topics);
                self.resurveyed = survey.partitions;
                self.enter(cx, Stage::Pass(Pass::Validate));
            }
            Input::Stored(result) if self.stage == Stage::Probe => {
                self.is_bucket_up = matches!(result, Ok(_) | Err(TierError::Corrupt { .. }));
                self.progressed = cx.now;
                self.enter(cx, Stage::Upload);
            }
            Input::Response(..) | Input::Surveyed(_) | Input::Stored(_) => {}
        }
        self.advance(cx)
    }

    /// Passes the stages that wait for nothing.
    fn advance(&mut self, cx: &mut Context<'_>) -> Option<Outcome> {
        let [first, second] = match mutant("O50") {
            true => [Kind::Records, Kind::Offsets],
            false => [Kind::Offsets, Kind::Records],
        };
        loop {
            let next = match self.stage {
                Stage::Confirm if self.is_confirmed() => Stage::Resurvey,
                _ if !self.calls.is_empty() => return None,
                Stage::Hold => Stage::Sample(first),
                Stage::Sample(kind) if kind == first => Stage::Sample(second),
                Stage::Sample(_) => Stage::Release,
                Stage::Release => Stage::Confirm,
                Stage::Confirm => return Some(Err(Void::Unconfirmed)),
                Stage::Upload => self.after_poll(cx).unwrap_or(Stage::Pass(Pass::Collect)),
                Stage::Pause { until_ns } if cx.now.reached(until_ns) => Stage::Upload,
                Stage::Pass(_) | Stage::Pause { .. } | Stage::Resurvey | Stage::Probe => {
                    return None;
                }
            };
            self.enter(cx, next);
        }
    }

    fn is_confirmed(&self) -> bool {
        let voters = self.survey.voters.len();
        voters == 0 || 2 * self.confirmations > voters || mutant("O57")
    }

    fn enter(&mut self, cx: &mut Context<'_>, stage: Stage) {
        self.stage = stage;
        self.calls.clear();
        match stage {
            Stage::Pass(_) => {
                self.visited = 0;
                cx.out.push(Output::Slice);
            }
            Stage::Hold => self.hold(cx),
            Stage::Sample(kind) => self.ask(cx, kind),
            Stage::Release => self.ask(cx, Kind::Coordinator),
            Stage::Confirm => {
                for node in self.survey.voters.clone() {
                    let core = CoreId(0);
                    self.call(cx, Place { node, core }, Vec::new());
                }
            }
            Stage::Resurvey => cx.out.push(Output::Survey),
            Stage::Upload => {
                self.has_unflushed = false;
                for (place, rows) in std::mem::take(&mut self.unpolled) {
                    self.call(cx, place, rows);
                }
            }
            Stage::Pause { .. } => {}
            Stage::Probe => cx.out.push(Output::Load),
        }
    }

    /// Cores without coordinators are asked too, so that a silent one prolongs the hold only once.
    fn hold(&mut self, cx: &mut Context<'_>) {
        let mut by_leader = BTreeMap::<Place, Vec<usize>>::new();
        for ((_, place), rows) in &self.unasked {
            by_leader.entry(*place).or_default().extend(rows);
        }
        for (place, rows) in by_leader {
            self.call(cx, place, rows);
        }
    }

    /// Calls the leaders of one kind of partitions.
    fn ask(&mut self, cx: &mut Context<'_>, wanted: Kind) {
        let chosen = self.unasked.extract_if(.., |(kind, _), _| *kind == wanted);
        for ((_, place), rows) in Vec::from_iter(chosen) {
            // A core that has missed the hold has failed with all its rows, but may still need the release.
            if wanted == Kind::Coordinator || self.rows[rows[0]].status == Status::Expected {
                self.call(cx, place, rows);
            }
        }
    }

    fn call(&mut self, cx: &mut Context<'_>, place: Place, rows: Vec<usize>) {
        let mut timeout_ms = cx.timing.call_ms;
        let page = rows.iter().copied().take(PAGE_PARTITIONS);
        let request = match self.stage {
            Stage::Hold => Request::Hold {
                drain_ms: timeout_ms / 2,
                limit_ms: HOLD_MS_MAX.min(HOLD_CALLS * timeout_ms),
            },
            Stage::Sample(_) => Request::Sample(page.map(|at| self.led(at)).collect()),
            Stage::Release => Request::Release(page.map(|at| self.led(at)).collect()),
            Stage::Confirm => Request::Term,
            Stage::Upload => {
                // No commit waits for this call.
                timeout_ms *= HOLD_CALLS;
                Request::Upload(page.map(|at| self.upload(at)).collect())
            }
            Stage::Pass(_) | Stage::Resurvey | Stage::Pause { .. } | Stage::Probe => {
                unreachable!("it calls no core")
            }
        };

        self.last_call += 1;
        let ticket = Ticket {
            round: self.id,
            call: self.last_call,
        };
        let deadline_ns = cx.now.plus_ms(timeout_ms);
        self.calls.insert(
            ticket.call,
            Call {
                place,
                rows,
                deadline_ns,
            },
        );
        cx.out.push(Output::Send(place, ticket, request));
    }

    fn led(&self, at: usize) -> Led {
        let partition = &self.survey.partitions[at];
        Led {
            key: partition.key,
            epoch: partition.epoch,
            number: self.survey.topics[&partition.key.topic],
        }
    }

    fn upload(&self, at: usize) -> Upload {
        let row = &self.rows[at];
        Upload {
            led: self.led(at),
            sampled: Sampled::new(row.start, &row.cut),
            is_flushed: row.status == Status::Flushed,
        }
    }

    fn expire_calls(&mut self, now: Now) {
        while let Some(first) = self.calls.first_entry()
            && now.reached(first.get().deadline_ns)
        {
            let call = first.remove();
            self.give_up(&call);
        }
    }

    fn give_up(&mut self, call: &Call) {
        for at in &call.rows {
            self.rows[*at].status = match self.stage == Stage::Upload {
                true => Status::NotUploaded,
                false => Status::Unavailable,
            };
        }
    }

    fn receive(&mut self, cx: &mut Context<'_>, number: u64, response: Response) {
        let Some(mut call) = self.calls.remove(&number) else {
            return;
        };
        let count = call.rows.len().min(PAGE_PARTITIONS);

        match (self.stage, response) {
            (Stage::Hold, Response::Held { unmarked }) => return self.unmarked.extend(unmarked),
            (Stage::Confirm, Response::Term(term)) => {
                self.confirmations += usize::from(term == self.id.term)
            }
            (Stage::Sample(_), Response::Sampled(samples)) if samples.len() == count => {
                for (at, sample) in call.rows.drain(..count).zip(samples) {
                    // A row without a sample stays `Expected`, which fails the validation.
                    self.rows[at] = sample.map_or_else(Row::default, |sample| Row {
                        status: if sample.is_uploaded {
                            Status::Done
                        } else {
                            Status::Unflushed
                        },
                        start: sample.start,
                        cut: sample.cut,
                    });
                }
            }
            (Stage::Release, Response::Released(held)) if held.len() == count => {
                for (at, has_held) in call.rows.drain(..count).zip(held) {
                    if self.rows[at].status == Status::Expected && (has_held || mutant("O58")) {
                        self.rows[at].status = Status::Done;
                    }
                }
            }
            (Stage::Upload, Response::Uploading(all)) if all.len() == count => {
                for (at, progress) in call.rows.drain(..count).zip(all) {
                    self.note_progress(cx.now, at, progress);
                }
            }
            _ => return self.give_up(&call),
        }

        if !call.rows.is_empty() {
            self.call(cx, call.place, call.rows);
        }
    }

    fn note_progress(&mut self, now: Now, at: usize, progress: Progress) {
        let row = &mut self.rows[at];
        let status = match progress {
            Progress::Undecided => Status::Unflushed,
            Progress::Pending if mutant("O59") => Status::Done,
            Progress::Pending => Status::Flushed,
            Progress::Uploaded { lineage } => {
                row.cut.lineage = lineage;
                Status::Done
            }
            Progress::Lost => Status::NotUploaded,
        };
        if std::mem::replace(&mut row.status, status) != status {
            self.progressed = now;
            self.is_bucket_up = false;
        }
        self.queue_poll(at);
    }

    /// Adds a row to the next poll, if it waits for its upload.
    fn queue_poll(&mut self, at: usize) {
        let status = self.rows[at].status;
        if let Status::Unflushed | Status::Flushed = status {
            let leader = self.survey.partitions[at]
                .leader
                .expect("its leader has sampled it");
            self.unpolled.entry(leader).or_default().push(at);
            self.has_unflushed |= status == Status::Unflushed;
        }
    }

    /// The stage in which it waits for the remaining uploads, unless it waits no longer.
    fn after_poll(&mut self, cx: &Context<'_>) -> Option<Stage> {
        if self.unpolled.is_empty() {
            return None;
        }

        // A long transaction is no fault of its partition.
        let timeout_ns = self.began.plus_ms(self.survey.transaction_ms_max);
        let awaits_transaction = self.has_unflushed && !cx.now.reached(timeout_ns);
        let is_stalled = cx
            .now
            .reached(self.progressed.plus_ms(cx.timing.absence_ms / 2));
        if is_stalled && !awaits_transaction {
            // Nor is an outage of the bucket, after which every leader gets time to catch up.
            return (!self.is_bucket_up).then_some(Stage::Probe);
        }

        let pause_ms = self.poll_ms.min(cx.timing.poll_ms);
        self.poll_ms = 2 * pause_ms;
        Some(Stage::Pause {
            until_ns: cx.now.plus_ms(pause_ms),
        })
    }
}
