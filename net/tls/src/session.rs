//! One TLS connection, over the unbuffered API of rustls.

use rustls::client::UnbufferedClientConnection;
use rustls::pki_types::CertificateDer;
use rustls::unbuffered::{ConnectionState, EncodeError};
use rustls::{CertificateError, CommonState, Error, InvalidMessage, SupportedCipherSuite};

use crate::rejection::cause_and_remedy;

/// What one call of [`Session::encrypt`] takes.
pub const PLAINTEXT_BYTES_MAX: usize = 64 * 1024;
/// What it needs for that. The difference is enough for less plaintext too.
pub const ENCRYPTED_BYTES_MAX: usize = PLAINTEXT_BYTES_MAX + 512;
/// Received bytes that do not form a whole record or handshake message yet.
const INCOMPLETE_BYTES_MAX: usize = 64 * 1024;
/// The plaintext of one TLS record.
const RECORD_BYTES_MAX: usize = 16 * 1024;

/// How close a session is to the most records that its key may encrypt. With TLS 1.2 and AES-GCM that is
/// 2^24, and then rustls ends the session. TLS 1.3 replaces its keys instead.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyWear {
    Low,
    /// At most a sixteenth is left.
    High,
    /// At most a thirty-second is left.
    Critical,
}

pub(crate) enum Side {
    Client(UnbufferedClientConnection),
    #[cfg(feature = "server")]
    Server(rustls::server::UnbufferedServerConnection),
}

/// What to do when nothing is left to read.
enum Write<'a> {
    Nothing,
    Data(&'a [u8], &'a mut [u8]),
    Close(&'a mut [u8]),
}

/// Finds the ends of records in the received stream. rustls validates them.
#[derive(Default)]
struct Framing {
    header: [u8; 5],
    /// The bytes of the current record that have passed.
    passed: usize,
}

impl Framing {
    /// Passes the bytes that belong to the current record, and returns their number.
    fn pass(&mut self, bytes: &[u8]) -> usize {
        for (slot, byte) in self.header.iter_mut().skip(self.passed).zip(bytes) {
            *slot = *byte;
        }
        // The length is stale only if the bytes end within the header, and then all of them pass.
        let end =
            self.header.len() + usize::from(u16::from_be_bytes([self.header[3], self.header[4]]));
        let count = bytes.len().min(end - self.passed);
        self.passed = (self.passed + count) % end;
        count
    }
}

/// See the module. Every call fails after the first error.
pub struct Session {
    side: Box<Side>,
    incomplete: Vec<u8>,
    framing: Framing,
    /// Handshake messages and alerts. The caller sends them before anything that it encrypts later.
    pub output: Vec<u8>,
    /// The other end has sent its closing notice. It may keep the socket open until it gets ours.
    pub is_closed_by_peer: bool,
    has_failed: bool,
    records_sent: u64,
    /// Which trust of its port has last accepted [`Session::peer_chain`].
    #[cfg(feature = "server")]
    pub approval: crate::trust::Approval,
}

impl std::fmt::Debug for Session {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.write_str("Session")
    }
}

fn explain(error: &Error) -> String {
    match error {
        Error::InvalidCertificate(
            CertificateError::UnknownIssuer | CertificateError::BadSignature,
        ) => "its certificate is not signed by a trusted CA".into(),
        Error::InvalidCertificate(CertificateError::Other(error)) => match error.0.downcast_ref() {
            Some(error) => format!("its certificate {}", cause_and_remedy(error)),
            None => error.to_string(),
        },
        Error::PeerIncompatible(why) => {
            format!("the two ends allow no common TLS version or cipher suite ({why:?})")
        }
        Error::NoCertificatesPresented => "it presented no certificate".into(),
        Error::InvalidMessage(InvalidMessage::InvalidContentType) => {
            "it does not use TLS; check security.protocol, or peer_tls between nodes".into()
        }
        Error::AlertReceived(alert) => format!("the other end rejected the session: {alert:?}"),
        other => other.to_string(),
    }
}

/// Acts on one state. `Some` ends the call, with the number of bytes that were encrypted.
fn act<Data>(
    state: Result<ConnectionState<'_, '_, Data>, Error>,
    (output, is_closed_by_peer): (&mut Vec<u8>, &mut bool),
    sink: &mut dyn FnMut(&[u8]),
    write: &mut Write<'_>,
) -> Result<Option<usize>, String> {
    match state.map_err(|error| explain(&error))? {
        ConnectionState::ReadTraffic(mut traffic) => {
            while let Some(record) = traffic.next_record() {
                sink(record.map_err(|error| explain(&error))?.payload);
            }
        }
        ConnectionState::EncodeTlsData(mut data) => {
            if let Err(EncodeError::InsufficientSize(size)) = data.encode(&mut []) {
                let at = output.len();
                output.resize(at + size.required_size, 0);
                data.encode(&mut output[at..])
                    .map_err(|error| error.to_string())?;
            }
        }
        ConnectionState::TransmitTlsData(data) => data.done(),
        ConnectionState::PeerClosed => *is_closed_by_peer = true,
        _ if matches!(write, Write::Nothing) => return Ok(Some(0)),
        ConnectionState::WriteTraffic(mut traffic) => {
            let written = match write {
                Write::Nothing => Ok(0),
                Write::Data(plaintext, into) => traffic.encrypt(plaintext, into),
                Write::Close(into) => traffic.queue_close_notify(into),
            };
            return written.map(Some).map_err(|error| error.to_string());
        }
        _ => return Err("the TLS session is not open".into()),
    }
    Ok(None)
}

impl Session {
    pub(crate) fn new(side: Side) -> Session {
        Session {
            side: Box::new(side),
            incomplete: Vec::new(),
            framing: Framing::default(),
            output: Vec::new(),
            is_closed_by_peer: false,
            has_failed: false,
            records_sent: 0,
            #[cfg(feature = "server")]
            approval: crate::trust::Approval::default(),
        }
    }

    fn common(&self) -> &CommonState {
        match &*self.side {
            Side::Client(it) => it,
            #[cfg(feature = "server")]
            Side::Server(it) => it,
        }
    }

    /// Whether the other end is still unverified.
    #[must_use]
    pub fn is_handshaking(&self) -> bool {
        self.common().is_handshaking()
    }

    /// The verified certificate of the other end, in DER.
    #[must_use]
    pub fn peer_certificate(&self) -> Option<&[u8]> {
        Some(
            self.common()
                .peer_certificates()
                .filter(|_| !self.is_handshaking())?
                .first()?,
        )
    }

    /// The certificates that the other end has sent, its own first.
    #[must_use]
    pub fn peer_chain(&self) -> &[CertificateDer<'static>] {
        self.common().peer_certificates().unwrap_or_default()
    }

    /// Tells the caller when to close the connection, so that it does not end within a message.
    #[must_use]
    pub fn key_wear(&self) -> KeyWear {
        let Some(SupportedCipherSuite::Tls12(suite)) = self.common().negotiated_cipher_suite()
        else {
            return KeyWear::Low;
        };
        let limit = suite.common.confidentiality_limit;
        match limit.saturating_sub(self.records_sent) {
            left if left <= limit / 32 => KeyWear::Critical,
            left if left <= limit / 16 => KeyWear::High,
            _ => KeyWear::Low,
        }
    }

    fn step(
        &mut self,
        bytes: &mut [u8],
        sink: &mut dyn FnMut(&[u8]),
        write: &mut Write<'_>,
    ) -> (usize, Result<Option<usize>, String>) {
        match &mut *self.side {
            Side::Client(it) => {
                let status = it.process_tls_records(bytes);
                (
                    status.discard,
                    act(
                        status.state,
                        (&mut self.output, &mut self.is_closed_by_peer),
                        sink,
                        write,
                    ),
                )
            }
            #[cfg(feature = "server")]
            Side::Server(it) => {
                let status = it.process_tls_records(bytes);
                (
                    status.discard,
                    act(
                        status.state,
                        (&mut self.output, &mut self.is_closed_by_peer),
                        sink,
                        write,
                    ),
                )
            }
        }
    }

    /// Returns how many bytes it consumed, and how many it encrypted.
    fn run(
        &mut self,
        bytes: &mut [u8],
        sink: &mut dyn FnMut(&[u8]),
        mut write: Write<'_>,
    ) -> Result<(usize, usize), String> {
        let mut consumed = 0;
        while !self.has_failed {
            let (discard, result) = self.step(&mut bytes[consumed..], sink, &mut write);
            consumed += discard;
            match result {
                Ok(None) => {}
                Ok(Some(written)) => return Ok((consumed, written)),
                Err(error) => {
                    self.has_failed = true;
                    // This collects the alert that tells the other end why.
                    while self.common().wants_write()
                        && self
                            .step(&mut bytes[consumed..], &mut |_| {}, &mut Write::Nothing)
                            .1
                            == Ok(None)
                    {}
                    return Err(error);
                }
            }
        }
        Err("the TLS session has failed".into())
    }

    /// Decrypts bytes from the network, which it overwrites, and passes the plaintext to `sink`.
    ///
    /// # Errors
    /// Why the connection has to end, after [`Session::output`] is sent.
    pub fn receive(&mut self, bytes: &mut [u8], sink: &mut dyn FnMut(&[u8])) -> Result<(), String> {
        let mut done = self.receive_record(bytes, sink)?;
        while done < bytes.len() {
            done += self.receive_record(&mut bytes[done..], sink)?;
        }
        Ok(())
    }

    /// The same up to the end of one record; returns how many bytes that took. Only a record that arrives
    /// in parts is copied before it is decrypted.
    ///
    /// # Errors
    /// As [`Session::receive`].
    pub fn receive_record(
        &mut self,
        bytes: &mut [u8],
        sink: &mut dyn FnMut(&[u8]),
    ) -> Result<usize, String> {
        let count = self.framing.pass(bytes);
        let mut joined = std::mem::take(&mut self.incomplete);
        if joined.is_empty() {
            let (consumed, _) = self.run(&mut bytes[..count], sink, Write::Nothing)?;
            joined.extend_from_slice(&bytes[consumed..count]);
        } else {
            joined.extend_from_slice(&bytes[..count]);
            let (consumed, _) = self.run(&mut joined, sink, Write::Nothing)?;
            joined.drain(..consumed);
        }
        if joined.len() > INCOMPLETE_BYTES_MAX {
            self.has_failed = true;
            return Err(format!(
                "a TLS message is larger than {INCOMPLETE_BYTES_MAX} bytes"
            ));
        }
        if !joined.is_empty() {
            self.incomplete = joined;
        }
        Ok(count)
    }

    fn write(&mut self, write: Write<'_>) -> Result<usize, String> {
        // rustls may refer to these bytes, though it can consume none of them.
        let mut incomplete = std::mem::take(&mut self.incomplete);
        let (consumed, written) = self.run(&mut incomplete, &mut |_| {}, write)?;
        incomplete.drain(..consumed);
        self.incomplete = incomplete;
        Ok(written)
    }

    /// Encrypts up to [`PLAINTEXT_BYTES_MAX`] bytes, and returns the length of the result.
    ///
    /// # Errors
    /// The session is not open.
    pub fn encrypt(&mut self, plaintext: &[u8], into: &mut [u8]) -> Result<usize, String> {
        self.records_sent += plaintext.len().div_ceil(RECORD_BYTES_MAX) as u64;
        self.write(Write::Data(plaintext, into))
    }

    /// Appends any amount of encrypted bytes to [`Session::output`].
    ///
    /// # Errors
    /// The session is not open.
    pub fn queue(&mut self, plaintext: &[u8]) -> Result<(), String> {
        let mut output = std::mem::take(&mut self.output);
        for chunk in plaintext.chunks(PLAINTEXT_BYTES_MAX) {
            let at = output.len();
            output.resize(
                at + chunk.len() + ENCRYPTED_BYTES_MAX - PLAINTEXT_BYTES_MAX,
                0,
            );
            let written = self.encrypt(chunk, &mut output[at..])?;
            output.truncate(at + written);
            output.splice(at..at, self.output.drain(..));
        }
        self.output = output;
        Ok(())
    }

    /// Appends the notice of an orderly end to [`Session::output`], unless the session has failed.
    pub fn close(&mut self) {
        let mut notice = [0; 256];
        let written = self.write(Write::Close(&mut notice)).unwrap_or(0);
        self.output.extend_from_slice(&notice[..written]);
        self.has_failed = true;
    }
}
