//! The half of a worker that runs on the client's thread.
//!
//! The broker knows a job only by its offset. So after a lock has expired, the verdict on the earlier
//! delivery must not be sent, because it would apply to the later one.
//!
//! Jobs that are fetched but not started have running locks too. Whenever the application acknowledges or
//! renews a job, it shows that it is alive, and those locks are renewed with it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::sync::{mpsc, oneshot};

use super::Job;
use crate::async_api::subscription::Subscription;
use crate::calls::Acknowledge;
use crate::driver::{RecordLock, SharedRecord, on_tokio};
use crate::{ClientError, ErrorCode};

/// A poll that finds nothing is simply repeated.
const POLL_WAIT: Duration = Duration::from_secs(60);
/// Waiting jobs are renewed at most this often.
const RENEW_AFTER_MS: u64 = 250;

pub(super) type Done = oneshot::Sender<Result<(), ClientError>>;
pub(super) type Fetched = Result<Vec<Job>, ClientError>;

/// One delivery of a job. The worker hands them out in the order of their numbers.
#[derive(Clone, Copy, Debug)]
pub(super) struct Ticket {
    pub number: u64,
    lock: RecordLock,
}

/// The dispatcher takes each at once, unless it is waiting for the response to an earlier one.
#[derive(Debug)]
pub(super) enum Command {
    Fetch,
    Acknowledge(Ticket, Acknowledge),
    Commit(Done),
    Check(Done),
    Close(Option<Done>),
}

/// What connects the dispatcher with its worker.
pub(super) struct Channels {
    pub commands: mpsc::UnboundedReceiver<Command>,
    pub for_jobs: mpsc::UnboundedSender<Command>,
    pub fetched: mpsc::UnboundedSender<Fetched>,
    /// The number of the last ticket that the application has got.
    pub started: Arc<AtomicU64>,
}

pub(super) struct Dispatcher {
    consumer: on_tokio::ShareConsumer,
    subscription: Subscription,
    channels: Channels,
    /// The latest ticket of each job that has no verdict yet.
    latest: BTreeMap<RecordLock, u64>,
    last_number: u64,
    renew_at_ns: u64,
    /// A verdict since the last commit came after a later delivery of its job.
    was_late: bool,
}

impl Dispatcher {
    pub fn new(
        consumer: on_tokio::ShareConsumer,
        subscription: Subscription,
        channels: Channels,
    ) -> Dispatcher {
        Dispatcher {
            consumer,
            subscription,
            channels,
            latest: BTreeMap::new(),
            last_number: 0,
            renew_at_ns: 0,
            was_late: false,
        }
    }

    pub async fn run(mut self) {
        let mut wants_jobs = false;
        let on_close = loop {
            // A poll sends the acknowledgements itself.
            let must_send = !wants_jobs && self.consumer.is_acknowledging();
            tokio::select! {
                biased;
                Some(command) = self.channels.commands.recv() => match command {
                    Command::Fetch => wants_jobs = true,
                    Command::Acknowledge(ticket, kind) => self.acknowledge(ticket, kind),
                    Command::Commit(done) => drop(done.send(self.commit().await)),
                    Command::Check(done) => {
                        let trouble = self.subscription.trouble(self.consumer.trouble()).await;
                        drop(done.send(trouble.map_or(Ok(()), Err)));
                    }
                    Command::Close(done) => break done,
                },
                polled = self.consumer.poll(POLL_WAIT), if wants_jobs => {
                    if !polled.as_ref().is_ok_and(Vec::is_empty) {
                        wants_jobs = false;
                        let jobs = polled.map(|records| self.jobs_of(&records));
                        drop(self.channels.fetched.send(jobs));
                    }
                }
                () = self.consumer.send_acknowledgements(), if must_send => {}
            }
        };

        let committed = self.commit().await;
        let closed = self.consumer.close().await;
        if let Some(done) = on_close {
            drop(done.send(committed.and(closed)));
        }
    }

    fn jobs_of(&mut self, records: &[SharedRecord]) -> Vec<Job> {
        Vec::from_iter(records.iter().map(|record| {
            self.last_number += 1;
            let ticket = Ticket {
                number: self.last_number,
                lock: record.lock(),
            };
            self.latest.insert(ticket.lock, ticket.number);
            Job::new(record, ticket, self.channels.for_jobs.clone())
        }))
    }

    fn acknowledge(&mut self, ticket: Ticket, kind: Acknowledge) {
        let is_superseded = self.latest.get(&ticket.lock) != Some(&ticket.number)
            || self.consumer.unpolled_locks().contains(&ticket.lock);
        if kind != Acknowledge::Renew && self.latest.get(&ticket.lock) == Some(&ticket.number) {
            self.latest.remove(&ticket.lock);
        }

        if is_superseded {
            // The expiry has released it already.
            self.was_late |= kind != Acknowledge::Release;
        } else {
            self.consumer.acknowledge_lock(&ticket.lock, kind);
        }
        self.renew_waiting();
    }

    fn renew_waiting(&mut self) {
        let now = self.subscription.client.now();
        if !now.reached(self.renew_at_ns) {
            return;
        }
        self.renew_at_ns = now.plus_ms(RENEW_AFTER_MS);

        let started = self.channels.started.load(Ordering::Relaxed);
        let with_worker = self.latest.iter().filter(|(_, number)| **number > started);
        for lock in with_worker
            .map(|(lock, _)| *lock)
            .chain(self.consumer.unpolled_locks())
        {
            self.consumer.acknowledge_lock(&lock, Acknowledge::Renew);
        }
    }

    async fn commit(&mut self) -> Result<(), ClientError> {
        let was_late = std::mem::take(&mut self.was_late);
        self.consumer.commit().await?;
        if was_late {
            let detail =
                "its lock had expired, and it was delivered again; renew it while working on it";
            return ClientError::check("a job", ErrorCode::InvalidRecordState.code(), Some(detail));
        }
        Ok(())
    }
}
