//! What a request waits for before its coordinator sees it: the format of the data directory, the
//! verification of its transaction, and last a ReadIndex check.

use highwater_base::coordinator::{Output, Ticket};
use highwater_base::transaction::ProducerEpoch;
use highwater_base::{ErrorCode, Now};
use highwater_port::Outbox;
use highwater_store::LogId;

use super::{Coordinator, Host};
use crate::format;
use crate::message::Message;
use crate::shard::core::Core;
use crate::transactions::guards::Access;

impl<C: Coordinator> Host<C> {
    pub(super) fn admit(
        &mut self,
        core: &mut Core,
        now: Now,
        ticket: Ticket,
        request: C::Request,
        out: &mut Outbox<Message>,
    ) {
        if C::needs_format(&request) && !core.is_format_raised {
            if self.unformatted.is_empty() {
                format::request(out);
            }
            return self.unformatted.push((ticket, request));
        }
        if let Some((key, claim)) = C::claim_of(&request)
            && let Some(log) = Self::locate(core, key)
                .and_then(|(_, partition)| Some(self.logs.get(&partition)?.log))
        {
            match core.guard_access(log, claim.producer) {
                Access::Granted => {}
                Access::Fenced => {
                    return self.reject(ticket, &request, ErrorCode::InvalidProducerEpoch);
                }
                Access::Unverified => {
                    core.verify(now, log, claim.clone());
                    return self.unverified.push((log, ticket, request));
                }
            }
        }
        self.confirm_first(core, now, ticket, request);
    }

    fn reject(&mut self, ticket: Ticket, request: &C::Request, code: ErrorCode) {
        self.outputs
            .push(Output::Answer(ticket, C::rejection(request, code)));
    }

    fn release(
        &mut self,
        core: &mut Core,
        now: Now,
        requests: Vec<(Ticket, C::Request)>,
        verdict: Result<(), ErrorCode>,
        out: &mut Outbox<Message>,
    ) {
        for (ticket, request) in requests {
            match verdict {
                Ok(()) => self.admit(core, now, ticket, request, out),
                Err(code) => self.reject(ticket, &request, code),
            }
        }
        self.drive(core, now, out);
    }

    /// Core 0 has tried to raise the format.
    pub fn format_raised(
        &mut self,
        core: &mut Core,
        now: Now,
        is_raised: bool,
        out: &mut Outbox<Message>,
    ) {
        core.is_format_raised |= is_raised;
        let requests = std::mem::take(&mut self.unformatted);
        self.release(
            core,
            now,
            requests,
            is_raised
                .then_some(())
                .ok_or(ErrorCode::CoordinatorNotAvailable),
            out,
        );
    }

    /// A verification has ended.
    pub fn verified(
        &mut self,
        core: &mut Core,
        now: Now,
        (log, producer): (LogId, ProducerEpoch),
        verdict: Result<(), ErrorCode>,
        out: &mut Outbox<Message>,
    ) {
        let waiting = self.unverified.extract_if(.., |it| {
            it.0 == log && C::claim_of(&it.2).is_some_and(|(_, claim)| claim.producer == producer)
        });
        let requests = waiting
            .map(|(_, ticket, request)| (ticket, request))
            .collect();
        self.release(core, now, requests, verdict, out);
    }
}
