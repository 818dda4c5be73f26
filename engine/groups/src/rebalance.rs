//! The phases of a rebalance: all members join, the leader assigns, all get their assignment; and
//! what happens when a member does not take part in time.

use std::sync::Arc;

use highwater_base::{ErrorCode, Now};

use crate::answer::{JoinAnswer, SyncAnswer};
use crate::classic::{Classic, GroupState, JoinDeadline};
use crate::log_records::{StoredGroup, StoredMember};
use crate::member::{Member, Standing};
use crate::slot::Slot;
use crate::turn::{Gate, Turn};

/// When no member of a group has rejoined in time (all are static), how long at least until it is
/// looked at again.
const RETRY_MS_MIN: u64 = 100;

impl Classic {
    /// Starts a rebalance where the state allows it, else looks whether the running one is complete.
    pub(crate) fn rebalance_or_complete(&mut self, turn: &mut Turn<'_>) {
        if self.state == GroupState::PreparingRebalance {
            self.complete_if_all_joined(turn);
        } else {
            self.prepare_rebalance(turn);
        }
    }

    /// Everybody has to join again.
    pub(crate) fn prepare_rebalance(&mut self, turn: &mut Turn<'_>) {
        if self.state == GroupState::CompletingRebalance {
            self.fail_assignment(turn, ErrorCode::RebalanceInProgress);
        }
        self.pending_syncs.clear();
        self.sync_deadline_ns = None;
        self.assigning = None;
        let is_first = self.state == GroupState::Empty;
        self.transition(turn.now, GroupState::PreparingRebalance);
        if is_first {
            let delay_ms = turn.config.initial_rebalance_delay_ms;
            let remaining_ms = self.rebalance_timeout_ms().saturating_sub(delay_ms);
            self.newly_joined = false;
            self.wait_initially(turn.now, delay_ms, remaining_ms);
        } else if self.all_joined() {
            self.complete_join(turn);
        } else {
            self.wait_for_joins(turn.now, self.rebalance_timeout_ms());
        }
    }

    fn wait_initially(&mut self, now: Now, step_ms: u64, remaining_ms: u64) {
        let at_ns = now.plus_ms(step_ms);
        self.join_deadline = Some(JoinDeadline::Initial {
            at_ns,
            step_ms,
            remaining_ms,
        });
        self.wake_by(at_ns);
    }

    fn wait_for_joins(&mut self, now: Now, timeout_ms: u64) {
        let at_ns = now.plus_ms(timeout_ms);
        self.join_deadline = Some(JoinDeadline::Rebalance { at_ns });
        self.wake_by(at_ns);
    }

    /// The initial delay goes on while members keep coming, up to the rebalance timeout.
    fn step_initial_delay(&mut self, turn: &mut Turn<'_>, step_ms: u64, remaining_ms: u64) {
        if !self.newly_joined || remaining_ms == 0 {
            return self.complete_join(turn);
        }
        self.newly_joined = false;
        let next_ms = turn.config.initial_rebalance_delay_ms.min(remaining_ms);
        self.wait_initially(turn.now, next_ms, remaining_ms.saturating_sub(step_ms));
    }

    /// Ends the join phase if no member is missing. The first rebalance of an empty group ends by
    /// its delay only.
    pub(crate) fn complete_if_all_joined(&mut self, turn: &mut Turn<'_>) {
        let waits_for_all = self.previous != GroupState::Empty;
        let is_preparing = self.state == GroupState::PreparingRebalance;
        if is_preparing && waits_for_all && self.all_joined() {
            self.complete_join(turn);
        }
    }

    /// Ends the join phase: who is missing is out, unless it is static.
    pub(crate) fn complete_join(&mut self, turn: &mut Turn<'_>) {
        self.join_deadline = None;
        let members = self.members.iter();
        let missing: Vec<String> = members
            .filter(|(_, member)| member.join.is_none() && member.instance.is_none())
            .map(|(id, _)| id.clone())
            .collect();
        for id in missing {
            self.remove(&id);
            turn.counters.member_expirations += 1;
        }
        if !self.members.is_empty() && !self.elect_joined_leader() {
            let timeout_ms = self.rebalance_timeout_ms().max(RETRY_MS_MIN);
            return self.wait_for_joins(turn.now, timeout_ms);
        }
        self.generation = self.generation.checked_add(1).unwrap_or(1);
        self.pending_syncs.clear();
        if self.members.is_empty() {
            self.become_empty(turn);
        } else {
            self.answer_joins(turn);
        }
    }

    fn become_empty(&mut self, turn: &mut Turn<'_>) {
        self.protocol = None;
        self.leader = None;
        self.transition(turn.now, GroupState::Empty);
        turn.write(self.encode(), Gate::None);
    }

    /// The leader stays if it has joined; else the first that has.
    fn elect_joined_leader(&mut self) -> bool {
        let has_joined = |id: &String| self.members.get(id).is_some_and(|m| m.join.is_some());
        if self.leader.as_ref().is_some_and(has_joined) {
            return true;
        }
        let mut members = self.members.iter();
        let joined = members.find(|(_, member)| member.join.is_some());
        match joined.map(|(id, _)| id.clone()) {
            Some(id) => {
                self.leader = Some(id);
                true
            }
            None => false,
        }
    }

    fn answer_joins(&mut self, turn: &mut Turn<'_>) {
        self.protocol = self.select_protocol();
        self.transition(turn.now, GroupState::CompletingRebalance);

        let mut answers = Vec::with_capacity(self.joins_waiting);
        for (id, member) in &self.members {
            answers.extend(member.join.map(|ticket| (ticket, self.join_answer(id))));
        }
        for member in self.members.values_mut() {
            member.join = None;
            member.standing = Standing::Established;
            self.wake_ns = self.wake_ns.min(member.renew_session(turn.now));
        }
        self.joins_waiting = 0;
        self.pending_syncs = self.members.keys().cloned().collect();

        let at_ns = turn.now.plus_ms(self.rebalance_timeout_ms());
        self.sync_deadline_ns = Some(at_ns);
        self.wake_by(at_ns);
        match self.record_with_new_ids(&turn.record) {
            Some(value) => turn.write(value, Gate::Joins(answers)),
            None => {
                for (ticket, answer) in answers {
                    turn.join(ticket, answer);
                }
            }
        }
    }

    /// The group's record as it is at the end of the log, but for static members that are back
    /// under a new id. A coordinator that read the old id would fence the member that has got the
    /// new one, which ends the client. `None` if no record that can be read back holds a replaced
    /// id.
    fn record_with_new_ids(&self, record: &Slot<Arc<Vec<u8>>>) -> Option<Vec<u8>> {
        if self.instances.is_empty() {
            return None;
        }
        let survivors = record.survivors();
        let mut stored = survivors.filter_map(|record| StoredGroup::decode(record).ok());
        let is_replaced = |member: &StoredMember| {
            let id = self.current_id(member);
            id.is_some_and(|id| *id != member.member)
        };
        if !stored.any(|stored| stored.members.iter().any(is_replaced)) {
            return None;
        }
        let mut stored = StoredGroup::decode(record.latest()?).ok()?;
        for member in &mut stored.members {
            let Some(id) = self.current_id(member) else {
                continue;
            };
            if stored.leader.as_ref() == Some(&member.member) {
                stored.leader = Some(id.clone());
            }
            member.member.clone_from(id);
        }
        Some(stored.encode())
    }

    /// The id that a static member of the record has now.
    fn current_id(&self, member: &StoredMember) -> Option<&String> {
        self.instances.get(member.instance.as_ref()?)
    }

    /// Takes every member's assignment away; waiting SyncGroups are answered with `error`.
    pub(crate) fn fail_assignment(&mut self, turn: &mut Turn<'_>, error: ErrorCode) {
        self.assign(Vec::new());
        self.answer_syncs(turn, error);
    }

    /// Answers everyone who waits for its share.
    pub(crate) fn answer_syncs(&mut self, turn: &mut Turn<'_>, error: ErrorCode) {
        for member in self.members.values() {
            match member.sync {
                Some(ticket) if error == ErrorCode::None => {
                    turn.sync(ticket, self.sync_answer(member))
                }
                Some(ticket) => turn.sync(ticket, SyncAnswer::failed(error)),
                None => {}
            }
        }
        for member in self.members.values_mut() {
            if member.sync.take().is_some() {
                self.wake_ns = self.wake_ns.min(member.renew_session(turn.now));
            }
        }
    }

    /// The share of a member.
    pub(crate) fn sync_answer(&self, member: &Member) -> SyncAnswer {
        SyncAnswer {
            error: ErrorCode::None,
            protocol_type: self.protocol_type.clone(),
            protocol_name: self.protocol.clone(),
            assignment: member.assignment.clone(),
        }
    }

    /// Removes a member that left or is gone, and answers what it waited for.
    pub(crate) fn dismiss(&mut self, turn: &mut Turn<'_>, id: &str) {
        let Some(member) = self.remove(id) else {
            return;
        };
        if let Some(ticket) = member.join {
            turn.join(ticket, JoinAnswer::failed("", ErrorCode::UnknownMemberId));
        }
        if let Some(ticket) = member.sync {
            turn.sync(ticket, SyncAnswer::failed(ErrorCode::UnknownMemberId));
        }
    }

    /// Does what is due.
    pub(crate) fn fire(&mut self, turn: &mut Turn<'_>) {
        self.expire_pending_joins(turn);
        self.expire_sessions(turn);
        let due = self
            .join_deadline
            .filter(|deadline| turn.now.reached(deadline.at_ns()));
        match due {
            Some(JoinDeadline::Initial {
                step_ms,
                remaining_ms,
                ..
            }) => self.step_initial_delay(turn, step_ms, remaining_ms),
            Some(JoinDeadline::Rebalance { .. }) => self.complete_join(turn),
            None => {}
        }
        if self.sync_deadline_ns.is_some_and(|at| turn.now.reached(at)) {
            self.expire_syncs(turn);
        }
        self.wake_ns = self.next_deadline_ns();
    }

    fn next_deadline_ns(&self) -> u64 {
        let sessions = self.members.values().map(|m| m.session_deadline_ns);
        let joins = self.join_deadline.map(JoinDeadline::at_ns);
        let deadlines = sessions
            .chain(self.pending_joins.values().copied())
            .chain(joins)
            .chain(self.sync_deadline_ns);
        deadlines.min().unwrap_or(u64::MAX)
    }

    fn expire_pending_joins(&mut self, turn: &mut Turn<'_>) {
        let before = self.pending_joins.len();
        self.pending_joins.retain(|_, at| !turn.now.reached(*at));
        if self.pending_joins.len() < before {
            self.complete_after_removal(turn);
        }
    }

    fn expire_sessions(&mut self, turn: &mut Turn<'_>) {
        let members = self.members.iter_mut();
        let expired: Vec<String> = members
            .filter_map(|(id, member)| member.has_expired(turn.now).then(|| id.clone()))
            .collect();
        for id in expired {
            if !self.members.contains_key(&id) {
                continue;
            }
            self.dismiss(turn, &id);
            turn.counters.member_expirations += 1;
            match self.state {
                GroupState::Stable | GroupState::CompletingRebalance => {
                    self.prepare_rebalance(turn)
                }
                GroupState::PreparingRebalance => self.complete_after_removal(turn),
                GroupState::Empty => {}
            }
        }
    }

    /// A member the join phase waited for is gone. Unlike a join, this may end the initial delay:
    /// perhaps no other member is coming.
    fn complete_after_removal(&mut self, turn: &mut Turn<'_>) {
        if self.state == GroupState::PreparingRebalance && self.all_joined() {
            self.complete_join(turn);
        }
    }

    /// Removes the members that have not sent SyncGroup within the rebalance timeout.
    fn expire_syncs(&mut self, turn: &mut Turn<'_>) {
        self.sync_deadline_ns = None;
        if self.pending_syncs.is_empty() {
            return;
        }
        let is_current = matches!(
            self.state,
            GroupState::CompletingRebalance | GroupState::Stable
        );
        if !is_current {
            return;
        }
        for id in std::mem::take(&mut self.pending_syncs) {
            self.dismiss(turn, &id);
            turn.counters.member_expirations += 1;
        }
        self.prepare_rebalance(turn);
    }
}
