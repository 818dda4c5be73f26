//! Responds to requests for the pieces of a generation. The store reads and verifies each one; the link's
//! window and an operator's throttle apply as they do to batches.

use std::collections::BTreeMap;

use highwater_base::{BufferSlice, NodeId, Now};
use highwater_peer::{PieceName, Refusal};
use highwater_port::SendPiece;
use highwater_store::generation::{Piece, PieceError};
use highwater_store::{LogId, Store};

use crate::local::Local;
use crate::{Replicator, Step};

/// A replica counts as copying for so long after it has asked for a piece that can be sent. Under a
/// throttle only a piece that is sent counts, or a rate of zero would stop compaction.
const COPYING_MS: u64 = 1_000;

#[derive(Debug, Default)]
pub(super) struct Supply {
    /// Reads under way, by ticket. A repair asks its own node first.
    reads: BTreeMap<u64, (LogId, NodeId, PieceName)>,
    next_ticket: u64,
    responses: Vec<(LogId, NodeId, PieceName, Result<SendPiece, Refusal>)>,
}

fn refusal(error: PieceError) -> Refusal {
    match error {
        PieceError::Busy => Refusal::Busy,
        PieceError::Absent => Refusal::Absent,
        PieceError::Corrupt => Refusal::Corrupt,
    }
}

impl Supply {
    pub fn has_work(&self) -> bool {
        !self.responses.is_empty()
    }

    pub fn forget(&mut self, log: LogId) {
        self.reads.retain(|_, read| read.0 != log);
        self.responses.retain(|response| response.0 != log);
    }

    /// Begins to read a piece of a file for a node.
    pub fn read(
        &mut self,
        store: &mut Store,
        (log, to): (LogId, NodeId),
        name: PieceName,
    ) -> Result<(), Refusal> {
        let (file, position, len) = name.range.ok_or(Refusal::Absent)?;
        self.next_ticket += 1;
        store
            .read_piece(
                log,
                name.id,
                Piece {
                    file,
                    position,
                    len,
                },
                self.next_ticket,
            )
            .map_err(refusal)?;
        self.reads.insert(self.next_ticket, (log, to, name));
        Ok(())
    }
}

impl Local {
    pub(super) fn supply_piece<M>(
        &mut self,
        step: &mut Step<'_, M>,
        (log, to): (LogId, NodeId),
        name: PieceName,
    ) {
        let supply = &mut self.generations.supply;
        let manifest = step.store.manifest(log, name.id).map_err(refusal);
        let is_throttled = name.range.is_some() && self.replicas.is_throttled(log, to);
        if let Some(known) = self
            .generations
            .logs
            .get_mut(&log)
            .filter(|_| manifest.is_ok() && !is_throttled)
        {
            known.copied_until_ns = step.now.plus_ms(COPYING_MS);
        }
        let response = match (manifest, name.range) {
            (Err(refusal), _) => Err(refusal),
            (Ok(manifest), None) => Ok(SendPiece::Bytes(manifest.encode())),
            (Ok(_), Some((.., len)))
                if !self.replicas.admit_piece(step.now, (log, to), len as usize) =>
            {
                Err(Refusal::Busy)
            }
            (Ok(_), Some(_)) => match supply.read(step.store, (log, to), name) {
                Ok(()) => return,
                Err(refusal) => Err(refusal),
            },
        };
        supply.responses.push((log, to, name, response));
    }

    pub(super) fn piece_read(
        &mut self,
        now: Now,
        ticket: u64,
        bytes: &Result<BufferSlice, PieceError>,
    ) {
        let generations = &mut self.generations;
        let Some((log, to, name)) = generations.supply.reads.remove(&ticket) else {
            return;
        };
        let bytes = bytes.as_ref().map_err(|error| refusal(*error));
        if to != self.me.node {
            if let Some(known) = generations.logs.get_mut(&log).filter(|_| bytes.is_ok()) {
                known.copied_until_ns = now.plus_ms(COPYING_MS);
                *known.supplied.entry(to).or_default() += 1;
            }
            generations.supply.responses.push((
                log,
                to,
                name,
                bytes.cloned().map(SendPiece::Memory),
            ));
        } else if let Some(copy) = generations.copies.get_mut(&log) {
            copy.take(now, to, name, bytes.map(BufferSlice::bytes));
        }
    }
}

impl Replicator {
    pub(super) fn send_pieces<M>(&mut self, step: &mut Step<'_, M>) {
        for (log, to, name, bytes) in std::mem::take(&mut self.local.generations.supply.responses) {
            if let Some(partition) = self.local.partition_of(log)
                && let Some(link) = self.link_for(step, to, partition)
            {
                link.piece(step.now, (partition, name), bytes, step.out);
            }
        }
    }
}
