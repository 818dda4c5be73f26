//! Verifies the JSON Web Tokens of OAUTHBEARER. There is no unsigned mode and no shared-key mode.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{PoisonError, RwLock};

use highwater_base::mutants::mutant;
use jsonwebtoken::{Algorithm, DecodingKey, Validation};
use serde_json::Value;

use crate::sasl::{Failure, OTHER_IDENTITY};
use crate::{NAME_BYTES_MAX, Secret};

/// How far the issuer's clock may differ.
const CLOCK_SKEW_MS: i64 = 30_000;
const KEYS_MAX: usize = 64;

/// What a token must say.
#[derive(Clone, Debug, Default)]
pub struct TokenRules {
    pub issuer: String,
    pub audience: String,
    /// The claim that names the user.
    pub claim: String,
    /// Put before that name.
    pub prefix: String,
}

#[derive(Debug)]
struct Key {
    id: Option<String>,
    algorithm: Algorithm,
    key: DecodingKey,
}

impl Key {
    /// The key decides the algorithm; a token's header never does.
    fn of(jwk: &Value) -> Option<Key> {
        let algorithm = match (
            jwk["kty"].as_str()?,
            jwk["crv"].as_str(),
            jwk["alg"].as_str(),
        ) {
            _ if jwk["use"] == "enc" => return None,
            ("RSA", _, None) => Algorithm::RS256,
            ("RSA", _, Some(name)) if name.starts_with(['R', 'P']) => name.parse().ok()?,
            ("EC", Some("P-256"), _) => Algorithm::ES256,
            ("EC", Some("P-384"), _) => Algorithm::ES384,
            ("OKP", Some("Ed25519"), _) => Algorithm::EdDSA,
            _ => return None,
        };
        let key = DecodingKey::from_jwk(&serde_json::from_value(jwk.clone()).ok()?).ok()?;
        Some(Key {
            id: jwk["kid"].as_str().map(String::from),
            algorithm,
            key,
        })
    }

    fn claims(&self, token: &Secret) -> Option<Value> {
        // The library would read the clock, so it checks only the signature.
        let mut validation = Validation::new(self.algorithm);
        validation.required_spec_claims.clear();
        (validation.validate_exp, validation.validate_aud) = (false, false);
        Some(
            jsonwebtoken::decode(token.expose(), &self.key, &validation)
                .ok()?
                .claims,
        )
    }
}

/// Shared by the threads that verify tokens and the one that fetches keys.
#[derive(Debug, Default)]
pub struct TokenVerifier {
    rules: TokenRules,
    keys: RwLock<Vec<Key>>,
    wants_keys: AtomicBool,
}

impl TokenVerifier {
    /// It rejects every token until it has keys.
    #[must_use]
    pub fn new(rules: TokenRules) -> TokenVerifier {
        TokenVerifier {
            rules,
            ..TokenVerifier::default()
        }
    }

    /// Replaces the keys with those of a JSON Web Key Set.
    ///
    /// # Errors
    /// The set has no usable key; the previous ones stay.
    pub fn set_keys(&self, json: &[u8]) -> Result<(), String> {
        let json = json.strip_prefix("\u{feff}".as_bytes()).unwrap_or(json);
        let set: Value =
            serde_json::from_slice(json).map_err(|error| format!("it is not JSON: {error}"))?;
        let keys = Vec::from_iter(
            set["keys"]
                .as_array()
                .into_iter()
                .flatten()
                .filter_map(Key::of),
        );
        if !(1..=KEYS_MAX).contains(&keys.len()) {
            return Err(format!(
                "it has {} RSA, P-256, P-384 or Ed25519 signing keys; allowed is 1 to {KEYS_MAX}",
                keys.len()
            ));
        }
        *self.keys.write().unwrap_or_else(PoisonError::into_inner) = keys;
        Ok(())
    }

    /// Whether a token has named an unknown key since the last call.
    pub fn take_key_request(&self) -> bool {
        self.wants_keys.swap(false, Ordering::Relaxed)
    }

    /// Returns the user, and for how many milliseconds the token is still accepted.
    ///
    /// # Errors
    /// Why the token is rejected.
    pub fn verify(
        &self,
        token: &Secret,
        authorization_id: Option<&str>,
        now_ms: i64,
    ) -> Result<(String, u64), Failure> {
        let header = jsonwebtoken::decode_header(token.expose())
            .map_err(|_| "the token is not a signed JWT")?;
        let keys = self.keys.read().unwrap_or_else(PoisonError::into_inner);
        let mut named = keys
            .iter()
            .filter(|it| header.kid.is_none() || it.id == header.kid)
            .peekable();
        if named.peek().is_none() {
            self.wants_keys.store(true, Ordering::Relaxed);
            return Err("the token's key is not among oauth_keys");
        }
        let claims = named
            .find_map(|it| it.claims(token))
            .ok_or("the token's signature is invalid")?;
        let TokenRules {
            issuer,
            audience,
            claim,
            prefix,
        } = &self.rules;
        let is_for_us = claims["aud"] == *audience
            || claims["aud"]
                .as_array()
                .is_some_and(|all| all.iter().any(|it| it == audience));
        let ms_until = |name: &str| {
            claims[name]
                .as_f64()
                .map(|seconds| ((seconds * 1e3) as i64).saturating_sub(now_ms))
        };
        let left_ms = ms_until("exp").ok_or("the token has no expiry time")?;
        let user = claims[claim]
            .as_str()
            .filter(|it| (1..=NAME_BYTES_MAX).contains(&it.len()));
        let user = user.ok_or("the token lacks the claim of oauth_principal_claim")?;
        let checks = [
            (
                claims["iss"] == *issuer || mutant("A05"),
                "the token's issuer is not oauth_issuer",
            ),
            (
                is_for_us || mutant("A06"),
                "the token's audience does not include oauth_audience",
            ),
            (left_ms > -CLOCK_SKEW_MS, "the token has expired"),
            (
                ms_until("nbf").is_none_or(|ms| ms <= CLOCK_SKEW_MS),
                "the token is not valid yet",
            ),
            (authorization_id.is_none_or(|it| it == user), OTHER_IDENTITY),
        ];
        match checks.iter().find(|it| !it.0) {
            Some((_, failure)) => Err(failure),
            None => Ok((
                format!("{prefix}{user}"),
                left_ms.saturating_add(CLOCK_SKEW_MS) as u64,
            )),
        }
    }
}
