//! A `Group` keeps its id and offsets whichever protocol it speaks. It becomes a group of KIP-848 with its
//! first member of that protocol, and classic again when only classic members are left or one joins it
//! empty. Each step is one batch, conversions included.

use std::collections::BTreeSet;
use std::sync::Arc;

use highwater_base::{ErrorCode, Now};

use super::classic::PROTOCOL_TYPE;
use super::member::Member;
use super::messages::{ConsumerHeartbeat, ConsumerHeartbeatAnswer, Rejection};
use super::{ConsumerGroup, records};
use crate::consumer::kind::GroupKind;
use crate::group::{Group, Membership};
use crate::partition::{PendingWrite, Records};
use crate::record_key::RecordKey;
use crate::turn::{Action, Turn};
use crate::{
    Coordinator, GroupAnswer, JoinAnswer, JoinRequest, LeavingMember, MemberIdentity, Outbox,
    StoredGroup, SyncAnswer, SyncRequest, Ticket,
};

/// After a failed write, a group's timers do not cause another one for so long.
const RETRY_MS: u64 = 100;

impl Group {
    /// Runs one step of the consumers, and writes what it has changed.
    pub(crate) fn step_consumers<R>(
        &mut self,
        turn: &mut Turn<'_>,
        step: impl FnOnce(&mut ConsumerGroup, &mut Turn<'_>) -> R,
    ) -> R {
        let Membership::Consumer(consumers, wake_ns) = &mut self.membership else {
            unreachable!("the group speaks KIP-848")
        };
        let result = step(consumers, turn);
        if !consumers.unsaved.is_empty()
            && turn.config.may_downgrade
            && !consumers.members.is_empty()
            && consumers.members.values().all(Member::is_classic)
        {
            self.convert_to_classic(turn);
            return result;
        }

        let mut batch = Records::at(turn.now.wall_ms);
        for (key, value) in consumers.take_unsaved(&self.id) {
            if self
                .consumer_records
                .get(&key[..])
                .and_then(|it| it.latest())
                .map(|it| &it[..])
                != value.as_deref()
            {
                batch.consumer(&self.id, &key, value.as_deref());
            }
        }
        if !batch.is_empty() {
            if self.record.latest().is_some() {
                batch.group(&self.id, None);
            }
            turn.actions.push(Action::Write(batch));
        }
        *wake_ns = consumers.wake_ns(turn.now).min(*wake_ns);
        result
    }

    /// Does what is due.
    pub(crate) fn fire(&mut self, turn: &mut Turn<'_>) {
        match &mut self.membership {
            Membership::Classic(classic) => classic.fire(turn),
            Membership::Consumer(_, wake_ns) => {
                *wake_ns = u64::MAX;
                self.remind_leaders(turn);
                self.note_appeared_topics(turn);
                self.step_consumers(turn, |consumers, turn| consumers.fire(turn));
            }
        }
    }

    /// Forgets the consumers, and adds tombstones for their records.
    pub(crate) fn remove_consumers(&mut self, batch: &mut Records) {
        if let Some(last) = self.consumers().map(|it| (it.epoch, it.changed_ms)) {
            let classic = self.become_classic(None);
            (classic.generation, classic.state_timestamp) = last;
            classic.protocol_type = Some(PROTOCOL_TYPE.to_owned());
        }
        for (key, _) in self
            .consumer_records
            .iter()
            .filter(|it| it.1.latest().is_some())
        {
            batch.consumer(&self.id, key, None);
        }
    }

    /// Replaces all members. Classic ones that wait for a response join again.
    fn replace_members(&mut self, turn: &mut Turn<'_>, classic: Option<StoredGroup>) {
        for (id, member) in self.classic_members() {
            member.join.into_iter().for_each(|it| {
                turn.join(it, JoinAnswer::failed(id, ErrorCode::RebalanceInProgress))
            });
            member
                .sync
                .into_iter()
                .for_each(|it| turn.sync(it, SyncAnswer::failed(ErrorCode::RebalanceInProgress)));
        }
        let classic = self.become_classic(classic);
        for id in Vec::from_iter(classic.members.keys().cloned()) {
            classic.renew_session(turn.now, &id);
        }
        if !classic.members.is_empty() {
            classic.prepare_rebalance(turn);
        }
    }

    /// Becomes an empty group of this kind.
    pub(crate) fn found(&mut self, turn: &mut Turn<'_>, kind: GroupKind) {
        self.adopt(
            turn,
            ConsumerGroup {
                kind,
                ..ConsumerGroup::new(turn.now, 1)
            },
        );
    }

    fn adopt(&mut self, turn: &mut Turn<'_>, consumers: ConsumerGroup) {
        self.replace_members(turn, None);
        self.membership = Membership::Consumer(Box::new(consumers), u64::MAX);
        self.step_consumers(turn, |_, _| ());
    }

    fn convert_to_classic(&mut self, turn: &mut Turn<'_>) {
        let stored = self
            .consumers()
            .expect("the group speaks KIP-848")
            .to_classic(turn);
        let mut batch = Records::at(turn.now.wall_ms);
        self.remove_consumers(&mut batch);
        // A coordinator that loads the record must not take the group for stable, with partitions that
        // nobody has: a later generation makes the members join again.
        batch.group(
            &self.id,
            Some(
                StoredGroup {
                    generation: stored.generation.saturating_add(1),
                    ..stored.clone()
                }
                .encode(),
            ),
        );
        turn.actions.push(Action::Write(batch));
        self.replace_members(turn, Some(stored));
    }

    /// The consumers as the log has them, with the writes under way.
    fn stored_consumers(&self, now: Now) -> Option<ConsumerGroup> {
        let mut live = self
            .consumer_records
            .iter()
            .filter_map(|(key, slot)| Some((&key[..], &slot.latest()?[..])))
            .filter(|(key, _)| !records::is_auxiliary(key))
            .peekable();
        live.peek()
            .is_some()
            .then(|| ConsumerGroup::decode(now, live))
    }

    /// A heartbeat, which for a share group also settles where it starts.
    fn subscribing_heartbeat(
        &mut self,
        turn: &mut Turn<'_>,
        request: &ConsumerHeartbeat,
    ) -> Result<ConsumerHeartbeatAnswer, Rejection> {
        self.note_appeared_topics(turn);
        let subscribes = request.extension.kind() == GroupKind::Share && request.epoch >= 0;
        let names = request.topics.as_deref().filter(|_| subscribes);
        let names = names.unwrap_or_default();
        let unread = self.unread_topics(turn.topics, names);

        // The subscription must not reach the log alone: its topics would count as having appeared later.
        let first = turn.actions.len();
        let answer = self.consumer_heartbeat(turn, request)?;
        if let Some(batch) = self.note_subscribed(turn, names, unread) {
            turn.actions.insert(first, Action::Write(batch));
        }
        Ok(answer)
    }

    fn consumer_heartbeat(
        &mut self,
        turn: &mut Turn<'_>,
        request: &ConsumerHeartbeat,
    ) -> Result<ConsumerHeartbeatAnswer, Rejection> {
        let kind = request.extension.kind();
        if self.kind().is_some_and(|it| it != kind) {
            return Err(kind.mismatch(self.type_name()));
        }
        let Some(classic) = self.classic() else {
            return self.step_consumers(turn, |it, turn| it.heartbeat(turn, request));
        };
        if request.epoch != 0 {
            return Err(ErrorCode::UnknownMemberId.into());
        }
        let may_convert = match kind {
            GroupKind::Consumer => true,
            GroupKind::Share => self.is_unknown(),
            GroupKind::Streams => classic.members.is_empty(),
        };
        if !may_convert {
            return Err(kind.mismatch(self.type_name()));
        }
        if !classic.members.is_empty() && !turn.config.may_upgrade {
            let why = "group_consumer_migration_policy forbids the upgrade; stop the classic members first";
            return Err(Rejection::new(ErrorCode::GroupIdNotFound, why));
        }
        let why = "the group has classic members that are no consumers or use a custom assignor; \
                   stop them first";
        let mut consumers = ConsumerGroup::from_classic(turn, classic)
            .ok_or(Rejection::new(ErrorCode::GroupIdNotFound, why))?;
        consumers.kind = kind;
        let answer = consumers.heartbeat(turn, request)?;
        self.adopt(turn, consumers);
        Ok(answer)
    }

    pub(crate) fn join_any(&mut self, turn: &mut Turn<'_>, ticket: Ticket, request: &JoinRequest) {
        if self
            .consumers()
            .is_some_and(|it| it.members.is_empty() && it.kind != GroupKind::Share)
        {
            self.convert_to_classic(turn);
        }
        if let Some(classic) = self.classic_mut() {
            return classic.join(turn, ticket, request);
        }
        let answer = self.step_consumers(turn, |it, turn| it.classic_join(turn, request));
        turn.actions.push(Action::AnswerCommitted(
            ticket,
            GroupAnswer::Join(
                answer.unwrap_or_else(|code| JoinAnswer::failed(&request.member, code)),
            ),
        ));
    }

    pub(crate) fn sync_any(&mut self, turn: &mut Turn<'_>, ticket: Ticket, request: SyncRequest) {
        if let Some(classic) = self.classic_mut() {
            return classic.sync(turn, ticket, request);
        }
        let answer = self.step_consumers(turn, |it, turn| it.classic_sync(turn, &request.identity));
        turn.actions.push(Action::AnswerCommitted(
            ticket,
            GroupAnswer::Sync(answer.unwrap_or_else(SyncAnswer::failed)),
        ));
    }

    pub(crate) fn heartbeat_any(
        &mut self,
        turn: &mut Turn<'_>,
        ticket: Ticket,
        identity: &MemberIdentity,
    ) {
        let code = match self.classic_mut() {
            Some(classic) => classic.heartbeat(turn, identity),
            None => self
                .step_consumers(turn, |it, turn| it.classic_heartbeat(turn, identity))
                .err()
                .unwrap_or(ErrorCode::None),
        };
        turn.answer(ticket, GroupAnswer::Heartbeat(code));
    }

    pub(crate) fn leave_any(
        &mut self,
        turn: &mut Turn<'_>,
        ticket: Ticket,
        members: Vec<LeavingMember>,
    ) {
        if let Some(classic) = self.classic_mut() {
            return classic.leave(turn, ticket, members);
        }
        let members = self.step_consumers(turn, |it, turn| {
            members
                .into_iter()
                .map(|one| it.classic_leave(turn.now, one))
                .collect()
        });
        turn.actions.push(Action::AnswerCommitted(
            ticket,
            GroupAnswer::Leave {
                error: ErrorCode::None,
                members,
            },
        ));
    }
}

impl Coordinator {
    pub(crate) fn consumer_heartbeat(
        &mut self,
        now: Now,
        ticket: Ticket,
        index: u32,
        request: &ConsumerHeartbeat,
        out: &mut Outbox,
    ) {
        let has_no_room = !self.has_group(index, &request.group) && self.is_full();
        let full = has_no_room.then(|| {
            Rejection::new(
                ErrorCode::GroupMaxSizeReached,
                "the broker has as many groups as groups_max and group_memory_bytes allow; delete unused \
                 groups, or raise the limit",
            )
        });
        if let Some(rejection) = request.validate().err().or(full) {
            return self.answer(ticket, GroupAnswer::ConsumerHeartbeat(Err(rejection)), out);
        }
        if let Some(here) = self.partitions.get_mut(&index) {
            here.group_or_new(&Arc::from(request.group.as_str()));
        }
        self.step(now, index, &request.group, out, |group, turn| {
            let result = group.subscribing_heartbeat(turn, request);
            let has_news =
                !turn.actions.is_empty() || result.as_ref().is_ok_and(|it| it.assignment.is_some());
            let action = if has_news {
                Action::AnswerCommitted
            } else {
                Action::Answer
            };
            turn.actions
                .push(action(ticket, GroupAnswer::ConsumerHeartbeat(result)));
        });
    }

    /// Decodes the groups of a partition that was just read. One with uncertain records starts out empty.
    pub(crate) fn restore_loaded_consumers(&mut self, now: Now, index: u32, out: &mut Outbox) {
        let here = &self.partitions[&index];
        let groups =
            Vec::from_iter(here.groups.iter().filter_map(|(id, group)| {
                let mut consumers = group.stored_consumers(now)?;
                if group.consumer_records.keys().any(|key| {
                    here.is_uncertain(&RecordKey::Consumer(Arc::clone(id), Arc::clone(key)))
                }) {
                    Vec::from_iter(consumers.members.keys().cloned())
                        .iter()
                        .for_each(|id| consumers.remove(now, id));
                }
                Some((Arc::clone(id), consumers))
            }));
        for (id, consumers) in groups {
            self.step(now, index, &id, out, |group, turn| {
                group.adopt(turn, consumers)
            });
        }
    }

    /// The groups that these failed writes would have changed return to what the log has.
    pub(crate) fn roll_back_consumers(
        &mut self,
        now: Now,
        index: u32,
        failed: &[PendingWrite],
        out: &mut Outbox,
    ) {
        let keys = failed
            .iter()
            .flat_map(|it| &it.keys)
            .filter(|it| matches!(it, RecordKey::Consumer(..)));
        for id in BTreeSet::from_iter(keys.map(RecordKey::group)) {
            self.step(now, index, id, out, |group, turn| {
                match group.stored_consumers(now) {
                    // Another write in this step would fail too.
                    Some(stored) => group.adopt(
                        turn,
                        ConsumerGroup {
                            rests_until_ns: now.plus_ms(RETRY_MS),
                            unsaved: Vec::new(),
                            ..stored
                        },
                    ),
                    None => group.replace_members(
                        turn,
                        group
                            .record
                            .latest()
                            .and_then(|it| StoredGroup::decode(it).ok()),
                    ),
                }
            });
        }
    }
}
