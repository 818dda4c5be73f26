//! What the answers to Produce requests mean for their batches.
//!
//! | answer                              | batch                                                  |
//! |-------------------------------------|--------------------------------------------------------|
//! | none                                | delivered                                              |
//! | DUPLICATE_SEQUENCE_NUMBER           | delivered, offset unknown                              |
//! | OUT_OF_ORDER, an older one pending  | again, same sequence, after the older one              |
//! | OUT_OF_ORDER, an older one failed   | not written: again under the next identity             |
//! | OUT_OF_ORDER otherwise              | failed: the broker lost records                        |
//! | too large, with several records     | split; the parts go with the same sequences            |
//! | retriable, or no answer             | again, same sequence                                   |
//! | anything else                       | failed                                                 |

use std::time::Duration;

use highwater_base::mutants::mutant;
use highwater_base::{ErrorCode, Now};
use highwater_wire::produce::{PartitionProduceResponse, ProduceResponse};

use super::{Identity, Key, Producer, Receipt, Request, StageTimes};
use crate::calls::AnswerError;
use crate::error::{self, Action, ClientError, ErrorKind, action};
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
        let Request { broker, mut parts } = self.take_request(request);
        self.throttle(now, broker, version, response.throttle_time_ms);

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
            self.unanswered(now, key, batch_id);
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
        let Some(at) = self.queue(key).answered(batch_id) else {
            return;
        };
        let subject =
            (answer.error_code != 0).then(|| format!("{}-{}", self.topics[key.0].name, key.1));
        let Some(error) = subject
            .and_then(|it| ClientError::from_code(&it, answer.error_code, answer.error_message))
        else {
            let receipt = Receipt {
                base_offset: Some(answer.base_offset).filter(|offset| *offset >= 0),
                log_append_time: Some(answer.log_append_time_ms).filter(|time| *time >= 0),
            };
            let topic = &mut self.topics[key.0];
            let sent_bytes = topic.queues[key.1].batches[at].bytes.len();
            topic.size_limit.accepted(now, sent_bytes);
            return self.complete(key, at, receipt);
        };
        let hint = answer.current_leader;
        if hint.leader_id >= 0 {
            self.hints.insert(key, (hint.leader_id, hint.leader_epoch));
        }
        self.refused(now, key, at, error);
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
        for (key, batch_id) in self.take_request(request).parts {
            let name = self.topics[key.0].name.clone();
            self.metadata_wanted.insert(name);
            self.unanswered(now, key, batch_id);
        }
    }

    /// A request could not be sent. Where no other attempt can, its batches fail: waiting for their
    /// timeout would only hide why.
    pub fn handle_unsendable(&mut self, now: Now, request: u64, error: &ClientError) {
        if error.kind() == ErrorKind::Retriable {
            self.handle_failure(now, request);
            return;
        }
        for (key, batch_id) in self.take_request(request).parts {
            if let Some(at) = self.queue(key).answered(batch_id) {
                self.fail(key, at, error.clone());
            }
        }
    }

    fn refused(&mut self, now: Now, key: Key, at: usize, error: ClientError) {
        match action(error::Request::Produce, &error) {
            Action::Done => self.complete(key, at, Receipt::WITHOUT_OFFSET),
            Action::Resequence if self.identity != Identity::Off => {
                self.out_of_order(now, key, at, error);
            }
            Action::Split => {
                self.queue(key).drain();
                if !self.split_rejected(now, key, at) {
                    self.fail(key, at, error);
                }
            }
            action @ (Action::Retry | Action::Relocate) => {
                if action == Action::Relocate {
                    let name = self.topics[key.0].name.clone();
                    self.metadata_wanted.insert(name);
                }
                // A topic that is created again does not know this producer.
                if error.code() == Some(ErrorCode::UnknownTopicOrPartition) {
                    self.queue(key).acknowledged = false;
                }
                let may_be_stored = error.code() != Some(ErrorCode::NotEnoughReplicas);
                if may_be_stored && self.is_at_most_once() {
                    return self.fail(key, at, error);
                }
                // Later batches are rejected for the gap that the oldest one has left.
                if at == 0 || self.refusal.is_none() {
                    self.refusal = Some(error);
                }
                self.try_again(now, key, at, may_be_stored);
            }
            _ => self.fail(key, at, error),
        }
    }

    fn out_of_order(&mut self, now: Now, key: Key, at: usize, error: ClientError) {
        let queue = self.queue(key);
        let older_pending = queue.batches.range(..at).any(|it| it.sequence.is_some());
        // The broker rejects a part in the same way if it has stored the whole.
        let is_not_stored = queue.batches[at].uncertain_whole.is_none() || mutant("U42");

        if older_pending && queue.has_backed_off() {
            queue.back_off(now.monotonic_ns, at);
        } else if older_pending {
            // The older one was split, which is no reason to wait.
            queue.drain();
        } else if queue.gap && is_not_stored {
            // By its answer the broker has not written it, so another sequence cannot duplicate it.
            let batch = &mut queue.batches[at];
            (batch.sequence, batch.may_be_stored) = (None, false);
        } else {
            self.fail(key, at, error);
        }
    }

    /// Whether a retry could duplicate records, and the settings forbid that.
    fn is_at_most_once(&self) -> bool {
        self.identity == Identity::Off && !self.settings.may_duplicate
    }

    fn unanswered(&mut self, now: Now, key: Key, batch_id: u64) {
        let Some(at) = self.queue(key).answered(batch_id) else {
            return;
        };
        if self.is_at_most_once() {
            let error = ClientError::Disconnected {
                address: format!("broker {}", self.queue(key).leader),
                reason: "the batch may have been written, and retries is 0".to_owned(),
            };
            return self.fail(key, at, error);
        }
        self.try_again(now, key, at, true);
    }

    fn try_again(&mut self, now: Now, key: Key, at: usize, may_be_stored: bool) {
        let queue = self.queue(key);
        queue.batches[at].may_be_stored |= may_be_stored;
        queue.back_off(now.monotonic_ns, at);
    }
}
