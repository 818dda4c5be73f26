//! Space that is only reserved gives way to records.
//!
//! A new segment reserves a small part of the free space at most. When little is free, logs also return
//! what they have reserved earlier: the file that is prepared ahead, and the end of the active segment.

use highwater_base::Now;
use highwater_base::disk::DiskOperation;

use crate::config::StoreConfig;
use crate::log::LogId;
use crate::segment::{FileState, Naming, block_ceil};
use crate::store::Store;

/// One segment reserves at most this fraction of the free space.
const FREE_SHARES: u64 = 16;
/// A young log's next segment is to last so long, because each roll costs several syncs.
const LASTS_MS: u64 = 60_000;
/// A short burst looks like a high rate. So the log has to have filled its first segments, and gets at most
/// so many times what it holds.
const RATE_DATA_BYTES_MIN: u64 = 352 << 10;
const RATE_TO_DATA_MAX: u64 = 128;
/// Larger segments last long enough if they only double.
const RATE_BYTES_MAX: u64 = 64 << 20;
/// If all logs of the node had such a segment, they would take this fraction of the free space.
const RATE_FREE_SHARES: u64 = 16;
/// Little is free below this fraction of the volume, and below so many bytes.
const LOW_SHARES: u64 = 10;
const LOW_BYTES_MAX: u64 = 2 << 30;
/// Each log keeps this much, so that small topics and offset commits go on for a while on a full disk.
const KEPT_BYTES: u64 = 1 << 20;
/// Another core may need the space, so an idle one checks too.
const CHECK_INTERVAL_MS: u64 = 2000;
const LOGS_PER_TICK_MAX: usize = 256;

/// The round in which logs return space.
#[derive(Debug)]
pub(crate) struct Trimming {
    /// `None` if the host does not measure the volume.
    pub due_at_ns: Option<u64>,
    next_log: usize,
}

impl Trimming {
    pub fn new(config: &StoreConfig) -> Trimming {
        Trimming {
            due_at_ns: config.volume.read().map(|_| 0),
            next_log: 0,
        }
    }
}

impl Store {
    /// The most that a new segment may reserve.
    pub(crate) fn reservable_bytes(&self) -> u64 {
        let space = self.config.volume.read().filter(|it| it.total_bytes > 0);
        space.map_or(u64::MAX, |it| KEPT_BYTES.max(it.usable_bytes / FREE_SHARES))
    }

    /// What a log that holds `held` bytes may reserve for the rate of its last segment.
    pub(crate) fn bytes_for_rate(&self, log: LogId, held: u64) -> u64 {
        let (Some(last), Some(space)) = (self.logs[log].segments.last(), self.config.volume.read())
        else {
            return 0;
        };
        // A single append has no rate, and neither has a segment that was only recovered.
        let Ok(took_ms @ 1..) = u64::try_from(last.last_append_ms.saturating_sub(last.opened_ms))
        else {
            return 0;
        };

        if held < RATE_DATA_BYTES_MIN {
            return 0;
        }

        let logs = (self.logs.id_count() * self.config.cores) as u64;
        (last.data_bytes() * LASTS_MS / took_ms)
            .min(held.saturating_mul(RATE_TO_DATA_MAX))
            .min(RATE_BYTES_MAX)
            .min(space.usable_bytes / RATE_FREE_SHARES / logs)
    }

    /// Whether the volume was nearly full when the host last measured it.
    pub(crate) fn is_space_low(&self) -> bool {
        let space = self.config.volume.read();
        space.is_some_and(|it| it.usable_bytes < LOW_BYTES_MAX.min(it.total_bytes / LOW_SHARES))
    }

    pub(crate) fn trim_if_due(&mut self, now: Now) {
        if !self.trimming.due_at_ns.is_some_and(|it| now.reached(it)) {
            return;
        }

        let count = if self.is_space_low() {
            self.logs.id_count()
        } else {
            0
        };
        let end = count.min(self.trimming.next_log + LOGS_PER_TICK_MAX);
        for number in self.trimming.next_log..end {
            self.trim(LogId(number as u32));
        }

        let (next_log, pause_ms) = if end < count {
            (end, 1)
        } else {
            (0, CHECK_INTERVAL_MS)
        };
        self.trimming = Trimming {
            due_at_ns: Some(now.plus_ms(pause_ms)),
            next_log,
        };
    }

    fn trim(&mut self, log: LogId) {
        let kept_bytes = self.reservable_bytes();
        let Some(state) = self.logs.live(log) else {
            return;
        };
        // An earlier truncation that is still under way could overtake this one.
        if state.operations > 0 {
            return;
        }
        // Behind the end of a log with a hole may lie what it lacks.
        if state.is_essential || state.truncation.is_some() || !state.holes.is_empty() {
            return;
        }

        // Less than twice as much is not worth a commit of the filesystem.
        let is_too_much = |bytes: u64| bytes / 2 > kept_bytes;
        let prepared = &mut state.segments.prepared;
        if let Some(ahead) =
            prepared.take_if(|it| it.state == FileState::Ready && is_too_much(it.size_bytes))
        {
            let path = self.files.detach(ahead.file, &mut self.outbox);
            self.request_in_background(log, DiskOperation::Remove { path });
        }

        if let Some(active) = self.logs[log].segments.active_mut()
            && (active.file.state, active.file.naming) == (FileState::Ready, Naming::Final)
            && is_too_much(active.file.size_bytes.saturating_sub(active.end_position))
        {
            let (file, size_bytes) = (
                active.file.file,
                block_ceil(active.end_position + kept_bytes),
            );
            active.file.size_bytes = size_bytes;
            self.request_in_background(log, DiskOperation::Truncate { file, size_bytes });
        }
    }
}
