//! Enforces quotas. A request that exceeds one is served, its response has the throttle time, and the
//! connection is not read for that long (KIP-219).

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

use highwater_base::{CoreId, Now};
use highwater_port::{ConnectionId, Outbox};
use highwater_security::authorizer::NODE_PRINCIPAL;
use highwater_security::buckets::Buckets;
use highwater_security::quota::{Kind, Limit};
use highwater_wire::ApiKey;

use crate::base::caller::{Caller, Throttle};
use crate::base::message::Message;
use crate::base::request::Request;
use crate::core::Core;

/// A delayed connection is looked at this often, so that a closed one leaves no timer for long.
const TIMER_MS_MAX: u64 = 1000;

/// The use of quotas by the clients of one core.
#[derive(Debug, Default)]
pub struct Quotas {
    generation: u64,
    buckets: Buckets,
    /// The connection whose request the core is handling, if its time counts.
    timed: Option<ConnectionId>,
    /// When a delayed connection is read again.
    timers: BTreeSet<(u64, ConnectionId)>,
}

impl Quotas {
    fn charge(
        &mut self,
        core: &mut Core,
        now_ns: u64,
        id: ConnectionId,
        limit: Option<Limit>,
        amount: u64,
    ) {
        let Some(limit) = limit else {
            return;
        };
        let until_ns = self
            .buckets
            .charge(now_ns, limit, amount, core.cores as u64);
        let throttle = &mut core.caller(id).throttle;
        let added_ns = until_ns.saturating_sub(throttle.until_ns.max(now_ns));
        throttle.until_ns = throttle.until_ns.max(until_ns);
        core.audit.counts.get_mut().throttled_ns += added_ns;
    }

    pub fn charge_address(&mut self, core: &mut Core, now: Now, id: ConnectionId, address: IpAddr) {
        core.caller(id).throttle.generation = core.image.security.quota_generation;
        if core.has_quotas() {
            self.charge(
                core,
                now.monotonic_ns,
                id,
                core.image.security.quotas.of_address(address),
                1,
            );
        }
    }

    fn resolve_limits(&mut self, core: &mut Core, now: Now, id: ConnectionId, client_id: &[u8]) {
        let known = &core.image.security;
        let Caller {
            throttle, subject, ..
        } = &mut core
            .connections
            .get_mut(id)
            .expect("the connection is being served")
            .caller;
        let is_new = throttle.generation == known.quota_generation;
        if !is_new {
            *throttle = Throttle {
                generation: known.quota_generation,
                ..Throttle::default()
            };
        }
        if let (None, Some(subject)) = (&throttle.limits, subject) {
            throttle.limits = Some(Kind::ALL.map(|kind| {
                known
                    .quotas
                    .of_client(kind, subject.user(), &String::from_utf8_lossy(client_id))
                    .filter(|_| subject.principal != NODE_PRINCIPAL)
            }));
            self.charge(
                core,
                now.monotonic_ns,
                id,
                limit_of(core, id, Kind::Connections).filter(|_| is_new),
                1,
            );
        }
    }

    /// Whether a request of `bytes` may begin now. If so, it is charged.
    pub fn admit_within_quota(
        &mut self,
        core: &mut Core,
        now: Now,
        id: ConnectionId,
        (api, bytes): (ApiKey, usize),
        client_id: &[u8],
    ) -> bool {
        self.resolve_limits(core, now, id, client_id);
        for (kind, applies) in [
            (Kind::Produce, api == ApiKey::Produce),
            (Kind::Fetch, api == ApiKey::Fetch),
            (Kind::RequestTime, true),
        ] {
            if applies
                && let Some(limit) = limit_of(core, id, kind)
                && !std::mem::replace(
                    &mut core.caller(id).throttle.has_queued[kind as usize],
                    true,
                )
            {
                self.charge(core, now.monotonic_ns, id, Some(limit), 0);
            }
        }
        let caller = core.caller(id);
        if !now.reached(caller.throttle.until_ns) {
            caller.is_deferred = true;
            let at_ns = caller.throttle.until_ns.min(now.plus_ms(TIMER_MS_MAX));
            self.timers.insert((at_ns, id));
            return false;
        }
        if api == ApiKey::Produce {
            self.charge(
                core,
                now.monotonic_ns,
                id,
                limit_of(core, id, Kind::Produce),
                bytes as u64,
            );
        }
        self.timed = limit_of(core, id, Kind::RequestTime).map(|_| id);
        true
    }

    /// The next input or the end of the turn has come, so the last request has taken until now.
    #[inline]
    pub fn charge_time(&mut self, core: &mut Core, now: Now) {
        if let Some(id) = self.timed {
            self.timed = None;
            self.charge(
                core,
                now.monotonic_ns,
                id,
                limit_of(core, id, Kind::RequestTime),
                now.monotonic_ns.saturating_sub(core.meters.now_ns),
            );
        }
    }

    pub fn charge_fetch(&mut self, core: &mut Core, request: &Request, bytes: usize) {
        self.charge(
            core,
            core.meters.now_ns,
            request.connection,
            limit_of(core, request.connection, Kind::Fetch),
            bytes as u64,
        );
    }

    /// Charges fetched bytes without a pause, for a client that has to report on them in time. It pauses
    /// when it asks for more, in [`Quotas::pause_for_charges`].
    pub fn charge_only(&mut self, core: &Core, request: &Request, bytes: usize) {
        if let Some(limit) = limit_of(core, request.connection, Kind::Fetch) {
            self.buckets
                .charge(core.meters.now_ns, limit, bytes as u64, core.cores as u64);
        }
    }

    /// Pauses a client until its earlier fetches are within its quota. Returns whether it has to pause.
    pub fn pause_for_charges(&mut self, core: &mut Core, request: &Request) -> bool {
        if !core.has_quotas() {
            return false;
        }
        self.charge_fetch(core, request, 0);
        core.throttle_ms(request) > 0
    }

    pub fn deadline_ns(&self) -> Option<u64> {
        match (self.timers.first(), self.buckets.report_at_ns()) {
            (Some((at_ns, _)), other) => Some(other.unwrap_or(u64::MAX).min(*at_ns)),
            (None, other) => other,
        }
    }

    /// Resumes the delayed connections if the quotas have changed.
    pub fn follow_metadata(&mut self, core: &mut Core, out: &mut Outbox<Message>) {
        let generation = core.image.security.quota_generation;
        if std::mem::replace(&mut self.generation, generation) != generation {
            for (_, id) in &self.timers {
                core.resume_deferred(*id, out);
            }
        }
    }

    pub fn tick(&mut self, core: &mut Core, now: Now, out: &mut Outbox<Message>) {
        while let Some(&(at_ns, id)) = self.timers.first()
            && now.reached(at_ns)
        {
            self.timers.pop_first();
            core.resume_deferred(id, out);
        }
        let buckets = &mut self.buckets;
        if buckets
            .report_at_ns()
            .is_some_and(|at_ns| now.reached(at_ns))
        {
            let report: Arc<[(u64, u64)]> = buckets.take_report(now.monotonic_ns).into();

            for to in (0..core.cores as u16)
                .map(CoreId)
                .filter(|it| *it != core.id && !report.is_empty())
            {
                out.mail(to, Message::Charges(Arc::clone(&report)));
            }
        }
    }

    pub fn learn_charges(&mut self, now: Now, report: &[(u64, u64)]) {
        self.buckets.learn(now.monotonic_ns, report);
    }
}

fn limit_of(core: &Core, id: ConnectionId, kind: Kind) -> Option<Limit> {
    core.throttle(id)?.limits.as_ref()?[kind as usize]
}

/// Keeps one response from causing a long pause.
#[inline]
pub fn fetch_bytes_max(core: &Core, request: &Request) -> usize {
    let limit = core
        .has_quotas()
        .then(|| limit_of(core, request.connection, Kind::Fetch))
        .flatten();
    limit
        .map_or(usize::MAX, |it| (it.per_second / 10.0).ceil() as usize)
        .min(core.node.config.fetch_bytes_max)
}
