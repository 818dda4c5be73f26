//! One core's cache of chunks, footers and pages. Readers share its loads.
//!
//! An entry that a reader still needs is not evicted for [`NEEDED_MS`]. So more readers than the cache
//! holds take turns, instead of evicting each other's chunks before anybody has read them.

mod read_ahead;

use std::collections::{BTreeMap, BTreeSet};

use highwater_base::{Now, Timestamp};
use highwater_store::LogId;

use crate::bucket::{Bucket, BucketId, TierError};
use crate::format::{CHUNK, Extent, Name, Prefix};
use crate::host::jobs::{Done, LOADS_MAX, Output, job};
use crate::object::Node;

const NEEDED_MS: u64 = 2000;
const UNUSED_MS: u64 = 60_000;
/// Of chunks, and of lists.
const ENTRIES_MAX: usize = 512;
/// Footers and pages get the cache divided by this.
const LIST_SHARES: usize = 16;

/// Where the extents of a log are read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Source {
    pub bucket: BucketId,
    pub prefix: Prefix,
    /// Another cluster, or another copy of this one, may have written the batches.
    pub is_foreign: bool,
}

impl Source {
    async fn load(
        self,
        bucket: &dyn Bucket,
        extent: Extent,
        small_bytes: usize,
    ) -> Result<Node, TierError> {
        let bucket = bucket.select(self.bucket)?;
        let node = Node::load_whole(bucket, self.prefix, extent, small_bytes).await?;
        Ok(if self.is_foreign {
            node.without_epochs()
        } else {
            node
        })
    }
}

type Key = (Source, Name, u32);

fn key_of(source: Source, extent: &Extent) -> Key {
    (source, extent.name, extent.position)
}

/// Why a read has no records.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Miss {
    /// [`Output::Changed`] follows when another attempt may succeed.
    Pending,
    /// The records are missing, corrupt or archived.
    Lost,
}

/// The first records of a partition from an offset on that may have a timestamp or a later one.
#[derive(Clone, Copy, Debug)]
pub(super) struct Search<'a> {
    pub log: LogId,
    pub source: Source,
    pub extents: &'a [Extent],
    pub from: i64,
    pub timestamp: Timestamp,
}

#[derive(Debug)]
struct Entry {
    log: LogId,
    /// `None` while it is loaded.
    content: Option<Result<Node, Miss>>,
    bytes: usize,
    used_ns: u64,
    is_chunk: bool,
    is_needed: bool,
    /// How many chunks its first reader loads ahead.
    ahead: usize,
}

#[derive(Debug, Default)]
pub(super) struct Cache {
    entries: BTreeMap<Key, Entry>,
    pub bytes_max: usize,
    /// The size of a full chunk. An object up to this size is loaded whole, and counts as a chunk.
    chunk_bytes: usize,
    pub bytes: usize,
    pub loads: usize,
    pub now: Now,
    /// Logs whose readers wait for memory or for a free load.
    starved: BTreeSet<LogId>,
}

impl Cache {
    pub fn new(bytes_max: usize, chunk_bytes: usize) -> Cache {
        Cache {
            bytes_max,
            chunk_bytes,
            ..Cache::default()
        }
    }

    fn is_chunk(&self, extent: &Extent) -> bool {
        extent.level == CHUNK || extent.small_object_bytes(self.chunk_bytes).is_some()
    }

    /// The bytes that a load of the extent reads.
    pub fn load_bytes(&self, extent: &Extent) -> usize {
        extent
            .small_object_bytes(self.chunk_bytes)
            .unwrap_or(extent.len as usize)
    }

    /// Descends to the extent of a chunk.
    pub fn locate(
        &mut self,
        mut search: Search<'_>,
        out: &mut Vec<Output>,
    ) -> Result<Option<Extent>, Miss> {
        let first = |all: &[Extent], search: &Search<'_>| {
            all.iter()
                .find(|it| it.to > search.from && it.max_timestamp >= search.timestamp)
                .copied()
        };
        while let Some(mut extent) = first(search.extents, &search) {
            loop {
                let Node::List(children) = self.get(&search, extent, out)? else {
                    return Ok(Some(extent));
                };
                let Some(child) = first(&children, &search).filter(|it| it.from < extent.to) else {
                    break;
                };
                extent = Extent {
                    to: child.to.min(extent.to),
                    ..child
                };
                if extent.level == CHUNK {
                    return Ok(Some(extent));
                }
            }
            search.from = extent.to;
        }
        Ok(None)
    }

    pub fn get(
        &mut self,
        search: &Search<'_>,
        extent: Extent,
        out: &mut Vec<Output>,
    ) -> Result<Node, Miss> {
        let Search { log, source, .. } = *search;
        if let Some(entry) = self.entries.get_mut(&key_of(source, &extent)) {
            // Two attached topics may read the same objects, and both have to learn of a load.
            if entry.log != log && !matches!(entry.content, Some(Ok(_))) {
                self.starved.insert(entry.log);
            }
            entry.log = log;
            let node = entry.content.clone().unwrap_or(Err(Miss::Pending))?;
            entry.used_ns = self.now.monotonic_ns;
            return Ok(node);
        }
        // A chunk's batches, and the decoded form of everything else.
        let (is_chunk, len) = (self.is_chunk(&extent), self.load_bytes(&extent));
        let batches = if is_chunk {
            len.min(extent.batch_bytes as usize)
        } else {
            0
        };
        let bytes = batches + 8 * (len - batches) + 512;
        if self.loads < LOADS_MAX && self.make_space(is_chunk, bytes) {
            self.loads += 1;
            self.bytes += bytes;
            self.entries.insert(
                key_of(source, &extent),
                Entry {
                    log,
                    content: None,
                    bytes,
                    used_ns: self.now.monotonic_ns,
                    is_chunk,
                    is_needed: is_chunk,
                    ahead: 0,
                },
            );
            let small_bytes = self.chunk_bytes;
            out.push(Output::Run(job(async move |bucket| {
                Done::Loaded(
                    source,
                    extent,
                    source.load(bucket, extent, small_bytes).await,
                )
            })));
        } else {
            self.starved.insert(log);
        }
        Err(Miss::Pending)
    }

    /// Chunks and lists evict only their own kind, or a large chunk and its footer would evict each other.
    /// An entry that exceeds the whole share is admitted when nothing else is left.
    fn make_space(&mut self, is_chunk: bool, bytes: usize) -> bool {
        let of_lists = self.bytes_max / LIST_SHARES;
        let share = if is_chunk {
            self.bytes_max - of_lists
        } else {
            of_lists
        };
        loop {
            let kind = self
                .entries
                .iter()
                .filter(|(_, it)| it.is_chunk == is_chunk);
            let (count, used) = kind.clone().fold((0, 0), |(count, used), (_, it)| {
                (count + 1, used + it.bytes)
            });
            if count == 0 || count < ENTRIES_MAX && used + bytes <= share {
                return true;
            }
            let idle = kind.filter(|(_, it)| it.content.is_some() && !it.is_needed);
            let Some((&key, _)) = idle.min_by_key(|(_, it)| it.used_ns) else {
                return false;
            };
            self.bytes -= self.entries.remove(&key).map_or(0, |it| it.bytes);
        }
    }

    /// Returns the log that has asked for it last.
    pub fn loaded(
        &mut self,
        source: Source,
        extent: Extent,
        result: Result<Node, TierError>,
        out: &mut Vec<Output>,
    ) -> LogId {
        self.loads -= 1;
        let entry = self
            .entries
            .get_mut(&key_of(source, &extent))
            .expect("an entry stays while it is loaded");
        entry.used_ns = self.now.monotonic_ns;
        entry.is_needed &= matches!(result, Ok(Node::Chunk(_)));
        entry.content = Some(result.map_err(|error| {
            out.push(Output::Failed(
                entry.log,
                format!(
                    "cannot read offsets {} to {}: {error}",
                    extent.from,
                    extent.to - 1
                ),
            ));
            if error.is_unreadable() {
                Miss::Lost
            } else {
                Miss::Pending
            }
        }));
        let log = entry.log;
        out.push(Output::Changed(log));
        self.wake_starved(out);
        log
    }

    fn wake_starved(&mut self, out: &mut Vec<Output>) {
        out.extend(
            std::mem::take(&mut self.starved)
                .into_iter()
                .map(Output::Changed),
        );
    }

    /// Drops unused entries, and failures that are `retry_ms` old.
    pub fn expire(&mut self, retry_ms: u64, out: &mut Vec<Output>) {
        self.entries.retain(|_, it| {
            let age_ms = self.now.monotonic_ns.saturating_sub(it.used_ns) / 1_000_000;
            let Some(content) = &it.content else {
                return true;
            };
            it.is_needed &= age_ms < NEEDED_MS;
            let stays = age_ms < if content.is_ok() { UNUSED_MS } else { retry_ms };
            if !stays {
                self.bytes -= it.bytes;
                out.extend(content.is_err().then_some(Output::Changed(it.log)));
            }
            stays
        });
        self.wake_starved(out);
    }
}
