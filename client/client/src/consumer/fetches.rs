//! Encodes fetch requests, and applies their responses.

use std::rc::Rc;

use highwater_base::{ErrorCode, Now};
use highwater_wire::fetch::{
    FetchPartition, FetchRequest, FetchResponse, FetchTopic, ForgottenTopic, PartitionData,
};
use highwater_wire::fetch_response::NO_REPLICA;
use highwater_wire::{Array, EncodeError};

use super::nearest::Nearest;
use super::partition::Stage;
use super::{Consumer, aborted};
use crate::Isolation;
use crate::calls::AnswerError;
use crate::error::ClientError;

impl Consumer {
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
            |(topic, index)| ForgottenTopic {
                topic,
                partitions: std::slice::from_ref(index).into(),
                ..Default::default()
            },
        ));
        let mut topics: Vec<(&str, Vec<FetchPartition>)> = Vec::new();
        for partition in members.iter().map(|at| &self.partitions[*at]) {
            let Stage::Fetching { fetch_offset, .. } = partition.stage else {
                continue;
            };
            let one = FetchPartition {
                partition: partition.index,
                current_leader_epoch: partition.leader_epoch,
                fetch_offset,
                partition_max_bytes: self.settings.partition_max_bytes,
                ..Default::default()
            };
            match topics
                .iter_mut()
                .find(|(name, _)| *name == &*partition.topic)
            {
                Some((_, list)) => list.push(one),
                None => topics.push((&partition.topic, vec![one])),
            }
        }
        let topics: Vec<FetchTopic<'_>> = topics
            .iter()
            .map(|(topic, list)| FetchTopic {
                topic,
                partitions: Array::from(list),
                ..Default::default()
            })
            .collect();
        FetchRequest {
            max_wait_ms: self.settings.max_wait_ms,
            min_bytes: self.settings.min_bytes,
            isolation_level: self.settings.isolation as i8,
            max_bytes: self.settings.max_bytes,
            rack_id: self.settings.rack.as_deref().unwrap_or_default(),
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
                    *partition.topic == *topic.topic && partition.index == data.partition_index
                });
                if let Some(place) = known {
                    let at = left_out.swap_remove(place);
                    self.take_in(now, at, &data, body);
                }
            }
        }
        for at in left_out {
            if was_incremental {
                self.partitions[at].calm();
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
        // Another replica may know of less than the leader told.
        let known = partition.nearest.and(partition.high_water_mark);
        partition.high_water_mark = known.max(Some(match self.settings.isolation {
            Isolation::ReadUncommitted => data.high_watermark,
            Isolation::ReadCommitted => data.last_stable_offset,
        }));
        if data.preferred_read_replica != NO_REPLICA {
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
