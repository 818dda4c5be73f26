//! The producers of a thread: each has connections of its own and sends when a record is due.
//!
//! A record that is due and finds its producer's buffer full stays due: it is sent later and its
//! latency still counts from its moment. Nothing waits for an answer before the next record is sent,
//! except in a closed loop ([`Pace::Closed`]).

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use highwater_client::driver::on_monoio::ProducerHandle;
use highwater_client::{ClientError, RecordToSend};

use crate::clock::{Alarm, now_ns};
use crate::payload::Values;
use crate::plan::{Pace, Plan, Spread};
use crate::recorder::SeriesKind;
use crate::schedule::Schedule;
use crate::waiting::{Sent, Waiting};
use crate::worker::{self, Tasks, Worker, in_words, no_timer};

/// Before a full buffer is tried again.
pub const FULL_NS: u64 = 200_000;
/// How often the end is looked for while nothing happens.
const LOOK_EVERY: Duration = Duration::from_millis(5);
/// Records sent before answers are looked at, when many are due at once.
pub const TURN_RECORDS: usize = 256;

/// A producer and its records without an answer.
pub struct Lane {
    handle: ProducerHandle,
    waiting: Rc<Waiting>,
    values: Values,
    topic: String,
    partitions: i32,
    spread: Spread,
    sent: u64,
}

/// Makes the producers of a thread and lets each send one record, so that connections and producer
/// ids are there before the first one counts.
pub async fn connect(worker: &Worker, count: usize) -> Result<Vec<Lane>, String> {
    let plan = &worker.plan;
    let mut lanes = Vec::new();
    for index in 0..count {
        let client = worker::connect(plan).await?;
        client
            .topic_partitions(&plan.topic)
            .await
            .map_err(in_words)?;
        let waiting = Rc::new(Waiting::default());
        let mut settings = plan.producer.clone();
        settings.sticky_start = (index * plan.threads + worker.thread) as u32;
        let settled = Rc::clone(&waiting);
        let seed = worker
            .mark
            .wrapping_add((index * plan.threads + worker.thread) as u64);
        let mut lane = Lane {
            handle: ProducerHandle::start_timed(&client, settings, move |delivery, times| {
                settled.settle(delivery, times);
            }),
            waiting,
            values: Values::new(&plan.payload, plan.record_bytes, seed)?.marked(worker.mark),
            topic: plan.topic.clone(),
            partitions: plan.partitions,
            spread: plan.spread,
            sent: (index * plan.threads + worker.thread) as u64,
        };
        lane.first().await?;
        lanes.push(lane);
    }
    Ok(lanes)
}

impl Lane {
    async fn first(&mut self) -> Result<(), String> {
        let value = self.values.unmarked();
        let record = RecordToSend {
            value: Some(value),
            ..Default::default()
        };
        let sent = self.handle.send_and_wait(&self.topic, &record).await;
        sent.map(|_| ()).map_err(in_words)
    }

    /// Sends the record that was due then; `false` when the buffer is full.
    fn send(&mut self, due_ns: u64) -> bool {
        let partition = match self.spread {
            Spread::Sticky => None,
            Spread::RoundRobin => Some((self.sent % self.partitions as u64) as i32),
        };
        let record = RecordToSend {
            value: Some(self.values.next(due_ns)),
            partition,
            ..Default::default()
        };
        let bytes = record.value.map_or(0, |it| it.len() as u64);
        match self.handle.try_send(&self.topic, &record) {
            Ok(token) => self.waiting.add(token, Sent { due_ns, bytes }),
            Err(ClientError::BufferFull { .. }) => return false,
            Err(error) => self.waiting.failed(due_ns, &error.to_string()),
        }
        self.sent += 1;
        true
    }
}

/// Runs the producers to the end and waits for their answers.
pub async fn run(
    plan: &Plan,
    mut lanes: Vec<Lane>,
    tasks: &Tasks,
    schedule: &Rc<RefCell<Option<Schedule>>>,
) -> Result<(), String> {
    if lanes.is_empty() {
        return Ok(());
    }
    for lane in &lanes {
        let recorder = tasks.recorders.of(SeriesKind::Produce);
        *lane.waiting.recorder.borrow_mut() = Some(recorder);
    }
    let waiting: Vec<Rc<Waiting>> = lanes.iter().map(|lane| Rc::clone(&lane.waiting)).collect();
    // Producers end with their handles; they stay until everything is answered.
    let handles: Vec<ProducerHandle> = lanes.iter().map(|lane| lane.handle.clone()).collect();
    match plan.pace {
        Pace::Rate { .. } => {
            open_loop(&mut lanes, tasks, schedule)
                .await
                .map_err(no_timer)?;
            drop(lanes);
        }
        Pace::Closed { in_flight } => {
            let loops = lanes
                .into_iter()
                .map(|lane| monoio::spawn(closed_loop(lane, in_flight, tasks.times.clone())));
            for one in loops.collect::<Vec<_>>() {
                one.await.map_err(no_timer)?;
            }
        }
    }
    let outstanding = || waiting.iter().any(|one| one.outstanding.get() > 0);
    while outstanding() && now_ns() < tasks.times.drained_ns {
        monoio::time::sleep(LOOK_EVERY).await;
    }
    waiting.iter().for_each(|it| it.abandon());
    drop(handles);
    Ok(())
}

async fn open_loop(
    lanes: &mut [Lane],
    tasks: &Tasks,
    schedule: &Rc<RefCell<Option<Schedule>>>,
) -> std::io::Result<()> {
    let mut alarm = Alarm::new()?;
    let mut next_lane = 0;
    alarm.at(tasks.times.start_ns).await?;
    loop {
        let mut wake_ns = 0;
        for _ in 0..TURN_RECORDS {
            let mut schedule = schedule.borrow_mut();
            let schedule = schedule.as_mut().expect("an open loop has a schedule");
            let due_ns = schedule.next_due_ns();
            if due_ns >= tasks.times.end_ns() {
                return Ok(());
            }
            if due_ns > now_ns() {
                wake_ns = due_ns;
                break;
            }
            let count = lanes.len();
            if !lanes[next_lane % count].send(due_ns) {
                wake_ns = now_ns() + FULL_NS;
                break;
            }
            schedule.take();
            next_lane += 1;
        }
        if now_ns() >= tasks.times.drained_ns {
            return Ok(());
        }
        match wake_ns {
            // More is due, but what was queued has to leave, too.
            0 => alarm.at(now_ns() + 1).await?,
            wake_ns => alarm.at(wake_ns).await?,
        }
    }
}

async fn closed_loop(
    mut lane: Lane,
    in_flight: usize,
    times: crate::worker::Times,
) -> std::io::Result<()> {
    Alarm::new()?.at(times.start_ns).await?;
    loop {
        let mut now = now_ns();
        while now < times.end_ns() && lane.waiting.outstanding.get() < in_flight && lane.send(now) {
            now = now_ns();
        }
        if now >= times.end_ns() {
            return Ok(());
        }
        let room = lane.waiting.outstanding.get().clamp(1, in_flight);
        let _ = monoio::time::timeout(LOOK_EVERY, lane.waiting.fewer_than(room)).await;
    }
}
