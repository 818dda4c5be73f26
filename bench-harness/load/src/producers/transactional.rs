//! A producer that writes in transactions. Its records succeed with their commit.

use std::cell::RefCell;
use std::io;
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use highwater_client::ClientError;
use highwater_client::driver::on_monoio::TransactionalProducer;

use super::maker::Maker;
use super::{TURN_RECORDS, YIELD_NS};
use crate::clock::{Alarm, now_ns};
use crate::recorder::Recorder;
use crate::schedule::{Next, Schedule};
use crate::timetable::{SLEEP_NS_MAX, Timetable};
use crate::waiting::{Sent, Waiting};
use crate::worker::{Worker, connect, in_words};
use crate::workload::Producers;

/// A transaction is committed early with so many records, which are all remembered.
const TRANSACTION_RECORDS_MAX: usize = 1_000_000;
const RETRY_AFTER: Duration = Duration::from_millis(100);

pub struct TransactionalLane<'a> {
    producer: TransactionalProducer,
    maker: Maker<'a>,
    waiting: Rc<Waiting>,
    interval_ns: u64,
    /// The records of the open transaction, with their partitions.
    open: Vec<(i32, Sent)>,
    /// Records without a key stay in one partition for each transaction.
    turn: i32,
}

/// Runs `work` until the producers have to give up.
async fn before_drained<T>(timetable: &Timetable, work: impl Future<Output = T>) -> Option<T> {
    let mut work = pin!(work);
    while !timetable.is_drained(now_ns()) {
        if let Ok(done) = monoio::time::timeout(RETRY_AFTER, &mut work).await {
            return Some(done);
        }
    }
    None
}

impl<'a> TransactionalLane<'a> {
    pub async fn connect(
        worker: &Worker,
        producers: &Producers,
        mut maker: Maker<'a>,
        waiting: Rc<Waiting>,
    ) -> Result<TransactionalLane<'a>, String> {
        let config = &producers.config;
        let client = connect(config).await?;
        let mut transactions = config.transaction.clone();
        transactions.id = format!("highwater-bench-{}-{}", worker.order.id, maker.producer());
        let turn = maker.producer() as i32;
        maker.make_unmarked(|_| turn);

        let started = async {
            let settings = config.producer.clone();
            let started = TransactionalProducer::start(&client, transactions, settings, |_| {});
            let mut producer = started.await?;
            producer.send(maker.topic, &maker.record()).await?;
            producer.commit().await.map(|()| producer)
        };
        Ok(TransactionalLane {
            producer: started.await.map_err(in_words)?,
            maker,
            waiting,
            interval_ns: producers.commit_interval.unwrap_or_default().as_nanos() as u64,
            open: Vec::new(),
            turn,
        })
    }

    pub async fn run(
        &mut self,
        timetable: &Timetable,
        schedule: &RefCell<Schedule>,
        recorder: &RefCell<Recorder>,
    ) -> io::Result<()> {
        self.maker.start_at(timetable.start_ns);
        let ended = before_drained(timetable, self.send_all(timetable, schedule, recorder)).await;

        self.fail_open("not committed in time after the end");
        ended.unwrap_or(Ok(()))
    }

    async fn send_all(
        &mut self,
        timetable: &Timetable,
        schedule: &RefCell<Schedule>,
        recorder: &RefCell<Recorder>,
    ) -> io::Result<()> {
        let mut alarm = Alarm::new()?;
        let (mut commit_at_ns, mut committed_ns) = (u64::MAX, 0);
        loop {
            let next = schedule.borrow_mut().peek();
            let due_ns = match next {
                Next::Record { due_ns, .. } if due_ns < timetable.end_ns() => due_ns,
                _ => break,
            };

            let now = now_ns();
            if now >= commit_at_ns || self.open.len() == TRANSACTION_RECORDS_MAX {
                self.commit().await;
                (commit_at_ns, committed_ns) = (u64::MAX, now_ns());
            } else if now < due_ns {
                alarm
                    .at(due_ns.min(commit_at_ns).min(now + SLEEP_NS_MAX))
                    .await?;
            } else {
                // A record that has waited for a commit is late because of the broker.
                if due_ns > committed_ns {
                    recorder.borrow_mut().sent(due_ns, now);
                }
                schedule.borrow_mut().take();
                commit_at_ns = commit_at_ns.min(now + self.interval_ns);
                self.send(due_ns).await;
                if self.open.len().is_multiple_of(TURN_RECORDS) {
                    alarm.at(now_ns() + YIELD_NS).await?;
                }
            }
        }

        self.commit().await;
        Ok(())
    }

    async fn send(&mut self, due_ns: u64) {
        let sent = self.maker.make(due_ns, |_| self.turn);
        // It counts as failed if the wait for room is given up.
        self.open.push((self.maker.partition(), sent));

        if let Err(error) = self
            .producer
            .send(self.maker.topic, &self.maker.record())
            .await
        {
            self.open.pop();
            self.waiting.failed(due_ns, &error.to_string());
        }
    }

    async fn commit(&mut self) {
        self.turn = self.turn.checked_add(1).unwrap_or(0);
        let mut committed = self.producer.commit().await;
        while committed.is_err() && self.producer.is_in_doubt() {
            monoio::time::sleep(RETRY_AFTER).await;
            committed = self.producer.commit().await;
        }

        match committed {
            Ok(()) => {
                for (partition, sent) in self.open.drain(..) {
                    self.waiting.succeeded(partition, [sent].into_iter(), None);
                }
            }
            Err(error) => self.abort(&error).await,
        }
    }

    async fn abort(&mut self, cause: &ClientError) {
        self.fail_open(&cause.to_string());
        // After a failed abort the next records fail, and their commit leads here again.
        if self.producer.abort().await.is_err() {
            monoio::time::sleep(RETRY_AFTER).await;
        }
    }

    fn fail_open(&mut self, why: &str) {
        for (_, sent) in self.open.drain(..) {
            self.waiting.failed(sent.due_ns, why);
        }
    }
}
