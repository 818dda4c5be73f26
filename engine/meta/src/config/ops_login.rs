//! The key `ops_login`, and the settings that make its default ask for a login.

use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::Value;

use crate::config::NodeConfig;

/// Whether the metrics and the JSON view on `ops_listen` need a login.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OpsLogin {
    /// They do if any node asks for credentials, or the cluster has an authorization mode.
    Auto,
    /// `true`.
    Required,
    /// `false`. ACLs still apply, and the console keeps its login.
    Waived,
}

impl Serialize for OpsLogin {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            OpsLogin::Auto => serializer.serialize_str("auto"),
            OpsLogin::Required => serializer.serialize_bool(true),
            OpsLogin::Waived => serializer.serialize_bool(false),
        }
    }
}

impl<'de> Deserialize<'de> for OpsLogin {
    /// A file has booleans, and variables and flags have text.
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<OpsLogin, D::Error> {
        let text = match Value::deserialize(deserializer)? {
            Value::String(text) => text,
            other => other.to_string(),
        };
        match text.trim() {
            "auto" => Ok(OpsLogin::Auto),
            "true" => Ok(OpsLogin::Required),
            "false" => Ok(OpsLogin::Waived),
            other => Err(D::Error::unknown_variant(other, &["auto", "true", "false"])),
        }
    }
}

impl NodeConfig {
    /// Whether a listener or the endpoint of this node is configured to authenticate its clients.
    #[must_use]
    pub fn has_logins(&self) -> bool {
        self.ops_login == OpsLogin::Required
            || !self.ops_sso_client_id.is_empty()
            || self.needs_credentials()
    }

    /// Whether this node's own settings close its endpoint. Those of the cluster may close it too.
    #[must_use]
    pub fn closes_endpoint(&self) -> bool {
        self.ops_login != OpsLogin::Waived
            && (self.has_logins() || self.authorization_mode != "off")
    }
}
