//! The codecs of record batches, with a bound on what a batch may unpack to.
//!
//! gzip (RFC 1952), snappy (raw, or in the framing of the xerial library that Java clients use),
//! lz4 (frame format), zstd (RFC 8878, KIP-110). Batches are stored as sent; the broker unpacks them
//! piece by piece to look at their records ([`crate::unpack`]).

use crate::pack::Packer;
use crate::unpack::Unpacker;

/// A codec, by its number in a batch's attributes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(i16)]
pub enum Codec {
    None = 0,
    Gzip = 1,
    Snappy = 2,
    Lz4 = 3,
    Zstd = 4,
}

impl Codec {
    /// Every codec.
    pub const ALL: [Codec; 5] = [
        Codec::None,
        Codec::Gzip,
        Codec::Snappy,
        Codec::Lz4,
        Codec::Zstd,
    ];

    /// The codec a batch's attributes name, if there is one with that number.
    #[must_use]
    pub fn from_attributes(attributes: i16) -> Option<Codec> {
        Codec::ALL.get((attributes & 0x07) as usize).copied()
    }

    /// How many bytes one packed byte can become at most, whatever the data: what its format allows.
    #[must_use]
    pub fn expansion_max(self) -> u64 {
        match self {
            Codec::None => 1,
            // 258 bytes from two bits: the longest match with one-bit codes (RFC 1951).
            Codec::Gzip => 1032,
            // 64 bytes from three: a copy with a two-byte offset.
            Codec::Snappy => 22,
            // 255 bytes from each byte that lengthens a match.
            Codec::Lz4 => 255,
            // 128 KiB from four bytes: a block of one repeated byte (RFC 8878).
            Codec::Zstd => 32_768,
        }
    }

    /// Its name in Kafka's `compression.type`.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Codec::None => "none",
            Codec::Gzip => "gzip",
            Codec::Snappy => "snappy",
            Codec::Lz4 => "lz4",
            Codec::Zstd => "zstd",
        }
    }
}

/// Bytes that do not unpack, or unpack to too much.
#[derive(Debug, thiserror::Error)]
pub enum CompressionError {
    /// More than the caller allows.
    #[error("{codec} data decompresses to more than the {allowed} bytes allowed")]
    TooLarge { codec: &'static str, allowed: usize },
    /// Not data of the codec.
    #[error("{codec} data is corrupt: {reason}")]
    Damaged { codec: &'static str, reason: String },
    /// The program was built without the feature `zstd`.
    #[error("this program cannot handle zstd; build it with the feature `zstd`")]
    ZstdMissing,
}

pub(crate) fn damaged(codec: Codec, reason: impl ToString) -> CompressionError {
    CompressionError::Damaged {
        codec: codec.name(),
        reason: reason.to_string(),
    }
}

/// Unpacks `bytes` into at most `bytes_max` bytes, all in memory; see [`Unpacker`] for less.
///
/// # Errors
/// Damaged data, or more than `bytes_max`.
pub fn decompress(
    codec: Codec,
    bytes: &[u8],
    bytes_max: usize,
) -> Result<Vec<u8>, CompressionError> {
    let (mut unpacker, mut out) = (Unpacker::default(), Vec::new());
    unpacker.begin(codec, bytes_max);
    loop {
        match unpacker.next(bytes)? {
            [] => return Ok(out),
            piece => out.extend_from_slice(piece),
        }
    }
}

/// Packs `bytes`.
///
/// # Errors
/// What the codec's library reports.
pub fn compress(codec: Codec, bytes: &[u8]) -> Result<Vec<u8>, CompressionError> {
    let (mut packer, mut out) = (Packer::default(), Vec::new());
    packer.begin(codec, None, &mut out)?;
    packer.write(bytes, &mut out)?;
    packer.finish(&mut out)?;
    Ok(out)
}
