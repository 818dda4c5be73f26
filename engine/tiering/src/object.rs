//! Objects with records: chunks, and a footer that lists them.
//!
//! A chunk has whole batches and then the range of each aborted one among them, so a read never takes the
//! two from different places.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

use highwater_base::crc::crc32c;
use highwater_base::mutants::mutant;
use highwater_base::record_batch::{BatchHeader, batches_in};
use highwater_base::{SharedSlice, Timestamp};
use serde::{Deserialize, Serialize};

use crate::bucket::{Bucket, Operation, TierError};
use crate::format::{CHUNK, Extent, FOOTER, Flaw, Name, Prefix, require, seal, unseal};

/// A decoded chunk remembers the position of a batch every so many bytes.
const INDEX_INTERVAL_BYTES: usize = 16 << 10;
/// In a batch. Its checksum does not cover them.
const LEADER_EPOCH_BYTES: Range<usize> = 12..16;

/// The batches of one producer from `first` to the offset of their marker are aborted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Aborted {
    pub marker: i64,
    pub first: i64,
    pub producer_id: i64,
}

/// Verified batches.
#[derive(Clone, Debug)]
pub struct Chunk {
    pub batches: SharedSlice,
    /// Ascending.
    pub aborted: Vec<Aborted>,
    /// Base offsets and positions, ascending.
    index: Vec<(i64, usize)>,
}

impl Chunk {
    pub fn new(batches: SharedSlice, aborted: Vec<Aborted>) -> Chunk {
        Chunk {
            batches,
            aborted,
            index: Vec::new(),
        }
    }

    /// All chunks of an object as one. `None` if any part is corrupt.
    pub(crate) fn of_object(footer: &Extent, object: &[u8]) -> Option<Chunk> {
        let decode = |extent: &Extent| {
            let bytes = object
                .get(extent.position as usize..)?
                .get(..extent.len as usize)?;
            Node::decode(extent, bytes.to_vec()).ok()
        };

        let mut batches = Vec::with_capacity(object.len());
        let mut aborted = BTreeSet::<Aborted>::new();
        for extent in decode(footer)?.children() {
            match decode(extent)? {
                Node::Chunk(chunk) if batches.len() + chunk.batches.len() <= object.len() => {
                    batches.extend_from_slice(chunk.batches.bytes());
                    aborted.extend(&chunk.aborted);
                }
                Node::Chunk(_) | Node::List(_) => return None,
            }
        }

        let mut whole = Chunk::new(batches.into(), Vec::from_iter(aborted));
        let offsets = whole.check().ok()?;
        (offsets.start <= footer.from && footer.to <= offsets.end).then_some(whole)
    }

    /// Verifies and indexes the batches, and returns their offsets.
    fn check(&mut self) -> Result<Range<i64>, Flaw> {
        let bytes = self.batches.bytes();
        let (mut next, mut end) = (None, 0);
        for (header, place) in batches_in(bytes) {
            require(
                header.verify_crc(&bytes[place.clone()]).is_ok(),
                "a batch has a wrong checksum",
            )?;
            require(
                next.is_none_or(|it| it == header.base_offset),
                "its offsets are not contiguous",
            )?;
            if self
                .index
                .last()
                .is_none_or(|(_, at)| at + INDEX_INTERVAL_BYTES <= end)
            {
                self.index.push((header.base_offset, end));
            }
            (next, end) = (Some(header.next_offset().0), place.end);
        }
        let next = next
            .filter(|_| end == bytes.len())
            .ok_or(Flaw::Corrupt("a batch is incomplete"))?;
        Ok(self.index[0].0..next)
    }

    /// The batches that overlap `offsets`: the first, and more up to `bytes_max`. Also their next offset.
    pub fn slice(&self, offsets: Range<i64>, bytes_max: usize) -> (SharedSlice, i64) {
        let indexed = &self.index[..self
            .index
            .partition_point(|(base, _)| *base <= offsets.start)];
        let from = indexed.last().map_or(0, |(_, at)| *at);
        let (mut taken, mut next) = (0..0, offsets.start);
        for (header, place) in batches_in(&self.batches.bytes()[from..]) {
            if header.next_offset().0 <= offsets.start {
                taken = place.end..place.end;
            } else if header.base_offset < offsets.end
                && (taken.is_empty() || place.end - taken.start <= bytes_max)
            {
                (taken.end, next) = (place.end, header.next_offset().0);
            } else {
                break;
            }
        }
        (self.batches.slice(from + taken.start, taken.len()), next)
    }

    pub fn aborted_in(&self, offsets: Range<i64>) -> impl Iterator<Item = &Aborted> {
        let ended = self.aborted.partition_point(|it| it.marker < offsets.start);
        self.aborted[ended..]
            .iter()
            .filter(move |it| it.first < offsets.end)
    }

    /// Whether one of its batches belongs to an aborted transaction.
    pub fn is_aborted(&self, header: &BatchHeader) -> bool {
        header.is_transactional()
            && self
                .aborted_in(header.last_offset().0..header.next_offset().0)
                .any(|it| it.producer_id == header.producer_id)
    }
}

/// What an extent refers to.
#[derive(Clone, Debug)]
pub enum Node {
    Chunk(Arc<Chunk>),
    List(Arc<[Extent]>),
}

impl Node {
    pub fn decode(extent: &Extent, bytes: Vec<u8>) -> Result<Node, Flaw> {
        require(bytes.len() == extent.len as usize, "it is truncated")?;
        require(
            crc32c(&bytes) == extent.crc || mutant("O15"),
            "its checksum is wrong",
        )?;
        if extent.level > CHUNK {
            let children: Vec<Extent> = unseal(&bytes)?;
            let fits = |it: &Extent| {
                it.is_valid()
                    && it.level < extent.level
                    && (it.level == CHUNK) == (extent.level == FOOTER)
            };
            require(
                !children.is_empty() && children.iter().all(fits),
                "it lists an invalid extent",
            )?;
            return Ok(Node::List(children.into()));
        }
        let len = bytes.len().min(extent.batch_bytes as usize);
        let aborted = unseal(&bytes[len..])?;
        let mut chunk = Chunk::new(SharedSlice::from(bytes).slice(0, len), aborted);
        let offsets = chunk.check()?;
        require(
            offsets.start <= extent.from && extent.to <= offsets.end,
            "it has other offsets",
        )?;
        Ok(Node::Chunk(Arc::new(chunk)))
    }

    pub async fn load(
        bucket: &dyn Bucket,
        prefix: Prefix,
        extent: Extent,
    ) -> Result<Node, TierError> {
        let start = u64::from(extent.position);
        bucket
            .read(
                &prefix.key(extent.name),
                Some(start..start + u64::from(extent.len)),
                |bytes| Node::decode(&extent, bytes),
            )
            .await
    }

    /// As [`Node::load`], but an object of up to `small_bytes` takes one request, and becomes one chunk.
    pub async fn load_whole(
        bucket: &dyn Bucket,
        prefix: Prefix,
        extent: Extent,
        small_bytes: usize,
    ) -> Result<Node, TierError> {
        if let Some(bytes) = extent.small_object_bytes(small_bytes) {
            let read = Operation::Get(Some(0..bytes as u64));
            let object = bucket.request(prefix.key(extent.name), read).await?.bytes;
            // A corrupt object is read in parts, so that its intact chunks are still served.
            if let Some(chunk) = Chunk::of_object(&extent, &object) {
                return Ok(Node::Chunk(Arc::new(chunk)));
            }
        }
        Node::load(bucket, prefix, extent).await
    }

    /// Removes the leader epochs from a chunk's batches. Clients would compare those of another cluster
    /// with this one's, and then ignore its metadata or report a truncation.
    pub fn without_epochs(mut self) -> Node {
        if let Node::Chunk(chunk) = &mut self {
            let mut bytes = chunk.batches.bytes().to_vec();
            for (_, place) in batches_in(chunk.batches.bytes()) {
                bytes[place][LEADER_EPOCH_BYTES].copy_from_slice(&(-1i32).to_be_bytes());
            }
            Arc::make_mut(chunk).batches = bytes.into();
        }
        self
    }

    pub fn children(&self) -> &[Extent] {
        match self {
            Node::Chunk(_) => &[],
            Node::List(children) => children,
        }
    }
}

/// Writes an object with the records of `chunks` from offset `from` on, and returns its footer.
pub async fn put_object(
    bucket: &dyn Bucket,
    (prefix, name): (Prefix, Name),
    mut from: i64,
    chunks: Vec<Chunk>,
    now_ms: Timestamp,
) -> Result<Extent, TierError> {
    let (mut parts, mut extents, mut position) = (Vec::new(), Vec::new(), 0);
    for mut chunk in chunks {
        let offsets = chunk.check().ok().filter(|it| it.contains(&from));
        let to = offsets
            .ok_or_else(|| TierError::Corrupt {
                key: prefix.key(name),
                why: "its batches changed in memory, so it was not uploaded",
            })?
            .end;
        let trailer = seal(&chunk.aborted);
        let mut crc = highwater_base::crc::Crc32c::default();
        crc.update(chunk.batches.bytes());
        crc.update(&trailer);
        let max_timestamp = batches_in(chunk.batches.bytes())
            .map(|(header, _)| header.max_timestamp)
            .fold(-1, i64::max);
        let len = (chunk.batches.len() + trailer.len()) as u32;
        extents.push(Extent {
            name,
            position,
            len,
            crc: crc.value(),
            level: CHUNK,
            from,
            to,
            max_timestamp,
            youngest_ms: if max_timestamp < 0 {
                now_ms
            } else {
                max_timestamp
            },
            batch_bytes: chunk.batches.len() as u64,
        });
        parts.extend([chunk.batches, trailer.into()]);
        (from, position) = (to, position + len);
    }
    let mut footer = seal(&extents);
    let extent = Extent::above(&extents, name, position, &footer);
    footer.extend(extent.len.to_le_bytes());
    parts.push(footer.into());
    let created = bucket.create(prefix.key(name), parts).await;
    if mutant("O02") {
        return Ok(extent);
    }
    created.and(Ok(extent))
}
