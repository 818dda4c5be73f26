//! The core slot of a partition selects its core on every node, whatever the node's number of cores.
//!
//! | slot | core | data lanes between nodes of `a` and `b` cores |
//! |---|---|---|
//! | modulo: bit 31 is clear | the slot modulo the number of cores | the least common multiple |
//! | range: bit 31 is set | the cores divide the other 31 bits into equal ranges | fewer than `a + b` |
//!
//! New partitions of a cluster get range slots. Modulo slots come from older data and from standalone
//! nodes. A partition keeps its slot, so no open log moves to another core.

use highwater_base::CoreId;

/// The number of range slots, and the first of them.
pub(crate) const POSITIONS: u64 = 1 << 31;

/// The range slot at a position, which wraps around at [`POSITIONS`].
pub(crate) fn range_slot(position: u64) -> u32 {
    (POSITIONS + position % POSITIONS) as u32
}

pub(crate) fn is_modulo(slot: u32) -> bool {
    u64::from(slot) < POSITIONS
}

/// The core that owns a slot on a node with `cores` cores, at least one.
#[inline]
#[must_use]
pub fn core_of_slot(slot: u32, cores: usize) -> CoreId {
    let (slot, cores) = (u64::from(slot), cores as u64);
    CoreId(match slot.checked_sub(POSITIONS) {
        Some(position) => position * cores / POSITIONS,
        None => slot % cores,
    } as u16)
}

/// The kinds of slots that the partitions of a cluster have or may get.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum SlotKinds {
    /// Some partitions have modulo slots.
    #[default]
    Both,
    Range,
}

impl SlotKinds {
    /// The cores of a node with `other_cores` that can share a partition with `core` of `cores`.
    pub fn partners(
        self,
        core: CoreId,
        cores: u16,
        other_cores: u16,
    ) -> impl Iterator<Item = CoreId> {
        let divisor = u32::from(greatest_common_divisor(cores, other_cores));
        let [core, mine, theirs] = [core.0, cores, other_cores].map(u32::from);
        (0..other_cores).map(CoreId).filter(move |other| {
            let other = u32::from(other.0);
            let by_modulo = core % divisor == other % divisor;
            let by_range = core * theirs < (other + 1) * mine && other * mine < (core + 1) * theirs;
            match self {
                SlotKinds::Both => by_modulo || by_range,
                SlotKinds::Range => by_range,
            }
        })
    }

    /// An upper limit on the number of [`SlotKinds::partners`] of any one core.
    #[must_use]
    pub fn partners_max(self, cores: u16, other_cores: u16) -> usize {
        let divisor = greatest_common_divisor(cores, other_cores);
        let by_modulo = other_cores / divisor;
        let by_range = other_cores.saturating_sub(divisor).div_ceil(cores) + 1;
        usize::from(match self {
            SlotKinds::Both if cores != other_cores => {
                other_cores.min(by_modulo.saturating_add(by_range))
            }
            SlotKinds::Both | SlotKinds::Range => by_range,
        })
    }
}

fn greatest_common_divisor(one: u16, other: u16) -> u16 {
    let (mut larger, mut smaller) = (one.max(1), other.max(1));
    while smaller > 0 {
        (larger, smaller) = (smaller, larger % smaller);
    }
    larger
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn sizes() -> impl Iterator<Item = (u16, u16)> {
        const CORES: [u16; 12] = [1, 2, 3, 4, 8, 12, 16, 23, 24, 62, 64, 128];
        CORES
            .into_iter()
            .flat_map(|one| CORES.map(|other| (one, other)))
    }

    fn lanes(kinds: SlotKinds, one: u16, other: u16) -> BTreeSet<[CoreId; 2]> {
        let of_core = |core| {
            assert!(kinds.partners(core, one, other).count() <= kinds.partners_max(one, other));
            kinds
                .partners(core, one, other)
                .map(move |partner| [core, partner])
        };
        (0..one).map(CoreId).flat_map(of_core).collect()
    }

    #[test]
    fn two_nodes_need_fewer_data_lanes_than_they_have_cores() {
        for (one, other) in sizes() {
            let lanes = lanes(SlotKinds::Range, one, other).len();
            assert!(
                lanes < usize::from(one + other),
                "{one} and {other}: {lanes}"
            );
        }
    }

    #[test]
    fn partners_are_exactly_the_cores_that_share_a_slot() {
        for (one, other) in sizes() {
            let owners = |slot| [one, other].map(|cores| core_of_slot(slot, cores.into()));
            let starts =
                |cores: u64| (1..=cores).map(move |core| (core * POSITIONS).div_ceil(cores));
            let edges = starts(one.into())
                .chain(starts(other.into()))
                .flat_map(|it| [it - 1, it]);
            let by_range = BTreeSet::from_iter(edges.map(range_slot).map(owners));
            let by_modulo = BTreeSet::from_iter((0..u32::from(one * other)).map(owners));
            assert_eq!(lanes(SlotKinds::Range, one, other), by_range);
            assert_eq!(lanes(SlotKinds::Both, one, other), &by_range | &by_modulo);
        }
    }
}
