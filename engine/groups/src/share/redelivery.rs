//! When a record is delivered again, and with how many others.
//!
//! A worker that crashes fails all the records that it holds. So the responses with a record shrink by the
//! same factor from attempt to attempt, down to the record alone, and one poison record exhausts no other.

/// The delay before a record is delivered again. It doubles with each delivery.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Backoff {
    /// 0 is no delay.
    pub first_ms: u64,
    pub max_ms: u64,
}

impl Backoff {
    pub(super) fn delay_ms(self, deliveries: i16) -> u64 {
        let doublings = (deliveries - 1).clamp(0, 32);
        let delay_ms = self.first_ms.saturating_mul(1 << doublings);
        delay_ms.min(self.max_ms.max(self.first_ms))
    }
}

/// Whether this delivery of a record has to be alone. With a limit of 1, a first delivery is no suspect.
pub(super) fn is_last_attempt(deliveries: i16, limit: i16) -> bool {
    deliveries >= limit.max(2)
}

/// The records of one response, of all its partitions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Company {
    pub records: i64,
    /// The most that its redeliveries tolerate.
    pub(super) records_max: Option<i64>,
    /// The worker holds nothing, here or elsewhere.
    pub allows_last_attempt: bool,
    /// The records after a last attempt may join without it.
    pub passes_last_attempts: bool,
    pub has_last_attempt: bool,
}

impl Company {
    /// Whether no further record may join.
    #[must_use]
    pub fn is_complete(self) -> bool {
        self.records_max.is_some_and(|max| self.records >= max)
    }

    /// Adds up to `wanted` records that get this delivery, and returns how many may join.
    pub(super) fn admit(
        &mut self,
        wanted: i64,
        deliveries: i16,
        limit: i16,
        locks_max: i64,
    ) -> Result<i64, Halt> {
        let is_last = is_last_attempt(deliveries, limit);
        if is_last && !(self.allows_last_attempt && self.records == 0) {
            return Err(Halt::LastAttempt);
        }

        let tolerated = (deliveries > 1).then(|| {
            let left = f64::from((limit - deliveries).max(0)) / f64::from((limit - 1).max(1));
            (locks_max.max(1) as f64).powf(left).round() as i64
        });
        let records_max = self.records_max.into_iter().chain(tolerated).min();
        let count = records_max.map_or(wanted, |max| wanted.min(max - self.records));
        if count <= 0 {
            return Err(Halt::NoRoom);
        }

        self.records += count;
        self.records_max = records_max;
        self.has_last_attempt = is_last;
        Ok(count)
    }
}

/// Why a response does not take the next available record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Halt {
    NoRoom,
    /// The record has to be alone.
    LastAttempt,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn free() -> Company {
        Company {
            allows_last_attempt: true,
            ..Company::default()
        }
    }

    #[test]
    fn responses_shrink_from_attempt_to_attempt() {
        let sizes = [1, 2, 3, 4, 5].map(|deliveries| free().admit(5000, deliveries, 5, 2000));
        assert_eq!(sizes, [5000, 299, 45, 7, 1].map(Ok));
    }

    #[test]
    fn the_records_of_all_partitions_count() {
        let mut company = free();
        assert_eq!(company.admit(4, 4, 5, 2000), Ok(4));
        assert_eq!(company.admit(1, 5, 5, 2000), Err(Halt::LastAttempt));
        assert_eq!(company.admit(9, 1, 5, 2000), Ok(3));
        assert!(company.is_complete());

        let mut company = free();
        assert_eq!(company.admit(50, 1, 5, 2000), Ok(50));
        assert_eq!(company.admit(1, 3, 5, 2000), Err(Halt::NoRoom));
    }

    #[test]
    fn the_delay_doubles_up_to_its_maximum() {
        let backoff = Backoff {
            first_ms: 100,
            max_ms: 500,
        };
        assert_eq!(
            [1, 2, 3, 4, 999].map(|it| backoff.delay_ms(it)),
            [100, 200, 400, 500, 500]
        );
    }
}
