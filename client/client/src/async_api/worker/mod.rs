//! The worker of a queue.

mod dispatcher;

use std::collections::VecDeque;
use std::future::poll_fn;
use std::ops::Deref;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll, ready};

use futures_core::Stream;
use tokio::sync::{mpsc, oneshot};

use self::dispatcher::{Channels, Command, Dispatcher, Done, Fetched, Ticket};
use super::subscription::{Subscription, checked_topics};
use super::{Client, Message};
use crate::ClientError;
use crate::calls::Acknowledge;
use crate::driver::{ShareSettings, SharedRecord, on_tokio};
use crate::group::TopicPartition;

/// Few, so that a slow worker does not keep jobs from idle ones.
const PREFETCH: u32 = 16;

/// The settings of a worker, from [`Client::worker`]. The group's settings on the broker decide where it
/// starts, how long a lock lasts, and how often a job is delivered.
#[derive(Clone, Debug)]
#[must_use]
pub struct WorkerBuilder {
    client: Client,
    prefetch: u32,
}

impl WorkerBuilder {
    pub(super) fn new(client: &Client) -> WorkerBuilder {
        WorkerBuilder {
            client: client.clone(),
            prefetch: PREFETCH,
        }
    }

    /// How many jobs one fetch from each broker locks. The default is 16; use 1 for slow jobs. The locks of
    /// waiting jobs are renewed as long as the application acknowledges or renews others.
    pub fn prefetch(mut self, jobs: u32) -> Self {
        self.prefetch = jobs;
        self
    }

    /// Starts a worker of the share group `group`. Safe to cancel.
    ///
    /// # Errors
    /// The group's name or the list of topics is empty.
    pub async fn subscribe(
        self,
        group: &str,
        topics: impl IntoIterator<Item = impl AsRef<str>>,
    ) -> Result<Worker, ClientError> {
        let topics = checked_topics(group, topics)?;
        let mut settings = ShareSettings::new(group);
        settings.max_records = i32::try_from(self.prefetch).unwrap_or(i32::MAX);
        settings.is_exact = true;

        let (commands, received) = mpsc::unbounded_channel();
        let (fetched, arriving) = mpsc::unbounded_channel();
        let started = Arc::default();
        let channels = Channels {
            commands: received,
            for_jobs: commands.clone(),
            fetched,
            started: Arc::clone(&started),
        };
        // It exists first, so that a cancelled start closes it.
        let worker = Worker {
            commands,
            arriving,
            waiting: VecDeque::new(),
            has_demanded: false,
            started,
        };

        let run = async move |client: on_tokio::Client| {
            let client = client.sibling();
            let consumer = on_tokio::ShareConsumer::subscribe(&client, settings, &topics);
            Dispatcher::new(consumer, Subscription { client, topics }, channels)
                .run()
                .await;
        };
        self.client.thread.begin(run).await?;
        Ok(worker)
    }
}

/// A worker of a queue, which is a [`Stream`] of jobs. It comes from [`Client::worker`].
///
/// Closing or dropping it releases all jobs that are not acknowledged yet, also those in progress.
#[derive(Debug)]
pub struct Worker {
    commands: mpsc::UnboundedSender<Command>,
    /// It has at most the response to one demand.
    arriving: mpsc::UnboundedReceiver<Fetched>,
    waiting: VecDeque<Job>,
    has_demanded: bool,
    started: Arc<AtomicU64>,
}

impl Worker {
    /// Waits for the next job. Safe to cancel, as is the stream.
    ///
    /// # Errors
    /// One that retrying does not end, such as a missing right.
    pub async fn recv(&mut self) -> Result<Job, ClientError> {
        let next = poll_fn(|context| Pin::new(&mut *self).poll_next(context));
        next.await.unwrap_or(Err(ClientError::Ended))
    }

    /// Waits until all acknowledgements so far are durable. An accepted job then never returns.
    ///
    /// If this is cancelled, they are still sent, but their failure is not reported.
    ///
    /// # Errors
    /// An acknowledgement since the last commit has failed, so its job may be delivered again.
    pub async fn commit(&self) -> Result<(), ClientError> {
        self.request(Command::Commit).await
    }

    /// What delays jobs at the moment and is being retried, such as a missing topic. It may ask a broker.
    /// Safe to cancel.
    pub async fn trouble(&self) -> Option<ClientError> {
        self.request(Command::Check).await.err()
    }

    /// Commits, and leaves the group. Safe to cancel: it goes on in the background.
    ///
    /// # Errors
    /// As [`Worker::commit`].
    pub async fn close(self) -> Result<(), ClientError> {
        self.request(|done| Command::Close(Some(done))).await
    }

    async fn request(&self, command: fn(Done) -> Command) -> Result<(), ClientError> {
        let (done, result) = oneshot::channel();
        self.commands
            .send(command(done))
            .map_err(|_| ClientError::Ended)?;
        result.await.map_err(|_| ClientError::Ended)?
    }
}

impl Drop for Worker {
    fn drop(&mut self) {
        // Its jobs keep the channel open.
        let _ = self.commands.send(Command::Close(None));
    }
}

impl Stream for Worker {
    type Item = Result<Job, ClientError>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        if self.waiting.is_empty() {
            if !std::mem::replace(&mut self.has_demanded, true) {
                // If the thread has ended, so has `arriving`.
                let _ = self.commands.send(Command::Fetch);
            }
            let Some(fetched) = ready!(self.arriving.poll_recv(context)) else {
                return Poll::Ready(None);
            };
            self.has_demanded = false;
            self.waiting = fetched?.into();
        }

        let job = self.waiting.pop_front();
        if let Some(job) = &job {
            self.started.store(job.ticket.number, Ordering::Relaxed);
        }
        Poll::Ready(job.map(Ok))
    }
}

/// A [`Message`] that is locked for this worker. Its acknowledgement is sent in the background, and
/// [`Worker::commit`] waits for it. Dropping a job releases it.
#[derive(Debug)]
#[must_use = "a dropped job is delivered again"]
pub struct Job {
    message: Message,
    deliveries: u16,
    ticket: Ticket,
    commands: mpsc::UnboundedSender<Command>,
    /// It is sent when the job is dropped.
    verdict: Acknowledge,
}

impl Job {
    fn new(shared: &SharedRecord, ticket: Ticket, commands: mpsc::UnboundedSender<Command>) -> Job {
        let place = TopicPartition::new(&shared.topic, shared.partition);
        Job {
            message: Message::copy_of(place, &shared.record),
            deliveries: shared.deliveries.unsigned_abs(),
            ticket,
            commands,
            verdict: Acknowledge::Release,
        }
    }

    fn acknowledge(&self, kind: Acknowledge) {
        // A worker that has ended has released its jobs.
        let _ = self.commands.send(Command::Acknowledge(self.ticket, kind));
    }

    /// How often the job was delivered, including this time.
    #[must_use]
    pub fn deliveries(&self) -> u16 {
        self.deliveries
    }

    /// The job is done.
    pub fn accept(mut self) {
        self.verdict = Acknowledge::Accept;
    }

    /// The job is to be delivered again, unless it has reached the group's limit of deliveries.
    pub fn release(self) {}

    /// The job cannot be done. It goes to the group's dead-letter topic, if there is one.
    pub fn reject(mut self) {
        self.verdict = Acknowledge::Reject;
    }

    /// Restarts the job's lock, because the work goes on.
    pub fn renew(&self) {
        self.acknowledge(Acknowledge::Renew);
    }
}

impl Drop for Job {
    fn drop(&mut self) {
        self.acknowledge(self.verdict);
    }
}

impl Deref for Job {
    type Target = Message;

    fn deref(&self) -> &Message {
        &self.message
    }
}
