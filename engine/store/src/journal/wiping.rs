//! Overwrites released blocks with zeros. Otherwise their records stay in the file until the ring comes
//! round, which on a quiet core is never.
//!
//! A wipe works on the free part of the ring, and names each place by the sequence that it will hold next:
//! place `n` has block `n - blocks`, or a block of an earlier run. Three rules keep it safe:
//!
//! * It zeroes only blocks whose release is durable in the ledger, so no startup replays or misses them.
//! * The journal writes nothing at or after the piece that is being zeroed. Appends go to their segments
//!   meanwhile, as they do when the journal is full.
//! * It goes from the oldest block to the newest, so an interrupted wipe leaves the latest release.

use highwater_base::Now;
use highwater_base::mutants::mutant;

use super::ring::{FIRST_SEQUENCE, ZERO_BLOCKS};
use crate::shutdown::Shutdown;
use crate::store::Store;

/// How far a journal is wiped, and how far it has to be.
#[derive(Debug, Default)]
pub(super) struct Wipe {
    /// The first place that may hold a block which has to go.
    next: u64,
    /// The blocks before this sequence have to go. `None` while no wipe is under way.
    target: Option<u64>,
    /// The wipe has skipped places before this one, because writes of the journal replace them.
    skipped: u64,
    /// How many blocks from the front of the file earlier runs may have written.
    inherited_blocks: u64,
    /// The monotonic time of the last request by [`Store::wipe_journal_since`], and its target.
    requested: Option<(u64, u64)>,
}

impl Wipe {
    /// For a file that this run has created.
    pub fn of_new_file(blocks: u64) -> Wipe {
        Wipe {
            next: FIRST_SEQUENCE + blocks,
            ..Wipe::default()
        }
    }

    /// For the file of an earlier run.
    pub fn of_inherited_file(inherited_blocks: u64) -> Wipe {
        Wipe {
            inherited_blocks,
            ..Wipe::default()
        }
    }

    pub fn is_under_way(&self) -> bool {
        self.target.is_some()
    }

    /// The places before `end` are zeroed.
    pub fn advance(&mut self, end: u64) {
        self.next = end;
    }

    /// The disk has refused. A clean stop must not wait for it, so only the next request tries again.
    pub fn abandon(&mut self) {
        (self.target, self.requested) = (None, None);
    }
}

impl Store {
    /// Begins to remove from the journal's file all that it has taken so far, in this run or in an earlier
    /// one. Those records are flushed to their segments first. A clean stop waits for the wipe.
    pub fn wipe_journal(&mut self) {
        let ring = &mut self.journal.ring;
        if ring.file().is_none() || !matches!(self.shutdown, Shutdown::Serving | Shutdown::Draining)
        {
            return;
        }

        ring.wipe.target = Some(ring.used.end);
        self.settle_all_soon();
        self.step_wipe();
    }

    /// Whether the journal's file has nothing that it took before the monotonic time `since_ns`. The first
    /// call with a time begins the wipe.
    pub fn wipe_journal_since(&mut self, now: Now, since_ns: u64) -> bool {
        let ring = &mut self.journal.ring;
        if ring.file().is_none() {
            return true;
        }

        let earlier = ring.wipe.requested.filter(|(at_ns, _)| *at_ns >= since_ns);
        let request = earlier.unwrap_or((now.monotonic_ns.max(since_ns), ring.used.end));
        ring.wipe.requested = Some(request);
        if earlier.is_none() {
            self.wipe_journal();
        }

        let (ring, oldest_write) = (&self.journal.ring, self.journal.writes.oldest());
        ring.wipe.next >= request.1 + ring.blocks
            && oldest_write.is_none_or(|write| write.first_block >= ring.wipe.skipped)
    }

    /// Zeroes the next piece, if the ledger has released it and the file is free.
    pub(super) fn step_wipe(&mut self) {
        let ring = &mut self.journal.ring;
        let Some((target, file)) = ring.wipe.target.zip(ring.free_file()) else {
            return;
        };
        let released = if mutant("K35") {
            target
        } else {
            target.min(self.journal.settling.confirmed())
        };
        let end = released + ring.blocks;
        let written_blocks = ring.zeroed.max(ring.wipe.inherited_blocks);

        let wipe = &mut ring.wipe;
        if wipe.next < ring.used.end {
            (wipe.next, wipe.skipped) = (ring.used.end, ring.used.end);
        }
        // The rest of this lap has never been written.
        if wipe.next < end && wipe.next % ring.blocks >= written_blocks {
            wipe.next = wipe.next.next_multiple_of(ring.blocks).min(end);
        }
        if wipe.next >= end || written_blocks == 0 {
            wipe.next = wipe.next.max(end);
            wipe.target.take_if(|_| wipe.next >= target + ring.blocks);
            return;
        }

        let from = wipe.next;
        let count = (written_blocks - from % ring.blocks)
            .min(end - from)
            .min(ZERO_BLOCKS);
        self.zero_places(file, from..from + count);
    }
}
