//! The first 16 bytes of a value: when its record was due, and who has sent it.

pub const STAMP_BYTES: usize = 16;

/// The widths of the fields, from the first bit on. The due moment has the other 48.
pub const MARK_BITS: u32 = 22;
const PRODUCER_BITS: u32 = 17;
const SEQUENCE_BITS: u32 = 41;
/// In this unit, the due moment lasts for 52 days.
const TICK_NS: u64 = 16;

/// The default is the stamp of no run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Stamp {
    /// From the start of the run, so that it means the same on every host.
    pub due_ns: u64,
    /// Tells a run's records from all others. It is never 0.
    pub mark: u32,
    /// Among all producers of the run.
    pub producer: u32,
    /// Counts that producer's records in one partition, from 0.
    pub sequence: u64,
}

impl Stamp {
    pub fn bytes(self) -> [u8; STAMP_BYTES] {
        let mut bits = u128::from(self.due_ns / TICK_NS);
        bits = bits << MARK_BITS | u128::from(self.mark);
        bits = bits << PRODUCER_BITS | u128::from(self.producer);
        (bits << SEQUENCE_BITS | u128::from(self.sequence)).to_be_bytes()
    }

    /// `None` for a value that is too short.
    pub fn of(value: &[u8]) -> Option<Stamp> {
        let mut bits = u128::from_be_bytes(*value.first_chunk()?);
        let mut take = |width: u32| {
            let field = bits & ((1 << width) - 1);
            bits >>= width;
            field as u64
        };
        Some(Stamp {
            sequence: take(SEQUENCE_BITS),
            producer: take(PRODUCER_BITS) as u32,
            mark: take(MARK_BITS) as u32,
            due_ns: take(u64::BITS) * TICK_NS,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clock::ns_of;
    use crate::workload::{CLIENTS_MAX, SECONDS_MAX};

    #[test]
    fn the_largest_stamp_is_read_back() {
        let stamp = Stamp {
            due_ns: ns_of(2.0 * SECONDS_MAX),
            mark: (1 << MARK_BITS) - 1,
            producer: CLIENTS_MAX as u32,
            sequence: (1 << SEQUENCE_BITS) - 2,
        };
        assert_eq!(Stamp::of(&stamp.bytes()), Some(stamp));
        assert_eq!(Stamp::of(b"short"), None);
    }
}
