//! The values of records: their sizes, and where their bytes come from.
//!
//! A value begins with its [`Stamp`]. The rest is new in each value, because values that repeat would let a
//! batch compress better than the payload says.

use std::fmt;
use std::fs::File;
use std::io::Read;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::sync::{Arc, LazyLock};

use highwater_base::prng::Prng;

use crate::stamp::{STAMP_BYTES, Stamp};

pub const VALUE_BYTES: RangeInclusive<u64> = STAMP_BYTES as u64..=64 << 20;
pub const DEFAULT_BYTES: usize = 1024;
/// How much of a payload file is used. No batch is larger.
const FILE_BYTES_MAX: u64 = 64 << 20;
const NOISE_WORDS: usize = 128;

/// What values hold, as the user names it.
#[derive(Clone, Debug, PartialEq)]
pub enum Content {
    /// Bytes that no codec can shrink.
    Random,
    Zero,
    /// Random for one part in `ratio`, and then zeros.
    Compressible {
        ratio: f64,
    },
    /// Consecutive pieces of a file, from its beginning again at its end.
    File(PathBuf),
}

impl std::str::FromStr for Content {
    type Err = String;

    fn from_str(text: &str) -> Result<Content, String> {
        match text.split_once(':') {
            None if text == "random" => Ok(Content::Random),
            None if text == "zero" => Ok(Content::Zero),
            Some(("compressible", ratio)) => match ratio.parse() {
                Ok(ratio) if (1.0..=1000.0).contains(&ratio) => Ok(Content::Compressible { ratio }),
                _ => Err("write a ratio from 1 to 1000".to_owned()),
            },
            Some(("file", path)) if !path.is_empty() => Ok(Content::File(PathBuf::from(path))),
            _ => Err("write random, zero, compressible:RATIO or file:PATH".to_owned()),
        }
    }
}

/// The first bytes of a file, which may have no end.
fn read_start(path: &Path) -> Result<Vec<u8>, String> {
    let mut bytes = Vec::new();
    File::open(highwater_client::file::expand_home(path)?)
        .and_then(|file| file.take(FILE_BYTES_MAX).read_to_end(&mut bytes))
        .map_err(|error| error.to_string())?;
    if bytes.is_empty() {
        return Err("it is empty".to_string());
    }
    Ok(bytes)
}

#[derive(Clone, Debug)]
enum Material {
    /// This share of a value is random, and the rest is zero. With a pool, only so many values differ.
    Random {
        share: f64,
        pool: Option<u64>,
    },
    File(Arc<[u8]>),
}

/// How the values of some producers are made.
#[derive(Clone, Debug)]
pub struct Payload {
    material: Material,
    /// Each size in bytes, with its weight.
    sizes: Vec<(usize, u64)>,
}

impl Default for Payload {
    fn default() -> Payload {
        Payload::random(1.0, None)
    }
}

impl Payload {
    fn random(share: f64, pool: Option<u64>) -> Payload {
        Payload {
            material: Material::Random { share, pool },
            sizes: vec![(DEFAULT_BYTES, 1)],
        }
    }

    /// Values of the default size.
    ///
    /// # Errors
    /// The file cannot be read or is empty.
    pub fn of(content: &Content) -> Result<Payload, String> {
        Ok(match content {
            Content::Random => Payload::default(),
            Content::Zero => Payload::random(0.0, None),
            Content::Compressible { ratio } => Payload::random(1.0 / ratio, None),
            Content::File(path) => {
                let invalid = |why| format!("the payload file {}: {why}", path.display());
                Payload {
                    material: Material::File(read_start(path).map_err(invalid)?.into()),
                    ..Payload::default()
                }
            }
        })
    }

    /// Values that repeat apart from their stamps. `share` of each is random.
    pub fn pooled(share: f64, pool: u64) -> Payload {
        Payload::random(share, Some(pool))
    }

    pub fn with_sizes(self, sizes: Vec<(usize, u64)>) -> Payload {
        Payload { sizes, ..self }
    }

    pub fn sizes(&self) -> &[(usize, u64)] {
        &self.sizes
    }

    pub fn file_bytes(&self) -> Option<usize> {
        match &self.material {
            Material::File(bytes) => Some(bytes.len()),
            Material::Random { .. } => None,
        }
    }

    fn weights(&self) -> u64 {
        self.sizes.iter().map(|(_, weight)| weight).sum()
    }

    pub fn largest_bytes(&self) -> usize {
        self.sizes.iter().map(|it| it.0).max().unwrap_or(0)
    }

    pub fn mean_bytes(&self) -> f64 {
        let weighted = |&(bytes, weight): &(usize, u64)| bytes as f64 * weight as f64;
        self.sizes.iter().map(weighted).sum::<f64>() / self.weights() as f64
    }

    pub fn sizes_in_words(&self) -> String {
        if let [(bytes, _)] = self.sizes[..] {
            return format!("{bytes} B");
        }
        let sizes = self.sizes.iter();
        let sizes = sizes.map(|(bytes, weight)| format!("{weight} x {bytes} B"));
        sizes.collect::<Vec<_>>().join(", ")
    }
}

impl fmt::Display for Payload {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.material {
            Material::File(ref bytes) => write!(out, "a file of {} B", bytes.len()),
            Material::Random { share: 0.0, .. } => write!(out, "zero"),
            Material::Random {
                share,
                pool: Some(pool),
            } => write!(out, "{pool} values, {} % random", share * 100.0),
            Material::Random { share: 1.0, .. } => write!(out, "random"),
            Material::Random { share, .. } => write!(out, "compressible:{}", (1.0 / share) as f32),
        }
    }
}

/// Fills `bytes` with the same noise again and again, each time under another random mask. No codec finds a
/// repetition in that, and it is several times faster than drawing every word.
fn fill_randomly(bytes: &mut [u8], seed: u64) {
    static NOISE: LazyLock<[u64; NOISE_WORDS]> = LazyLock::new(|| {
        let mut random = Prng::new(0);
        std::array::from_fn(|_| random.next_u64())
    });

    let (noise, mut random) = (&*NOISE, Prng::new(seed));
    let (words, rest) = bytes.as_chunks_mut::<8>();
    for some in words.chunks_mut(NOISE_WORDS) {
        let mask = random.next_u64();
        for (word, noise) in some.iter_mut().zip(noise) {
            *word = (noise ^ mask).to_le_bytes();
        }
    }
    random.fill(rest);
}

/// Makes the values of one producer.
#[derive(Clone, Debug)]
pub struct Values {
    payload: Payload,
    weights: u64,
    random: Prng,
    /// Where the next value begins in a file.
    position: usize,
    /// The current value is its first `bytes`. It is zero from `dirty` on.
    buffer: Vec<u8>,
    bytes: usize,
    dirty: usize,
}

impl Values {
    /// Each producer needs another `seed`.
    pub fn new(payload: &Payload, seed: u64) -> Values {
        Values {
            weights: payload.weights(),
            random: Prng::new(seed),
            position: 0,
            buffer: vec![0; payload.largest_bytes()],
            bytes: 0,
            dirty: STAMP_BYTES,
            payload: payload.clone(),
        }
    }

    fn choose_bytes(&mut self) -> usize {
        let mut point = self.random.below(self.weights);
        for (bytes, weight) in &self.payload.sizes {
            match point.checked_sub(*weight) {
                Some(rest) => point = rest,
                None => return *bytes,
            }
        }
        unreachable!("the point is below the sum of the weights")
    }

    /// Makes the next value, which still needs its stamp.
    pub fn renew(&mut self) {
        self.bytes = self.choose_bytes();
        match &self.payload.material {
            Material::Random { share, pool } => {
                let seed = match pool {
                    Some(pool) => self.random.below(*pool),
                    None => self.random.next_u64(),
                };
                let filled = ((self.bytes as f64 * share) as usize).max(STAMP_BYTES);
                fill_randomly(&mut self.buffer[STAMP_BYTES..filled], seed);

                // A larger value has left random bytes there.
                self.buffer[filled..self.dirty.max(filled)].fill(0);
                self.dirty = filled;
            }
            Material::File(file) => {
                let mut unfilled = &mut self.buffer[..self.bytes];
                while !unfilled.is_empty() {
                    let bytes = unfilled.len().min(file.len() - self.position);
                    let (piece, rest) = unfilled.split_at_mut(bytes);
                    piece.copy_from_slice(&file[self.position..][..bytes]);
                    self.position = (self.position + bytes) % file.len();
                    unfilled = rest;
                }
            }
        }
    }

    pub fn stamp(&mut self, stamp: Stamp) {
        self.buffer[..STAMP_BYTES].copy_from_slice(&stamp.bytes());
    }

    pub fn current(&self) -> &[u8] {
        &self.buffer[..self.bytes]
    }

    /// The next value, which no run takes for its own.
    pub fn unmarked(&mut self) -> &[u8] {
        self.renew();
        self.stamp(Stamp::default());
        self.current()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use highwater_wire::compression::{Codec, compress};

    use super::*;

    fn values(content: &Content, sizes: &[(usize, u64)]) -> Values {
        let payload = Payload::of(content).expect("made");
        Values::new(&payload.with_sizes(sizes.to_vec()), 7)
    }

    /// The ratio of a batch of 1 MB.
    fn compressed(content: &Content, sizes: &[(usize, u64)]) -> f64 {
        let (mut values, mut all) = (values(content, sizes), Vec::new());
        while all.len() < 1_000_000 {
            all.extend_from_slice(values.unmarked());
        }
        let out = compress(Codec::Zstd, &all).expect("compresses");
        all.len() as f64 / out.len() as f64
    }

    #[test]
    fn values_compress_as_configured() {
        assert!(compressed(&Content::Random, &[(10_000, 1)]) < 1.05);

        // The stamp repeats, and is a larger share of a small value.
        for bytes in [251, 1024, 10_000] {
            assert!(compressed(&Content::Random, &[(bytes, 1)]) < 1.1, "{bytes}");
            assert!(compressed(&Content::Zero, &[(bytes, 1)]) > 100.0, "{bytes}");
        }
        for sizes in [&[(1024, 1)][..], &[(10_000, 1)], &[(1024, 9), (10_000, 1)]] {
            let four = compressed(&Content::Compressible { ratio: 4.0 }, sizes);
            assert!((3.5..=4.5).contains(&four), "{sizes:?}: {four}");
        }
    }

    #[test]
    fn sizes_come_by_their_weights() {
        let mut values = values(&Content::Random, &[(16, 9), (500, 1)]);
        let large = (0..10_000).filter(|_| values.unmarked().len() == 500);
        assert!((900..1100).contains(&large.count()));
    }

    #[test]
    fn a_pool_has_so_many_values() {
        let mut values = Values::new(&Payload::pooled(0.5, 5), 7);
        let distinct: BTreeSet<_> = (0..200).map(|_| values.unmarked().to_vec()).collect();
        assert_eq!(distinct.len(), 5);
    }

    #[test]
    fn payloads_are_named() {
        for text in ["random", "zero", "compressible:3.5"] {
            let payload = Payload::of(&text.parse().expect("valid"));
            assert_eq!(payload.expect("made").to_string(), text);
        }
        for text in ["", "noise", "compressible:0", "file:"] {
            assert!(text.parse::<Content>().is_err(), "{text}");
        }
    }

    #[test]
    fn a_file_is_cut_into_values() {
        let path = std::env::temp_dir().join(format!("highwater-payload-{}", std::process::id()));
        std::fs::write(&path, b"0123456789").expect("written");
        let mut values = values(&Content::File(path.clone()), &[(21, 1)]);
        std::fs::remove_file(&path).expect("removed");
        assert_eq!(&values.unmarked()[STAMP_BYTES..], b"67890");
        assert_eq!(&values.unmarked()[STAMP_BYTES..], b"78901");
        let error = Payload::of(&Content::File(path)).expect_err("gone");
        assert!(error.contains("the payload file"), "{error}");
    }
}
