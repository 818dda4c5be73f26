//! The TLS types of a build without the feature `tls`. They have no values, so the driver needs no
//! conditional code, and [`Security`](super::Security) has the same fields in every build.

use std::convert::Infallible;

/// TLS settings, which need the feature `tls`.
#[derive(Clone, Debug)]
pub struct ClientTls(Infallible);

#[cfg(feature = "driver")]
impl ClientTls {
    pub(crate) fn connect(&self, _host: &str) -> Result<Session, String> {
        match self.0 {}
    }
}

#[cfg(feature = "driver")]
pub(crate) struct Session {
    pub output: Vec<u8>,
    never: Infallible,
}

#[cfg(feature = "driver")]
impl Session {
    pub fn is_handshaking(&self) -> bool {
        match self.never {}
    }

    pub fn receive(&mut self, _: &mut [u8], _: &mut dyn FnMut(&[u8])) -> Result<(), String> {
        match self.never {}
    }

    pub fn queue(&mut self, _plaintext: &[u8]) -> Result<(), String> {
        match self.never {}
    }
}
