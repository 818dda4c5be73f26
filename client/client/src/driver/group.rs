//! A consumer that shares topics with the other members of its group.
//!
//! A background task keeps the membership alive; whatever changes what the caller works on happens
//! inside [`GroupConsumer::poll`], so that nothing is taken away while it works on it. What `poll`
//! has returned counts as done when `poll` is called again: that is what is committed, every
//! interval, before partitions are given up, and by [`GroupConsumer::close`]. Nothing is committed of a
//! partition that gave no records: where a group begins is decided anew until it has read something. The
//! coordinator has a connection of its own, because a join is answered only when the rebalance is over.

mod options;
#[cfg(feature = "tokio")]
mod read_ahead;
mod requests;

pub use options::{GroupProtocol, Rebalance};

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::future::poll_fn;
use std::pin::pin;
use std::rc::Rc;
use std::task::Poll;
use std::time::Duration;

use super::client::{Client, RETRY_BACKOFF};
use super::consumer::ConsumerHandle;
use super::link::Link;
use super::runtime::Runtime;
use super::signal::Signal;
use crate::ErrorCode;
use crate::calls::{Call, CommittedOffset, OffsetCommit, OffsetFetch, OffsetSpec};
use crate::config::COMMIT_INTERVAL_MS;
use crate::consumer::{ConsumerSettings, Fetched, FetchedBatch, Start};
use crate::error::{ClientError, ErrorKind};
use crate::group::{Change, GroupSettings, Membership, TopicPartition};

/// Beyond the rebalance timeout, what a join may take.
const JOIN_GRACE_MS: u64 = 5_000;
/// How long the background task sleeps when nothing wakes it earlier.
const IDLE_MS: u64 = 1_000;
/// How long leaving may take; the session timeout does it otherwise.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(5);

/// How a member consumes.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct GroupConsumerSettings {
    pub group: GroupSettings,
    pub protocol: GroupProtocol,
    pub consumer: ConsumerSettings,
    /// Where to start in a partition of which the group has committed nothing.
    pub start: OffsetSpec,
    /// How often what was returned is committed; `None` leaves it to [`GroupConsumer::commit`].
    pub commit_interval_ms: Option<u64>,
}

impl GroupConsumerSettings {
    /// The defaults for this group: the classic protocol, a start at the end, and a commit every 5 seconds.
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
    fetcher: ConsumerHandle<R>,
    settings: GroupConsumerSettings,
    /// Partitions whose records were returned, or that the caller moved in, with the first such offset.
    read: RefCell<BTreeMap<TopicPartition, i64>>,
    commit_at_ns: Cell<u64>,
    first_unfinished: FirstUnfinished,
}

/// For a caller that reads ahead: the first offset of a partition that it has got, but not processed.
type FirstUnfinished = Box<dyn Fn(&TopicPartition) -> Option<i64>>;

struct Shared<R: Runtime> {
    client: Client<R>,
    membership: RefCell<Membership>,
    coordinator: RefCell<Option<Rc<Link>>>,
    join_timeout: Duration,
    /// What the group is known to have committed.
    committed: RefCell<BTreeMap<TopicPartition, i64>>,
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
        let join_ms = settings.group.poll_interval_max_ms + JOIN_GRACE_MS;
        let shared = Rc::new(Shared {
            client: client.clone(),
            membership: RefCell::new(membership),
            coordinator: RefCell::new(None),
            join_timeout: Duration::from_millis(join_ms),
            committed: RefCell::default(),
            committing: Cell::new(false),
            work: Signal::default(),
            ended: Cell::new(false),
        });
        R::spawn(requests::run(Rc::clone(&shared)));
        GroupConsumer {
            shared,
            fetcher: ConsumerHandle::idle(client, consumer),
            settings,
            read: RefCell::default(),
            commit_at_ns: Cell::new(0),
            first_unfinished: Box::new(|_| None),
        }
    }

    /// The next records, waiting at most `wait` for them. Partitions come and go in here.
    ///
    /// # Errors
    /// The group refuses the member for good, or a partition cannot go on.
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
            self.check_in()?;
            let (group_seen, seen) = (self.shared.work.seen(), self.fetcher.arrived().seen());
            if self.follow_change(&mut on_rebalance).await? {
                continue;
            }
            self.commit_when_due();
            if let Some(fetched) = self.take_fetched()? {
                return Ok(Some(fetched));
            }
            let group = self.shared.work.changed_since(group_seen);
            let records = self.fetcher.arrived().changed_since(seen);
            let changed = either(group, records);
            let left_ns = until_ns.saturating_sub(clock.now().monotonic_ns);
            let changed = R::timeout(Duration::from_nanos(left_ns), changed);
            if changed.await.is_none() {
                return Ok(None);
            }
        }
    }

    /// Carries out a change of the assignment. Returns whether there was one.
    async fn follow_change(
        &self,
        on_rebalance: &mut impl AsyncFnMut(Rebalance),
    ) -> Result<bool, ClientError> {
        let Some(change) = self.shared.membership.borrow().change().cloned() else {
            return Ok(false);
        };
        if !change.lost.is_empty() {
            on_rebalance(Rebalance::Lost(change.lost.clone())).await;
        }
        if !change.revoked.is_empty() {
            on_rebalance(Rebalance::Revoked(change.revoked.clone())).await;
        }
        self.carry_out(&change).await?;
        if !change.added.is_empty() {
            on_rebalance(Rebalance::Assigned(change.added)).await;
        }
        Ok(true)
    }

    /// A batch that has arrived, without attending to the group.
    pub(crate) fn take_fetched(&self) -> Result<Option<FetchedBatch>, ClientError> {
        let fetched = self.fetcher.poll_batch()?;
        if let Some(batch) = &fetched {
            let at = TopicPartition::new(&batch.topic, batch.partition);
            let first = || batch.records().next().map_or(0, |record| record.offset);
            self.read.borrow_mut().entry(at).or_insert_with(first);
        }
        Ok(fetched)
    }

    pub(crate) fn owns(&self, at: &TopicPartition) -> bool {
        self.shared.membership.borrow().owned().contains(at)
    }

    fn check_in(&self) -> Result<(), ClientError> {
        let now = self.shared.client.now();
        let mut membership = self.shared.membership.borrow_mut();
        if let Some(error) = membership.failure() {
            return Err(error.clone());
        }
        let joins = membership.generation().is_none();
        membership.polled(now);
        drop(membership);
        if joins {
            self.shared.work.notify();
        }
        Ok(())
    }

    async fn carry_out(&self, change: &Change) -> Result<(), ClientError> {
        if !change.revoked.is_empty() && self.settings.commit_interval_ms.is_some() {
            // Their next owner reads again what could not be committed.
            let _ = self.commit().await;
        }
        for gone in change.revoked.iter().chain(&change.lost) {
            self.fetcher.unassign(&gone.topic, gone.partition);
            self.shared.committed.borrow_mut().remove(gone);
            self.read.borrow_mut().remove(gone);
        }
        self.start_at_committed(&change.added).await?;
        let now = self.shared.client.now();
        self.shared.membership.borrow_mut().settled(now);
        self.shared.work.notify();
        Ok(())
    }

    async fn start_at_committed(
        &self,
        partitions: &BTreeSet<TopicPartition>,
    ) -> Result<(), ClientError> {
        if !partitions.is_empty() {
            let committed = self.look_up(partitions.iter().cloned().collect()).await?;
            for added in partitions {
                // After a rewind, looking the end up again would skip records.
                let first_read = self.read.borrow().get(added).copied();
                let start = match committed.get(added).map(|it| it.offset).or(first_read) {
                    Some(offset) => Start::Offset(offset),
                    None if self.fetcher.is_assigned(&added.topic, added.partition) => continue,
                    None => Start::At(self.settings.start),
                };
                self.fetcher.assign(&added.topic, added.partition, start);
            }
            let known = committed.into_iter().map(|(at, one)| (at, one.offset));
            self.shared.committed.borrow_mut().extend(known);
        }
        Ok(())
    }

    async fn look_up(
        &self,
        partitions: Vec<TopicPartition>,
    ) -> Result<BTreeMap<TopicPartition, CommittedOffset>, ClientError> {
        let call = OffsetFetch {
            group: self.settings.group.group.clone(),
            partitions: Some(partitions),
            require_stable: true,
        };
        self.shared.patiently(&call, || Ok(())).await
    }

    /// Where the caller is in every partition it works on, as far as that is known.
    #[must_use]
    pub fn positions(&self) -> BTreeMap<TopicPartition, i64> {
        let membership = self.shared.membership.borrow();
        let known = membership.owned().iter().filter_map(|at| {
            let fetched = || self.fetcher.position(&at.topic, at.partition);
            let position = (self.first_unfinished)(at).or_else(fetched)?;
            Some((at.clone(), position))
        });
        known.collect()
    }

    /// Goes on at another offset, in a partition that it works on.
    pub fn seek(&self, at: &TopicPartition, offset: i64) {
        if self.owns(at) {
            self.read.borrow_mut().entry(at.clone()).or_insert(offset);
            self.fetcher
                .assign(&at.topic, at.partition, Start::Offset(offset));
        }
    }

    /// Where the caller is in the partitions that it has read.
    fn reached(&self) -> BTreeMap<TopicPartition, CommittedOffset> {
        let read = self.read.borrow();
        let positions = self
            .positions()
            .into_iter()
            .filter(|(at, _)| read.contains_key(at));
        positions
            .map(|(at, offset)| (at, CommittedOffset::at(offset)))
            .collect()
    }

    /// What is new to the group of that.
    fn uncommitted(&self) -> BTreeMap<TopicPartition, CommittedOffset> {
        let (mut offsets, committed) = (self.reached(), self.shared.committed.borrow());
        offsets.retain(|at, reached| committed.get(at) != Some(&reached.offset));
        offsets
    }

    /// Commits everything that `poll` has returned.
    ///
    /// # Errors
    /// The group went on without the member, or a partition refuses its offset.
    pub async fn commit(&self) -> Result<(), ClientError> {
        self.shared.commit(self.uncommitted()).await
    }

    /// Commits these offsets, each that of the next record to process, instead of the positions.
    ///
    /// # Errors
    /// As [`Self::commit`].
    pub async fn commit_offsets(
        &self,
        offsets: BTreeMap<TopicPartition, CommittedOffset>,
    ) -> Result<(), ClientError> {
        self.shared.commit(offsets).await
    }

    /// The positions and this member's identity, for `TransactionalProducer::send_offsets`.
    ///
    /// # Errors
    /// The consumer is no member now.
    pub fn offsets_for_transaction(&self) -> Result<OffsetCommit, ClientError> {
        // The member does not learn what earlier transactions have committed, so it leaves nothing out.
        self.shared.membership.borrow().commit(self.reached())
    }

    /// Returns each partition to its committed offset, or else to the first record that was read. Call it
    /// after an aborted transaction.
    ///
    /// # Errors
    /// The offsets cannot be looked up; nothing has moved then.
    pub async fn rewind(&self) -> Result<(), ClientError> {
        let owned = self.shared.membership.borrow().owned().clone();
        self.start_at_committed(&owned).await?;

        // A concurrent poll may have given partitions up during the look-up.
        let membership = self.shared.membership.borrow();
        let leaves = |at| {
            membership
                .change()
                .is_some_and(|it| it.revoked.contains(at) || it.lost.contains(at))
        };
        for gone in owned.iter().filter(|at| !self.owns(at) || leaves(at)) {
            self.fetcher.unassign(&gone.topic, gone.partition);
        }
        Ok(())
    }

    /// Returns no records of a partition until [`Self::resume`], or until it is assigned anew.
    pub fn pause(&self, at: &TopicPartition) {
        self.fetcher.pause(&at.topic, at.partition);
    }

    /// Goes on where the partition was paused.
    pub fn resume(&self, at: &TopicPartition) {
        self.fetcher.resume(&at.topic, at.partition);
    }

    /// Like [`GroupConsumer::commit`], without waiting; what fails is in the next commit again.
    pub fn commit_in_background(&self) {
        let offsets = self.uncommitted();
        if offsets.is_empty() || self.shared.committing.replace(true) {
            return;
        }
        let shared = Rc::clone(&self.shared);
        R::spawn(async move {
            let _ = shared.commit(offsets).await;
            shared.committing.set(false);
        });
    }

    fn commit_when_due(&self) {
        let now = self.shared.client.now();
        let Some(interval_ms) = self.settings.commit_interval_ms else {
            return;
        };
        if now.reached(self.commit_at_ns.get()) {
            self.commit_at_ns.set(now.plus_ms(interval_ms));
            self.commit_in_background();
        }
    }

    /// Whether the member has an assignment, and every partition of it was read up to its
    /// high-water mark.
    #[must_use]
    pub fn reached_end(&self) -> bool {
        self.shared.membership.borrow().is_stable() && self.fetcher.reached_end()
    }

    /// Records of its partitions that the caller has not seen, as far as they are known.
    #[must_use]
    pub fn lag(&self) -> u64 {
        self.fetcher.lag()
    }

    /// What is in the way at the moment; it passes, or becomes an error of `poll`.
    #[must_use]
    pub fn trouble(&self) -> Option<ClientError> {
        let membership = self.shared.membership.borrow();
        let trouble = membership.trouble().cloned();
        trouble.or_else(|| self.fetcher.trouble())
    }

    /// Commits, where commits are made by interval, and leaves the group.
    ///
    /// # Errors
    /// What was returned last could not be committed.
    pub async fn close(self) -> Result<(), ClientError> {
        let committed = match self.settings.commit_interval_ms {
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

    async fn commit(
        &self,
        offsets: BTreeMap<TopicPartition, CommittedOffset>,
    ) -> Result<(), ClientError> {
        if offsets.is_empty() {
            return Ok(());
        }
        let deadline_ns = self.client.call_deadline_ns();
        loop {
            let call = self.membership.borrow().commit(offsets.clone())?;
            match self.send_commit(&call).await {
                Err(error)
                    if self.has_only_new_epoch(&call, &error)
                        && !self.client.now().reached(deadline_ns) =>
                {
                    R::sleep(RETRY_BACKOFF).await
                }
                result => return result,
            }
        }
    }

    /// In the consumer protocol a member's epoch rises while it keeps its partitions.
    fn has_only_new_epoch(&self, call: &OffsetCommit, error: &ClientError) -> bool {
        let membership = self.membership.borrow();
        let is_stale = error.code() == Some(ErrorCode::StaleMemberEpoch)
            || matches!(error, ClientError::NotMember { .. });
        is_stale
            && membership.last_heartbeat().is_some()
            && call
                .offsets
                .keys()
                .all(|it| membership.owned().contains(it))
    }

    async fn send_commit(&self, call: &OffsetCommit) -> Result<(), ClientError> {
        let results = self.patiently(call, || self.membership.borrow().check_commit(call));
        for (at, result) in results.await.inspect_err(|error| {
            let now = self.client.now();
            let mut membership = self.membership.borrow_mut();
            membership.handle_commit_failure(now, call.generation, error);
            self.work.notify();
        })? {
            result?;
            if let Some(done) = call.offsets.get(&at) {
                self.committed.borrow_mut().insert(at, done.offset);
            }
        }
        Ok(())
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

    /// Runs a call at the coordinator, again while its failure may pass, time is left and `may_go`
    /// returns no error.
    async fn patiently<C: Call>(
        &self,
        call: &C,
        may_go: impl Fn() -> Result<(), ClientError>,
    ) -> Result<C::Answer, ClientError> {
        let deadline_ns = self.client.call_deadline_ns();
        loop {
            may_go()?;
            let link = self.link();
            let answer = match &link {
                Ok(link) => self.client.call_on(link, call).await,
                Err(error) => Err(error.clone()),
            };
            match answer {
                Err(error)
                    if error.kind() == ErrorKind::Retriable
                        && !self.client.now().reached(deadline_ns) =>
                {
                    self.report_membership(link.as_ref().ok(), &error);
                    R::sleep(RETRY_BACKOFF).await;
                }
                settled => return settled,
            }
        }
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
