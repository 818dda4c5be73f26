//! Files with certificates and keys: PEM, with or without an encrypted key, and PKCS #12.

use std::ffi::CStr;
use std::fs::File;
use std::io::Read;
use std::path::Path;
use std::sync::Arc;

use highwater_base::text::{self, NotText};
use zeroize::Zeroizing;

use crate::aws_lc;
use crate::pem::{CONVERT, Pem};

const FILE_BYTES_MAX: u64 = 4 << 20;
/// JKS and JCEKS.
const JAVA_MAGIC: [[u8; 4]; 2] = [[0xfe, 0xed, 0xfe, 0xed], [0xce; 4]];

/// The bytes of a file, which are cheap to compare before they are decrypted.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct KeyStore {
    origin: String,
    pub(crate) bytes: Arc<Zeroizing<Vec<u8>>>,
}

impl std::fmt::Debug for KeyStore {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.write_str(&self.origin)
    }
}

/// A sequence that begins with the version 3. Certificates and keys in DER do not.
fn is_pkcs12(bytes: &[u8]) -> bool {
    let [0x30, length, rest @ ..] = bytes else {
        return false;
    };
    rest.get(usize::from(length.saturating_sub(0x80))..)
        .is_some_and(|it| it.starts_with(&[2, 1, 3]))
}

impl KeyStore {
    /// `origin` names the bytes in messages.
    #[must_use]
    pub fn new(origin: &str, bytes: &[u8]) -> KeyStore {
        KeyStore {
            origin: origin.into(),
            bytes: Arc::new(bytes.to_vec().into()),
        }
    }

    /// # Errors
    /// The file cannot be read, or is larger than 4 MiB.
    pub fn read(path: impl AsRef<Path>) -> Result<KeyStore, String> {
        let origin = path.as_ref().display().to_string();
        let mut bytes = Zeroizing::new(Vec::with_capacity(8192));
        match File::open(path)
            .and_then(|file| file.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes))
        {
            Ok(count) if count as u64 > FILE_BYTES_MAX => {
                Err(format!("{origin} is larger than 4 MiB"))
            }
            Ok(_) => Ok(KeyStore {
                origin,
                bytes: bytes.into(),
            }),
            Err(error) => Err(format!("cannot read {origin}: {error}")),
        }
    }

    /// The file as text, which is erased after use like its bytes.
    pub(crate) fn text(&self) -> Result<Zeroizing<String>, NotText> {
        text::decode(&self.bytes).map(|it| Zeroizing::new(it.into_owned()))
    }

    /// `setting` is where the password comes from, for messages.
    ///
    /// # Errors
    /// The password is wrong, or the file is corrupt or has another format.
    pub fn open(&self, password: &[u8], setting: &str) -> Result<Pem, String> {
        if JAVA_MAGIC.iter().any(|it| self.bytes.starts_with(it)) {
            let path = self.origin.replace('\'', r"'\''");
            return Err(format!(
                "{self:?} is a Java key store; convert it with `keytool -importkeystore \
                 -srckeystore '{path}' -destkeystore '{path}.p12' -deststoretype PKCS12`"
            ));
        }
        let terminated = Zeroizing::new([password, b"\0"].concat());
        let password = CStr::from_bytes_with_nul(&terminated)
            .map_err(|_| format!("{setting} is not text in UTF-8"))?;
        let explain = |cause: String| {
            let remedy = match &cause[..] {
                "MULTIPLE_PRIVATE_KEYS_IN_PKCS12" => {
                    "copy one key to a new store with `keytool -importkeystore -srcalias`"
                }
                "BAD_PKCS12_DATA" => "it is truncated or corrupt, so copy it again",
                "UNKNOWN_HASH" => "export it with a MAC of SHA-256 instead of PBMAC1",
                _ if password.is_empty() => &format!("set {setting}"),
                _ => &format!("check {setting}, and that `openssl` can read the file"),
            };
            // AWS-LC has no name for a wrong MAC.
            let cause = match &cause[..] {
                "" | "unknown error" => "a wrong password, or corruption",
                named => named,
            };
            format!("cannot decrypt {self:?} ({cause}); {remedy}")
        };
        if is_pkcs12(&self.bytes) {
            let text = match aws_lc::pkcs12(&self.bytes, password) {
                // Such a store is as well protected as a PEM file. Java reads it with any password too.
                Err(cause) if cause == "MISSING_MAC" => aws_lc::with_mac(&self.bytes, password)
                    .and_then(|store| aws_lc::pkcs12(&store, password)),
                result => result,
            };
            return Ok(Pem::new(&self.origin, &text.map_err(explain)?));
        }
        let text = self
            .text()
            .map_err(|why| format!("{self:?} is not PEM: {why}, or {CONVERT}"))?;
        let pem = Pem::new(&self.origin, &text);
        let encrypted = match text.as_str() {
            // A file with an encrypted key can serve as a trust file without its password.
            _ if password.is_empty() => return Ok(pem),
            text if text.contains("DEK-Info") => text,
            text if text.contains("ENCRYPTED PRIVATE KEY") => &pem.wrapped(),
            _ => return Ok(pem),
        };
        let mut plain = aws_lc::key(encrypted, password).map_err(explain)?;
        plain.extend(
            text.split_inclusive("-----END CERTIFICATE-----")
                .filter_map(|it| it.get(it.find("-----BEGIN CERTIFICATE")?..)),
        );
        Ok(Pem::new(&self.origin, &plain))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "-----BEGIN CERTIFICATE-----\r\nAQID\r\n-----END CERTIFICATE-----\r\n";

    #[test]
    fn pem_is_read_after_any_byte_order_mark() {
        let marked = format!("\u{feff}{TEXT}");
        let utf16: Vec<u8> = marked.encode_utf16().flat_map(u16::to_le_bytes).collect();
        for bytes in [marked.as_bytes(), &utf16] {
            let pem = KeyStore::new("ca.pem", bytes).open(b"", "").expect("PEM");
            assert_eq!(pem.certificates(), Ok(vec![vec![1, 2, 3].into()]));
        }
    }

    #[test]
    fn pem_in_another_encoding_is_rejected_with_its_line() {
        let bytes = [TEXT.as_bytes(), b"# M\xfcller"].concat();
        let error = KeyStore::new("ca.pem", &bytes)
            .open(b"", "")
            .expect_err("Latin-1");
        assert!(error.starts_with("ca.pem is not PEM: line 4 "), "{error}");
    }
}
