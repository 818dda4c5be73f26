//! Finds the offset of a partition that starts at its beginning, its end or a time, or has lost its place.

use std::rc::Rc;

use highwater_base::mutants::mutant;
use highwater_base::{ErrorCode, Now, TopicId};

use super::partition::Stage;
use super::{Consumer, ConsumerRequest, Reset, ResetCause};
use crate::calls::{ListOffsets, OffsetAt, OffsetSpec};
use crate::error::ClientError;
use crate::metadata::MetadataCache;

impl Consumer {
    pub(super) fn poll_offsets(
        &mut self,
        now: Now,
        metadata: &MetadataCache,
        may_use: &mut dyn FnMut(i32) -> bool,
    ) -> Option<ConsumerRequest> {
        let mut chosen: Option<(Rc<str>, OffsetSpec, i32)> = None;
        let mut members = Vec::new();
        for at in 0..self.partitions.len() {
            let Some(spec) = self.partitions[at].to_look_up(now) else {
                continue;
            };
            let Some((leader, epoch)) = self.leader_of(at, now, metadata) else {
                continue;
            };

            let partition = &mut self.partitions[at];
            let this = (Rc::clone(&partition.topic), spec, leader);
            if chosen.is_none() && may_use(leader) {
                chosen = Some(this.clone());
            }
            if chosen.as_ref() == Some(&this) {
                partition.leader_epoch = epoch;
                partition.place.topic_id = metadata.topic_id(&partition.topic);
                members.push(at);
            }
        }

        let (topic, spec, broker) = chosen?;
        let indexes = members.iter().map(|at| self.partitions[*at].index);
        let call = ListOffsets {
            topic: topic.to_string(),
            partitions: indexes.collect(),
            spec,
        };
        let request = self.start(broker, false, members);
        Some(ConsumerRequest::Offsets {
            request,
            broker,
            call,
        })
    }

    /// Takes the answer to a look-up of offsets.
    pub fn handle_offsets(&mut self, now: Now, request: u64, answer: Vec<OffsetAt>) {
        for at in self.end(request) {
            let partition = &mut self.partitions[at];
            if partition.is_released() {
                continue;
            }
            let Some(found) = answer.iter().find(|it| it.partition == partition.index) else {
                partition.left_out(now);
                continue;
            };
            match &found.offset {
                Ok(Some(offset)) => self.found(at, *offset, found.leader_epoch),
                // No record is that late.
                Ok(None) => partition.stage = Stage::LookingUp(OffsetSpec::End),
                Err(error) => self.trouble_at(now, at, error.clone()),
            }
        }
    }

    fn found(&mut self, at: usize, offset: i64, epoch: i32) {
        let partition = &mut self.partitions[at];
        partition.setback.progressed();

        // The log start does not explain an offset out of range, so that lies beyond the end.
        if let Some((from, cause @ ResetCause::Deleted)) = &mut partition.left
            && (offset <= *from || mutant("U04"))
        {
            *cause = ResetCause::BeyondEnd;
            let spec = self.settings.out_of_range.unwrap_or(OffsetSpec::End);
            partition.stage = Stage::LookingUp(spec);
            return;
        }

        partition.go_to(offset, epoch);
        self.has_new_start = true;
        if let Some((from, cause)) = partition.left.take() {
            self.note_reset(at, from, cause);
        }
    }

    /// The leader has no record at the position, or the topic is another one.
    pub(super) fn lose_place(&mut self, now: Now, at: usize, cause: ResetCause, why: ClientError) {
        let partition = &mut self.partitions[at];
        if self.settings.out_of_range.is_none() {
            return partition.fail(why);
        }

        // The caller first gets what was fetched, and the next attempt finds the same.
        if !partition.has_unread() {
            partition.left = Some((partition.place.offset, cause));
            partition.stage = Stage::LookingUp(OffsetSpec::Beginning);
            partition.high_water_mark = None;
            partition.nearest = None;
        }
        partition.back_off(now, why);
    }

    /// Whether the position counts in the topic that has its name now. If not, the partition loses it.
    pub(super) fn check_topic_id(&mut self, now: Now, at: usize, metadata: &MetadataCache) -> bool {
        let partition = &mut self.partitions[at];
        let (own, current) = (
            partition.place.topic_id,
            metadata.topic_id(&partition.topic),
        );
        if own == current || current == TopicId::ZERO {
            return true;
        }
        if own == TopicId::ZERO {
            partition.place.topic_id = current;
            return true;
        }

        let why = partition.invalid_position(ResetCause::Recreated);
        self.lose_place(now, at, ResetCause::Recreated, why);
        false
    }

    /// The leader's log has `epoch` up to `end`, which contradicts the position (KIP-320).
    pub(super) fn diverged(&mut self, at: usize, epoch: i32, end: i64) {
        let partition = &mut self.partitions[at];
        let from = partition.place.offset;
        let common_end = partition.common_end(epoch, end);

        if common_end < from && self.settings.out_of_range.is_none() {
            return partition.fail(partition.invalid_position(ResetCause::Truncated));
        }
        partition.go_to(common_end, epoch);
        if common_end < from {
            self.has_new_start = true;
            self.note_reset(at, from, ResetCause::Truncated);
        }
    }

    /// Takes an OFFSET_OUT_OF_RANGE of the leader.
    pub(super) fn out_of_range(&mut self, now: Now, at: usize, error: ClientError) {
        debug_assert_eq!(error.code(), Some(ErrorCode::OffsetOutOfRange));
        let partition = &mut self.partitions[at];

        // Apache Kafka also responds so to an epoch that it does not know.
        if partition.is_unverified() {
            partition.place.epoch = -1;
        } else {
            self.lose_place(now, at, ResetCause::Deleted, error);
        }
    }

    /// Keeps one reset for each partition, from the first position that the caller has not been told of.
    fn note_reset(&mut self, at: usize, from: i64, cause: ResetCause) {
        let partition = &self.partitions[at];
        let key = (Rc::clone(&partition.topic), partition.index);
        let reset = Reset {
            topic: partition.topic.to_string(),
            partition: partition.index,
            from: self.resets.get(&key).map_or(from, |earlier| earlier.from),
            to: partition.place.offset,
            cause,
        };
        self.resets.insert(key, reset);
    }

    /// A partition that has gone on at another offset, once.
    pub fn take_reset(&mut self) -> Option<Reset> {
        self.resets.pop_first().map(|(_, reset)| reset)
    }

    /// Whether a look-up or a reset has given a partition its position since the last call.
    pub fn take_new_start(&mut self) -> bool {
        std::mem::take(&mut self.has_new_start)
    }
}
