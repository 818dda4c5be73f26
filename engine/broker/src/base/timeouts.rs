//! How long a request other than a produce waits for a disk or for the controller.

/// How long a change waits for a controller to be elected.
pub const CONTROLLER_WAIT_MS: u64 = 10_000;
/// The time for a request that has no timeout, or one that is not positive.
const TIMEOUT_MS_DEFAULT: u64 = 30_000;
/// A change that finds no controller fails a second sooner, with a message that says so.
const TIMEOUT_MS_MIN: u64 = CONTROLLER_WAIT_MS + 1000;

/// When a request times out that has arrived at `now_ns`, by the timeout that it names.
pub fn deadline_ns(now_ns: u64, timeout_ms: Option<i32>) -> u64 {
    let timeout_ms = timeout_ms
        .and_then(|ms| u64::try_from(ms).ok())
        .filter(|ms| *ms > 0);
    now_ns + timeout_ms.unwrap_or(TIMEOUT_MS_DEFAULT).max(TIMEOUT_MS_MIN) * 1_000_000
}
