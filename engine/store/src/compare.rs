//! Replicas are held against each other in the background. Each may pass every check by itself, and have
//! other records than the rest.
//!
//! What the scrubber has read of a replicated log it tells as a [`Digest`]. The host of a leader sends that
//! to the followers, whose scrubbers read the same offsets, at their pace and before anything else. A
//! difference is reported to the host: nothing here can know which replica is right.

use std::collections::VecDeque;

use highwater_base::crc::crc32c;
use highwater_base::{BatchHeader, Digest, Now, Offset};

use crate::PartitionKey;
use crate::log::{LogId, Quorum};
use crate::store::{Store, StoreEvent};
use crate::stretch::Stretch;

/// Digests that wait, each of up to half a MiB; further ones are skipped.
const WAITING_MAX: usize = 4096;
/// A follower has heard within this time that what a digest is of is committed.
const DELAY_MS: u64 = 200;

/// What came of the digests of other replicas, since the process began.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Compared {
    pub equal: u64,
    pub different: u64,
    /// Too many waited, or this replica did not have all of their offsets.
    pub skipped: u64,
}

#[derive(Debug)]
struct Comparison {
    log: LogId,
    key: PartitionKey,
    due_ns: u64,
    theirs: Digest,
    /// As far as it was read.
    mine: Digest,
}

/// See the module.
#[derive(Debug, Default)]
pub(crate) struct Comparisons {
    waiting: VecDeque<Comparison>,
    /// The scrubber reads for this one, which counts as skipped unless that succeeds.
    reading: Option<Comparison>,
    pub done: Compared,
}

impl Comparisons {
    /// A read of the scrubber has ended, whatever came of it.
    pub fn end_read(&mut self) {
        self.done.skipped += u64::from(self.reading.take().is_some());
    }
}

fn empty_at(offset: Offset) -> Digest {
    Digest {
        from: offset,
        to: offset,
        checksum: 0,
    }
}

/// The batches in bytes that were checked.
fn headers(mut bytes: &[u8]) -> impl Iterator<Item = BatchHeader> {
    std::iter::from_fn(move || {
        let header = BatchHeader::parse(bytes).ok()?;
        bytes = bytes.get(header.total_bytes()..)?;
        Some(header)
    })
}

fn extended(digest: Digest, header: BatchHeader) -> Digest {
    let numbers = [
        i64::from(digest.checksum),
        header.base_offset,
        i64::from(header.partition_leader_epoch),
        i64::from(header.crc),
    ];
    Digest {
        to: header.next_offset(),
        checksum: crc32c(numbers.map(i64::to_le_bytes).as_flattened()),
        ..digest
    }
}

impl Store {
    /// Another replica has this. [`StoreEvent::Differs`] follows if this one has something else.
    pub fn compare(&mut self, now: Now, log: LogId, theirs: Digest) {
        if self.logs[log].ends.settled().offset < theirs.to {
            self.settle_soon(log);
        }
        let comparisons = &mut self.comparisons;
        if comparisons.waiting.len() >= WAITING_MAX || theirs.from >= theirs.to {
            comparisons.done.skipped += 1;
            return;
        }
        comparisons.waiting.push_back(Comparison {
            log,
            key: self.logs[log].key,
            due_ns: now.plus_ms(DELAY_MS),
            theirs,
            mine: empty_at(theirs.from),
        });
    }

    /// What came of that so far.
    #[must_use]
    pub fn compared(&self) -> Compared {
        self.comparisons.done
    }

    /// What the scrubber reads next for a comparison.
    pub(crate) fn stretch_to_compare(&mut self, now: Now) -> Option<Stretch> {
        while now.reached(self.comparisons.waiting.front()?.due_ns) {
            let next = self.comparisons.waiting.pop_front()?;
            // It may have been dropped, and its id be another's.
            let has_it = self.key(next.log) == Some(next.key)
                && self.logs[next.log].ends.committed_on_disk().offset >= next.theirs.to;
            let stretch =
                || self.logs[next.log].stretch_at(next.log, next.mine.to, self.check_bytes());
            if let Some(stretch) = has_it.then(stretch).flatten() {
                self.comparisons.reading = Some(next);
                return Some(stretch);
            }
            self.comparisons.done.skipped += 1;
        }
        None
    }

    /// The scrubber has found nothing wrong with a stretch, which is in these blocks.
    pub(crate) fn digest(&mut self, stretch: &Stretch, blocks: &[u8]) {
        let (log, ends) = (stretch.log, &self.logs[stretch.log].ends);
        let [from, to] = [stretch.from, stretch.to].map(|at| (at.0 - stretch.start()) as usize);
        let headers = headers(blocks.get(from..to).unwrap_or_default());
        if let Some(comparison) = self.comparisons.reading.take() {
            self.go_on_comparing(comparison, headers);
        } else if ends.quorum() == Quorum::OfSeveral {
            let (start, committed) = (ends.start(), ends.committed().offset);
            let is_shared =
                |it: &BatchHeader| start < it.next_offset() && it.next_offset() <= committed;
            let mut shared = headers.filter(is_shared).peekable();
            if let Some(first) = shared.peek().map(|it| Offset(it.base_offset)) {
                let digest = shared.fold(empty_at(first), extended);
                self.outbox.event(StoreEvent::Digested { log, digest });
            }
        }
    }

    fn go_on_comparing(
        &mut self,
        comparison: Comparison,
        headers: impl Iterator<Item = BatchHeader>,
    ) {
        let Comparison {
            log, theirs, mine, ..
        } = comparison;
        let within =
            headers.filter(|it| mine.to < it.next_offset() && it.base_offset < theirs.to.0);
        let mine = within.fold(mine, extended);
        let comparisons = &mut self.comparisons;
        if mine.to < theirs.to {
            comparisons
                .waiting
                .push_front(Comparison { mine, ..comparison });
        } else if mine == theirs {
            comparisons.done.equal += 1;
        } else {
            comparisons.done.different += 1;
            self.outbox.event(StoreEvent::Differs {
                log,
                digest: theirs,
                own_checksum: mine.checksum,
            });
        }
    }
}
