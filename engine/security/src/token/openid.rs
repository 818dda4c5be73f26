//! The decisions of a login with OpenID Connect's authorization code flow and PKCE (RFC 7636).

use aws_lc_rs::digest::{SHA256, digest};
use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
use highwater_base::mutants::mutant;
use serde_json::Value;

use super::claims::values;
use super::{Holder, Issuers, KeyWait, TokenError, TokenVerifier};
use crate::Secret;
use crate::sasl::Failure;

/// The time that a person has at the provider.
pub const ATTEMPT_MS: u32 = 600_000;

/// One visit to the provider. Its values derive from a cookie and the node's key, so the node stores
/// nothing for a browser that has not logged in.
pub struct Attempt {
    pub cookie: String,
    pub state: String,
    pub nonce: String,
    pub verifier: String,
}

impl Attempt {
    fn of(key: &Secret, cookie: String) -> Attempt {
        let secret = key.derive(cookie.as_bytes());
        let [state, nonce, verifier] = ["state", "nonce", "verifier"]
            .map(|it| BASE64_URL_SAFE_NO_PAD.encode(secret.derive(it.as_bytes()).expose()));
        Attempt {
            cookie,
            state,
            nonce,
            verifier,
        }
    }

    /// `random` is fresh.
    #[must_use]
    pub fn begin(key: &Secret, random: &Secret, now_ms: i64) -> Attempt {
        Attempt::of(
            key,
            format!(
                "{now_ms}.{}",
                BASE64_URL_SAFE_NO_PAD.encode(random.expose())
            ),
        )
    }

    /// # Errors
    /// This browser has not begun this login here, or too long ago.
    pub fn resume(
        key: &Secret,
        cookie: &str,
        state: &str,
        now_ms: i64,
    ) -> Result<Attempt, Failure> {
        let attempt = Attempt::of(key, cookie.into());
        if Secret::new(&attempt.state[..]) != Secret::new(state) && !mutant("I10") {
            return Err("the state is not of a login that this browser has begun at this node");
        }
        let began_ms = cookie
            .split_once('.')
            .and_then(|(time, _)| time.parse().ok());
        began_ms
            .filter(|it| now_ms.abs_diff(*it) < ATTEMPT_MS.into())
            .and(Some(attempt))
            .ok_or("the login took more than ten minutes")
    }

    /// For the method `S256`.
    #[must_use]
    pub fn challenge(&self) -> String {
        BASE64_URL_SAFE_NO_PAD.encode(digest(&SHA256, self.verifier.as_bytes()))
    }
}

/// What ties an ID token to a session.
#[derive(Clone, Copy, Debug)]
pub enum Binding<'a> {
    Nonce(&'a str),
    /// For a renewal (OpenID Connect Core, 12.2).
    Subject(&'a str),
}

/// The signed claims of an ID token.
pub struct IdToken<'a> {
    issuer: &'a TokenVerifier,
    claims: Value,
    pub subject: String,
}

impl<'a> IdToken<'a> {
    /// With [`IdToken::holder`], the checks of OpenID Connect Core, 3.1.3.7.
    ///
    /// # Errors
    /// As [`Issuers::verify`].
    pub fn verify(
        issuer: &'a TokenVerifier,
        token: &str,
        client_id: &str,
        binding: Binding<'_>,
        now_ms: i64,
        waited: Option<KeyWait>,
    ) -> Result<IdToken<'a>, TokenError> {
        let claims = issuer.signed_claims(&Secret::new(token), now_ms, waited)?;
        let rules = &issuer.rules;
        let audiences = values(&claims["aud"]);
        let is_ours = audiences.iter().any(|it| it == client_id)
            && audiences
                .iter()
                .all(|it| it == client_id || rules.is_audience(it))
            && claims.get("azp").is_none_or(|it| it == client_id);
        if !is_ours && !mutant("I11") {
            return Err("the ID token's audience or azp is not ops_sso_client_id".into());
        }
        let subject = claims["sub"]
            .as_str()
            .ok_or("the ID token has no subject")?
            .to_owned();
        match binding {
            Binding::Nonce(nonce) if claims["nonce"] != nonce && !mutant("I12") => {
                Err("the ID token's nonce is of another login".into())
            }
            Binding::Subject(first) if first != subject => {
                Err("the renewed ID token has another subject".into())
            }
            _ => Ok(IdToken {
                issuer,
                claims,
                subject,
            }),
        }
    }

    /// Providers may send the claims of scopes only from their UserInfo endpoint (Core, 5.4), as Okta does.
    #[must_use]
    pub fn lacks_claims(&self) -> bool {
        let rules = &self.issuer.rules;
        rules.user_in(&self.claims).is_null()
            || !rules.groups_claim.is_empty() && rules.groups_in(&self.claims).is_null()
    }

    /// Takes the claims that the token lacks.
    ///
    /// # Errors
    /// They are about someone else.
    pub fn add_user_info(&mut self, info: &Value) -> Result<(), Failure> {
        if info["sub"] != self.subject {
            return Err("the UserInfo response has another subject");
        }
        for (name, value) in info.as_object().into_iter().flatten() {
            if self.claims[name].is_null() && !matches!(&name[..], "iss" | "exp") {
                self.claims[name] = value.clone();
            }
        }
        Ok(())
    }

    /// # Errors
    /// The issuer, the times, the user or the groups are invalid.
    pub fn holder(&self, issuers: &Issuers, now_ms: i64) -> Result<Holder, Failure> {
        issuers.holder(self.issuer, &self.claims, now_ms)
    }
}
