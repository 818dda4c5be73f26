//! The producers of a thread: each has connections of its own, and sends when a record is due.
//!
//! A record that is due and finds its producer's buffer full stays due. It is sent later, and its latency
//! still counts from its moment.

mod maker;
mod plain;
mod transactional;

use std::cell::RefCell;
use std::rc::Rc;

use self::maker::Maker;
use self::plain::Lane;
use self::transactional::TransactionalLane;
use crate::ledger::StreamId;
use crate::recorder::Recorder;
use crate::schedule::Schedule;
use crate::sequences::Sequences;
use crate::timetable::Timetable;
use crate::waiting::Waiting;
use crate::worker::{Worker, no_timer};
use crate::workload::Producers;

/// Before a full buffer is tried again.
pub const FULL_NS: u64 = 200_000;
/// Records sent before responses are looked at, when many are due at once.
pub const TURN_RECORDS: usize = 256;
/// The shortest sleep that surely lets the producers' tasks and their sockets run.
pub const YIELD_NS: u64 = 2_000;

enum Lanes<'a> {
    Plain(Vec<Lane<'a>>),
    /// It waits for its commits, so it shares its schedule with no other.
    Transactional(Box<TransactionalLane<'a>>),
}

/// Some producers of one entry that follow one schedule.
pub struct Sender<'a> {
    pub series: usize,
    producers: &'a Producers,
    lanes: Lanes<'a>,
    /// The numbers of its producers within the entry, and how many the entry has.
    turns: Vec<u64>,
    all_lanes: u64,
    /// Of each producer: its number in the run, its topic, and its responses.
    accounts: Vec<(u32, usize, Rc<Waiting>)>,
}

/// Makes the producers of a thread. Each sends one record, so that its connection and its producer id are
/// there before the first one counts.
pub async fn connect(worker: &Worker) -> Result<Vec<Sender<'_>>, String> {
    let (mut senders, mut first_number) = (Vec::new(), 0);
    for (series, producers) in worker.workload.producers.iter().enumerate() {
        let all_lanes = worker.workload.lanes_of(producers);
        let topics = worker.workload.topics_of(producers.topics);
        let sender = |lanes, turns, accounts| Sender {
            series,
            producers,
            lanes,
            turns,
            all_lanes: all_lanes as u64,
            accounts,
        };

        let (mut lanes, mut turns, mut accounts) = (Vec::new(), Vec::new(), Vec::new());
        for turn in (0..all_lanes).filter(|turn| worker.place.has(first_number + turn)) {
            let (number, topic) = (
                (first_number + turn) as u32,
                topics.start + turn % topics.len(),
            );
            let maker = Maker::new(producers, worker.topic(topic), number, worker.order.mark);
            let waiting = Rc::new(Waiting::default());
            let account = (number, topic, Rc::clone(&waiting));

            if producers.commit_interval.is_some() {
                let lane = TransactionalLane::connect(worker, producers, maker, waiting).await?;
                let lane = Lanes::Transactional(Box::new(lane));
                senders.push(sender(lane, vec![turn as u64], vec![account]));
            } else {
                lanes.push(Lane::connect(producers, maker, waiting).await?);
                turns.push(turn as u64);
                accounts.push(account);
            }
        }
        if !lanes.is_empty() {
            senders.push(sender(Lanes::Plain(lanes), turns, accounts));
        }
        first_number += all_lanes;
    }
    Ok(senders)
}

impl Sender<'_> {
    pub fn schedule(&self, timetable: &Timetable) -> Schedule {
        let paces = &self.producers.paces;
        let warm_up_ns = timetable.start_ns..timetable.measured_from_ns();
        let mut periods = vec![(warm_up_ns, paces[0].warming_up())];
        for (phase, pace) in paces.iter().enumerate() {
            periods.push((timetable.phase_ns(phase), pace.clone()));
        }
        Schedule::new(periods, self.turns.clone(), self.all_lanes)
    }

    /// Sends to the end, and waits for the responses.
    pub async fn run(
        &mut self,
        timetable: &Timetable,
        schedule: &RefCell<Schedule>,
        recorder: &Rc<RefCell<Recorder>>,
    ) -> Result<(), String> {
        for (.., waiting) in &self.accounts {
            waiting.recorder.replace(Some(Rc::clone(recorder)));
        }
        let sent = match &mut self.lanes {
            Lanes::Plain(lanes) => plain::run(lanes, timetable, schedule, recorder).await,
            Lanes::Transactional(lane) => lane.run(timetable, schedule, recorder).await,
        };

        for (start_ns, records) in schedule.borrow().overdue(timetable.end_ns()) {
            if records > 0 {
                let why = "not sent in time, because the rate is too high";
                recorder.borrow_mut().failed(start_ns, records, why);
            }
        }
        sent.map_err(no_timer)
    }

    /// For each producer: its topic, and the records that brokers have acknowledged.
    pub fn acknowledged(&self) -> impl Iterator<Item = (usize, Vec<(StreamId, Sequences)>)> {
        self.accounts.iter().map(|(producer, topic, waiting)| {
            let streams = waiting.take_acknowledged();
            let streams = streams.map(|(partition, sequences)| ((*producer, partition), sequences));
            (*topic, streams.collect())
        })
    }
}
