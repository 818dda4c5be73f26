//! The end of each call: messages go into the frames of this turn, and effects into the host's queue.

use highwater_base::NodeId;
use highwater_consensus::{Notice, Partition};
use highwater_links::Link;
use highwater_port::SendPiece;
use highwater_store::ReadPiece;

use crate::{ControlMessage, Effect, Replicator, Sent, Step, ToSend};

impl Replicator {
    /// Empties the outbox.
    pub(crate) fn flush<M>(&mut self, step: &mut Step<'_, M>) {
        if !self.local.out.to_send.is_empty() {
            self.send(step);
        }
        for (log, node, reason) in std::mem::take(&mut self.local.out.rejected) {
            let partition = self.local.partition_of(log);
            self.local.reject(step, (node, partition), reason);
        }
        let metadata = self.local.control.as_ref().map(|control| control.log());
        for effect in self.local.out.effects.drain(..) {
            match effect {
                // The control plane has caused it, for example by resigning.
                Effect::Replica(log, notice)
                    if Some(log) == metadata && !matches!(notice, Notice::Conflict { .. }) => {}
                effect => step.effects.push_back(effect),
            }
        }
    }

    /// The link to the core of a node that has a partition. The metadata log uses the control lane.
    pub(crate) fn link_for<M>(
        &mut self,
        step: &Step<'_, M>,
        node: NodeId,
        partition: Partition,
    ) -> Option<&mut Link> {
        match partition == self.local.metadata {
            true => self.links.control(node),
            false => self.links.to(self.local.peer_with(step, node, partition)?),
        }
    }

    /// A message without a link is dropped: the replicas start over on the next link.
    fn send<M>(&mut self, step: &mut Step<'_, M>) {
        let mut messages = std::mem::take(&mut self.local.out.to_send);
        let mut all_pieces = std::mem::take(&mut self.local.out.pieces);
        let mut pieces = all_pieces.drain(..);
        for ToSend { to, log, sent } in messages.drain(..) {
            let partition = self.local.partition_of(log);
            let partition = partition.expect("a replica has a partition");
            let link = match self.local.peer_with(step, to, partition) {
                _ if partition == self.local.metadata => self.links.control(to),
                Some(peer) if !self.local.is_stale(log, to, Some(peer)) => self.links.to(peer),
                Some(_) | None => None,
            };
            match (sent, link) {
                (Sent::Message(message), Some(link)) => link.message(partition, &message),
                (Sent::Control(message), Some(link)) => send_control(link, &message),
                (Sent::Corrupt(offset), Some(link)) => {
                    link.frame().corrupt(partition, offset);
                }
                (Sent::ProducersRequest(offset), Some(link)) => {
                    link.frame().request_producers(partition, offset);
                }
                (Sent::Producers(offset, state), Some(link)) => {
                    link.frame().producers(partition, offset, &state);
                }
                (
                    Sent::Batches {
                        first,
                        committed,
                        pieces: of_batches,
                        ..
                    },
                    link,
                ) => {
                    let bytes = pieces.as_slice()[..of_batches.len()]
                        .iter()
                        .map(bytes_of)
                        .sum();
                    let batches = pieces.by_ref().take(of_batches.len()).map(send_piece);
                    match link {
                        Some(link) => {
                            link.expect_batches(step.now, bytes, step.out);

                            link.frame().first_offset(first);
                            link.batches(
                                step.now,
                                partition,
                                (committed, first),
                                batches,
                                step.out,
                            );
                        }
                        None => batches.for_each(drop),
                    }
                }
                (_, _) => {}
            }
        }
        drop(pieces);
        (self.local.out.to_send, self.local.out.pieces) = (messages, all_pieces);
    }
}

fn send_control(link: &mut Link, message: &ControlMessage) {
    match message {
        ControlMessage::Ballot(ballot) => link.frame().ballot(*ballot),
        ControlMessage::Voters(voters) => link.frame().voters(voters),
        ControlMessage::Report(report) => link.frame().report(report),
        ControlMessage::Order(order) => link.frame().order(order),
    }
}

/// What the store has read, as it is sent. Whoever gets it checks every byte.
pub(crate) fn send_piece(piece: ReadPiece) -> SendPiece {
    match piece {
        ReadPiece::Memory(slice) => SendPiece::Memory(slice),
        ReadPiece::File {
            file,
            offset,
            len,
            readable_end,
            ..
        } => SendPiece::File {
            file,
            offset,
            len,
            readable_end,
            head: None,
        },
    }
}

fn bytes_of(piece: &ReadPiece) -> usize {
    match piece {
        ReadPiece::Memory(slice) => slice.len(),
        ReadPiece::File { len, .. } => *len,
    }
}
