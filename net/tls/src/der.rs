//! Splits and joins DER elements of less than 64 KiB, which is also the limit of webpki.

pub(crate) const INTEGER: u8 = 0x02;
pub(crate) const SEQUENCE: u8 = 0x30;

/// A tag, a length and a value.
#[derive(Clone, Copy)]
pub(crate) struct Element<'a> {
    pub tag: u8,
    pub contents: &'a [u8],
    /// The contents with their tag and length.
    pub encoded: &'a [u8],
}

/// The elements that follow each other in `der`. `None` if one is truncated or has an invalid length.
pub(crate) fn split(mut der: &[u8]) -> Option<Vec<Element<'_>>> {
    let mut elements = Vec::new();
    while let [tag, after_tag @ ..] = der {
        let (len, after_len) = match after_tag {
            [len @ 0..=0x7f, rest @ ..] | [0x81, len @ 0x80..=0xff, rest @ ..] => {
                (u16::from(*len), rest)
            }
            [0x82, high @ 1..=0xff, low, rest @ ..] => (u16::from_be_bytes([*high, *low]), rest),
            _ => return None,
        };
        let (contents, rest) = after_len.split_at_checked(len.into())?;
        elements.push(Element {
            tag: *tag,
            contents,
            encoded: &der[..der.len() - rest.len()],
        });
        der = rest;
    }
    Some(elements)
}

/// The contents of `der`, if it is exactly one sequence.
pub(crate) fn in_sequence(der: &[u8]) -> Option<&[u8]> {
    match split(der)?[..] {
        [only] if only.tag == SEQUENCE => Some(only.contents),
        _ => None,
    }
}

/// `None` for 64 KiB or more.
pub(crate) fn encode(tag: u8, contents: &[u8]) -> Option<Vec<u8>> {
    let header: &[u8] = match u16::try_from(contents.len()).ok()?.to_be_bytes() {
        [0, len @ 0..=0x7f] => &[tag, len],
        [0, len] => &[tag, 0x81, len],
        [high, low] => &[tag, 0x82, high, low],
    };
    Some([header, contents].concat())
}

/// Copies `der` with new contents for the first element that `is_wanted`. `None` if there is none.
pub(crate) fn replace(
    der: &[u8],
    is_wanted: impl Fn(&Element<'_>) -> bool,
    change: impl FnOnce(&[u8]) -> Option<Vec<u8>>,
) -> Option<Vec<u8>> {
    let elements = split(der)?;
    let at = elements.iter().position(is_wanted)?;
    let changed = encode(elements[at].tag, &change(elements[at].contents)?)?;

    let mut parts = Vec::from_iter(elements.iter().map(|it| it.encoded));
    parts[at] = &changed;
    Some(parts.concat())
}

/// The part of a certificate that its CA has signed.
pub(crate) fn signed_part(certificate: &[u8]) -> Option<&[u8]> {
    Some(split(in_sequence(certificate)?)?.first()?.encoded)
}

/// Copies a certificate with new fields in its signed part.
pub(crate) fn replace_fields(
    certificate: &[u8],
    change: impl FnOnce(&[u8]) -> Option<Vec<u8>>,
) -> Option<Vec<u8>> {
    encode(
        SEQUENCE,
        &replace(in_sequence(certificate)?, |_| true, change)?,
    )
}
