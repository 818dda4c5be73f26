//! Changes of the metadata are decided by the coordinator, whichever node a client asks. The others pass
//! them on as JSON, and answer their clients once they have applied what came of it themselves.
//!
//! A change waits while there is no coordinator. One whose coordinator was lost may have been decided:
//! nobody repeats it on his own account.

use std::collections::BTreeMap;

use highwater_base::{ErrorCode, NodeId, Now, Offset};
use highwater_meta::change::{Change, ChangeError, ChangeOutcome, Changed, Origin};
use highwater_meta::controller::Undecided;
use highwater_port::Outbox;
use serde::{Deserialize, Serialize};

use crate::message::Message;
use crate::shard::Shard;

/// How long a change waits for a coordinator.
const PATIENCE_MS: u64 = 10_000;
/// Who was no coordinator any more, or not yet, is asked again after this time.
const RETRY_MS: u64 = 20;

const NOBODY_DECIDES: &str = "no controller is available, because a majority of the metadata \
     voters is unreachable; `highwater cluster status` shows which nodes are down";
const OUTCOME_UNKNOWN: &str = "lost the connection to the controller; the change may have been \
     applied, so check before retrying";

/// What the coordinator says.
#[derive(Debug, Serialize, Deserialize)]
enum Reply {
    /// It is none, and nothing has happened.
    NotHere,
    /// This came of the change, for whoever has applied the metadata log up to there.
    Done { upto: i64, outcome: ChangeOutcome },
}

#[derive(Debug)]
struct Waiting {
    origin: Origin,
    change: Change,
    until_ns: u64,
}

/// The changes that this node has not answered.
#[derive(Debug, Default)]
pub(super) struct Calls {
    waiting: Vec<Waiting>,
    next_try_ns: u64,
    sent: BTreeMap<u64, (NodeId, Waiting)>,
    last_ticket: u64,
    /// What came of them is known, and not applied here yet.
    known: Vec<(Offset, Origin, ChangeOutcome)>,
}

impl Calls {
    /// Of a run of the node. The coordinator may still reply to what an earlier one has asked: no ticket is
    /// used twice.
    pub fn of_run(run: u64) -> Calls {
        Calls {
            last_ticket: run << 32,
            ..Calls::default()
        }
    }

    pub fn deadline_ns(&self) -> Option<u64> {
        (!self.waiting.is_empty()).then_some(self.next_try_ns)
    }
}

fn failed(change: &Change, code: ErrorCode, message: &str) -> ChangeOutcome {
    let message = message.to_owned();
    vec![Err(ChangeError { code, message }); change.entries()]
}

/// Whether an outcome has one result for each entry, and producer ids that can be handed out.
fn is_response_to(change: &Change, outcome: &ChangeOutcome) -> bool {
    let is_usable = |result: &Result<Changed, ChangeError>| match *result {
        Ok(Changed::ProducerIds { first, count }) => {
            first >= 0 && count > 0 && first.checked_add(count).is_some()
        }
        _ => true,
    };
    outcome.len() == change.entries() && outcome.iter().all(is_usable)
}

/// Whether a change may be made twice.
fn is_repeatable(change: &Change) -> bool {
    match change {
        Change::ProducerIds
        | Change::DescribeQuorum
        | Change::CreateOffsetsTopic
        | Change::DeleteRecords { .. }
        | Change::ElectPreferredLeaders { .. }
        | Change::Unregister { .. }
        | Change::ElectUncleanLeaders { .. }
        | Change::Finalize { .. }
        | Change::Reassign { .. } => true,
        Change::CreateTopics { validate_only, .. }
        | Change::CreatePartitions { validate_only, .. }
        | Change::Configure { validate_only, .. } => *validate_only,
        Change::DeleteTopics { .. } => false,
    }
}

impl Shard {
    fn calls(&mut self) -> &mut Calls {
        let metadata = self.metadata_replica();
        &mut metadata.expect("core 0 passes changes on").calls
    }

    /// Whether this node decides on changes.
    pub(crate) fn decides(&self) -> bool {
        let member = self.member.as_ref();
        member.is_none_or(|member| member.replicator.is_controller())
    }

    /// A change has come to core 0 of a node that does not decide.
    pub(crate) fn pass_on_change(
        &mut self,
        now: Now,
        origin: Origin,
        change: Change,
        out: &mut Outbox<Message>,
    ) {
        let until_ns = now.plus_ms(PATIENCE_MS);
        let waiting = Waiting {
            origin,
            change,
            until_ns,
        };
        self.calls().waiting.push(waiting);
        self.send_changes(now, out);
    }

    /// Sends the coordinator what waits for one.
    pub(super) fn send_changes(&mut self, now: Now, out: &mut Outbox<Message>) {
        if self
            .metadata_replica()
            .is_none_or(|it| it.calls.waiting.is_empty())
        {
            return;
        }
        let calls = self.calls();
        calls.next_try_ns = now.plus_ms(RETRY_MS);
        let waiting = std::mem::take(&mut calls.waiting);
        if self.decides() {
            for Waiting { origin, change, .. } in waiting {
                self.change_for(now, origin, change, out);
            }
            return;
        }
        for one in waiting {
            let body = serde_json::to_vec(&one.change).expect("a change is data");
            let ticket = self.calls().last_ticket + 1;
            let member = self.member.as_mut().expect("it passes changes on");
            let coordinator = member.replicator.controller();
            let sent_to =
                coordinator.filter(|node| member.replicator.request(*node, ticket, &body));
            let calls = self.calls();
            match sent_to {
                Some(node) => {
                    calls.last_ticket = ticket;
                    calls.sent.insert(ticket, (node, one));
                }
                None => calls.waiting.push(one),
            }
        }
    }

    pub(super) fn retry_calls(&mut self, now: Now, out: &mut Outbox<Message>) {
        let calls = self.calls();
        if calls.deadline_ns().is_none_or(|at_ns| !now.reached(at_ns)) {
            return;
        }
        let late = calls.waiting.extract_if(.., |it| now.reached(it.until_ns));
        let late: Vec<Waiting> = late.collect();
        for Waiting { origin, change, .. } in late {
            let outcome = failed(&change, ErrorCode::RequestTimedOut, NOBODY_DECIDES);
            self.deliver_change(now, origin, outcome, out);
        }
        self.send_changes(now, out);
    }

    /// A node cannot be reached any more: what it was asked for may have happened.
    pub(super) fn lose_calls(&mut self, now: Now, node: NodeId, out: &mut Outbox<Message>) {
        if self.metadata_replica().is_none() {
            return;
        }
        let calls = self.calls();
        let sent = std::mem::take(&mut calls.sent).into_iter();
        let (lost, kept): (Vec<_>, Vec<_>) = sent.partition(|(_, it)| it.0 == node);
        calls.sent = kept.into_iter().collect();
        for (_, (_, one)) in lost {
            match is_repeatable(&one.change) {
                true => self.calls().waiting.push(one),
                false => {
                    let outcome = failed(&one.change, ErrorCode::RequestTimedOut, OUTCOME_UNKNOWN);
                    self.deliver_change(now, one.origin, outcome, out);
                }
            }
        }
    }

    /// Another node has passed a change on to this one.
    pub(super) fn serve_request(
        &mut self,
        now: Now,
        (from, ticket): (NodeId, u64),
        body: &[u8],
        out: &mut Outbox<Message>,
    ) {
        match serde_json::from_slice(body) {
            Ok(change) if self.decides() => {
                let core = self.core.id;
                let node = Some(from);
                self.change_for(now, Origin { node, core, ticket }, change, out);
            }
            Ok(_) => self.reply_to(from, ticket, &Reply::NotHere),
            Err(error) => {
                tracing::error!(%error, node = from.0, "cannot decode a change that another node \
                    forwarded; check that the nodes run the same version");
                self.reply_to(from, ticket, &Reply::NotHere);
            }
        }
    }

    fn reply_to(&mut self, node: NodeId, ticket: u64, reply: &Reply) {
        let body = serde_json::to_vec(reply).expect("a reply is data");
        let member = self.member.as_mut().expect("it was asked by another node");
        member.replicator.reply(node, ticket, &body);
    }

    /// This came of a change that another node has passed on.
    pub(crate) fn deliver_to_node(&mut self, node: NodeId, ticket: u64, outcome: ChangeOutcome) {
        let metadata = self.metadata_replica().expect("core 0 decides");
        let upto = metadata.applied_here().0;
        self.reply_to(node, ticket, &Reply::Done { upto, outcome });
    }

    /// The coordinator has replied.
    pub(super) fn take_reply(
        &mut self,
        now: Now,
        ticket: u64,
        body: &[u8],
        out: &mut Outbox<Message>,
    ) {
        let Some((_, one)) = self.calls().sent.remove(&ticket) else {
            return;
        };
        match serde_json::from_slice(body) {
            Ok(Reply::NotHere) => self.calls().waiting.push(one),
            Ok(Reply::Done { outcome, .. }) if !is_response_to(&one.change, &outcome) => {
                let message = "the controller's response does not fit the change";
                tracing::error!(ticket, "{message}");
                let outcome = failed(&one.change, ErrorCode::UnknownServerError, message);
                self.deliver_change(now, one.origin, outcome, out);
            }
            Ok(Reply::Done { upto, outcome }) => {
                let known = (Offset(upto), one.origin, outcome);
                self.calls().known.push(known);
                let settled = self.metadata_replica().expect("it was there").settled();
                self.deliver_known(now, settled, out);
            }
            Err(error) => {
                let message = format!("cannot decode the controller's response: {error}");
                let outcome = failed(&one.change, ErrorCode::UnknownServerError, &message);
                self.deliver_change(now, one.origin, outcome, out);
            }
        }
    }

    /// Every core has applied the metadata log up to there: clients see what came of their changes.
    pub(super) fn deliver_known(&mut self, now: Now, settled: Offset, out: &mut Outbox<Message>) {
        let known = self.calls().known.extract_if(.., |it| it.0 <= settled);
        let known: Vec<_> = known.collect();
        for (_, origin, outcome) in known {
            self.deliver_change(now, origin, outcome, out);
        }
    }

    /// A coordinator that is none any more gives back what it has not decided.
    pub(super) fn leave_office(&mut self, now: Now, out: &mut Outbox<Message>) {
        if self.decides() || self.metadata_replica().is_none() {
            return;
        }
        let Some(leader) = &mut self.leader else {
            return;
        };
        let Undecided { begun, queued } = leader.controller.leave_office(OUTCOME_UNKNOWN);
        if let Some((origin, outcome)) = begun {
            let metadata = self.metadata_replica().expect("it was there");
            (metadata.change_end, metadata.answer_at_ns) = (None, None);
            self.deliver_change(now, origin, outcome, out);
        }
        for (origin, change) in queued {
            match origin.node {
                Some(node) => self.reply_to(node, origin.ticket, &Reply::NotHere),
                None => self.pass_on_change(now, origin, change, out),
            }
        }
    }
}
