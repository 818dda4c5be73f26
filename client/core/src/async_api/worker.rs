//! The worker of a queue.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::ops::Deref;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures_core::Stream;
use tokio::sync::{mpsc, oneshot};

use super::{Client, Message, owned_names};
use crate::ClientError;
use crate::calls::Acknowledge;
use crate::driver::{RecordLock, ShareSettings, SharedRecord, on_tokio};
use crate::group::TopicPartition;

/// Few enough that a worker with jobs of a second finishes them within the default lock of 30 seconds.
const PREFETCH: u32 = 16;
/// A poll that finds nothing is simply repeated.
const POLL_WAIT: Duration = Duration::from_secs(60);

type Done = oneshot::Sender<Result<(), ClientError>>;
type Fetched = Result<Vec<Job>, ClientError>;

/// The client's thread takes each at once, except during a commit.
#[derive(Debug)]
enum Command {
    Fetch,
    Acknowledge(RecordLock, Acknowledge),
    Commit(Done),
    Close(Option<Done>),
}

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

    /// How many jobs one fetch from a broker locks. Their locks run while they wait. The default is 16.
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
        let topics = owned_names(topics);
        super::check_subscription(group, &topics)?;
        let mut settings = ShareSettings::new(group);
        settings.max_records = i32::try_from(self.prefetch).unwrap_or(i32::MAX);
        settings.is_exact = true;

        let (commands, received) = mpsc::unbounded_channel();
        let (fetched, arriving) = mpsc::unbounded_channel();
        let for_jobs = commands.clone();
        // It exists first, so that a cancelled start closes it.
        let worker = Worker {
            commands,
            arriving,
            waiting: VecDeque::new(),
            has_demanded: false,
        };
        let run = async move |client: on_tokio::Client| {
            let consumer = on_tokio::ShareConsumer::subscribe(&client.sibling(), settings, &topics);
            serve(consumer, (for_jobs, received), fetched).await;
        };
        self.client.thread.begin(run).await?;
        Ok(worker)
    }
}

async fn serve(
    consumer: on_tokio::ShareConsumer,
    (for_jobs, mut commands): (
        mpsc::UnboundedSender<Command>,
        mpsc::UnboundedReceiver<Command>,
    ),
    fetched: mpsc::UnboundedSender<Fetched>,
) {
    let mut wants_jobs = false;
    let on_close = loop {
        tokio::select! {
            biased;
            Some(command) = commands.recv() => match command {
                Command::Fetch => wants_jobs = true,
                Command::Acknowledge(lock, kind) => consumer.acknowledge_lock(&lock, kind),
                Command::Commit(done) => drop(done.send(consumer.commit().await)),
                Command::Close(done) => break done,
            },
            polled = consumer.poll(POLL_WAIT), if wants_jobs => {
                if !polled.as_ref().is_ok_and(Vec::is_empty) {
                    wants_jobs = false;
                    let job = |record| Job::new(&record, for_jobs.clone());
                    drop(fetched.send(polled.map(|records| records.into_iter().map(job).collect())));
                }
            }
            // A poll sends the acknowledgements itself.
            () = consumer.send_acknowledgements(), if !wants_jobs && consumer.is_acknowledging() => {}
        }
    };

    let closed = consumer.close().await;
    if let Some(done) = on_close {
        drop(done.send(closed));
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
        Poll::Ready(self.waiting.pop_front().map(Ok))
    }
}

/// A [`Message`] that is locked for this worker. Its acknowledgement is sent in the background, and
/// [`Worker::commit`] waits for it. Dropping a job releases it.
#[derive(Debug)]
#[must_use = "a dropped job is delivered again"]
pub struct Job {
    message: Message,
    deliveries: u16,
    lock: RecordLock,
    commands: mpsc::UnboundedSender<Command>,
    /// It is sent when the job is dropped.
    verdict: Acknowledge,
}

impl Job {
    fn new(shared: &SharedRecord, commands: mpsc::UnboundedSender<Command>) -> Job {
        let place = TopicPartition::new(&shared.topic, shared.partition);
        Job {
            message: Message::copy_of(place, &shared.record),
            deliveries: shared.deliveries.unsigned_abs(),
            lock: shared.lock(),
            commands,
            verdict: Acknowledge::Release,
        }
    }

    fn acknowledge(&self, kind: Acknowledge) {
        // A worker that has ended has released its jobs.
        let _ = self.commands.send(Command::Acknowledge(self.lock, kind));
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
