//! The changes of the metadata that this core has requested, until their outcomes arrive.

use std::collections::BTreeSet;

use highwater_base::mutants::mutant;
use highwater_base::time::earliest;
use highwater_base::{ErrorCode, Now, Offset};
use highwater_meta::METADATA_LEADER;
use highwater_meta::change::{
    Change, ChangeError, ChangeOutcome, Changed, Deletion, SecurityChange,
};
use highwater_meta::internal_topics::InternalTopic;
use highwater_port::Outbox;
use highwater_security::Nonces;

use super::producer_ids::{ProducerIds, Responder};
use super::shared_settings::Publication;
use crate::base::message::Message;
use crate::base::partition_table::Owner;
use crate::base::request::{Arrived, HeldRequest, Request};
use crate::base::slab::{Key, Slab};
use crate::base::timeouts::deadline_ns;
use crate::core::access::Permit;
use crate::core::freshness::may_check_users;
use crate::core::{Core, Encoder};
use crate::owners::balancing::loads::LoadReports;
use crate::owners::metadata::screening::{Screening, with_owner};
use crate::parts::context::Context;
use crate::parts::host::Event;

const FIRST_USER_RETRY_MS: u64 = 1000;
const TIMED_OUT: &str = "the change was not confirmed in time, and may still be applied; \
     check before retrying, and see `highwater cluster status` for a stalled disk";

/// How a client learns of the outcome of its change.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Response {
    /// This function encodes the response from the outcome.
    FromOutcome(Encoder<ChangeOutcome>),
    /// This function responds from the image, at once or in slices.
    FromImage(fn(&mut Context<'_>, &HeldRequest)),
    /// The request is answered already. Its connection keeps the error.
    Sent,
}

/// A client's request, and how it gets its response.
#[derive(Debug)]
struct Client {
    held: HeldRequest,
    response: Response,
    screening: Screening,
    /// The number of the change's permitted entries.
    entries: usize,
    until_ns: u64,
}

impl Client {
    fn respond(self, cx: &mut Context<'_>, outcome: &ChangeOutcome) {
        let held = &self.held;
        let outcome = &self.screening.merge(cx.core, held.request.api_key, outcome);
        match self.response {
            Response::FromOutcome(encode) => held.respond(cx.core, cx.out, encode, outcome),
            Response::FromImage(respond) => respond(cx, held),
            Response::Sent => keep_error(cx.core, held, outcome),
        }
    }

    fn fail(self, cx: &mut Context<'_>, error: ChangeError) {
        let outcome = vec![Err(error); self.entries];
        self.respond(cx, &outcome);
    }
}

/// What waits for the outcome of a change.
#[derive(Debug)]
enum Pending {
    Client(Client),
    /// The same before its change is sent. The controller's response to a query arrives only once this
    /// node knows all earlier decisions, such as the deletion of the client's user.
    Unconfirmed(Client, Change),
    /// The client has been told of a timeout.
    TimedOut,
    FirstUser,
    ProducerIds,
    Coordinator(&'static InternalTopic),
    /// This node's shared settings.
    Publication,
    Loads,
    Resumptions,
    /// DeleteRecords requests for partitions of this core.
    Deletions(Vec<Deletion>),
}

impl Pending {
    fn until_ns(&self) -> Option<u64> {
        let (Pending::Client(client) | Pending::Unconfirmed(client, _)) = self else {
            return None;
        };
        Some(client.until_ns)
    }
}

/// See the module.
#[derive(Debug, Default)]
pub struct Changes {
    pending: Slab<Pending>,
    /// The deadlines and tickets of the clients among them.
    deadlines: BTreeSet<(u64, u64)>,
    producer_ids: ProducerIds,
    publication: Publication,
    /// When the creation of the first user may be requested again; 0 before the first attempt.
    first_user_at_ns: u64,
    pub(crate) loads: LoadReports,
    /// A [`Change::Resume`] is in flight.
    is_resuming: bool,
}

fn keep_error(core: &mut Core, held: &HeldRequest, outcome: &ChangeOutcome) {
    if let Some(connection) = core.connections.get_mut(held.request.connection) {
        let mut errors = outcome.iter().filter_map(|it| it.as_ref().err());
        connection.client.change_error = errors
            .find(|it| it.code != ErrorCode::TopicAlreadyExists)
            .map(|it| it.message.as_str().into());
    }
}

impl Changes {
    fn send(&mut self, pending: Pending, change: Change, out: &mut Outbox<Message>) {
        let until_ns = pending.until_ns();
        let ticket = self.pending.insert(pending).to_ticket();
        self.deadlines.extend(until_ns.map(|ns| (ns, ticket)));
        out.mail(
            METADATA_LEADER,
            Message::Change {
                ticket,
                change: Box::new(change),
            },
        );
    }

    /// Requests a change for a request that is answered already.
    pub(crate) fn request_after(
        &mut self,
        cx: &mut Context<'_>,
        (request, change): (Request, Change),
    ) {
        self.request(cx, HeldRequest::bare(request), Response::Sent, change, None);
    }

    /// Requests the permitted entries of a client's change. `timeout_ms` is that of the request.
    pub(crate) fn request(
        &mut self,
        cx: &mut Context<'_>,
        held: HeldRequest,
        response: Response,
        mut change: Change,
        timeout_ms: Option<i32>,
    ) {
        let (core, out) = (&*cx.core, &mut *cx.out);
        let screening = Screening::of(core.access(&held.request), &mut change);
        let is_query = matches!(
            change,
            Change::DescribeQuorum | Change::DescribeBalancer { .. }
        );
        let may_be_outdated = core.cluster.is_some() && may_check_users(core) && !mutant("A57");
        let client = Client {
            held,
            response,
            screening,
            entries: change.entries(),
            until_ns: deadline_ns(cx.now.monotonic_ns, timeout_ms),
        };

        if !client.screening.permits_any() {
            client.respond(cx, &Vec::new());
        } else if may_be_outdated && !is_query {
            self.send(
                Pending::Unconfirmed(client, change),
                Change::DescribeQuorum,
                out,
            );
        } else {
            let change = with_owner(core.access(&client.held.request), change);
            self.send(Pending::Client(client), change, out);
        }
    }

    pub(crate) fn deadline_ns(&self) -> Option<u64> {
        earliest([
            self.deadlines.first().map(|(at_ns, _)| *at_ns),
            self.producer_ids.deadline_ns(),
            self.loads.deadline_ns(),
        ])
    }

    /// Responds to the clients whose timeouts have passed. Their tickets stay until the outcomes arrive.
    pub(crate) fn expire(&mut self, cx: &mut Context<'_>) {
        self.producer_ids.expire(cx);
        while let Some(&(at_ns, ticket)) = self.deadlines.first()
            && cx.now.reached(at_ns)
        {
            self.deadlines.pop_first();
            let pending = self.pending.get_mut(Key::from_ticket(ticket));
            let pending = pending.expect("a deadline ends with its change");
            if let Pending::Client(client) | Pending::Unconfirmed(client, _) =
                std::mem::replace(pending, Pending::TimedOut)
            {
                client.fail(cx, ChangeError::new(ErrorCode::RequestTimedOut, TIMED_OUT));
            }
        }
    }

    /// Requests a change for the coordinator of a topic.
    pub fn request_for(
        &mut self,
        topic: &'static InternalTopic,
        change: Change,
        out: &mut Outbox<Message>,
    ) {
        self.send(Pending::Coordinator(topic), change, out);
    }

    /// Creates a coordinator's topic for a client that may use the coordinator. `encode` gets no results.
    pub(crate) fn create_internal_topic(
        &mut self,
        arrived: &Arrived<'_>,
        encode: Encoder<ChangeOutcome>,
        change: Permit<Change>,
        now: Now,
        out: &mut Outbox<Message>,
    ) {
        let change = change.place();
        let client = Client {
            held: arrived.hold(),
            response: Response::FromOutcome(encode),
            screening: Screening::default(),
            entries: change.entries(),
            until_ns: deadline_ns(now.monotonic_ns, None),
        };
        self.send(Pending::Client(client), change, out);
    }

    /// Creates the user of `first_user_file`, if the cluster had never had a user when this node joined.
    pub(crate) fn create_first_user(&mut self, cx: &mut Context<'_>, nonces: &mut Nonces) {
        let is_due = cx.core.id == METADATA_LEADER
            && !cx.core.image.security.users.had_first
            && cx.now.reached(self.first_user_at_ns);
        if let Some(user) = &cx.core.node.security.first_user
            && is_due
            && !cx.core.is_joining()
        {
            let is_first_attempt = std::mem::replace(&mut self.first_user_at_ns, u64::MAX) == 0;
            if is_first_attempt && !cx.core.image.security.users.is_new() && !mutant("A54") {
                return tracing::warn!(
                    "first_user_file is ignored, because the cluster has had users; name one of them in \
                     super_users"
                );
            }
            let entries = vec![SecurityChange::SetUser {
                user: user.clone(),
                is_first: true,
                random: nonces.generate(),
            }];
            self.send(
                Pending::FirstUser,
                Change::Security {
                    entries,
                    validate_only: false,
                },
                cx.out,
            );
        }
    }

    /// Calls `respond` with a producer id, as soon as this core has one.
    pub(crate) fn request_producer_id(
        &mut self,
        cx: &mut Context<'_>,
        request: Permit<Request>,
        respond: Responder,
    ) {
        let until_ns = deadline_ns(cx.now.monotonic_ns, None);
        self.producer_ids.wait(request.place(), respond, until_ns);
        self.serve_producer_ids(cx);
    }

    fn serve_producer_ids(&mut self, cx: &mut Context<'_>) {
        if self.producer_ids.serve(cx) {
            self.send(Pending::ProducerIds, Change::ProducerIds, cx.out);
        }
    }

    /// Runs at startup and after each batch of metadata, so a failed publication is repeated.
    pub(crate) fn publish_settings(&mut self, cx: &mut Context<'_>) {
        if let Some(change) = self.publication.begin(cx) {
            self.send(Pending::Publication, change, cx.out);
        }
    }

    /// Publishes that this member serves clients, so that its later startups are not those of a new node.
    pub(crate) fn publish_serving(&mut self, cx: &mut Context<'_>) {
        self.publication.is_serving = true;
        self.publish_settings(cx);
    }

    /// In a cluster: reports loads to the controller, if that is due.
    pub(crate) fn report_loads(&mut self, cx: &mut Context<'_>) {
        if let Some(change) = self.loads.tick(cx) {
            self.send(Pending::Loads, change, cx.out);
        }
    }

    /// Sends the next [`Change::Resume`], unless one is in flight.
    pub(crate) fn resume(
        &mut self,
        next: impl FnOnce() -> Option<Change>,
        out: &mut Outbox<Message>,
    ) {
        if !self.is_resuming
            && let Some(change) = next()
        {
            self.is_resuming = true;
            self.send(Pending::Resumptions, change, out);
        }
    }

    /// Records this turn's deletions in the metadata, so that every later leader knows them.
    #[inline]
    pub(crate) fn end_turn(&mut self, cx: &mut Context<'_>) {
        if let Some(partitions) = cx.queries.take_deletions() {
            let pending = Pending::Deletions(partitions.clone());
            self.send(pending, Change::DeleteRecords { partitions }, cx.out);
        }
    }

    /// The outcome of a change has arrived.
    pub(crate) fn complete(&mut self, cx: &mut Context<'_>, ticket: u64, outcome: &ChangeOutcome) {
        let pending = self.pending.remove(Key::from_ticket(ticket));
        let pending = pending.expect("a change waits for its outcome");
        if let Some(until_ns) = pending.until_ns() {
            self.deadlines.remove(&(until_ns, ticket));
        }

        match pending {
            Pending::TimedOut => {}
            Pending::FirstUser => self.first_user_at_ns = cx.now.plus_ms(FIRST_USER_RETRY_MS),
            Pending::Client(client) => client.respond(cx, outcome),
            Pending::Unconfirmed(client, change) => {
                let access = cx.core.access(&client.held.request);
                let reached = outcome.iter().try_for_each(|it| it.clone().map(drop));
                match reached.and_then(|()| client.screening.confirm(access, &change)) {
                    Ok(()) => {
                        self.send(Pending::Client(client), with_owner(access, change), cx.out)
                    }
                    Err(error) => client.fail(cx, error),
                }
            }
            Pending::Deletions(deletions) => {
                for (deletion, result) in deletions.iter().zip(outcome) {
                    let error = result.as_ref().err().map(|error| error.code);
                    // The requests for a log that is gone have failed already.
                    if let Some(Owner::Here(log)) =
                        cx.core.owner_of(deletion.topic_id, deletion.partition)
                    {
                        let deleted = (log, Offset(deletion.before));
                        cx.queries
                            .deletion_recorded(cx.core, deleted, error, cx.out);
                    }
                }
            }
            Pending::Coordinator(topic) => cx.notify(Event::Changed(topic, outcome)),
            Pending::Resumptions => self.is_resuming = false,
            Pending::Loads => self.loads.is_in_flight = false,
            Pending::Publication => {
                if self.publication.complete(cx, outcome) {
                    self.publish_settings(cx);
                }
            }
            Pending::ProducerIds => {
                match outcome.first() {
                    Some(Ok(Changed::ProducerIds { first, count })) => {
                        self.producer_ids.refill(*first..first + count);
                    }
                    Some(_) | None => self.producer_ids.refill_failed(cx),
                }
                self.serve_producer_ids(cx);
            }
        }
    }
}
