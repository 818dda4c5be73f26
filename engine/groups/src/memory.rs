//! The memory of groups, and what the coordinator rejects to stay within its limits.
//!
//! Committed offsets are never evicted. Near the limit the expiry runs every second, which removes empty
//! groups without offsets. The largest parties lose room for new groups first, so that existing ones keep
//! working, and then for additional members and offsets.
//!
//! A group is charged to the first party that joins it or commits for it on this coordinator. The log does
//! not record that party, so a loaded group has none until it is used.
//!
//! A follower holds no groups, but loads them when it takes over. New groups are therefore admitted as if
//! the node led all its partitions of `__consumer_offsets`.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;

use highwater_base::account::{Account, Charge, Need, Resource};
use highwater_base::allowance::{Allowance, NodeLimit};
use highwater_base::mutants::mutant;

use crate::classic::{Classic, GroupState};
use crate::coordinator::Coordinator;
use crate::group::{Group, Membership};
use crate::log_records::StoredOffset;
use crate::member::Member;
use crate::offsets_partition;
use crate::request::CommitRequest;
use crate::slot::Slot;
use highwater_base::coordinator::Phase;

/// The allocator's header and rounding, and the counts of an `Arc`.
pub(crate) const ALLOCATION_BYTES: usize = 32;
/// A member id that the coordinator makes from a typical client id.
const MEMBER_ID_BYTES: usize = 96;
/// A few partitions say little about the others, so their use is multiplied by at most this.
const RESERVE_FACTOR_MAX: usize = 5;
/// Without free memory, groups may still gain a few members, so that their consumers can restart.
pub(crate) const GROUP_BYTES_WHEN_FULL: usize = 4096;
/// So many unused groups with one stem, or a quarter of a partition, are a flood.
const FLOOD_GROUPS: usize = 256;
/// A party with fewer groups is never taken for the cause of a flood.
const FLOOD_EXEMPT_GROUPS: usize = 4;
/// A party is small below the limit divided by this.
const SMALL_SHARES: usize = 128;

/// The node's limits on groups.
#[derive(Clone, Debug)]
pub struct GroupLimits {
    /// Groups, including those that only store offsets.
    pub groups: NodeLimit,
    pub bytes: NodeLimit,
    /// Counts the partitions that the node leads.
    pub partitions: NodeLimit,
}

/// One core's use of the [`GroupLimits`].
#[derive(Debug)]
pub struct GroupMemory {
    pub groups: Allowance,
    pub bytes: Allowance,
    led_partitions: Allowance,
    /// The partitions of which the node has a replica.
    pub hosted_partitions: usize,
}

impl GroupMemory {
    pub(crate) fn new(limits: &GroupLimits) -> GroupMemory {
        GroupMemory {
            groups: Allowance::new(limits.groups.clone()),
            bytes: Allowance::new(limits.bytes.clone()),
            led_partitions: Allowance::new(limits.partitions.clone()),
            hosted_partitions: 0,
        }
    }

    /// The node's use, with a reserve for the partitions that it follows.
    #[must_use]
    pub fn bytes_with_reserve(&self) -> usize {
        self.with_reserve(self.bytes.used())
    }

    fn with_reserve(&self, bytes: usize) -> usize {
        let led = self.led_partitions.used().max(1);
        bytes * self.hosted_partitions.clamp(led, RESERVE_FACTOR_MAX * led) / led
    }

    /// Whether a group may gain members or offsets. One without a party is judged by `requester`.
    pub(crate) fn admits_growth(&self, group: &Group, requester: Option<&Requester>) -> bool {
        let owner = group.charges.as_ref().map(GroupCharges::account);
        match owner.or(requester.map(|it| &it.account)) {
            Some(account) => has_group_bytes(
                &self.bytes,
                account,
                Need::Growth,
                requester.map_or(0, |it| it.bytes),
            ),
            None => !self.bytes.is_full(),
        }
    }

    /// The size up to which the members of a group may grow, if its party lacks room.
    pub(crate) fn members_limit(
        &self,
        group: &Group,
        requester: Option<&Requester>,
    ) -> Option<usize> {
        if self.admits_growth(group, requester) {
            return None;
        }

        // A few more members in each of a large party's groups would take any amount.
        let held = group
            .charges
            .as_ref()
            .map_or(0, |it| it.account().held(Resource::GroupBytes));
        let is_large = held >= self.bytes.max() / SMALL_SHARES;
        let is_stopped = is_large && self.bytes.is_full() && group.state() != GroupState::Empty;
        Some(if is_stopped { 0 } else { GROUP_BYTES_WHEN_FULL })
    }

    fn has_bytes_for_group(&self, requester: &Requester) -> bool {
        let held =
            self.with_reserve(requester.account.held(Resource::GroupBytes)) + requester.bytes;
        is_admitted(
            &self.bytes,
            Need::New,
            held,
            self.bytes_with_reserve() + requester.bytes,
        )
    }

    /// Whether the node uses four fifths of a limit.
    #[must_use]
    pub fn is_short(&self) -> bool {
        self.bytes_with_reserve() > self.bytes.max() / 5 * 4
            || self.groups.used() > self.groups.max() / 5 * 4
    }
}

/// The party of a request, and about how much memory the request may add.
#[derive(Debug)]
pub(crate) struct Requester {
    pub account: Account,
    pub bytes: usize,
    /// See [`Coordinator::continues_flood`].
    pub continues_flood: bool,
}

/// Whether a party may add `bytes` to the memory of groups.
#[must_use]
pub fn has_group_bytes(all: &Allowance, account: &Account, need: Need, bytes: usize) -> bool {
    is_admitted(
        all,
        need,
        account.held(Resource::GroupBytes) + bytes,
        all.used() + bytes,
    )
}

/// Loaded partitions, restarting members and running queues can fill the limit whatever their parties hold.
/// So the smallest parties are admitted until the node exceeds it by an eighth.
fn is_admitted(all: &Allowance, need: Need, held: usize, used: usize) -> bool {
    let max = all.max();
    need.is_admitted(held, used, max)
        || held < max / SMALL_SHARES && all.used() < max.saturating_add(max / 8)
}

/// The text of an id before any number or UUID.
fn stem_of(id: &str) -> &str {
    let end = id.find(|it: char| it.is_ascii_digit()).unwrap_or(id.len());
    id[..end].trim_end_matches(|it: char| it.is_ascii_hexdigit())
}

/// What a party pays for one group, or for the pending offsets of one transaction.
#[derive(Debug)]
pub(crate) struct GroupCharges {
    pub groups: Charge,
    pub bytes: Charge,
}

impl GroupCharges {
    pub fn new(account: &Account, groups: usize) -> GroupCharges {
        GroupCharges {
            groups: account.charge(Resource::Groups, groups),
            bytes: account.charge(Resource::GroupBytes, 0),
        }
    }

    pub fn account(&self) -> &Account {
        self.bytes.account()
    }
}

/// The nodes of a B-tree with so many entries. A node has room for eleven and is at least half full.
pub(crate) fn tree_bytes<Entry>(len: usize) -> usize {
    let nodes = if len <= 11 { len.min(1) } else { len / 5 + 1 };
    nodes * (11 * size_of::<Entry>() + ALLOCATION_BYTES)
}

/// A B-tree keeps its root when its last entry is removed.
pub(crate) fn free_if_empty<K, V>(map: &mut BTreeMap<K, V>) {
    if map.is_empty() {
        map.clear();
    }
}

/// The offset of one partition; 0 for a vacant slot.
pub(crate) fn offset_bytes(slot: &Slot<StoredOffset>) -> usize {
    let metadata = slot.latest().map_or(0, |it| it.metadata.len());
    usize::from(!slot.is_vacant()) * (size_of_val(slot) + 32 + 3 * ALLOCATION_BYTES / 2 + metadata)
}

/// One record of a group of KIP-848, which is also held decoded; 0 for a vacant slot.
pub(crate) fn record_bytes(key: &[u8], slot: &Slot<Arc<[u8]>>) -> usize {
    let value = slot.latest().map_or(0, |it| it.len());
    usize::from(!slot.is_vacant()) * (key.len() + value + 2 * ALLOCATION_BYTES)
}

impl Classic {
    fn measure(&mut self) -> usize {
        free_if_empty(&mut self.members);
        free_if_empty(&mut self.instances);
        free_if_empty(&mut self.pending_joins);
        free_if_empty(&mut self.supported);
        if self.pending_syncs.is_empty() {
            self.pending_syncs = BTreeSet::new();
        }
        let named = |len: usize| tree_bytes::<(String, String)>(len) + len * MEMBER_ID_BYTES;
        let texts = [&self.protocol_type, &self.protocol, &self.leader];
        let texts = texts.into_iter().flatten();
        texts.map(|it| it.len() + ALLOCATION_BYTES).sum::<usize>()
            + tree_bytes::<(String, Member)>(self.members.len())
            + self.members.len() * 8 * ALLOCATION_BYTES
            + self.bytes
            + named(self.instances.len())
            + named(self.pending_joins.len())
            + named(self.pending_syncs.len())
            + named(self.supported.len())
    }
}

impl Group {
    /// Frees empty tables, and returns the heap bytes of the group, in constant time. Offsets and records
    /// of KIP-848 are counted where they change.
    pub(crate) fn measure(&mut self) -> usize {
        free_if_empty(&mut self.offsets);
        free_if_empty(&mut self.consumer_records);
        let texts = [self.id.len()].into_iter().chain(
            self.record
                .latest()
                .map(|it| it.capacity() + size_of::<Vec<u8>>() + ALLOCATION_BYTES),
        );
        // Its entries in the partition's tables and in the timers.
        let entries = 128 + 48 * self.offsets.len();
        size_of::<Group>()
            + entries
            + texts.map(|len| len + ALLOCATION_BYTES).sum::<usize>()
            + tree_bytes::<(Arc<str>, BTreeMap<i32, usize>)>(self.offsets.len())
            + self.offsets.len() * tree_bytes::<(i32, usize)>(1)
            + tree_bytes::<(Arc<[u8]>, Slot<Arc<[u8]>>)>(self.consumer_records.len())
            + match &mut self.membership {
                // Until they are durable, the assignments wait beside their record.
                Membership::Classic(it) if it.assigning.is_some() => {
                    it.measure() + self.record.latest().map_or(0, |record| record.len())
                }
                Membership::Classic(it) => it.measure(),
                Membership::Consumer(it, _) => it.measure(),
            }
    }

    /// Whether a commit stores more than it replaces.
    pub(crate) fn grows_by(&self, request: &CommitRequest) -> bool {
        /// Kafka Streams keeps a timestamp there, which has to be able to appear.
        const SMALL_METADATA_BYTES: usize = 64;
        request.offsets.iter().any(|(topic, offsets)| {
            offsets.iter().any(|new| {
                let slot = self
                    .offsets
                    .get(topic)
                    .and_then(|it| it.get(&new.partition));
                let old = slot.and_then(|it| it.latest());
                old.is_none_or(|old| {
                    new.metadata.len() > old.metadata.len().max(SMALL_METADATA_BYTES)
                })
            })
        })
    }
}

impl Coordinator {
    /// Reports this core's use to the node.
    pub(crate) fn count_memory(&mut self) {
        let (mut groups, mut bytes, mut led) = (0, 0, 0);
        for here in self.partitions.values() {
            groups += here.groups.len() + here.pending_offsets.new_groups();
            bytes += here.heap_bytes + here.pending_offsets.heap_bytes();
            led += usize::from(here.phase != Phase::Absent);
        }
        self.memory.groups.set(groups);
        self.memory.bytes.set(bytes);
        self.memory.led_partitions.set(led);
    }

    /// Whether a new group would take from the reserve, and is named like many that were loaded and never
    /// used again. Otherwise the party that has made those up would count as new after each restart.
    pub(crate) fn continues_flood(&self, id: &str, account: &Account) -> bool {
        let memory = &self.memory;
        let is_tight =
            memory.groups.is_tight() || memory.bytes_with_reserve() >= memory.bytes.tight_at();
        // Another party may happen to use such names.
        if !is_tight || account.held(Resource::Groups) < FLOOD_EXEMPT_GROUPS {
            return false;
        }
        let here = self
            .partitions
            .get(&offsets_partition(id, self.config.offsets_partitions));
        let Some(groups) = here.map(|it| &it.groups).filter(|it| !it.contains_key(id)) else {
            return false;
        };

        let stem = stem_of(id);
        let neighbours = groups.range::<str, _>((Bound::Included(stem), Bound::Unbounded));
        let unused = neighbours
            .take(2 * FLOOD_GROUPS)
            .filter(|(id, group)| group.charges.is_none() && stem_of(id) == stem);
        unused.count() > FLOOD_GROUPS.min(groups.len() / 4)
    }

    /// Whether there is no room for another group of the requester.
    pub(crate) fn is_full(&self) -> bool {
        let memory = &self.memory;
        if let Some(requester) = &self.requester {
            return requester.continues_flood
                || !requester
                    .account
                    .has_room_in(&memory.groups, Resource::Groups, Need::New)
                || !memory.has_bytes_for_group(requester) && !mutant("M06");
        }
        memory.groups.is_full()
            || memory.bytes_with_reserve() >= memory.bytes.tight_at() && !mutant("M06")
    }
}
