//! Frames from other nodes: each entry goes to the part of this core that it is for.
//!
//! An entry about a partition that is not here is ignored, except for `early_leads`.

use std::sync::Arc;

use crate::effect::Channel;
use crate::outbox::{Sent, ToSend};
use crate::{Batches, ControlMessage, CorruptBatch};
use highwater_base::mutants::mutant;
use highwater_base::{NodeId, Now, Offset};
use highwater_consensus::{Incarnation, Message, Partition};
use highwater_links::{Peer, Process, RECEIPT, Received};
use highwater_peer::{Entry, GenerationEntry};
use highwater_port::{CloseReason, ConnectionId, Diversion, FrameVerdict};
use highwater_store::{LogId, Store};

use crate::effect::{Effect, Mail, Rejection, Step};
use crate::in_sync::broadcast_in_sync;
use crate::local::{Local, member_of};
use crate::replicator::Replicator;
use crate::validation;

/// Log lines about other nodes' input that one core causes in a second, at most.
const LINES_PER_SECOND_MAX: u32 = 10;

/// Keeps a faulty peer from flooding the log.
#[derive(Debug, Default)]
pub(crate) struct LogLimit {
    lines: u32,
    ends_at_ns: u64,
}

impl LogLimit {
    fn allow(&mut self, now: Now) -> bool {
        if now.reached(self.ends_at_ns) {
            (self.lines, self.ends_at_ns) = (0, now.plus_ms(1_000));
        }
        self.lines = self.lines.saturating_add(1);
        self.lines <= LINES_PER_SECOND_MAX
    }
}

/// Who has sent a frame.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Sender {
    pub peer: Peer,
    pub process: Process,
}

impl Sender {
    /// Replicas of the metadata log know each other by the starts of their processes: they speak before
    /// anybody has registered.
    fn as_voter(self) -> Incarnation {
        Incarnation {
            node: self.peer.node,
            registration: self.process.starts,
        }
    }
}

/// Requests in a frame that are answered on its link, once the frame is read.
#[derive(Default)]
struct Requests {
    asked: Option<u64>,
    /// The other node wants this receipt.
    wants_receipt: Option<u64>,
    /// It has sent this one.
    receipt: Option<(NodeId, u64)>,
    /// It has lost contact with the controller, or has it again.
    detached: Option<(NodeId, bool)>,
    /// Whoever asks for a piece waits for the answer.
    missing: Option<(Peer, Partition, Offset)>,
}

impl Replicator {
    /// See [`highwater_port::Service::divert`].
    pub fn divert(
        &mut self,
        store: &mut Store,
        connection: ConnectionId,
        head: &[u8],
        len: usize,
    ) -> Option<Diversion> {
        let (partition, start) = self.links.on(connection)?.sole_batches(head, len)?;
        let mut claim = store.claim(self.local.log_of(partition)?, len - start)?;
        claim.append(&head[start..]);
        Some(Diversion {
            bulk: start..len,
            arrived: head.len(),
            claim,
        })
    }

    /// A frame of another node has arrived, without its length, and its batches if they were diverted.
    pub fn receive<M: From<Mail>>(
        &mut self,
        step: &mut Step<'_, M>,
        connection: ConnectionId,
        (frame, diverted): (&[u8], Option<&[u8]>),
    ) -> FrameVerdict {
        let (now, heard) = (step.now, &mut self.heard);
        let mut received = self.links.receive(now, connection, frame, step.out, heard);
        if let (Ok(Received::Entries { entries, .. }), Some(batches)) = (&mut received, diverted) {
            entries.replace_batches(batches);
        }
        let mut requests = Requests::default();
        let verdict = match received {
            Ok(Received::Greeting) => FrameVerdict::Continue,
            Ok(Received::Elsewhere(core)) => {
                step.out
                    .hand_over(connection, core, Mail::Connection.into());
                FrameVerdict::Defer
            }
            Ok(Received::Entries {
                from: peer,
                process,
                mut entries,
            }) => loop {
                let refuse = |why: String| FrameVerdict::Close(CloseReason::new(why));
                let entry = match entries.take_next() {
                    Ok(Some(entry)) => entry,
                    Ok(None) => break FrameVerdict::Continue,
                    Err(error) => break refuse(error.to_string()),
                };
                let (sender, local) = (Sender { peer, process }, &mut self.local);
                let checked = validation::check(now, (&local.me, local.metadata), peer, &entry);
                if let Some(reason) = checked.err().filter(|_| !mutant("P39")) {
                    local.reject(step, (peer.node, validation::partition_of(&entry)), reason);
                } else if let Err(damaged) = local.receive(step, sender, entry, &mut requests) {
                    break refuse(damaged.to_string());
                }
            },
            Err(reason) => FrameVerdict::Close(reason),
        };
        self.respond(step, connection, &requests);
        self.handle_link_events(step);
        verdict
    }

    #[inline]
    fn respond<M: From<Mail>>(
        &mut self,
        step: &mut Step<'_, M>,
        connection: ConnectionId,
        requests: &Requests,
    ) {
        for question in [requests.asked, requests.wants_receipt]
            .into_iter()
            .flatten()
        {
            self.links
                .on(connection)
                .into_iter()
                .for_each(|link| link.frame().answer(question));
        }
        if let Some((node, receipt)) = requests.receipt {
            if let Some(link) = self.links.on(connection)
                && let Some(delivery) = link.confirm(step.now, receipt)
            {
                self.local
                    .replicas
                    .windows
                    .delivered(step.now, node, delivery);
            }
            self.update_window(node);
        }
        if let Some((node, is_detached)) = requests.detached {
            self.isolation.note_detached(node, is_detached);
        }
        if let Some(missing) = requests.missing {
            self.send_missing(step, connection, missing);
        }
    }
}

impl Local {
    /// Has the host log why input of another node was not applied.
    pub fn reject<M>(
        &mut self,
        step: &mut Step<'_, M>,
        (node, partition): (NodeId, Option<Partition>),
        reason: String,
    ) {
        if self.log_limit.allow(step.now) {
            step.effects.push_back(Effect::Rejected(Rejection {
                node,
                partition,
                reason,
            }));
        }
    }

    fn receive<M: From<Mail>>(
        &mut self,
        step: &mut Step<'_, M>,
        sender: Sender,
        entry: Entry<'_>,
        requests: &mut Requests,
    ) -> Result<(), CorruptBatch> {
        let (peer, node, cores) = (sender.peer, sender.peer.node, self.me.cores);
        let call = |channel, body: &[u8]| Effect::Call(node, channel, body.to_vec());
        match entry {
            // The connection has begun long since.
            Entry::Hello(_) => {}
            Entry::Ask(receipt @ RECEIPT..) => requests.wants_receipt = Some(receipt),
            Entry::Answer(receipt @ RECEIPT..) => requests.receipt = Some((node, receipt)),
            Entry::Ask(question) => requests.asked = Some(question),
            Entry::Answer(question) => step.effects.push_back(Effect::Answered(node, question)),
            Entry::InSync(all) => broadcast_in_sync(step, cores, node, all.then(Arc::default)),
            Entry::SyncState(state) => broadcast_in_sync(step, cores, node, Some(Arc::new(state))),
            Entry::Detached(is_detached) => requests.detached = Some((node, is_detached)),
            Entry::Missing { partition, from } => requests.missing = Some((peer, partition, from)),
            Entry::Found {
                partition,
                from,
                batches,
            } => self.take_found(step, (peer, partition, from), batches),
            Entry::Digest(partition, digest) => self.compare(step, node, partition, digest),
            Entry::Corrupt(partition, offset) => self.verify(step, node, partition, offset),
            Entry::Ballot(ballot) => self.control(step, node, ControlMessage::Ballot(ballot)),
            Entry::Voters(voters) => self.control(step, node, ControlMessage::Voters(voters)),
            Entry::Report(report) => self.control(step, node, ControlMessage::Report(report)),
            Entry::Order(order) => self.control(step, node, ControlMessage::Order(order)),
            Entry::Call(body) => step.effects.push_back(call(Channel::Data, body)),
            Entry::Request { ticket, body } => {
                step.effects.push_back(call(Channel::Request(ticket), body))
            }
            Entry::Reply { ticket, body } => {
                step.effects.push_back(call(Channel::Reply(ticket), body))
            }
            Entry::Message(partition, message) => self.message(step, sender, partition, message),
            Entry::ProducersRequest(partition, offset) => {
                if let Some((_, log)) = self.replica_for(step, sender, partition) {
                    self.export_producers(step, (log, offset), node);
                }
            }
            Entry::Producers(partition, offset, state) => {
                self.take_producers(step, sender, (partition, offset), state);
            }
            Entry::Generation(partition, entry) => self.generation(step, sender, partition, &entry),
            Entry::Batches {
                partition,
                epoch,
                committed,
                first,
                bytes,
            } => {
                return self.take(step, sender, partition, |leader| Batches {
                    leader,
                    epoch,
                    committed,
                    first,
                    bytes,
                });
            }
        }
        Ok(())
    }

    pub(crate) fn message<M>(
        &mut self,
        step: &mut Step<'_, M>,
        sender: Sender,
        partition: Partition,
        message: Message,
    ) {
        if partition == self.metadata {
            if let Some(control) = &mut self.control {
                let from = sender.as_voter();
                control.receive_replica(step.now, step.store, from, message, &mut self.out);
            }
            return;
        }

        let replica = self.replica_for(step, sender, partition);
        if let Message::Lead(lead) = &message
            && (replica.is_none()
                || step
                    .cluster
                    .partition(partition)
                    .is_none_or(|it| it.version < lead.version))
        {
            self.early_leads.keep(step.now, partition, sender, lead);
        }

        if let Some((from, log)) = replica {
            let out = &mut self.out;
            match message {
                Message::Lead(lead) => {
                    self.replicas
                        .receive_lead(step.store, log, (from, lead), out);
                }
                message => self.replicas.receive(step.store, log, from, message, out),
            }
        }
    }

    fn generation<M>(
        &mut self,
        step: &mut Step<'_, M>,
        sender: Sender,
        partition: Partition,
        entry: &GenerationEntry<'_>,
    ) {
        let Some((from, log)) = self.replica_for(step, sender, partition) else {
            return;
        };
        self.take_generation(step, (log, from.node), entry);
        if let GenerationEntry::Status(status) = *entry {
            let base = (status.epoch, status.id.base);
            self.replicas
                .commit_base(step.store, (log, from.node), base, &mut self.out);
        }
        if let GenerationEntry::ProducersAtBase(status, state) = *entry {
            let base = status.id.base;
            if step.store.has_generation_at(log, base) || mutant("K07") {
                self.replicas.take_producers(
                    step.now,
                    step.store,
                    (log, base),
                    (from, state),
                    &mut self.out,
                );
            }
            step.store.note_peer_start(log, base);
            // Invalid state counts as no response.
            let _ = step.store.complete_producers(step.now, log, (base, state));
        }
    }

    /// Another replica asks for the producer state of the batches before `offset`. The plain response says
    /// that those are deleted, so for compacted ones it gets the state at the base.
    pub fn export_producers<M>(
        &mut self,
        step: &Step<'_, M>,
        (log, offset): (LogId, Offset),
        to: NodeId,
    ) {
        let generation = step
            .store
            .generation_id(log)
            .filter(|_| offset > step.store.log_start(log) && !mutant("K08"));
        let offset = generation.map_or(offset, |id| id.base);
        match self
            .replicas
            .export_producers(step.now, step.store, (log, offset))
        {
            Some(state) if generation.is_some() => self.generations.respond(log, to, state),
            Some(state) => self.out.to_send.push(ToSend {
                to,
                log,
                sent: Sent::Producers(offset, state),
            }),
            None => {}
        }
    }

    fn take_producers<M>(
        &mut self,
        step: &mut Step<'_, M>,
        sender: Sender,
        (partition, offset): (Partition, Offset),
        state: &[u8],
    ) {
        if let Some((from, log)) = self.replica_for(step, sender, partition) {
            let (replicas, out) = (&mut self.replicas, &mut self.out);
            replicas.take_producers(step.now, step.store, (log, offset), (from, state), out);
            Local::follow_deletion(step, log, offset);
            // Invalid state counts as no response.
            let _ = step
                .store
                .complete_producers(step.now, log, (offset, state));
        }
    }

    fn take<'a, M>(
        &mut self,
        step: &mut Step<'_, M>,
        sender: Sender,
        partition: Partition,
        batches: impl FnOnce(Incarnation) -> Batches<'a>,
    ) -> Result<(), CorruptBatch> {
        if partition == self.metadata {
            if let Some(control) = &mut self.control {
                let batches = batches(sender.as_voter());
                return control.take(step.now, step.store, batches, &mut self.out);
            }
        } else if let Some((from, log)) = self.replica_for(step, sender, partition) {
            let (batches, out) = (batches(from), &mut self.out);
            return self.replicas.take(step.now, step.store, log, batches, out);
        }
        Ok(())
    }

    /// A follower has received a corrupt batch. If the copy here is corrupt too, it becomes a hole, which
    /// `repair` fills.
    fn verify<M>(
        &mut self,
        step: &mut Step<'_, M>,
        node: NodeId,
        partition: Partition,
        offset: Offset,
    ) {
        let Some(log) = self.log_of(partition) else {
            return;
        };
        if !mutant("B39") {
            step.store.distrust(log, offset);
        }
        if self.log_limit.allow(step.now) {
            step.effects
                .push_back(Effect::CorruptionReported { log, node, offset });
        }
    }

    /// Who speaks about a partition, and the log here that it concerns.
    fn replica_for<M>(
        &mut self,
        step: &mut Step<'_, M>,
        sender: Sender,
        partition: Partition,
    ) -> Option<(Incarnation, LogId)> {
        self.early_leads.remove(partition);
        let from = member_of(step, sender.peer.node, sender.process)?;
        Some((from, self.replica_of(step, partition)?))
    }

    fn control<M>(&mut self, step: &mut Step<'_, M>, from: NodeId, message: ControlMessage) {
        if let Some(control) = &mut self.control {
            let message = (from, message);
            control.receive(step.now, step.store, step.cluster, message, &mut self.out);
        }
    }
}
