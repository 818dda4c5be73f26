//! Lets a login ask for its issuer's keys, and wait for them (OpenID Connect Core, 10.1.1).
//!
//! One thread fetches the keys of an issuer, and its fetches are numbered from 1. Only a fetch that began
//! after a token arrived proves that the issuer lacks the token's key. Any number of logins share it.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::{Arc, OnceLock};
use std::task::Waker;

/// The longest that a login waits for keys. It is half the time that a connection has for its login.
pub const KEY_WAIT_MS: u64 = 5000;
/// How often a waiting login looks at [`KeyWait::is_due`].
pub const KEY_POLL_MS: u64 = 20;

/// The fetches of one issuer's keys. Each number is that of the latest fetch in its state.
#[derive(Debug, Default)]
pub struct Fetches {
    wanted: AtomicU64,
    begun: AtomicU64,
    finished: AtomicU64,
    succeeded: AtomicU64,
    fetcher: OnceLock<Waker>,
}

/// The numbers of the fetches whose results a login has seen.
#[derive(Clone, Copy, Debug)]
pub(super) struct Seen {
    finished: u64,
    succeeded: u64,
}

/// What follows for a token that no key verifies.
pub(super) enum Miss {
    /// The keys are newer than the token.
    Confirmed,
    /// The fetch has failed, or takes too long.
    Unconfirmed,
    Pending(KeyWait),
}

/// A login's wait for keys.
#[derive(Clone, Debug)]
pub struct KeyWait {
    fetches: Arc<Fetches>,
    seen: Seen,
    /// The first fetch to begin after the token arrived.
    deciding: u64,
    began_ms: i64,
}

impl KeyWait {
    /// Whether it is time to verify the token again.
    #[must_use]
    pub fn is_due(&self, now_ms: i64) -> bool {
        self.fetches.finished.load(SeqCst) > self.seen.finished || self.has_timed_out(now_ms)
    }

    /// A clock that is set back ends the wait too.
    fn has_timed_out(&self, now_ms: i64) -> bool {
        now_ms.abs_diff(self.began_ms) >= KEY_WAIT_MS
    }
}

impl Fetches {
    /// Names the thread to wake when a login wants keys.
    pub fn set_fetcher(&self, fetcher: Waker) {
        self.fetcher.get_or_init(|| fetcher);
    }

    /// Whether a login waits for a fetch that has not begun.
    #[must_use]
    pub fn is_wanted(&self) -> bool {
        self.wanted.load(SeqCst) > self.begun.load(SeqCst)
    }

    /// Runs one fetch, which sets the keys before it returns.
    ///
    /// # Errors
    /// Those of `fetch`.
    pub fn run(&self, fetch: impl FnOnce() -> Result<(), String>) -> Result<(), String> {
        let number = self.begun.fetch_add(1, SeqCst) + 1;
        let result = fetch();
        if result.is_ok() {
            self.succeeded.store(number, SeqCst);
        }
        self.finished.store(number, SeqCst);
        result
    }

    /// To be read before the keys, so that it never claims a fetch whose keys were not tried.
    pub(super) fn seen(&self) -> Seen {
        Seen {
            finished: self.finished.load(SeqCst),
            succeeded: self.succeeded.load(SeqCst),
        }
    }

    /// `waited` is `None` at a token's first attempt.
    pub(super) fn miss(self: &Arc<Self>, seen: Seen, waited: Option<KeyWait>, now_ms: i64) -> Miss {
        match waited {
            Some(wait) if seen.succeeded >= wait.deciding => Miss::Confirmed,
            Some(wait) if seen.finished >= wait.deciding || wait.has_timed_out(now_ms) => {
                Miss::Unconfirmed
            }
            Some(wait) => Miss::Pending(KeyWait { seen, ..wait }),
            None => {
                let deciding = self.begun.load(SeqCst) + 1;
                self.wanted.fetch_max(deciding, SeqCst);
                if let Some(fetcher) = self.fetcher.get() {
                    fetcher.wake_by_ref();
                }
                Miss::Pending(KeyWait {
                    fetches: Arc::clone(self),
                    seen,
                    deciding,
                    began_ms: now_ms,
                })
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pending(fetches: &Arc<Fetches>, waited: Option<KeyWait>) -> KeyWait {
        let Miss::Pending(wait) = fetches.miss(fetches.seen(), waited, 0) else {
            panic!("the token has a verdict too early");
        };
        wait
    }

    #[test]
    fn only_a_fetch_that_began_after_the_token_confirms_a_miss() {
        let fetches = Arc::<Fetches>::default();
        let mut wait = None;
        let overlapping = || {
            wait = Some(pending(&fetches, None));
            Ok(())
        };
        fetches.run(overlapping).unwrap();

        let wait = pending(&fetches, wait);
        assert!(fetches.is_wanted() && !wait.is_due(0));

        fetches.run(|| Ok(())).unwrap();
        assert!(!fetches.is_wanted() && wait.is_due(0));
        assert!(matches!(
            fetches.miss(fetches.seen(), Some(wait), 0),
            Miss::Confirmed
        ));
    }

    #[test]
    fn a_slow_or_failed_fetch_confirms_nothing() {
        let fetches = Arc::<Fetches>::default();
        let wait = pending(&fetches, None);
        let is_unconfirmed = |now_ms| {
            let miss = fetches.miss(fetches.seen(), Some(wait.clone()), now_ms);
            wait.is_due(now_ms) && matches!(miss, Miss::Unconfirmed)
        };
        assert!(is_unconfirmed(KEY_WAIT_MS as i64));

        fetches.run(|| Err("down".into())).unwrap_err();
        assert!(is_unconfirmed(0));
    }
}
