//! Producers without transactions. Only in a closed loop does a record wait for an earlier one's response.

use std::cell::RefCell;
use std::io;
use std::rc::Rc;
use std::time::Duration;

use futures_util::future::join_all;
use highwater_client::ClientError;
use highwater_client::driver::on_monoio::ProducerHandle;

use super::maker::Maker;
use super::{FULL_NS, TURN_RECORDS, YIELD_NS};
use crate::clock::{Alarm, now_ns};
use crate::recorder::Recorder;
use crate::schedule::{Next, Schedule};
use crate::timetable::{SLEEP_NS_MAX, Timetable};
use crate::waiting::{Sent, Waiting};
use crate::worker::{connect, in_words};
use crate::workload::Producers;

/// How often the end is looked for while nothing happens.
const LOOK_EVERY: Duration = Duration::from_millis(5);

/// A producer and its records without a response.
pub struct Lane<'a> {
    handle: ProducerHandle,
    maker: Maker<'a>,
    waiting: Rc<Waiting>,
    /// The maker's last record, if the buffer had no room for it.
    held: Option<Sent>,
}

impl<'a> Lane<'a> {
    pub async fn connect(
        producers: &Producers,
        mut maker: Maker<'a>,
        waiting: Rc<Waiting>,
    ) -> Result<Lane<'a>, String> {
        let client = connect(&producers.config).await?;
        let mut settings = producers.config.producer.clone();
        settings.sticky_start = maker.producer();
        let settled = Rc::clone(&waiting);
        let handle = ProducerHandle::start_timed(&client, settings, move |delivery, times| {
            settled.settle(delivery, times);
        });

        let number = maker.producer() as i32;
        maker.make_unmarked(|_| number);
        let first = handle.send_and_wait(maker.topic, &maker.record()).await;
        first.map_err(in_words)?;
        Ok(Lane {
            handle,
            maker,
            waiting,
            held: None,
        })
    }

    /// Sends the record that was due then. Returns `false` if the buffer is full.
    fn send(&mut self, due_ns: u64) -> bool {
        let topic = self.maker.topic;
        // If the topic is unknown, the record fails below.
        let sticky = |bytes| self.handle.choose_partition(topic, bytes).unwrap_or(0);
        let sent = self.held.take();
        let sent = sent.unwrap_or_else(|| self.maker.make(due_ns, sticky));

        match self.handle.try_send(topic, &self.maker.record()) {
            Ok(token) => self.waiting.add(token, sent),
            Err(ClientError::BufferFull { .. }) => self.held = Some(sent),
            Err(error) => self.waiting.failed(sent.due_ns, &error.to_string()),
        }
        self.held.is_none()
    }

    async fn closed_loop(&mut self, in_flight: usize, timetable: &Timetable, until_ns: u64) {
        loop {
            let (mut now, end_ns) = (now_ns(), until_ns.min(timetable.end_ns()));
            while now < end_ns && self.waiting.outstanding.get() < in_flight && self.send(now) {
                now = now_ns();
            }
            if now >= end_ns {
                // It was never due, and its sequence is owed to nobody.
                self.held = None;
                return;
            }

            let room = self.waiting.outstanding.get().clamp(1, in_flight);
            let _ = monoio::time::timeout(LOOK_EVERY, self.waiting.fewer_than(room)).await;
        }
    }
}

/// Sends what is due, up to one turn's worth. Returns what comes next, and whether a buffer is full.
fn send_due(
    lanes: &mut [Lane<'_>],
    schedule: &mut Schedule,
    end_ns: u64,
    mut on_sent: impl FnMut(u64, u64),
) -> (Next, bool) {
    for _ in 0..TURN_RECORDS {
        let Next::Record { lane, due_ns } = schedule.peek() else {
            break;
        };
        let now = now_ns();
        if due_ns > now || due_ns >= end_ns {
            break;
        }
        if !lanes[lane].send(due_ns) {
            return (schedule.peek(), true);
        }
        on_sent(due_ns, now);
        schedule.take();
    }
    (schedule.peek(), false)
}

pub async fn run(
    lanes: &mut [Lane<'_>],
    timetable: &Timetable,
    schedule: &RefCell<Schedule>,
    recorder: &RefCell<Recorder>,
) -> io::Result<()> {
    let mut alarm = Alarm::new()?;
    for lane in &mut *lanes {
        lane.maker.start_at(timetable.start_ns);
    }

    // Until the schedule has caught up after a full buffer, its lateness is the broker's.
    let mut is_held_up = false;
    while !timetable.is_drained(now_ns()) {
        let end_ns = timetable.end_ns();
        let (next, is_full) = send_due(lanes, &mut schedule.borrow_mut(), end_ns, |due_ns, now| {
            if !is_held_up {
                recorder.borrow_mut().sent(due_ns, now);
            }
        });

        let now = now_ns();
        match next {
            Next::Record { due_ns, .. } if due_ns < end_ns => {
                is_held_up = is_full || is_held_up && due_ns <= now;
                // Even if more is due, what was queued has to leave.
                let earliest_ns = now + if is_full { FULL_NS } else { YIELD_NS };
                alarm
                    .at(due_ns.clamp(earliest_ns, now + SLEEP_NS_MAX))
                    .await?;
            }
            Next::ClosedLoop {
                during_ns,
                in_flight,
            } => {
                timetable.sleep_until(&mut alarm, during_ns.start).await?;
                let lanes = lanes.iter_mut();
                join_all(lanes.map(|it| it.closed_loop(in_flight, timetable, during_ns.end))).await;
                schedule.borrow_mut().take();
            }
            Next::Record { .. } | Next::End => break,
        }
    }

    let is_waiting = || lanes.iter().any(|it| it.waiting.outstanding.get() > 0);
    while is_waiting() && !timetable.is_drained(now_ns()) {
        monoio::time::sleep(LOOK_EVERY).await;
    }
    lanes.iter().for_each(|it| it.waiting.abandon());
    Ok(())
}
