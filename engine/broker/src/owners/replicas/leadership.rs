//! A log accepts records, serves consumers and hosts a coordinator only while this node leads it.
//!
//! A new leader has every committed record, but may not know yet how many are committed. Until the quorum
//! has confirmed its epoch, it reports no log end (KIP-207) and its coordinator does not load.

use highwater_base::mutants::mutant;
use highwater_base::{ErrorCode, Offset};
use highwater_consensus::Notice;
use highwater_store::LogId;

use crate::base::log_facts::Leadership;
use crate::owners::transactions::markers;
use crate::owners::{tiering, transactions};
use crate::parts::context::Context;
use crate::parts::host::LogEvent;

/// Acts on a notice from the replica of a log.
pub fn on_notice(cx: &mut Context<'_>, log: LogId, notice: &Notice) {
    match notice {
        Notice::Leads(_) => begin(cx, log),
        Notice::Pauses(_) => pause(cx, log),
        Notice::Resigns(_) => resign(cx, log),
        Notice::Confirmed => cx.notify_coordinator(log, LogEvent::Confirmed),
        Notice::Conflict { leader, at } => {
            let partition = cx.core.store.key(log);
            tracing::error!(?partition, leader = leader.node.0, %at,
                "the leader of a partition lacks records that are committed here: this replica does \
                 not follow it; its data directory or the leader's is an old copy");
        }
        // The replicator has handled these.
        Notice::StartAt(_)
        | Notice::Fenced(_)
        | Notice::Refused { .. }
        | Notice::Propose(_)
        | Notice::Abandoned { .. } => {}
    }
}

pub(super) fn begin(cx: &mut Context<'_>, log: LogId) {
    if cx
        .policies
        .guards
        .are_of_other_epoch(log, cx.core.store.epoch(log))
    {
        transactions::forget_log(cx, log);
    }
    let store = &mut cx.core.store;
    tracing::debug!(partition = ?store.key(log), epoch = ?store.last_epoch(log), "leads");
    store.set_decides_retention(log, true);
    let begins_at = store.epochs(log).last().map_or(Offset::ZERO, |last| last.1);
    cx.core.logs[log].leadership = Leadership::Unconfirmed { begins_at };
    tiering::follow(cx.core, log);
    if cx.core.tiers.is_held(&cx.core.store, log) {
        cx.core.logs[log].leadership = Leadership::Held { begins_at };
    }
    cx.fetches.touch(log);
    confirm(cx, log);
}

/// Confirms a new leader once the start of its epoch is committed.
#[inline]
pub fn confirm(cx: &mut Context<'_>, log: LogId) {
    if let Leadership::Unconfirmed { begins_at } | Leadership::Held { begins_at } =
        cx.core.logs[log].leadership
        && cx.core.store.committed_end(log) >= begins_at
    {
        tiering::follow(cx.core, log);
        serve(cx, log);
    }
}

/// Opens a log to clients, if its epoch is committed and the bucket does not hold it back.
pub(crate) fn serve(cx: &mut Context<'_>, log: LogId) {
    let begins_at = match cx.core.logs[log].leadership {
        Leadership::Unconfirmed { begins_at } => begins_at,
        Leadership::Held { begins_at } if !cx.core.tiers.is_held(&cx.core.store, log) => begins_at,
        Leadership::Frozen if !cx.core.tiers.is_held(&cx.core.store, log) => Offset::ZERO,
        Leadership::Held { .. } | Leadership::Frozen | Leadership::Leads | Leadership::Follows => {
            return;
        }
    };
    if cx.core.store.committed_end(log) >= begins_at {
        cx.core.logs[log].leadership = Leadership::Leads;
        cx.notify_coordinator(log, LogEvent::Leads);
        cx.fetches.touch(log);
    }
}

/// Closes a log to clients, because it has turned out to be shorter than the bucket.
pub(crate) fn hold(cx: &mut Context<'_>, log: LogId) {
    if let Leadership::Leads | Leadership::Frozen = cx.core.logs[log].leadership {
        cx.core.logs[log].leadership = Leadership::Held {
            begins_at: Offset::ZERO,
        };
        dismiss_clients(cx, log);
    }
}

/// Opens a short log to consumers only, so that an operator can copy what the bucket lacks.
pub(crate) fn freeze(cx: &mut Context<'_>, log: LogId) {
    if let Leadership::Leads | Leadership::Held { .. } = cx.core.logs[log].leadership {
        cx.core.logs[log].leadership = Leadership::Frozen;
        cx.fetches.touch(log);
    }
}

/// Stops leading, and fails the produces that wait.
pub(super) fn resign(cx: &mut Context<'_>, log: LogId) {
    pause(cx, log);
    markers::fail(cx, log, ErrorCode::NotLeaderOrFollower);
    if !mutant("B14") {
        cx.produces.lose_leadership(cx.core, log, cx.out);
    }
}

/// Rejects new records. Those already appended are still committed and acknowledged.
fn pause(cx: &mut Context<'_>, log: LogId) {
    if cx.core.logs[log].leadership == Leadership::Follows {
        // The leader is suspended, or has paused.
        return;
    }
    let store = &mut cx.core.store;
    tracing::debug!(partition = ?store.key(log), epoch = ?store.last_epoch(log), "leads no more");
    store.set_decides_retention(log, false);
    cx.core.logs[log].leadership = Leadership::Follows;
    tiering::follow(cx.core, log);
    dismiss_clients(cx, log);
}

fn dismiss_clients(cx: &mut Context<'_>, log: LogId) {
    cx.queries
        .refuse_all(cx.core, log, ErrorCode::NotLeaderOrFollower, cx.out);
    cx.notify_coordinator(log, LogEvent::Resigns);
    cx.fetches.touch(log);
}

#[cfg(test)]
mod tests {
    use highwater_meta::MetadataRecord;
    use highwater_port::{MemoryHost, Service};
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
        test.step(|shard, _, out| shard.on_start(now, out));
        assert_eq!(test.shard.core.log_start(log), Offset(5));
    }

    const REFUSED: (i16, i64) = (ErrorCode::NotLeaderOrFollower as i16, -1);

    /// The answers to a record that is on its way to the disk when this happens, and to the next one.
    fn answers_around(change: fn(&mut Context<'_>, LogId)) -> Vec<(i16, i64)> {
        let mut node = TestNode::new(1, &[("orders", 1)]);
        let (client, (core, log)) = (node.connect(0), node.log_of("orders", 0));
        let mut records = RecordBatchBuilder::new();
        records.append(node.now.wall_ms, None, Some(b"value"), &[]);
        let records = records.finish();
        node.hold_disk(core);
        node.produce(core, client, 0, -1, &records);
        node.settle();
        let MemoryHost { service, out, .. } = &mut node.cores[core].host;
        change(&mut service.split(node.now, out).1, log);
        node.produce(core, client, 0, -1, &records);
        node.settle();
        node.release_disk(core);
        node.produced(core, client)
    }

    /// The next leader may have the records or lack them: only who sends them again finds out.
    #[test]
    fn who_leads_no_more_acknowledges_nothing() {
        let indefinite = (ErrorCode::RequestTimedOut as i16, -1);
        assert_eq!(answers_around(resign), [indefinite, REFUSED]);
    }

    /// What broke: it was stored and refused, so that a producer without idempotence doubled it.
    #[test]
    fn who_hands_over_acknowledges_what_it_has_taken() {
        assert_eq!(answers_around(pause), [(0, 0), REFUSED]);
    }
}
