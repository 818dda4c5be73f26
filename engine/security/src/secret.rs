//! Secret bytes, and unpredictable values derived from them.

use std::fmt;

#[cfg(feature = "crypto")]
use aws_lc_rs::hmac;
use serde::{Deserialize, Serialize};
use subtle::ConstantTimeEq;
use zeroize::Zeroize;

/// Bytes that `Debug` omits, that compare in constant time, and that are zeroed when dropped.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Secret(Vec<u8>);

impl Secret {
    /// Takes the bytes over.
    pub fn new(bytes: impl Into<Vec<u8>>) -> Secret {
        Secret(bytes.into())
    }

    /// 32 bytes from the operating system. State machines use [`Nonces`] instead.
    #[must_use]
    #[cfg(feature = "crypto")]
    pub fn random() -> Secret {
        let mut bytes = vec![0; 32];
        aws_lc_rs::rand::fill(&mut bytes).expect("the library aborts instead of failing");
        Secret(bytes)
    }

    /// The bytes.
    #[must_use]
    pub fn expose(&self) -> &[u8] {
        &self.0
    }

    /// HMAC-SHA-256 of `label`.
    #[must_use]
    #[cfg(feature = "crypto")]
    pub fn derive(&self, label: &[u8]) -> Secret {
        Secret::new(hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &self.0), label).as_ref())
    }
}

impl PartialEq for Secret {
    fn eq(&self, other: &Secret) -> bool {
        self.0.ct_eq(&other.0).into()
    }
}

impl Eq for Secret {}

impl fmt::Debug for Secret {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("(secret)")
    }
}

impl Drop for Secret {
    fn drop(&mut self) {
        self.0.zeroize();
    }
}

/// A repeatable sequence that nobody can predict without its secret.
#[derive(Debug)]
#[cfg(feature = "crypto")]
pub struct Nonces {
    secret: Secret,
    count: u128,
}

#[cfg(feature = "crypto")]
impl Nonces {
    /// Sequences with different `stream` numbers are independent.
    #[must_use]
    pub fn new(secret: Secret, stream: u16) -> Nonces {
        Nonces {
            secret,
            count: u128::from(stream) << 64,
        }
    }

    /// The next 32 bytes.
    pub fn generate(&mut self) -> Secret {
        self.count += 1;
        self.secret.derive(&self.count.to_be_bytes())
    }
}
