//! The consumers of a thread.
//!
//! A follower times each record of the run from the moment it was due, and checks it. A reader of history
//! starts at the beginning of the log, and times its waits. Without a group it reads the log again and
//! again.

mod source;

use std::cell::{Cell, RefCell};
use std::time::Duration;

use highwater_client::consumer::Reset;
use highwater_client::driver::on_monoio::Client;

pub use self::source::Subject;
use self::source::{Arrival, LOOK_EVERY, Source};
use crate::clock::{now_ns, ns_of};
use crate::crew::ThreadReport;
use crate::ledger::Witness;
use crate::recorder::Recorder;
use crate::stamp::Stamp;
use crate::timetable::Timetable;
use crate::worker::{Worker, connect, in_words};
use crate::workload::{GroupKind, Reading};

/// So that an error which repeats at once does not take the thread.
const AFTER_ERROR: Duration = Duration::from_millis(100);
/// How long a question about the end of the log may keep a consumer from reading.
const QUESTION_TIMEOUT: Duration = Duration::from_secs(2);
const QUESTION_EVERY_NS: u64 = 20_000_000;
/// A slow consumer may make up for so much time, since its timer has only milliseconds.
const CREDIT_NS: u64 = 10_000_000;

/// What the consumers of this thread read, one entry for each.
pub fn subjects(worker: &Worker) -> Vec<(Reading<'_>, Subject<'_>)> {
    let (mut subjects, mut number) = (Vec::new(), worker.workload.lanes());
    for reading in worker.workload.readings() {
        let first = number;
        for _ in 0..reading.consumers.members {
            // The workers of a queue fill each other's gaps, so one host has them all.
            let is_own = match reading.consumers.group {
                Some(GroupKind::Share) => worker.place.has_beside(first, number),
                _ => worker.place.has(number),
            };
            number += 1;
            if is_own {
                let subject = Subject {
                    consumers: reading.consumers,
                    topic: worker.topic(reading.topic).0,
                    starts: &worker.order.starts[reading.topic],
                    group: worker.order.group_of(reading.number),
                };
                subjects.push((reading, subject));
            }
        }
    }
    subjects
}

pub struct Consumer<'a> {
    worker: &'a Worker,
    pub reading: Reading<'a>,
    subject: &'a Subject<'a>,
    client: Client,
    /// `None` until a late consumer starts.
    source: Option<Source<'a>>,
    /// A slow consumer takes nothing before then.
    free_at_ns: u64,
    /// When it was last held back on purpose. That time is no gap.
    held_ns: u64,
    /// When it last had records.
    read_ns: u64,
    /// A jump that the last poll has made.
    reset: Option<Reset>,
}

impl<'a> Consumer<'a> {
    pub async fn connect(
        worker: &'a Worker,
        (reading, subject): &'a (Reading<'a>, Subject<'a>),
    ) -> Result<Consumer<'a>, String> {
        let client = connect(&subject.consumers.config).await?;
        let is_early = subject.consumers.start.is_none();
        Ok(Consumer {
            worker,
            reading: *reading,
            subject,
            source: is_early.then(|| Source::open(&client, subject)),
            client,
            free_at_ns: 0,
            held_ns: 0,
            read_ns: 0,
            reset: None,
        })
    }

    pub fn is_ready(&self) -> bool {
        self.source.as_ref().is_none_or(Source::is_ready)
    }

    /// Attends to its group for a moment before the start.
    pub async fn stand_by(&mut self) -> Result<(), String> {
        match &mut self.source {
            Some(source) => source.stand_by().await.map_err(in_words),
            None => Ok(()),
        }
    }

    /// Until when the workload keeps it from reading. Its start and its pauses end with the run.
    fn held_until_ns(&self, timetable: &Timetable, now: u64) -> u64 {
        let consumers = self.subject.consumers;
        let start = consumers.start.map(|it| timetable.phase_ns(it).start);
        let pauses = consumers.pauses.iter().map(|it| timetable.phase_ns(*it));
        let pause_ends = pauses.filter(|it| it.contains(&now)).map(|it| it.end);

        let planned_ns = pause_ends.fold(start.unwrap_or(timetable.start_ns), u64::max);
        planned_ns.min(timetable.end_ns()).max(self.free_at_ns)
    }

    /// Waits briefly for records. Returns how many it has shown to `visit`.
    async fn take(
        &mut self,
        timetable: &Timetable,
        recorder: &RefCell<Recorder>,
        mut visit: impl FnMut(Arrival<'_>, u64),
    ) -> u64 {
        let now = now_ns();
        if let Some(wait_ns @ 1..) = self.held_until_ns(timetable, now).checked_sub(now) {
            monoio::time::sleep(LOOK_EVERY.min(Duration::from_nanos(wait_ns))).await;
            self.held_ns = now_ns();
            return 0;
        }

        let source = &mut self.source;
        let source = source.get_or_insert_with(|| Source::open(&self.client, self.subject));
        let (mut records, held_ns) = (0, self.held_ns);
        let taken = source.take(|arrival| {
            records += 1;
            visit(arrival, held_ns);
        });
        if let Err(error) = taken.await {
            recorder
                .borrow_mut()
                .failed(now_ns(), 1, &error.to_string());
            monoio::time::sleep(AFTER_ERROR).await;
        }
        if let Some(reset) = source.take_reset() {
            recorder.borrow_mut().totals.note(&reset.to_string());
            self.reset = Some(reset);
        }

        if records > 0 {
            self.read_ns = now;
        }
        if let Some(rate) = self.subject.consumers.rate_max {
            let from_ns = self.free_at_ns.max(now.saturating_sub(CREDIT_NS));
            self.free_at_ns = from_ns + ns_of(records as f64 / rate);
        }
        records
    }

    /// Reads until the run is finished. `behind` counts the thread's consumers that have not caught up.
    pub async fn run(
        mut self,
        timetable: &Timetable,
        recorder: &RefCell<Recorder>,
        behind: &Cell<usize>,
    ) {
        if self.subject.consumers.reads_history {
            behind.update(|count| count - 1);
            self.read_history(timetable, recorder).await;
        } else {
            self.follow(timetable, recorder, behind).await;
        }
        self.close().await;
    }

    /// Leaves its group, which can be deleted only without members.
    pub async fn close(self) {
        if let Some(source) = self.source {
            // With a broker that is down, the group's session timeout ends the membership.
            let _ = monoio::time::timeout(QUESTION_TIMEOUT, source.close()).await;
        }
    }

    async fn read_history(&mut self, timetable: &Timetable, recorder: &RefCell<Recorder>) {
        let mut asked_ns = timetable.start_ns;
        while now_ns() < timetable.end_ns() {
            let mut bytes = 0;
            let records = self
                .take(timetable, recorder, |it, _| bytes += it.bytes)
                .await;
            let Some(source) = self.source.as_ref().filter(|_| records > 0) else {
                continue;
            };

            let committed = source.commit().await;
            let (mut recorder, now) = (recorder.borrow_mut(), now_ns());
            match committed {
                Ok(()) => {
                    recorder.counted(now, records, bytes);
                    recorder.took(asked_ns.max(self.held_ns), 0, now);
                }
                Err(error) => recorder.failed(now, 1, &error.to_string()),
            }
            asked_ns = now;
        }
    }

    async fn follow(
        &mut self,
        timetable: &Timetable,
        recorder: &RefCell<Recorder>,
        behind: &Cell<usize>,
    ) {
        let (worker, reading) = (self.worker, self.reading.number);
        let (mark, lanes) = (worker.order.mark, worker.workload.lanes());
        let (mut witness, mut finish) = (Witness::default(), Finish::default());

        // A member stays even when it has caught up, because its leaving would disturb the others.
        while !timetable.cues.is_finished() {
            let check = |it: Arrival<'_>, held_ns: u64| {
                let is_own = |it: &Stamp| it.mark == mark && (it.producer as usize) < lanes;
                if let Some(stamp) = Stamp::of(it.value).filter(is_own)
                    && let Some(moved_ns) = witness.take(stamp, it.partition, it.offset, it.now_ns)
                {
                    let (due_ns, moved_ns) =
                        (timetable.start_ns + stamp.due_ns, moved_ns.max(held_ns));
                    let mut recorder = recorder.borrow_mut();
                    recorder.succeeded(due_ns, moved_ns, it.now_ns, it.bytes);
                }
            };
            self.take(timetable, recorder, check).await;

            if let Some(reset) = self.reset.take() {
                witness.take_reset(&reset);
            }
            if witness.is_full() {
                worker.report(ThreadReport::Read(reading, witness.testify()));
            }
            if let Some(source) = &self.source
                && timetable.cues.is_produced()
                && finish.is_newly_reached(source).await
            {
                behind.update(|count| count - 1);
            }
        }

        worker.report(ThreadReport::Read(reading, witness.testify()));
        if !finish.is_reached {
            worker.report(ThreadReport::Behind(reading));
            let since_ns = self.read_ns.max(self.held_ns).max(timetable.start_ns);
            recorder.borrow_mut().waited_in_vain(since_ns, now_ns());
        }
    }
}

/// Finds out when a consumer has everything that the log had after the producers ended.
///
/// A silence cannot show that, because an unresponsive broker is silent too.
#[derive(Default)]
struct Finish {
    ends: Option<Vec<i64>>,
    ask_at_ns: u64,
    is_reached: bool,
}

impl Finish {
    async fn is_newly_reached(&mut self, source: &Source<'_>) -> bool {
        if self.is_reached || now_ns() < self.ask_at_ns {
            return false;
        }

        let question = async {
            if self.ends.is_none() {
                self.ends = source.ends().await;
            }
            match &self.ends {
                Some(ends) => source.has_reached(ends).await,
                None => false,
            }
        };
        self.is_reached = monoio::time::timeout(QUESTION_TIMEOUT, question).await == Ok(true);
        self.ask_at_ns = now_ns() + QUESTION_EVERY_NS;
        self.is_reached
    }
}
