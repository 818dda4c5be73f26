//! Removes ids without a transaction: those that expire, and the longest idle ones near the node's limits.
//!
//! An evicted id fails its producer. So while a few parties hold most of the memory, only theirs go.

use std::collections::BTreeMap;
use std::sync::Arc;

use highwater_base::account::{Account, Need, Resource};
use highwater_base::allowance::{Allowance, NodeLimit};
use highwater_base::mutants::mutant;
use highwater_base::{ErrorCode, Now, Timestamp};

use super::{Coordinator, Totals};
use crate::ids::{Owner, PARTITION_BYTES};
use crate::partition::IDS_PER_STEP;
use crate::request::Action;
use highwater_base::coordinator::Phase;

/// Between two sweeps: normally, while other cores may need room, and while ids are left to remove.
const SWEEP_MS: u64 = 10_000;
const SWEEP_CROWDED_MS: u64 = 100;
const SWEEP_AGAIN_MS: u64 = 2;
const WARNING_INTERVAL_MS: u64 = 60_000;
/// A party is large from the memory of a core's ids divided by this.
const LARGE_SHARES: usize = 64;
/// A core evicts nothing for others while it has less than the memory of all cores divided by this.
const SMALL_CORE_SHARES: usize = 256;

/// The node's limits on transactional ids.
#[derive(Clone, Debug)]
pub struct Limits {
    pub ids: NodeLimit,
    pub bytes: NodeLimit,
}

/// This core's use of the [`Limits`].
#[derive(Debug)]
pub(super) struct Usage {
    ids: Allowance,
    bytes: Allowance,
    swept: Now,
    has_more_to_remove: bool,
}

impl Usage {
    pub fn new(limits: Limits) -> Usage {
        Usage {
            ids: Allowance::new(limits.ids),
            bytes: Allowance::new(limits.bytes),
            swept: Now {
                monotonic_ns: 0,
                wall_ms: 0,
            },
            has_more_to_remove: false,
        }
    }

    fn admits_id(&self, account: Option<&Account>) -> bool {
        let Some(account) = account else {
            return !self.ids.is_full() && !self.bytes.is_tight();
        };
        account.has_room_in(&self.ids, Resource::TransactionalIds, Need::New)
            && account.has_room_in(&self.bytes, Resource::TransactionalIdBytes, Need::New)
    }

    fn admits_partitions(&self, account: Option<&Account>, count: usize) -> bool {
        let Some(account) = account else {
            return !self.bytes.is_full();
        };
        let added = count * PARTITION_BYTES;
        let held = account.held(Resource::TransactionalIdBytes);
        Need::Growth.is_admitted(held + added, self.bytes.used() + added, self.bytes.max())
    }

    fn sweep_at_ns(&self) -> u64 {
        self.swept.plus_ms(if self.has_more_to_remove {
            SWEEP_AGAIN_MS
        } else if self.ids.is_above_even_share() || self.bytes.is_above_even_share() {
            SWEEP_CROWDED_MS
        } else {
            SWEEP_MS
        })
    }
}

impl Coordinator {
    /// Transactional ids in memory.
    #[must_use]
    pub fn id_count(&self) -> usize {
        self.usage.ids.own()
    }

    /// The heap memory of the ids and their transactions.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.usage.bytes.own()
    }

    /// The node's use of its limits on ids and on bytes, in this order.
    #[must_use]
    pub fn allowances(&self) -> [&Allowance; 2] {
        [&self.usage.ids, &self.usage.bytes]
    }

    /// The totals for a warning, at most once a minute, if the limits have caused evictions or rejections.
    pub fn take_warning(&mut self, now: Now) -> Option<Totals> {
        let count = |totals: Totals| totals.evicted + totals.rejected;
        let is_due = self.warned.map_or(count(self.totals) > 0, |(at, totals)| {
            count(self.totals) > count(totals) && now.reached(at.plus_ms(WARNING_INTERVAL_MS))
        });
        is_due.then(|| self.warned.insert((now, self.totals)).1)
    }

    /// Follows each change to the entries of a partition.
    pub(super) fn count_usage(&mut self) {
        let (mut ids, mut bytes) = (0, 0);
        for partition in self.partitions.values() {
            ids += partition.entries.len();
            bytes += partition.entries.bytes();
        }
        self.usage.ids.set(ids);
        self.usage.bytes.set(bytes);
        self.sweep_at_ns = self.usage.sweep_at_ns();
    }

    /// Evicts other ids if the action needs their room. Running producers may use more than new ones.
    pub(super) fn make_room(
        &mut self,
        id: &str,
        action: &Action,
        account: Option<&Account>,
    ) -> Result<(), ErrorCode> {
        let entry = self
            .partitions
            .get(&self.index_of(id))
            .and_then(|it| it.entries.get(id));
        let lacks_room = match (entry, action) {
            (None, Action::Init { .. }) => {
                self.evict(IDS_PER_STEP, None) == 0 && !self.usage.admits_id(account)
            }
            (Some(entry), Action::Add { partitions, .. }) => {
                let count = entry.record.count_missing(partitions);
                count > 0
                    && !self.usage.admits_partitions(entry.account.as_ref(), count)
                    && self.evict(IDS_PER_STEP, Some(id)) == 0
            }
            _ => false,
        };
        if lacks_room {
            self.totals.rejected += 1;
            return Err(ErrorCode::PolicyViolation);
        }
        Ok(())
    }

    /// Evicts this core's excess, but at most `count_max` ids. Returns how many.
    pub(super) fn evict(&mut self, count_max: usize, spared: Option<&str>) -> usize {
        // Rounding leaves a tiny limit without an excess.
        let ids_excess = self.usage.ids.excess().max(self.usage.ids.is_full().into());
        let ids_kept = self.id_count().saturating_sub(ids_excess);
        let bytes_kept = self.bytes() - self.usage.bytes.excess();
        let has_excess =
            |this: &Coordinator| this.id_count() > ids_kept || this.bytes() > bytes_kept;
        if !has_excess(self) {
            return 0;
        }

        let parties = self.yielding_parties();
        let mut count = 0;
        while count < count_max
            && has_excess(self)
            && self.remove_longest_idle(parties.as_deref(), |_, _, id| Some(id) != spared)
        {
            count += 1;
        }
        self.totals.evicted += count as u64;
        count
    }

    /// The parties whose ids are evicted, or `None` for all.
    fn yielding_parties(&self) -> Option<Vec<Owner>> {
        let mut by_party = BTreeMap::<&Owner, usize>::new();
        for (party, owned) in self
            .partitions
            .values()
            .flat_map(|it| it.entries.by_party())
        {
            *by_party.entry(party).or_default() += owned.bytes;
        }

        // The largest party may have a few wide transactions, all of them on other cores.
        let is_small_core = self.bytes() < self.usage.bytes.used() / SMALL_CORE_SHARES;
        by_party.retain(|_, bytes| *bytes >= self.bytes() / LARGE_SHARES);
        if by_party.values().sum::<usize>() < self.bytes() / 2 || mutant("M13") {
            return None;
        }

        let largest = *by_party.values().max()?;
        by_party.retain(|_, bytes| *bytes >= largest / 2 && !is_small_core);
        Some(by_party.into_keys().cloned().collect())
    }

    pub(super) fn sweep(&mut self, now: Now) {
        let expired_ms = now.wall_ms.saturating_sub(self.config.id_expiration_ms);
        let mut count = 0;
        while count < IDS_PER_STEP
            && self.remove_longest_idle(None, |phase, since_ms, _| {
                phase == Phase::Active && since_ms <= expired_ms
            })
        {
            count += 1;
        }
        count += self.evict(IDS_PER_STEP - count, None);
        self.usage.swept = now;
        self.usage.has_more_to_remove = count == IDS_PER_STEP;
        self.sweep_at_ns = self.usage.sweep_at_ns();
    }

    /// Considers the two longest idle ids of each partition, since one may be spared. False if none may go.
    fn remove_longest_idle(
        &mut self,
        parties: Option<&[Owner]>,
        may_go: impl Fn(Phase, Timestamp, &str) -> bool,
    ) -> bool {
        let candidates = self.partitions.values().filter_map(|partition| {
            let ids = &partition.entries;
            let of_parties = parties
                .into_iter()
                .flatten()
                .filter_map(|party| Some(&ids.by_party().get(party)?.idle));
            let lists = of_parties.chain(parties.is_none().then(|| ids.idle()));

            let oldest = lists.flat_map(|idle| idle.iter().take(2));
            let (since_ms, id) = oldest
                .filter(|(since_ms, id)| may_go(partition.phase, *since_ms, id))
                .min()?;
            Some((*since_ms, partition.index, id))
        });
        let Some((_, index, id)) = candidates.min() else {
            return false;
        };
        let id = Arc::clone(id);
        let partition = self.partition_mut(index);
        partition.entries.remove(&id);
        if partition.phase != Phase::Active {
            partition.needs_rewrite = true;
        } else if !mutant("T38") {
            partition.write(&id);
        }
        self.count_usage();
        true
    }
}
