//! TLS and SASL settings, for `ClientSettings::security` and `Config::security`.

mod keys;
mod login;
mod properties;
#[cfg(feature = "tls")]
mod tls;
#[cfg(not(feature = "tls"))]
mod without_tls;

use std::sync::Arc;

#[cfg(feature = "kerberos")]
pub use highwater_gssapi::Kerberos;
#[cfg(feature = "oauth")]
pub use highwater_http::ClientCredentials;
pub use highwater_security::groups::Membership;
pub use highwater_security::{Hash, Secret, acl, quota};
#[cfg(all(feature = "tls", feature = "driver"))]
pub(crate) use highwater_tls::Session;
#[cfg(feature = "tls")]
pub use highwater_tls::{ClientTls, TlsPolicy, key_store::KeyStore, pem::Pem};
#[cfg(feature = "driver")]
pub(crate) use keys::{ADDED, known_keys, overlay, verification_warning};
pub use keys::{KEYS, SECRET_KEYS};
pub use login::Login;
#[cfg(not(feature = "tls"))]
pub use without_tls::ClientTls;
#[cfg(all(not(feature = "tls"), feature = "driver"))]
pub(crate) use without_tls::Session;

pub use crate::properties::parse_properties;

/// Returns a current token. It is called for every login, on the client's thread.
pub type TokenSource = Arc<dyn Fn() -> Result<Secret, String> + Send + Sync>;

/// A SASL mechanism with its credentials.
#[derive(Clone)]
#[non_exhaustive]
pub enum Sasl {
    #[cfg(feature = "scram")]
    Scram {
        hash: Hash,
        user: String,
        password: Secret,
    },
    Plain {
        user: String,
        password: Secret,
    },
    OauthBearer(TokenSource),
    #[cfg(feature = "kerberos")]
    Gssapi(Kerberos),
    /// OAUTHBEARER, with tokens that the client gets and renews itself.
    #[cfg(feature = "oauth")]
    ClientCredentials(Arc<ClientCredentials>),
}

impl Sasl {
    /// The name of the mechanism.
    #[must_use]
    pub fn mechanism(&self) -> &'static str {
        use highwater_security::sasl::Mechanism;
        Mechanism::name(match self {
            #[cfg(feature = "scram")]
            Sasl::Scram { hash, .. } => Mechanism::Scram(*hash),
            Sasl::Plain { .. } => Mechanism::Plain,
            Sasl::OauthBearer(_) => Mechanism::OauthBearer,
            #[cfg(feature = "oauth")]
            Sasl::ClientCredentials(_) => Mechanism::OauthBearer,
            #[cfg(feature = "kerberos")]
            Sasl::Gssapi(_) => Mechanism::Gssapi,
        })
    }

    /// Whether a login first waits for a KDC or an issuer.
    #[cfg(feature = "driver")]
    pub(crate) fn needs_another_server(&self) -> bool {
        match self {
            #[cfg(feature = "kerberos")]
            Sasl::Gssapi(_) => true,
            #[cfg(feature = "oauth")]
            Sasl::ClientCredentials(_) => true,
            _ => false,
        }
    }
}

impl std::fmt::Debug for Sasl {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.write_str(self.mechanism())
    }
}

/// The default is plaintext without a login.
#[derive(Clone, Debug, Default)]
pub struct Security {
    pub tls: Option<ClientTls>,
    pub sasl: Option<Sasl>,
}
