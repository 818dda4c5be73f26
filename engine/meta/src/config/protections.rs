//! The settings that keep strangers out, and whose omission would let them in.
//!
//! A data directory remembers the [`Protections`] of its last startup, and each member publishes its own in
//! the metadata log. A setting is *omitted* if no file, variable or flag names it. A node that omits a
//! protection of its directory or of the cluster that it joins does not start. Any explicit value is
//! accepted.

use std::collections::BTreeMap;
use std::fmt;

use highwater_base::mutants::mutant;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::node::{ConfigError, NodeConfig};
use super::ops_login::OpsLogin;
use super::shared::fingerprint;

/// Published: which listeners need credentials, as [`ALL_LISTENERS`], `some` or [`NO_LISTENER`]. An open
/// node with `allow_anonymous` publishes no value, and neither does release 0.4.0.
pub(crate) const LOGINS: &str = "logins";
pub(crate) const ALL_LISTENERS: &str = "all";
pub(crate) const NO_LISTENER: &str = "none";
/// Published by a new member until it has passed the comparison with its cluster.
pub(crate) const IS_NEW: &str = "is.new";
/// Published: the [`fingerprint`] of each key of [`Protections::settings`], because keys can be long.
pub(crate) const PROTECTED_KEYS: &str = "protected.keys";

const AUDIT_LOG_MB_DEFAULT: u32 = 1024;
const SSO_IDLE_MS_DEFAULT: u32 = 1_800_000;

/// What one startup of a node had.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Protections {
    /// Some listener needed credentials.
    pub logins: bool,
    /// Some listener had TLS.
    pub tls: bool,
    /// The values that were stricter than their defaults, by key. `Null` stands for an unknown value.
    pub settings: BTreeMap<String, Value>,
}

/// A setting whose default can admit more than another value does.
#[derive(Debug)]
pub(crate) struct Guard {
    pub key: String,
    value: Value,
    default: Value,
    /// Whether `value` may be stricter than `default`.
    protects: bool,
}

impl Guard {
    fn new(key: impl Into<String>, value: impl Serialize, default: impl Serialize) -> Guard {
        let (value, default) = (json!(value), json!(default));
        Guard {
            key: key.into(),
            protects: value != default,
            value,
            default,
        }
    }

    /// For a setting that also has values which are less strict than the default.
    fn protects_if(self, protects: bool) -> Guard {
        Guard { protects, ..self }
    }
}

/// The protections that a configuration omits. It displays as the end of an error, with the remedies.
#[derive(Debug, Default, PartialEq)]
pub struct Omissions {
    /// The kind of listener that is missing.
    listener: Option<&'static str>,
    /// Each key with its former value and its default.
    settings: Vec<(String, Value, Value)>,
}

impl fmt::Display for Omissions {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut missing: Vec<String> = self.listener.iter().map(ToString::to_string).collect();
        let mut opening = Vec::new();
        if self.listener.is_some() {
            opening.push("allow_anonymous = true".to_owned());
        }
        for (key, former, default) in &self.settings {
            missing.push(match former {
                Value::Null => key.clone(),
                former => format!("{key} = {former}"),
            });
            opening.push(format!("{key} = {default}"));
        }
        write!(
            out,
            "this configuration omits {}. Start the node with its configuration file (--config). To run it \
             without these protections, set {} (docs/security.md)",
            missing.join(", "),
            opening.join(", ")
        )
    }
}

impl NodeConfig {
    /// Whether some listener needs credentials. Peers then need them too.
    #[must_use]
    pub fn needs_credentials(&self) -> bool {
        self.listener.values().any(|listener| !listener.is_open())
    }

    fn has_tls_listener(&self) -> bool {
        let mut listeners = self.listener.values();
        listeners.any(|listener| listener.protocol().has_tls)
    }

    /// Whether the peer port accepts nodes without certificates, although `peer_tls = "off"` is not set.
    /// `accept` and `dial` are steps towards `require`, and no decision to leave the port open.
    #[must_use]
    pub fn leaves_peer_port_open(&self) -> bool {
        match self.peer_tls.as_str() {
            "require" => false,
            "off" => !self.origins.contains_key("peer_tls"),
            _ => true,
        }
    }

    /// Checks a node that has not run as a member of a cluster before.
    ///
    /// # Errors
    /// Its clients need credentials, and its peers do not.
    pub fn check_new_member(&self) -> Result<(), ConfigError> {
        if self.needs_credentials() && self.leaves_peer_port_open() && !mutant("A85") {
            return Err(ConfigError::new(format!(
                "clients of this node need credentials, but peer_tls is {:?}, so any host could join the \
                 cluster and get its records. Set peer_tls = \"require\" with the files of `highwater \
                 security init` (docs/security.md). If the network keeps strangers from the peer port, set \
                 peer_tls = \"off\" explicitly",
                self.peer_tls
            )));
        }
        Ok(())
    }

    /// The guards of the features that this configuration uses.
    fn guards(&self) -> Vec<Guard> {
        let mut guards = vec![
            Guard::new("authorization_mode", &self.authorization_mode, "off"),
            Guard::new("peer_tls", &self.peer_tls, "off"),
            Guard::new("audit_log_file", &self.audit_log_file, ""),
            // Without super users, others may change their passwords and lower a retention floor.
            Guard::new("super_users", &self.super_users, [""; 0]),
        ];
        if !self.audit_log_file.is_empty() {
            let size_mb = self.audit_log_mb;
            let guard = Guard::new("audit_log_mb", size_mb, AUDIT_LOG_MB_DEFAULT);
            guards.push(guard.protects_if(size_mb == 0 || size_mb > AUDIT_LOG_MB_DEFAULT));
        }
        if self.peer_tls != "off" {
            guards.push(Guard::new("peer_crl_file", &self.peer_crl_file, ""));
        }
        if self.has_tls_listener() || self.ops_tls || self.peer_tls != "off" {
            let version = Guard::new("tls_min_version", &self.tls_min_version, "TLSv1.2");
            guards.push(version.protects_if(self.tls_min_version.ends_with("1.3")));
            guards.push(Guard::new(
                "tls_cipher_suites",
                &self.tls_cipher_suites,
                [""; 0],
            ));
        }
        if !self.tier_url.is_empty() {
            guards.push(Guard::new("tier_ca_file", &self.tier_ca_file, ""));
            guards.push(Guard::new("tier_kms_key", &self.tier_kms_key, ""));
        }

        self.add_listener_guards(&mut guards);
        self.add_login_guards(&mut guards);
        self.add_endpoint_guards(&mut guards);
        guards
    }

    fn add_listener_guards(&self, guards: &mut Vec<Guard>) {
        let (mut verifies_clients, mut uses_shared_list) = (false, false);
        for (name, listener) in &self.listener {
            let key = |field: &str| format!("listener.{name}.{field}");
            let verifies = matches!(listener.client_auth.as_str(), "requested" | "required");
            if listener.protocol().has_sasl {
                guards.push(Guard::new(
                    key("sasl_mechanisms"),
                    &listener.sasl_mechanisms,
                    "",
                ));
            }
            if listener.protocol().has_tls {
                let guard = Guard::new(key("client_auth"), &listener.client_auth, "none");
                guards.push(guard.protects_if(listener.client_auth == "required"));
            }
            if verifies {
                // Without a file of its own, a listener trusts the CAs of the node's file.
                guards.push(Guard::new(key("tls_ca_file"), &listener.tls_ca_file, ""));
                guards.push(Guard::new(key("tls_crl_file"), &listener.tls_crl_file, ""));
            }
            verifies_clients |= verifies;
            uses_shared_list |= verifies && listener.tls_crl_file.is_empty();
        }

        if uses_shared_list {
            guards.push(Guard::new("tls_crl_file", &self.tls_crl_file, ""));
        }
        // Under another name, or without its groups, a principal escapes its denials.
        if verifies_clients {
            guards.extend([
                Guard::new("tls_principal_rules", &self.tls_principal_rules, "DEFAULT"),
                Guard::new("tls_principal_from", &self.tls_principal_from, ["subject"]),
                Guard::new("tls_group_rules", &self.tls_group_rules, ""),
            ]);
        }
    }

    fn add_login_guards(&self, guards: &mut Vec<Guard>) {
        if self.listener.values().any(|it| it.protocol().has_sasl) {
            let limit_ms = self.connections_max_reauth_ms;
            guards.push(Guard::new("connections_max_reauth_ms", limit_ms, 0));
        }
        if !self.kerberos_keytab.is_empty() {
            let rules = &self.kerberos_principal_rules;
            guards.push(Guard::new("kerberos_principal_rules", rules, "DEFAULT"));
        }

        let issuers = self.issuers();
        if !issuers.is_empty() {
            guards.push(Guard::new("oauth_ca_file", &self.oauth_ca_file, ""));
        }
        for issuer in issuers {
            let (users, groups) = match issuer.name.as_str() {
                "" => ("oauth:".to_owned(), String::new()),
                name => (format!("{name}:"), format!("{name}:")),
            };
            let rules = &issuer.rules;
            guards.extend([
                Guard::new(issuer.key("oauth_principal_claim"), &rules.claim, "sub"),
                Guard::new(issuer.key("oauth_principal_prefix"), &rules.prefix, users),
                Guard::new(issuer.key("oauth_groups_claim"), &rules.groups_claim, ""),
                Guard::new(
                    issuer.key("oauth_groups_prefix"),
                    &rules.groups_prefix,
                    groups,
                ),
            ]);
        }
    }

    fn add_endpoint_guards(&self, guards: &mut Vec<Guard>) {
        if self.ops_listen.is_empty() {
            return;
        }

        let console = Guard::new("ops_console", &self.ops_console, "auto");
        guards.push(console.protects_if(!matches!(self.ops_console.as_str(), "auto" | "write")));
        guards.push(Guard::new("ops_tls", self.ops_tls, false));
        // Beside a listener with logins, the default needs a login too.
        if !self.needs_credentials() {
            guards.push(Guard::new(
                "ops_login",
                self.ops_login == OpsLogin::Required,
                false,
            ));
        }
        if !self.ops_sso_url.is_empty() {
            let idle = Guard::new("ops_sso_idle_ms", self.ops_sso_idle_ms, SSO_IDLE_MS_DEFAULT);
            guards.push(idle.protects_if(self.ops_sso_idle_ms < SSO_IDLE_MS_DEFAULT));
        }
    }

    /// The guards that have their defaults only because nothing names them.
    pub(crate) fn omitted_guards(&self) -> impl Iterator<Item = Guard> {
        let guards = self.guards().into_iter();
        guards.filter(|guard| !self.origins.contains_key(&guard.key))
    }

    /// What a directory has to remember of this configuration.
    #[must_use]
    pub fn protections(&self) -> Protections {
        let guards = self.guards().into_iter().filter(|guard| guard.protects);
        Protections {
            logins: self.needs_credentials(),
            tls: self.has_tls_listener(),
            settings: guards.map(|guard| (guard.key, guard.value)).collect(),
        }
    }

    /// The protections of an earlier startup that this configuration omits, if there are any.
    ///
    /// `listen` does not count as the decision to drop a listener with logins: the container image and
    /// many command lines set it, whether or not the node has its file.
    #[must_use]
    pub fn omissions(&self, former: &Protections) -> Option<Omissions> {
        let listener = if self.allow_anonymous || self.needs_credentials() {
            None
        } else if former.logins {
            Some("a listener that needs credentials")
        } else if former.tls && !self.has_tls_listener() && !self.listen.is_empty() {
            Some("a listener with TLS")
        } else {
            None
        };
        let with_former_value = |guard: Guard| {
            let value = former.settings.get(&guard.key)?.clone();
            Some((guard.key, value, guard.default))
        };
        let settings = self
            .omitted_guards()
            .filter_map(with_former_value)
            .collect();

        let omissions = Omissions { listener, settings };
        (omissions != Omissions::default()).then_some(omissions)
    }

    /// The pairs that a member publishes, so that other nodes can compare their protections with its own.
    pub(crate) fn published_protections(&self) -> Vec<(&'static str, String)> {
        let mut pairs = Vec::new();
        if self.needs_credentials() {
            let is_any_open = self.listeners().any(|(_, listener)| listener.is_open());
            let listeners = if is_any_open { "some" } else { ALL_LISTENERS };
            pairs.push((LOGINS, listeners.to_owned()));
        } else if !self.allow_anonymous {
            pairs.push((LOGINS, NO_LISTENER.to_owned()));
        }

        let settings = self.protections().settings;
        let keys: Vec<String> = settings.keys().map(|key| fingerprint(key)).collect();
        if !keys.is_empty() {
            pairs.push((PROTECTED_KEYS, keys.join(",")));
        }
        pairs
    }
}

#[cfg(test)]
mod tests;
