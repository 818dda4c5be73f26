//! When a log is due for a pass, and how far that may go.
//!
//! Kafka never cleans its active segment, and applications count on that. Segments here start small, so a
//! sealed one is cleaned only once Kafka's would have been sealed: by `segment.bytes` or `segment.ms`.

use highwater_base::{Now, Offset, Timestamp};
use highwater_store::generation::{DirtySegment, GenerationInfo};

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
        if now.wall_ms.saturating_sub(oldest_ms) > self.max_lag_ms {
            return Some(facts.committed).filter(|end| *end > first.from);
        }
        let dirty_bytes: u64 = facts.dirty.iter().map(|it| it.bytes).sum();
        if dirty_bytes < self.segment_bytes
            && last.max_timestamp.saturating_sub(oldest_ms) <= self.segment_ms
        {
            return None;
        }
        let is_cleanable = |it: &&DirtySegment| {
            it.to <= facts.committed && it.max_timestamp <= self.youngest_ms(now)
        };
        let cleanable = facts.dirty[..facts.dirty.len() - 1]
            .iter()
            .take_while(is_cleanable);
        let (bytes, end) =
            cleanable.fold((0, None), |(bytes, _), it| (bytes + it.bytes, Some(it.to)));
        let total_bytes = bytes + facts.generation.map_or(0, |it| it.data_bytes);
        end.filter(|_| bytes as f64 > self.min_dirty_ratio * total_bytes as f64)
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
