//! Replicas of a compacted partition announce their generations, and each copies the greatest one.
//!
//! | a replica | copies | and then |
//! |---|---|---|
//! | has committed a greater base | that generation | swaps, and keeps its live log |
//! | ends below its leader's base | the leader's generation | is reset to the base (`replicas/reset`) |
//! | has corrupt files | their pieces, from the same generation | opens them again |
//!
//! Only a replica that leads or follows in the same epoch can make a generation wanted: after an unclean
//! election, another one may have other records. Any replica can supply pieces, since equal ids mean equal
//! bytes. If the wanted generation is corrupt wherever it is, a replica with an intact log makes a greater
//! one. `copy` fetches, and `supply` responds.

mod copy;
mod supply;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::RangeInclusive;

use highwater_base::mutants::mutant;
use highwater_base::{Epoch, GenerationId, NodeId, Now, Offset};
use highwater_consensus::Partition;
use highwater_membership::Cluster;
use highwater_peer::{GenerationEntry, GenerationStatus};
use highwater_store::{LogId, Store, StoreEvent};

use self::copy::Copy;
use self::supply::Supply;
use crate::local::Local;
use crate::{Replicator, Step};

const ANNOUNCE_MS: u64 = 500;
/// So many logs are announced at a time, and then there is a pause.
const ANNOUNCED_MAX: usize = 256;
const PAUSE_MS: u64 = 50;
/// Copies under way on a core. Further logs are queued.
const COPIES_MAX: usize = 4;

/// What a core knows of a log's generations.
#[derive(Debug, Default)]
struct Known {
    /// The last status of each other replica, and whether it can supply that generation.
    peers: BTreeMap<NodeId, (GenerationStatus, bool)>,
    delete_retention_ms: i64,
    is_interim: bool,
    announce_at_ns: Option<u64>,
    /// Until then another replica counts as copying this one's generation.
    copied_until_ns: u64,
    /// The number of pieces that each other replica was sent.
    supplied: BTreeMap<NodeId, u64>,
    /// The last copy that failed, how often it has, and when it is tried again.
    failure: Option<(GenerationId, u32, u64)>,
}

/// See the module.
#[derive(Debug, Default)]
pub(crate) struct Generations {
    logs: BTreeMap<LogId, Known>,
    announcements: BTreeSet<(u64, LogId)>,
    pause_until_ns: u64,
    /// Logs that may want a copy.
    line: BTreeSet<LogId>,
    copies: BTreeMap<LogId, Copy>,
    /// Statuses with producer state, for the next flush.
    responses: VecDeque<(LogId, NodeId, Vec<u8>)>,
    supply: Supply,
    /// Bytes received since the process began.
    pub copied_bytes: u64,
}

impl Generations {
    fn announce_at(&mut self, log: LogId, at_ns: u64) {
        let former = self
            .logs
            .entry(log)
            .or_default()
            .announce_at_ns
            .replace(at_ns);
        self.announcements.remove(&(former.unwrap_or(0), log));
        self.announcements.insert((at_ns, log));
    }

    /// A log was opened, or has another generation.
    pub fn check(&mut self, store: &Store, log: LogId) {
        if store.generation_id(log).is_some() {
            self.announce_at(log, 0);
            self.line.insert(log);
        }
    }

    /// A log is gone, with its draft.
    pub fn forget(&mut self, log: LogId) {
        let at_ns = self.logs.remove(&log).and_then(|it| it.announce_at_ns);
        self.announcements.remove(&(at_ns.unwrap_or(0), log));
        self.line.remove(&log);
        self.copies.remove(&log);
        self.supply.forget(log);
    }

    /// The next flush sends a node the status of a log, with the producer state before its base.
    pub fn respond(&mut self, log: LogId, to: NodeId, producers: Vec<u8>) {
        self.responses.push_back((log, to, producers));
    }

    pub fn deadline_ns(&self) -> Option<u64> {
        let announce_ns = self
            .announcements
            .first()
            .map(|it| it.0.max(self.pause_until_ns));
        let begin_ns = (!self.line.is_empty() && self.copies.len() < COPIES_MAX).then_some(0);
        self.copies
            .values()
            .map(|it| it.look_at_ns)
            .chain(announce_ns)
            .chain(begin_ns)
            .min()
    }

    /// Whether [`Replicator::exchange_generations`] has something to do in this turn.
    #[inline]
    pub fn has_work(&self) -> bool {
        !self.copies.is_empty() || !self.responses.is_empty() || self.supply.has_work()
    }
}

impl Local {
    /// Another replica has said something of a generation.
    pub fn take_generation<M>(
        &mut self,
        step: &mut Step<'_, M>,
        (log, node): (LogId, NodeId),
        entry: &GenerationEntry<'_>,
    ) {
        match *entry {
            GenerationEntry::Status(status) | GenerationEntry::ProducersAtBase(status, _) => {
                self.generations
                    .logs
                    .entry(log)
                    .or_default()
                    .peers
                    .insert(node, (status, true));
                self.generations.line.insert(log);
            }
            GenerationEntry::PieceRequest(name) => self.supply_piece(step, (log, node), name),
            GenerationEntry::Piece(name, bytes) => {
                if let Some(copy) = self.generations.copies.get_mut(&log) {
                    self.generations.copied_bytes += bytes.map_or(0, <[u8]>::len) as u64;
                    copy.take(step.now, node, name, bytes);
                }
            }
        }
    }

    pub fn handle_generation_event<M>(&mut self, step: &Step<'_, M>, event: &StoreEvent) {
        match *event {
            StoreEvent::Compacted { log } | StoreEvent::Damaged { log, .. } => {
                self.generations.check(step.store, log)
            }
            StoreEvent::PieceRead { ticket, ref bytes } => self.piece_read(step.now, ticket, bytes),
            _ => {}
        }
    }

    /// The generation that a log should copy, or repair.
    fn wanted(&self, store: &Store, log: LogId) -> Option<GenerationId> {
        let (known, own) = (self.generations.logs.get(&log)?, store.generation(log));
        if let Some((leader, base)) = self.replicas.awaited_reset(log) {
            let offered = known
                .peers
                .get(&leader)
                .map(|it| it.0.id)
                .filter(|id| id.base == base);
            if offered.is_some() && own.is_none_or(|it| it.id.base < base) {
                return offered;
            }
        }
        let epoch = self.replicas.epoch(log)?;
        let is_corrupt = store.intact_end(log) < store.durable_end(log);
        let bases = store.log_start(log).plus(1)..=store.committed_durable_end(log);
        let offers = known.peers.values().filter(|(status, supplies)| {
            *supplies && may_copy(status, epoch, &bases) && (!status.is_interim || is_corrupt)
        });
        let greater = offers
            .map(|it| it.0.id)
            .max()
            .filter(|id| Some(*id) > own.map(|it| it.id));
        greater.or(own.filter(|it| it.is_corrupt).map(|it| it.id))
    }

    fn status(&self, now: Now, store: &Store, log: LogId) -> Option<GenerationStatus> {
        let known = self.generations.logs.get(&log)?;
        Some(GenerationStatus {
            id: store.generation_id(log)?,
            epoch: self.replicas.epoch(log)?,
            log_start: store.log_start(log),
            aged_base: store.aged_base(now, log, known.delete_retention_ms),
            is_interim: known.is_interim,
        })
    }
}

/// Whether a peer's generation is of this replica's records. In another epoch the peer may have
/// records that an unclean election has discarded.
fn may_copy(status: &GenerationStatus, epoch: Epoch, bases: &RangeInclusive<Offset>) -> bool {
    (status.epoch == epoch || mutant("K04")) && bases.contains(&status.id.base)
}

impl Replicator {
    /// The `delete.retention.ms` of a log that is compacted, or was.
    pub fn set_delete_retention_ms(&mut self, log: LogId, delete_retention_ms: i64) {
        self.local
            .generations
            .logs
            .entry(log)
            .or_default()
            .delete_retention_ms = delete_retention_ms;
    }

    /// Whether the next pass replaces the generation at once, so that no replica should copy it.
    pub fn set_interim(&mut self, log: LogId, is_interim: bool) {
        let generations = &mut self.local.generations;
        let known = generations.logs.get_mut(&log);
        if known.is_some_and(|it| std::mem::replace(&mut it.is_interim, is_interim)) && !is_interim
        {
            generations.announce_at(log, 0);
        }
    }

    /// Whether a replica is copying the generation of a log, or this one is copying another.
    #[must_use]
    pub fn is_copying(&self, now: Now, log: LogId) -> bool {
        let generations = &self.local.generations;
        generations.copies.contains_key(&log)
            || generations
                .logs
                .get(&log)
                .is_some_and(|it| !now.reached(it.copied_until_ns))
    }

    /// The number of pieces of a log's generations that a node was sent.
    #[must_use]
    pub fn supplied_pieces(&self, log: LogId, to: NodeId) -> u64 {
        let known = self.local.generations.logs.get(&log);
        known
            .and_then(|it| it.supplied.get(&to).copied())
            .unwrap_or(0)
    }

    /// The lowest base that another replica has had for `delete.retention.ms`, and that replica.
    #[must_use]
    pub fn aged_elsewhere(&self, cluster: &Cluster, log: LogId) -> Option<(Offset, NodeId)> {
        let assignment = cluster.partition(self.local.partition_of(log)?)?;
        let known = self.local.generations.logs.get(&log);
        let aged = |node| {
            known
                .and_then(|it| it.peers.get(&node))
                .map_or(Offset::ZERO, |it| it.0.aged_base)
        };
        let others = assignment
            .replicas()
            .filter(|node| *node != self.local.me.node);
        others.map(|node| (aged(node), node)).min()
    }

    /// Bytes of generations that this core has received since the process began.
    #[must_use]
    pub fn copied_bytes(&self) -> u64 {
        self.local.generations.copied_bytes
    }

    /// Announces generations and begins copies, if it is time.
    pub(crate) fn tick_generations<M>(&mut self, step: &mut Step<'_, M>) {
        let now = step.now;
        if now.reached(self.local.generations.pause_until_ns) {
            for _ in 0..ANNOUNCED_MAX {
                let generations = &mut self.local.generations;
                let Some(&(_, log)) = generations
                    .announcements
                    .first()
                    .filter(|it| now.reached(it.0))
                else {
                    break;
                };
                generations.pause_until_ns = now.plus_ms(PAUSE_MS);
                self.announce(step, log);
            }
        }
        for _ in 0..ANNOUNCED_MAX {
            let generations = &mut self.local.generations;
            let Some(log) = (generations.copies.len() < COPIES_MAX)
                .then(|| generations.line.pop_first())
                .flatten()
            else {
                break;
            };
            self.begin_copy(step, log);
        }
    }

    fn announce<M>(&mut self, step: &Step<'_, M>, log: LogId) {
        let generations = &mut self.local.generations;
        generations.announcements.pop_first();
        generations.logs.entry(log).or_default().announce_at_ns = None;
        let Some((own, partition)) = step.store.generation(log).zip(self.local.partition_of(log))
        else {
            return;
        };
        self.local
            .generations
            .announce_at(log, step.now.plus_ms(ANNOUNCE_MS));
        self.local
            .generations
            .line
            .extend(own.is_corrupt.then_some(log));
        for node in self.local.nodes_with(step, partition) {
            self.send_status(step, (log, partition), node, None);
        }
    }

    fn send_status<M>(
        &mut self,
        step: &Step<'_, M>,
        (log, partition): (LogId, Partition),
        to: NodeId,
        producers: Option<&[u8]>,
    ) {
        if let Some(status) = self.local.status(step.now, step.store, log)
            && let Some(link) = self.link_for(step, to, partition)
        {
            link.frame().generation(partition, status, producers);
        }
    }

    /// At the end of a turn: sends responses, and goes on with the copies.
    pub(crate) fn exchange_generations<M>(&mut self, step: &mut Step<'_, M>) {
        while let Some((log, to, producers)) = self.local.generations.responses.pop_front() {
            if let Some(partition) = self.local.partition_of(log) {
                self.send_status(step, (log, partition), to, Some(&producers));
            }
        }
        self.send_pieces(step);
        let mut from = LogId(0);
        while let Some((&log, _)) = self.local.generations.copies.range(from..).next() {
            self.continue_copy(step, log);
            from = LogId(log.0 + 1);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_generation_of_this_epoch_and_of_committed_records_is_copied() {
        let status = GenerationStatus {
            id: GenerationId {
                base: Offset(5),
                counter: 1,
                nonce: 1,
            },
            epoch: Epoch(2),
            log_start: Offset::ZERO,
            aged_base: Offset::ZERO,
            is_interim: false,
        };
        let is_copied = |(epoch, end)| may_copy(&status, Epoch(epoch), &(Offset(1)..=Offset(end)));
        assert_eq!(
            [(2, 5), (2, 4), (1, 5), (3, 5)].map(is_copied),
            [true, false, false, false]
        );
    }
}
