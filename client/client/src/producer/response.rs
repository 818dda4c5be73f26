//! What the answers to Produce requests mean for their batches.
//!
//! | answer                              | batch                                                  |
//! |-------------------------------------|--------------------------------------------------------|
//! | none                                | delivered                                              |
//! | DUPLICATE_SEQUENCE_NUMBER           | delivered, offset unknown                              |
//! | OUT_OF_ORDER, an older one pending  | again, same sequence, after the older one              |
//! | OUT_OF_ORDER, an older one failed   | not written: again under the next identity             |
//! | OUT_OF_ORDER otherwise              | failed: the broker lost records                        |
//! | retriable, or no answer             | again, same sequence                                   |
//! | anything else                       | failed                                                 |

use std::time::Duration;

use highwater_base::{ErrorCode, Now};
use highwater_wire::produce::{PartitionProduceResponse, ProduceResponse};

use super::{Identity, Key, Producer, Receipt, StageTimes};
use crate::calls::AnswerError;
use crate::error::{ClientError, ErrorKind, needs_metadata};
use crate::metadata::MetadataCache;

/// Replaces the id of a batch whose partition a response has named.
const ANSWERED: u64 = u64::MAX;

fn stage_times_of(response: &ProduceResponse<'_>) -> Option<StageTimes> {
    let (times, of) = (response.stage_times, |us: i32| {
        us.try_into().ok().map(Duration::from_micros)
    });
    Some(StageTimes {
        queue: of(times.queue_us)?,
        disk: of(times.disk_us)?,
        replication: of(times.replication_us)?,
    })
}

impl Producer {
    /// Takes in the answer to a request.
    ///
    /// # Errors
    /// Bytes that do not decode; the request counts as failed without an answer.
    pub fn handle_response(
        &mut self,
        now: Now,
        request: u64,
        version: i16,
        body: &[u8],
    ) -> Result<(), AnswerError> {
        let response = match ProduceResponse::parse(version, body) {
            Ok(response) => response,
            Err(error) => {
                self.handle_failure(now, request);
                return Err(AnswerError::Decode(error));
            }
        };
        let mut parts = self.requests.remove(&request).unwrap_or_default();
        let delivered_before = self.deliveries.len();
        for topic in response.responses.iter() {
            let Some(&at) = self.by_name.get(topic.name) else {
                continue;
            };
            for answer in topic.partition_responses.iter() {
                // Brokers answer in any order.
                let key = (at, answer.index as usize);
                if let Ok(found) = parts.binary_search_by_key(&key, |it| it.0)
                    && parts[found].1 != ANSWERED
                {
                    self.answered(
                        now,
                        key,
                        std::mem::replace(&mut parts[found].1, ANSWERED),
                        &answer,
                    );
                }
            }
        }
        for &(key, batch_id) in parts.iter().filter(|it| it.1 != ANSWERED) {
            self.try_again(now, key, batch_id);
        }
        self.spare_parts.give(parts);
        let times = stage_times_of(&response);
        self.deliveries
            .range_mut(delivered_before..)
            .for_each(|it| it.1 = times);
        Ok(())
    }

    fn answered(
        &mut self,
        now: Now,
        key: Key,
        batch_id: u64,
        answer: &PartitionProduceResponse<'_>,
    ) {
        let subject =
            (answer.error_code != 0).then(|| format!("{}-{}", self.topics[key.0].name, key.1));
        let Some(error) = subject
            .and_then(|it| ClientError::from_code(&it, answer.error_code, answer.error_message))
        else {
            let receipt = Receipt {
                base_offset: Some(answer.base_offset).filter(|offset| *offset >= 0),
                log_append_time: Some(answer.log_append_time_ms).filter(|time| *time >= 0),
            };
            return self.complete(key, batch_id, receipt);
        };
        let hint = answer.current_leader;
        if hint.leader_id >= 0 {
            self.hints.insert(key, (hint.leader_id, hint.leader_epoch));
        }
        self.refused(now, key, batch_id, error);
    }

    /// Call it after [`Producer::handle_response`]: batches go to a leader that the response has named
    /// (KIP-951) without a backoff.
    pub fn follow_hints(&mut self, metadata: &mut MetadataCache) {
        while let Some((key, (leader, epoch))) = self.hints.pop_first() {
            metadata.follow_hint((&self.topics[key.0].name, key.1 as i32), leader, epoch);
        }
    }

    /// A request got no answer: the connection broke or time ran out.
    pub fn handle_failure(&mut self, now: Now, request: u64) {
        for (key, batch_id) in self.requests.remove(&request).unwrap_or_default() {
            let name = self.topics[key.0].name.clone();
            self.metadata_wanted.insert(name);
            self.try_again(now, key, batch_id);
        }
    }

    /// A request could not be sent. Where no other attempt can, its batches fail: waiting for their
    /// timeout would only hide why.
    pub fn handle_unsendable(&mut self, now: Now, request: u64, error: &ClientError) {
        if error.kind() == ErrorKind::Retriable {
            self.handle_failure(now, request);
            return;
        }
        for (key, batch_id) in self.requests.remove(&request).unwrap_or_default() {
            if let Some(at) = self.queue(key).answered(batch_id) {
                self.fail(key, at, error.clone());
            }
        }
    }

    fn refused(&mut self, now: Now, key: Key, batch_id: u64, error: ClientError) {
        match error.code() {
            Some(ErrorCode::DuplicateSequenceNumber) => {
                let receipt = Receipt {
                    base_offset: None,
                    log_append_time: None,
                };
                self.complete(key, batch_id, receipt);
            }
            Some(ErrorCode::OutOfOrderSequenceNumber) if self.identity != Identity::Off => {
                self.out_of_order(now, key, batch_id, error);
            }
            code if error.kind() == ErrorKind::Retriable => {
                // A broker that loses leadership times out the batches that it has appended.
                if code.is_none_or(|it| needs_metadata(it) || it == ErrorCode::RequestTimedOut) {
                    let name = self.topics[key.0].name.clone();
                    self.metadata_wanted.insert(name);
                }
                // Later batches are rejected for the gap that the oldest one has left.
                let is_oldest = self
                    .queue(key)
                    .batches
                    .front()
                    .is_some_and(|it| it.id == batch_id);
                if is_oldest || self.refusal.is_none() {
                    self.refusal = Some(error);
                }
                self.try_again(now, key, batch_id);
            }
            _ => {
                if let Some(at) = self.queue(key).answered(batch_id) {
                    self.fail(key, at, error);
                }
            }
        }
    }

    fn out_of_order(&mut self, now: Now, key: Key, batch_id: u64, error: ClientError) {
        let queue = self.queue(key);
        let Some(at) = queue.batches.iter().position(|batch| batch.id == batch_id) else {
            return;
        };
        let older_pending = queue
            .batches
            .iter()
            .take(at)
            .any(|batch| batch.sequence.is_some());
        if older_pending {
            self.try_again(now, key, batch_id);
        } else if queue.gap {
            // By its answer the broker has not written it, so another sequence cannot duplicate it.
            queue.answered(batch_id);
            queue.batches[at].sequence = None;
            self.ready.insert(key);
        } else if let Some(at) = queue.answered(batch_id) {
            self.fail(key, at, error);
        }
    }

    fn try_again(&mut self, now: Now, key: Key, batch_id: u64) {
        let queue = self.queue(key);
        if queue.answered(batch_id).is_some() {
            queue.back_off(now.monotonic_ns);
        }
        self.ready.insert(key);
    }
}
