//! When a log is due for a pass, and how far that may go.
//!
//! Kafka never cleans its active segment, and applications count on that. Segments here start small, so a
//! sealed one is cleaned only once Kafka's would have been sealed: by `segment.bytes` or `segment.ms`.
//!
//! A pass rewrites the whole generation. Unless as many new bytes pay for that, it follows the previous
//! pass only after a time in proportion to the generation's size.

use highwater_base::mutants::mutant;
use highwater_base::{Now, Offset, Timestamp};
use highwater_store::generation::{DirtySegment, GenerationInfo};
use highwater_store::{LogId, Store};

/// Passes that new bytes do not pay for rewrite a log at this rate at most: 10 MB/s.
const REWRITTEN_BYTES_PER_MS: u64 = 10_000;
/// The same for records that were overdue when they arrived, until they have been here for the maximum lag.
const EARLY_BYTES_PER_MS: u64 = 100;
/// Fewer bytes are neither a backlog nor worth a pass for the sake of disk space.
pub(crate) const SMALL_BYTES: u64 = 1 << 20;

/// A topic's settings under Kafka's names.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Settings {
    pub delete_retention_ms: i64,
    pub min_dirty_ratio: f64,
    pub min_lag_ms: i64,
    pub max_lag_ms: i64,
    pub segment_bytes: u64,
    pub segment_ms: i64,
}

/// A pass that is wanted whatever the dirty ratio is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Request {
    /// It goes on until here, or until records are younger than `min.compaction.lag.ms`.
    pub upto: Offset,
    /// It drops what is corrupt on all replicas.
    pub accepts_loss: bool,
    /// It replaces a corrupt generation that has this counter.
    pub outdoes: Option<u32>,
}

/// A log as the policy sees it.
#[derive(Debug)]
pub(crate) struct Facts<'a> {
    pub generation: Option<GenerationInfo>,
    pub dirty: &'a [DirtySegment],
    pub committed: Offset,
    /// The time since this replica's last pass over the log.
    pub rested_ms: u64,
    /// The size of all its segments, including batches below the base that share one with later batches.
    pub stored_bytes: u64,
    /// The free space of the disk, without the headroom.
    pub spare_bytes: u64,
    /// A follower's disk seems to be full.
    pub is_follower_full: bool,
}

impl Facts<'_> {
    pub fn clean_bytes(&self) -> u64 {
        self.generation.map_or(0, |it| it.data_bytes)
    }

    /// An estimate of the live log's bytes from an offset on.
    pub fn dirty_bytes_from(&self, from: Offset) -> u64 {
        let bytes = |it: &DirtySegment| {
            let share =
                (it.to.0 - from.max(it.from).0) as f64 / (it.to.0 - it.from.0).max(1) as f64;
            (it.bytes as f64 * share) as u64
        };
        self.dirty.iter().filter(|it| it.to > from).map(bytes).sum()
    }

    /// Whether a pass may free a fair amount.
    fn has_grown(&self) -> bool {
        let clean_bytes = self.clean_bytes();
        let enough = clean_bytes + SMALL_BYTES.max(clean_bytes / 4);
        self.stored_bytes >= enough + self.dirty_bytes_from(self.committed)
    }

    /// Whether a pass may free a fair amount, and the log could not double on this disk.
    pub fn is_short_of_space(&self) -> bool {
        self.spare_bytes < self.stored_bytes && self.has_grown()
    }

    /// Whether that pass needs the headroom already, so that it must not wait for any follower.
    pub fn is_out_of_space(&self) -> bool {
        self.is_short_of_space() && self.spare_bytes <= self.clean_bytes()
    }
}

impl Settings {
    /// Batches with a later timestamp stay as they are.
    pub(crate) fn youngest_ms(&self, now: Now) -> Timestamp {
        match self.min_lag_ms {
            0 => Timestamp::MAX,
            lag_ms => now.wall_ms.saturating_sub(lag_ms),
        }
    }

    /// Up to where a pass is due.
    pub(crate) fn due_upto(&self, now: Now, facts: &Facts<'_>) -> Option<Offset> {
        let (first, last) = (facts.dirty.first()?, facts.dirty.last()?);
        // The first segment may begin with batches that the generation has.
        let oldest_ms = first.first_timestamp.max(
            facts
                .generation
                .map_or(-1, |it| it.max_timestamp)
                .min(first.max_timestamp),
        );
        let dirty_bytes: u64 = facts.dirty.iter().map(|it| it.bytes).sum();
        let clean_bytes = facts.clean_bytes();
        let all = Some(facts.committed).filter(|end| *end > first.from);
        let (bytes, end) = self.cleanable(now, facts.dirty.iter().copied(), facts.committed);
        let is_paid = bytes >= clean_bytes || mutant("K29");
        if !is_paid
            && facts.rested_ms < clean_bytes / REWRITTEN_BYTES_PER_MS
            && !facts.is_out_of_space()
        {
            return None;
        }
        let rest_ms = (clean_bytes / EARLY_BYTES_PER_MS).min(self.max_lag_ms as u64);
        let is_overdue = now.wall_ms.saturating_sub(oldest_ms) > self.max_lag_ms;
        let is_short = facts.is_short_of_space() || facts.is_follower_full && facts.has_grown();
        let frees_space = is_short && first.max_timestamp <= self.youngest_ms(now);
        if frees_space || is_overdue && (is_paid || facts.rested_ms >= rest_ms) {
            return all;
        }
        if dirty_bytes < self.segment_bytes
            && last.max_timestamp.saturating_sub(oldest_ms) <= self.segment_ms
        {
            return None;
        }
        end.filter(|_| bytes as f64 > self.min_dirty_ratio * (bytes + clean_bytes) as f64)
    }

    /// The bytes and the end of the sealed segments that a pass may take.
    fn cleanable(
        &self,
        now: Now,
        dirty: impl Iterator<Item = DirtySegment>,
        committed: Offset,
    ) -> (u64, Option<Offset>) {
        let (mut bytes, mut end) = (0, None);
        let mut dirty = dirty.peekable();
        while let Some(segment) = dirty.next()
            && dirty.peek().is_some()
            && segment.to <= committed
            && segment.max_timestamp <= self.youngest_ms(now)
        {
            bytes += segment.bytes;
            end = Some(segment.to);
        }
        (bytes, end)
    }

    /// The cleanable bytes of a log, in percent of those that make a pass due and pay for it.
    pub(crate) fn backlog_percent(&self, now: Now, store: &Store, log: LogId) -> u64 {
        let (bytes, _) = self.cleanable(now, store.dirty_segments(log), store.stable_end(log));
        let clean_bytes = store.generation(log).map_or(0, |it| it.data_bytes);
        let ratio = self.min_dirty_ratio.max(0.5);
        let due_bytes = (clean_bytes.max(1) as f64 * ratio / (1.0 - ratio)) as u64;
        bytes * 100 / due_bytes.max(self.segment_bytes).max(SMALL_BYTES)
    }
}

#[cfg(test)]
mod tests {
    use highwater_base::GenerationId;

    use super::*;

    const KAFKA: Settings = Settings {
        delete_retention_ms: 86_400_000,
        min_dirty_ratio: 0.5,
        min_lag_ms: 0,
        max_lag_ms: i64::MAX,
        segment_bytes: 1000,
        segment_ms: 5000,
    };

    /// Each segment has ten offsets and its size, and was written in its own second from 1 s on.
    fn due(settings: Settings, now_s: i64, clean_bytes: u64, sizes: &[u64]) -> Option<i64> {
        let dirty = Vec::from_iter((1..).zip(sizes).map(|(at, bytes)| DirtySegment {
            from: Offset(at * 10),
            to: Offset(at * 10 + 10),
            bytes: *bytes,
            first_timestamp: at * 1000,
            max_timestamp: at * 1000 + 999,
        }));
        let generation = (clean_bytes > 0).then_some(GenerationInfo {
            id: GenerationId::default(),
            data_bytes: clean_bytes,
            max_timestamp: 0,
            has_tombstones: false,
            is_corrupt: false,
            reached_ms: 0,
        });
        let facts = Facts {
            generation,
            dirty: &dirty,
            committed: Offset(sizes.len() as i64 * 10 + 10),
            rested_ms: u64::MAX,
            stored_bytes: 0,
            spare_bytes: u64::MAX,
            is_follower_full: false,
        };
        settings
            .due_upto(
                Now {
                    monotonic_ns: 0,
                    wall_ms: now_s * 1000,
                },
                &facts,
            )
            .map(|end| end.0)
    }

    #[test]
    fn small_sealed_segments_are_spared_as_long_as_kafkas_active_one() {
        assert_eq!(due(KAFKA, 1_000_000, 0, &[10, 40, 160, 640]), None);
        assert_eq!(due(KAFKA, 9, 0, &[10, 40, 160, 640, 200]), Some(50));
        assert_eq!(due(KAFKA, 9, 0, &[1, 1, 1, 1, 1, 1]), Some(60));
    }

    #[test]
    fn the_dirty_ratio_counts_only_cleanable_bytes() {
        assert_eq!(due(KAFKA, 9, 1000, &[1000, 900]), None);
        assert_eq!(due(KAFKA, 9, 999, &[1000, 900]), Some(20));
        let lagging = Settings {
            min_lag_ms: 7000,
            ..KAFKA
        };
        assert_eq!(due(lagging, 9, 0, &[1000, 1000, 1000]), Some(20));
        assert_eq!(due(lagging, 9, 1500, &[1000, 1000, 1000]), None);
    }

    #[test]
    fn the_maximum_lag_overrides_the_ratio_and_the_active_segment() {
        let prompt = Settings {
            max_lag_ms: 3000,
            ..KAFKA
        };
        assert_eq!(due(prompt, 4, 1 << 30, &[1]), None);
        assert_eq!(due(prompt, 5, 1 << 30, &[1]), Some(20));
    }
}
