//! Forwards changes to the active controller. The client gets its response once every core of
//! this node has applied the result.
//!
//! A change waits while there is no controller. If the connection to the controller is lost, the change may
//! have been applied, so only an idempotent one is sent again.

use std::borrow::Cow;
use std::collections::BTreeMap;

use highwater_base::{ErrorCode, NodeId, Offset};
use highwater_meta::change::{Change, ChangeError, ChangeOutcome, Changed, Origin};

use crate::base::message::Message;
use crate::base::timeouts::CONTROLLER_WAIT_MS;
use crate::core::calls::{NodeCall, Reply};
use crate::parts::context::Context;

/// The delay before a change is sent again.
const RETRY_MS: u64 = 20;

const NO_CONTROLLER: &str = "no controller is available, because a majority of the metadata \
     voters is unreachable; `highwater cluster status` shows which nodes are down";
pub(super) const OUTCOME_UNKNOWN: &str = "lost the connection to the controller; the change may have \
     been applied, so check before retrying";

#[derive(Debug)]
struct Pending {
    origin: Origin,
    change: Change,
    until_ns: u64,
}

impl Pending {
    fn fail(self, cx: &mut Context<'_>, code: ErrorCode, message: &str) {
        let outcome = vec![Err(ChangeError::new(code, message)); self.change.entries()];
        respond(cx, self.origin, Offset::ZERO, outcome);
    }
}

/// The changes of this node's clients that another node has to decide.
#[derive(Debug, Default)]
pub(crate) struct Forwarding {
    unsent: Vec<Pending>,
    retry_at_ns: u64,
    sent: BTreeMap<u64, (NodeId, Pending)>,
    last_ticket: u64,
    /// Outcomes that wait until this node has applied the metadata log up to an offset.
    unapplied: Vec<(Offset, Origin, ChangeOutcome)>,
}

impl Forwarding {
    /// The controller may still respond to an earlier run of the node, so no ticket is used twice.
    pub fn of_run(run: u64) -> Forwarding {
        Forwarding {
            last_ticket: run << 32,
            ..Forwarding::default()
        }
    }

    /// Takes a change that this node cannot decide. One from another node goes back there.
    pub fn forward(&mut self, cx: &mut Context<'_>, origin: Origin, change: Change) {
        if let Some(node) = origin.node {
            return reply(cx, node, origin.ticket, Reply::NotHere);
        }
        let until_ns = cx.now.plus_ms(CONTROLLER_WAIT_MS);
        self.unsent.push(Pending {
            origin,
            change,
            until_ns,
        });
        self.send(cx);
    }

    /// Sends the waiting changes, if the controller is known and reachable.
    pub fn send(&mut self, cx: &mut Context<'_>) {
        self.retry_at_ns = cx.now.plus_ms(RETRY_MS);
        let Some(node) = cx.core.replicator_mut().controller() else {
            return;
        };
        for pending in std::mem::take(&mut self.unsent) {
            self.last_ticket += 1;
            let change = Cow::Borrowed(&pending.change);
            let is_sent = NodeCall::Change(self.last_ticket, change).send(cx.core, node);
            match is_sent {
                true => drop(self.sent.insert(self.last_ticket, (node, pending))),
                false => self.unsent.push(pending),
            }
        }
    }

    /// The waiting changes, for this node to decide now that it is the controller.
    pub fn take_unsent(&mut self) -> impl Iterator<Item = (Origin, Change)> + use<> {
        let unsent = std::mem::take(&mut self.unsent);
        unsent.into_iter().map(|it| (it.origin, it.change))
    }

    pub fn deadline_ns(&self) -> Option<u64> {
        (!self.unsent.is_empty()).then_some(self.retry_at_ns)
    }

    pub fn tick(&mut self, cx: &mut Context<'_>) {
        let now = cx.now;
        if self.deadline_ns().is_some_and(|at_ns| now.reached(at_ns)) {
            for late in self.unsent.extract_if(.., |it| now.reached(it.until_ns)) {
                late.fail(cx, ErrorCode::RequestTimedOut, NO_CONTROLLER);
            }
            self.send(cx);
        }
    }

    /// The connection to a node is lost.
    pub fn lost(&mut self, cx: &mut Context<'_>, node: NodeId) {
        for (_, (_, pending)) in self.sent.extract_if(.., |_, sent| sent.0 == node) {
            match is_idempotent(&pending.change) {
                true => self.unsent.push(pending),
                false => pending.fail(cx, ErrorCode::RequestTimedOut, OUTCOME_UNKNOWN),
            }
        }
    }

    /// Handles the controller's response.
    pub fn receive(&mut self, cx: &mut Context<'_>, ticket: u64, reply: Result<Reply, String>) {
        let Some((_, pending)) = self.sent.remove(&ticket) else {
            return;
        };
        match reply {
            Ok(Reply::NotHere) => self.unsent.push(pending),
            Ok(Reply::Done { outcome, .. }) if !is_response_to(&pending.change, &outcome) => {
                let message = "the controller's response does not fit the change";
                tracing::error!(ticket, "{message}");
                pending.fail(cx, ErrorCode::UnknownServerError, message);
            }
            Ok(Reply::Done { upto, outcome }) => {
                self.unapplied.push((Offset(upto), pending.origin, outcome));
                self.respond_to_applied(cx);
            }
            Err(error) => {
                let message = format!("cannot decode the controller's response: {error}");
                pending.fail(cx, ErrorCode::UnknownServerError, &message);
            }
        }
    }

    /// Releases the outcomes that every core has applied.
    pub fn respond_to_applied(&mut self, cx: &mut Context<'_>) {
        let applied = cx.core.metadata_applied;
        for (upto, origin, outcome) in self.unapplied.extract_if(.., |it| it.0 <= applied) {
            respond(cx, origin, upto, outcome);
        }
    }
}

/// Sends an outcome to its origin. Another node holds it until it has applied the log up to `upto`.
pub(super) fn respond(cx: &mut Context<'_>, origin: Origin, upto: Offset, outcome: ChangeOutcome) {
    let (ticket, upto) = (origin.ticket, upto.0);
    match origin.node {
        Some(node) => reply(cx, node, ticket, Reply::Done { upto, outcome }),
        None => cx
            .out
            .mail(origin.core, Message::ChangeDone { ticket, outcome }),
    }
}

fn reply(cx: &mut Context<'_>, node: NodeId, ticket: u64, reply: Reply) {
    NodeCall::Changed(ticket, reply).send(cx.core, node);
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

/// Whether a change may be applied twice.
fn is_idempotent(change: &Change) -> bool {
    match change {
        Change::ProducerIds
        | Change::DescribeQuorum
        | Change::DescribeBalancer { .. }
        | Change::ReportLoads { .. }
        | Change::Restore(_)
        | Change::Mirror(..)
        | Change::Resume(_)
        | Change::CreateInternalTopic(_)
        | Change::DeleteRecords { .. }
        | Change::ElectPreferredLeaders { .. }
        | Change::Unregister { .. }
        | Change::ElectUncleanLeaders { .. }
        | Change::Finalize { .. }
        | Change::Reassign { .. } => true,
        Change::CreateTopics { validate_only, .. }
        | Change::CreatePartitions { validate_only, .. }
        | Change::Configure { validate_only, .. }
        | Change::Archive { validate_only, .. }
        | Change::Security { validate_only, .. } => *validate_only,
        Change::DeleteTopics { .. } => false,
        Change::Owned(_, change) => is_idempotent(change),
    }
}
