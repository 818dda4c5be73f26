//! What the claims of a token must say, once its signature is verified.

use highwater_base::mutants::mutant;
use serde_json::Value;

use super::path;
use crate::NAME_BYTES_MAX;
use crate::groups::Groups;
use crate::sasl::Failure;

/// How far the issuer's clock may differ.
pub const CLOCK_SKEW_MS: i64 = 30_000;

/// The settings of one issuer.
#[derive(Clone, Debug, Default)]
pub struct TokenRules {
    pub issuer: String,
    /// The accepted audiences, separated by commas.
    pub audience: String,
    /// A token without any audience is accepted too.
    pub is_audience_optional: bool,
    /// The path of the claim that names the user.
    pub claim: String,
    /// Put before that name.
    pub prefix: String,
    /// A name, or a path with dots. Empty if tokens bring no groups.
    pub groups_claim: String,
    pub groups_prefix: String,
}

/// The user of an accepted token.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Holder {
    pub user: String,
    pub groups: Groups,
    /// For how long the token is still accepted.
    pub left_ms: u64,
}

/// Many claims are one value or an array.
pub(crate) fn values(claim: &Value) -> &[Value] {
    match claim {
        Value::Null => &[],
        Value::Array(all) => all,
        one => std::slice::from_ref(one),
    }
}

impl TokenRules {
    pub(crate) fn is_audience(&self, name: &Value) -> bool {
        // The whole setting counts too, for one audience with a comma in it.
        let mut accepted = self
            .audience
            .split(',')
            .map(str::trim)
            .chain([&self.audience[..]]);
        accepted.any(|ours| !ours.is_empty() && name == ours)
    }

    pub(super) fn check_audience(&self, claims: &Value) -> Result<(), Failure> {
        let audiences = values(&claims["aud"]);
        if audiences.is_empty() {
            return self.is_audience_optional.then_some(()).ok_or(
                "the token has no audience; have the issuer add one, or see oauth_audience_required",
            );
        }

        let is_for_us = audiences.iter().any(|it| self.is_audience(it));
        (is_for_us || mutant("A06"))
            .then_some(())
            .ok_or("the token's audience is not among oauth_audience")
    }

    pub(super) fn user_in<'a>(&self, claims: &'a Value) -> &'a Value {
        path::find(claims, &self.claim)
    }

    pub(super) fn groups_in<'a>(&self, claims: &'a Value) -> &'a Value {
        path::find(claims, &self.groups_claim)
    }

    fn groups(&self, claims: &Value) -> Result<Groups, Failure> {
        let claim = path::without_root(&self.groups_claim);
        if claim.is_empty() {
            return Ok(Groups::default());
        }
        // Entra replaces too many groups by a reference. Without them, their denials would not apply.
        let is_incomplete = !claims["_claim_names"][claim].is_null()
            || claim == "groups" && !claims["hasgroups"].is_null();
        if is_incomplete && !mutant("I04") {
            return Err(
                "the issuer has left the groups out of the token; have it send fewer groups",
            );
        }

        let found = self.groups_in(claims);
        let names = Option::<Vec<_>>::from_iter(values(found).iter().map(Value::as_str))
            .ok_or("the claim of oauth_groups_claim is neither a text nor a list of texts")?;
        let is_scope = matches!(claim, "scope" | "scp");
        let names = names
            .iter()
            .flat_map(|name| name.split(|it| is_scope && it == ' '))
            .filter(|it| !it.is_empty())
            .map(|it| format!("{}{it}", self.groups_prefix));

        // One text with separators may be a name, or a list in which a denied group would go unnoticed.
        let may_be_list = !is_scope
            && found
                .as_str()
                .is_some_and(|text| text.contains([',', ';', ' ', '[']));
        let is_unknown = found.is_null() || may_be_list;
        Groups::new(names, is_unknown.then_some(&self.groups_prefix))
    }

    /// Checks the issuer and the times. Returns for how many milliseconds the token is still accepted.
    pub(super) fn check_validity(&self, claims: &Value, now_ms: i64) -> Result<u64, Failure> {
        if claims["iss"] != self.issuer && !mutant("A05") {
            return Err("the token's issuer is not oauth_issuer");
        }
        let ms_until = |name: &str| {
            claims[name]
                .as_f64()
                .map(|seconds| ((seconds * 1e3) as i64).saturating_sub(now_ms))
        };
        let left_ms = ms_until("exp").ok_or("the token has no expiry time")?;
        if left_ms <= -CLOCK_SKEW_MS {
            return Err("the token has expired");
        }
        if ms_until("nbf").is_some_and(|ms| ms > CLOCK_SKEW_MS) {
            return Err("the token is not valid yet");
        }
        Ok(left_ms.saturating_add(CLOCK_SKEW_MS) as u64)
    }

    /// Checks everything but the audience.
    ///
    /// # Errors
    /// Why the token is rejected.
    pub fn holder(&self, claims: &Value, now_ms: i64) -> Result<Holder, Failure> {
        let left_ms = self.check_validity(claims, now_ms)?;
        let user = self
            .user_in(claims)
            .as_str()
            .filter(|it| (1..=NAME_BYTES_MAX).contains(&it.len()))
            .ok_or("the token lacks the claim of oauth_principal_claim")?;
        Ok(Holder {
            user: format!("{}{user}", self.prefix),
            groups: self.groups(claims)?,
            left_ms,
        })
    }
}
