//! Enforces quotas. A request that exceeds one is served, its response has the throttle time, and the
//! connection is not read for that long (KIP-219).

use std::net::IpAddr;
use std::sync::Arc;

use highwater_base::{CoreId, Now};
use highwater_port::{ConnectionId, Outbox};
use highwater_security::buckets::Buckets;
use highwater_security::quota::{Kind, Limit};
use highwater_wire::ApiKey;

use crate::message::Message;
use crate::request::Request;
use crate::security::Caller;
use crate::shard::core::Core;

/// A delayed connection is looked at this often, so that a closed one leaves no timer for long.
const TIMER_MS_MAX: u64 = 1000;

/// The state of one connection.
#[derive(Debug, Default)]
pub(super) struct Throttle {
    /// Of the quotas from which `limits` and `until_ns` derive.
    generation: u64,
    /// By [`Kind`], from its first request after the login.
    limits: Option<[Option<Limit>; 4]>,
    /// By [`Kind`]: it has waited for the debt that it found, which a new connection would otherwise evade.
    has_queued: [bool; 4],
    until_ns: u64,
}

/// The state of one core.
#[derive(Debug, Default)]
pub(super) struct Throttling {
    pub generation: u64,
    pub buckets: Buckets,
    /// The connection whose request the core is handling, if its time counts.
    timed: Option<ConnectionId>,
}

impl Core {
    #[inline]
    pub(crate) fn has_quotas(&self) -> bool {
        !self.image.security.quotas.0.is_empty()
    }

    fn throttle(&self, id: ConnectionId) -> Option<&Throttle> {
        Some(&self.connections.get(id)?.caller.throttle)
            .filter(|it| it.generation == self.image.security.quota_generation)
    }

    fn limit(&self, id: ConnectionId, kind: Kind) -> Option<Limit> {
        self.throttle(id)?.limits.as_ref()?[kind as usize]
    }

    fn charge(&mut self, now_ns: u64, id: ConnectionId, limit: Option<Limit>, amount: u64) {
        let (Some(limit), throttling) = (limit, &mut self.security.throttling) else {
            return;
        };

        let until_ns = throttling
            .buckets
            .charge(now_ns, limit, amount, self.cores as u64);
        let throttle = &mut self.caller(id).throttle;
        let added_ns = until_ns.saturating_sub(throttle.until_ns.max(now_ns));
        throttle.until_ns = throttle.until_ns.max(until_ns);
        self.security.counts.get_mut().throttled_ns += added_ns;
    }

    pub(super) fn charge_address(&mut self, now: Now, id: ConnectionId, address: IpAddr) {
        self.caller(id).throttle.generation = self.image.security.quota_generation;
        if self.has_quotas() {
            self.charge(
                now.monotonic_ns,
                id,
                self.image.security.quotas.of_address(address),
                1,
            );
        }
    }

    fn resolve_limits(&mut self, now: Now, id: ConnectionId, client_id: &[u8]) {
        let known = &self.image.security;
        let Caller {
            throttle, subject, ..
        } = &mut self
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
            }));
            self.charge(
                now.monotonic_ns,
                id,
                self.limit(id, Kind::Connections).filter(|_| is_new),
                1,
            );
        }
    }

    /// Whether a request of `bytes` may begin now. If so, it is charged.
    pub(crate) fn admit_within_quota(
        &mut self,
        now: Now,
        id: ConnectionId,
        (api, bytes): (ApiKey, usize),
        client_id: &[u8],
    ) -> bool {
        self.resolve_limits(now, id, client_id);
        for (kind, applies) in [
            (Kind::Produce, api == ApiKey::Produce),
            (Kind::Fetch, api == ApiKey::Fetch),
            (Kind::RequestTime, true),
        ] {
            if applies
                && let Some(limit) = self.limit(id, kind)
                && !std::mem::replace(
                    &mut self.caller(id).throttle.has_queued[kind as usize],
                    true,
                )
            {
                self.charge(now.monotonic_ns, id, Some(limit), 0);
            }
        }
        let caller = self.caller(id);
        if !now.reached(caller.throttle.until_ns) {
            caller.is_deferred = true;
            let at_ns = caller.throttle.until_ns.min(now.plus_ms(TIMER_MS_MAX));
            self.security.timers.insert((at_ns, id));
            return false;
        }
        if api == ApiKey::Produce {
            self.charge(
                now.monotonic_ns,
                id,
                self.limit(id, Kind::Produce),
                bytes as u64,
            );
        }
        self.security.throttling.timed = self.limit(id, Kind::RequestTime).map(|_| id);
        true
    }

    /// The next input or the end of the turn has come, so the last request has taken until now.
    #[inline]
    pub(crate) fn charge_time(&mut self, now: Now) {
        if let Some(id) = self.security.throttling.timed {
            self.security.throttling.timed = None;
            self.charge(
                now.monotonic_ns,
                id,
                self.limit(id, Kind::RequestTime),
                now.monotonic_ns.saturating_sub(self.meters.now_ns),
            );
        }
    }

    /// Keeps one response from causing a long pause.
    #[inline]
    pub(crate) fn fetch_bytes_max(&self, request: &Request) -> usize {
        let limit = self
            .has_quotas()
            .then(|| self.limit(request.connection, Kind::Fetch))
            .flatten();
        limit
            .map_or(usize::MAX, |it| (it.per_second / 10.0).ceil() as usize)
            .min(self.node.config.fetch_bytes_max)
    }

    pub(crate) fn charge_fetch(&mut self, request: &Request, bytes: usize) {
        self.charge(
            self.meters.now_ns,
            request.connection,
            self.limit(request.connection, Kind::Fetch),
            bytes as u64,
        );
    }

    /// The throttle time for a response.
    #[inline]
    pub(crate) fn throttle_ms(&self, request: &Request) -> i32 {
        let throttle = self
            .has_quotas()
            .then(|| self.throttle(request.connection))
            .flatten();
        throttle.map_or(0, |it| {
            it.until_ns
                .saturating_sub(self.meters.now_ns)
                .div_ceil(1_000_000) as i32
        })
    }

    pub(super) fn report_charges(&mut self, now: Now, out: &mut Outbox<Message>) {
        let buckets = &mut self.security.throttling.buckets;
        if buckets
            .report_at_ns()
            .is_some_and(|at_ns| now.reached(at_ns))
        {
            let report: Arc<[(u64, u64)]> = buckets.take_report(now.monotonic_ns).into();

            for to in (0..self.cores as u16)
                .map(CoreId)
                .filter(|it| *it != self.id && !report.is_empty())
            {
                out.mail(to, Message::Charges(Arc::clone(&report)));
            }
        }
    }

    pub(crate) fn learn_charges(&mut self, now: Now, report: &[(u64, u64)]) {
        self.security
            .throttling
            .buckets
            .learn(now.monotonic_ns, report);
    }
}
