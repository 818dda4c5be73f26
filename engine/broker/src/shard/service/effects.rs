//! Routes one effect to the owners and parts that it concerns. Nothing here takes from the queue.

use highwater_base::disk::DiskError;
use highwater_base::mutants::mutant;
use highwater_base::{BufferSlice, ErrorCode, NodeId, Offset};
use highwater_compaction::READ_TICKET;
use highwater_membership::Change;
use highwater_meta::change::Origin;
use highwater_meta::image;
use highwater_replication::{Channel, Effect};
use highwater_store::{LogId, StoreEvent};
use highwater_tiering::host as tiers;

use crate::base::jobs::Job;
use crate::base::log_facts::Tenant;
use crate::base::reads::PendingRead;
use crate::base::shutdown::Stop;
use crate::base::slab::Key;
use crate::base::{client_state, quarantine};
use crate::core::Core;
use crate::core::calls::{NodeCall, Reply};
use crate::owners::leader_calls;
use crate::owners::metadata::Applied;
use crate::owners::replicas::{leadership, reports};
use crate::owners::transactions::markers;
use crate::parts::context::Context;
use crate::parts::fetch::damage::report_damage;
use crate::parts::host::{Event, LogEvent};
use crate::parts::produce::waiting::Stored;
use crate::parts::query::Command;
use crate::shard::Owners;

/// The replicator sees every effect first.
pub(super) fn handle(owners: &mut Owners, cx: &mut Context<'_>, effect: Effect) {
    // The log was dropped earlier in this turn. Its id is not used again before the turn ends.
    if effect
        .log()
        .is_some_and(|log| cx.core.store.key(log).is_none())
    {
        return;
    }
    cx.replicate(|replicator, step| replicator.observe(step, &effect));
    let metadata = &mut owners.metadata;
    match effect {
        Effect::Store(event) => handle_store_event(owners, cx, event),
        Effect::Replica(log, notice) => leadership::on_notice(cx, log, &notice),
        Effect::Persist(state) => owners.member.persist(cx, state),
        Effect::VotersAre(voters) => metadata.node().voters_changed(&voters),
        Effect::Write(record) => {
            if let highwater_membership::Record::ControllerElected { .. } = record {
                metadata.node().log.restart_if_stuck(cx);
            }
            if let highwater_membership::Record::Finalize { version } = record {
                tracing::info!(version, "setting the cluster version");
            }
            metadata.node().queue((&record).into())
        }
        Effect::Call(from, channel, bytes) => handle_call(owners, cx, from, channel, &bytes),
        Effect::Reached(node) => {
            cx.policies.calls.resend_to(node);
            cx.core.cluster_view().reach(node);
            metadata
                .node
                .iter_mut()
                .for_each(|it| it.forwarding.send(cx));
        }
        Effect::Lost(node) => {
            owners.routing.lost(cx, node);
            metadata
                .node
                .iter_mut()
                .for_each(|it| it.forwarding.lost(cx, node));
        }
        Effect::Contact(contact) => owners.routing.set_contact(cx, contact),
        Effect::InSync(node, state) => cx.core.cluster_view().note_in_sync(node, state),
        Effect::Down(nodes) => cx.core.cluster_view().down = nodes,
        Effect::Answered(node, question) => owners.routing.answered(node, question),
        Effect::Unrepairable(log) => {
            reports::unrepairable(cx.core, log);
            cx.fetches.touch(log);
        }
        Effect::Recompact(log, corrupt) => cx.policies.compaction.cleaner.replace(log, corrupt),
        Effect::NotCopied(log, error) => reports::not_copied(cx.core, log, error),
        Effect::Outvoted(log) => owners.member.rebuild(cx, log),
        Effect::Health(condition) => reports::health(condition),
        Effect::LostProducers(log) => reports::lost_producers(cx.core, log),
        Effect::RepairRejected {
            log,
            node,
            from,
            why,
        } => reports::repair_rejected(cx.core, log, node, from, why),
        Effect::CorruptionReported { log, node, offset } => {
            reports::corruption_reported(cx.core, log, node, offset)
        }
        Effect::Rejected(rejection) => reports::rejected(&rejection),
        Effect::PeerRejected(why) => tracing::warn!(%why, "a node was rejected"),
        Effect::NeedsSlice(job) => cx.core.jobs.request(Job::Replicator(job)),
        Effect::Fence(_) | Effect::ResendReports => {}
    }
}

fn handle_call(
    owners: &mut Owners,
    cx: &mut Context<'_>,
    from: NodeId,
    channel: Channel,
    bytes: &[u8],
) {
    let metadata = &mut owners.metadata;
    match NodeCall::decode(channel, bytes) {
        Ok(NodeCall::Change(ticket, change)) => {
            let (node, core) = (Some(from), cx.core.id);
            metadata
                .node()
                .submit(cx, Origin { node, core, ticket }, change.into_owned());
        }
        Ok(NodeCall::Changed(ticket, it)) => metadata.node().forwarding.receive(cx, ticket, Ok(it)),
        Ok(NodeCall::Leader(envelope)) => leader_calls::route(cx, from, envelope),
        Ok(NodeCall::Checkpoint(envelope)) => owners.checkpoints.receive(cx, from, envelope),
        Ok(NodeCall::Console(part)) => owners.inbox.push(from, part),
        Err(error) => {
            tracing::warn!(%error, node = from.0, "rejected an invalid call; compare the nodes' versions");
            match channel {
                Channel::Request(it) => {
                    NodeCall::Changed(it, Reply::NotHere).send(cx.core, from);
                }
                Channel::Reply(it) => metadata.node().forwarding.receive(cx, it, Err(error)),
                Channel::Data => {}
            }
        }
    }
}

/// One metadata record has been applied to the image.
pub(super) fn handle_metadata(owners: &mut Owners, cx: &mut Context<'_>, applied: Applied) {
    if let image::Effect::Cluster(_, Some(Change::Registered(_))) = applied.effect {
        owners.routing.registered(cx.now);
    }
    // Any core's journal may have records of the topic, from an earlier run or a replica that has moved.
    if let image::Effect::Drop { .. } = applied.effect {
        cx.core.store.wipe_journal();
    }
    owners
        .replicas
        .apply_or_defer(cx, applied, &mut owners.metadata.backlog);
}

fn handle_store_event(owners: &mut Owners, cx: &mut Context<'_>, event: StoreEvent) {
    let is_metadata = |log| cx.core.logs[log].tenant == Tenant::Metadata;
    match event {
        StoreEvent::Advanced { log, .. } if is_metadata(log) => {
            owners.metadata.node().log.advanced()
        }
        StoreEvent::Advanced {
            log,
            durable,
            committed,
        } => advanced(cx, log, Stored { durable, committed }),
        StoreEvent::Discarded { log, from, error } if is_metadata(log) => {
            owners.metadata.node().discarded(cx, from, error);
        }
        StoreEvent::Discarded { log, from, error } => discarded(cx, log, from, error),
        StoreEvent::LogStart { log, offset } => start_moved(cx, log, offset),
        StoreEvent::Damaged { log, hole } => {
            report_damage(cx.core, log, hole);
            cx.notify_coordinator(log, LogEvent::Corrupted);
        }
        StoreEvent::Repaired { log, .. } if cx.core.store.holes(log).is_empty() => {
            reports::repaired(cx.core, log);
            cx.notify_coordinator(log, LogEvent::Repaired);
        }
        StoreEvent::LookupRead {
            lookup: READ_TICKET,
            ..
        }
        | StoreEvent::Compacted { .. }
        | StoreEvent::Drafted { .. } => handle_compaction_event(cx, event),
        StoreEvent::FormatRaised(result) => owners.metadata.node().log.format_raised(result),
        StoreEvent::LookupRead { lookup, result } => {
            read_done(owners, cx, lookup, result);
        }
        StoreEvent::Located { log } => cx.fetches.touch(log),
        StoreEvent::FileWritten { ticket, result } => {
            owners.member.file_written(cx, ticket, result)
        }
        StoreEvent::ShutdownComplete => {
            tracing::info!(core = cx.core.id.0, "everything is on disk");
            cx.core.stop = Stop::flushed(cx.now);
        }
        // The state of the page or the device is unknown, so only recovery can continue.
        StoreEvent::Fatal { path, error } if !mutant("B05") => cx.out.fatal(format!(
            "highwater: {error} on {path}; exiting, so that recovery checks the data \
             at the next startup"
        )),
        StoreEvent::NotRepaired { log, error } => reports::not_repaired(cx.core, log, error),
        StoreEvent::Differs { log, digest, .. } => reports::replicas_differ(cx.core, log, digest),
        StoreEvent::DamagedHeader { path, error, .. } => {
            tracing::error!(%error, path, "a segment's header is corrupt, its batches are not");
        }
        StoreEvent::ProducerMemoryShort => warn_of_producers(cx.core),
        StoreEvent::DamagedSidecar { path } => {
            tracing::warn!(%path, "replacing a corrupt file beside a segment; no record is lost");
        }
        StoreEvent::Quarantined(copy) => quarantine::log_truncated(&copy.0, &copy.1),
        StoreEvent::StaysBehind { path, error } => {
            tracing::error!(%path, %error, "cannot move, write or remove a file; retrying");
        }
        StoreEvent::NoJournal { path, error } => warn_of_no_journal(&path, error),
        StoreEvent::Fatal { .. }
        | StoreEvent::Repaired { .. }
        | StoreEvent::EpochBegun { .. }
        | StoreEvent::Truncated { .. }
        | StoreEvent::PieceRead { .. }
        | StoreEvent::Digested { .. }
        | StoreEvent::Quiet { .. } => {}
    }
}

fn warn_of_no_journal(path: &str, error: DiskError) {
    tracing::warn!(
        %path,
        %error,
        "cannot create the journal, so small records are acknowledged later; the core keeps trying, and \
         needs journal_bytes of space there"
    );
}

fn discarded(cx: &mut Context<'_>, log: LogId, from: Offset, error: DiskError) {
    tracing::warn!(%error, %from, "records were rejected before they were durable");
    cx.produces.discard(cx.core, log, (from, error), cx.out);
    cx.notify_coordinator(log, LogEvent::Discarded(from, error));
    markers::fail(cx, log, ErrorCode::KafkaStorageError);
}

fn start_moved(cx: &mut Context<'_>, log: LogId, offset: Offset) {
    cx.notify_coordinator(log, LogEvent::StartMoved(offset));
    cx.queries.log_start_moved(cx.core, log, cx.out);
    cx.fetches.touch(log);
}

fn handle_compaction_event(cx: &mut Context<'_>, event: StoreEvent) {
    let compaction = &mut cx.policies.compaction;
    if let StoreEvent::LookupRead { result, .. } = event {
        compaction.cleaner.take_read(result);
    }
    cx.core.jobs.request(Job::Compaction);
}

/// More of a partition is durable or committed.
fn advanced(cx: &mut Context<'_>, log: LogId, stored: Stored) {
    leadership::confirm(cx, log);
    cx.policies.compaction.cleaner.pace.note_busy(cx.now);
    cx.core.delete_unkept(log);
    cx.produces.acknowledge(cx.core, log, stored, cx.out);
    let committed = if mutant("B17") {
        stored.durable
    } else {
        stored.committed
    };
    cx.notify_coordinator(log, LogEvent::Committed(committed));
    markers::acknowledge(cx, log, stored.committed);
    cx.fetches.touch(log);
}

fn read_done(
    owners: &mut Owners,
    cx: &mut Context<'_>,
    ticket: u64,
    result: Result<BufferSlice, DiskError>,
) {
    if let tiers::READ_TICKET | tiers::URGENT_READ_TICKET = ticket {
        return owners.bucket.step(cx, tiers::Input::Read(result));
    }
    let bytes = result
        .as_ref()
        .map(BufferSlice::bytes)
        .map_err(|error| *error);
    let read = cx.core.reads.remove(Key::from_ticket(ticket));
    match read.expect("somebody waits for every read") {
        PendingRead::Time(pending) => cx.queries.lookup_read(cx.core, pending, bytes, cx.out),
        PendingRead::Coordinator(tenant, from) => cx.notify(Event::Read(tenant, from, bytes)),
        PendingRead::Queue(id) => cx.queues.read_done(cx.core, cx.now, id, result),
        PendingRead::Metadata => {
            for batch in owners.metadata.node().log.read_done(cx, result) {
                owners.metadata.receive(batch);
            }
        }
    }
    cx.queries.resume_line(cx.core, cx.out);
}

/// An operator's command arrives as a query, which also responds. Other parts perform it.
pub(super) fn perform_commands(cx: &mut Context<'_>) {
    while let Some((reply_to, log, command)) = cx.queries.pop_command() {
        match (command, cx.core.logs[log].tenant) {
            _ if cx.core.store.key(log).is_none() => cx.queries.await_log_start(
                cx.core,
                reply_to,
                Err(ErrorCode::NotLeaderOrFollower),
                cx.out,
            ),
            (Command::Abort(marker), _) => markers::abort_for_operator(cx, log, marker, reply_to),
            (Command::AcceptLoss, Tenant::Coordinator(..)) => {
                cx.notify_coordinator(log, LogEvent::AcceptLoss(reply_to))
            }
            (Command::AcceptLoss, Tenant::Clients | Tenant::Metadata) => cx
                .queries
                .await_log_start(cx.core, reply_to, Err(ErrorCode::PolicyViolation), cx.out),
        }
    }
}

fn warn_of_producers(core: &Core) {
    client_state::warn_of_producers(&core.store, &core.connections.accounts);
}
