//! Damage in the log of offsets: who has to know, and how an operator ends it.
//!
//! The carrier is DeleteRecords of a partition of `__consumer_offsets` with the offset -1 ("all there
//! is"), which is refused everywhere else in that topic: of a damaged partition it means that what is
//! known is taken for what there is. `highwater group accept-loss` sends it.
//!
//! What happens then, and why nothing known can be lost on the way: the coordinator writes its live
//! records behind the damage, where the log takes appends in spite of its holes; when they are
//! durable, the log start moves behind the damage; when that is durable, the files go, the holes are
//! of nothing that exists, and the request is answered. A crash before the log start is durable
//! leaves the damage in place and a part of the snapshot behind it; what is in that part is certain
//! then, as the operator wanted, the rest is uncertain as before, and he decides again.

use highwater_base::{ErrorCode, Now, Offset};
use highwater_port::Outbox;
use highwater_store::LogId;

use crate::groups::host::{AcceptedLoss, GroupHost};
use crate::machine_log::MachineLog;
use crate::message::Message;
use crate::message::ReplyTo;
use crate::query::pending::PendingTrim;
use crate::shard::core::{Core, Tenant};

impl GroupHost {
    /// An operator takes what is known of a partition for what there is. What comes of it is among
    /// [`GroupHost::take_accepted`], at once or when the known offsets are written again.
    pub fn accept_loss(
        &mut self,
        core: &mut Core,
        now: Now,
        reply_to: ReplyTo,
        tenant: Tenant,
        out: &mut Outbox<Message>,
    ) {
        let accepted = match tenant {
            Tenant::Offsets(partition) => self
                .coordinator
                .accept_loss(now, partition, &mut self.outbox)
                .map(|()| partition),
            Tenant::Clients | Tenant::Metadata => Err(ErrorCode::PolicyViolation),
        };
        match accepted {
            Err(code) => self.accepted.push(AcceptedLoss::Refused(reply_to, code)),
            Ok(partition) => {
                tracing::warn!(
                    partition,
                    "an operator accepted the data loss in a partition of __consumer_offsets"
                );
                self.accepting.push((partition, reply_to));
                self.drive(core, now, out);
            }
        }
    }

    /// What came of decisions since the last call.
    pub fn take_accepted(&mut self) -> Vec<AcceptedLoss> {
        std::mem::take(&mut self.accepted)
    }

    /// Everything in front of `offset` has been written again.
    pub(super) fn truncate(&mut self, core: &mut Core, partition: u32, offset: Offset) {
        let log = self.logs[&partition].id();
        match core.store.delete_records(log, offset) {
            Ok(()) => {
                for reply_to in self.take_accepting(partition) {
                    let trim = PendingTrim { reply_to, offset };
                    self.accepted.push(AcceptedLoss::Trim(log, trim));
                }
            }
            Err(error) => {
                tracing::warn!(%error, partition, %offset, "cannot shorten a partition of \
                    __consumer_offsets");
                self.refuse_accepting(partition, ErrorCode::KafkaStorageError);
            }
        }
    }

    /// What an operator decided could not be written.
    pub(super) fn loss_not_accepted(&mut self, partition: u32, error: ErrorCode) {
        tracing::error!(
            code = error.kafka_name(),
            partition,
            "cannot rewrite the surviving offsets; the partition remains corrupt"
        );
        self.refuse_accepting(partition, error);
    }

    fn refuse_accepting(&mut self, partition: u32, code: ErrorCode) {
        for reply_to in self.take_accepting(partition) {
            self.accepted.push(AcceptedLoss::Refused(reply_to, code));
        }
    }

    fn take_accepting(&mut self, partition: u32) -> impl Iterator<Item = ReplyTo> + use<> {
        let all = std::mem::take(&mut self.accepting).into_iter();
        let (taken, kept): (Vec<_>, Vec<_>) = all.partition(|(of, _)| *of == partition);
        self.accepting = kept;
        taken.into_iter().map(|(_, reply_to)| reply_to)
    }

    /// The start of a partition's log is durable.
    pub fn log_start_moved(&mut self, core: &mut Core, partition: u32, offset: Offset) {
        let damaged = self.is_damaged(partition);
        self.coordinator.log_start_moved(partition, offset);
        if damaged && !self.is_damaged(partition) {
            core.logs[self.logs[&partition].id()].is_unvouched = false;
            tracing::info!(
                partition,
                "a partition of __consumer_offsets is complete again"
            );
        }
    }

    fn is_damaged(&self, partition: u32) -> bool {
        let mut damaged = self.coordinator.damaged_partitions();
        damaged.any(|damage| damage.partition == partition)
    }

    /// A partition's log has been found damaged while it is served.
    pub fn damaged(
        &mut self,
        core: &mut Core,
        now: Now,
        partition: u32,
        out: &mut Outbox<Message>,
    ) {
        // Another node may lead it.
        let Some(log) = self.logs.get(&partition).map(MachineLog::id) else {
            return;
        };
        core.store.allow_appends_behind_holes(log);
        self.coordinator
            .damaged_while_served(now, partition, &mut self.outbox);
        self.drive(core, now, out);
    }

    /// All records of a partition's log are there again: what was uncertain is read anew.
    pub fn repaired(
        &mut self,
        core: &mut Core,
        now: Now,
        (partition, log): (u32, LogId),
        out: &mut Outbox<Message>,
    ) {
        if self.logs.contains_key(&partition) && self.is_damaged(partition) {
            self.cease_to_lead(core, now, partition, out);
            self.begin_to_lead(core, now, (partition, log), out);
        }
    }

    /// Logs what a partition that was loaded lacks.
    pub(super) fn report_damage(&self, partition: u32) {
        let damaged = self.coordinator.damaged_partitions();
        for damage in damaged.filter(|damage| damage.partition == partition) {
            tracing::error!(
                partition,
                lost = ?damage.lost,
                uncertain_offsets = damage.uncertain_offsets,
                "part of a partition of __consumer_offsets is lost: offsets that may be older \
                 than a group's last commit are withheld; `highwater group accept-loss` shows \
                 them and resumes the groups from them"
            );
        }
    }
}
