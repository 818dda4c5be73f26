//! Decides about the certificate of a server as rustls does, but also accepts one that is marked as a CA if
//! it is in the trust file itself. `openssl req -x509` makes such certificates. Name constraints that
//! rustls cannot evaluate go through `path`.

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, DigitallySignedStruct, Error, RootCertStore, SignatureScheme};

use crate::path::{Anchors, Rejection};
use crate::pem::{Pem, root_store};
use crate::rejection::as_tls_error;

#[derive(Debug)]
pub(crate) struct ServerVerifier {
    /// Empty without a trust file.
    trusted: Vec<CertificateDer<'static>>,
    authorities: RootCertStore,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ServerVerifier {
    pub fn new(file: Option<&Pem>) -> Result<ServerVerifier, String> {
        Ok(ServerVerifier {
            trusted: file.map_or(Ok(Vec::new()), Pem::certificates)?,
            authorities: root_store(file)?,
            algorithms: crate::provider().signature_verification_algorithms,
        })
    }
}

impl ServerCertVerifier for ServerVerifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let parsed = ParsedCertificate::try_from(certificate)?;
        let algorithms = self.algorithms.all;
        match verify_server_cert_signed_by_trust_anchor(
            &parsed,
            &self.authorities,
            intermediates,
            now,
            algorithms,
        ) {
            // webpki checks the dates before it reports this.
            Err(Error::InvalidCertificate(CertificateError::Other(error)))
                if error.0.downcast_ref() == Some(&webpki::Error::CaUsedAsEndEntity)
                    && self.trusted.contains(certificate) => {}
            Err(error) => {
                let anchors = Anchors::new(
                    self.authorities.roots.clone(),
                    webpki::KeyUsage::server_auth(),
                );
                anchors
                    .verify(certificate, intermediates, now, &|_, _| Ok(()))
                    .map_err(|rejection| match rejection {
                        Rejection::Forbidden(why) => as_tls_error(format!("its certificate {why}")),
                        // The error of rustls selects the alert for the server.
                        Rejection::Invalid(_) => error,
                    })?;
            }
            Ok(()) => {}
        }
        verify_server_name(&parsed, name)?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, certificate, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
