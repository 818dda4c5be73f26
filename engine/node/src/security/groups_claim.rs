//! Warns about tokens in which `oauth_groups_claim` finds no list of groups.

use std::sync::atomic::Ordering;

use highwater_base::Now;
use highwater_meta::config::issuers::Issuer;
use highwater_security::token::TokenVerifier;

/// The least time between two warnings about one issuer.
const REPEAT_MS: u64 = 3_600_000;

/// What was last logged about one issuer.
#[derive(Default)]
pub(super) struct GroupsClaimWatch {
    reported_tokens: u64,
    quiet_until_ns: u64,
}

impl GroupsClaimWatch {
    pub fn check(&mut self, now: Now, issuer: &Issuer, verifier: &TokenVerifier) {
        let tokens = verifier.with_unknown_groups.load(Ordering::Relaxed);
        if tokens == self.reported_tokens || !now.reached(self.quiet_until_ns) {
            return;
        }
        self.reported_tokens = tokens;
        self.quiet_until_ns = now.plus_ms(REPEAT_MS);

        let advice = match verifier.with_known_groups.load(Ordering::Relaxed) {
            0 => "the path has never matched; compare it with a token",
            _ => "have the issuer send the list in all access tokens and ID tokens",
        };
        tracing::warn!(
            key = issuer.key("oauth_groups_claim"),
            path = issuer.rules.groups_claim,
            tokens,
            advice,
            "tokens have no list of groups, so the denials of all their issuer's groups apply to them"
        );
    }
}
