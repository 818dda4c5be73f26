//! What the broker reads from a certificate.

use x509_parser::asn1_rs::{Tag, ToDer};
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::GeneralName;
use x509_parser::public_key::PublicKey;
use x509_parser::x509::{AttributeTypeAndValue, X509Name, X509Version};

const RSA_BITS_MIN: usize = 2048;

/// The attribute types that have names in RFC 2253.
const KEYWORDS: [(&str, &str); 9] = [
    ("2.5.4.3", "CN"),
    ("2.5.4.6", "C"),
    ("2.5.4.7", "L"),
    ("2.5.4.8", "ST"),
    ("2.5.4.9", "STREET"),
    ("2.5.4.10", "O"),
    ("2.5.4.11", "OU"),
    ("0.9.2342.19200300.100.1.1", "UID"),
    ("0.9.2342.19200300.100.1.25", "DC"),
];

/// See the module.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Certificate {
    /// As Java's `X500Principal` prints it.
    pub subject: String,
    /// Each attribute of the subject, and the alternative names after `URI:`, `DNS:` or `email:`.
    pub names: Vec<String>,
    pub(crate) issuer: String,
    /// Whether it counts as a CA in a trust file.
    pub(crate) may_sign: bool,
    pub(crate) has_weak_key: bool,
    /// Whether `names` may lack an alternative name.
    pub(crate) has_malformed_name: bool,
    /// Seconds since 1970.
    pub validity: std::ops::RangeInclusive<i64>,
    /// The cluster and the node, if the subject has `O=CLUSTER` and `CN=node-ID`.
    pub node: Option<(String, i32)>,
}

fn text_of(attribute: &AttributeTypeAndValue<'_>) -> Option<String> {
    let bytes = attribute.attr_value().data;
    match attribute.attr_value().tag() {
        Tag::T61String => Some(bytes.iter().copied().map(char::from).collect()),
        Tag::BmpString if bytes.len().is_multiple_of(2) => {
            char::decode_utf16(bytes.as_chunks().0.iter().map(|it| u16::from_be_bytes(*it)))
                .collect::<Result<_, _>>()
                .ok()
        }
        _ => attribute.as_str().ok().map(String::from),
    }
}

fn escape(text: &str) -> String {
    let blank = [' ', '\r'];
    let inner =
        text.len() - text.trim_start_matches(blank).len()..text.trim_end_matches(blank).len();
    let mut escaped = String::new();
    for (at, character) in text.char_indices() {
        match character {
            '\0' => escaped.push_str("\\00"),
            _ if ",=+<>#;\"\\".contains(character) || !inner.contains(&at) => {
                escaped.extend(['\\', character])
            }
            _ => escaped.push(character),
        }
    }
    escaped
}

fn print(attribute: &AttributeTypeAndValue<'_>) -> Option<String> {
    let id = attribute.attr_type().to_id_string();
    let keyword = KEYWORDS.iter().find(|it| it.0 == id).map(|it| it.1);
    if let Some((keyword, text)) = keyword.zip(text_of(attribute)) {
        return Some(format!("{keyword}={}", escape(&text)));
    }
    let hex = hex::encode(attribute.attr_value().to_der_vec().ok()?);
    Some(format!("{}=#{hex}", keyword.unwrap_or(&id)))
}

pub(crate) fn print_name(name: &X509Name<'_>) -> Option<String> {
    let parts = name
        .iter()
        .map(|part| Some(Option::<Vec<_>>::from_iter(part.iter().map(print))?.join("+")));
    let mut parts = Option::<Vec<_>>::from_iter(parts)?;
    parts.reverse();
    Some(parts.join(","))
}

fn alternative_names(certificate: &X509Certificate<'_>) -> Vec<String> {
    let extension = certificate.subject_alternative_name().ok().flatten();
    extension
        .iter()
        .flat_map(|it| &it.value.general_names)
        .filter_map(|name| match name {
            GeneralName::URI(it) => Some(format!("URI:{it}")),
            GeneralName::DNSName(it) => Some(format!("DNS:{it}")),
            GeneralName::RFC822Name(it) => Some(format!("email:{it}")),
            _ => None,
        })
        .collect()
}

fn has_malformed_name(certificate: &X509Certificate<'_>) -> bool {
    let Ok(extension) = certificate.subject_alternative_name() else {
        return true;
    };
    let mut names = extension.iter().flat_map(|it| &it.value.general_names);
    names.any(|name| matches!(name, GeneralName::Invalid(..)))
}

/// Old roots have no basic constraints: they have version 1, or only a key usage.
fn may_sign(certificate: &X509Certificate<'_>) -> bool {
    match (certificate.basic_constraints(), certificate.key_usage()) {
        (Ok(Some(constraints)), _) => constraints.value.ca,
        (Ok(None), Ok(Some(usage))) => usage.value.key_cert_sign(),
        _ => {
            certificate.version() == X509Version::V1
                && certificate.subject() == certificate.issuer()
        }
    }
}

impl Certificate {
    /// `None` unless the bytes are a certificate in DER.
    #[must_use]
    pub fn parse(der: &[u8]) -> Option<Certificate> {
        let (_, parsed) = x509_parser::parse_x509_certificate(der).ok()?;
        let (name, validity) = (parsed.subject(), parsed.validity());
        let id = name
            .iter_common_name()
            .next()
            .and_then(|it| text_of(it)?.strip_prefix("node-")?.parse().ok());
        let node = name.iter_organization().next().and_then(text_of).zip(id);
        Some(Certificate {
            subject: print_name(name)?,
            names: name
                .iter_attributes()
                .filter_map(print)
                .chain(alternative_names(&parsed))
                .collect(),
            issuer: print_name(parsed.issuer())?,
            may_sign: may_sign(&parsed),
            has_weak_key: match parsed.public_key().parsed() {
                Ok(PublicKey::RSA(key)) => 8 * key.modulus.len() < RSA_BITS_MIN,
                other => matches!(other, Ok(PublicKey::DSA(_))),
            },
            has_malformed_name: has_malformed_name(&parsed),
            validity: validity.not_before.timestamp()..=validity.not_after.timestamp(),
            node,
        })
    }
}
