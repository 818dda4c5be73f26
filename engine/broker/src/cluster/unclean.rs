//! Unclean elections on a broker: an operator asks for one, and the replicas that were not elected give up
//! their logs. Those go to quarantine, where what they alone had can still be read.

use highwater_base::mutants::mutant;
use highwater_base::{Epoch, ErrorCode, NodeId, Now, Offset};
use highwater_consensus::Partition;
use highwater_membership::Recovery;
use highwater_meta::change::{ChangeError, Changed};
use highwater_meta::controller::known_partition;
use highwater_port::Outbox;
use highwater_store::LogId;

use crate::message::Message;
use crate::partition_table::Owner;
use crate::shard::Shard;
use crate::shard::core::Core;

impl Core {
    /// Whether a log here is one that an unclean election has given up.
    pub(super) fn is_superseded(&self, partition: Partition, log: LogId) -> bool {
        let known = self.image.cluster.partition(partition);
        let me = NodeId(self.node.config.node_id);
        let has_any = self.store.log_end(log) > Offset::ZERO;
        known.is_some_and(|it| it.supersedes(me, self.store.epoch(log)))
            && has_any
            && !mutant("B23")
    }
}

impl Shard {
    /// On core 0 of the node that decides: a partition is to be led, whatever is lost by it.
    pub(crate) fn elect_uncleanly(
        &mut self,
        now: Now,
        (topic, partition): (String, i32),
        out: &mut Outbox<Message>,
    ) -> Result<Changed, ChangeError> {
        let (known, number) = known_partition(&topic, partition, &self.core.image)?;
        let (key, is_led) = (
            known.partition(number),
            self.core.leading_broker(known, number).is_some(),
        );
        let recovery = self.replicate(now, out, |replicator, step| replicator.recover(step, key));
        let alone = if is_led {
            Recovery::NotNeeded
        } else {
            Recovery::NoReplica
        };
        let (code, why) = match recovery.flatten().unwrap_or(alone) {
            Recovery::Begun => return Ok(Changed::HandedOver { topic, partition }),
            Recovery::NotNeeded => (ErrorCode::ElectionNotNeeded, "it has a leader"),
            Recovery::NoReplica => (
                ErrorCode::EligibleLeadersNotAvailable,
                "all its replicas are down. Start a node that has one; or, to continue without \
                 any of its records, reassign it to running nodes (`highwater partition move \
                 --no-wait`) and retry",
            ),
            Recovery::NotFinalized => (
                ErrorCode::EligibleLeadersNotAvailable,
                "the cluster's version does not support unclean elections; `highwater cluster \
                 upgrade` raises it",
            ),
        };
        Err(ChangeError::new(
            code,
            format!("{topic}-{partition}: {why}"),
        ))
    }

    /// The metadata say that it has come to that: the partition goes on at `end`.
    pub(crate) fn elected_uncleanly(&mut self, key: Partition, epoch: Epoch, end: Offset) {
        let Some(Owner::Here(log)) = self.core.owner_of(key.0, key.1.0) else {
            return;
        };
        self.core.logs[log].first_kept = self.core.image.first_kept(key);
        let (topic, partition) = self.core.name_of(log);
        tracing::error!(topic, partition, epoch = epoch.0, %end,
            "unclean election: acknowledged records that the new leader lacks are lost, and their offsets \
             are used again; the logs of the other replicas go to quarantine");
    }
}
