//! What the operator learns about logins that the node cannot check. Their clients only see a closed
//! connection or 503, and retry.

use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};

use highwater_security::token::Issuers;

/// Retrying clients must not fill the log.
const LOG_INTERVAL_MS: u64 = 5000;

/// Shared by the cores, the endpoint and the console.
#[derive(Debug, Default)]
pub struct LoginHealth {
    /// The logins that have ended without a verdict.
    pub unchecked: AtomicU64,
    /// The keytab or the replay cache was unusable at the last probe.
    pub is_kerberos_failing: AtomicBool,
    logged_at_ms: AtomicI64,
}

impl LoginHealth {
    /// Counts a login that has ended without a verdict.
    pub fn note_unchecked(&self, now_ms: i64, mechanism: &str, why: &str) {
        self.unchecked.fetch_add(1, Ordering::Relaxed);

        if now_ms.abs_diff(self.logged_at_ms.load(Ordering::Relaxed)) >= LOG_INTERVAL_MS {
            self.logged_at_ms.store(now_ms, Ordering::Relaxed);
            // The cause may quote names from a stranger's ticket.
            let why = &why[..why.floor_char_boundary(1024)];
            tracing::warn!(
                mechanism,
                why,
                "cannot check a login; the client has to retry"
            );
        }
    }

    /// The issuers without any keys, plus 1 while Kerberos fails.
    pub(crate) fn failing_methods(&self, issuers: &Issuers) -> usize {
        let without_keys = issuers.0.iter().filter(|issuer| !issuer.has_keys());
        without_keys.count() + usize::from(self.is_kerberos_failing.load(Ordering::Relaxed))
    }
}
