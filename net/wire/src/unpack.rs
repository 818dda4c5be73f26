//! Unpacks the records of compressed batches piece by piece, with buffers that are used again.
//!
//! What a batch unpacks to is never in memory as a whole, but for raw snappy, which is one block. Taken
//! and refused is what Kafka's Java client takes and refuses, so that what a broker let in can be read:
//! lz4 blocks must be independent, and what follows a gzip member and is none is not looked at.
//! Between two pieces the unpacker may rest as long as its host likes.

use std::hash::Hasher;
use std::ops::Range;

use flate2::Crc;
use sirocco::Format;
use sirocco::inflate::Decoder;
use twox_hash::XxHash32;
#[cfg(feature = "zstd")]
use zstd::zstd_safe::{DCtx, InBuffer, OutBuffer, ResetDirective, get_error_name};

use crate::compression::{Codec, CompressionError, damaged};

/// A piece of a codec that does not cut its data into blocks.
const PIECE_BYTES: usize = 64 << 10;
/// Buffers that a batch made larger than this are given back behind it.
const KEPT_BYTES_MAX: usize = 4 << 20;

const GZIP_COST: usize = 4;
const GZIP_PIECE_BYTES: usize = PIECE_BYTES / GZIP_COST;
/// Pieces follow each other in a buffer of up to this size, because each refers to the 32 KiB before it.
const GZIP_BUFFER_BYTES: usize = 192 << 10;
const GZIP_MAGIC: &[u8] = &[0x1f, 0x8b, 8];
const GZIP_HEADER_BYTES: usize = 10;
const GZIP_TRAILER_BYTES: usize = 8;

const LZ4_MAGIC: &[u8] = &[0x04, 0x22, 0x4d, 0x18];
/// Bit of an lz4 block's length: its bytes are stored as they are.
pub(crate) const LZ4_STORED: u32 = 1 << 31;

/// Start of xerial's framing: magic, version and compatible version follow, then blocks of a 4-byte
/// length and raw snappy.
pub(crate) const XERIAL_MAGIC: &[u8] = &[0x82, b'S', b'N', b'A', b'P', b'P', b'Y', 0];
const XERIAL_HEADER_BYTES: usize = 16;

/// Where the current batch stands.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    /// In front of a header, or of a batch without one.
    Start,
    /// Behind it.
    Body,
    End,
}

/// The properties of the blocks of an lz4 frame, from its header.
#[derive(Clone, Debug, Default)]
struct Lz4Frame {
    block_bytes_max: usize,
    block_checksums: bool,
    /// Of the content so far, if the frame ends with its checksum.
    content: Option<XxHash32>,
}

/// Unpacks one batch after the other.
pub struct Unpacker {
    codec: Codec,
    stage: Stage,
    /// Packed bytes that were used, and unpacked ones that were given.
    at: usize,
    unpacked: u64,
    bytes_max: u64,
    /// The unpacked bytes that a codec may keep at once: a window of zstd, or a block of snappy.
    pub memory_bytes_max: usize,
    /// See [`Unpacker::take_work`].
    work: usize,
    out: Vec<u8>,
    inflate: Option<Box<Decoder>>,
    /// The bytes of the current gzip member that are in `out`.
    inflated: usize,
    crc: Crc,
    #[cfg(feature = "zstd")]
    zstd: Option<DCtx<'static>>,
    lz4: Lz4Frame,
}

impl Default for Unpacker {
    fn default() -> Unpacker {
        Unpacker {
            codec: Codec::None,
            stage: Stage::End,
            at: 0,
            unpacked: 0,
            bytes_max: 0,
            memory_bytes_max: usize::MAX,
            work: 0,
            out: Vec::new(),
            inflate: None,
            inflated: 0,
            crc: Crc::new(),
            #[cfg(feature = "zstd")]
            zstd: None,
            lz4: Lz4Frame::default(),
        }
    }
}

impl std::fmt::Debug for Unpacker {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Unpacker")
            .field("codec", &self.codec)
            .field("stage", &self.stage)
            .field("at", &self.at)
            .field("unpacked", &self.unpacked)
            .finish_non_exhaustive()
    }
}

impl Unpacker {
    /// Begins a batch, which may unpack to so many bytes.
    #[inline]
    pub fn begin(&mut self, codec: Codec, bytes_max: usize) {
        if codec != Codec::None {
            self.give_back();
        }
        (self.codec, self.stage) = (codec, Stage::Start);
        (self.at, self.unpacked, self.bytes_max) = (0, 0, bytes_max as u64);
    }

    /// Frees large buffers. The current batch cannot be continued afterwards, unless it has ended.
    pub fn give_back(&mut self) {
        if self.out.len() > KEPT_BYTES_MAX {
            self.out = Vec::new();
        }
        #[cfg(feature = "zstd")]
        self.zstd
            .take_if(|context| context.sizeof() > KEPT_BYTES_MAX);
    }

    /// What was unpacked of the batch so far.
    #[must_use]
    pub fn unpacked_bytes(&self) -> u64 {
        self.unpacked
    }

    /// How much longer a byte of the current batch takes than one of the fast codecs.
    #[must_use]
    pub fn cost(&self) -> usize {
        if self.codec == Codec::Gzip {
            GZIP_COST
        } else {
            1
        }
    }

    /// The bytes of all batches since the last call, weighted by [`Unpacker::cost`].
    #[inline]
    pub fn take_work(&mut self) -> usize {
        std::mem::take(&mut self.work)
    }

    /// The next unpacked bytes; none at the end. `packed` is the whole batch without its header, the
    /// same in each call.
    ///
    /// # Errors
    /// Damaged data, or more than the batch may unpack to.
    pub fn next<'a>(&'a mut self, packed: &'a [u8]) -> Result<&'a [u8], CompressionError> {
        let piece = match self.codec {
            Codec::None => self.all(packed),
            Codec::Gzip => self.gzip(packed)?,
            Codec::Snappy => self.snappy(packed)?,
            Codec::Lz4 => self.lz4(packed)?,
            #[cfg(feature = "zstd")]
            Codec::Zstd => self.zstd(packed)?,
            #[cfg(not(feature = "zstd"))]
            Codec::Zstd => return Err(CompressionError::ZstdMissing),
        };
        let bytes = piece.len();
        self.unpacked += bytes as u64;
        self.work = self.work.saturating_add(bytes * self.cost());
        if self.unpacked > self.bytes_max {
            return Err(self.too_large());
        }
        match self.codec {
            Codec::None => Ok(&packed[piece]),
            _ => Ok(&self.out[piece]),
        }
    }

    fn too_large(&self) -> CompressionError {
        CompressionError::TooLarge {
            codec: self.codec.name(),
            allowed: self.bytes_max as usize,
        }
    }

    fn too_wide(&self) -> CompressionError {
        CompressionError::TooLarge {
            codec: self.codec.name(),
            allowed: self.memory_bytes_max,
        }
    }

    fn ends_early(&self) -> CompressionError {
        damaged(self.codec, "it ends early")
    }

    /// The next so many packed bytes.
    fn take<'a>(&mut self, packed: &'a [u8], bytes: usize) -> Result<&'a [u8], CompressionError> {
        let taken = packed.get(self.at..).and_then(|rest| rest.get(..bytes));
        let taken = taken.ok_or_else(|| self.ends_early())?;
        self.at += bytes;
        Ok(taken)
    }

    fn take_array<const N: usize>(&mut self, packed: &[u8]) -> Result<[u8; N], CompressionError> {
        let mut array = [0; N];
        array.copy_from_slice(self.take(packed, N)?);
        Ok(array)
    }

    fn make_room(&mut self, bytes: usize) {
        if self.out.len() < bytes {
            self.out.resize(bytes, 0);
        }
    }

    /// Where the next piece is among the packed bytes. The codecs return its place in the buffer.
    fn all(&mut self, packed: &[u8]) -> Range<usize> {
        std::mem::replace(&mut self.at, packed.len())..packed.len()
    }

    fn gzip(&mut self, packed: &[u8]) -> Result<Range<usize>, CompressionError> {
        while self.stage != Stage::End {
            if self.stage == Stage::Start {
                self.gzip_header(packed)?;
                self.crc.reset();
                self.inflate.iter_mut().for_each(|it| it.reset());
                (self.inflated, self.stage) = (0, Stage::Body);
            }

            let piece = self.inflate_piece(packed)?;
            if !piece.is_empty() {
                return Ok(piece);
            }
        }
        Ok(0..0)
    }

    fn inflate_piece(&mut self, packed: &[u8]) -> Result<Range<usize>, CompressionError> {
        self.make_room(GZIP_BUFFER_BYTES.min(self.inflated + GZIP_PIECE_BYTES));
        let new = || Box::new(Decoder::new(Format::Deflate));
        let inflate = self.inflate.get_or_insert_with(new);
        if self.inflated + GZIP_PIECE_BYTES > GZIP_BUFFER_BYTES {
            self.inflated -= inflate.make_room(&mut self.out);
        }

        let rest = packed.get(self.at..).unwrap_or_default();
        let buffer = &mut self.out[..self.inflated + GZIP_PIECE_BYTES];
        let progress = inflate.decompress(rest, buffer, true);
        let progress = progress.map_err(|error| damaged(Codec::Gzip, error))?;
        self.crc.update(progress.output);
        self.at += progress.consumed;

        let piece = self.inflated..self.inflated + progress.output.len();
        self.inflated = piece.end;
        if progress.done {
            self.end_gzip_member(packed)?;
        } else if piece.is_empty() {
            return Err(self.ends_early());
        }
        Ok(piece)
    }

    /// Passes over the header of a member (RFC 1952).
    fn gzip_header(&mut self, packed: &[u8]) -> Result<(), CompressionError> {
        let header = self.take_array::<GZIP_HEADER_BYTES>(packed)?;
        if !header.starts_with(GZIP_MAGIC) {
            return Err(damaged(Codec::Gzip, "it does not begin with a gzip header"));
        }
        let flags = header[3];
        if flags & 0x04 != 0 {
            let length = u16::from_le_bytes(self.take_array(packed)?);
            self.take(packed, usize::from(length))?;
        }
        // A file name, then a comment, each with a zero at its end.
        for flag in [0x08, 0x10] {
            while flags & flag != 0 && self.take(packed, 1)? != [0] {}
        }
        if flags & 0x02 != 0 {
            self.take(packed, 2)?;
        }
        Ok(())
    }

    fn end_gzip_member(&mut self, packed: &[u8]) -> Result<(), CompressionError> {
        let trailer = self.take_array::<GZIP_TRAILER_BYTES>(packed)?;
        let mut wanted = [0; GZIP_TRAILER_BYTES];
        wanted[..4].copy_from_slice(&self.crc.sum().to_le_bytes());
        wanted[4..].copy_from_slice(&self.crc.amount().to_le_bytes());
        if trailer != wanted {
            return Err(damaged(Codec::Gzip, "its checksum or length is wrong"));
        }
        let rest = packed.get(self.at..).unwrap_or_default();
        self.stage = match rest.starts_with(GZIP_MAGIC) {
            true => Stage::Start,
            false => Stage::End,
        };
        Ok(())
    }

    #[cfg(feature = "zstd")]
    fn zstd(&mut self, packed: &[u8]) -> Result<Range<usize>, CompressionError> {
        self.make_room(PIECE_BYTES);
        if self.stage == Stage::End && self.at == packed.len() {
            self.give_back();
            return Ok(0..0);
        }
        // A window takes memory only as it is filled.
        let is_wide = |context: &DCtx<'_>| {
            context.sizeof().saturating_sub(KEPT_BYTES_MAX) > self.memory_bytes_max
        };
        if self.unpacked > self.memory_bytes_max as u64 && self.zstd.as_ref().is_some_and(is_wide) {
            return Err(self.too_wide());
        }
        let broken = |code| damaged(Codec::Zstd, get_error_name(code));
        let context = match &mut self.zstd {
            Some(context) => context,
            none => none.insert(
                DCtx::try_create()
                    .ok_or_else(|| damaged(Codec::Zstd, "there is no memory to decompress it"))?,
            ),
        };
        if self.stage == Stage::Start {
            context.reset(ResetDirective::SessionOnly).map_err(broken)?;
        }
        loop {
            let mut input = InBuffer::around(packed);
            input.set_pos(self.at);
            let mut output = OutBuffer::around(&mut self.out[..PIECE_BYTES]);
            let wanted = context.decompress_stream(&mut output, &mut input);
            let bytes = output.pos();
            self.at = input.pos();
            // Nothing is wanted behind a whole frame; another one may follow.
            self.stage = match wanted.map_err(broken)? {
                0 => Stage::End,
                _ => Stage::Body,
            };
            if bytes > 0 || (self.stage == Stage::End && self.at == packed.len()) {
                return Ok(0..bytes);
            }
            if self.at == packed.len() {
                return Err(self.ends_early());
            }
        }
    }

    fn lz4(&mut self, packed: &[u8]) -> Result<Range<usize>, CompressionError> {
        if self.stage == Stage::Start {
            self.lz4 = self.lz4_header(packed)?;
            self.stage = Stage::Body;
        }
        while self.stage == Stage::Body {
            let word = u32::from_le_bytes(self.take_array(packed)?);
            let length = (word & !LZ4_STORED) as usize;
            if length == 0 {
                if let Some(content) = self.lz4.content.take()
                    && content.finish_32() != u32::from_le_bytes(self.take_array(packed)?)
                {
                    return Err(damaged(Codec::Lz4, "the checksum of its content is wrong"));
                }
                self.stage = Stage::End;
                break;
            }
            let block_bytes_max = self.lz4.block_bytes_max;
            if length > block_bytes_max {
                let reason = format!("a block of {length} bytes; allowed are {block_bytes_max}");
                return Err(damaged(Codec::Lz4, reason));
            }
            let block = self.take(packed, length)?;
            if self.lz4.block_checksums {
                let checksum = u32::from_le_bytes(self.take_array(packed)?);
                if checksum != XxHash32::oneshot(0, block) {
                    return Err(damaged(Codec::Lz4, "the checksum of a block is wrong"));
                }
            }
            self.make_room(block_bytes_max);
            let out = &mut self.out[..block_bytes_max];
            let bytes = match word & LZ4_STORED {
                0 => lz4_flex::block::decompress_into(block, out)
                    .map_err(|error| damaged(Codec::Lz4, error))?,
                _ => {
                    out[..length].copy_from_slice(block);
                    length
                }
            };
            if let Some(content) = &mut self.lz4.content {
                content.write(&self.out[..bytes]);
            }
            if bytes > 0 {
                return Ok(0..bytes);
            }
        }
        Ok(0..0)
    }

    /// The head of a frame: magic, flags, block size, perhaps the length of all, checksum.
    fn lz4_header(&mut self, packed: &[u8]) -> Result<Lz4Frame, CompressionError> {
        let wrong = |reason| Err(damaged(Codec::Lz4, reason));
        if self.take(packed, LZ4_MAGIC.len())? != LZ4_MAGIC {
            return wrong("it does not begin with an lz4 frame");
        }
        let from = self.at;
        let [flags, sizes] = self.take_array(packed)?;
        if flags & 0x08 != 0 {
            self.take(packed, 8)?;
        }
        let checksum = XxHash32::oneshot(0, &packed[from..self.at]);
        if self.take(packed, 1)? != [(checksum >> 8) as u8] {
            return wrong("the checksum of its frame header is wrong");
        }
        if flags & 0xc0 != 0x40 || flags & 0x03 != 0 || sizes & 0x8f != 0 || sizes < 0x40 {
            return wrong("its frame header has flags that Kafka's clients do not know");
        }
        if flags & 0x20 == 0 {
            return wrong("its blocks depend on each other, which Kafka's clients cannot read");
        }
        Ok(Lz4Frame {
            // 64 KiB, 256 KiB, 1 MiB or 4 MiB.
            block_bytes_max: 1 << (8 + 2 * (sizes >> 4)),
            block_checksums: flags & 0x10 != 0,
            content: (flags & 0x04 != 0).then(|| XxHash32::with_seed(0)),
        })
    }

    fn snappy(&mut self, packed: &[u8]) -> Result<Range<usize>, CompressionError> {
        if self.stage == Stage::Start {
            self.stage = Stage::Body;
            if !packed.starts_with(XERIAL_MAGIC) {
                self.at = packed.len();
                return self.snappy_block(packed);
            }
            self.take(packed, XERIAL_HEADER_BYTES)?;
        }
        while self.at < packed.len() {
            let length = u32::from_be_bytes(self.take_array(packed)?);
            let block = self.take(packed, length as usize)?;
            let piece = self.snappy_block(block)?;
            if !piece.is_empty() {
                return Ok(piece);
            }
        }
        self.give_back();
        Ok(0..0)
    }

    fn snappy_block(&mut self, block: &[u8]) -> Result<Range<usize>, CompressionError> {
        let broken = |error| damaged(Codec::Snappy, error);
        let length = snap::raw::decompress_len(block).map_err(broken)?;
        if self.unpacked + length as u64 > self.bytes_max {
            return Err(self.too_large());
        }
        // What claims more than the format can hold is not worth the memory.
        let possible = (block.len() as u64).saturating_mul(Codec::Snappy.expansion_max());
        if length as u64 > possible {
            let reason = format!("{} bytes cannot decompress to {length}", block.len());
            return Err(damaged(Codec::Snappy, reason));
        }
        if length > self.memory_bytes_max {
            return Err(self.too_wide());
        }
        self.make_room(length);
        let out = &mut self.out[..length];
        let bytes = snap::raw::Decoder::new().decompress(block, out);
        bytes.map(|bytes| 0..bytes).map_err(broken)
    }
}
