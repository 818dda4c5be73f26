//! Routes requests to the cores that coordinate their keys, and the responses back.
//!
//! A client's request becomes one [`Gather`] on the core of its connection, and one message for each other
//! core that has one of its keys.

use std::collections::BTreeMap;

use highwater_base::account::Account;
use highwater_base::coordinator::Ticket;
use highwater_base::mutants::mutant;
use highwater_base::{CoreId, ErrorCode, Now};

use super::{Coordinator, Host, Input};
use crate::base::jobs::HostJob;
use crate::base::message::{Message, ReplyTo};
use crate::base::request::{Arrived, HeldRequest};
use crate::base::slab::Key;
use crate::core::access::Permit;
use crate::core::gather::{Finish, Gather, Replies};
use crate::core::{Core, Encoder};
use crate::parts::host::HostContext;
use crate::policies::calls::Caller;

/// The responses of a rebalance that one turn sends. Each is a write to another socket.
pub(super) const SLICE_RESPONSES: usize = 32;
/// The mail of a core to itself that may wait. Connections do not bound it, because it outlives them.
const OWN_MAIL_MAX: usize = 32;

/// Between the hosts of two cores. A number beside a request or response is its index in the gather.
pub enum Mail<C: Coordinator> {
    Requests(u64, Vec<(u32, C::Request)>, Option<Account>),
    /// Some of the responses; every request gets one.
    Responses(u64, Vec<(u32, C::Response)>),
    /// The client has disconnected.
    Forget(u64),
}

impl<C: Coordinator> Mail<C> {
    fn is_wide(&self) -> bool {
        matches!(self, Mail::Requests(_, parts, _) if parts.iter().any(|it| C::is_wide_request(&it.1)))
    }
}

/// Who waits for a response.
pub(super) enum Origin<R> {
    Client(ReplyTo, Option<Account>),
    Call(Caller, fn(&mut HostContext<'_>, Caller, R)),
}

/// One kind of request to a coordinator. Its type determines that of the response.
pub trait Ask {
    type Coordinator: Coordinator;
    type Response: 'static;

    fn request(self) -> <Self::Coordinator as Coordinator>::Request;
    fn response(response: <Self::Coordinator as Coordinator>::Response) -> Self::Response;
}

/// Declares the kinds of request of a coordinator: `Name(fields) = request, Response { conversion }`.
macro_rules! asks {
    ($coordinator:ty; $($name:ident($($field:ident: $type:ty),*) = $request:expr,
        $response:ty { $($pattern:pat => $value:expr),* })*) => {$(
        pub struct $name($(pub $type),*);

        impl $crate::parts::host::requests::Ask for $name {
            type Coordinator = $coordinator;
            type Response = $response;

            fn request(self) -> <$coordinator as Coordinator>::Request {
                let $name($($field),*) = self;
                $request
            }

            fn response(response: <$coordinator as Coordinator>::Response) -> $response {
                $(if let $pattern = response { return $value; })*
                unreachable!("a coordinator responds in the kind of the request")
            }
        }
    )*};
}
pub(crate) use asks;

/// A client's request that coordinators answer with responses of type `R`.
pub struct ClientRequest<R> {
    pub held: HeldRequest,
    finish: Finish<R>,
    /// One code for each entry that the handler has checked itself.
    pub refused: Vec<ErrorCode>,
}

/// The core of the coordinator, or why a request does not get there.
pub type Route = Result<Permit<CoreId>, ErrorCode>;

impl<R: 'static> ClientRequest<R> {
    /// A request without such entries.
    pub fn new(held: HeldRequest, encode: Encoder<Replies<R>>) -> ClientRequest<R> {
        ClientRequest::then(
            held,
            Box::new(move |core, out, held, all| held.respond(core, out, encode, &all)),
        )
    }

    /// The same for a request that needs more than a response when the coordinators have answered.
    pub fn then(held: HeldRequest, finish: Finish<R>) -> ClientRequest<R> {
        let refused = Vec::new();
        ClientRequest {
            held,
            finish,
            refused,
        }
    }

    /// The same for a response that repeats nothing of its request.
    pub fn bare(arrived: &Arrived<'_>, encode: Encoder<Replies<R>>) -> ClientRequest<R> {
        ClientRequest::new(arrived.hold_with(Vec::new()), encode)
    }
}

impl<C: Coordinator> Host<C> {
    /// The core of this node that has the partition of a key.
    pub fn core_of(core: &Core, key: &str) -> Result<CoreId, ErrorCode> {
        let (topic, partition) = core
            .locate(C::TOPIC, key)
            .ok_or(ErrorCode::CoordinatorNotAvailable)?;
        let owner = core.image.core_of(topic, partition, core.cores);
        owner.ok_or(ErrorCode::NotCoordinator)
    }

    /// Sends each part of a request by its route, or without one to the coordinator of its key.
    pub fn query<A: Ask<Coordinator = C>>(
        &mut self,
        cx: &mut HostContext<'_>,
        request: ClientRequest<A::Response>,
        parts: impl Iterator<Item = (Option<Route>, A)>,
    ) {
        let parts = Vec::from_iter(parts.map(|(route, part)| (route, part.request())));
        let finish: Finish<_> = Box::new(move |core, out, held, all| {
            (request.finish)(core, out, held, all.map(A::response))
        });
        let gather = Gather::new(request.held, finish, parts.len());
        self.scatter(cx, gather.with_refused(request.refused), parts);
    }

    fn scatter(
        &mut self,
        cx: &mut HostContext<'_>,
        mut gather: Gather<C::Response>,
        parts: Vec<(Option<Route>, C::Request)>,
    ) {
        let request = gather.held().request;
        if parts.is_empty() {
            return gather.respond(cx.core, cx.out);
        }
        let (mut rejections, mut by_core) = (Vec::new(), BTreeMap::<CoreId, Vec<_>>::new());
        for (index, (owner, part)) in (0..).zip(parts) {
            let key = C::key_of(&part);
            let by_key = || {
                let permit = cx.core.access(&request).to(C::TOPIC.resource, key)?;
                Ok(permit.at(Self::core_of(cx.core, key)?))
            };
            match owner.unwrap_or_else(by_key).map(Permit::place) {
                Err(code) => rejections.push((index, C::rejection(&part, code))),
                Ok(owner) => by_core.entry(owner).or_default().push((index, part)),
            }
        }
        gather.cores = by_core.keys().copied().collect();
        let key = self.gathers.open(gather);
        if let Some(connection) = cx.core.connections.get_mut(request.connection) {
            connection.coordinator_requests.push((C::TOPIC, key));
        }
        self.fill(cx, key.to_ticket(), rejections);
        for (owner, parts) in by_core {
            let account = cx.core.connections.account(request.connection).cloned();
            self.send(cx, owner, Mail::Requests(key.to_ticket(), parts, account));
        }
    }

    fn send(&mut self, cx: &mut HostContext<'_>, to: CoreId, mail: Mail<C>) {
        if to != cx.core.id {
            return cx.out.mail(to, Message::Coordinator(Box::new(mail)));
        }
        if (self.own_mail.is_empty() || mutant("B87")) && !mail.is_wide() {
            return self.receive(cx, to, mail);
        }

        // Later mail waits too, as it would between two cores: a small commit must not overtake a wide one.
        Self::request_slice(cx, HostJob::OwnMail);
        // A `Forget` runs nothing: that could finish a request of the connection that is being dropped.
        let is_request = matches!(mail, Mail::Requests(..));
        self.own_mail.push_back(mail);
        if is_request && self.own_mail.len() > OWN_MAIL_MAX {
            self.receive_own_mail(cx, self.own_mail.len() - OWN_MAIL_MAX);
        }
    }

    /// Handles one wide request, and the mail behind it up to the next one.
    pub(super) fn own_slice(&mut self, cx: &mut HostContext<'_>) {
        let narrow = self.own_mail.iter().skip(1).take_while(|it| !it.is_wide());
        self.receive_own_mail(cx, 1 + narrow.count());
        if !self.own_mail.is_empty() {
            Self::request_slice(cx, HostJob::OwnMail);
        }
    }

    /// Handles the oldest of this core's waiting mail, at most `count`.
    pub(super) fn receive_own_mail(&mut self, cx: &mut HostContext<'_>, count: usize) {
        for _ in 0..count {
            if let Some(mail) = self.own_mail.pop_front() {
                self.receive(cx, cx.core.id, mail);
            }
        }
    }

    /// Handles mail from the host of a core.
    pub fn receive(&mut self, cx: &mut HostContext<'_>, from: CoreId, mail: Mail<C>) {
        match mail {
            Mail::Requests(ticket, parts, account) => {
                for (index, request) in parts {
                    let reply_to = ReplyTo {
                        core: from,
                        ticket,
                        index,
                    };
                    let key = self
                        .pending
                        .insert(Origin::Client(reply_to, account.clone()));
                    self.by_sender.insert((from, ticket, key));
                    self.admit(cx, Ticket(key.to_ticket()), request);
                }
                self.drive(cx);
            }
            Mail::Responses(ticket, responses) => self.fill(cx, ticket, responses),
            Mail::Forget(ticket) => {
                let range =
                    (from, ticket, Key::FIRST)..(from, ticket.saturating_add(1), Key::FIRST);
                for (.., key) in self.by_sender.extract_if(range, |_| true) {
                    self.pending.remove(key);
                    let input = Input::Forget(Ticket(key.to_ticket()));
                    self.coordinator.step(cx.now, input, &mut self.outputs);
                }
                self.gathers.forget_leaving(from, ticket);
            }
        }
    }

    /// Handles the request of another broker. `reply` gets the response.
    pub fn serve_call(
        &mut self,
        cx: &mut HostContext<'_>,
        caller: Caller,
        request: C::Request,
        reply: fn(&mut HostContext<'_>, Caller, C::Response),
    ) {
        let ticket = Ticket(self.pending.insert(Origin::Call(caller, reply)).to_ticket());
        self.admit(cx, ticket, request);
        self.drive(cx);
    }

    /// Gives the coordinator a request that waits for nothing else.
    pub(super) fn pass_on(&mut self, now: Now, ticket: Ticket, request: C::Request) {
        let account = self.account_of(ticket);
        self.step(now, Input::Request(ticket, request, account));
    }

    /// The party of a client that is still waiting.
    pub(super) fn account_of(&mut self, ticket: Ticket) -> Option<Account> {
        match self.pending.get_mut(Key::from_ticket(ticket.0)) {
            Some(Origin::Client(_, account)) => account.clone(),
            Some(Origin::Call(..)) | None => None,
        }
    }

    pub(super) fn respond(
        &mut self,
        cx: &mut HostContext<'_>,
        ticket: Ticket,
        response: C::Response,
    ) {
        let key = Key::from_ticket(ticket.0);
        let reply_to = match self.pending.remove(key) {
            Some(Origin::Client(reply_to, _)) => reply_to,
            Some(Origin::Call(caller, reply)) => return reply(cx, caller, response),
            // The client has disconnected.
            None => return,
        };
        self.by_sender
            .remove(&(reply_to.core, reply_to.ticket, key));
        match reply_to.core == cx.core.id {
            true => self.fill(cx, reply_to.ticket, [(reply_to.index, response)]),
            false => self.gathers.leave(reply_to, response),
        }
    }

    pub(super) fn respond_later(
        &mut self,
        cx: &mut HostContext<'_>,
        ticket: Ticket,
        response: C::Response,
    ) {
        Self::request_slice(cx, HostJob::Send);
        self.unsent.push_back((ticket, response));
    }

    pub(super) fn send_slice(&mut self, cx: &mut HostContext<'_>) {
        // A wide response is a slice of its own.
        let next = self.unsent.iter().take(SLICE_RESPONSES);
        let narrow = next.take_while(|(_, it)| !C::is_wide_response(it));
        let count = narrow.count().max(1).min(self.unsent.len());
        for (ticket, response) in Vec::from_iter(self.unsent.drain(..count)) {
            self.respond(cx, ticket, response);
        }
        if !self.unsent.is_empty() {
            Self::request_slice(cx, HostJob::Send);
        }
    }

    /// The last part releases the response to the client.
    fn fill(
        &mut self,
        cx: &mut HostContext<'_>,
        ticket: u64,
        responses: impl IntoIterator<Item = (u32, C::Response)>,
    ) {
        if let Some(gather) = self.gathers.fill(ticket, responses) {
            if let Some(connection) = cx
                .core
                .connections
                .get_mut(gather.held().request.connection)
            {
                let done = (C::TOPIC, Key::from_ticket(ticket));
                connection.coordinator_requests.retain(|it| *it != done);
            }
            gather.respond(cx.core, cx.out);
        }
    }

    /// Drops a request of a connection that has closed.
    pub(super) fn disconnected(&mut self, cx: &mut HostContext<'_>, key: Key) {
        let gather = self.gathers.drop(key);
        for owner in gather.expect("a connection lists requests that wait").cores {
            self.send(cx, owner, Mail::Forget(key.to_ticket()));
        }
    }

    /// Sends this turn's responses to other cores.
    #[inline]
    pub(super) fn end_turn(&mut self, cx: &mut HostContext<'_>) {
        while let Some(((to, ticket), responses)) = self.gathers.pop_leaving() {
            self.send(cx, to, Mail::Responses(ticket, responses));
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

/// The responses to the parts of a client's request.
pub type Responses<A> = Replies<<A as Ask>::Response>;
