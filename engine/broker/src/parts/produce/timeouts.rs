//! The time a produce request may take, by its `timeout_ms`: what is not stored by then is answered with
//! REQUEST_TIMED_OUT. That says nothing of the records, which may be stored a moment later; a client that
//! sends them again finds out.
//!
//! No request is on a list for that. All of them are looked at when the first one of them may be due, which
//! is seldom: clients give half a minute, and an answer takes less than a millisecond.
//!
//! This is a part of [`Produces`], whose file asks here when a request is due: the two name each other.

use highwater_base::{ErrorCode, Now};
use highwater_port::Outbox;

use super::Produces;
use super::answer::answer;
use super::pending::ProduceOrigin;
use crate::base::message::{Message, ProduceResult};
use crate::core::Core;

/// What a request gets at least. Kafka answers without a disk, so that clients may have set anything.
const TIMEOUT_MS_MIN: i32 = 1000;
/// Time between two looks at all requests at least.
const LOOK_INTERVAL_MS: u64 = 50;

/// When a request that arrived now has to be answered.
pub(super) fn deadline_ns(now: Now, timeout_ms: i32) -> u64 {
    now.plus_ms(timeout_ms.max(TIMEOUT_MS_MIN) as u64)
}

impl Produces {
    /// Answers the requests whose time is over, and ends pauses. What the requests wait for goes on.
    pub fn expire(&mut self, core: &mut Core, now: Now, out: &mut Outbox<Message>) {
        if !self.look_at_ns.is_some_and(|at_ns| now.reached(at_ns)) {
            return;
        }
        let mut next_ns: Option<u64> = None;
        for pending in self.pending.values_mut() {
            let Some(deadline_ns) = pending.deadline_ns else {
                continue;
            };
            if !now.reached(deadline_ns) {
                next_ns = Some(next_ns.map_or(deadline_ns, |next| next.min(deadline_ns)));
                continue;
            }
            pending.deadline_ns = None;
            let origin = std::mem::replace(&mut pending.origin, ProduceOrigin::Answered);
            if let ProduceOrigin::Client(request) = origin {
                let missing = pending.results.iter_mut().filter(|it| !it.is_in);
                missing.for_each(time_out);
                answer(core, &request, pending, out);
            }
        }
        let soonest_ns = now.plus_ms(LOOK_INTERVAL_MS);
        let timeout_ns = next_ns.map(|next| next.max(soonest_ns));
        self.look_at_ns = timeout_ns
            .into_iter()
            .chain(self.pauses.expire(now, out))
            .min();
    }
}

fn time_out(result: &mut ProduceResult) {
    *result = ProduceResult {
        error: ErrorCode::RequestTimedOut,
        message: Some(
            "the records were not stored within timeout_ms; they may still be stored".into(),
        ),
        ..ProduceResult::pending(result.index, result.partition)
    };
}
