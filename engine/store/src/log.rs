//! One partition's log: what it consists of. Each part has a type that keeps its own rules, below `log`
//! or in the file whose business it is; what must hold between them is in `invariants`.
//!
//! What happens to a log are steps of the store, one file for each: a batch comes in (`append`), is
//! written and becomes durable (`group_commit`), is read (`read`) and goes (`retention`); in between the
//! log begins new segments (`roll`).
//!
//! An idle partition holds no buffer, no index memory beyond its segments' and no open file.

mod ends;
mod epochs;
mod holes;
mod segments;

use highwater_base::mutants::mutant;
use std::rc::Rc;

use highwater_base::{GenerationId, Offset, PartitionIndex, TopicId};

use crate::PartitionKey;
use crate::full_disk::Room;
use crate::generation::{Compacted, generation_directory};
use crate::journal::Journalled;
use crate::locate::KnownPositions;
use crate::owed_files::OwedFile;
use crate::producer_state::ProducerTable;
use crate::segment::{HEADER_BLOCK_BYTES, partition_directory};
use crate::tail::{JOURNALLED_WINDOW_BYTES_MAX, Tail};
use crate::truncate::Truncation;

pub use ends::Quorum;
pub(crate) use ends::{BatchEnd, Ends, LogEnd};
pub(crate) use epochs::Epochs;
pub use holes::Hole;
pub(crate) use holes::Holes;
pub(crate) use segments::Segments;

/// A log within one store. It may be another log's some time after this one was dropped.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LogId(pub u32);

/// Kafka's topic settings that the store acts on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogConfig {
    /// `segment.bytes`
    pub segment_bytes: u64,
    /// `segment.ms`
    pub segment_ms: i64,
    /// `retention.ms`, -1 for ever.
    pub retention_ms: i64,
    /// `retention.bytes`, -1 without bound.
    pub retention_bytes: i64,
    /// `retention.floor.ms`, 0 for none.
    pub floor_ms: i64,
    /// `index.interval.bytes`
    pub index_interval_bytes: usize,
    /// `verify.on.fetch`: what is read from files is checked each time and sent from memory.
    pub verify_on_fetch: bool,
}

impl Default for LogConfig {
    fn default() -> LogConfig {
        LogConfig {
            segment_bytes: 1 << 30,
            segment_ms: 7 * 24 * 3600 * 1000,
            retention_ms: 7 * 24 * 3600 * 1000,
            retention_bytes: -1,
            floor_ms: 0,
            index_interval_bytes: highwater_base::limits::INDEX_INTERVAL_BYTES,
            verify_on_fetch: false,
        }
    }
}

/// Which partition to recover or create.
#[derive(Clone, Debug)]
pub struct PartitionSpec {
    pub topic_id: TopicId,
    pub topic: String,
    pub partition: PartitionIndex,
    pub quorum: Quorum,
    /// Other replicas can tell recovery whether the records before the oldest segment file were deleted.
    pub has_peers: bool,
    pub config: LogConfig,
}

/// One partition.
#[derive(Debug)]
pub(crate) struct Log {
    pub key: PartitionKey,
    pub topic: Rc<str>,
    pub config: LogConfig,
    /// Where it starts, up to where it is committed and durable, and where it ends.
    pub ends: Ends,
    pub epochs: Epochs,
    /// What is missing of it.
    pub holes: Holes,
    pub segments: Segments,
    /// What is in memory, and on its way between memory and disk.
    pub tail: Tail,
    pub journalled: Journalled,
    pub owed_file: Option<Box<OwedFile>>,
    /// Positions of batches that the index does not have and readers go on at.
    pub positions: KnownPositions,
    /// Idempotent producers, if there are any.
    pub producers: Option<Box<ProducerTable>>,
    /// What compaction has left of the records below `ends.start()`.
    pub compacted: Option<Box<Compacted>>,
    /// Set if this is no partition's live log, but the sealed log of a generation.
    pub generation_of: Option<Box<(LogId, GenerationId)>>,
    /// Whether the disk has room for its next segment.
    pub room: Room,
    /// Whether retention is applied to it here: a follower's log starts where its leader's does.
    pub decides_retention: bool,
    /// When housekeeping looks at it next.
    pub next_look_ns: u64,
    /// The truncation under way.
    pub truncation: Option<Box<Truncation>>,
    /// Its host has dropped it, and it stays until it has left the journal.
    pub is_leaving: bool,
    /// See [`crate::Store::set_essential`].
    pub is_essential: bool,
    /// Disk operations under way for it, of every kind.
    pub operations: u32,
}

impl Log {
    /// A log without records.
    pub fn empty(spec: PartitionSpec, topic: Rc<str>) -> Log {
        Log {
            key: PartitionKey {
                topic_id: spec.topic_id,
                partition: spec.partition,
            },
            topic,
            config: spec.config,
            ends: Ends::empty(spec.quorum),
            epochs: Epochs::default(),
            holes: Holes::default(),
            segments: Segments::default(),
            tail: Tail::default(),
            journalled: Journalled::default(),
            owed_file: None,
            positions: KnownPositions::default(),
            producers: None,
            compacted: None,
            generation_of: None,
            room: Room::default(),
            decides_retention: spec.quorum == Quorum::OfOne,
            next_look_ns: 0,
            truncation: None,
            is_leaving: false,
            is_essential: false,
            operations: 0,
        }
    }

    pub fn directory(&self) -> String {
        let directory = partition_directory(&self.topic, self.key.topic_id, self.key.partition);
        match self.generation_of.as_deref() {
            Some((_, id)) => generation_directory(&directory, *id),
            None => directory,
        }
    }

    /// Appends from `from` on, none of them acknowledged, are taken back: they never were. Their
    /// segments and buffers are the caller's to remove.
    pub fn take_back(&mut self, from: Offset) {
        self.ends.take_back(from);
        self.epochs.take_back(from);
        if let Some(producers) = &mut self.producers
            && !mutant("S21")
        {
            producers.cut(from);
        }
    }

    /// Whether it has appends that no write has taken, neither into a segment nor into the journal.
    pub fn has_unissued_appends(&self) -> bool {
        !self.is_all_journalled() && self.tail.first_unwritten().is_some()
    }

    /// Whether the journal has taken its last append.
    pub fn is_all_journalled(&self) -> bool {
        self.journalled
            .end()
            .is_some_and(|end| end.offset == self.ends.end())
    }

    /// Whether every appended byte is settled and nothing is being written.
    pub fn is_quiet(&self) -> bool {
        self.tail.in_flight.is_empty()
            && self.tail.loading.is_none()
            && self.ends.settled().offset == self.ends.end()
    }

    /// The capacity of its next append window, if memory allows.
    pub fn next_window_bytes(&self) -> usize {
        let bytes = self.tail.next_window_bytes();
        self.journalled
            .end()
            .map_or(bytes, |_| bytes.min(JOURNALLED_WINDOW_BYTES_MAX))
    }

    /// Whether the append window can be taken away.
    pub fn window_is_evictable(&self) -> bool {
        // A reader of an older buffer keeps only that one, which counts as borrowed.
        let buffers = &self.tail.buffers;
        self.is_quiet()
            && buffers.iter().all(|buffer| buffer.is_written())
            && buffers.back().is_none_or(|window| !window.buffer.is_held())
    }

    /// The end of the log as it stands in memory.
    pub fn memory_end(&self) -> LogEnd {
        self.end_at(self.ends.end())
    }

    /// The end of the log, which is at `offset`, in its last segment.
    pub fn end_at(&self, offset: Offset) -> LogEnd {
        match self.segments.last() {
            Some(last) => LogEnd {
                offset,
                segment_base: last.base_offset,
                position: last.end_position,
            },
            None => LogEnd::without_segments(offset),
        }
    }

    /// Bytes of the batches between two ends, which are near the end of the log.
    #[inline]
    pub fn bytes_between(&self, from: LogEnd, to: LogEnd) -> u64 {
        if from.segment_base == to.segment_base {
            return to.position.saturating_sub(from.position);
        }
        let later = self
            .segments
            .iter()
            .rev()
            .take_while(|it| it.base_offset >= from.segment_base);
        let bytes =
            later
                .filter(|it| it.base_offset <= to.segment_base)
                .map(|segment| match segment.base_offset {
                    base if base == from.segment_base => {
                        segment.end_position.saturating_sub(from.position)
                    }
                    base if base == to.segment_base => to.position - HEADER_BLOCK_BYTES,
                    _ => segment.data_bytes(),
                });
        bytes.sum()
    }

    /// Bytes of memory this log takes, buffers aside.
    pub fn memory_bytes(&self) -> usize {
        size_of::<Log>()
            + self.segments.memory_bytes()
            + self.positions.memory_bytes()
            + self.epochs.memory_bytes()
            + self.tail.buffers.capacity() * size_of::<crate::tail::TailBuffer>()
            + self.holes.memory_bytes()
    }
}
