//! Certificates and keys in PEM. No message quotes the contents, which may include a key.

use std::path::Path;

use rustls::RootCertStore;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;
use zeroize::Zeroizing;

use crate::key_store::KeyStore;
use crate::version_1::as_version_3;

pub(crate) const CONVERT: &str = "use PEM or PKCS #12, or convert DER with `openssl`";

/// PEM text, and where it comes from.
#[derive(Clone, PartialEq, Eq)]
pub struct Pem {
    origin: String,
    text: Zeroizing<String>,
}

impl std::fmt::Debug for Pem {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.write_str(&self.origin)
    }
}

impl Pem {
    /// Line breaks may be missing, as in Java properties. `origin` names the text in messages.
    #[must_use]
    pub fn new(origin: &str, text: &str) -> Pem {
        let mut lines = Zeroizing::new(String::with_capacity(2 * text.len()));
        for part in text.split("-----") {
            match part.starts_with("BEGIN ") || part.starts_with("END ") {
                true => lines.extend(["\n-----", part, "-----\n"]),
                false => lines.extend(part.split_whitespace()),
            }
        }
        Pem {
            origin: origin.to_owned(),
            text: lines,
        }
    }

    /// Reads PEM, or PKCS #12 with an empty password. [`KeyStore`] takes a password.
    ///
    /// # Errors
    /// The file cannot be read, or is larger than 4 MiB.
    pub fn read(path: impl AsRef<Path>) -> Result<Pem, String> {
        KeyStore::read(path)?.open(b"", "a PEM file here")
    }

    /// With the lines of 64 characters that AWS-LC expects.
    pub(crate) fn wrapped(&self) -> String {
        self.text
            .lines()
            .flat_map(|it| it.as_bytes().chunks(64))
            .map(|it| String::from_utf8_lossy(it) + "\n")
            .collect()
    }

    /// The text, which may include a plain key.
    #[must_use]
    pub fn expose(&self) -> &str {
        &self.text
    }

    /// # Errors
    /// There is no certificate, or an incomplete one.
    pub fn certificates(&self) -> Result<Vec<CertificateDer<'static>>, String> {
        match Result::<Vec<_>, _>::from_iter(CertificateDer::pem_slice_iter(self.text.as_bytes())) {
            Ok(found) if found.is_empty() => {
                Err(format!("{self:?} has no PEM certificate; {CONVERT}"))
            }
            found => found.map_err(|_| format!("{self:?} is truncated or corrupt")),
        }
    }

    /// This chain with its key.
    pub(crate) fn with_key(&self, key: &Pem) -> Result<CertifiedKey, String> {
        let private = PrivateKeyDer::from_pem_slice(key.text.as_bytes()).map_err(|_| match key
            .text
            .contains("ENCRYPTED")
        {
            true => format!(
                "{key:?} is encrypted; set ssl.key.password, or on a node its \
                     tls_key_password_file or peer_key_password_file"
            ),
            false => format!("{key:?} has no complete PEM private key; {CONVERT}"),
        })?;
        let chain = self.certificates()?;
        let first = vec![as_version_3(&chain[0]).into_owned()];
        CertifiedKey::from_der(first, private, &crate::provider())
            .map(|it| CertifiedKey::new(chain, it.key))
            .map_err(|error| match error {
                rustls::Error::InconsistentKeys(_) => {
                    format!("the key in {key:?} does not match the first certificate in {self:?}")
                }
                error => format!("cannot use {self:?} with {key:?}: {error}"),
            })
    }
}

/// The CAs of a file, or else those of the operating system.
///
/// # Errors
/// See [`Pem::certificates`].
pub fn authorities(file: Option<&Pem>) -> Result<Vec<CertificateDer<'static>>, String> {
    file.map_or_else(
        || Ok(rustls_native_certs::load_native_certs().certs),
        Pem::certificates,
    )
}

pub(crate) fn root_store(file: Option<&Pem>) -> Result<RootCertStore, String> {
    let mut store = RootCertStore::empty();
    match (store.add_parsable_certificates(authorities(file)?), file) {
        ((_, 1..), Some(file)) => Err(format!("{file:?} has an invalid certificate")),
        _ => Ok(store),
    }
}
