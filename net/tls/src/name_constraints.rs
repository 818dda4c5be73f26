//! Divides the name constraints of a CA between two libraries.
//!
//! webpki compares DNS names and IP addresses, and rejects other constrained names, such as SPIFFE ids.
//! AWS-LC also compares URIs, email addresses and subjects. Each type of name is constrained independently
//! (RFC 5280, 4.2.1.10), so a path satisfies the constraints if it satisfies both parts.
//!
//! Constraints that cannot be divided stay with webpki as they are.

use rustls::pki_types::TrustAnchor;

use crate::der::{self, Element, SEQUENCE};

const OCTET_STRING: u8 = 0x04;
const EXTENSIONS: u8 = 0xa3;
const DNS_NAME: u8 = 0x82;
const IP_ADDRESS: u8 = 0x87;
/// The object identifier 2.5.29.30.
const NAME_CONSTRAINTS: [u8; 5] = [0x06, 3, 0x55, 0x1d, 0x1e];

/// The part for AWS-LC, as the value of an extension.
#[derive(Debug)]
pub(crate) struct Delegated(pub Vec<u8>);

/// Returns the permitted and excluded subtrees that webpki keeps, and the others. `None` if it keeps all.
fn divide(constraints: &[u8]) -> Option<(Vec<u8>, Delegated)> {
    let mut kept = Vec::new();
    let mut delegated = Vec::new();

    for list in der::split(constraints)? {
        let (known, others): (Vec<_>, Vec<_>) = der::split(list.contents)?
            .into_iter()
            .partition(|subtree| matches!(subtree.contents, [DNS_NAME | IP_ADDRESS, ..]));
        for (part, subtrees) in [(&mut kept, known), (&mut delegated, others)] {
            // X.509 allows no empty list.
            if !subtrees.is_empty() {
                let encoded = Vec::from_iter(subtrees.iter().map(|it| it.encoded));
                part.extend(der::encode(list.tag, &encoded.concat())?);
            }
        }
    }

    if delegated.is_empty() {
        return None;
    }
    Some((kept, Delegated(der::encode(SEQUENCE, &delegated)?)))
}

/// Takes the part for AWS-LC out of a trusted CA.
pub(crate) fn take_from_anchor(anchor: &mut TrustAnchor<'_>) -> Option<Delegated> {
    let (kept, delegated) = divide(anchor.name_constraints.as_ref()?)?;
    anchor.name_constraints = Some(kept.into());
    Some(delegated)
}

/// Returns a copy of an intermediate CA without the part for AWS-LC, and that part.
pub(crate) fn take_from_certificate(certificate: &[u8]) -> Option<(Vec<u8>, Delegated)> {
    let mut taken = None;
    let in_value = |value: &[u8]| {
        let (kept, delegated) = divide(der::in_sequence(value)?)?;
        taken = Some(delegated);
        der::encode(SEQUENCE, &kept)
    };
    let in_extension = |fields: &[u8]| der::replace(fields, |it| it.tag == OCTET_STRING, in_value);
    let in_extensions = |list: &[u8]| {
        let is_wanted = |extension: &Element<'_>| extension.contents.starts_with(&NAME_CONSTRAINTS);
        der::encode(
            SEQUENCE,
            &der::replace(der::in_sequence(list)?, is_wanted, in_extension)?,
        )
    };

    let copy = der::replace_fields(certificate, |fields| {
        der::replace(fields, |it| it.tag == EXTENSIONS, in_extensions)
    });
    copy.zip(taken)
}
