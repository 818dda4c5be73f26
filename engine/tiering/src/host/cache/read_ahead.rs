//! Loads what a sequential reader wants next.
//!
//! The distance doubles with each chunk that the reader finishes. The walk does not wait for a footer or a
//! page: it estimates what that covers and goes on, so that lists arrive before their chunks are due.

use super::{Cache, ENTRIES_MAX, Search, Source, key_of};
use crate::format::{Extent, FOOTER};
use crate::host::jobs::{LOADS_MAX, Output};
use crate::object::Node;

/// Chunks ahead of one reader. Full ones reach half of the cache first.
const AHEAD_MAX: usize = 128;
/// The other loads are for readers that wait, and for lists.
const CHUNK_LOADS_MAX: usize = LOADS_MAX - 8;
const LIST_LOADS_MAX: usize = LOADS_MAX - 4;
/// The estimate for a page that is not loaded.
const PAGE_CHUNKS: usize = 32;

/// A number of chunks and their bytes, which is used up when either is.
#[derive(Clone, Copy)]
struct Budget {
    chunks: usize,
    bytes: usize,
}

impl Budget {
    fn spend(&mut self, chunks: usize, bytes: usize) {
        self.chunks = self.chunks.saturating_sub(chunks);
        self.bytes = self.bytes.saturating_sub(bytes);
    }

    fn covers(self, bytes: usize) -> bool {
        self.chunks > 0 && self.bytes >= bytes
    }
}

struct Walk<'a> {
    search: Search<'a>,
    ahead: usize,
    /// What is left of this reader's distance.
    distance: Budget,
    /// What all readers together may still load and leave unread.
    room: Budget,
}

impl Cache {
    /// A reader has reached the end of a chunk. Returns how many chunks it should load ahead.
    pub fn finish(&mut self, source: Source, chunk: &Extent, out: &mut Vec<Output>) -> usize {
        let Some(entry) = self.entries.get_mut(&key_of(source, chunk)) else {
            return 0;
        };

        let ahead = (2 * entry.ahead).clamp(2, AHEAD_MAX);
        if std::mem::take(&mut entry.is_needed) {
            self.wake_starved(out);
        }
        ahead
    }

    /// Loads up to `ahead` chunks of the search, before offset `end`.
    pub fn read_ahead(
        &mut self,
        search: Search<'_>,
        ahead: usize,
        end: i64,
        out: &mut Vec<Output>,
    ) {
        // The other half is for readers that wait.
        let half = Budget {
            chunks: ENTRIES_MAX / 2,
            bytes: self.bytes_max / 2,
        };
        let mut room = half;
        for entry in self.entries.values().filter(|entry| entry.is_needed) {
            room.spend(1, entry.bytes);
        }

        let distance = Budget {
            chunks: ahead,
            ..half
        };
        let mut walk = Walk {
            search,
            ahead,
            distance,
            room,
        };
        self.walk(&mut walk, search.extents, end, out);
    }

    fn walk(&mut self, walk: &mut Walk<'_>, extents: &[Extent], end: i64, out: &mut Vec<Output>) {
        let from = walk.search.from;
        for &extent in extents
            .iter()
            .filter(|it| from < it.to.min(end) && it.from < end)
        {
            let is_beyond = !walk.distance.covers(1);
            if self.is_chunk(&extent) {
                self.want_chunk(walk, extent, out);
            } else if let Some(Node::List(children)) = self.want_list(walk, extent, out) {
                self.walk(walk, &children, end.min(extent.to), out);
            } else {
                let bytes = extent.batch_bytes as usize;
                let least = if extent.level > FOOTER {
                    PAGE_CHUNKS
                } else {
                    1
                };
                walk.distance
                    .spend(least.max(bytes / self.chunk_bytes), bytes);
            }

            // One list beyond the distance is loaded on each level.
            if is_beyond {
                return;
            }
        }
    }

    fn want_list(&mut self, walk: &Walk<'_>, list: Extent, out: &mut Vec<Output>) -> Option<Node> {
        let is_known = self
            .entries
            .contains_key(&key_of(walk.search.source, &list));
        if !is_known && self.loads >= LIST_LOADS_MAX {
            return None;
        }
        self.get(&walk.search, list, out).ok()
    }

    fn want_chunk(&mut self, walk: &mut Walk<'_>, chunk: Extent, out: &mut Vec<Output>) {
        let (key, bytes) = (key_of(walk.search.source, &chunk), self.load_bytes(&chunk));
        let is_within = walk.distance.covers(bytes);
        walk.distance.spend(1, bytes);
        if !is_within {
            return;
        }

        if !self.entries.contains_key(&key) {
            if !walk.room.covers(bytes) || self.loads >= CHUNK_LOADS_MAX {
                return;
            }
            walk.room.spend(1, bytes);
        }
        // A failure is reported to the reader when it arrives there.
        let _ = self.get(&walk.search, chunk, out);
        self.entries
            .entry(key)
            .and_modify(|entry| entry.ahead = walk.ahead);
    }
}
