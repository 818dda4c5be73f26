//! The times that a producer keeps: delivery timeouts, and the pauses that brokers ask for (KIP-219).

use highwater_base::Now;
use highwater_base::mutants::mutant;

use super::batch::{Batch, OpenBatch};
use super::{Identity, Producer};
use crate::error::ClientError;

/// How often delivery timeouts are looked for, in ms.
const TIMEOUTS_EVERY_MS: u64 = 100;

/// Before this version of Produce a broker has delayed its response by the throttle time already.
const CLIENT_THROTTLES_FROM_VERSION: i16 = 6;

impl Producer {
    /// Fails the batches whose delivery timeout has passed, also those in flight: a connection may be
    /// silent for longer. A response that comes later is ignored.
    pub fn handle_timeouts(&mut self, now: Now) {
        let timeout_ms = self.settings.delivery_timeout_ms;
        let is_late = |created_ns: u64| {
            now.reached(created_ns.saturating_add(timeout_ms.saturating_mul(1_000_000)))
        };
        let expired = |it: &Batch| is_late(it.created_ns) && !(it.in_flight && mutant("U45"));

        let mut candidates = std::mem::take(&mut self.candidates);
        candidates.extend(&self.ready);
        for key in candidates.drain(..) {
            let open = self.queue(key).open.as_ref();
            if open.is_some_and(|open| is_late(open.created_ns())) {
                self.close(key);
            }
            while self.queue(key).batches.front().is_some_and(expired) {
                self.fail(key, 0, ClientError::DeliveryTimeout { timeout_ms });
            }
        }
        self.candidates = candidates;
    }

    /// [`Producer::handle_timeouts`], at most once in a while: it looks at every partition.
    pub fn handle_timeouts_if_due(&mut self, now: Now) {
        if now.reached(self.timeouts_due_ns) {
            self.timeouts_due_ns = now.plus_ms(TIMEOUTS_EVERY_MS);
            self.handle_timeouts(now);
        }
    }

    /// Takes the throttle time of a response.
    pub(super) fn throttle(&mut self, now: Now, broker: i32, version: i16, throttle_ms: i32) {
        if throttle_ms > 0 && version >= CLIENT_THROTTLES_FROM_VERSION && !mutant("U47") {
            self.throttles.retain(|_, until_ns| !now.reached(*until_ns));
            let until_ns = self.throttles.entry(broker).or_default();
            *until_ns = now.plus_ms(throttle_ms as u64).max(*until_ns);
        }
    }

    /// Until when a broker wants no request, if it has asked for a pause. It reads none meanwhile, so the
    /// timeout of a request that it already has counts from then.
    #[must_use]
    pub fn throttled_until_ns(&self, now: Now, broker: i32) -> Option<u64> {
        let until_ns = self.throttles.get(&broker).copied();
        until_ns.filter(|at| !now.reached(*at))
    }

    /// The next moment at which waiting ends: a backoff, a linger, a throttle or a delivery timeout.
    #[must_use]
    pub fn next_deadline_ns(&self, now: Now) -> Option<u64> {
        let timeout_ns = self.settings.delivery_timeout_ms.saturating_mul(1_000_000);
        let queues = self
            .ready
            .iter()
            .map(|key| &self.topics[key.0].queues[key.1]);
        let deadlines = queues.filter(|queue| !queue.is_empty()).flat_map(|queue| {
            let retry = Some(queue.retry_at_ns).filter(|at| !now.reached(*at));
            let oldest = queue.batches.front().map(|batch| batch.created_ns);
            let oldest = oldest.or(queue.open.as_ref().map(OpenBatch::created_ns));
            let expiry = oldest.map(|created_ns| created_ns.saturating_add(timeout_ns));
            [retry, expiry].into_iter().flatten()
        });

        let identity = (self.identity == Identity::Wanted).then_some(self.identity_retry_at_ns);
        let lingering = self
            .ready
            .iter()
            .filter_map(|key| self.lingers_until_ns(*key));
        let pauses = lingering
            .chain(identity)
            .chain(self.throttles.values().copied());
        deadlines.chain(pauses.filter(|at| !now.reached(*at))).min()
    }
}
