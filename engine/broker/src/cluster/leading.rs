//! A log begins or ceases to be led here: only then it takes records, is read by clients, and has groups.
//!
//! A new leader has everything that is committed, and may not know yet how much that is: what the former
//! one told of the end may be ahead of what it can tell. Until the quorum has confirmed its epoch it tells
//! no end (KIP-207), and its groups wait.

use highwater_base::mutants::mutant;
use highwater_base::{ErrorCode, Now, Offset};
use highwater_port::Outbox;
use highwater_store::LogId;

use crate::message::Message;
use crate::shard::Shard;
use crate::shard::core::{Leadership, Tenant};

impl Shard {
    pub(super) fn begin_to_lead(&mut self, now: Now, log: LogId, out: &mut Outbox<Message>) {
        if self.core.cluster_view().is_isolated {
            return;
        }
        let (partition, epoch) = (self.core.store.key(log), self.core.store.last_epoch(log));
        tracing::debug!(?partition, ?epoch, "leads");
        let begins_at = self.core.store.epoch_start(log);
        self.core.store.set_decides_retention(log, true);
        self.core.logs[log].leadership = Leadership::Unconfirmed { begins_at };
        self.confirm_leadership(now, log, out);
    }

    /// More of a log is committed: its end may be known now.
    pub(crate) fn confirm_leadership(&mut self, now: Now, log: LogId, out: &mut Outbox<Message>) {
        let committed = self.core.store.committed_end(log);
        let facts = &mut self.core.logs[log];
        let Leadership::Unconfirmed { begins_at } = facts.leadership else {
            return;
        };
        if committed < begins_at {
            return;
        }
        facts.leadership = Leadership::Leads;
        if let Tenant::Offsets(partition) = facts.tenant {
            self.groups
                .begin_to_lead(&mut self.core, now, (partition, log), out);
        }
        self.fetches.wake_waiters(log, out);
    }

    pub(super) fn cease_to_lead(&mut self, now: Now, log: LogId, out: &mut Outbox<Message>) {
        self.pause_leading(now, log, out);
        if !mutant("B14") {
            self.produces.lose_leadership(&mut self.core, log, out);
        }
    }

    /// Nothing new is taken. Records that were are still committed here, and acknowledged.
    pub(super) fn pause_leading(&mut self, now: Now, log: LogId, out: &mut Outbox<Message>) {
        if self.core.check_leads(log).is_err() {
            // It was isolated before, or has paused.
            return;
        }
        let (partition, epoch) = (self.core.store.key(log), self.core.store.last_epoch(log));
        tracing::debug!(?partition, ?epoch, "leads no more");
        self.core.store.set_decides_retention(log, false);
        self.core.logs[log].leadership = Leadership::Follows;
        let core = &mut self.core;
        let refusal = ErrorCode::NotLeaderOrFollower;
        self.queries.refuse_all(core, log, refusal, out);
        if let Tenant::Offsets(partition) = core.logs[log].tenant {
            self.groups.cease_to_lead(core, now, partition, out);
        }
        self.fetches.wake_waiters(log, out);
    }

    /// The node is cut off from its cluster, or is back. Meanwhile it leads nothing for clients:
    /// they look for others, who may lead by now, and do not wait for what cannot be committed.
    pub(crate) fn isolate(&mut self, now: Now, is_isolated: bool, out: &mut Outbox<Message>) {
        let core = self.core.id.0;
        match is_isolated {
            true => tracing::warn!(
                core,
                "this node is cut off from its cluster (network partition) and redirects clients"
            ),
            false => tracing::info!(core, "this node is back in its cluster"),
        }
        self.core.cluster_view().is_isolated = is_isolated;
        self.awaited.give_up();
        for (_, log) in self.replicated_logs() {
            // Who reads it here as a follower's has to go as well.
            self.fetches.wake_waiters(log, out);
            let member = self.member.as_ref();
            let leads = member.is_some_and(|member| member.replicator.leads(log));
            match is_isolated {
                true => self.cease_to_lead(now, log, out),
                false if leads => self.begin_to_lead(now, log, out),
                false => {}
            }
        }
    }
}

/// Where the last epoch of a log begins.
trait EpochStart {
    fn epoch_start(&self, log: LogId) -> Offset;
}

impl EpochStart for highwater_store::Store {
    fn epoch_start(&self, log: LogId) -> Offset {
        self.epochs(log).last().map_or(Offset::ZERO, |last| last.1)
    }
}

#[cfg(test)]
mod tests {
    use highwater_base::PartitionIndex;
    use highwater_meta::MetadataRecord;
    use highwater_port::MemoryHost;
    use highwater_store::StoreConfig;
    use highwater_wire::records::RecordBatchBuilder;

    use super::*;
    use crate::test_shard::{TOPIC, TestShard};
    use crate::testing::TestNode;

    /// DeleteRecords was answered by a former leader, and this process has started since.
    #[test]
    fn what_clients_have_deleted_stays_deleted_whoever_leads() {
        let mut test = TestShard::new(StoreConfig::default());
        test.join_cluster(&[2]);
        let (log, now) = (test.log(0), test.now);
        test.shard
            .core
            .image
            .apply(&MetadataRecord::RecordsDeleted {
                topic_id: TOPIC.0,
                partition: 0,
                before: 5,
            });
        let partition = (TOPIC, PartitionIndex(0));
        test.step(|shard, _, out| shard.become_replica(now, partition, (log, true), out));
        assert_eq!(test.shard.core.log_start(log), Offset(5));
    }

    const REFUSED: (i16, i64) = (ErrorCode::NotLeaderOrFollower as i16, -1);

    /// The answers to a record that is on its way to the disk when this happens, and to the next one.
    fn answers_around(change: fn(&mut Shard, Now, LogId, &mut Outbox<Message>)) -> Vec<(i16, i64)> {
        let mut node = TestNode::new(1, &[("orders", 1)]);
        let (client, (core, log)) = (node.connect(0), node.log_of("orders", 0));
        let mut records = RecordBatchBuilder::new();
        records.append(node.now.wall_ms, None, Some(b"value"), &[]);
        let records = records.finish();
        node.hold_disk(core);
        node.produce(core, client, 0, -1, &records);
        node.settle();
        let MemoryHost { service, out, .. } = &mut node.cores[core].host;
        change(service, node.now, log, out);
        node.produce(core, client, 0, -1, &records);
        node.settle();
        node.release_disk(core);
        node.produced(core, client)
    }

    /// The next leader may have the records or lack them: only who sends them again finds out.
    #[test]
    fn who_leads_no_more_acknowledges_nothing() {
        let indefinite = (ErrorCode::RequestTimedOut as i16, -1);
        assert_eq!(answers_around(Shard::cease_to_lead), [indefinite, REFUSED]);
    }

    /// What broke: it was stored and refused, so that a producer without idempotence doubled it.
    #[test]
    fn who_hands_over_acknowledges_what_it_has_taken() {
        assert_eq!(answers_around(Shard::pause_leading), [(0, 0), REFUSED]);
    }
}
