//! A consumer that shares topics with the other members of its group.
//!
//! A background task keeps the membership alive; whatever changes what the caller works on happens
//! inside [`GroupConsumer::poll`], so that nothing is taken away while it works on it. What `poll`
//! has returned counts as done when `poll` is called again: that is what is committed, every
//! interval, before partitions are given up, and by [`GroupConsumer::close`]. A position that was looked up
//! is committed at once. The coordinator has a connection of its own, because a join is answered only when
//! the rebalance is over.

mod commits;
mod options;
#[cfg(feature = "tokio")]
mod read_ahead;
mod requests;
mod starts;

pub use options::{GroupProtocol, Rebalance};

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::future::poll_fn;
use std::pin::pin;
use std::rc::Rc;
use std::task::Poll;
use std::time::Duration;

use highwater_base::Now;

use self::starts::Starts;
use super::client::{Client, RETRY_BACKOFF};
use super::consumer::ConsumerHandle;
use super::link::Link;
use super::runtime::Runtime;
use super::signal::Signal;
use crate::calls::{Call, OffsetSpec};
use crate::config::COMMIT_INTERVAL_MS;
use crate::consumer::{ConsumerSettings, Fetched, FetchedBatch, Position, Reset, Start};
use crate::error::{ClientError, Request, action};
use crate::group::{Change, GroupSettings, Membership, TopicPartition};

/// How long the background task sleeps when nothing wakes it earlier.
const IDLE_MS: u64 = 1_000;
/// How long leaving may take; the session timeout does it otherwise.
pub(super) const LEAVE_TIMEOUT: Duration = Duration::from_secs(5);

/// How a member consumes.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct GroupConsumerSettings {
    pub group: GroupSettings,
    pub protocol: GroupProtocol,
    pub consumer: ConsumerSettings,
    /// Where to start in a partition of which the group has committed nothing. With the end, a partition
    /// that is created after the group began is still read from its beginning.
    pub start: OffsetSpec,
    /// How often what was returned is committed; `None` leaves it to [`GroupConsumer::commit`].
    pub commit_interval_ms: Option<u64>,
}

impl GroupConsumerSettings {
    /// The defaults for this group: the classic protocol, a start at the end, and a commit every second.
    #[must_use]
    pub fn new(group: &str) -> GroupConsumerSettings {
        GroupConsumerSettings {
            group: GroupSettings::new(group),
            protocol: GroupProtocol::default(),
            consumer: ConsumerSettings::default(),
            start: OffsetSpec::End,
            commit_interval_ms: Some(COMMIT_INTERVAL_MS),
        }
    }
}

/// See the module.
pub struct GroupConsumer<R: Runtime> {
    shared: Rc<Shared<R>>,
    commit_at_ns: Cell<u64>,
    first_unfinished: FirstUnfinished,
}

/// For a caller that reads ahead: the first record of a partition that it has got, but not processed.
type FirstUnfinished = Box<dyn Fn(&TopicPartition) -> Option<Position>>;

struct Shared<R: Runtime> {
    client: Client<R>,
    settings: GroupConsumerSettings,
    topics: BTreeSet<String>,
    fetcher: ConsumerHandle<R>,
    membership: RefCell<Membership>,
    coordinator: RefCell<Option<Rc<Link>>>,
    starts: RefCell<Starts>,
    /// What the group is known to have committed.
    committed: RefCell<BTreeMap<TopicPartition, Position>>,
    committing: Cell<bool>,
    work: Signal,
    ended: Cell<bool>,
}

impl<R: Runtime> Drop for GroupConsumer<R> {
    fn drop(&mut self) {
        self.shared.end();
    }
}

impl<R: Runtime> GroupConsumer<R> {
    /// A member of a group, subscribed to topics. It joins with the first `poll`.
    #[must_use]
    pub fn subscribe(
        client: &Client<R>,
        settings: GroupConsumerSettings,
        topics: &[String],
    ) -> Self {
        let mut membership = Membership::new(settings.group.clone(), topics);
        if let GroupProtocol::Consumer { assignor } = settings.protocol.clone() {
            let (high, low) = (R::unique_bits(), R::unique_bits());
            membership =
                membership.with_consumer_protocol(format!("{high:016x}{low:016x}"), assignor);
        }
        let mut consumer = settings.consumer.clone();
        consumer.out_of_range = Some(settings.start);
        let shared = Rc::new(Shared {
            client: client.clone(),
            settings,
            topics: topics.iter().cloned().collect(),
            fetcher: ConsumerHandle::idle(client, consumer),
            membership: RefCell::new(membership),
            coordinator: RefCell::new(None),
            starts: RefCell::default(),
            committed: RefCell::default(),
            committing: Cell::new(false),
            work: Signal::default(),
            ended: Cell::new(false),
        });
        R::spawn(requests::run(Rc::clone(&shared)));
        GroupConsumer {
            shared,
            commit_at_ns: Cell::new(0),
            first_unfinished: Box::new(|_| None),
        }
    }

    /// The next records, waiting at most `wait` for them. Partitions come and go in here.
    ///
    /// # Errors
    /// The member is fenced, or a partition has corrupt data. Or a broker keeps rejecting the member, as
    /// for a missing right: that comes every ten seconds, and the member goes on once it has passed.
    pub async fn poll(&self, wait: Duration) -> Result<Option<Fetched>, ClientError> {
        self.poll_with(wait, async |_| ()).await
    }

    /// [`Self::poll`] that calls `on_rebalance` when the member's partitions change. If the poll fails or
    /// is dropped, the next one may repeat a revocation.
    ///
    /// # Errors
    /// As [`Self::poll`].
    pub async fn poll_with(
        &self,
        wait: Duration,
        on_rebalance: impl AsyncFnMut(Rebalance),
    ) -> Result<Option<Fetched>, ClientError> {
        Ok(self
            .poll_batch(wait, on_rebalance)
            .await?
            .map(Fetched::from))
    }

    /// [`Self::poll_with`] without copying the records.
    ///
    /// # Errors
    /// As [`Self::poll`].
    pub async fn poll_batch(
        &self,
        wait: Duration,
        mut on_rebalance: impl AsyncFnMut(Rebalance),
    ) -> Result<Option<FetchedBatch>, ClientError> {
        let wait_ns = u64::try_from(wait.as_nanos()).unwrap_or(u64::MAX);
        let clock = &self.shared.client;
        let until_ns = clock.now().monotonic_ns.saturating_add(wait_ns);
        loop {
            let now = self.check_in()?;
            let (group_seen, seen) = (
                self.shared.work.seen(),
                self.shared.fetcher.arrived().seen(),
            );
            if self.follow_change(&mut on_rebalance).await {
                continue;
            }
            self.commit_when_due();
            if !now.reached(self.may_read_until_ns())
                && let Some(fetched) = self.take_fetched()?
            {
                return Ok(Some(fetched));
            }
            let group = self.shared.work.changed_since(group_seen);
            let records = self.shared.fetcher.arrived().changed_since(seen);
            let changed = either(group, records);
            let left_ns = until_ns.saturating_sub(clock.now().monotonic_ns);
            let changed = R::timeout(Duration::from_nanos(left_ns), changed);
            if changed.await.is_none() {
                return Ok(None);
            }
        }
    }

    /// Carries out a change of the assignment. Returns whether there was one.
    async fn follow_change(&self, on_rebalance: &mut impl AsyncFnMut(Rebalance)) -> bool {
        let Some(change) = self.shared.membership.borrow().change().cloned() else {
            return false;
        };
        if !change.lost.is_empty() {
            on_rebalance(Rebalance::Lost(change.lost.clone())).await;
        }
        if !change.revoked.is_empty() {
            on_rebalance(Rebalance::Revoked(change.revoked.clone())).await;
        }
        self.carry_out(&change).await;
        if !change.added.is_empty() {
            on_rebalance(Rebalance::Assigned(change.added)).await;
        }
        true
    }

    /// A batch that has arrived, without attending to the group.
    pub(crate) fn take_fetched(&self) -> Result<Option<FetchedBatch>, ClientError> {
        self.shared.fetcher.poll_batch()
    }

    /// After this time other members may have its partitions, unless the coordinator responds before.
    pub(crate) fn may_read_until_ns(&self) -> u64 {
        self.shared.membership.borrow().may_read_until_ns()
    }

    /// A partition that has gone on at another offset because its position was no longer valid, once.
    pub fn take_reset(&self) -> Option<Reset> {
        self.shared.fetcher.take_reset()
    }

    pub(crate) fn owns(&self, at: &TopicPartition) -> bool {
        self.shared.membership.borrow().owned().contains(at)
    }

    /// Starts `max.poll.interval.ms` anew, for a caller that is still working on the last poll's records.
    pub fn show_progress(&self) {
        let now = self.shared.client.now();
        self.shared.membership.borrow_mut().polled(now);
    }

    /// Shows that the caller lives, and returns what it has to be told.
    fn check_in(&self) -> Result<Now, ClientError> {
        let now = self.shared.client.now();
        let mut membership = self.shared.membership.borrow_mut();
        if let Some(error) = membership.failure() {
            return Err(error.clone());
        }
        membership.polled(now);
        if membership.generation().is_none() {
            self.shared.work.notify();
        }

        membership.take_report()?;
        let mut starts = self.shared.starts.borrow_mut();
        starts.setback.take_report()?;
        starts.hidden.take_report()?;
        Ok(now)
    }

    async fn carry_out(&self, change: &Change) {
        let shared = &self.shared;
        if !change.revoked.is_empty() && shared.settings.commit_interval_ms.is_some() {
            // Their next owner reads again what could not be committed.
            let _ = self.commit().await;
        }
        for gone in change.revoked.iter().chain(&change.lost) {
            shared.remember_origin(gone);
            shared.fetcher.unassign(&gone.topic, gone.partition);
            shared.committed.borrow_mut().remove(gone);
        }

        shared.add(change.added.iter());
        let now = shared.client.now();
        shared.membership.borrow_mut().settled(now);
        shared.work.notify();
    }

    /// Goes on at another offset, in a partition that it works on.
    pub fn seek(&self, at: &TopicPartition, offset: i64) {
        if self.owns(at) {
            self.shared.remember_origin(at);
            self.shared
                .fetcher
                .assign(&at.topic, at.partition, Start::Offset(offset));
        }
    }

    /// Returns each partition to its committed offset, or else to the first record that was read. Call it
    /// after an aborted transaction.
    ///
    /// # Errors
    /// The offsets cannot be looked up; nothing has moved then.
    pub async fn rewind(&self) -> Result<(), ClientError> {
        self.shared.rewind().await
    }

    /// Returns no records of a partition until [`Self::resume`], or until it is assigned anew.
    pub fn pause(&self, at: &TopicPartition) {
        self.shared.fetcher.pause(&at.topic, at.partition);
    }

    /// Goes on where the partition was paused.
    pub fn resume(&self, at: &TopicPartition) {
        self.shared.fetcher.resume(&at.topic, at.partition);
    }

    /// Whether the member has an assignment, and every partition of it was read up to its
    /// high-water mark.
    #[must_use]
    pub fn reached_end(&self) -> bool {
        self.shared.membership.borrow().is_stable() && self.shared.fetcher.reached_end()
    }

    /// Records of its partitions that the caller has not seen, as far as they are known.
    #[must_use]
    pub fn lag(&self) -> u64 {
        self.shared.fetcher.lag()
    }

    /// What is in the way at the moment; if it needs a person, `poll` returns it too.
    #[must_use]
    pub fn trouble(&self) -> Option<ClientError> {
        let membership = self.shared.membership.borrow();
        let starts = self.shared.starts.borrow();
        let of_start = starts
            .setback
            .trouble
            .as_ref()
            .or(starts.hidden.trouble.as_ref());
        let trouble = membership.trouble().or(of_start).cloned();
        trouble.or_else(|| self.shared.fetcher.trouble())
    }

    /// Commits, where commits are made by interval, and leaves the group.
    ///
    /// # Errors
    /// What was returned last could not be committed.
    pub async fn close(self) -> Result<(), ClientError> {
        let committed = match self.shared.settings.commit_interval_ms {
            Some(_) => self.commit().await,
            None => Ok(()),
        };
        let leave = self
            .shared
            .membership
            .borrow_mut()
            .leave("the consumer was closed");
        requests::leave(&self.shared, leave).await;
        committed
    }
}

impl<R: Runtime> Shared<R> {
    fn end(&self) {
        self.ended.set(true);
        if let Some(link) = self.coordinator.borrow_mut().take() {
            link.end();
        }
        self.work.notify();
    }

    fn link(&self) -> Result<Rc<Link>, ClientError> {
        let link = self.coordinator.borrow().clone();
        link.filter(|link| link.is_open())
            .ok_or_else(|| ClientError::Disconnected {
                address: "the group's coordinator".to_string(),
                reason: "the coordinator lookup is in progress".to_string(),
            })
    }

    /// A call failed on this link. Only what the present coordinator does concerns the member.
    fn report_membership(&self, link: Option<&Rc<Link>>, error: &ClientError) {
        let place = self.coordinator.borrow();
        let is_present = match (link, place.as_ref()) {
            (Some(used), Some(present)) => Rc::ptr_eq(used, present),
            (Some(_), None) => false,
            // It was closed before anything could be sent.
            (None, _) => true,
        };
        if is_present {
            let now = self.client.now();
            self.membership.borrow_mut().coordinator_lost(now, error);
            self.work.notify();
        }
    }

    /// Runs a call of the caller's at the coordinator, once.
    async fn at_coordinator<C: Call>(&self, call: &C) -> Result<C::Answer, ClientError> {
        let link = self.link();
        let answer = match &link {
            Ok(link) => self.client.call_on(link, call).await,
            Err(error) => Err(error.clone()),
        };
        answer.inspect_err(|error| self.report_membership(link.as_ref().ok(), error))
    }

    /// The same again while its failure may pass, time is left and `may_go` returns no error.
    async fn patiently<C: Call>(
        &self,
        call: &C,
        may_go: impl Fn() -> Result<(), ClientError>,
    ) -> Result<C::Answer, ClientError> {
        let deadline_ns = self.client.call_deadline_ns();
        let attempts = async {
            loop {
                may_go()?;
                match self.at_coordinator(call).await {
                    Err(error)
                        if action(Request::Member, &error).passes()
                            && !self.client.now().reached(deadline_ns) =>
                    {
                        R::sleep(RETRY_BACKOFF).await;
                    }
                    settled => return settled,
                }
            }
        };
        self.client.limited(attempts).await
    }
}

/// Done as soon as one of two signals is.
async fn either(one: impl Future<Output = ()>, other: impl Future<Output = ()>) {
    let (mut one, mut other) = (pin!(one), pin!(other));
    poll_fn(|context| match one.as_mut().poll(context) {
        Poll::Ready(()) => Poll::Ready(()),
        Poll::Pending => other.as_mut().poll(context),
    })
    .await;
}
