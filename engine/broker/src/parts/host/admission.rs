//! What a request waits for before its coordinator sees it: the verification of its transaction, room for
//! its producer, and last a ReadIndex check.

use highwater_base::ErrorCode;
use highwater_base::coordinator::{Output, Ticket};
use highwater_base::transaction::ProducerEpoch;
use highwater_store::LogId;

use super::{Coordinator, Host};
use crate::base::slab::Key;
use crate::parts::host::HostContext;
use crate::policies::guards::Access;

impl<C: Coordinator> Host<C> {
    pub(super) fn admit(&mut self, cx: &mut HostContext<'_>, ticket: Ticket, request: C::Request) {
        if let Some(claim) = C::claim_of(&request)
            && let Some(log) = cx
                .core
                .locate(C::TOPIC, C::key_of(&request))
                .and_then(|(_, partition)| Some(self.logs.get(&partition)?.log))
        {
            match cx.guards.access(cx.core, log, claim.producer) {
                Access::Granted if cx.core.store.is_producer_paid(log, claim.producer.id) => {}
                Access::Granted => {
                    let producer_id = claim.producer.id;
                    return self.admit_producer(cx, (log, producer_id), ticket, request);
                }
                Access::Fenced => {
                    return self.reject(ticket, &request, ErrorCode::InvalidProducerEpoch);
                }
                Access::Unverified => {
                    cx.guards
                        .verify(cx.core, cx.calls, cx.now, log, claim.clone());
                    return self.unverified.push((log, ticket, request));
                }
            }
        }
        self.confirm_first(cx, ticket, request);
    }

    /// The request's batch may add its producer to the log, so the party needs room for it and pays for it.
    ///
    /// The store cannot decide this, because a rejected append would also fail the writes behind it.
    fn admit_producer(
        &mut self,
        cx: &mut HostContext<'_>,
        (log, producer_id): (LogId, i64),
        ticket: Ticket,
        request: C::Request,
    ) {
        let account = self.account_of(ticket);
        let has_room = cx
            .core
            .store
            .admits_producer(log, producer_id, account.as_ref());
        // Nobody would pay for a client that has left during the verification.
        let has_left = self.pending.get_mut(Key::from_ticket(ticket.0)).is_none();
        if !has_room || has_left {
            return self.reject(ticket, &request, ErrorCode::CoordinatorNotAvailable);
        }

        // The log knows the producer only once the batch is appended.
        self.pass_on(cx.now, ticket, request);
        self.drive(cx);
        if let Some(account) = &account {
            cx.core.store.charge_producer(log, producer_id, account);
        }
    }

    fn reject(&mut self, ticket: Ticket, request: &C::Request, code: ErrorCode) {
        self.outputs
            .push(Output::Answer(ticket, C::rejection(request, code)));
    }

    fn release(
        &mut self,
        cx: &mut HostContext<'_>,
        requests: Vec<(Ticket, C::Request)>,
        verdict: Result<(), ErrorCode>,
    ) {
        for (ticket, request) in requests {
            match verdict {
                Ok(()) => self.admit(cx, ticket, request),
                Err(code) => self.reject(ticket, &request, code),
            }
        }
        self.drive(cx);
    }

    /// A verification has ended.
    pub(super) fn verified(
        &mut self,
        cx: &mut HostContext<'_>,
        (log, producer): (LogId, ProducerEpoch),
        verdict: Result<(), ErrorCode>,
    ) {
        let waiting = self.unverified.extract_if(.., |it| {
            it.0 == log && C::claim_of(&it.2).is_some_and(|claim| claim.producer == producer)
        });
        let requests = waiting
            .map(|(_, ticket, request)| (ticket, request))
            .collect();
        self.release(cx, requests, verdict);
    }
}
