//! Counts the unfinished records of a partition that retention or a deletion has removed.
//!
//! The count has a record of its own, which earlier releases skip. It is written in the batch of the state
//! that has passed those records.

use std::collections::BTreeMap;
use std::sync::Arc;

use highwater_wire::error::DecodeError;
use highwater_wire::stored;
use highwater_wire::writer::Fixed;

use crate::DeliveryState;
use crate::consumer::records::REMOVALS;
use crate::group::Group;
use crate::partition::Records;
use crate::share::keeping::{Address, address_in, key_of};
use crate::share::state::OFFSET_MAX;
use crate::slot::Slot;

/// The stored count of one partition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Removals {
    /// Since the last reset.
    total: i64,
    /// The last state epoch that has added to the total, and what it has added.
    state_epoch: i64,
    in_epoch: i64,
}

impl Removals {
    fn encode(self) -> Vec<u8> {
        let mut bytes = vec![0, 0];
        for number in [self.total, self.state_epoch, self.in_epoch] {
            number.put(&mut bytes);
        }
        bytes
    }

    pub fn decode(bytes: &[u8]) -> Result<Removals, DecodeError> {
        let reader = &mut stored::of_version(bytes, 0)?;
        Ok(Removals {
            total: reader.fixed::<i64>("total")?.clamp(0, OFFSET_MAX),
            state_epoch: reader.fixed("state epoch")?,
            in_epoch: reader.fixed::<i64>("in epoch")?.clamp(0, OFFSET_MAX),
        })
    }
}

impl Group {
    /// Few partitions have a count, so their readers walk the counts rather than the partitions.
    fn removal_slots(&self) -> impl Iterator<Item = (Address, &Slot<Arc<[u8]>>)> {
        let counts = self.share_records(REMOVALS);
        counts.filter_map(|(key, slot)| Some((address_in(key, REMOVALS)?, slot)))
    }

    /// The committed totals of the partitions that have one.
    pub(super) fn removed(&self) -> BTreeMap<Address, i64> {
        let totals = self.removal_slots().filter_map(|(partition, slot)| {
            Some((partition, Removals::decode(slot.durable()?).ok()?.total))
        });
        totals.collect()
    }

    /// Adds what a leader's save reports beyond its earlier ones.
    pub(super) fn count_removed(
        &self,
        batch: &mut Records,
        partition: Address,
        saved: &DeliveryState,
    ) {
        if saved.removed <= 0 {
            return;
        }
        let key = key_of(REMOVALS, &self.id, partition);
        let stored = self.consumer_records.get(&key[..]).and_then(Slot::latest);
        let known = stored
            .and_then(|it| Removals::decode(it).ok())
            .unwrap_or_default();

        let is_same_epoch = known.state_epoch == saved.state_epoch;
        let counted = if is_same_epoch { known.in_epoch } else { 0 };
        if saved.removed > counted {
            let removals = Removals {
                total: known.total.saturating_add(saved.removed - counted),
                state_epoch: saved.state_epoch,
                in_epoch: saved.removed,
            };
            batch.consumer(&self.id, &key, Some(&removals.encode()));
        }
    }

    pub(super) fn forget_removed(&self, batch: &mut Records, is_chosen: impl Fn(Address) -> bool) {
        for (partition, slot) in self.removal_slots() {
            if is_chosen(partition) && slot.latest().is_some() {
                batch.consumer(&self.id, &key_of(REMOVALS, &self.id, partition), None);
            }
        }
    }
}
