//! Commits the positions of a member.

use std::collections::BTreeMap;
use std::rc::Rc;

use highwater_base::mutants::mutant;
use highwater_base::{ErrorCode, TopicId};

use super::{GroupConsumer, Shared};
use crate::calls::{CommitByIds, CommittedOffset, OffsetCommit, OffsetSpec};
use crate::consumer::Position;
use crate::driver::Runtime;
use crate::driver::client::RETRY_BACKOFF;
use crate::error::ClientError;
use crate::group::TopicPartition;

type Offsets = BTreeMap<TopicPartition, CommittedOffset>;
type Positions = BTreeMap<TopicPartition, Position>;
/// The topic in which each offset counts, or zero if that is unknown.
type TopicIds = BTreeMap<TopicPartition, TopicId>;

impl<R: Runtime> GroupConsumer<R> {
    /// Where the caller is in every partition it works on, as far as that is known.
    #[must_use]
    pub fn positions(&self) -> BTreeMap<TopicPartition, i64> {
        let reached = self.reached().into_iter();
        reached
            .map(|(at, position)| (at, position.offset))
            .collect()
    }

    /// It includes partitions that have given no record, or their next owner would look up the end again.
    fn reached(&self) -> Positions {
        let (membership, fetcher) = (self.shared.membership.borrow(), &self.shared.fetcher);
        let known = membership.owned().iter().filter_map(|at| {
            let fetched = || fetcher.with_core(|it| it.full_position(&at.topic, at.partition));
            let position = (self.first_unfinished)(at).or_else(fetched)?;
            let origin = || fetcher.with_core(|it| it.origin(&at.topic, at.partition));
            if mutant("U15") && origin().is_some_and(|it| it.offset == position.offset) {
                return None;
            }
            Some((at.clone(), position))
        });
        known.collect()
    }

    /// What is new to the group of that.
    fn uncommitted(&self) -> Positions {
        let (mut positions, committed) = (self.reached(), self.shared.committed.borrow());
        let place = |it: &Position| (it.topic_id, it.offset);
        positions.retain(|at, reached| committed.get(at).map(place) != Some(place(reached)));
        positions
    }

    /// Commits everything that `poll` has returned, and the start of partitions that have given nothing.
    ///
    /// # Errors
    /// The group went on without the member, or a partition refuses its offset.
    pub async fn commit(&self) -> Result<(), ClientError> {
        self.shared.commit_positions(self.uncommitted()).await
    }

    /// Commits these offsets, each that of the next record to process, instead of the positions.
    ///
    /// # Errors
    /// As [`Self::commit`].
    pub async fn commit_offsets(&self, offsets: Offsets) -> Result<(), ClientError> {
        let ids = TopicIds::from_iter(offsets.keys().map(|at| (at.clone(), TopicId::ZERO)));
        self.shared.commit(offsets, &ids).await
    }

    /// The positions and this member's identity, for `TransactionalProducer::send_offsets`.
    ///
    /// # Errors
    /// The consumer is no member now.
    pub fn offsets_for_transaction(&self) -> Result<OffsetCommit, ClientError> {
        // The member does not learn what earlier transactions have committed, so it leaves nothing out.
        let offsets = self.shared.offsets_of(&self.reached());
        self.shared.membership.borrow().commit(offsets)
    }

    /// Like [`GroupConsumer::commit`], without waiting; what fails is in the next commit again.
    pub fn commit_in_background(&self) {
        let positions = self.uncommitted();
        if positions.is_empty() || self.shared.committing.replace(true) {
            return;
        }
        let shared = Rc::clone(&self.shared);
        R::spawn(async move {
            let _ = shared.commit_positions(positions).await;
            shared.committing.set(false);
            shared.work.notify();
        });
    }

    pub(super) fn commit_when_due(&self) {
        let Some(interval_ms) = self.shared.settings.commit_interval_ms else {
            return;
        };
        if self.shared.committing.get() {
            return;
        }

        // A new start does not wait for the interval: after a crash nobody could find it again.
        let has_new_start = self.shared.fetcher.with_core(|it| it.take_new_start());
        let now = self.shared.client.now();
        if now.reached(self.commit_at_ns.get()) || has_new_start && !mutant("U16") {
            self.commit_at_ns.set(now.plus_ms(interval_ms));
            self.commit_in_background();
        }
    }
}

impl<R: Runtime> Shared<R> {
    fn offsets_of(&self, positions: &Positions) -> Offsets {
        let (starts, needs_note) = (self.starts.borrow(), self.settings.start == OffsetSpec::End);
        let offset = |at, position: &Position| CommittedOffset {
            offset: position.offset,
            leader_epoch: if mutant("U14") { -1 } else { position.epoch },
            metadata: needs_note
                .then(|| starts.note_for(at, position.topic_id))
                .flatten(),
        };
        Offsets::from_iter(
            positions
                .iter()
                .map(|(at, it)| (at.clone(), offset(at, it))),
        )
    }

    async fn commit_positions(&self, positions: Positions) -> Result<(), ClientError> {
        let ids = positions.iter().map(|(at, it)| (at.clone(), it.topic_id));
        self.commit(self.offsets_of(&positions), &ids.collect())
            .await
    }

    async fn commit(&self, offsets: Offsets, ids: &TopicIds) -> Result<(), ClientError> {
        if offsets.is_empty() {
            return Ok(());
        }
        let deadline_ns = self.client.call_deadline_ns();
        loop {
            let call = self.membership.borrow().commit(offsets.clone())?;
            match self.send_commit(&call, ids).await {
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

    async fn send_commit(&self, commit: &OffsetCommit, ids: &TopicIds) -> Result<(), ClientError> {
        // By name, the offset would also count in a later topic of that name.
        let may_go = || self.membership.borrow().check_commit(commit);
        let results = match ids.values().any(|id| *id == TopicId::ZERO) || mutant("U17") {
            true => self.patiently(commit, may_go).await,
            false => self.patiently(&CommitByIds { commit, ids }, may_go).await,
        };
        let results = results.inspect_err(|error| {
            let now = self.client.now();
            let mut membership = self.membership.borrow_mut();
            membership.handle_commit_failure(now, commit.generation, error);
            self.work.notify();
        })?;

        for (at, done) in &commit.offsets {
            if results.get(at).is_some_and(Result::is_ok) {
                let position = Position {
                    offset: done.offset,
                    epoch: done.leader_epoch,
                    topic_id: ids[at],
                };
                self.committed.borrow_mut().insert(at.clone(), position);
            }
        }
        results.into_values().collect()
    }
}
