//! Requests with texts that are not UTF-8.
//!
//! Kafka's texts are Java's: bytes that do not decode are read as U+FFFD and the request is answered,
//! so clients that send what they were configured with, in Latin-1 perhaps, work. Here texts are
//! borrowed from the frame and refused where they are not UTF-8. Only then, away from the hot path,
//! [`mend_request`] writes the request again as Kafka reads it.

use std::cell::RefCell;

use crate::ApiKey;
use crate::entries::Entries;
use crate::error::DecodeError;
use crate::writer::put_string;

/// Texts of one request that are mended. What a request costs is bounded with it: each text may be
/// written three times as long.
const TEXTS_MENDED_MAX: usize = 1000;

/// A text that is not UTF-8, by addresses of its frame.
#[derive(Debug)]
struct Found {
    /// Where its length stands.
    prefix: usize,
    start: usize,
    end: usize,
    flexible: bool,
}

thread_local! {
    /// What the walk of [`mend_request`] has found; `None` while there is no such walk. A field of the
    /// reader would be carried through every decoder for the sake of a request in a million.
    static FOUND: RefCell<Option<Vec<Found>>> = const { RefCell::new(None) };
}

/// Takes note of a text that is not UTF-8, whose length stands at the front of `prefixed`. False
/// outside [`mend_request`], and when there are too many: then the text is an error.
#[cold]
pub(crate) fn note(prefixed: &[u8], text: &[u8], flexible: bool) -> bool {
    let start = text.as_ptr() as usize;
    FOUND.with_borrow_mut(|found| match found {
        Some(found) if found.len() < TEXTS_MENDED_MAX => {
            found.push(Found {
                prefix: prefixed.as_ptr() as usize,
                start,
                end: start + text.len(),
                flexible,
            });
            true
        }
        Some(_) | None => false,
    })
}

/// The body of a request again, with U+FFFD for what is not UTF-8 in its texts.
///
/// # Errors
/// What else is wrong with it; a text that is too long when it is mended; more than 1000 of them.
pub fn mend_request(api_key: ApiKey, version: i16, body: &[u8]) -> Result<Vec<u8>, DecodeError> {
    FOUND.set(Some(Vec::new()));
    let walked = Entries::of_request(api_key, version, body);
    let found = FOUND.take().unwrap_or_default();
    walked?;
    let front = body.as_ptr() as usize;
    let mut mended = Vec::with_capacity(body.len() + 64);
    let mut done = 0;
    for text in found {
        mended.extend_from_slice(&body[done..text.prefix - front]);
        let lossy = String::from_utf8_lossy(&body[text.start - front..text.end - front]);
        if put_string(&mut mended, &lossy, text.flexible, "text").is_err() {
            return Err(DecodeError::Invalid {
                field: "length of a text in UTF-8",
                found: lossy.len() as i64,
                allowed: "at most 32767",
            });
        }
        done = text.end - front;
    }
    mended.extend_from_slice(&body[done..]);
    Ok(mended)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Array;
    use crate::metadata::{MetadataRequest, MetadataRequestTopic};
    use crate::offset_fetch::OffsetFetchRequest;

    /// A Metadata request for topics of these names, `?` in which stands for a byte of Latin-1.
    fn request(version: i16, names: &[&str]) -> Vec<u8> {
        let topics: Vec<MetadataRequestTopic<'_>> = names
            .iter()
            .map(|name| MetadataRequestTopic {
                name: Some(name),
                ..Default::default()
            })
            .collect();
        let request = MetadataRequest {
            topics: Some(Array::from(&topics)),
            ..Default::default()
        };
        let mut bytes = Vec::new();
        request.encode(version, &mut bytes).expect("encodes");
        for byte in bytes.iter_mut().filter(|byte| **byte == b'?') {
            *byte = 0xe9;
        }
        bytes
    }

    #[test]
    fn what_is_not_utf8_is_read_as_java_reads_it() {
        for version in [1, 9, 12] {
            let bytes = request(version, &["caf?", "plain", "?t? 2", ""]);
            let refused = MetadataRequest::parse(version, &bytes);
            assert!(matches!(refused, Err(DecodeError::Utf8 { .. })));
            let mended = mend_request(ApiKey::Metadata, version, &bytes).expect("mended");
            let decoded = MetadataRequest::parse(version, &mended).expect("decodes");
            let topics = decoded.topics.expect("there are some").iter();
            let names: Vec<&str> = topics.filter_map(|topic| topic.name).collect();
            assert_eq!(names, ["caf\u{fffd}", "plain", "\u{fffd}t\u{fffd} 2", ""]);
        }
    }

    #[test]
    fn a_request_of_nothing_but_such_texts_is_bounded() {
        let names = vec!["?"; TEXTS_MENDED_MAX];
        let bytes = request(9, &names);
        assert!(mend_request(ApiKey::Metadata, 9, &bytes).is_ok());
        let names = vec!["?"; TEXTS_MENDED_MAX + 1];
        let refused = mend_request(ApiKey::Metadata, 9, &request(9, &names));
        assert!(matches!(refused, Err(DecodeError::Utf8 { .. })));
        // The next one is not a part of that walk.
        let bytes = request(9, &["?"]);
        let refused = MetadataRequest::parse(9, &bytes);
        assert!(matches!(refused, Err(DecodeError::Utf8 { .. })));
    }

    #[test]
    fn a_text_that_grows_too_long_is_refused() {
        let mut body = 20_000i16.to_be_bytes().to_vec();
        body.extend_from_slice(&[0xe9; 20_000]);
        body.extend_from_slice(&(-1i32).to_be_bytes());
        assert!(OffsetFetchRequest::parse(5, &body).is_err());
        let refused = mend_request(ApiKey::OffsetFetch, 5, &body).expect_err("too long");
        assert!(refused.to_string().contains("60000"), "{refused}");
    }
}
