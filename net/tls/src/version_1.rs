//! Lets webpki validate an end-entity certificate of X.509 version 1, which it does not parse.
//!
//! Version 1 is version 3 without extensions and without the version field, so webpki gets a copy with that
//! field. Intermediates are never converted: version 1 cannot say that a certificate is a CA.

use rustls::pki_types::CertificateDer;

use crate::der::{self, INTEGER};

const VERSION_3: [u8; 5] = [0xa0, 3, INTEGER, 1, 2];

/// Adds the version field to a certificate of version 1, and returns any other input unchanged.
pub(crate) fn as_version_3(certificate: &[u8]) -> CertificateDer<'_> {
    let converted = der::replace_fields(certificate, |fields| {
        // Version 1 begins with the serial number.
        fields
            .starts_with(&[INTEGER])
            .then(|| [&VERSION_3, fields].concat())
    });
    converted.map_or(certificate.into(), CertificateDer::from)
}
