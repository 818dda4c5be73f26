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
use crate::consumer::{FetchedBatch, Start};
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

/// What the feeder tells its consumer, in order. Each answers a demand or a call, or awaits a reply, which
/// limits their number.
pub(super) enum News {
    /// The response to a demand, which may end with an error.
    Fetched(Vec<Arc<Batch>>, Option<ClientError>),
    /// The rebalance goes on when the sender is dropped.
    Rebalance(Rebalance, oneshot::Sender<()>),
    /// Earlier batches of this partition, or of all, must not be returned.
    Moved(Option<TopicPartition>),
    /// Whether the batches of this partition are held back.
    Paused(TopicPartition, bool),
}

/// What the consumer tells its feeder.
#[derive(Debug, Default)]
pub(super) struct Signals {
    /// It has no more records.
    pub demand: Notify,
    /// The application has asked for a message since the last tick.
    pub was_polled: AtomicBool,
}

pub(super) struct Feeder {
    source: Source,
    news: mpsc::UnboundedSender<News>,
    /// The batches that were handed over and may have unfinished records, oldest first.
    handed: Rc<RefCell<Vec<Arc<Batch>>>>,
}

impl Feeder {
    pub fn new(mut source: Source, news: mpsc::UnboundedSender<News>) -> Feeder {
        let handed = Rc::<RefCell<Vec<Arc<Batch>>>>::default();
        if let Source::Group(member, _) = &mut source {
            let handed = Rc::clone(&handed);
            member.hold_back_with(move |place| {
                let handed = handed.borrow();
                let mut batches = handed.iter().filter(|batch| batch.place == *place);
                batches.find_map(|batch| batch.first_unfinished())
            });
        }
        Feeder {
            source,
            news,
            handed,
        }
    }

    /// Serves the consumer until it is dropped, and then leaves the group.
    pub async fn run(self, steps: Steps<Rc<Feeder>>, signals: &Signals) -> Result<(), ClientError> {
        let feeder = Rc::new(self);
        let mut for_steps = Rc::clone(&feeder);
        tokio::select! {
            biased;
            () = steps.serve(&mut for_steps) => {}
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
                handed.retain(|batch| {
                    batch.first_unfinished().is_some() && member.owns(&batch.place)
                });
                handed.extend(batches.iter().cloned());
            }
            self.tell(News::Fetched(batches, failure));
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
                // The next demand meets the same failure, and returns it.
                drop(
                    member
                        .attend(async |change| self.announce(change).await)
                        .await,
                );
            }
        }
    }

    /// Waits for one batch, and adds those that are there too. It does not wait again after the first,
    /// because a commit must find every batch in `handed`.
    async fn fetch(&self, batches: &mut Vec<Arc<Batch>>) -> Result<(), ClientError> {
        let (mut next, mut bytes) = (Some(self.first_batch().await?), 0);
        while let Some(fetched) = next.take() {
            bytes += fetched.records_and_bytes().1;
            batches.push(Arc::new(Batch::copy_of(&fetched)));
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
        match &self.source {
            Source::Assigned(handle) => handle.next_batch().await,
            Source::Group(member, _) => loop {
                let polled =
                    member.poll_batch(POLL_WAIT, async |change| self.announce(change).await);
                if let Some(fetched) = polled.await? {
                    return Ok(fetched);
                }
            },
        }
    }

    /// Waits until the application has seen a rebalance, and has had the chance to commit or seek.
    async fn announce(&self, change: Rebalance) {
        if let Rebalance::Assigned(places) = &change {
            // What is left from an earlier assignment would take commits back.
            self.handed
                .borrow_mut()
                .retain(|batch| !places.contains(&batch.place));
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
            .retain(|batch| batch.place != place);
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
