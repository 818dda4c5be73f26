//! Finds the brokers that leave Produce requests without a response for too long.
//!
//! The time counts from a broker's last response, or from the end of the pause that it has asked for: a
//! broker reads no request of a throttled connection (KIP-219).

use highwater_base::Now;
use highwater_base::mutants::mutant;

struct Broker {
    id: i32,
    /// Requests that it has not finished. Never zero.
    requests: usize,
    overdue_at_ns: u64,
}

/// See the module. It has an entry for each broker with requests in flight.
pub(super) struct Silence {
    pub timeout_ms: u64,
    brokers: Vec<Broker>,
}

impl Silence {
    pub fn new(timeout_ms: u64) -> Silence {
        Silence {
            timeout_ms,
            brokers: Vec::new(),
        }
    }

    pub fn sent(&mut self, now: Now, id: i32) {
        match self.brokers.iter_mut().find(|broker| broker.id == id) {
            Some(broker) => broker.requests += 1,
            None => self.brokers.push(Broker {
                id,
                requests: 1,
                overdue_at_ns: now.plus_ms(self.timeout_ms),
            }),
        }
    }

    /// A request has a response, or has failed.
    pub fn finished(&mut self, now: Now, id: i32, throttled_until_ns: Option<u64>) {
        let from_ns = throttled_until_ns.filter(|_| !mutant("U48"));
        let from_ns = from_ns.unwrap_or(now.monotonic_ns);
        let overdue_at_ns = from_ns.saturating_add(self.timeout_ms.saturating_mul(1_000_000));
        self.brokers.retain_mut(|broker| {
            if broker.id == id {
                broker.requests -= 1;
                broker.overdue_at_ns = overdue_at_ns;
            }
            broker.requests > 0
        });
    }

    pub fn overdue(&self, now: Now) -> impl Iterator<Item = i32> {
        let brokers = self.brokers.iter();
        let late = brokers.filter(move |broker| now.reached(broker.overdue_at_ns));
        late.map(|broker| broker.id)
    }

    pub fn next_deadline_ns(&self) -> Option<u64> {
        self.brokers.iter().map(|it| it.overdue_at_ns).min()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(ms: u64) -> Now {
        Now {
            monotonic_ns: ms * 1_000_000,
            wall_ms: 0,
        }
    }

    #[test]
    fn a_throttle_postpones_the_timeout_of_its_broker_alone() {
        let mut silence = Silence::new(1_000);
        for broker in [1, 1, 2] {
            silence.sent(at(0), broker);
        }
        silence.finished(at(10), 1, Some(at(5_000).monotonic_ns));
        assert!(silence.overdue(at(5_999)).eq([2]));

        silence.finished(at(5_999), 2, None);
        assert_eq!(silence.next_deadline_ns(), Some(at(6_000).monotonic_ns));
        assert!(silence.overdue(at(6_000)).eq([1]));
    }
}
