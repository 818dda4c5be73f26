//! The node ids of one partition in a record. A record may place 10,000 partitions, and an allocation for
//! each would stall the core that builds, decodes or drops it.

use std::fmt;
use std::ops::Deref;

use rkyv::rancor::Fallible;
use rkyv::ser::{Allocator, Writer};
use rkyv::vec::{ArchivedVec, VecResolver};
use rkyv::{Archive, Archived, Deserialize, Place, Serialize};

const INLINE_MAX: usize = 5;

/// A list of node ids that allocates only if it is long. It is archived as a `Vec<i32>`.
#[derive(Clone, PartialEq, Eq)]
pub struct NodeList(Storage);

#[derive(Clone, PartialEq, Eq)]
enum Storage {
    /// The unused ids are 0.
    Inline {
        count: u8,
        ids: [i32; INLINE_MAX],
    },
    Long(Box<[i32]>),
}

impl FromIterator<i32> for NodeList {
    fn from_iter<I: IntoIterator<Item = i32>>(nodes: I) -> NodeList {
        let mut nodes = nodes.into_iter();
        let (mut count, mut ids) = (0, [0; INLINE_MAX]);
        while let Some(id) = nodes.next() {
            let Some(free) = ids.get_mut(usize::from(count)) else {
                let all = ids.into_iter().chain([id]).chain(nodes);
                return NodeList(Storage::Long(all.collect()));
            };
            *free = id;
            count += 1;
        }
        NodeList(Storage::Inline { count, ids })
    }
}

impl Deref for NodeList {
    type Target = [i32];

    fn deref(&self) -> &[i32] {
        match &self.0 {
            Storage::Inline { count, ids } => &ids[..usize::from(*count)],
            Storage::Long(ids) => ids,
        }
    }
}

impl fmt::Debug for NodeList {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self[..].fmt(formatter)
    }
}

impl Archive for NodeList {
    type Archived = ArchivedVec<Archived<i32>>;
    type Resolver = VecResolver;

    fn resolve(&self, resolver: VecResolver, out: Place<Self::Archived>) {
        ArchivedVec::resolve_from_slice(&self[..], resolver, out);
    }
}

impl<S: Fallible + Allocator + Writer + ?Sized> Serialize<S> for NodeList {
    fn serialize(&self, serializer: &mut S) -> Result<VecResolver, S::Error> {
        ArchivedVec::serialize_from_slice(&self[..], serializer)
    }
}

impl<D: Fallible + ?Sized> Deserialize<NodeList, D> for ArchivedVec<Archived<i32>> {
    fn deserialize(&self, _: &mut D) -> Result<NodeList, D::Error> {
        Ok(self.iter().map(|id| id.to_native()).collect())
    }
}

#[cfg(test)]
mod tests {
    use rkyv::rancor::Error;

    use super::*;

    #[test]
    fn a_list_of_any_length_is_stored_as_a_vector() {
        for count in 0..9 {
            let (vector, list) = (Vec::from_iter(1..=count), NodeList::from_iter(1..=count));
            let stored = rkyv::to_bytes::<Error>(&vector).unwrap();

            assert_eq!(list[..], vector[..]);
            assert_eq!(rkyv::to_bytes::<Error>(&list).unwrap()[..], stored[..]);
            assert_eq!(rkyv::from_bytes::<NodeList, Error>(&stored).unwrap(), list);
        }
    }
}
