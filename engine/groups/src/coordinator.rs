//! The coordinator of the groups of one core.
//!
//! A partition is loading, active, unavailable or not here. While it loads, requests for its groups
//! are answered with COORDINATOR_LOAD_IN_PROGRESS; for one whose log cannot be read, with
//! COORDINATOR_NOT_AVAILABLE; for one that is not here, with NOT_COORDINATOR. A group is never
//! reported as empty because its log is missing; `damage` has logs that are damaged in part.
//!
//! Writes of one partition are numbered and become durable in order; what a write gates (an answer,
//! a committed offset that readers may see) happens when the host calls [`Coordinator::durable`].

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use highwater_base::account::Account;
use highwater_base::mutants::mutant;
use highwater_base::prng::Prng;
use highwater_base::{ErrorCode, Now, Offset};

use crate::answer::{GroupAnswer, JoinAnswer};
use crate::classic::Classic;
use crate::consumer::topics::Topics;
use crate::expiry::Sweep;
use crate::group::Group;
use crate::memory::{GroupMemory, Requester};
use crate::offsets_partition;
use crate::partition::{Partition, PendingWrite, Records};
use crate::port::{GroupConfig, Order, Outbox, Output, Ticket, WriteId};
use crate::request::GroupRequest;
use crate::timers::Timers;
use crate::turn::{Action, Gate, GroupCounters, Turn};
use highwater_base::coordinator::Phase;

/// Groups whose deadlines are looked at in one tick; the others follow in the next.
const FIRED_PER_TICK_MAX: usize = 128;

/// All groups of one core.
#[derive(Debug)]
pub struct Coordinator {
    pub(crate) config: GroupConfig,
    ids: Prng,
    pub(crate) topics: Topics,
    pub(crate) partitions: BTreeMap<u32, Partition>,
    timers: Timers,
    pub(crate) counters: GroupCounters,
    /// Requests that have not been answered and whose clients still wait.
    open: BTreeSet<Ticket>,
    pub(crate) sweep: Sweep,
    pub memory: GroupMemory,
    /// While a request is handled that may add to its group.
    pub(crate) requester: Option<Requester>,
    /// Offsets of restored topics that wait until their groups' partitions are loaded.
    pub(crate) revivals: Vec<crate::Revival>,
}

impl Coordinator {
    /// A coordinator without partitions. `id_seed` is fresh randomness for member ids.
    #[must_use]
    pub fn new(config: GroupConfig, id_seed: u64) -> Coordinator {
        Coordinator {
            memory: GroupMemory::new(&config.limits),
            config,
            ids: Prng::new(id_seed),
            topics: Topics::default(),
            partitions: BTreeMap::new(),
            timers: Timers::default(),
            counters: GroupCounters::default(),
            open: BTreeSet::new(),
            sweep: Sweep::default(),
            requester: None,
            revivals: Vec::new(),
        }
    }

    /// The bounds and delays in force.
    #[must_use]
    pub fn config(&self) -> &GroupConfig {
        &self.config
    }

    /// New bounds and delays, from the dynamic configuration.
    pub fn set_config(&mut self, config: GroupConfig) {
        self.config = config;
    }

    /// This core no longer owns a partition: every waiting request gets NOT_COORDINATOR.
    pub fn resign(&mut self, partition: u32, out: &mut Outbox) {
        let Some(here) = self.partitions.get_mut(&partition) else {
            return;
        };
        let error = ErrorCode::NotCoordinator;
        here.loss_not_accepted(error, out);
        let groups = std::mem::take(&mut here.groups);
        let writes = here.reset(Phase::Absent);
        self.count_memory();
        for group in groups.values() {
            self.timers.disarm(partition, group);
            for (_, member) in group.classic_members() {
                if let Some(ticket) = member.join {
                    self.answer(ticket, GroupAnswer::join_failed("", error), out);
                }
                if let Some(ticket) = member.sync {
                    self.answer(ticket, GroupAnswer::sync_failed(error), out);
                }
            }
        }
        for (_, write) in writes {
            match write.gate {
                Gate::Answer(ticket, mut answer) => {
                    answer.fail(error);
                    self.answer(ticket, answer, out);
                }
                Gate::Joins(answers) => self.fail_joins(answers, error, out),
                // Members that wait were answered with their groups.
                Gate::Assignment { .. }
                | Gate::Replaced { .. }
                | Gate::Snapshot
                | Gate::Revived(_)
                | Gate::None => {}
            }
        }
    }

    /// The request of a client, whose party pays for what it adds.
    pub fn handle_for(
        &mut self,
        account: Option<Account>,
        now: Now,
        ticket: Ticket,
        request: GroupRequest,
        out: &mut Outbox,
    ) {
        let added = account.zip(request.added_bytes());
        self.requester = added.map(|(account, bytes)| Requester {
            continues_flood: self.continues_flood(request.group(), &account),
            account,
            bytes,
        });
        self.handle(now, ticket, request, out);
        self.requester = None;
    }

    /// One request.
    pub fn handle(&mut self, now: Now, ticket: Ticket, request: GroupRequest, out: &mut Outbox) {
        self.open.insert(ticket);
        if let GroupRequest::List {
            states,
            types,
            protocol_types,
            after,
        } = &request
        {
            let answer = self.list(states, types, protocol_types, after.as_ref());
            return self.answer(ticket, answer, out);
        }
        let group = request.group().to_owned();
        let index = offsets_partition(&group, self.config.offsets_partitions);
        let phase = self.partitions.get(&index).map(|here| here.phase);
        let refusal = if group.is_empty() && request.needs_group_id() {
            Some(ErrorCode::InvalidGroupId)
        } else {
            phase.unwrap_or_default().check_active().err()
        };
        match refusal {
            Some(error) => self.answer(ticket, GroupAnswer::refusal(&request, error), out),
            None => self.dispatch(now, ticket, index, request, out),
        }
        if let Some((requester, here)) =
            self.requester.as_ref().zip(self.partitions.get_mut(&index))
        {
            here.charge_group(&group, &requester.account);
        }

        self.count_memory();
        if self.memory.is_short() {
            self.sweep.hurry(now);
        }
    }

    fn dispatch(
        &mut self,
        now: Now,
        ticket: Ticket,
        index: u32,
        request: GroupRequest,
        out: &mut Outbox,
    ) {
        let id = request.group().to_owned();
        match request {
            GroupRequest::ConsumerHeartbeat(heartbeat) => {
                self.consumer_heartbeat(now, ticket, index, &heartbeat, out)
            }
            GroupRequest::DescribeConsumers { kind, .. } => {
                let group = self.describe_consumers(index, &id, kind);
                self.answer(ticket, GroupAnswer::DescribeConsumers(group), out);
            }
            GroupRequest::CommitInTransaction(claim, commit) => {
                self.commit(now, ticket, index, (commit, Some(claim.producer)), out)
            }
            GroupRequest::Join(_) => self.join(now, ticket, index, request, out),
            GroupRequest::Commit(commit) => self.commit(now, ticket, index, (commit, None), out),
            GroupRequest::DeleteOffsets { topics, .. } => {
                self.delete_offsets(now, ticket, index, (id, topics), out);
            }
            GroupRequest::Share(_, it) => self.share(now, ticket, (index, &id), *it, out),
            GroupRequest::Delete { .. } => self.delete(now, ticket, index, &id, out),
            GroupRequest::FetchOffsets {
                topics,
                require_stable,
                member,
                member_epoch,
                ..
            } => {
                let offsets = self.fetch_offsets(
                    index,
                    &id,
                    (topics, require_stable),
                    (&member, member_epoch),
                );
                self.answer(ticket, GroupAnswer::FetchOffsets(offsets), out);
            }
            GroupRequest::Describe { .. } => {
                let group = self.describe(index, &id);
                self.answer(ticket, GroupAnswer::Describe(group), out);
            }
            GroupRequest::List { .. } => unreachable!("a list is of no group: it was answered"),
            GroupRequest::Sync(_) | GroupRequest::Heartbeat(_) | GroupRequest::Leave { .. }
                if !self.has_group(index, &id) =>
            {
                let error = ErrorCode::UnknownMemberId;
                self.answer(ticket, GroupAnswer::refusal(&request, error), out);
            }
            GroupRequest::Sync(sync) => {
                self.step(now, index, &id, out, |group, turn| {
                    group.sync_any(turn, ticket, sync)
                });
            }
            GroupRequest::Heartbeat(identity) => {
                self.step(now, index, &id, out, |group, turn| {
                    group.heartbeat_any(turn, ticket, &identity)
                });
            }
            GroupRequest::Leave { members, .. } => {
                self.step(now, index, &id, out, |group, turn| {
                    group.leave_any(turn, ticket, members)
                });
            }
        }
    }

    fn join(
        &mut self,
        now: Now,
        ticket: Ticket,
        index: u32,
        request: GroupRequest,
        out: &mut Outbox,
    ) {
        self.counters.joins += 1;
        let refused = self.join_refusal(index, &request);
        let GroupRequest::Join(join) = request else {
            return;
        };
        if let Some(error) = refused {
            let answer = GroupAnswer::join_failed(&join.member, error);
            return self.answer(ticket, answer, out);
        }
        if let Some(here) = self.partitions.get_mut(&index) {
            here.group_or_new(&Arc::from(join.group.as_str()));
        }
        self.step(now, index, &join.group, out, |group, turn| {
            group.join_any(turn, ticket, &join);
        });
    }

    /// Why a join is refused before its group is looked at.
    fn join_refusal(&self, index: u32, request: &GroupRequest) -> Option<ErrorCode> {
        let GroupRequest::Join(join) = request else {
            return None;
        };
        let config = &self.config;
        let allowed = config.session_timeout_min_ms..=config.session_timeout_max_ms;
        if !allowed.contains(&join.session_timeout_ms) {
            return Some(ErrorCode::InvalidSessionTimeout);
        }
        if self.has_group(index, &join.group) {
            return None;
        }
        if !join.member.is_empty() {
            return Some(ErrorCode::UnknownMemberId);
        }
        self.is_full().then_some(ErrorCode::GroupMaxSizeReached)
    }

    pub(crate) fn has_group(&self, index: u32, id: &str) -> bool {
        let here = self.partitions.get(&index);
        here.is_some_and(|here| here.groups.contains_key(id))
    }

    /// A request is no longer waited for: its client is gone. A member that was joining stays one.
    pub fn forget(&mut self, ticket: Ticket) {
        self.open.remove(&ticket);
    }

    /// A write, appended at `base_offset`, is durable.
    pub fn durable(
        &mut self,
        now: Now,
        partition: u32,
        write: WriteId,
        base_offset: Offset,
        out: &mut Outbox,
    ) {
        let Some(here) = self.partitions.get_mut(&partition) else {
            return;
        };
        if let Some(snapshot) = &mut here.snapshot {
            snapshot.rewrite.commit(write, base_offset);
        }
        for settled in here.settle(write) {
            self.open_gate(now, partition, settled, out);
        }
        if let Some(here) = self.partitions.get_mut(&partition) {
            here.snapshot_if_due(now, out);
        }
        self.count_memory();
    }

    fn open_gate(
        &mut self,
        now: Now,
        index: u32,
        (write, settled): (WriteId, PendingWrite),
        out: &mut Outbox,
    ) {
        match settled.gate {
            Gate::None => {}
            Gate::Revived(topic_id) => out.push(Output::Order(Order::Revived { topic_id, index })),
            Gate::Answer(ticket, answer) => {
                if let GroupAnswer::Commit(results) = &answer {
                    let partitions = results.iter().flat_map(|topic| &topic.partitions);
                    let done = partitions.filter(|(_, error)| *error == ErrorCode::None);
                    self.counters.offsets_committed += done.count() as u64;
                }
                self.answer(ticket, answer, out);
            }
            Gate::Joins(answers) => {
                for (ticket, answer) in answers {
                    self.answer(ticket, GroupAnswer::Join(answer), out);
                }
            }
            Gate::Assignment {
                group,
                generation,
                assignments,
            } => self.step_classic(now, index, &group, out, |group, turn| {
                group.assignment_durable(turn, generation, assignments);
            }),
            Gate::Replaced { group, replaced } => {
                self.step_classic(now, index, &group, out, |group, turn| {
                    group.replacement_durable(turn, &replaced);
                });
            }
            Gate::Snapshot => {
                if let Some(here) = self.partitions.get_mut(&index) {
                    let is_complete = here.continue_snapshot(now, write, out);
                    self.counters.snapshots += u64::from(is_complete);
                }
            }
        }
        self.drop_if_gone(index, &settled.keys);
    }

    /// Joins whose answer depended on a write that failed. Their members join again; one that knows
    /// its id enters the generation at once.
    fn fail_joins(
        &mut self,
        answers: Vec<(Ticket, JoinAnswer)>,
        error: ErrorCode,
        out: &mut Outbox,
    ) {
        for (ticket, _) in answers {
            self.answer(ticket, GroupAnswer::join_failed("", error), out);
        }
    }

    /// This write and all later ones of the partition were given up. `error` is the reason:
    /// KAFKA_STORAGE_ERROR for a full disk.
    pub fn failed(
        &mut self,
        now: Now,
        partition: u32,
        write: WriteId,
        error: ErrorCode,
        out: &mut Outbox,
    ) {
        let Some(here) = self.partitions.get_mut(&partition) else {
            return;
        };
        let all = here.give_up(write);
        self.roll_back_consumers(now, partition, &all, out);
        for given_up in all {
            self.counters.writes_failed += 1;
            match given_up.gate {
                // The host keeps the offsets of a revival, and its next startup tries again.
                Gate::None | Gate::Revived(_) => {}
                Gate::Answer(ticket, mut answer) => {
                    answer.fail(crate::turn::write_error(error));
                    self.answer(ticket, answer, out);
                }
                Gate::Joins(answers) => {
                    self.fail_joins(answers, crate::turn::write_error(error), out);
                }
                Gate::Assignment {
                    group, generation, ..
                } => self.step_classic(now, partition, &group, out, |group, turn| {
                    group.assignment_failed(turn, generation, error);
                }),
                Gate::Replaced { group, replaced } => {
                    self.step_classic(now, partition, &group, out, |group, turn| {
                        group.replacement_failed(turn, &replaced, error);
                    });
                }
                Gate::Snapshot => {
                    if let Some(here) = self.partitions.get_mut(&partition) {
                        here.abandon_snapshot();
                        here.loss_not_accepted(error, out);
                    }
                }
            }
            self.drop_if_gone(partition, &given_up.keys);
        }
        self.count_memory();
    }

    /// `next_deadline_ns` has been reached.
    pub fn tick(&mut self, now: Now, out: &mut Outbox) {
        for _ in 0..FIRED_PER_TICK_MAX {
            let Some((partition, group)) = self.timers.pop_due(now) else {
                break;
            };
            self.step(now, partition, &group, out, |group, turn| {
                group.armed_ns = None;
                group.fire(turn);
            });
        }
        self.sweep_expired(now, out);
        self.count_memory();
    }

    /// When `tick` is wanted next.
    #[must_use]
    pub fn next_deadline_ns(&self) -> Option<u64> {
        let sweep = self.sweep_deadline_ns();
        self.timers.next_ns().into_iter().chain(sweep).min()
    }

    /// Sends an answer, unless the client is gone.
    pub(crate) fn answer(&mut self, ticket: Ticket, answer: GroupAnswer, out: &mut Outbox) {
        if self.open.remove(&ticket) {
            out.push(Output::Answer(ticket, answer));
        }
    }

    /// One step of one group, and what it leaves to do.
    pub(crate) fn step(
        &mut self,
        now: Now,
        index: u32,
        id: &str,
        out: &mut Outbox,
        act: impl FnOnce(&mut Group, &mut Turn<'_>),
    ) {
        let Some(here) = self.partitions.get_mut(&index) else {
            return;
        };
        let Some(group) = here.groups.get_mut(id) else {
            return;
        };
        let mut turn = Turn {
            now,
            config: &self.config,
            group_bytes_max: self
                .memory
                .members_limit(group, self.requester.as_ref())
                .unwrap_or(self.config.group_bytes_max),
            record: group.record.clone(),
            topics: &self.topics,
            ids: &mut self.ids,
            counters: &mut self.counters,
            actions: Vec::new(),
        };
        act(group, &mut turn);
        self.timers.arm(index, group);
        let id = Arc::clone(&group.id);
        for action in turn.actions {
            match action {
                Action::Write(records) => drop(here.append(records, Gate::None, out)),
                Action::Remind(reminder) => out.push(Output::Order(Order::Remind(reminder))),
                Action::AnswerCommitted(ticket, answer)
                    if here.pending_writes() > 0 && !mutant("T24") =>
                {
                    here.gate_on_last_write(Gate::Answer(ticket, answer))
                }
                Action::AnswerCommitted(ticket, answer) | Action::Answer(ticket, answer) => {
                    if self.open.remove(&ticket) {
                        out.push(Output::Answer(ticket, answer));
                    }
                }
                Action::WriteGroup { value, gate } => {
                    let mut records = Records::at(now.wall_ms);
                    records.group(&id, Some(value));
                    here.append(records, gate, out);
                }
            }
        }
        self.remove_if_gone(index, &id);
    }

    /// The same, unless the group has changed its protocol meanwhile.
    pub(crate) fn step_classic(
        &mut self,
        now: Now,
        index: u32,
        id: &str,
        out: &mut Outbox,
        act: impl FnOnce(&mut Classic, &mut Turn<'_>),
    ) {
        self.step(now, index, id, out, |group, turn| {
            if let Some(classic) = group.classic_mut() {
                act(classic, turn);
            }
        });
    }

    pub(crate) fn remove_if_gone(&mut self, index: u32, id: &Arc<str>) {
        let Some(here) = self.partitions.get_mut(&index) else {
            return;
        };
        if let Some(group) = here.take_if_gone(id) {
            self.timers.disarm(index, &group);
        }
    }

    fn drop_if_gone(&mut self, index: u32, keys: &[crate::record_key::RecordKey]) {
        let mut last = None;
        for key in keys {
            if last != Some(key.group()) {
                self.remove_if_gone(index, key.group());
                last = Some(key.group());
            }
        }
    }
}
