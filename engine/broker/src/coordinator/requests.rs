//! Routes requests to the cores that coordinate their keys, and the responses back.
//!
//! A client's request becomes one [`Gather`] on the core of its connection, and one message for each other
//! core that has one of its keys.

use std::collections::BTreeMap;

use highwater_base::coordinator::Ticket;
use highwater_base::{CoreId, ErrorCode, Now};
use highwater_meta::{Change, Topic};
use highwater_port::Outbox;

use super::{Coordinator, Host, Input};
use crate::gather::{Gather, Replies};
use crate::message::{Message, ReplyTo};
use crate::request::HeldRequest;
use crate::security::access::Permit;
use crate::shard::core::{Core, Encoder};
use crate::slab::Key;
use crate::transactions::calls::Caller;

/// Between the hosts of two cores. A number beside a request or response is its index in the gather.
#[derive(Debug)]
pub enum Mail<C: Coordinator> {
    Requests(u64, Vec<(u32, C::Request)>),
    /// Some of the responses; every request gets one.
    Responses(u64, Vec<(u32, C::Response)>),
    /// The client has disconnected.
    Forget(u64),
}

/// Who waits for a response.
#[derive(Clone, Copy, Debug)]
pub(super) enum Origin {
    Client(ReplyTo),
    Call(Caller),
}

/// A client's request that coordinators answer with responses of type `R`.
#[derive(Debug)]
pub struct ClientRequest<R> {
    pub held: HeldRequest,
    pub encode: Encoder<Replies<R>>,
    /// One code for each entry that the handler has checked itself.
    pub refused: Vec<ErrorCode>,
}

/// The core of the coordinator, or why a request does not get there.
type Route = Result<Permit<CoreId>, ErrorCode>;

impl<R> ClientRequest<R> {
    /// A request without such entries.
    pub fn new(held: HeldRequest, encode: Encoder<Replies<R>>) -> ClientRequest<R> {
        let refused = Vec::new();
        ClientRequest {
            held,
            encode,
            refused,
        }
    }
}

impl<C: Coordinator> Host<C> {
    /// The change that creates the coordinator's topic, if that does not exist yet.
    pub fn missing_topic(core: &Core) -> Option<Change> {
        core.image
            .topic_by_name(C::TOPIC)
            .is_none()
            .then_some(C::CREATE_TOPIC)
    }

    /// The coordinator's topic and the partition of a key; `None` until the topic is created.
    pub fn locate<'a>(core: &'a Core, key: &str) -> Option<(&'a Topic, u32)> {
        let topic = core.image.topic_by_name(C::TOPIC)?;
        Some((topic, C::partition_of(key, topic.partitions)))
    }

    /// The core of this node that has the partition of a key.
    pub fn core_of(core: &Core, key: &str) -> Result<CoreId, ErrorCode> {
        let (topic, partition) =
            Self::locate(core, key).ok_or(ErrorCode::CoordinatorNotAvailable)?;
        let owner = core.image.core_of(topic, partition, core.cores);
        owner.ok_or(ErrorCode::NotCoordinator)
    }

    /// Sends each part of a request to the coordinator of its key.
    pub fn query(
        &mut self,
        core: &mut Core,
        now: Now,
        request: ClientRequest<C::Response>,
        parts: Vec<(String, C::Request)>,
        out: &mut Outbox<Message>,
    ) {
        let access = core.access(&request.held.request);
        let route = |key: &str| Ok(access.to(C::RESOURCE, key)?.at(Self::core_of(core, key)?));
        let routed = parts.into_iter().map(|(key, part)| (route(&key), part));
        let routed = routed.collect();
        self.query_cores(core, now, request, routed, out);
    }

    /// The same where the caller knows each core, or why there is none.
    pub fn query_cores(
        &mut self,
        core: &mut Core,
        now: Now,
        request: ClientRequest<C::Response>,
        parts: Vec<(Route, C::Request)>,
        out: &mut Outbox<Message>,
    ) {
        let connection = request.held.request.connection;
        let mut gather =
            Gather::new(request.held, request.encode, parts.len()).with_refused(request.refused);
        if parts.is_empty() {
            return gather.respond(core, out);
        }
        let (mut rejections, mut by_core) = (Vec::new(), BTreeMap::<CoreId, Vec<_>>::new());
        for (index, (owner, part)) in (0..).zip(parts) {
            match owner.map(Permit::place) {
                Err(code) => rejections.push((index, C::rejection(&part, code))),
                Ok(owner) => by_core.entry(owner).or_default().push((index, part)),
            }
        }
        gather.cores = by_core.keys().copied().collect();
        let key = self.gathers.open(gather);
        if let Some(connection) = core.connections.get_mut(connection) {
            C::requests_of(connection).push(key);
        }
        self.fill(core, key.to_ticket(), rejections, out);
        for (owner, parts) in by_core {
            self.send(
                core,
                now,
                owner,
                Mail::Requests(key.to_ticket(), parts),
                out,
            );
        }
    }

    fn send(
        &mut self,
        core: &mut Core,
        now: Now,
        to: CoreId,
        mail: Mail<C>,
        out: &mut Outbox<Message>,
    ) {
        match to == core.id {
            true => self.receive(core, now, to, mail, out),
            false => out.mail(to, C::message(mail)),
        }
    }

    /// Handles mail from the host of a core.
    pub fn receive(
        &mut self,
        core: &mut Core,
        now: Now,
        from: CoreId,
        mail: Mail<C>,
        out: &mut Outbox<Message>,
    ) {
        match mail {
            Mail::Requests(ticket, parts) => {
                for (index, request) in parts {
                    let key = self.pending.insert(Origin::Client(ReplyTo {
                        core: from,
                        ticket,
                        index,
                    }));
                    self.by_sender.insert((from, ticket, key));
                    self.admit(core, now, Ticket(key.to_ticket()), request, out);
                }
                self.drive(core, now, out);
            }
            Mail::Responses(ticket, responses) => self.fill(core, ticket, responses, out),
            Mail::Forget(ticket) => {
                let range =
                    (from, ticket, Key::FIRST)..(from, ticket.saturating_add(1), Key::FIRST);
                for (.., key) in self.by_sender.extract_if(range, |_| true) {
                    self.pending.remove(key);
                    let input = Input::Forget(Ticket(key.to_ticket()));
                    self.coordinator.step(now, input, &mut self.outputs);
                }
                self.gathers.forget_leaving(from, ticket);
            }
        }
    }

    /// Handles the request of another broker. The response appears in `replies`.
    pub fn serve_call(
        &mut self,
        core: &mut Core,
        now: Now,
        caller: Caller,
        request: C::Request,
        out: &mut Outbox<Message>,
    ) {
        let ticket = Ticket(self.pending.insert(Origin::Call(caller)).to_ticket());
        self.admit(core, now, ticket, request, out);
        self.drive(core, now, out);
    }

    pub(super) fn respond(
        &mut self,
        core: &mut Core,
        ticket: Ticket,
        response: C::Response,
        out: &mut Outbox<Message>,
    ) {
        let key = Key::from_ticket(ticket.0);
        let reply_to = match self.pending.remove(key) {
            Some(Origin::Client(reply_to)) => reply_to,
            Some(Origin::Call(caller)) => return self.replies.push((caller, response)),
            // The client has disconnected.
            None => return,
        };
        self.by_sender
            .remove(&(reply_to.core, reply_to.ticket, key));
        match reply_to.core == core.id {
            true => self.fill(core, reply_to.ticket, [(reply_to.index, response)], out),
            false => self.gathers.leave(reply_to, response),
        }
    }

    /// The last part releases the response to the client.
    fn fill(
        &mut self,
        core: &mut Core,
        ticket: u64,
        responses: impl IntoIterator<Item = (u32, C::Response)>,
        out: &mut Outbox<Message>,
    ) {
        if let Some(gather) = self.gathers.fill(ticket, responses) {
            if let Some(connection) = core.connections.get_mut(gather.held().request.connection) {
                C::requests_of(connection).retain(|key| key.to_ticket() != ticket);
            }
            gather.respond(core, out);
        }
    }

    /// Drops the requests of a connection that has closed.
    pub fn disconnected(
        &mut self,
        core: &mut Core,
        now: Now,
        requests: &[Key],
        out: &mut Outbox<Message>,
    ) {
        for key in requests {
            let gather = self.gathers.drop(*key);
            for owner in gather.expect("a connection lists requests that wait").cores {
                self.send(core, now, owner, Mail::Forget(key.to_ticket()), out);
            }
        }
    }

    /// Sends this turn's responses to other cores.
    pub fn end_turn(&mut self, out: &mut Outbox<Message>) {
        while let Some(((to, ticket), responses)) = self.gathers.pop_leaving() {
            out.mail(to, C::message(Mail::Responses(ticket, responses)));
        }
    }

    /// The requests of this core's clients that wait for coordinators.
    pub fn gathers_open(&self) -> usize {
        self.gathers.open_count()
    }

    #[cfg(test)]
    pub fn requests_indexed(&self) -> usize {
        self.pending.len() + self.by_sender.len()
    }

    /// The requests that this core's coordinator has not answered.
    pub fn requests_waiting(&self) -> usize {
        self.pending.len()
    }
}
