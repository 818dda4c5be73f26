//! The coordinator's side: it keeps the states of a share group, and lets one leader change each.
//!
//! Every response waits until the writes before it are committed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use highwater_base::mutants::mutant;
use highwater_base::{ErrorCode, Now, Timestamp, TopicId};

use crate::consumer::records::{self, DELIVERY};
use crate::consumer::topics::Topics;
use crate::damage::INCOMPLETE;
use crate::group::Group;
use crate::log_records::{Key, decode_key};
use crate::partition::{RecordKey, Records};
use crate::port::Ticket;
use crate::share::state::OFFSET_MAX;
use crate::slot::Slot;
use crate::turn::{Action, Turn};
use crate::{Coordinator, DeliveryState, GroupAnswer, GroupKind, GroupState, Outbox};

type Address = (TopicId, i32);

pub type ShareStates = BTreeMap<Address, DeliveryState>;
/// About what the record of an idle state takes, beside the group id.
const STATE_BYTES: usize = 128;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ShareCommand {
    /// A leader takes a state over, which fences all earlier ones.
    Load {
        partition: Address,
        leader_epoch: i32,
        lease: i64,
    },
    /// An older or repeated save changes nothing, but tells whether its leader is fenced.
    Save(Address, DeliveryState),
    /// Returns all states, without their runs.
    Describe,
    /// Starts partitions at these offsets. It creates the group, which has to be empty.
    Reset(BTreeMap<Address, i64>),
    /// Removes and returns the states of these topics. The group has to be empty.
    Delete(BTreeSet<TopicId>),
}

fn key_of(group: &str, (topic, number): Address) -> Vec<u8> {
    records::key(
        GroupKind::Share,
        DELIVERY,
        group,
        &format!("{:032x}:{number}", u128::from_be_bytes(topic.0)),
    )
}

/// The partition whose [`DeliveryState`] a record with this key holds.
#[must_use]
pub fn partition_of(key: &[u8]) -> Option<Address> {
    let Ok(Key::Consumer { kind, member, .. }) = decode_key(key) else {
        return None;
    };
    let (topic, number) = member
        .split_once(':')
        .filter(|_| GroupKind::split(kind).1 == DELIVERY)?;
    Some((
        TopicId(u128::from_str_radix(topic, 16).ok()?.to_be_bytes()),
        number.parse().ok()?,
    ))
}

impl Group {
    fn state_slots(&self) -> impl Iterator<Item = (Address, &Slot<Arc<[u8]>>)> {
        let records = self
            .consumer_records
            .iter()
            .take_while(|_| self.kind() == Some(GroupKind::Share));
        records.filter_map(|(key, slot)| Some((partition_of(key)?, slot)))
    }

    /// The committed states, without their runs.
    pub(crate) fn share_states(&self) -> impl Iterator<Item = (Address, DeliveryState)> {
        self.state_slots().filter_map(|(partition, slot)| {
            Some((
                partition,
                DeliveryState {
                    runs: Vec::new(),
                    ..DeliveryState::decode(slot.durable()?).ok()?
                },
            ))
        })
    }

    /// Removes the states of unknown topics that were last saved before `before_ms`. Others never expire.
    /// Returns whether the group had none.
    pub(crate) fn expire_states(
        &self,
        topics: &Topics,
        before_ms: Timestamp,
        batch: &mut Records,
    ) -> bool {
        for (partition, state) in self.share_states() {
            if !topics.names.contains_key(&partition.0) && state.saved_ms < before_ms {
                batch.consumer(&self.id, &key_of(&self.id, partition), None);
            }
        }
        self.state_slots().next().is_none()
    }

    fn latest_state(&self, key: &[u8]) -> Result<Option<DeliveryState>, ErrorCode> {
        let bytes = self.consumer_records.get(key).and_then(Slot::latest);
        bytes
            .map(|it| DeliveryState::decode(it))
            .transpose()
            .map_err(|_| INCOMPLETE)
    }

    fn check_room(&self, turn: &Turn<'_>, added: usize) -> Result<(), ErrorCode> {
        let members = self.consumers().map_or(0, |it| it.member_count());
        let states = self.consumer_records.len().saturating_sub(3 * members) + added;
        if added > 0 && states * (STATE_BYTES + self.id.len()) > turn.group_bytes_max {
            return Err(ErrorCode::PolicyViolation);
        }
        Ok(())
    }

    fn put_state(&self, batch: &mut Records, key: &[u8], state: &mut DeliveryState) {
        state.saved_ms = batch.timestamp();
        batch.consumer(&self.id, key, Some(&state.encode()));
    }

    fn perform(
        &mut self,
        turn: &mut Turn<'_>,
        command: ShareCommand,
        batch: &mut Records,
    ) -> Result<ShareStates, ErrorCode> {
        let is_new = self.is_unknown() && matches!(command, ShareCommand::Reset(_));
        if self.kind() != Some(GroupKind::Share) && !is_new {
            return Err(ErrorCode::GroupIdNotFound);
        }
        let is_empty = self.state() == GroupState::Empty;
        let mut states = ShareStates::new();
        match command {
            ShareCommand::Load {
                partition,
                leader_epoch,
                lease,
            } => {
                let key = key_of(&self.id, partition);
                let mut state = match self.latest_state(&key)? {
                    Some(known) => known,
                    None if is_empty => return Err(ErrorCode::GroupIdNotFound),
                    None => {
                        self.check_room(turn, 1)?;
                        DeliveryState {
                            start: -1,
                            end: -1,
                            ..DeliveryState::default()
                        }
                    }
                };
                if leader_epoch < state.leader_epoch {
                    return Err(ErrorCode::FencedStateEpoch);
                }
                if (state.lease, state.leader_epoch) != (lease, leader_epoch) {
                    state.state_epoch = turn.ids.next_u64() as i64;
                    state.lease = lease;
                    state.leader_epoch = leader_epoch;
                    state.in_flight = 0;
                    self.put_state(batch, &key, &mut state);
                }
                states.insert(partition, state);
            }
            ShareCommand::Save(partition, mut state) => {
                let key = key_of(&self.id, partition);
                let known = self
                    .latest_state(&key)?
                    .filter(|it| it.state_epoch == state.state_epoch || mutant("Q05"));
                let known = known.ok_or(ErrorCode::FencedStateEpoch)?;
                if state.sequence > known.sequence || mutant("Q06") {
                    (state.lease, state.leader_epoch) = (known.lease, known.leader_epoch);
                    self.put_state(batch, &key, &mut state);
                }
            }
            ShareCommand::Describe => states.extend(self.share_states()),
            ShareCommand::Reset(_) | ShareCommand::Delete(_) if !is_empty => {
                return Err(ErrorCode::NonEmptyGroup);
            }
            ShareCommand::Reset(offsets) => self.reset_states(turn, offsets, batch)?,
            ShareCommand::Delete(topics) => states = self.delete_states(&topics, batch),
        }
        Ok(states)
    }

    /// Returns the partitions that had a state.
    fn delete_states(&self, topics: &BTreeSet<TopicId>, batch: &mut Records) -> ShareStates {
        let mut deleted = ShareStates::new();
        for (key, slot) in &self.consumer_records {
            if let Some(partition) = partition_of(key)
                && topics.contains(&partition.0)
                && slot.latest().is_some()
            {
                batch.consumer(&self.id, key, None);
                deleted.insert(partition, DeliveryState::default());
            }
        }
        deleted
    }

    fn reset_states(
        &mut self,
        turn: &mut Turn<'_>,
        offsets: BTreeMap<Address, i64>,
        batch: &mut Records,
    ) -> Result<(), ErrorCode> {
        let (mut added, mut resets) = (0, Vec::with_capacity(offsets.len()));
        for (partition, offset) in offsets {
            let key = key_of(&self.id, partition);
            let known = self.latest_state(&key);
            added += usize::from(known == Ok(None));
            let leader_epoch = known.ok().flatten().map_or(0, |it| it.leader_epoch);
            resets.push((key, leader_epoch, offset));
        }
        self.check_room(turn, added)?;

        if self.kind().is_none() {
            self.found(turn, GroupKind::Share);
        }
        for (key, leader_epoch, offset) in resets {
            let start = offset.clamp(-1, OFFSET_MAX);
            let mut state = DeliveryState {
                state_epoch: turn.ids.next_u64() as i64,
                leader_epoch,
                start,
                end: start,
                ..DeliveryState::default()
            };
            self.put_state(batch, &key, &mut state);
        }
        Ok(())
    }
}

impl Coordinator {
    pub(crate) fn share(
        &mut self,
        now: Now,
        ticket: Ticket,
        (index, id): (u32, &str),
        command: ShareCommand,
        out: &mut Outbox,
    ) {
        let lacks_room = !self.has_group(index, id) && self.is_full();
        let here = self
            .partitions
            .get_mut(&index)
            .expect("the partition is active");
        let error = match &command {
            // An older state would deliver accepted records again, and none would skip to the end.
            ShareCommand::Load { partition, .. } => here
                .is_uncertain(&RecordKey::Consumer(
                    id.into(),
                    key_of(id, *partition).into(),
                ))
                .then_some(INCOMPLETE)
                .filter(|_| !mutant("Q07")),
            ShareCommand::Reset(_) => lacks_room.then_some(ErrorCode::PolicyViolation),
            ShareCommand::Save(..) | ShareCommand::Describe | ShareCommand::Delete(_) => None,
        };
        if let Some(error) = error {
            return self.answer(ticket, GroupAnswer::Share(Err(error)), out);
        }
        here.group_or_new(&id.into());
        self.step(now, index, id, out, |group, turn| {
            let mut batch = Records::at(now.wall_ms);
            let answer = GroupAnswer::Share(group.perform(turn, command, &mut batch));
            if !batch.is_empty() {
                turn.actions.push(Action::Write(batch));
            }
            turn.actions.push(Action::AnswerCommitted(ticket, answer));
        });
    }
}
