//! What follows from a step: replicas and control plane say what they want, it is done, and that may lead
//! to more. In the end only messages for others and effects for the host are left.

use highwater_base::{CoreId, NodeId};
use highwater_cluster::version::{CORRUPTION_REPORTS, PRODUCER_STATE};
use highwater_cluster::{Fence, Report};
use highwater_control::{Message, Output};
use highwater_links::Peer;
use highwater_port::SendPiece;
use highwater_replication::{Notice, Sent, ToSend};
use highwater_store::{LogId, ReadPiece};

use crate::replicator::Replicator;
use crate::step::{Effect, Mail, Step};

impl Replicator {
    pub(crate) fn settle<M: From<Mail>>(&mut self, step: &mut Step<'_, M>) {
        let mut wanted = std::mem::take(&mut self.under_way);
        loop {
            std::mem::swap(&mut wanted, &mut self.local.out);
            let replication = &mut wanted.replication;
            self.send(step, replication);
            let is_done = replication.events.is_empty() && replication.notices.is_empty();
            if is_done && wanted.outputs.is_empty() {
                break;
            }
            for event in replication.events.drain(..) {
                self.local.handle(step, &event);
                step.effects.push(Effect::Store(event));
            }
            for (log, notice) in replication.notices.drain(..) {
                self.heed(step, log, notice);
            }
            for output in wanted.outputs.drain(..) {
                self.carry_out(step, output);
            }
        }
        self.under_way = wanted;
    }

    /// What replicas have for other nodes goes into the frames of this turn. Where there is no link it goes
    /// nowhere: on the next one everything begins anew.
    fn send<M>(&mut self, step: &mut Step<'_, M>, out: &mut highwater_replication::Outbox) {
        let mut pieces = out.pieces.drain(..);
        for ToSend { to, log, sent } in out.to_send.drain(..) {
            let partition = self.local.partition_of(log);
            let partition = partition.expect("a replica has a partition");
            let peer = self.local.peer_with(step, to, partition);
            let link = peer.and_then(|peer| self.links.to(peer));
            match (sent, link) {
                (Sent::Message(message), Some(link)) => link.message(partition, &message),
                (Sent::Corrupt(offset), Some(link)) if link.version >= CORRUPTION_REPORTS => {
                    link.frame().corrupt(partition, offset);
                }
                (Sent::ProducersRequest(offset), Some(link)) if link.version >= PRODUCER_STATE => {
                    link.frame().request_producers(partition, offset);
                }
                (Sent::Producers(offset, state), Some(link)) if link.version >= PRODUCER_STATE => {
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
                    let batches = pieces.by_ref().take(of_batches.len()).map(to_send);
                    match link {
                        Some(link) => {
                            if link.version >= CORRUPTION_REPORTS {
                                link.frame().first_offset(first);
                            }
                            link.batches(partition, (committed, first), batches, step.out);
                        }
                        None => batches.for_each(drop),
                    }
                }
                (_, _) => {}
            }
        }
        for (log, node, reason) in out.rejected.drain(..) {
            let partition = self.local.partition_of(log);
            self.local.reject(step, (node, partition), reason);
        }
    }

    /// Something has become of a replica.
    fn heed<M: From<Mail>>(&mut self, step: &mut Step<'_, M>, log: LogId, notice: Notice) {
        let partition = self.local.partition_of(log);
        let partition = partition.expect("a replica has a partition");
        if partition == self.local.metadata && !matches!(notice, Notice::Conflict { .. }) {
            // The control plane has caused it, for example by resigning, and the host leads no such log.
            return;
        }
        let report = match notice {
            Notice::Leads(epoch) => return step.effects.push(Effect::Leads(log, epoch)),
            Notice::Pauses(epoch) => return step.effects.push(Effect::Pauses(log, epoch)),
            Notice::Resigns(epoch) => return step.effects.push(Effect::Resigns(log, epoch)),
            Notice::StartAt(offset) => return step.store.follow_log_start(log, offset),
            Notice::Confirmed => return step.effects.push(Effect::Confirmed(log)),
            Notice::Conflict { leader, at } => {
                return step.effects.push(Effect::Conflict { log, leader, at });
            }
            Notice::Fenced(fenced) => Report::Fenced(partition, fenced),
            Notice::Refused { epoch, promised } => Report::Refused {
                partition,
                epoch,
                promised,
            },
            Notice::Propose(proposal) => {
                let Some(from) = self.local.member else {
                    return;
                };
                Report::Propose {
                    partition,
                    from,
                    proposal,
                }
            }
            Notice::Abandoned { epoch, promised } => Report::Abandoned {
                partition,
                epoch,
                promised,
            },
        };
        self.local.report(step, report);
    }

    /// The control plane wants something.
    fn carry_out<M: From<Mail>>(&mut self, step: &mut Step<'_, M>, output: Output) {
        assert!(self.is_first(), "the control plane is on core 0");
        match output {
            Output::Send(node, message) => self.send_control(node, message),
            Output::Persist(state) => step.effects.push(Effect::Persist(state)),
            Output::VotersAre(voters) => {
                self.links.know_voters(step.now, &voters);
                for peer in self.local.one_core_each() {
                    self.send_control(peer.node, Message::Voters(voters.clone()));
                }
                step.effects.push(Effect::VotersAre(voters));
            }
            Output::Write(record) => step.effects.push(Effect::Write(record)),
            Output::Fence(fences) => self.fence(step, fences),
            Output::AssignAgain => {
                self.local.assign_all(step);
                for core in 1..self.local.me.cores {
                    step.out.mail(CoreId(core), Mail::AssignAgain.into());
                }
            }
        }
    }

    fn send_control(&mut self, node: NodeId, message: Message) {
        let core = CoreId(0);
        if let Some(link) = self.links.to(Peer { node, core }) {
            match message {
                Message::Ballot(ballot) => {
                    let version = link.version;
                    link.frame().ballot_in_version(ballot, version);
                }
                Message::Voters(voters) => link.frame().voters(&voters),
                Message::Report(report) => link.frame().report(&report),
                Message::Order(order) => link.frame().order(&order),
            }
        }
    }

    /// Every core fences the replicas that it has.
    fn fence<M: From<Mail>>(&mut self, step: &mut Step<'_, M>, mut fences: Vec<Fence>) {
        let (cluster, node) = (step.cluster, self.local.me.node);
        for core in (1..self.local.me.cores).map(CoreId) {
            let is_its = |fence: &mut Fence| cluster.core_of(fence.partition, node) == Some(core);
            let its: Vec<_> = fences.extract_if(.., is_its).collect();
            if !its.is_empty() {
                step.out.mail(core, Mail::Fence(its).into());
            }
        }
        self.local.fence(step, &fences);
    }
}

/// What the store has read, as it is sent. Whoever gets it checks every byte.
pub(crate) fn to_send(piece: ReadPiece) -> SendPiece {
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
