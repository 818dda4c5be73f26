//! The issuers of tokens: the one of the node keys `oauth_*`, and the tables `[issuer.NAME]`.

use highwater_security::token::{TokenRules, path};

use crate::config::node::{ConfigError, NodeConfig, wrong};

const ISSUERS_MAX: usize = 8;
pub(super) const FIELDS: [&str; 8] = [
    "oauth_keys",
    "oauth_issuer",
    "oauth_audience",
    "oauth_audience_required",
    "oauth_principal_claim",
    "oauth_principal_prefix",
    "oauth_groups_claim",
    "oauth_groups_prefix",
];

/// One issuer.
#[derive(Clone, Debug)]
pub struct Issuer {
    /// Empty for the node's own keys.
    pub name: String,
    /// A path or a URL.
    pub keys: String,
    pub rules: TokenRules,
}

impl Issuer {
    /// The full name of one of its keys.
    #[must_use]
    pub fn key(&self, field: &str) -> String {
        match &self.name[..] {
            "" => field.to_owned(),
            name => format!("issuer.{name}.{field}"),
        }
    }

    fn required(&self) -> [(&'static str, &String); 3] {
        [
            ("oauth_keys", &self.keys),
            ("oauth_issuer", &self.rules.issuer),
            ("oauth_audience", &self.rules.audience),
        ]
    }
}

impl NodeConfig {
    /// By default a table's name is the prefix of its users and groups, so that it cannot name another's.
    #[must_use]
    pub fn issuers(&self) -> Vec<Issuer> {
        let own = Issuer {
            name: String::new(),
            keys: self.oauth_keys.clone(),
            rules: TokenRules {
                issuer: self.oauth_issuer.clone(),
                audience: self.oauth_audience.clone(),
                is_audience_optional: !self.oauth_audience_required,
                claim: self.oauth_principal_claim.clone(),
                prefix: self.oauth_principal_prefix.clone(),
                groups_claim: self.oauth_groups_claim.clone(),
                groups_prefix: self.oauth_groups_prefix.clone(),
            },
        };
        let named = self.issuer.iter().map(|(name, table)| {
            let get =
                |field: &str, default: &str| table.get(field).map_or(default, |it| it).to_owned();
            let prefix = &format!("{name}:");
            Issuer {
                name: name.clone(),
                keys: get("oauth_keys", ""),
                rules: TokenRules {
                    issuer: get("oauth_issuer", ""),
                    audience: get("oauth_audience", ""),
                    is_audience_optional: get("oauth_audience_required", "true") == "false",
                    claim: get("oauth_principal_claim", "sub"),
                    prefix: get("oauth_principal_prefix", prefix),
                    groups_claim: get("oauth_groups_claim", ""),
                    groups_prefix: get("oauth_groups_prefix", prefix),
                },
            }
        });
        let is_set = own.required().iter().any(|(_, it)| !it.is_empty());
        is_set.then_some(own).into_iter().chain(named).collect()
    }

    fn check_issuer(&self, issuer: &Issuer) -> Result<(), ConfigError> {
        let rules = &issuer.rules;
        let table = self.issuer.get(&issuer.name);
        if let Some(value) = table.and_then(|table| table.get("oauth_audience_required"))
            && value.parse::<bool>().is_err()
        {
            return wrong(
                &issuer.key("oauth_audience_required"),
                &value[..],
                "true or false",
            );
        }

        for (field, value) in issuer.required() {
            let is_optional = field == "oauth_audience" && rules.is_audience_optional;
            if value.is_empty() && !is_optional {
                return Err(ConfigError::new(format!(
                    "{} is not set, but OAUTHBEARER needs it; see docs/identities.md",
                    issuer.key(field)
                )));
            }
        }

        if rules.claim.is_empty() || !path::is_supported(&rules.claim) {
            return wrong(
                &issuer.key("oauth_principal_claim"),
                &rules.claim[..],
                path::ALLOWED,
            );
        }
        if !path::is_supported(&rules.groups_claim) {
            return wrong(
                &issuer.key("oauth_groups_claim"),
                &rules.groups_claim[..],
                path::ALLOWED,
            );
        }
        Ok(())
    }

    pub(super) fn check_issuers(&self) -> Result<(), ConfigError> {
        let all = self.issuers();
        if all.len() > ISSUERS_MAX {
            return wrong(
                "the number of issuers",
                all.len(),
                &format!("up to {ISSUERS_MAX}"),
            );
        }
        for (at, issuer) in all.iter().enumerate() {
            self.check_issuer(issuer)?;
            if all[..at]
                .iter()
                .any(|it| it.rules.issuer == issuer.rules.issuer)
            {
                return wrong(
                    &issuer.key("oauth_issuer"),
                    &issuer.rules.issuer[..],
                    "an issuer that is not set already",
                );
            }

            // A table named `oauth` has the default prefix of the node's own issuer.
            let prefix_key = issuer.key("oauth_principal_prefix");
            if issuer.name == "oauth"
                && !self.origins.contains_key(&prefix_key)
                && all[..at]
                    .iter()
                    .any(|other| other.rules.prefix == issuer.rules.prefix)
            {
                return wrong(
                    &prefix_key,
                    &issuer.rules.prefix[..],
                    "an explicit prefix, because the default would merge the users of two issuers",
                );
            }
        }
        Ok(())
    }
}
