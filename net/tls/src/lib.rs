//! TLS with rustls and aws-lc-rs. A [`Session`] does no I/O: the reactor and the client bring the sockets.

#![deny(unsafe_code)]

#[allow(unsafe_code)]
mod aws_lc;
#[cfg(feature = "server")]
pub mod certificate;
mod client;
#[cfg(feature = "server")]
mod client_verifier;
mod der;
pub mod key_store;
#[cfg(feature = "server")]
pub mod keys;
mod name_constraints;
mod path;
pub mod pem;
mod policy;
mod rejection;
#[cfg(feature = "server")]
pub mod revocation;
mod server_verifier;
mod session;
#[cfg(all(test, feature = "server"))]
mod tests;
#[cfg(feature = "server")]
pub mod trust;
mod version_1;

use std::sync::Arc;

use highwater_base::mutants::mutant;

pub use client::ClientTls;
pub use policy::TlsPolicy;
pub use session::{ENCRYPTED_BYTES_MAX, KeyWear, PLAINTEXT_BYTES_MAX, Session};

/// The cryptography for every use of rustls. AES-128 comes first, because it is the fastest.
#[must_use]
pub fn provider() -> Arc<rustls::crypto::CryptoProvider> {
    let mut provider = rustls::crypto::aws_lc_rs::default_provider();
    provider.cipher_suites.sort_by_key(|it| {
        !it.suite()
            .as_str()
            .is_some_and(|name| name.contains("AES_128"))
    });
    Arc::new(provider)
}
