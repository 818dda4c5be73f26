//! The slowest few requests of each of the last minutes, in a table of fixed size.

const PER_MINUTE: usize = 4;
/// The current minute is one of them.
const MINUTES: usize = 5;
const MINUTE_NS: u64 = 60_000_000_000;

#[derive(Clone, Copy, Debug)]
struct Minute<T> {
    number: u64,
    /// Each with its duration in nanoseconds.
    requests: [Option<(u64, T)>; PER_MINUTE],
}

/// The four slowest requests of each of five minutes of the monotonic clock.
#[derive(Debug)]
pub struct SlowestByMinute<T> {
    minutes: Box<[Minute<T>; MINUTES]>,
    /// No request up to this duration gets a place before `least_until_ns`.
    least_ns: u64,
    least_until_ns: u64,
}

impl<T: Copy> Default for SlowestByMinute<T> {
    fn default() -> Self {
        let empty = Minute {
            number: 0,
            requests: [None; PER_MINUTE],
        };
        SlowestByMinute {
            minutes: Box::new([empty; MINUTES]),
            least_ns: 0,
            least_until_ns: 0,
        }
    }
}

impl<T: Copy> SlowestByMinute<T> {
    /// False for most requests, which then cost nothing more.
    #[inline]
    #[must_use]
    pub fn may_take(&self, took_ns: u64, now_ns: u64) -> bool {
        took_ns > self.least_ns || (now_ns >= self.least_until_ns && took_ns > 0)
    }

    /// Keeps a request that has passed [`Self::may_take`], in place of the minute's fastest.
    pub fn record(&mut self, request: T, took_ns: u64, now_ns: u64) {
        let number = now_ns / MINUTE_NS;
        let minute = &mut self.minutes[number as usize % MINUTES];
        if minute.number != number {
            minute.number = number;
            minute.requests = [None; PER_MINUTE];
        }

        let duration = |it: &Option<(u64, T)>| it.map_or(0, |(ns, _)| ns);
        minute.requests[0] = Some((took_ns, request));
        minute.requests.sort_unstable_by_key(duration);
        self.least_ns = duration(&minute.requests[0]);
        self.least_until_ns = (number + 1) * MINUTE_NS;
    }

    /// The requests that have not expired, in no order.
    pub fn recent(&self, now_ns: u64) -> impl Iterator<Item = &T> {
        let minutes = self.minutes.iter();
        minutes
            .filter(move |minute| now_ns / MINUTE_NS < minute.number + MINUTES as u64)
            .flat_map(|minute| minute.requests.iter().flatten())
            .map(|(_, request)| request)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_minute_keeps_its_own_slowest_until_it_expires() {
        let mut slowest = SlowestByMinute::default();
        let mut kept_after = |minute: u64, durations: &[u64]| {
            let now_ns = minute * MINUTE_NS;
            for &took_ns in durations {
                if slowest.may_take(took_ns, now_ns) {
                    slowest.record(took_ns, took_ns, now_ns);
                }
            }
            let mut kept = Vec::from_iter(slowest.recent(now_ns).copied());
            kept.sort_unstable();
            kept
        };
        assert_eq!(
            kept_after(0, &[50, 10, 70, 30, 60, 40, 20]),
            [40, 50, 60, 70]
        );
        assert_eq!(kept_after(4, &[2]), [2, 40, 50, 60, 70]);
        assert_eq!(kept_after(5, &[1]), [1, 2]);
        assert_eq!(kept_after(9, &[]), [1]);
    }
}
