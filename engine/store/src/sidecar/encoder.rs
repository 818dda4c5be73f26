//! Encodes a producer snapshot a few producers at a time.
//!
//! rkyv writes the elements of a vector before the value that owns it. So the producers come first, and the
//! last step adds a root that points at them. The bytes are those of a whole [`super::ProducersImage`].

use highwater_base::Offset;
use highwater_base::crc::Crc32c;
use rkyv::api::high::to_bytes_in;
use rkyv::rancor::{Error, Fallible};
use rkyv::vec::{ArchivedVec, VecResolver};
use rkyv::{Archive, Place, Serialize};

use super::{FRAME_BYTES, PRODUCERS_MAGIC, PRODUCERS_MAGIC_3, PRODUCERS_MAGIC_4, frame_head};
use crate::producer_state::{ArchivedProducer, Pages, ProducerTable};
use crate::transactions::{Omitted, TransactionsImage};

/// Stands for the vector of so many producers, which follow the frame's head.
struct Written(usize);

impl Archive for Written {
    type Archived = ArchivedVec<ArchivedProducer>;
    type Resolver = VecResolver;

    fn resolve(&self, resolver: VecResolver, out: Place<Self::Archived>) {
        ArchivedVec::resolve_from_len(self.0, resolver, out);
    }
}

impl<S: Fallible + ?Sized> Serialize<S> for Written {
    fn serialize(&self, _: &mut S) -> Result<VecResolver, S::Error> {
        Ok(VecResolver::from_pos(FRAME_BYTES))
    }
}

/// A producer table as it was at one offset, and the part of its file that is encoded.
pub(crate) struct ProducersEncoder {
    offset: Offset,
    producers: Pages,
    transactions: Option<(TransactionsImage, Option<Omitted>)>,
    /// The ids and positions of the remaining producers, from the first step on.
    order: Option<std::vec::IntoIter<(i64, usize)>>,
    bytes: Vec<u8>,
    crc: Crc32c,
}

impl ProducersEncoder {
    /// For the snapshot named `base`, without the aborted ranges that earlier snapshots have.
    pub fn new(base: Offset, offset: Offset, table: &ProducerTable) -> ProducersEncoder {
        let from = table.saved.aborted_saved_before(base);
        ProducersEncoder {
            offset,
            producers: table.freeze(),
            transactions: table.transactions.as_ref().map(|it| it.image(from)),
            order: None,
            bytes: Vec::new(),
            crc: Crc32c::default(),
        }
    }

    /// The producers that are not encoded yet.
    pub fn remaining(&self) -> usize {
        self.order
            .as_ref()
            .map_or(self.producers.len(), ExactSizeIterator::len)
    }

    /// Encodes up to `count` further producers.
    pub fn step(&mut self, count: usize) {
        let mut bytes = std::mem::take(&mut self.bytes);
        let order = self.order.get_or_insert_with(|| {
            // The extra quarter is for the root and the transactions.
            bytes.reserve((self.producers.len() + 1) * size_of::<ArchivedProducer>() * 5 / 4);
            bytes.resize(FRAME_BYTES, 0);

            let mut order = Vec::from_iter(self.producers.iter().map(|it| it.producer_id).zip(0..));
            order.sort_unstable();
            order.into_iter()
        });

        let start = bytes.len();
        for (_, position) in order.take(count) {
            let longer = to_bytes_in::<_, Error>(self.producers.at(position), bytes);
            bytes = longer.expect("serialising into memory");
        }
        self.crc.update(&bytes[start..]);
        self.bytes = bytes;
    }

    /// Encodes all that remains, and returns the file.
    pub fn finish(mut self) -> Vec<u8> {
        self.step(usize::MAX);

        let start = self.bytes.len();
        let image = (self.offset.0, Written(self.producers.len()));
        let (magic, bytes) = match self.transactions {
            None => (PRODUCERS_MAGIC, to_bytes_in::<_, Error>(&image, self.bytes)),
            Some((all, None)) => (PRODUCERS_MAGIC_3, to_bytes_in(&(image, all), self.bytes)),
            Some((recent, Some(omitted))) => (
                PRODUCERS_MAGIC_4,
                to_bytes_in(&(image, recent, omitted), self.bytes),
            ),
        };
        let mut bytes = bytes.expect("serialising into memory");

        self.crc.update(&bytes[start..]);
        let head = frame_head(magic, self.crc.value(), bytes.len() - FRAME_BYTES);
        bytes[..FRAME_BYTES].copy_from_slice(&head);
        bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::producer_state::Producer;
    use crate::sidecar::{ProducersImage, frame};

    #[test]
    fn steps_give_the_bytes_of_the_whole_image_although_the_table_changes() {
        for count in [0, 1, 40] {
            let producers = (0..count).rev().map(|producer_id| Producer {
                producer_id,
                epoch: 3,
                last_used_ms: 5,
                count: 0,
                batches: Default::default(),
            });
            let mut table = ProducerTable::from_snapshot(producers.collect());
            let image = ProducersImage {
                offset: 9,
                producers: table.snapshot(),
            };
            let payload = rkyv::to_bytes::<Error>(&image).expect("serialises");

            let mut encoder = ProducersEncoder::new(Offset(9), Offset(9), &table);
            encoder.step(7);
            table.keep_for_resends(1_000, 0);
            assert_eq!(encoder.finish(), frame(PRODUCERS_MAGIC, &payload));
        }
    }
}
