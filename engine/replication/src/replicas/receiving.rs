//! Messages and batches from other replicas. They are checked before they reach the store.

use highwater_base::mutants::mutant;
use highwater_base::{Epoch, Now, Offset};
use highwater_consensus::{Incarnation, Message, Replica};
use highwater_store::{AppendError, LogId, Store};

use super::{Replicas, view};
use crate::outbox::{Outbox, Sent, ToSend};
use crate::replicas::batches::{Batches, CorruptBatch};

impl Replicas {
    /// Another replica of a log has sent a message.
    pub fn receive(
        &mut self,
        store: &mut Store,
        log: LogId,
        from: Incarnation,
        message: Message,
        out: &mut Outbox,
    ) {
        let replica = self.replica(log);
        let reason = replica.and_then(|it| it.reason_to_reject(&view(store, log), from, &message));
        if let Some(reason) = reason {
            return out.rejected.push((log, from.node, reason.to_owned()));
        }
        if let Message::Ack(ack) = &message {
            self.catch_up.stored((log, from.node), ack.durable);
        }
        self.step(store, log, out, |replica, log, outputs| {
            replica.receive(log, from, message, outputs);
        });
    }

    /// The store cannot truncate or reset the log as the leader's log requires.
    pub(super) fn reject_truncation(
        &mut self,
        store: &mut Store,
        log: LogId,
        reason: &str,
        out: &mut Outbox,
    ) {
        if let Some(leader) = self.replica(log).and_then(Replica::leader) {
            out.rejected.push((log, leader.node, reason.to_owned()));
        }
        self.step(store, log, out, |replica, _, _| {
            replica.truncation_rejected();
        });
    }

    /// The leader of a log has sent batches. Those that do not continue the log, or find no room, are left
    /// out; the leader is told. So are a corrupt batch and those after it.
    ///
    /// # Errors
    /// A batch is corrupt, and the leader takes no reports: only a new connection makes it send again.
    pub fn take(
        &mut self,
        now: Now,
        store: &mut Store,
        log: LogId,
        mut batches: Batches<'_>,
        out: &mut Outbox,
    ) -> Result<(), CorruptBatch> {
        self.windows
            .note_append(now, batches.leader.node, batches.bytes.len());

        let takes_reports = batches.first.is_some() && !mutant("P40");
        let Err(error) = self.append_all(now, store, log, &mut batches, out) else {
            return Ok(());
        };
        let offset = batches.first.filter(|_| takes_reports).ok_or(error)?;
        let leader = (batches.leader, batches.epoch);
        if self.replica(log).is_some_and(|it| it.follows(leader)) {
            let (to, sent) = (batches.leader.node, Sent::Corrupt(offset));
            // The report goes first: the leader drops its cached copy before it sends again.
            out.to_send.push(ToSend { to, log, sent });
            let reason =
                format!("corrupt batch at offset {offset}, reported to the leader: {error}");
            out.rejected.push((log, to, reason));
            self.step(store, log, out, Replica::received_corrupt);
        }
        Ok(())
    }

    /// After an error `batches` begins with the corrupt batch.
    fn append_all(
        &mut self,
        now: Now,
        store: &mut Store,
        log: LogId,
        batches: &mut Batches<'_>,
        out: &mut Outbox,
    ) -> Result<(), CorruptBatch> {
        let (leader, committed) = ((batches.leader, batches.epoch), batches.committed);
        let mut rest = *batches;
        while let Some((header, batch)) = rest.take_next()? {
            let base = Offset(header.base_offset);
            let epoch = Epoch(header.partition_leader_epoch as u32);
            let (mut continues, mut has_epoch) = (false, false);
            self.step(store, log, out, |replica, log, outputs| {
                continues = replica.offer(log, leader, base, committed, outputs);
                has_epoch = replica.expects_epoch(log, epoch) || mutant("P41");
            });
            if continues && !has_epoch {
                let value = header.partition_leader_epoch.into();
                return Err(CorruptBatch::field("partition_leader_epoch", value));
            }
            *batches = rest;
            if !continues {
                continue;
            }
            match store.append_replicated(log, now, &header, batch) {
                Ok(_) => self.step(store, log, out, Replica::appended),
                Err(AppendError::Busy | AppendError::NoMemory) => {
                    self.await_memory(log);
                    break;
                }
                // Its leader asks now and then.
                Err(_) => break,
            }
        }
        Ok(())
    }

    fn await_memory(&mut self, log: LogId) {
        if let Some(entry) = self.entry(log) {
            entry.replica.is_out_of_memory();
            if !std::mem::replace(&mut entry.is_out_of_memory, true) {
                self.out_of_memory.push_back(log);
            }
        }
    }

    /// Something is durable, and its memory free for others.
    pub(super) fn offer_memory(&mut self, store: &mut Store, out: &mut Outbox) {
        while let Some(log) = self.out_of_memory.pop_front() {
            let entry = self.entry(log);
            // Others are gone since.
            if entry.is_some_and(|entry| std::mem::take(&mut entry.is_out_of_memory)) {
                return self.step(store, log, out, Replica::ask_again);
            }
        }
    }
}
