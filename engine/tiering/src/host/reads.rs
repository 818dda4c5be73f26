//! Reads of the records that only the bucket has.

use std::ops::Range;
use std::sync::Arc;

use highwater_base::mutants::mutant;
use highwater_base::record_batch::batches_in;
use highwater_base::{Offset, SharedSlice, Timestamp};
use highwater_store::{LogId, Store};

use crate::format::Extent;
use crate::head::Span;
use crate::host::cache::{Cache, Miss, Search, Source};
use crate::host::jobs::Output;
use crate::host::leader::{Leader, Stage};
use crate::host::settings::{Role, Settings};
use crate::host::{Tiered, Tiering};
use crate::lineage::with_aborted;
use crate::object::{Chunk, Node};

/// A response may keep a chunk alive that is this many times its size. Smaller ones are copied.
const SHARED_FACTOR_MAX: usize = 4;
/// One read copies small chunks together up to these limits, so that years of them take few fetches.
const JOINED_BYTES_MAX: usize = 256 << 10;
const JOINED_CHUNKS_MAX: usize = 64;

/// Batches from the bucket.
#[derive(Debug)]
pub struct Records {
    pub bytes: SharedSlice,
    pub next: i64,
    /// Their first chunk, which has all their aborted ranges.
    pub chunk: Arc<Chunk>,
}

impl Settings {
    /// Where the log's records are read from an offset on.
    pub(super) fn source(&self, from: i64) -> Source {
        Source {
            bucket: self.bucket(),
            prefix: self.prefix,
            is_foreign: self.is_attached() || from < self.resumes_at,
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
            Some(span) if span.extents.is_empty() && !self.has_hidden_end(log) => Some(local_start),
            Some(span) => Some(local_start.min(Offset(span.start))),
            None => mutant("O09").then_some(local_start),
        }
    }

    fn has_hidden_end(&self, log: LogId) -> bool {
        self.work
            .logs
            .leader(log)
            .is_some_and(|it| it.hidden_end.is_some())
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
        let mut reader = self.reader(log, offsets.clone(), Timestamp::MIN)?;
        let Some(extent) = reader.locate()?.filter(|it| it.from <= offsets.start) else {
            let offset = offsets.start;
            let problem = match &reader.leader.hidden_end {
                Some(hidden) => hidden.problem(),
                None => format!("offset {offset} is in neither tier; run `highwater tier verify`"),
            };
            self.outputs.push(Output::Failed(log, problem));
            return Err(Miss::Lost);
        };

        let mut records = reader.records(extent, bytes_max)?;
        if reader.pass(extent, &records) {
            reader.join_following(&mut records, bytes_max.min(JOINED_BYTES_MAX));
            reader
                .cache
                .read_ahead(reader.search, reader.ahead, reader.end, reader.out);
        }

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
        let mut reader = self.reader(log, offsets, timestamp)?;
        let Some(extent) = reader.locate()?.filter(|it| it.from < reader.end) else {
            return Ok(None);
        };

        let records = reader.records(extent, usize::MAX)?;
        reader.pass(extent, &records);
        Ok(Some(records))
    }

    fn reader(
        &mut self,
        log: LogId,
        offsets: Range<i64>,
        timestamp: Timestamp,
    ) -> Result<Reader<'_>, Miss> {
        let leader = self.work.logs.leader(log).ok_or(Miss::Pending)?;
        Ok(Reader {
            leader,
            cache: &mut self.cache,
            out: &mut self.outputs,
            search: Search {
                log,
                source: leader.settings.source(offsets.start),
                extents: &leader.span().ok_or(Miss::Pending)?.extents,
                from: offsets.start,
                timestamp,
            },
            end: offsets.end,
            ahead: 0,
        })
    }
}

/// The position of one read among the chunks of a log.
struct Reader<'a> {
    leader: &'a Leader,
    cache: &'a mut Cache,
    out: &'a mut Vec<Output>,
    search: Search<'a>,
    end: i64,
    /// How many chunks to load after those that it has passed.
    ahead: usize,
}

impl Reader<'_> {
    fn locate(&mut self) -> Result<Option<Extent>, Miss> {
        self.cache.locate(self.search, self.out)
    }

    fn records(&mut self, extent: Extent, bytes_max: usize) -> Result<Records, Miss> {
        let Node::Chunk(chunk) = self.cache.get(&self.search, extent, self.out)? else {
            return Err(Miss::Lost);
        };

        let moment_ms = self
            .leader
            .view
            .as_ref()
            .map_or(Timestamp::MAX, |(_, ms)| *ms);
        let heads = self.leader.head.iter();
        let undone = heads.flat_map(|head| head.body.aborted_as_of(moment_ms));
        let cuts = self.leader.transaction_cut.iter();
        let unfinished = cuts.flat_map(|cut| cut.unfinished.iter().flatten().copied());
        let chunk = with_aborted(chunk, extent.from..extent.to, undone.chain(unfinished));

        let offsets = self.search.from.max(extent.from)..self.end.min(extent.to);
        let (bytes, next) = chunk.slice(offsets, bytes_max);
        Ok(Records { bytes, next, chunk })
    }

    /// Moves past the records of a chunk. Returns whether they were its last ones.
    fn pass(&mut self, extent: Extent, records: &Records) -> bool {
        self.search.from = records.next;
        let is_finished = records.next >= self.end.min(extent.to);
        if is_finished {
            let ahead = self.cache.finish(self.search.source, &extent, self.out);
            self.ahead = self.ahead.max(ahead);
        }
        is_finished
    }

    /// Appends the next chunks that are loaded. An aborted range only counts within its chunk, so a chunk
    /// that has one is always read alone.
    fn join_following(&mut self, records: &mut Records, bytes_max: usize) {
        if !records.chunk.aborted.is_empty() {
            return;
        }

        let mut room = bytes_max.saturating_sub(records.bytes.len());
        let mut parts = vec![records.bytes.clone()];
        while parts.len() < JOINED_CHUNKS_MAX
            && let Some(part) = self.take_whole(room)
        {
            room -= part.len();
            parts.push(part);
        }

        if parts.len() > 1 {
            records.bytes = Vec::from_iter(parts.iter().map(SharedSlice::bytes))
                .concat()
                .into();
            records.next = self.search.from;
        }
    }

    /// The next chunk, if it can be joined. A gap or a failure is left to the next read.
    fn take_whole(&mut self, bytes_max: usize) -> Option<SharedSlice> {
        let from = self.search.from;
        if from >= self.end || self.leader.settings.source(from) != self.search.source {
            return None;
        }

        let fits = |extent: &Extent| extent.from == from && extent.batch_bytes <= bytes_max as u64;
        let extent = self.locate().ok()?.filter(fits)?;
        let records = self.records(extent, usize::MAX).ok()?;
        let (first, _) = batches_in(records.bytes.bytes()).next()?;
        let has_aborted = !records.chunk.aborted.is_empty() && !mutant("O73");
        if first.base_offset != from || records.bytes.len() > bytes_max || has_aborted {
            return None;
        }

        self.pass(extent, &records);
        Some(records.bytes)
    }
}
