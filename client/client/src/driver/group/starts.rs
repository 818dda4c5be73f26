//! Where a member starts in the partitions that it gets.
//!
//! The committed offsets are looked up in the background, because an open transaction can hold them back
//! for minutes. The member reads its other partitions meanwhile.
//!
//! A group that starts at the end must still read all of a partition that is added later, also if no member
//! runs at that time. So its commits of partition 0 note how many partitions the topic had when it began.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use highwater_base::TopicId;
use highwater_base::mutants::mutant;

use super::Shared;
use crate::calls::{CommittedOffset, OffsetFetch, OffsetSpec};
use crate::consumer::{Position, Start};
use crate::driver::{GroupProtocol, Runtime};
use crate::error::{ClientError, Request, Setback, action};
use crate::group::TopicPartition;

type Committed = BTreeMap<TopicPartition, CommittedOffset>;

/// Begins the note in a commit's metadata. The number of partitions follows.
const NOTE: &str = "initial.partitions=";
/// How often a member asks for the topics that it may not see.
const HIDDEN_REFRESH: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(super) struct Starts {
    /// The id and the number of partitions that each topic had when the group or this member began.
    first_seen: BTreeMap<String, (TopicId, i32)>,
    /// Where the member began in partitions of which the group had committed nothing.
    origins: BTreeMap<TopicPartition, Position>,
    /// Counts the changes of the assignment.
    changes: u64,
    is_looking_up: bool,
    pub setback: Setback,
    /// Of the topics that the member has never been allowed to see.
    pub hidden: Setback,
    watches_hidden: bool,
}

impl Starts {
    /// Whether a partition is younger than the group, so that all its records are.
    fn is_new(&self, at: &TopicPartition, topic_id: TopicId) -> bool {
        let first = self.first_seen.get(&at.topic);
        first.is_some_and(|(id, count)| *id != topic_id || at.partition >= *count) && !mutant("U12")
    }

    /// The metadata for a commit of this partition.
    pub fn note_for(&self, at: &TopicPartition, topic_id: TopicId) -> Option<String> {
        let (id, count) = self
            .first_seen
            .get(&at.topic)
            .filter(|_| at.partition == 0)?;
        Some(format!(
            "{NOTE}{}",
            if *id == topic_id { *count } else { 0 }
        ))
    }

    /// Takes over what an earlier member has noted.
    fn learn(&mut self, topic: &str, topic_id: TopicId, committed: &CommittedOffset) {
        let note = committed
            .metadata
            .as_deref()
            .and_then(|it| it.strip_prefix(NOTE));
        if let Some(noted) = note
            .and_then(|it| it.parse().ok())
            .filter(|_| !mutant("U23"))
        {
            let first = self.first_seen.entry(topic.to_owned());
            let (_, count) = first.or_insert((topic_id, noted));
            *count = noted.min(*count);
        }
    }
}

impl<R: Runtime> Shared<R> {
    /// Notes which partitions exist before the member joins for the first time.
    pub(super) async fn see_topics(self: &Rc<Self>) -> Result<(), ClientError> {
        if self.starts.borrow().first_seen.len() == self.topics.len() {
            return Ok(());
        }
        self.client
            .refresh(Some(Vec::from_iter(self.topics.clone())))
            .await?;

        let (metadata, mut starts) = (
            self.client.inner.metadata.borrow(),
            self.starts.borrow_mut(),
        );
        for topic in &self.topics {
            let count = match metadata.partition_count(topic) {
                Ok(count) => count,
                Err(ClientError::UnknownTopic { .. }) => 0,
                // The member may not see the topic, which can have a long history.
                Err(_) => continue,
            };
            let seen = (metadata.topic_id(topic), count);
            starts.first_seen.entry(topic.clone()).or_insert(seen);
        }

        // In the consumer protocol, the coordinator rejects such a subscription.
        if starts.first_seen.len() < self.topics.len()
            && self.settings.protocol == GroupProtocol::Classic
            && !std::mem::replace(&mut starts.watches_hidden, true)
            && !mutant("U74")
        {
            R::spawn(Rc::clone(self).watch_hidden());
        }
        Ok(())
    }

    /// Reports the topics that the member may not see, because it would get none of their partitions.
    async fn watch_hidden(self: Rc<Self>) {
        while !self.ended.get() {
            let denial = self.client.with_metadata(|metadata| {
                let mut errors = self
                    .topics
                    .iter()
                    .filter_map(|it| metadata.partition_count(it).err());
                errors.find(|error| error.code().is_some())
            });
            let Some(error) = denial else {
                break;
            };

            let action = action(Request::Member, &error);
            self.starts
                .borrow_mut()
                .hidden
                .failed(self.client.now(), action, error);
            self.work.notify();
            R::sleep(HIDDEN_REFRESH).await;
            // The member reports a broker that is down.
            let _ = self
                .client
                .refresh(Some(Vec::from_iter(self.topics.clone())))
                .await;
        }

        let mut starts = self.starts.borrow_mut();
        starts.hidden.succeeded();
        starts.watches_hidden = false;
    }

    /// Keeps the start of a partition, because looking up its end again would skip records.
    pub(super) fn remember_origin(&self, at: &TopicPartition) {
        let origin = self
            .fetcher
            .with_core(|it| it.origin(&at.topic, at.partition));
        if let Some(origin) = origin.filter(|_| !mutant("U13")) {
            let origins = &mut self.starts.borrow_mut().origins;
            origins.entry(at.clone()).or_insert(origin);
        }
    }

    /// Adds partitions, and begins to look up their offsets.
    pub(super) fn add<'a>(self: &Rc<Self>, added: impl Iterator<Item = &'a TopicPartition>) {
        for at in added {
            self.fetcher
                .change(|it| it.reserve(&at.topic, at.partition));
        }

        let mut starts = self.starts.borrow_mut();
        starts.changes += 1;
        if !std::mem::replace(&mut starts.is_looking_up, true) {
            R::spawn(Rc::clone(self).place_reserved());
        }
    }

    fn reserved(&self) -> Vec<TopicPartition> {
        let place = |(topic, partition): (&str, i32)| TopicPartition::new(topic, partition);
        self.fetcher
            .with_core(|it| it.reserved().map(place).collect())
    }

    async fn place_reserved(self: Rc<Self>) {
        while !self.ended.get() && !self.reserved().is_empty() {
            let changes = self.starts.borrow().changes;
            match self.look_up(self.reserved(), Shared::at_coordinator).await {
                // A partition may have been with another member meanwhile, which has committed more.
                Ok(_) if self.starts.borrow().changes != changes => {}
                Ok(committed) => {
                    self.starts.borrow_mut().setback.succeeded();
                    self.place(&self.reserved(), &committed);
                }
                Err(error) => self.wait_after(error).await,
            }
        }

        let mut starts = self.starts.borrow_mut();
        starts.is_looking_up = false;
        starts.setback.progressed();
    }

    async fn wait_after(&self, error: ClientError) {
        let now = self.client.now();
        let action = action(Request::Member, &error);
        self.starts.borrow_mut().setback.failed(now, action, error);
        self.work.notify();

        let retry_at_ns = self.starts.borrow().setback.retry_at_ns;
        R::sleep(Duration::from_nanos(retry_at_ns - now.monotonic_ns)).await;
    }

    /// The committed offsets, which count in the topics that the metadata names afterwards.
    async fn look_up(
        &self,
        partitions: Vec<TopicPartition>,
        send: impl AsyncFn(&Self, &OffsetFetch) -> Result<Committed, ClientError>,
    ) -> Result<Committed, ClientError> {
        let mut topics = Vec::from_iter(partitions.iter().map(|it| it.topic.clone()));
        topics.sort_unstable();
        topics.dedup();
        self.client.refresh(Some(topics.clone())).await?;

        let fetch = |partitions, require_stable| OffsetFetch {
            group: self.settings.group.group.clone(),
            partitions: Some(partitions),
            require_stable,
        };
        let committed = send(self, &fetch(partitions.clone(), true)).await?;

        // Partition 0 may be another member's, whose transactions must not hold this one up.
        let mut of_others = Committed::new();
        if self.settings.start == OffsetSpec::End && committed.len() < partitions.len() {
            let firsts = topics.iter().map(|topic| TopicPartition::new(topic, 0));
            of_others = send(self, &fetch(firsts.collect(), false)).await?;
        }
        for (at, offset) in committed.iter().chain(&of_others) {
            let topic_id = self.client.with_metadata(|it| it.topic_id(&at.topic));
            self.starts.borrow_mut().learn(&at.topic, topic_id, offset);
        }
        Ok(committed)
    }

    /// Returns the member's partitions to their committed offsets, or else to where it began.
    pub(super) async fn rewind(&self) -> Result<(), ClientError> {
        let mut owned = Vec::from_iter(self.membership.borrow().owned().iter().cloned());
        if owned.is_empty() {
            return Ok(());
        }
        let patiently = async |it: &Self, call: &OffsetFetch| it.patiently(call, || Ok(())).await;
        let committed = self.look_up(owned.clone(), patiently).await?;

        // A concurrent poll may have given partitions up during the look-up.
        let position = |at: &TopicPartition| {
            self.fetcher
                .with_core(|it| it.origin(&at.topic, at.partition))
        };
        owned.retain(|at| position(at).is_some());
        owned.iter().for_each(|at| self.remember_origin(at));
        self.place(&owned, &committed);
        Ok(())
    }

    fn place(&self, partitions: &[TopicPartition], committed: &Committed) {
        let mut starts = self.starts.borrow_mut();
        for at in partitions {
            let topic_id = self.client.with_metadata(|it| it.topic_id(&at.topic));
            let stored = committed.get(at).map(|it| Position {
                offset: it.offset,
                epoch: it.leader_epoch,
                topic_id,
            });
            if let Some(stored) = stored {
                starts.origins.remove(at);
                self.committed.borrow_mut().insert(at.clone(), stored);
            }

            let (topic, partition) = (&at.topic, at.partition);
            let start = match self.settings.start {
                OffsetSpec::End if starts.is_new(at, topic_id) => Start::BEGINNING,
                spec => Start::At(spec),
            };
            self.fetcher
                .change(|it| match stored.or(starts.origins.get(at).copied()) {
                    Some(position) => it.assign_at(topic, partition, position),
                    None => it.assign(topic, partition, start),
                });
        }
    }
}
