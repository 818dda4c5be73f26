//! Plans and encodes fetch requests, and applies their responses.

use std::rc::Rc;

use highwater_base::mutants::mutant;
use highwater_base::{ErrorCode, Now, TopicId};
use highwater_wire::fetch::{
    FetchPartition, FetchRequest, FetchResponse, FetchTopic, ForgottenTopic, PartitionData,
};
use highwater_wire::fetch_response::NO_REPLICA;
use highwater_wire::{Array, EncodeError};

use super::nearest::{Nearest, Source};
use super::partition::{Partition, Stage};
use super::{Consumer, ConsumerRequest, FETCH_VERSION_MAX, aborted};
use crate::Isolation;
use crate::calls::AnswerError;
use crate::error::ClientError;
use crate::metadata::MetadataCache;

/// The first version of Fetch that gives the ids of topics (KIP-516).
const FETCH_VERSION_WITH_IDS: i16 = 13;

impl Consumer {
    pub(super) fn poll_fetch(
        &mut self,
        now: Now,
        metadata: &MetadataCache,
        may_use: &mut dyn FnMut(i32) -> bool,
    ) -> Option<ConsumerRequest> {
        // A fetch without a full partition would make that one wait for the idle ones.
        let is_full = |it: &&Partition| !it.has_room() && !it.is_paused && !mutant("U07");
        let mut busy = Vec::new();
        for broker in self
            .partitions
            .iter()
            .filter(is_full)
            .filter_map(|it| it.broker)
        {
            if !busy.contains(&broker) {
                busy.push(broker);
            }
        }

        let mut chosen = None;
        let mut members = Vec::new();
        for at in 0..self.partitions.len() {
            let Some(broker) = self.broker_for(at, now, metadata, may_use) else {
                continue;
            };
            if chosen.is_none()
                && !busy.contains(&broker)
                && self.may_fetch_from(now, broker)
                && may_use(broker)
            {
                chosen = Some(broker);
            }
            if chosen == Some(broker) {
                self.partitions[at].broker = chosen;
                members.push(at);
            }
        }

        let broker = chosen?;
        if self.partitions.len() > 1 {
            self.sessions
                .entry(broker)
                .or_default()
                .begin(&self.partitions, &members);
        }
        let request = self.start(broker, true, members);
        Some(ConsumerRequest::Fetch { request, broker })
    }

    /// The broker that a partition is to be fetched from now, if it is ready for that.
    fn broker_for(
        &mut self,
        at: usize,
        now: Now,
        metadata: &MetadataCache,
        may_use: &mut dyn FnMut(i32) -> bool,
    ) -> Option<i32> {
        if !self.partitions[at].to_fetch(now) {
            return None;
        }
        let (leader, epoch) = self.leader_of(at, now, metadata)?;
        if !self.check_topic_id(now, at, metadata) {
            return None;
        }

        let partition = &mut self.partitions[at];
        partition.follow(epoch);
        match partition.source(now, may_use) {
            Source::Leader => Some(leader),
            Source::Replica(broker) => Some(broker),
            Source::Nobody => None,
        }
    }

    fn may_fetch_from(&self, now: Now, broker: i32) -> bool {
        let is_throttled = self
            .throttled_until_ns
            .get(&broker)
            .is_some_and(|end| !now.reached(*end));
        let mut fetches = self.outstanding.values().filter(|it| it.is_fetch);
        !is_throttled && !fetches.any(|it| it.broker == broker)
    }

    fn members_of(&self, request: u64) -> impl Iterator<Item = &Partition> {
        let members = self.outstanding.get(&request).map(|it| &it.partitions[..]);
        let members = members.unwrap_or_default().iter();
        members.map(|at| &self.partitions[*at])
    }

    /// The highest version for a planned fetch. It gives the ids of the topics if all are known, because a
    /// name may belong to a later topic by now.
    #[must_use]
    pub fn fetch_version_max(&self, request: u64) -> i16 {
        let has_id = |it: &Partition| it.place.topic_id != TopicId::ZERO;
        match self.members_of(request).all(has_id) && !mutant("U08") {
            true => FETCH_VERSION_WITH_IDS,
            false => FETCH_VERSION_MAX,
        }
    }

    /// How long the broker may hold a fetch back.
    #[must_use]
    pub fn fetch_wait_ms(&self) -> u64 {
        self.settings.max_wait_ms.try_into().unwrap_or(0)
    }

    /// Appends the body of a planned fetch.
    ///
    /// # Errors
    /// A topic name longer than the protocol allows.
    pub fn encode_fetch(
        &self,
        request: u64,
        version: i16,
        out: &mut Vec<u8>,
    ) -> Result<(), EncodeError> {
        let fetch = self.outstanding.get(&request);
        let session = fetch.and_then(|it| self.sessions.get(&it.broker));
        let members = session
            .map(|it| &it.changed[..])
            .or(fetch.map(|it| &it.partitions[..]))
            .unwrap_or_default();
        let forgotten = Vec::from_iter(session.iter().flat_map(|it| &it.forgotten).map(
            |(topic, topic_id, index)| ForgottenTopic {
                topic,
                topic_id: *topic_id,
                partitions: std::slice::from_ref(index).into(),
            },
        ));

        let mut topics: Vec<(&str, TopicId, Vec<FetchPartition>)> = Vec::new();
        for partition in members.iter().map(|at| &self.partitions[*at]) {
            let one = FetchPartition {
                partition: partition.index,
                current_leader_epoch: partition.leader_epoch,
                fetch_offset: partition.fetch_offset,
                last_fetched_epoch: match partition.is_unverified() {
                    true => partition.place.epoch,
                    false => -1,
                },
                partition_max_bytes: self.settings.partition_max_bytes,
                ..Default::default()
            };
            let (name, id) = (&*partition.topic, partition.place.topic_id);
            match topics.iter_mut().find(|it| (it.0, it.1) == (name, id)) {
                Some((.., list)) => list.push(one),
                None => topics.push((name, id, vec![one])),
            }
        }
        let topics: Vec<FetchTopic<'_>> = topics
            .iter()
            .map(|(topic, topic_id, list)| FetchTopic {
                topic,
                topic_id: *topic_id,
                partitions: Array::from(list),
            })
            .collect();

        // Apache Kafka would send the consumer to its rack without verifying the position.
        let rack = self.settings.rack.as_deref();
        let rack = rack.filter(|_| !self.members_of(request).any(Partition::is_unverified));
        FetchRequest {
            max_wait_ms: self.settings.max_wait_ms,
            min_bytes: self.settings.min_bytes,
            isolation_level: self.settings.isolation as i8,
            max_bytes: self.settings.max_bytes,
            rack_id: rack.unwrap_or_default(),
            topics: Array::from(&topics),
            session_id: session.map_or(0, |it| it.id),
            session_epoch: session.map_or(-1, |it| it.epoch),
            forgotten_topics_data: Array::from(&forgotten),
            ..Default::default()
        }
        .encode(version, out)
    }

    /// Takes the answer to a fetch.
    ///
    /// # Errors
    /// Bytes that do not decode; the request still waits for its `handle_failure`.
    pub fn handle_fetch(
        &mut self,
        now: Now,
        request: u64,
        version: i16,
        body: &[u8],
    ) -> Result<(), AnswerError> {
        self.apply(now, request, &FetchResponse::parse(version, body)?, None);
        Ok(())
    }

    /// The same without copying the records: it may exchange `body` for an earlier one.
    ///
    /// # Errors
    /// As [`Consumer::handle_fetch`].
    pub fn handle_fetch_in_place(
        &mut self,
        now: Now,
        request: u64,
        version: i16,
        body: &mut Vec<u8>,
    ) -> Result<(), AnswerError> {
        let shared = self.bodies.share(body);
        let response = FetchResponse::parse(version, shared.as_deref().unwrap_or(body))?;
        self.apply(now, request, &response, shared.as_ref());
        Ok(())
    }

    fn apply(
        &mut self,
        now: Now,
        request: u64,
        response: &FetchResponse<'_>,
        body: Option<&Rc<Vec<u8>>>,
    ) {
        let id = if response.error_code == 0 {
            response.session_id
        } else {
            0
        };
        if let Ok(throttle_ms @ 1..) = u64::try_from(response.throttle_time_ms)
            && let Some(fetch) = self.outstanding.get(&request).filter(|_| !mutant("U09"))
        {
            self.throttled_until_ns
                .insert(fetch.broker, now.plus_ms(throttle_ms));
        }
        let was_incremental = self.end_in_session(request, id);
        let members = self.end(request);
        let code = ErrorCode::from_code(response.error_code);
        if was_incremental
            && matches!(
                code,
                Some(ErrorCode::FetchSessionIdNotFound | ErrorCode::InvalidFetchSessionEpoch)
            )
        {
            return;
        }
        if let Some(error) = ClientError::from_code("fetch", response.error_code, None) {
            for at in members {
                self.trouble_at(now, at, error.clone());
            }
            return;
        }
        let mut left_out = members;
        for topic in response.responses.iter() {
            for data in topic.partitions.iter() {
                let known = left_out.iter().position(|at| {
                    let partition = &self.partitions[*at];
                    partition.index == data.partition_index
                        && match topic.topic_id {
                            TopicId::ZERO => *partition.topic == *topic.topic,
                            id => partition.place.topic_id == id,
                        }
                });
                if let Some(place) = known {
                    let at = left_out.swap_remove(place);
                    self.take_in(now, at, &data, body);
                }
            }
        }
        for at in left_out {
            if was_incremental {
                self.partitions[at].confirm();
            } else if !self.partitions[at].is_released() {
                self.partitions[at].left_out(now);
            }
        }
    }

    fn take_in(
        &mut self,
        now: Now,
        at: usize,
        data: &PartitionData<'_>,
        body: Option<&Rc<Vec<u8>>>,
    ) {
        if data.error_code != 0
            && let Some(error) =
                ClientError::from_code(&self.partitions[at].subject(), data.error_code, None)
        {
            self.trouble_at(now, at, error);
            return;
        }
        let partition = &mut self.partitions[at];
        if partition.stage != Stage::Fetching {
            return;
        }
        let diverging = &data.diverging_epoch;
        if diverging.end_offset >= 0 {
            return self.diverged(at, diverging.epoch, diverging.end_offset);
        }

        // Another replica may know of less than the leader told.
        let known = partition.nearest.and(partition.high_water_mark);
        partition.high_water_mark = known.max(Some(match self.settings.isolation {
            Isolation::ReadUncommitted => data.high_watermark,
            Isolation::ReadCommitted => data.last_stable_offset,
        }));
        if data.preferred_read_replica != NO_REPLICA {
            partition.confirm();
            partition.nearest = Some(Nearest::named(now, data.preferred_read_replica));
            return;
        }
        let taken = partition.take_in(
            body,
            data.records.unwrap_or_default(),
            aborted::Aborted::of(data),
        );
        if let Err(error) = taken {
            self.trouble_at(now, at, error);
        }
    }

    /// Returns whether the request was incremental.
    pub(super) fn end_in_session(&mut self, request: u64, id: i32) -> bool {
        let fetch = self.outstanding.get(&request).filter(|it| it.is_fetch);
        fetch
            .and_then(|it| self.sessions.get_mut(&it.broker))
            .is_some_and(|it| it.end(id))
    }
}
