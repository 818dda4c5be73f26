//! The coordinator's side: it keeps the states of a share group, and lets one leader change each.
//!
//! Every response waits until the writes before it are committed.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;
use std::ops::Bound;
use std::sync::Arc;

use highwater_base::mutants::mutant;
use highwater_base::{ErrorCode, Now, Timestamp, TopicId};

use crate::consumer::records::{self, DELIVERY};
use crate::consumer::topics::Topics;
use crate::damage::INCOMPLETE;
use crate::group::Group;
use crate::log_records::{Key, decode_key};
use crate::partition::Records;
use crate::port::Ticket;
use crate::record_key::RecordKey;
use crate::request::Origin;
use crate::share::call::PermitRequest;
use crate::share::starts::{FirstState, NEW_STATES_MAX};
use crate::share::state::OFFSET_MAX;
use crate::slot::Slot;
use crate::turn::{Action, Turn};
use crate::{Coordinator, DeliveryState, GroupAnswer, GroupKind, GroupState, Outbox};

pub(crate) type Address = (TopicId, i32);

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
    /// Takes, prolongs or returns a worker's permit for last attempts. POLICY_VIOLATION denies it.
    Permit(PermitRequest),
    /// Returns all states, without their runs.
    Describe,
    /// Starts partitions at these offsets. It creates the group, which has to be empty.
    Reset(BTreeMap<Address, i64>, Origin),
    /// Removes the states of these topics. The group has to be empty. The result names each topic in which
    /// the group had started, by its partition 0.
    Delete(BTreeSet<TopicId>),
}

/// The key of a partition's record of this kind.
pub(super) fn key_of(kind: i16, group: &str, (topic, number): Address) -> Vec<u8> {
    let mut text = String::with_capacity(2 * topic.0.len() + ":2147483647".len());
    // `format!` would pad the id one character at a time, and a wide reset needs thousands of keys.
    let mut digits = [0; 32];
    hex::encode_to_slice(topic.0, &mut digits).expect("two digits for each byte");
    text.push_str(str::from_utf8(&digits).expect("digits are ASCII"));
    write!(text, ":{number}").expect("writing into memory");
    records::key(GroupKind::Share, kind, group, &text)
}

/// What [`key_of`] has put before the partition's number.
fn without_number(key: &[u8]) -> Option<&[u8]> {
    Some(&key[..key.iter().rposition(|byte| *byte == b':')?])
}

/// The partition whose [`DeliveryState`] a record with this key holds.
#[must_use]
pub fn partition_of(key: &[u8]) -> Option<Address> {
    address_in(key, DELIVERY)
}

/// The partition in a key, if the key is of this kind.
pub(super) fn address_in(key: &[u8], wanted: i16) -> Option<Address> {
    let Ok(Key::Consumer { kind, member, .. }) = decode_key(key) else {
        return None;
    };
    let (topic, number) = member
        .split_once(':')
        .filter(|_| GroupKind::split(kind).1 == wanted)?;
    Some((
        TopicId(u128::from_str_radix(topic, 16).ok()?.to_be_bytes()),
        number.parse().ok()?,
    ))
}

impl Group {
    /// The keys and slots of the share records of one kind. The other records are not visited.
    pub(super) fn share_records(
        &self,
        kind: i16,
    ) -> impl Iterator<Item = (&[u8], &Slot<Arc<[u8]>>)> {
        let first = records::key(GroupKind::Share, kind, &self.id, "");
        let bounds = (Bound::Included(&first[..]), Bound::Unbounded);
        let records = self.consumer_records.range::<[u8], _>(bounds);

        // A key begins with its kind.
        let prefix = first.first_chunk::<2>().copied();
        records
            .map(|(key, slot)| (&key[..], slot))
            .take_while(move |(key, _)| key.first_chunk().copied() == prefix)
    }

    pub(super) fn state_slots(&self) -> impl Iterator<Item = (Address, &Slot<Arc<[u8]>>)> {
        let records = self
            .consumer_records
            .iter()
            .take_while(|_| self.kind() == Some(GroupKind::Share));
        records.filter_map(|(key, slot)| Some((partition_of(key)?, slot)))
    }

    /// The committed states of the partitions in which the group has started, without their runs.
    pub(crate) fn share_states(
        &self,
        topics: &Topics,
    ) -> impl Iterator<Item = (Address, DeliveryState)> + use<'_> {
        let removed = self.removed();
        let stored = self.state_slots().filter_map(move |(partition, slot)| {
            let state = DeliveryState {
                runs: Vec::new(),
                removed: removed.get(&partition).copied().unwrap_or(0),
                ..DeliveryState::decode(slot.durable()?).ok()?
            };
            (state.start >= 0).then_some((partition, state))
        });
        let later = self.later_partitions(topics).into_iter();
        stored.chain(later.map(|partition| (partition, DeliveryState::default())))
    }

    /// Removes the states of unknown topics that were last saved before `before_ms`. Others never expire.
    /// Returns whether the group had started nowhere, and awaits no topic.
    pub(crate) fn expire_states(
        &self,
        topics: &Topics,
        before_ms: Timestamp,
        batch: &mut Records,
    ) -> bool {
        let (mut has_started, mut expired) = (false, BTreeSet::new());
        for (partition, slot) in self.state_slots() {
            let state = slot.latest().and_then(|it| DeliveryState::decode(it).ok());
            has_started |= state.as_ref().is_none_or(|it| it.start >= 0);
            if !topics.names.contains_key(&partition.0)
                && state.is_some_and(|it| it.saved_ms < before_ms)
            {
                batch.consumer(&self.id, &key_of(DELIVERY, &self.id, partition), None);
                expired.insert(partition);
                // The next sweep removes the rest of the group.
                has_started = true;
            }
        }
        if !expired.is_empty() {
            self.forget_removed(batch, |it| expired.contains(&it));
        }

        let awaits_topic = self.expire_names(topics, before_ms, batch);
        !has_started && !awaits_topic
    }

    pub(super) fn has_state(&self, partition: Address) -> bool {
        self.latest_state(partition) != Ok(None)
    }

    pub(super) fn latest_state(
        &self,
        partition: Address,
    ) -> Result<Option<DeliveryState>, ErrorCode> {
        let key = key_of(DELIVERY, &self.id, partition);
        let bytes = self.consumer_records.get(&key[..]).and_then(Slot::latest);
        bytes
            .map(|it| DeliveryState::decode(it))
            .transpose()
            .map_err(|_| INCOMPLETE)
    }

    pub(super) fn check_room(&self, turn: &Turn<'_>, added: usize) -> Result<(), ErrorCode> {
        let members = self.consumers().map_or(0, |it| it.member_count());
        let states = self.consumer_records.len().saturating_sub(3 * members) + added;
        if added > 0 && states * (STATE_BYTES + self.id.len()) > turn.group_bytes_max {
            return Err(ErrorCode::PolicyViolation);
        }
        Ok(())
    }

    pub(super) fn put_state(
        &self,
        batch: &mut Records,
        partition: Address,
        state: &mut DeliveryState,
    ) {
        state.saved_ms = batch.timestamp();
        let key = key_of(DELIVERY, &self.id, partition);
        batch.consumer(&self.id, &key, Some(&state.encode()));
    }

    /// The state with which a partition that has none begins. Adds those that have to precede it.
    fn begin_state(
        &self,
        turn: &Turn<'_>,
        partition: Address,
        batch: &mut Records,
    ) -> Result<DeliveryState, ErrorCode> {
        let (topic, number) = partition;
        match self.first_state(turn.topics, partition) {
            FirstState::Original { .. } if self.state() == GroupState::Empty => {
                Err(ErrorCode::GroupIdNotFound)
            }
            FirstState::Original { last } => {
                self.check_room(turn, 1 + usize::from(last.is_some()))?;
                if let Some(last) = last {
                    self.put_state(batch, (topic, last), &mut DeliveryState::undecided());
                }
                let inherited = self.inherited(turn.topics, topic);
                Ok(DeliveryState {
                    unfinished: inherited.map_or(0, |it| it.saved_ms.clamp(0, OFFSET_MAX)),
                    ..DeliveryState::undecided()
                })
            }
            FirstState::Later { from } => {
                let before = from..number;
                self.check_room(turn, before.len() + 1)?;
                for earlier in before.clone().take(NEW_STATES_MAX) {
                    self.put_state(batch, (topic, earlier), &mut DeliveryState::default());
                }
                // The leader repeats its call, which then adds the next ones.
                if before.len() > NEW_STATES_MAX {
                    return Err(ErrorCode::CoordinatorLoadInProgress);
                }
                Ok(DeliveryState::default())
            }
        }
    }

    fn perform(
        &mut self,
        turn: &mut Turn<'_>,
        command: ShareCommand,
        batch: &mut Records,
    ) -> Result<ShareStates, ErrorCode> {
        let is_new = self.is_unknown() && matches!(command, ShareCommand::Reset(..));
        if self.kind() != Some(GroupKind::Share) && !is_new {
            return Err(ErrorCode::GroupIdNotFound);
        }
        let named = match &command {
            ShareCommand::Load { partition, .. } => vec![partition.0],
            ShareCommand::Reset(offsets, _) => offsets.keys().map(|(topic, _)| *topic).collect(),
            ShareCommand::Save(..)
            | ShareCommand::Permit(_)
            | ShareCommand::Describe
            | ShareCommand::Delete(_) => Vec::new(),
        };
        // The caller repeats its call.
        if !named.is_empty() && self.inherit(turn, named, batch) {
            return Err(ErrorCode::CoordinatorLoadInProgress);
        }

        let is_empty = self.state() == GroupState::Empty;
        let mut states = ShareStates::new();
        match command {
            ShareCommand::Load {
                partition,
                leader_epoch,
                lease,
            } => {
                let mut state = match self.latest_state(partition)? {
                    Some(known) => known,
                    None => self.begin_state(turn, partition, batch)?,
                };
                if leader_epoch < state.leader_epoch {
                    return Err(ErrorCode::FencedStateEpoch);
                }
                if (state.lease, state.leader_epoch) != (lease, leader_epoch) {
                    state.state_epoch = turn.ids.next_u64() as i64;
                    state.lease = lease;
                    state.leader_epoch = leader_epoch;
                    state.in_flight = 0;
                    self.put_state(batch, partition, &mut state);
                }
                states.insert(partition, state);
            }
            ShareCommand::Save(partition, state) => self.save_state(partition, state, batch)?,
            ShareCommand::Permit(request) => {
                let group = self.share_group().expect("its kind was checked");
                let duration_ms = request.duration_ms.max(0) as u64;
                if !group.grant_permit(turn.now, &request.member, request.session, duration_ms) {
                    return Err(ErrorCode::PolicyViolation);
                }
            }
            ShareCommand::Describe => states.extend(self.share_states(turn.topics)),
            ShareCommand::Reset(..) | ShareCommand::Delete(_) if !is_empty => {
                return Err(ErrorCode::NonEmptyGroup);
            }
            ShareCommand::Reset(offsets, origin) => {
                self.reset_states(turn, offsets, origin, batch)?
            }
            ShareCommand::Delete(ids) => states = self.delete_states(turn.topics, &ids, batch),
        }
        Ok(states)
    }

    fn save_state(
        &self,
        partition: Address,
        mut state: DeliveryState,
        batch: &mut Records,
    ) -> Result<(), ErrorCode> {
        let known = self
            .latest_state(partition)?
            .filter(|it| it.state_epoch == state.state_epoch || mutant("Q05"));
        let known = known.ok_or(ErrorCode::FencedStateEpoch)?;
        if state.sequence <= known.sequence && !mutant("Q06") {
            return Ok(());
        }

        // Retention moves a group that has never had a worker here, and a mirror has to go on copying it.
        let is_only_removal = !known.is_local()
            && self.state() == GroupState::Empty
            && state.runs.is_empty()
            && state.removed > 0
            && state.end - known.end <= state.removed;
        if is_only_removal {
            if state.end < known.end {
                return Ok(());
            }
            state.sequence = 0;
        }
        (state.lease, state.leader_epoch) = (known.lease, known.leader_epoch);
        self.put_state(batch, partition, &mut state);
        self.count_removed(batch, partition, &state);
        Ok(())
    }

    /// Returns the topics that had a state, or were about to get one.
    fn delete_states(
        &self,
        topics: &Topics,
        ids: &BTreeSet<TopicId>,
        batch: &mut Records,
    ) -> ShareStates {
        for name in ids.iter().filter_map(|it| topics.names.get(it)) {
            self.forget_name(batch, name);
        }

        let mut started = &self.appeared_topics(topics) & ids;
        let stored = (self.consumer_records.iter()).filter(|(_, slot)| slot.latest().is_some());
        let keys = Vec::from_iter(stored.map(|(key, _)| key));
        // Parsing every key would take a third of the turn.
        for of_topic in keys.chunk_by(|left, right| without_number(left) == without_number(right)) {
            if let Some((topic, _)) = partition_of(of_topic[0])
                && ids.contains(&topic)
            {
                started.insert(topic);
                for key in of_topic {
                    batch.consumer(&self.id, key, None);
                }
            }
        }
        self.forget_removed(batch, |(topic, _)| ids.contains(&topic));

        let entry = |topic| ((topic, 0), DeliveryState::default());
        started.into_iter().map(entry).collect()
    }

    fn reset_states(
        &mut self,
        turn: &mut Turn<'_>,
        mut offsets: BTreeMap<Address, i64>,
        origin: Origin,
        batch: &mut Records,
    ) -> Result<(), ErrorCode> {
        if origin == Origin::Copied && !mutant("X32") {
            offsets
                .retain(|at, _| !matches!(self.latest_state(*at), Ok(Some(it)) if it.is_local()));
        }
        let named = BTreeSet::from_iter(offsets.keys().copied());
        self.add_unnamed(turn.topics, &mut offsets);
        let known = Vec::from_iter(offsets.keys().map(|it| self.latest_state(*it)));
        let added = known.iter().filter(|it| **it == Ok(None)).count();
        self.check_room(turn, added)?;

        if self.kind().is_none() {
            self.found(turn, GroupKind::Share);
        }
        let ids = BTreeSet::from_iter(offsets.keys().map(|(topic, _)| *topic));
        let names = ids.iter().filter_map(|it| turn.topics.names.get(it));
        self.remember(turn, names.map(|it| &**it).collect(), (&ids, added), batch);

        self.forget_removed(batch, |it| offsets.contains_key(&it));
        for ((partition, offset), known) in offsets.into_iter().zip(known) {
            let leader_epoch = known.ok().flatten().map_or(0, |it| it.leader_epoch);
            let start = offset.clamp(-1, OFFSET_MAX);
            let mut state = DeliveryState {
                state_epoch: turn.ids.next_u64() as i64,
                leader_epoch,
                sequence: i64::from(origin == Origin::Local && named.contains(&partition)),
                start,
                end: start,
                ..DeliveryState::default()
            };
            self.put_state(batch, partition, &mut state);
        }
        Ok(())
    }

    /// Adds offsets to a reset, so that the partitions which it does not name start where they would have.
    fn add_unnamed(&self, topics: &Topics, offsets: &mut BTreeMap<Address, i64>) {
        let highest = BTreeMap::from_iter(offsets.keys().copied());
        for (topic, number) in highest {
            let (unnamed, offset) = match self.first_state(topics, (topic, number)) {
                FirstState::Original { last: None } => continue,
                FirstState::Original { last: Some(last) } => (last..last + 1, -1),
                FirstState::Later { from } => (from..number, 0),
            };
            for other in unnamed {
                offsets.entry((topic, other)).or_insert(offset);
            }
        }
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
                    key_of(DELIVERY, id, *partition).into(),
                ))
                .then_some(INCOMPLETE)
                .filter(|_| !mutant("Q07")),
            ShareCommand::Reset(..) => lacks_room.then_some(ErrorCode::PolicyViolation),
            ShareCommand::Save(..)
            | ShareCommand::Permit(_)
            | ShareCommand::Describe
            | ShareCommand::Delete(_) => None,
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_has_the_stored_form_of_its_partition() {
        let topic = TopicId(0x0012_3456_789a_bcde_f000_0000_0000_00ff_u128.to_be_bytes());
        let key = key_of(DELIVERY, "jobs", (topic, 120));
        assert!(key.ends_with(b"jobs\0\x2400123456789abcdef0000000000000ff:120"));
        assert_eq!(partition_of(&key), Some((topic, 120)));
    }
}
