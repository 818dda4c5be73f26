//! Verifies the JSON Web Tokens of OAUTHBEARER. There is no unsigned mode and no shared-key mode.

mod claims;
mod fetches;
mod key;
pub mod openid;
pub mod path;

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, PoisonError, RwLock};

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use highwater_base::mutants::mutant;
use serde_json::Value;

pub use self::claims::{CLOCK_SKEW_MS, Holder, TokenRules};
use self::fetches::Miss;
pub use self::fetches::{Fetches, KEY_POLL_MS, KEY_WAIT_MS, KeyWait};
use self::key::Key;
use crate::sasl::{Failure, LoginError, OTHER_IDENTITY};
use crate::{ANONYMOUS, Secret};

const KEYS_MAX: usize = 1024;
/// The most signatures that one token can make the node check.
const ATTEMPTS_MAX: usize = 64;

const MALFORMED: Failure = "the token is not a signed JWT";
const NO_KEYS: Failure =
    "this node lacks the token's key, and cannot load oauth_keys; its log says why";
/// All that a client learns about a rejected token (RFC 7628, 3.2.2).
pub const INVALID_TOKEN: Failure = r#"{"status":"invalid_token"}"#;

/// Why a token has no holder.
#[derive(Debug)]
pub enum TokenError {
    Failed(LoginError),
    /// Verify the token again with this value, once it is due.
    AwaitsKeys(KeyWait),
}

impl From<Failure> for TokenError {
    fn from(why: Failure) -> TokenError {
        TokenError::Failed(why.into())
    }
}

/// A token in the compact form of RFC 7515, not yet verified.
struct Parts<'a> {
    header: Value,
    claims: &'a str,
    signed: &'a str,
    signature: &'a str,
}

fn decode_json(part: &str) -> Option<Value> {
    serde_json::from_slice(&URL_SAFE_NO_PAD.decode(part).ok()?).ok()
}

fn split(token: &Secret) -> Option<Parts<'_>> {
    let (signed, signature) = str::from_utf8(token.expose()).ok()?.rsplit_once('.')?;
    let (header, claims) = signed.split_once('.').filter(|_| !signature.is_empty())?;
    Some(Parts {
        header: decode_json(header)?,
        claims,
        signed,
        signature,
    })
}

/// For one issuer. Shared by the threads that verify tokens and the one that fetches keys.
#[derive(Debug, Default)]
pub struct TokenVerifier {
    pub rules: TokenRules,
    keys: RwLock<Vec<Key>>,
    pub fetches: Arc<Fetches>,
    /// The accepted tokens that have listed their groups, and those that have not.
    pub with_known_groups: AtomicU64,
    pub with_unknown_groups: AtomicU64,
}

impl TokenVerifier {
    /// A verifier without keys.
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
        let json = highwater_base::text::decode(json).map_err(|why| why.to_string())?;
        let set: Value =
            serde_json::from_str(&json).map_err(|error| format!("it is not JSON: {error}"))?;
        if let Some(url) = set["jwks_uri"].as_str().filter(|_| set["keys"].is_null()) {
            return Err(format!(
                "it is a discovery document; set oauth_keys to its jwks_uri, {url:?}"
            ));
        }
        let keys = Vec::from_iter(
            set["keys"]
                .as_array()
                .into_iter()
                .flatten()
                .filter_map(Key::of),
        );
        if !(1..=KEYS_MAX).contains(&keys.len()) {
            return Err(format!(
                "it has {} signing keys of RSA (2048 to 8192 bits), P-256, P-384, P-521 or Ed25519; \
                 allowed is 1 to {KEYS_MAX}",
                keys.len()
            ));
        }
        *self.keys.write().unwrap_or_else(PoisonError::into_inner) = keys;
        Ok(())
    }

    /// Whether keys were ever loaded.
    pub fn has_keys(&self) -> bool {
        !self
            .keys
            .read()
            .unwrap_or_else(PoisonError::into_inner)
            .is_empty()
    }

    fn signed_claims(
        &self,
        token: &Secret,
        now_ms: i64,
        waited: Option<KeyWait>,
    ) -> Result<Value, TokenError> {
        let Parts {
            header,
            claims,
            signed,
            signature,
        } = split(token).ok_or(MALFORMED)?;
        let algorithm = header["alg"].as_str().ok_or(MALFORMED)?;
        if !header["crit"].is_null() {
            return Err("the token's header has `crit`, but no extension is supported".into());
        }
        if algorithm == "none" || algorithm.starts_with("HS") {
            return Err("the token's signature algorithm uses no public key".into());
        }
        let claims = decode_json(claims).ok_or(MALFORMED)?;

        let seen = self.fetches.seen();
        let keys = self.keys.read().unwrap_or_else(PoisonError::into_inner);
        let id = header["kid"].as_str();
        let named = || {
            keys.iter()
                .filter(|it| id.is_none() || it.id.is_none() || it.id.as_deref() == id)
        };
        let fitting = || named().filter(|it| it.allows(algorithm)).take(ATTEMPTS_MAX);
        if fitting().any(|it| it.has_signed(algorithm, signed.as_bytes(), signature)) {
            return Ok(claims);
        }

        // No key would make a foreign or an expired token valid, so it causes no fetch.
        self.rules.check_validity(&claims, now_ms)?;
        // A known id causes one too, because some issuers replace a key and keep its id.
        let is_id_known = id.is_some() && keys.iter().any(|key| key.id.as_deref() == id);
        match self.fetches.miss(seen, waited, now_ms) {
            Miss::Pending(wait) if !mutant("I41") => return Err(TokenError::AwaitsKeys(wait)),
            Miss::Unconfirmed if !is_id_known && !mutant("I42") => {
                return Err(TokenError::Failed(LoginError::Unchecked(NO_KEYS.into())));
            }
            Miss::Pending(_) | Miss::Unconfirmed | Miss::Confirmed => {}
        }

        let why = match (named().next(), fitting().next()) {
            (None, _) => "the token's key is not among oauth_keys, or is weak or unsupported",
            (_, None) => {
                "the token's signature algorithm does not fit the type or the `alg` of its key"
            }
            _ => "the token's signature is invalid",
        };
        Err(why.into())
    }
}

/// The trusted issuers. The keys of one never vouch for the tokens of another.
#[derive(Debug, Default)]
pub struct Issuers(pub Vec<TokenVerifier>);

impl Issuers {
    /// Keeps the users of different sources apart: a name belongs to the issuer with the longest prefix of
    /// it. `own_prefix` is that of the login's issuer, and empty for a password, ticket or certificate.
    ///
    /// # Errors
    /// The name belongs to another source.
    pub fn check_user(&self, user: &str, own_prefix: &str) -> Result<(), Failure> {
        if ANONYMOUS.strip_prefix("User:") == Some(user) {
            return Err("the name ANONYMOUS is reserved for connections without a login");
        }

        let mut prefixes = self.0.iter().map(|issuer| &issuer.rules.prefix);
        if prefixes.any(|prefix| prefix.len() > own_prefix.len() && user.starts_with(prefix))
            && !mutant("I43")
        {
            return Err(
                "the name begins with an oauth_principal_prefix, which is reserved for that \
                 issuer's tokens",
            );
        }
        Ok(())
    }

    /// The holder of claims that `issuer` has signed.
    fn holder(
        &self,
        issuer: &TokenVerifier,
        claims: &Value,
        now_ms: i64,
    ) -> Result<Holder, Failure> {
        let holder = issuer.rules.holder(claims, now_ms)?;
        self.check_user(&holder.user, &issuer.rules.prefix)?;

        let count = match holder.groups.unknown_prefix() {
            Some(_) => &issuer.with_unknown_groups,
            None => &issuer.with_known_groups,
        };
        count.fetch_add(1, Ordering::Relaxed);
        Ok(holder)
    }

    /// `waited` comes from an earlier call for the same token.
    ///
    /// # Errors
    /// The token is rejected, or cannot be checked yet.
    pub fn verify(
        &self,
        token: &Secret,
        authorization_id: Option<&str>,
        now_ms: i64,
        waited: Option<KeyWait>,
    ) -> Result<Holder, TokenError> {
        let issuer = match &self.0[..] {
            [only] => only,
            all => {
                let named = split(token)
                    .and_then(|it| decode_json(it.claims))
                    .unwrap_or_default();
                all.iter()
                    .find(|it| named["iss"] == it.rules.issuer)
                    .ok_or("the token is no JWT, or its issuer is not an oauth_issuer")?
            }
        };

        let claims = issuer.signed_claims(token, now_ms, waited)?;
        issuer.rules.check_audience(&claims)?;
        if authorization_id.is_some_and(|id| issuer.rules.user_in(&claims) != id) {
            return Err(OTHER_IDENTITY.into());
        }
        Ok(self.holder(issuer, &claims, now_ms)?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_set_is_utf8_or_has_a_byte_order_mark() {
        let x = "11qYAYKxCrfVS_7TyWQHOg7hcvPapiMlrwIaaPcHURo";
        let set = format!(r#"{{"keys": [{{"kty": "OKP", "crv": "Ed25519", "x": "{x}"}}]}}"#);
        let marked = format!("\u{feff}{set}");
        let utf16: Vec<u8> = marked.encode_utf16().flat_map(u16::to_le_bytes).collect();
        let read = |bytes: &[u8]| TokenVerifier::default().set_keys(bytes);

        assert_eq!(read(marked.as_bytes()), Ok(()));
        assert_eq!(read(&utf16), Ok(()));
        assert!(
            read(&utf16[2..])
                .expect_err("no mark")
                .starts_with("line 1 ")
        );
    }
}
