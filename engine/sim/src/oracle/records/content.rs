//! The bytes of a record follow from its token, so whoever reads it can tell which one it is, and that it
//! is intact. In a compacted topic the token is in a header too, since a tombstone has no value.

use highwater_base::prng::Prng;
use highwater_client::{FetchedRecord, RecordToSend};

/// Bytes that name a record, in front of its value.
const TOKEN_BYTES: usize = 8;
const HEADER: &str = "token";

/// See the module.
#[derive(Debug)]
pub struct Content {
    token: [u8; TOKEN_BYTES],
    key: Option<Vec<u8>>,
    value: Option<Vec<u8>>,
}

/// The key of a record, one of so many.
pub(super) fn key_of(token: u64, keys: u64) -> u64 {
    Prng::new(token).below(keys)
}

impl Content {
    /// A record with so many bytes of noise, or a tombstone. It has a key if the topic has `keys`.
    #[must_use]
    pub fn new(token: u64, keys: Option<u64>, length: Option<usize>) -> Content {
        let value = length.map(|length| {
            let mut value = vec![0; TOKEN_BYTES + length];
            Prng::new(token).fill(&mut value[TOKEN_BYTES..]);
            value[..TOKEN_BYTES].copy_from_slice(&token.to_be_bytes());
            value
        });
        let key = keys.map(|keys| format!("key-{}", key_of(token, keys)).into_bytes());
        Content {
            token: token.to_be_bytes(),
            key,
            value,
        }
    }

    /// Its headers, for [`Content::record`].
    #[must_use]
    pub fn headers(&self) -> Vec<(&str, Option<&[u8]>)> {
        Vec::from_iter(self.key.as_ref().map(|_| (HEADER, Some(&self.token[..]))))
    }

    /// The record for a producer.
    #[must_use]
    pub fn record<'a>(
        &'a self,
        partition: i32,
        headers: &'a [(&str, Option<&[u8]>)],
    ) -> RecordToSend<'a> {
        RecordToSend {
            key: self.key.as_deref(),
            value: self.value.as_deref(),
            headers,
            timestamp: None,
            partition: Some(partition),
        }
    }

    /// The token of a record, whose other bytes have to be the token's.
    pub(super) fn token_of(read: &FetchedRecord, keys: Option<u64>) -> u64 {
        let named = match keys {
            Some(_) => read.headers.first().and_then(|it| it.1.as_ref()),
            None => read.value.as_ref(),
        };
        let token = named
            .and_then(|it| it.first_chunk())
            .expect("a record has its name");
        let token = u64::from_be_bytes(*token);
        let sent = Content::new(
            token,
            keys,
            read.value.as_ref().map(|it| it.len() - TOKEN_BYTES),
        );
        assert!(
            (&read.key, &read.value) == (&sent.key, &sent.value),
            "record {token:#x} holds other bytes than were sent"
        );
        token
    }
}
