//! Reads of the records that only the bucket has.

use std::ops::Range;
use std::sync::Arc;

use highwater_base::mutants::mutant;
use highwater_base::{Offset, SharedSlice, Timestamp};
use highwater_store::{LogId, Store};

use crate::bucket::BucketId;
use crate::head::Span;
use crate::host::cache::{Miss, Search, Source};
use crate::host::jobs::Output;
use crate::host::leader::Stage;
use crate::host::settings::{Role, Settings};
use crate::host::{Tiered, Tiering};
use crate::lineage::with_aborted;
use crate::object::{Chunk, Node};

/// A response may keep a chunk alive that is this many times its size. Smaller ones are copied.
const SHARED_FACTOR_MAX: usize = 4;

/// Batches from the bucket.
#[derive(Debug)]
pub struct Records {
    pub bytes: SharedSlice,
    pub next: i64,
    /// Their chunk, which has their aborted ranges.
    pub chunk: Arc<Chunk>,
}

impl Settings {
    /// Where the log's records are read from an offset on.
    pub(super) fn source(&self, from: i64) -> Source {
        let (bucket, is_foreign) = match self.role {
            Role::Attached { bucket, .. } => (bucket, true),
            _ => (BucketId::Own, from < self.resumes_at),
        };
        Source {
            bucket,
            prefix: self.prefix,
            is_foreign,
        }
    }
}

impl Tiering {
    /// Whether the bucket may have records of the log before its local start.
    #[inline]
    pub fn serves(&self, log: LogId) -> bool {
        self.settings(log)
            .is_some_and(|it| matches!(it.role, Role::History { .. } | Role::Attached { .. }))
    }

    /// The first offset that is read from the local log. `None` if all are.
    #[inline]
    pub fn local_start(&self, store: &Store, log: LogId) -> Option<Offset> {
        let settings = self.settings(log)?;
        match settings.role {
            // Before it resumes, the local log has only empty batches in place of the uploaded ones.
            Role::History { .. } => Some(store.log_start(log).max(Offset(settings.resumes_at))),
            Role::Attached { .. } => Some(store.committed_end(log)),
            Role::Compacted | Role::Rewritten => None,
        }
    }

    /// `None` unless the log is tiered.
    #[inline]
    pub fn settings(&self, log: LogId) -> Option<&Settings> {
        Some(match self.work.logs.get(log)? {
            Tiered::Follower(it) => it,
            Tiered::Leader(it) => &it.settings,
        })
    }

    /// What the bucket has of a log that is led here, once that is known.
    pub fn span(&self, log: LogId) -> Option<&Span> {
        self.work.logs.leader(log)?.span()
    }

    /// The start of the log in both tiers. `None` while the head is unknown.
    #[inline]
    pub fn start(&self, log: LogId, local_start: Offset) -> Option<Offset> {
        if !self.serves(log) {
            return Some(local_start);
        }
        match self.span(log) {
            Some(span) if span.extents.is_empty() => Some(local_start),
            Some(span) => Some(local_start.min(Offset(span.start))),
            None => mutant("O09").then_some(local_start),
        }
    }

    /// The offset up to which a compacted log may purge tombstones, if it has a backup.
    pub fn backed_up(&self, log: LogId) -> Option<Offset> {
        self.work.logs.get(log).filter(|_| !mutant("O18"))?;
        Some(Offset(
            self.work
                .logs
                .leader(log)
                .filter(|it| it.stage == Stage::Open)
                .map_or(0, |it| it.safe_end),
        ))
    }

    /// Batches from the one with the first of `offsets` on: at least one, and more up to `bytes_max`.
    pub fn read(
        &mut self,
        log: LogId,
        offsets: Range<i64>,
        bytes_max: usize,
    ) -> Result<Records, Miss> {
        let mut records = self
            .find(log, offsets, None, bytes_max)?
            .ok_or(Miss::Lost)?;
        if records.bytes.len() * SHARED_FACTOR_MAX < records.chunk.batches.len() {
            records.bytes = records.bytes.bytes().to_vec().into();
        }
        self.work.totals.served_bytes += records.bytes.len() as u64;
        Ok(records)
    }

    /// The first batches within `offsets` that may have this timestamp or a later one.
    pub fn find_timestamp(
        &mut self,
        log: LogId,
        offsets: Range<i64>,
        timestamp: Timestamp,
    ) -> Result<Option<Records>, Miss> {
        self.find(log, offsets, Some(timestamp), usize::MAX)
    }

    fn find(
        &mut self,
        log: LogId,
        offsets: Range<i64>,
        timestamp: Option<Timestamp>,
        bytes_max: usize,
    ) -> Result<Option<Records>, Miss> {
        let leader = self.work.logs.leader(log).ok_or(Miss::Pending)?;
        let search = Search {
            log,
            source: leader.settings.source(offsets.start),
            extents: &leader.span().ok_or(Miss::Pending)?.extents,
            from: offsets.start,
            timestamp: timestamp.unwrap_or(Timestamp::MIN),
        };
        let out = &mut self.outputs;
        let last_start = if timestamp.is_some() {
            offsets.end - 1
        } else {
            offsets.start
        };
        let Some(extent) = self
            .cache
            .locate(search, out)?
            .filter(|it| it.from <= last_start)
        else {
            if timestamp.is_none() {
                out.push(Output::Failed(
                    log,
                    format!(
                        "offset {} is in neither tier; run `highwater tier verify`",
                        offsets.start
                    ),
                ));
            }
            return Ok(None);
        };
        let Node::Chunk(chunk) = self.cache.get(&search, extent, out)? else {
            return Err(Miss::Lost);
        };
        let moment_ms = leader.view.as_ref().map_or(Timestamp::MAX, |(_, ms)| *ms);
        let undone = leader
            .head
            .iter()
            .flat_map(|head| head.body.aborted_as_of(moment_ms));
        let chunk = with_aborted(chunk, extent.from..extent.to, undone);
        let end = offsets.end.min(extent.to);
        let (bytes, next) = chunk.slice(offsets.start.max(extent.from)..end, bytes_max);
        if next >= end {
            self.cache.read_ahead(
                search,
                extent,
                if timestamp.is_some() { 0 } else { offsets.end },
                out,
            );
        }
        Ok(Some(Records { bytes, next, chunk }))
    }
}
