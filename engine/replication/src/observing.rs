//! The replicator's own reaction to the effects in the host's queue.

use highwater_base::{CoreId, Digest};
use highwater_consensus::{Notice, VoterSet};
use highwater_membership::{Fence, Report};
use highwater_store::{LogId, StoreEvent};

use crate::{ControlMessage, Effect, Mail, Replicator, Step};

impl Replicator {
    /// Reacts to an effect before the host does. The log of the effect, if any, must still exist.
    pub fn observe<M: From<Mail>>(&mut self, step: &mut Step<'_, M>, effect: &Effect) {
        match effect {
            Effect::Store(event) => {
                match *event {
                    StoreEvent::Digested { log, digest } if self.leads(log) => {
                        self.send_digest(step, log, digest)
                    }
                    StoreEvent::Differs {
                        log,
                        digest,
                        own_checksum: checksum,
                    } => self.dispute(step, log, Digest { checksum, ..digest }),
                    _ => {}
                }
                self.local.handle(step, event);
            }
            Effect::Replica(log, Notice::StartAt(offset)) => {
                step.store.follow_log_start(*log, *offset);
            }
            Effect::Replica(log, notice) => {
                if let Some(report) = self.report_of(*log, notice) {
                    self.local.report(step, report);
                }
            }
            Effect::VotersAre(voters) => self.announce_voters(step, voters),
            Effect::Fence(fences) => self.fence(step, fences.clone()),
            Effect::ResendReports => {
                self.local.resend_reports();
                step.broadcast(self.local.me.cores, &Mail::ResendReports);
            }
            _ => return,
        }
        self.flush(step);
    }

    /// The controller's share of the notices.
    fn report_of(&self, log: LogId, notice: &Notice) -> Option<Report> {
        let partition = self.local.partition_of(log)?;
        Some(match *notice {
            Notice::Fenced(fenced) => Report::Fenced(partition, fenced),
            Notice::Refused { epoch, promised } => Report::Refused {
                partition,
                epoch,
                promised,
            },
            Notice::Propose(ref proposal) => Report::Propose {
                partition,
                from: self.local.member?,
                proposal: proposal.clone(),
            },
            Notice::Abandoned { epoch, promised } => Report::Abandoned {
                partition,
                epoch,
                promised,
            },
            Notice::Leads(_)
            | Notice::Pauses(_)
            | Notice::Resigns(_)
            | Notice::Confirmed
            | Notice::StartAt(_)
            | Notice::Conflict { .. } => return None,
        })
    }

    fn announce_voters<M>(&mut self, step: &Step<'_, M>, voters: &VoterSet) {
        self.links.know_voters(step.now, voters);
        for (node, _) in self.links.one_each() {
            let control = self.local.control.as_ref();
            let control = control.expect("only the control plane changes the voters");
            let message = ControlMessage::Voters(voters.clone());
            control.send(node, message, &mut self.local.out);
        }
    }

    /// Passes each fence to the core that has the replica.
    fn fence<M: From<Mail>>(&mut self, step: &mut Step<'_, M>, mut fences: Vec<Fence>) {
        assert!(self.is_first(), "the control plane is on core 0");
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
