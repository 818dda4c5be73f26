//! Which failed requests are repeated at once.
//!
//! Repetitions spend a budget that successes refill. So scattered failures never reach the partition, while
//! an outage soon costs only one request per attempt of a leader, which has its own longer pauses.

use std::hash::{BuildHasher, RandomState};
use std::sync::Mutex;
use std::time::Duration;

use crate::failure::{Failure, Kind};
use crate::locked;

/// Of one request. Its pauses add up to at most 1.3 s.
const REPETITIONS_MAX: u32 = 6;
const FIRST_PAUSE: Duration = Duration::from_millis(20);
/// A repetition adds this much to the debt, and a success removes 1.
const COST: u32 = 2;
const DEBT_MAX: u32 = 64 * COST;

/// The budget of one bucket.
#[derive(Debug, Default)]
pub(crate) struct Retries {
    debt: Mutex<u32>,
}

impl Retries {
    /// Makes attempts at one request. Each learns whether an earlier one has failed.
    pub async fn run<T>(
        &self,
        attempt: impl AsyncFn(bool) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        let mut repetitions = 0;
        loop {
            match attempt(repetitions > 0).await {
                Ok(result) => {
                    let mut debt = locked(&self.debt);
                    *debt = debt.saturating_sub(1);
                    return Ok(result);
                }
                Err(failure) => {
                    let pause = self.pause(failure.kind, repetitions).ok_or(failure)?;
                    tokio::time::sleep(pause).await;
                    repetitions += 1;
                }
            }
        }
    }

    /// The pause before a request is sent again, if it is.
    fn pause(&self, kind: Kind, repetitions: u32) -> Option<Duration> {
        let allowed = match kind {
            Kind::Throttled | Kind::Transient | Kind::Interrupted => REPETITIONS_MAX,
            // Each attempt takes a whole timeout.
            Kind::Stalled => 1,
            Kind::Missing | Kind::Exists | Kind::Archived | Kind::BeyondEnd | Kind::Other => 0,
        };
        let mut debt = locked(&self.debt);
        if repetitions >= allowed || *debt + COST > DEBT_MAX {
            return None;
        }
        *debt += COST;

        // Requests that have failed together must not return together.
        let percent = 50 + (RandomState::new().hash_one(()) % 51) as u32;
        Some(FIRST_PAUSE * (percent << repetitions) / 100)
    }
}
