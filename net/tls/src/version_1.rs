//! Lets webpki validate an end-entity certificate of X.509 version 1, which it does not parse.
//!
//! Version 1 is version 3 without extensions and without the version field. So webpki gets a copy with that
//! field, and signature algorithms that check the copy's signature against the bytes that the CA signed.
//! Every decision about the path stays with webpki. Intermediates are never converted: version 1 cannot say
//! that a certificate is a CA.

use rustls::pki_types::CertificateDer;
#[cfg(feature = "server")]
use rustls::pki_types::{AlgorithmIdentifier, InvalidSignature, SignatureVerificationAlgorithm};

const SEQUENCE: u8 = 0x30;
const INTEGER: u8 = 0x02;
const VERSION_3: [u8; 5] = [0xa0, 3, INTEGER, 1, 2];

/// The contents of a DER sequence of less than 64 KiB, and what follows the sequence.
fn split_sequence(der: &[u8]) -> Option<(&[u8], &[u8])> {
    match der {
        [SEQUENCE, len @ 0..=0x7f, rest @ ..] | [SEQUENCE, 0x81, len @ 0x80..=0xff, rest @ ..] => {
            rest.split_at_checked(usize::from(*len))
        }
        [SEQUENCE, 0x82, high @ 1..=0xff, low, rest @ ..] => {
            rest.split_at_checked(u16::from_be_bytes([*high, *low]).into())
        }
        _ => None,
    }
}

fn sequence(first: &[u8], second: &[u8]) -> Option<Vec<u8>> {
    let header = match u16::try_from(first.len() + second.len())
        .ok()?
        .to_be_bytes()
    {
        [0, len @ 0..=0x7f] => vec![SEQUENCE, len],
        [0, len] => vec![SEQUENCE, 0x81, len],
        [high, low] => vec![SEQUENCE, 0x82, high, low],
    };
    Some([&header, first, second].concat())
}

/// The signed part of a certificate, and its signature.
fn split_certificate(der: &[u8]) -> Option<(&[u8], &[u8])> {
    let (contents, _) = split_sequence(der).filter(|(_, rest)| rest.is_empty())?;
    let (_, signature) = split_sequence(contents)?;
    Some(contents.split_at(contents.len() - signature.len()))
}

/// Adds the version field to a certificate of version 1, and returns any other input unchanged.
pub(crate) fn as_version_3(der: &[u8]) -> CertificateDer<'_> {
    let convert = || {
        let (signed, signature) = split_certificate(der)?;
        // Version 1 begins with the serial number.
        let (fields, _) =
            split_sequence(signed).filter(|(fields, _)| fields.starts_with(&[INTEGER]))?;
        sequence(&sequence(&VERSION_3, fields)?, signature)
    };
    convert().map_or(der.into(), CertificateDer::from)
}

/// An algorithm that verifies `original` when it is asked about `converted`, the result of
/// [`as_version_3`]. Other messages pass through.
#[cfg(feature = "server")]
#[derive(Debug)]
pub(crate) struct AsSigned<'a> {
    pub algorithm: &'a dyn SignatureVerificationAlgorithm,
    pub original: &'a [u8],
    pub converted: &'a [u8],
}

#[cfg(feature = "server")]
impl SignatureVerificationAlgorithm for AsSigned<'_> {
    fn verify_signature(
        &self,
        key: &[u8],
        message: &[u8],
        signature: &[u8],
    ) -> Result<(), InvalidSignature> {
        let message = match (
            split_certificate(self.converted),
            split_certificate(self.original),
        ) {
            (Some((converted, _)), Some((original, _))) if converted == message => original,
            _ => message,
        };
        self.algorithm.verify_signature(key, message, signature)
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        self.algorithm.public_key_alg_id()
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        self.algorithm.signature_alg_id()
    }
}
