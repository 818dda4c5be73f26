//! Core 0's share of the metadata: it runs the controller and appends its decisions to the metadata log.
//!
//! The controller decides one change at a time. The response waits until every core has applied the change
//! and every reachable node knows it, because the client may ask any of them next.

use std::collections::VecDeque;

use highwater_base::disk::DiskError;
use highwater_base::mutants::mutant;
use highwater_base::time::earliest;
use highwater_base::{CoreId, ErrorCode, NodeId, Offset};
use highwater_consensus::VoterSet;
use highwater_meta::change::{Change, ChangeOutcome, Changed, Origin};
use highwater_meta::controller::{Step, Undecided};
use highwater_meta::{Controller, METADATA_LEADER, MetadataRecord};
use highwater_store::AppendError;

use super::admin;
use super::backlog::may_lag;
use super::forwarding::{Forwarding, OUTCOME_UNKNOWN, respond};
use super::log::{MetadataLog, RETRY_MS};
use super::proposal::{Proposal, has_many_entries, is_wide};
use super::snapshots::Snapshots;
use crate::base::jobs::Job;
use crate::base::log_facts::Tenant;
use crate::base::quarantine::Entry;
use crate::base::shutdown::Stop;
use crate::core::Core;
use crate::owners::balancing::{self, Balancing};
use crate::owners::tiering::catalog::Publisher;
use crate::parts::context::Context;

/// The most queued records in one batch.
const BATCH_RECORDS_MAX: usize = 256;
/// The longest time that a response waits for other nodes to learn of the change.
const PROPAGATION_MS: u64 = 250;
/// How long preferred elections wait for leaders to reorder their voters, and how many may.
const REORDERING_MS: u64 = 2000;
const ELECTIONS_WAITING_MAX: usize = 64;
const DEPOSED: &str = "another node is the controller now";

/// See the module.
#[derive(Debug)]
pub struct NodeMetadata {
    pub(crate) controller: Controller,
    pub(crate) log: MetadataLog,
    pub(crate) forwarding: Forwarding,
    snapshots: Snapshots,
    pub(crate) publisher: Publisher,
    /// Only on the active controller of a cluster.
    pub(crate) balancing: Option<Box<Balancing>>,
    /// The end of the change in flight in the log, and when its response stops waiting for other nodes.
    in_flight: Option<(Offset, Option<u64>)>,
    /// The change in flight, while it is on its way to the log.
    proposal: Option<Proposal>,
    /// Records that no client waits for: registrations, elections and restored topics.
    queued: VecDeque<MetadataRecord>,
    retry_at_ns: Option<u64>,
    /// Records that complete `cluster recover`. They precede the first record of this node as the leader.
    pub(crate) takeover: Vec<MetadataRecord>,
    /// The quarantine entries of restored topics. They are removed once the log has the topics.
    restored: Vec<Entry>,
    /// Those elections, with their deadlines.
    elections: VecDeque<(u64, Origin, Change)>,
}

/// Whether this node is the active controller. A standalone node always is.
fn is_controller(core: &Core) -> bool {
    core.control().is_none_or(|control| control.is_controller())
}

impl NodeMetadata {
    /// `run` counts the node's startups. The log gets a snapshot after `records_max` records.
    #[must_use]
    pub fn new(
        controller: Controller,
        log: MetadataLog,
        run: u64,
        records_max: u64,
    ) -> NodeMetadata {
        NodeMetadata {
            controller,
            log,
            forwarding: Forwarding::of_run(run),
            snapshots: Snapshots::new(records_max),
            balancing: None,
            publisher: Publisher::default(),
            in_flight: None,
            proposal: None,
            queued: VecDeque::new(),
            retry_at_ns: None,
            takeover: Vec::new(),
            restored: Vec::new(),
            elections: VecDeque::new(),
        }
    }

    /// Logs topics that startup has restored from quarantine. The image has them already.
    pub(crate) fn restore(&mut self, topics: Vec<(MetadataRecord, Entry)>) {
        (self.queued, self.restored) = topics.into_iter().unzip();
    }

    pub(crate) fn start(&mut self, cx: &mut Context<'_>) {
        cx.open_log(self.log.id, Tenant::Metadata);
        cx.core.store.set_essential(self.log.id);
        wake_copier(cx.core);
        self.log
            .applied_by(cx, METADATA_LEADER, self.log.applied_here());
    }

    /// Handles a change from a core of this node, or one that another node has forwarded.
    pub(crate) fn submit(&mut self, cx: &mut Context<'_>, origin: Origin, change: Change) {
        if is_controller(cx.core)
            && self.elections.len() < ELECTIONS_WAITING_MAX
            && admin::awaits_reordering(cx.core, &change)
        {
            return self
                .elections
                .push_back((cx.now.plus_ms(REORDERING_MS), origin, change));
        }
        self.submit_now(cx, origin, change);
    }

    fn submit_now(&mut self, cx: &mut Context<'_>, origin: Origin, change: Change) {
        if let Change::Finalize { version, .. } = change
            && let Err(error) = admin::check_version(cx.core, version)
        {
            return self.respond(cx, origin, vec![Err(error)]);
        }
        if !is_controller(cx.core) {
            return self.forwarding.forward(cx, origin, change);
        }
        if change == Change::DescribeQuorum {
            let quorum = admin::describe_quorum(cx, self.log.id);
            return self.respond(cx, origin, vec![Ok(Changed::Quorum(quorum))]);
        }
        if let Change::DescribeBalancer { page } = change {
            let report = self
                .balancing
                .get_or_insert_default()
                .report(cx.core, cx.now, page);
            return self.respond(cx, origin, vec![Ok(Changed::Balancer(Box::new(report)))]);
        }
        if let Change::ReportLoads(report) = &change {
            let node = origin.node.unwrap_or(cx.core.node_id());
            self.balancing
                .get_or_insert_default()
                .note_loads(cx.core, cx.now, node, report);
            return self.respond(cx, origin, vec![Ok(Changed::Done)]);
        }
        if let Change::ElectUncleanLeaders { partitions } = change {
            let outcome = partitions
                .into_iter()
                .map(|it| admin::elect_uncleanly(cx, it));
            let outcome = outcome.collect();
            return self.respond(cx, origin, outcome);
        }
        self.controller
            .know_absent_nodes(admin::absent_nodes(cx.core));
        self.controller.know_unfit_nodes(admin::unhealthy_nodes(cx));
        let filling = self.balancing.as_ref().map(|it| it.nodes_without_space());
        self.controller
            .know_filling_nodes(filling.unwrap_or_default());
        let lost = self.balancing.as_ref().map(|it| it.lost_nodes());
        self.controller.know_lost_nodes(lost.unwrap_or_default());
        if let Change::Unregister { broker } = change
            && !cx.core.image.cluster.has_replicas(NodeId(broker))
        {
            cx.replicate(|replicator, _| replicator.release(NodeId(broker)));
        }

        // Behind other changes it waits anyway, and a stream of wide ones must not hold those up.
        if self.controller.is_idle() && has_many_entries(cx.core, &change) {
            cx.core.jobs.request(Job::Proposal);
        }
        if let Some((origin, outcome)) = self.controller.submit(origin, change) {
            self.respond(cx, origin, outcome);
        }
    }

    fn respond(&self, cx: &mut Context<'_>, origin: Origin, outcome: ChangeOutcome) {
        respond(cx, origin, self.log.applied_here(), outcome);
    }

    /// Queues a decision of the control plane.
    pub(crate) fn queue(&mut self, record: MetadataRecord) {
        self.queued.extend(self.takeover.drain(..));
        self.queued.push_back(record);
    }

    pub(crate) fn voters_changed(&mut self, voters: &VoterSet) {
        let nodes: Vec<i32> = voters.nodes().iter().map(|node| node.0).collect();
        if self.controller.know_metadata_nodes(nodes.clone()) != nodes {
            tracing::info!(?nodes, "the metadata voters have changed");
        }
    }

    /// A core has applied the log up to `upto`.
    pub(crate) fn applied_by(&mut self, cx: &mut Context<'_>, core: CoreId, upto: Offset) {
        self.log.applied_by(cx, core, upto);
        wake_copier(cx.core);
        self.forwarding.respond_to_applied(cx);
    }

    /// The store has dropped the appends from `from` on before they were durable.
    pub(crate) fn discarded(&mut self, cx: &mut Context<'_>, from: Offset, error: DiskError) {
        tracing::error!(%error, "a metadata change was aborted");
        self.snapshots.note_dropped(cx.now, from);
        // The next startup finds the entries and restores their topics again.
        self.restored.clear();
        if self.in_flight.take_if(|(end, _)| *end > from).is_some() {
            self.fail(cx, "the disk is full; free some space and retry");
        }
    }

    pub(crate) fn deadline_ns(&self) -> Option<u64> {
        // All other work waits for the proposal, whose slice is under way.
        if self.proposal.is_some() {
            return None;
        }

        let deadlines = [
            self.retry_at_ns,
            self.in_flight.and_then(|(_, at_ns)| at_ns),
            self.log.deadline_ns(),
            self.snapshots.deadline_ns(),
            self.elections.front().map(|(at_ns, ..)| *at_ns),
            self.balancing.as_ref().map(|it| it.step_at_ns),
            self.forwarding.deadline_ns(),
            self.publisher.step_at_ns,
        ];
        earliest(deadlines)
    }

    pub(crate) fn tick(&mut self, cx: &mut Context<'_>) {
        self.retry_at_ns.take_if(|at_ns| cx.now.reached(*at_ns));
        self.log.tick(cx.now);
        self.forwarding.tick(cx);
    }

    /// Appends what is queued, responds to the change in flight, and decides the next ones.
    pub(crate) fn end_turn(&mut self, cx: &mut Context<'_>) {
        self.log.end_turn();
        if self.proposal.is_some() {
            self.advance_proposal(cx);
            if self.proposal.is_some() {
                return;
            }
        }

        while let Some((_, origin, change)) = self.elections.pop_front_if(|(at_ns, _, it)| {
            cx.now.reached(*at_ns) || !admin::awaits_reordering(cx.core, it)
        }) {
            self.submit_now(cx, origin, change);
        }
        let queued = self.append_queued(cx);
        if !is_controller(cx.core) {
            return self.resign(cx);
        }
        for (origin, change) in self.forwarding.take_unsent() {
            self.submit(cx, origin, change);
        }
        self.complete_change(cx);

        // A snapshot needs an applied log, which a busy node has only before its next decision.
        if cx.core.stop.is_active() && cx.core.may_append(self.log.id) {
            self.snapshots
                .end_turn(cx, &self.log, self.balancing.as_deref());
        } else {
            self.snapshots.abort_draft();
        }

        // Other nodes may act on a record before this disk has it, so a change waits for the whole log.
        while self.log.applied_here() == cx.core.store.log_end(self.log.id) {
            for entry in self.restored.extract_if(.., |_| queued.is_ok()) {
                cx.core.store.discard(entry.path(), cx.out.disk());
            }
            // A wide change that has just arrived is decided in a slice of its own.
            let awaits_slice = cx.core.jobs.is_queued(Job::Proposal);
            if (awaits_slice || self.snapshots.is_urgent()) && may_lag(cx.core) {
                break;
            }
            match self.controller.step(&cx.core.image) {
                Step::Idle => break,
                Step::Answer(origin, outcome) => self.respond(cx, origin, outcome),
                Step::Log(_) if !cx.core.may_append(self.log.id) => self.fail(cx, DEPOSED),
                Step::Log(records) if queued.is_ok() && is_wide(cx.core, &records) => {
                    self.proposal = Some(Proposal::new(cx, self.log.applied_here(), records));
                    return;
                }
                Step::Log(records) => {
                    let appended = queued.and_then(|()| self.log.append(cx, &records));
                    self.await_commit(cx, appended);
                }
            }
        }
        if cx.core.image.tiers.is_used() {
            self.publish(cx);
        }
        match balancing::is_active(cx.core) {
            true => self.balance(cx),
            false => self.balancing = None,
        }
    }

    #[cold]
    fn advance_proposal(&mut self, cx: &mut Context<'_>) {
        let Some(mut proposal) = self.proposal.take() else {
            return;
        };

        let leads = is_controller(cx.core) && cx.core.may_append(self.log.id);
        if !leads || cx.core.store.log_end(self.log.id) != proposal.at {
            self.fail(cx, DEPOSED);
        } else if let Some(batch) = proposal.advance(cx) {
            let appended = cx.core.append(cx.now, self.log.id, &batch);
            self.await_commit(cx, appended.map(|it| it.next_offset));
        } else {
            self.proposal = Some(proposal);
        }
    }

    fn await_commit(&mut self, cx: &mut Context<'_>, appended: Result<Offset, AppendError>) {
        match appended {
            Ok(end) => assert!(self.in_flight.replace((end, None)).is_none()),
            Err(error) => self.fail(
                cx,
                &format!("the metadata log rejected the change: {error}"),
            ),
        }
    }

    fn publish(&mut self, cx: &mut Context<'_>) {
        if self
            .publisher
            .step_at_ns
            .is_some_and(|it| !cx.now.reached(it))
        {
            return;
        }
        let is_applied =
            self.queued.is_empty() && self.log.applied_here() == cx.core.store.log_end(self.log.id);
        self.publisher.step_at_ns = Some(cx.now.plus_ms(if is_applied {
            cx.core.tiers.config().check_ms
        } else {
            RETRY_MS
        }));
        if is_applied && cx.core.stop == Stop::Serving && cx.core.may_append(self.log.id) {
            let records = self.publisher.step(cx);
            self.queued.extend(records.into_iter().map(Into::into));
            // A failure sets the time of the next attempt.
            let _ = self.append_queued(cx);
        }
    }

    /// A job of the publisher has ended.
    pub(crate) fn published(
        &mut self,
        cx: &mut Context<'_>,
        ticket: u64,
        result: Result<(), highwater_tiering::TierError>,
    ) {
        let records = self.publisher.done(cx, ticket, result);
        if is_controller(cx.core) && cx.core.stop == Stop::Serving {
            self.queued.extend(records.into_iter().map(Into::into));
        }
    }

    fn balance(&mut self, cx: &mut Context<'_>) {
        let balancing = self.balancing.get_or_insert_default();
        if !cx.now.reached(balancing.step_at_ns) {
            return;
        }
        balancing.step_at_ns = cx.now.plus_ms(RETRY_MS);
        let is_applied =
            self.queued.is_empty() && self.log.applied_here() == cx.core.store.log_end(self.log.id);
        if is_applied && cx.core.may_append(self.log.id) {
            let records = balancing.step(cx);
            if !records.is_empty()
                && let Err(error) = self.log.append(cx, &records)
            {
                tracing::debug!(%error, "a step of the balancer is left to its next survey");
            }
        }
    }

    fn append_queued(&mut self, cx: &mut Context<'_>) -> Result<(), AppendError> {
        while !self.queued.is_empty() {
            let count = self.queued.len().min(BATCH_RECORDS_MAX);
            // If another node leads the log by now, it makes its own decisions.
            if cx.core.may_append(self.log.id) {
                let appended = self.log.append(cx, &self.queued.make_contiguous()[..count]);
                appended.inspect_err(|_| self.retry_at_ns = Some(cx.now.plus_ms(RETRY_MS)))?;
            }
            self.queued.drain(..count);
        }
        Ok(())
    }

    fn complete_change(&mut self, cx: &mut Context<'_>) {
        let Some((end, respond_at_ns)) = &mut self.in_flight else {
            return;
        };
        if *end > cx.core.metadata_applied && !mutant("B08") {
            return;
        }
        let respond_at_ns = *respond_at_ns.get_or_insert(cx.now.plus_ms(PROPAGATION_MS));
        let is_known = cx
            .core
            .control()
            .is_none_or(|it| it.is_known_everywhere(*end));
        if is_known || cx.now.reached(respond_at_ns) {
            self.in_flight = None;
            let (origin, outcome) = self.controller.applied().expect("a change is in flight");
            self.respond(cx, origin, outcome);
        }
    }

    /// The change in flight is not in the log.
    fn fail(&mut self, cx: &mut Context<'_>, message: &str) {
        let failed = self
            .controller
            .failed(ErrorCode::KafkaStorageError, message);
        let (origin, outcome) = failed.expect("a change is in flight");
        self.respond(cx, origin, outcome);
    }

    /// A node that is not the active controller passes on the changes that it has not decided.
    fn resign(&mut self, cx: &mut Context<'_>) {
        (self.in_flight, self.snapshots.pending, self.balancing) = (None, None, None);
        (self.publisher.step_at_ns, self.publisher.problem) = (None, None);
        self.snapshots.abort_draft();
        let Undecided { begun, queued } = self.controller.leave_office(OUTCOME_UNKNOWN);
        if let Some((origin, outcome)) = begun {
            self.respond(cx, origin, outcome);
        }
        for (origin, change) in queued {
            self.forwarding.forward(cx, origin, change);
        }
    }
}

fn wake_copier(core: &Core) {
    if !core.image.mirrors.definitions.is_empty() {
        core.node.has_mirrors.get_or_init(|| ());
    }
}
