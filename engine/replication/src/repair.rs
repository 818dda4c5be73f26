//! Logs with holes get what they lack from other nodes that have the partition: one piece at a time for the
//! whole core, each when the one before it is on the disk. So a repair takes no more of the network and of
//! both disks than a follower with one piece on its way, and waits behind everything else of its turns.
//!
//! Any replica may answer, a follower the leader and the other way round: what is taken is committed, and
//! the store holds it against what it knows (`highwater_store::Store::repair`). What no replica has is
//! lost: the log takes no more records, somebody has to know, and it is looked for again now and then.

use std::collections::VecDeque;

use highwater_base::mutants::mutant;
use highwater_base::{NodeId, Now, Offset};
use highwater_consensus::Partition;
use highwater_links::Peer;
use highwater_port::ConnectionId;
use highwater_store::{LogId, ReadError, RepairError, StoreEvent};

use crate::effect::{Effect, Step};
use crate::local::Local;
use crate::replicator::Replicator;
use crate::sending::send_piece;

/// Bytes of batches in one answer, but at least one batch.
const PIECE_BYTES_MAX: usize = 256 << 10;
/// Another node is asked when one does not answer within this time.
const ANSWER_MS: u64 = 1_000;
/// What is not at hand there, or has no place here, is asked for again after this time, and of another node
/// after so many times.
const AGAIN_MS: u64 = 5;
const TRIES_MAX: u32 = 20;
/// The same when no node that can be reached has any of what is missing.
const SEARCH_AGAIN_MS: u64 = 250;

/// What was repaired since the process began.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Repaired {
    pub batches: u64,
    pub bytes: u64,
}

/// What a core waits for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Awaits {
    /// The time to go on.
    #[default]
    Time,
    Answer(Peer),
    Disk,
}

/// See the module.
#[derive(Debug, Default)]
pub(crate) struct Repairs {
    /// Logs with holes, each once, in the order in which they are looked at.
    damaged: VecDeque<LogId>,
    /// So many of them in a row lack something that nobody had.
    failed_searches: usize,
    awaits: Awaits,
    /// When to go on, whatever is awaited.
    at_ns: u64,
    /// Of the first log: where the missing piece begins that is asked for.
    from: Offset,
    /// How often the same node was asked for it.
    tries: u32,
    /// The nodes that did not have it, and whether they said so.
    without: Vec<(NodeId, bool)>,
    /// Holes in front of this offset were looked for.
    looked_up_to: Offset,
    /// No replica has something that lies there.
    is_lost: bool,
    pub repaired: Repaired,
}

impl Repairs {
    /// A log has a hole.
    pub fn note(&mut self, log: LogId) {
        if !self.damaged.contains(&log) {
            self.damaged.push_back(log);
            self.failed_searches = 0;
        }
        if self.awaits == Awaits::Time {
            self.at_ns = 0;
        }
    }

    /// A log is gone.
    pub fn forget(&mut self, log: LogId) {
        if self.damaged.front() == Some(&log) {
            self.next_log();
            self.damaged.pop_back();
        }
        self.damaged.retain(|known| *known != log);
    }

    /// The first log has had its turn.
    fn next_log(&mut self) {
        self.damaged.rotate_left(1);
        (self.awaits, self.at_ns) = (Awaits::Time, 0);
        (self.looked_up_to, self.is_lost) = (Offset::ZERO, false);
        self.without.clear();
    }

    fn go_on_after(&mut self, now: Now, milliseconds: u64) {
        (self.awaits, self.at_ns) = (Awaits::Time, now.plus_ms(milliseconds));
    }

    /// When there is something to do.
    pub fn deadline_ns(&self) -> Option<u64> {
        let waits = !self.damaged.is_empty() && self.awaits != Awaits::Disk;
        waits.then_some(self.at_ns)
    }

    /// The store says something.
    pub fn handle(&mut self, now: Now, event: &StoreEvent) {
        match *event {
            StoreEvent::Damaged { log, .. } => self.note(log),
            StoreEvent::Repaired { batches, bytes, .. } => {
                self.repaired.batches += batches as u64;
                self.repaired.bytes += bytes as u64;
                self.failed_searches = 0;
                self.go_on_after(now, 0);
            }
            StoreEvent::NotRepaired { .. } => self.go_on_after(now, SEARCH_AGAIN_MS),
            _ => {}
        }
    }

    /// A node does not have the piece that is asked for, or is silent.
    fn note_without(&mut self, now: Now, node: NodeId, says_so: bool) {
        self.without.push((node, says_so));
        self.tries = 0;
        self.go_on_after(now, 0);
    }
}

impl Replicator {
    /// Asks for the next piece that is missing, if it is time.
    pub(crate) fn repair<M>(&mut self, step: &mut Step<'_, M>) {
        let now = step.now;
        let is_due = |repairs: &Repairs| repairs.deadline_ns().is_some_and(|at| now.reached(at));
        while is_due(&self.local.repairs) {
            let repairs = &mut self.local.repairs;
            if let Awaits::Answer(silent) = repairs.awaits {
                repairs.note_without(now, silent.node, false);
            }
            let log = repairs.damaged[0];
            let Some(missing) = step.store.missing(log, repairs.looked_up_to) else {
                self.end_search(step, log);
                continue;
            };
            if repairs.from.0 != missing.from {
                (repairs.from, repairs.tries) = (Offset(missing.from), 0);
                repairs.without.clear();
            }
            match self.ask_for_missing(step, log) {
                Some(peer) => {
                    let repairs = &mut self.local.repairs;
                    repairs.awaits = Awaits::Answer(peer);
                    repairs.at_ns = now.plus_ms(ANSWER_MS);
                }
                None => self.local.repairs.looked_up_to = Offset(missing.from + 1),
            }
        }
    }

    /// All holes of the first log were looked for: what is left of them nobody has at the moment.
    fn end_search<M>(&mut self, step: &mut Step<'_, M>, log: LogId) {
        let repairs = &mut self.local.repairs;
        let is_whole = step.store.holes(log).is_empty();
        let is_lost = repairs.is_lost && !is_whole;
        if step.store.set_lost(log, is_lost) && is_lost {
            step.effects.push_back(Effect::Unrepairable(log));
        }
        repairs.next_log();
        if is_whole {
            repairs.damaged.pop_back();
            return;
        }
        repairs.failed_searches += 1;
        if repairs.failed_searches >= repairs.damaged.len() {
            repairs.failed_searches = 0;
            repairs.go_on_after(step.now, SEARCH_AGAIN_MS);
        }
    }

    /// Asks the next node that may have the missing piece of a log.
    fn ask_for_missing<M>(&mut self, step: &mut Step<'_, M>, log: LogId) -> Option<Peer> {
        let partition = self.local.partition_of(log)?;
        let nodes = self.local.nodes_with(step, partition);
        let repairs = &mut self.local.repairs;
        let mut says = nodes
            .iter()
            .map(|node| repairs.without.contains(&(*node, true)));
        repairs.is_lost |= says.all(|says_so| says_so);
        let from = repairs.from;
        for node in nodes {
            let is_asked = |(asked, _): &(NodeId, bool)| *asked == node;
            if self.local.repairs.without.iter().any(is_asked) {
                continue;
            }
            if let Some(link) = self.link_for(step, node, partition) {
                link.frame().missing(partition, from);
                return self.local.peer_with(step, node, partition);
            }
        }
        None
    }

    /// Another node lacks what its log had at an offset.
    pub(crate) fn send_missing<M>(
        &mut self,
        step: &mut Step<'_, M>,
        connection: ConnectionId,
        (peer, partition, from): (Peer, Partition, Offset),
    ) {
        let Some(link) = self.links.on(connection) else {
            return;
        };
        let (store, mut pieces) = (&mut *step.store, Vec::new());
        let log = self.local.log_of(partition);
        let read = log.map(|log| store.read_for_repair(log, from, PIECE_BYTES_MAX, &mut pieces));
        let is_corrupt = matches!(
            read,
            Some(Err(ReadError::Hole { .. } | ReadError::Unreadable { .. }))
        );
        // A follower that ends before its leader's hole can never copy those records.
        let is_short =
            partition != self.local.metadata && log.is_some_and(|log| store.log_end(log) <= from);
        let batches = (!is_corrupt && !is_short).then(|| pieces.into_iter().map(send_piece));
        link.found(step.now, partition, from, batches, step.out);
        if let (Some(log), Some(Err(ReadError::OutOfRange { log_start, .. }))) = (log, read)
            && from < log_start
            && partition != self.local.metadata
        {
            // The producer state at the log start tells the other node how far the log is deleted.
            let start = step.store.log_start(log);
            let offset = match step.store.generation_id(log) {
                Some(id) if from >= start => id.base,
                Some(_) => start,
                None => log_start,
            };
            self.local.export_producers(step, (log, offset), peer.node);
        }
    }
}

impl Local {
    /// Another replica has deleted the records before `log_start`. A hole there will never be repaired, and
    /// retention waits for repairs, so this log deletes it too.
    pub fn follow_deletion<M>(step: &mut Step<'_, M>, log: LogId, log_start: Offset) {
        step.store.note_peer_start(log, log_start);
        let mut holes = step.store.holes(log).iter();
        let last = holes.rfind(|hole| hole.from < log_start.0);
        if let Some(end) = last.map(|hole| log_start.min(Offset(hole.to)))
            && end <= step.store.committed_end(log)
            && !mutant("P50")
        {
            step.store.follow_log_start(log, end);
        }
    }

    /// Another node has answered.
    pub fn take_found<M>(
        &mut self,
        step: &mut Step<'_, M>,
        (peer, partition, from): (Peer, Partition, Offset),
        batches: Option<&[u8]>,
    ) {
        let log = self.log_of(partition);
        let repairs = &mut self.repairs;
        let is_awaited = repairs.awaits == Awaits::Answer(peer) && repairs.from == from;
        let Some(log) = log.filter(|log| is_awaited && repairs.damaged.front() == Some(log)) else {
            return;
        };
        let Some(batches) = batches else {
            return repairs.note_without(step.now, peer.node, true);
        };
        if batches.is_empty() {
            repairs.tries += 1;
            return match repairs.tries < TRIES_MAX {
                true => repairs.go_on_after(step.now, AGAIN_MS),
                false => repairs.note_without(step.now, peer.node, false),
            };
        }
        match step.store.repair(log, from, batches) {
            Ok(()) => repairs.awaits = Awaits::Disk,
            Err(RepairError::Busy) => repairs.go_on_after(step.now, AGAIN_MS),
            Err(RepairError::Outdated) => repairs.go_on_after(step.now, 0),
            Err(RepairError::Refused(why)) => {
                let node = peer.node;
                step.effects.push_back(Effect::RepairRejected {
                    log,
                    node,
                    from,
                    why,
                });
                repairs.note_without(step.now, node, false);
            }
        }
    }
}
