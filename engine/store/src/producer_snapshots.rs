//! Writes producer snapshots. A large one is encoded in slices, one in each tick.
//!
//! It counts as an operation of its log from the start, so the rest of the store sees only a slow write.

use std::collections::VecDeque;

use highwater_base::disk::DiskOperation;

use crate::log::LogId;
use crate::shutdown::Shutdown;
use crate::sidecar::ProducersEncoder;
use crate::store::Store;
use crate::tokens::{TokenKind, token};

const SLICE_PRODUCERS: usize = 512;
/// A snapshot of this fraction of a slice is encoded at once.
const SMALL_SHARES: usize = 4;
/// The limit of the queue. Beyond it a snapshot is encoded at once, which slows down the producers.
const QUEUED_SLICES_MAX: usize = 256;

struct QueuedSnapshot {
    log: LogId,
    path: String,
    encoder: ProducersEncoder,
}

/// The snapshots of a core that are being encoded, oldest first.
pub(crate) struct ProducerSnapshots {
    queue: VecDeque<QueuedSnapshot>,
    slice_producers: usize,
}

impl Default for ProducerSnapshots {
    fn default() -> ProducerSnapshots {
        ProducerSnapshots {
            queue: VecDeque::new(),
            slice_producers: SLICE_PRODUCERS,
        }
    }
}

impl ProducerSnapshots {
    #[inline]
    pub fn deadline_ns(&self) -> Option<u64> {
        (!self.queue.is_empty()).then_some(0)
    }

    fn takes(&self, producers: usize) -> bool {
        let slices = |it: &QueuedSnapshot| it.encoder.remaining().div_ceil(self.slice_producers);
        producers > self.slice_producers / SMALL_SHARES
            && self.queue.iter().map(slices).sum::<usize>() < QUEUED_SLICES_MAX
    }
}

impl Store {
    /// For tests: even small snapshots of producers and of marks take several steps.
    pub fn shorten_snapshot_slices(&mut self) {
        self.snapshots.slice_producers = SMALL_SHARES;
        self.ledger.restated_per_block = 1;
    }

    /// [`Store::producers_saved`] follows.
    pub(crate) fn write_snapshot(&mut self, log: LogId, path: String, encoder: ProducersEncoder) {
        self.logs[log].operations += 1;

        // Retention waits for a moment without a snapshot under way. A log that rolls faster than its
        // slices run would never have one.
        let is_behind = self.snapshots.queue.iter().any(|it| it.log == log);
        let is_sliced = self.shutdown == Shutdown::Serving
            && !is_behind
            && self.snapshots.takes(encoder.remaining());
        self.snapshots
            .queue
            .push_back(QueuedSnapshot { log, path, encoder });
        if !is_sliced {
            self.finish_snapshots(|it| it == log);
        }
    }

    /// Encodes one slice.
    pub(crate) fn step_snapshots(&mut self) {
        let ProducerSnapshots {
            queue,
            slice_producers,
        } = &mut self.snapshots;
        if let Some(first) = queue.front_mut() {
            first.encoder.step(*slice_producers);
        }
        if let Some(encoded) = queue.pop_front_if(|it| it.encoder.remaining() == 0) {
            self.issue_snapshot(encoded);
        }
    }

    /// Issues the queued snapshots of some logs now.
    pub(crate) fn finish_snapshots(&mut self, is_chosen: impl Fn(LogId) -> bool) {
        while let Some(at) = self.snapshots.queue.iter().position(|it| is_chosen(it.log))
            && let Some(snapshot) = self.snapshots.queue.remove(at)
        {
            self.issue_snapshot(snapshot);
        }
    }

    fn issue_snapshot(&mut self, QueuedSnapshot { log, path, encoder }: QueuedSnapshot) {
        let bytes = encoder.finish();
        let write = DiskOperation::WriteWhole { path, bytes };
        self.outbox
            .request_in_background(token(TokenKind::Producers, log.0), write);
    }
}
