//! Certificates and keys in PEM. No message quotes the contents, which may include a key.

use std::fs::File;
use std::io::Read;
use std::path::Path;

use rustls::RootCertStore;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;
use zeroize::Zeroizing;

use crate::version_1::as_version_3;

const FILE_BYTES_MAX: u64 = 4 << 20;
const CONVERT: &str = "convert DER, PKCS #12 or JKS with `openssl` or `keytool -list -rfc`";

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

    /// # Errors
    /// The file cannot be read, or is larger than 4 MiB.
    pub fn read(path: impl AsRef<Path>) -> Result<Pem, String> {
        let (origin, mut bytes) = (
            path.as_ref().display().to_string(),
            Zeroizing::new(Vec::with_capacity(8192)),
        );
        match File::open(path)
            .and_then(|file| file.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes))
        {
            Ok(count) if count as u64 > FILE_BYTES_MAX => {
                Err(format!("{origin} is larger than 4 MiB"))
            }
            Ok(_) => Ok(Pem::new(&origin, &String::from_utf8_lossy(&bytes))),
            Err(error) => Err(format!("cannot read {origin}: {error}")),
        }
    }

    /// # Errors
    /// There is no certificate, or an incomplete one.
    pub fn certificates(&self) -> Result<Vec<CertificateDer<'static>>, String> {
        match Result::<Vec<_>, _>::from_iter(CertificateDer::pem_slice_iter(self.text.as_bytes())) {
            Ok(found) if found.is_empty() => Err(format!(
                "{self:?} has no PEM certificate in UTF-8; {CONVERT}"
            )),
            found => found.map_err(|_| format!("{self:?} is truncated or corrupt")),
        }
    }

    /// This chain with its key.
    pub(crate) fn with_key(&self, key: &Pem) -> Result<CertifiedKey, String> {
        let private = PrivateKeyDer::from_pem_slice(key.text.as_bytes()).map_err(|_| match key
            .text
            .contains("ENCRYPTED")
        {
            true => format!("{key:?} is encrypted; decrypt it with `openssl pkey`"),
            false => format!("{key:?} has no complete PEM private key in UTF-8; {CONVERT}"),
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
