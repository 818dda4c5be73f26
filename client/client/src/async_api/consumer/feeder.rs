//! The half of a consumer that runs on the client's thread.
//!
//! It hands over many records at a time, and only on demand. Each batch says how far the application has
//! come in it, and a group's commits stop there. While the application works through them, the feeder
//! keeps the membership alive and follows rebalances, but only as long as the application makes progress.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::sync::{Notify, mpsc, oneshot};

use crate::ClientError;
use crate::async_api::message::Batch;
use crate::async_api::remote::Steps;
use crate::async_api::subscription::Subscription;
use crate::consumer::{FetchedBatch, Position, Reset, Start};
use crate::driver::{Rebalance, on_tokio};
use crate::group::TopicPartition;

/// One demand gets batches until it has reached one of these limits.
const BATCHES_MAX: usize = 256;
const BYTES_MAX: usize = 1 << 20;
/// How often the group is attended to while the application has records.
const TICK: Duration = Duration::from_millis(100);
/// A member that waits for records shows this often that it is alive.
const POLL_WAIT: Duration = Duration::from_millis(500);

pub(super) enum Source {
    Group(Box<on_tokio::GroupConsumer>, Subscription),
    Assigned(on_tokio::ConsumerHandle),
}

/// What the feeder tells its consumer, in order. Each answers a demand or a call, awaits a reply, or is a
/// change of the session or of a position, which limits their number.
pub(super) enum News {
    /// The response to a demand, which may end with an error.
    Fetched(Vec<Arc<Batch>>, Option<ClientError>),
    /// The rebalance goes on when the sender is dropped.
    Rebalance(Rebalance, oneshot::Sender<()>),
    /// Earlier batches of this partition, or of all, must not be returned.
    Moved(Option<TopicPartition>),
    /// Whether the batches of this partition are held back.
    Paused(TopicPartition, bool),
    /// Whether all batches are, because other members may have their partitions.
    Suspended(bool),
    /// It comes before the batches from the new position.
    Reset(Reset),
}

/// What the consumer tells its feeder.
#[derive(Debug, Default)]
pub(super) struct Signals {
    /// It has no more records.
    pub demand: Notify,
    /// The application has asked for a message since the last tick.
    pub was_polled: AtomicBool,
}

/// A batch that the application has got, and the position after it.
type Handed = (Arc<Batch>, Position);

pub(super) struct Feeder {
    source: Source,
    news: mpsc::UnboundedSender<News>,
    /// The batches that were handed over and may have unfinished records, oldest first.
    handed: Rc<RefCell<Vec<Handed>>>,
    /// An error that came while the application had records, for its next demand.
    deferred: RefCell<Option<ClientError>>,
}

impl Feeder {
    pub fn new(mut source: Source, news: mpsc::UnboundedSender<News>) -> Feeder {
        let handed = Rc::<RefCell<Vec<Handed>>>::default();
        if let Source::Group(member, _) = &mut source {
            let handed = Rc::clone(&handed);
            member.hold_back_with(move |place| {
                let handed = handed.borrow();
                let mut batches = handed.iter().filter(|(batch, _)| batch.place == *place);
                batches.find_map(|(batch, end)| {
                    let offset = batch.first_unfinished()?;
                    Some(Position { offset, ..*end })
                })
            });
        }
        Feeder {
            source,
            news,
            handed,
            deferred: RefCell::new(None),
        }
    }

    /// Serves the consumer until it is dropped, and then leaves the group.
    pub async fn run(self, steps: Steps<Rc<Feeder>>, signals: &Signals) -> Result<(), ClientError> {
        let feeder = Rc::new(self);
        let mut for_steps = Rc::clone(&feeder);
        tokio::select! {
            biased;
            () = steps.serve(&mut for_steps) => {}
            () = feeder.guard_session() => {}
            () = feeder.feed(signals) => {}
        }

        drop(for_steps);
        match Rc::into_inner(feeder).map(|feeder| feeder.source) {
            Some(Source::Group(member, _)) => member.close().await,
            _ => Ok(()),
        }
    }

    async fn feed(&self, signals: &Signals) {
        loop {
            self.await_demand(signals).await;
            let mut batches = Vec::new();
            let failure = self.fetch(&mut batches).await.err();

            if let Source::Group(member, _) = &self.source {
                let mut handed = self.handed.borrow_mut();
                handed.retain(|(batch, _)| {
                    batch.first_unfinished().is_some() && member.owns(&batch.place)
                });
                handed.extend(batches.iter().cloned());
            }

            self.tell_resets();
            let batches = batches.into_iter().map(|(batch, _)| batch);
            self.tell(News::Fetched(batches.collect(), failure));
        }
    }

    fn tell_resets(&self) {
        let next = || match &self.source {
            Source::Group(member, _) => member.take_reset(),
            Source::Assigned(handle) => handle.take_reset(),
        };
        while let Some(reset) = next() {
            self.tell(News::Reset(reset));
        }
    }

    /// Holds back the records that the application has got while the member is not sure of its partitions.
    async fn guard_session(&self) {
        let Source::Group(member, _) = &self.source else {
            return std::future::pending().await;
        };
        let mut is_suspended = false;
        loop {
            let left = member.reading_time_left();
            let is_in_doubt = left.is_none() && !self.handed.borrow().is_empty();
            if std::mem::replace(&mut is_suspended, is_in_doubt) != is_in_doubt {
                self.tell(News::Suspended(is_suspended));
            }
            tokio::time::sleep(left.unwrap_or(TICK)).await;
        }
    }

    async fn await_demand(&self, signals: &Signals) {
        let Source::Group(member, _) = &self.source else {
            return signals.demand.notified().await;
        };
        while tokio::time::timeout(TICK, signals.demand.notified())
            .await
            .is_err()
        {
            if signals.was_polled.swap(false, Ordering::Relaxed) {
                let attended = member.attend(async |change| self.announce(change).await);
                if let Err(error) = attended.await {
                    self.deferred.replace(Some(error));
                }
            }
        }
    }

    /// Waits for one batch, and adds those that are there too. It does not wait again after the first,
    /// because a commit must find every batch in `handed`.
    async fn fetch(&self, batches: &mut Vec<Handed>) -> Result<(), ClientError> {
        self.deferred.take().map_or(Ok(()), Err)?;

        let (mut next, mut bytes) = (Some(self.first_batch().await?), 0);
        while let Some(fetched) = next.take() {
            bytes += fetched.records_and_bytes().1;
            batches.push((Arc::new(Batch::copy_of(&fetched)), fetched.end));
            if batches.len() < BATCHES_MAX && bytes < BYTES_MAX {
                next = match &self.source {
                    Source::Group(member, _) => member.take_fetched()?,
                    Source::Assigned(handle) => handle.poll_batch()?,
                };
            }
        }
        Ok(())
    }

    async fn first_batch(&self) -> Result<FetchedBatch, ClientError> {
        loop {
            let polled = match &self.source {
                Source::Assigned(handle) => tokio::time::timeout(POLL_WAIT, handle.next_batch())
                    .await
                    .ok()
                    .transpose()?,
                Source::Group(member, _) => {
                    member
                        .poll_batch(POLL_WAIT, async |change| self.announce(change).await)
                        .await?
                }
            };
            match polled {
                Some(fetched) => return Ok(fetched),
                // No record may follow a reset for a long time.
                None => self.tell_resets(),
            }
        }
    }

    /// Waits until the application has seen a rebalance, and has had the chance to commit or seek.
    async fn announce(&self, change: Rebalance) {
        self.tell_resets();
        if let Rebalance::Assigned(places) = &change {
            // What is left from an earlier assignment would take commits back.
            self.handed
                .borrow_mut()
                .retain(|(batch, _)| !places.contains(&batch.place));
        }
        let (seen, reply) = oneshot::channel();
        self.tell(News::Rebalance(change, seen));
        let _ = reply.await;
    }

    fn tell(&self, news: News) {
        // A consumer that is gone ends the feeder by its steps.
        let _ = self.news.send(news);
    }

    pub fn member(&self) -> Result<&on_tokio::GroupConsumer, ClientError> {
        match &self.source {
            Source::Group(member, _) => Ok(member),
            Source::Assigned(_) => Err(ClientError::Usage(
                "the consumer has no group; build it with `subscribe`".to_owned(),
            )),
        }
    }

    fn require_assigned(&self, place: &TopicPartition) -> Result<(), ClientError> {
        let is_assigned = match &self.source {
            Source::Group(member, _) => member.owns(place),
            Source::Assigned(handle) => handle.is_assigned(&place.topic, place.partition),
        };
        if !is_assigned {
            return Err(ClientError::Usage(format!(
                "the partition {place} is not assigned to this consumer"
            )));
        }
        Ok(())
    }

    pub fn seek(&self, place: TopicPartition, offset: i64) -> Result<(), ClientError> {
        self.require_assigned(&place)?;
        match &self.source {
            Source::Group(member, _) => member.seek(&place, offset),
            Source::Assigned(handle) => {
                handle.assign(&place.topic, place.partition, Start::Offset(offset))
            }
        }
        self.handed
            .borrow_mut()
            .retain(|(batch, _)| batch.place != place);
        self.tell(News::Moved(Some(place)));
        Ok(())
    }

    pub async fn rewind(&self) -> Result<(), ClientError> {
        self.member()?.rewind().await?;
        self.handed.borrow_mut().clear();
        self.tell(News::Moved(None));
        Ok(())
    }

    pub fn set_paused(&self, place: TopicPartition, is_paused: bool) -> Result<(), ClientError> {
        self.require_assigned(&place)?;
        match (&self.source, is_paused) {
            (Source::Group(member, _), true) => member.pause(&place),
            (Source::Group(member, _), false) => member.resume(&place),
            (Source::Assigned(handle), true) => handle.pause(&place.topic, place.partition),
            (Source::Assigned(handle), false) => handle.resume(&place.topic, place.partition),
        }
        self.tell(News::Paused(place, is_paused));
        Ok(())
    }

    pub async fn trouble(&self) -> Option<ClientError> {
        match &self.source {
            Source::Group(member, topics) => topics.trouble(member.trouble()).await,
            Source::Assigned(handle) => handle.trouble(),
        }
    }
}
