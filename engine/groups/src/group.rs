//! One group. It keeps its id, its offsets and its records whichever protocol its members speak.

use std::collections::BTreeMap;
use std::sync::Arc;

use highwater_base::{ErrorCode, Timestamp};

use crate::classic::{Classic, GroupState};
use crate::consumer::ConsumerGroup;
use crate::consumer::kind::GroupKind;
use crate::consumer::topics::Topics;
use crate::log_records::{StoredGroup, StoredOffset};
use crate::memory::GroupCharges;
use crate::request::CommitRequest;
use crate::share::rounds::Upkeep;
use crate::slot::Slot;

/// Offsets of a group, by topic and partition. Boxed, because most groups have few: a node of the map
/// has room for eleven, and the node is what a group costs.
pub(crate) type Offsets = BTreeMap<Arc<str>, BTreeMap<i32, Box<Slot<StoredOffset>>>>;

/// The members of a group, by protocol.
#[derive(Debug)]
#[expect(clippy::large_enum_variant, reason = "most groups are classic")]
pub(crate) enum Membership {
    Classic(Classic),
    /// KIP-848, with a time that is never later than the earliest deadline inside.
    Consumer(Box<ConsumerGroup>, u64),
}

#[derive(Debug)]
pub(crate) struct Group {
    pub id: Arc<str>,
    pub membership: Membership,
    pub offsets: Offsets,
    /// The record of the classic protocol, and those of KIP-848 by their encoded keys.
    pub record: Slot<Arc<Vec<u8>>>,
    pub consumer_records: BTreeMap<Arc<[u8]>, Slot<Arc<[u8]>>>,
    /// What the coordinator's timers hold for this group.
    pub armed_ns: Option<u64>,
    /// What [`Group::measure`] last added to the bytes of its partition.
    pub counted_bytes: usize,
    /// The memory of its offsets and of its records of KIP-848.
    pub slot_bytes: usize,
    pub charges: Option<GroupCharges>,
}

impl Group {
    pub(crate) fn new(id: Arc<str>) -> Group {
        Group {
            membership: Membership::Classic(Classic::new(Arc::clone(&id))),
            id,
            offsets: BTreeMap::new(),
            record: Slot::default(),
            consumer_records: BTreeMap::new(),
            armed_ns: None,
            counted_bytes: 0,
            slot_bytes: 0,
            charges: None,
        }
    }

    pub(crate) fn classic(&self) -> Option<&Classic> {
        match &self.membership {
            Membership::Classic(it) => Some(it),
            Membership::Consumer(..) => None,
        }
    }

    pub(crate) fn classic_mut(&mut self) -> Option<&mut Classic> {
        match &mut self.membership {
            Membership::Classic(it) => Some(it),
            Membership::Consumer(..) => None,
        }
    }

    pub(crate) fn consumers(&self) -> Option<&ConsumerGroup> {
        match &self.membership {
            Membership::Classic(_) => None,
            Membership::Consumer(it, _) => Some(it),
        }
    }

    pub(crate) fn share_group(&mut self) -> Option<&mut ConsumerGroup> {
        match &mut self.membership {
            Membership::Consumer(it, _) if it.kind == GroupKind::Share => Some(it),
            Membership::Classic(_) | Membership::Consumer(..) => None,
        }
    }

    pub(crate) fn upkeep(&mut self) -> Option<&mut Upkeep> {
        self.share_group().map(|it| &mut it.upkeep)
    }

    /// `None` for a classic group.
    pub(crate) fn kind(&self) -> Option<GroupKind> {
        self.consumers().map(|it| it.kind)
    }

    pub(crate) fn type_name(&self) -> &'static str {
        self.kind().map_or("classic", GroupKind::name)
    }

    pub(crate) fn wake_ns(&self) -> u64 {
        match &self.membership {
            Membership::Classic(it) => it.wake_ns,
            Membership::Consumer(_, wake_ns) => *wake_ns,
        }
    }

    pub(crate) fn generation(&self) -> i32 {
        match &self.membership {
            Membership::Classic(it) => it.generation,
            Membership::Consumer(it, _) => it.epoch,
        }
    }

    pub(crate) fn state_timestamp(&self) -> Timestamp {
        match &self.membership {
            Membership::Classic(it) => it.state_timestamp,
            Membership::Consumer(it, _) => it.changed_ms,
        }
    }

    pub(crate) fn protocol_type(&self) -> Option<&str> {
        match &self.membership {
            Membership::Classic(it) => it.protocol_type.as_deref(),
            Membership::Consumer(it, _) => Some(it.kind.name()),
        }
    }

    /// A group of KIP-848 counts as stable while it has members.
    pub(crate) fn state(&self) -> GroupState {
        match &self.membership {
            Membership::Classic(it) => it.state,
            Membership::Consumer(it, _) if it.member_count() == 0 => GroupState::Empty,
            Membership::Consumer(..) => GroupState::Stable,
        }
    }

    pub(crate) fn classic_members(
        &self,
    ) -> impl Iterator<Item = (&String, &crate::member::Member)> {
        self.classic().into_iter().flat_map(|it| &it.members)
    }

    /// Whether the sender may commit these offsets.
    pub(crate) fn validate_commit(
        &self,
        request: &CommitRequest,
        topics: &Topics,
    ) -> Result<(), ErrorCode> {
        match &self.membership {
            Membership::Classic(it) => it.validate_commit(&request.identity),
            Membership::Consumer(it, _) => it.validate_commit(request, topics),
        }
    }

    /// Replaces the members, of either protocol.
    pub(crate) fn become_classic(&mut self, stored: Option<StoredGroup>) -> &mut Classic {
        let mut classic = Classic::new(Arc::clone(&self.id));
        stored.into_iter().for_each(|it| classic.load(it));
        self.membership = Membership::Classic(classic);
        self.classic_mut().expect("it was just set")
    }

    /// Takes over the state in a record of the log; offsets stay. `None` is a tombstone.
    pub(crate) fn restore(&mut self, stored: Option<StoredGroup>, value: Option<&[u8]>) {
        self.record = Slot::loaded(value.map(|it| Arc::new(it.to_vec())));
        self.become_classic(stored);
    }

    /// Whether clients see no such group: nobody is or may become a member, and nothing is or will
    /// be in the log.
    pub(crate) fn is_unknown(&self) -> bool {
        let mut offsets = self.offsets.values().flat_map(BTreeMap::values);
        self.is_idle() && self.record.latest().is_none() && !offsets.any(|o| o.latest().is_some())
    }

    /// Whether nothing of it is left, not even a write under way.
    pub(crate) fn is_gone(&self) -> bool {
        self.is_idle()
            && self.record.is_vacant()
            && self.consumer_records.is_empty()
            && self.offsets.is_empty()
    }

    fn is_idle(&self) -> bool {
        self.classic()
            .is_some_and(|it| it.state == GroupState::Empty && it.pending_joins.is_empty())
    }
}
