//! The keys in a bucket, the envelope of its structures, and the extents by which they refer to each other.

use std::fmt;

use highwater_base::crc::crc32c;
use highwater_base::{Timestamp, TopicId};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

const MAGIC: &[u8] = b"HWT";
/// The format of every new version of a chain, and the newest that this release reads.
pub(crate) const FORMAT: u8 = 2;
/// The largest batch, and its aborted ranges.
const EXTENT_BYTES_MAX: u32 = 576 << 20;

/// Why bytes cannot be decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Flaw {
    Corrupt(&'static str),
    Newer,
}

pub(crate) fn require(holds: bool, why: &'static str) -> Result<(), Flaw> {
    holds.then_some(()).ok_or(Flaw::Corrupt(why))
}

/// Seals a part of an object. Format 2 has not changed those, so they keep the number 1.
pub fn seal(value: &impl Serialize) -> Vec<u8> {
    seal_as(1, value)
}

/// Magic, format, the value in postcard's encoding, and the CRC32C of those.
pub fn seal_as(format: u8, value: &impl Serialize) -> Vec<u8> {
    let mut bytes = [MAGIC, &[format]].concat();
    postcard::to_extend(value, &mut bytes).expect("a vector grows");
    bytes.extend(crc32c(&bytes).to_le_bytes());
    bytes
}

/// The inverse of [`seal`].
pub fn unseal<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, Flaw> {
    decode(open_envelope(bytes)?.1)
}

/// The same for a value to which format 2 has added a last field. In format 1 that is 0, `None` or empty.
pub fn unseal_extended<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, Flaw> {
    match open_envelope(bytes)? {
        (1, body) => decode(&[body, &[0]].concat()),
        (_, body) => decode(body),
    }
}

fn decode<T: DeserializeOwned>(body: &[u8]) -> Result<T, Flaw> {
    postcard::from_bytes(body).or(Err(Flaw::Corrupt("it cannot be decoded")))
}

/// The format and the body of a sealed value.
fn open_envelope(bytes: &[u8]) -> Result<(u8, &[u8]), Flaw> {
    let (covered, crc) = bytes
        .split_last_chunk()
        .ok_or(Flaw::Corrupt("it is truncated"))?;
    require(
        crc32c(covered).to_le_bytes() == *crc,
        "its checksum is wrong",
    )?;
    match covered.strip_prefix(MAGIC) {
        Some([format @ 1..=FORMAT, body @ ..]) => Ok((*format, body)),
        Some(_) => Err(Flaw::Newer),
        None => Err(Flaw::Corrupt("Highwater has not written it")),
    }
}

/// The directory of one partition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Prefix {
    pub topic: TopicId,
    /// Differs each time that tiered storage is enabled for the topic.
    pub number: u32,
    pub partition: u32,
}

impl fmt::Display for Prefix {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            out,
            "topics/{}.{}/{}",
            self.topic, self.number, self.partition
        )
    }
}

impl Prefix {
    pub fn heads(self) -> String {
        format!("{self}/heads")
    }

    pub fn objects(self) -> String {
        format!("{self}/objects")
    }

    pub fn key(self, name: Name) -> String {
        format!("{self}/objects/{}-{:016x}", name.takeover, name.nonce)
    }
}

/// Whether a key is of [`Prefix::key`], and not a version of a chain.
pub fn is_object_key(key: &str) -> bool {
    key.contains("/objects/")
}

/// The name of an object. It is never reused.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Name {
    /// The sequence of the head with which its writer took over.
    pub takeover: u64,
    pub nonce: u64,
}

impl Name {
    pub fn parse(text: &str) -> Option<Name> {
        let (takeover, nonce) = text.split_once('-')?;
        Some(Name {
            takeover: takeover.parse().ok()?,
            nonce: u64::from_str_radix(nonce, 16).ok()?,
        })
    }
}

/// The level of an extent with batches.
pub const CHUNK: u8 = 0;
/// The level of an object's footer, which lists its chunks. Higher ones are pages, which list objects.
pub const FOOTER: u8 = 1;

/// A reference to bytes of an object, with a summary of the records that they lead to.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Extent {
    pub name: Name,
    pub position: u32,
    pub len: u32,
    pub crc: u32,
    pub level: u8,
    /// Only the offsets `from..to` count, even if the extents below have more.
    pub from: i64,
    pub to: i64,
    pub max_timestamp: Timestamp,
    /// For retention: `max_timestamp`, or the time of the upload for records without a timestamp.
    pub youngest_ms: Timestamp,
    pub batch_bytes: u64,
}

impl Extent {
    /// The extent of `bytes`, which encode `children`.
    pub(crate) fn above(children: &[Extent], name: Name, position: u32, bytes: &[u8]) -> Extent {
        let max = |of: fn(&Extent) -> i64| children.iter().map(of).max().expect("no list is empty");
        Extent {
            name,
            position,
            len: bytes.len() as u32,
            crc: crc32c(bytes),
            level: max(|it| it.level.into()) as u8 + 1,
            from: children[0].from,
            to: max(|it| it.to),
            max_timestamp: max(|it| it.max_timestamp),
            youngest_ms: max(|it| it.youngest_ms),
            batch_bytes: batch_bytes(children),
        }
    }

    /// The bytes of a footer's object up to the end of the footer, unless they exceed `bytes_max`.
    pub fn small_object_bytes(&self, bytes_max: usize) -> Option<usize> {
        let bytes = self.position as usize + self.len as usize;
        (self.level == FOOTER && bytes <= bytes_max).then_some(bytes)
    }

    pub(crate) fn is_valid(&self) -> bool {
        (0..self.to).contains(&self.from)
            && (1..=EXTENT_BYTES_MAX).contains(&self.len)
            && self.level < 64
    }
}

pub fn batch_bytes(extents: &[Extent]) -> u64 {
    extents
        .iter()
        .map(|it| it.batch_bytes)
        .fold(0, u64::saturating_add)
}
