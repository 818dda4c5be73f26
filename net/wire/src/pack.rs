//! Compresses the records of batches piece by piece, with state that is reused from batch to batch.
//!
//! The output is what Kafka's Java client writes: one gzip member, snappy in xerial's framing, an lz4 frame
//! of independent blocks, or one zstd frame.

use flate2::{Compress, Compression, Crc, FlushCompress, Status};
#[cfg(feature = "zstd")]
use zstd::zstd_safe::{
    CCtx, CParameter, InBuffer, OutBuffer, ResetDirective, get_error_name,
    zstd_sys::ZSTD_EndDirective,
};

use crate::compression::{Codec, CompressionError, damaged};
use crate::unpack::{LZ4_STORED, XERIAL_MAGIC};

const GZIP_HEADER: [u8; 10] = [0x1f, 0x8b, 8, 0, 0, 0, 0, 0, 0, 0xff];
const GZIP_LEVEL: i32 = 6;
/// Independent blocks of at most 64 KiB, without checksums.
const LZ4_HEADER: [u8; 7] = [0x04, 0x22, 0x4d, 0x18, 0x60, 0x40, 0x82];
const LZ4_BLOCK_BYTES: usize = 64 << 10;
const XERIAL_BLOCK_BYTES: usize = 32 << 10;
#[cfg(feature = "zstd")]
const ZSTD_LEVEL: i32 = 3;
/// Limits the memory of high levels, here and in consumers, to that of a 1 MiB window.
#[cfg(feature = "zstd")]
const ZSTD_WINDOW_LOG: u32 = 20;
/// Free space in the output for each call of a streaming library.
const ROOM_BYTES: usize = 16 << 10;

/// Compresses one batch after the other.
pub struct Packer {
    codec: Codec,
    /// Input that does not fill a block yet.
    block: Vec<u8>,
    deflate: Option<(Compress, u32)>,
    crc: Crc,
    snappy: Option<Box<snap::raw::Encoder>>,
    #[cfg(feature = "zstd")]
    zstd: Option<CCtx<'static>>,
}

impl Default for Packer {
    fn default() -> Packer {
        Packer {
            codec: Codec::None,
            block: Vec::new(),
            deflate: None,
            crc: Crc::new(),
            snappy: None,
            #[cfg(feature = "zstd")]
            zstd: None,
        }
    }
}

impl std::fmt::Debug for Packer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Packer({})", self.codec.name())
    }
}

impl Packer {
    /// Begins a batch at the end of `out`. Only gzip and zstd have levels.
    ///
    /// # Errors
    /// The codec's library rejects the level, or has no memory.
    pub fn begin(
        &mut self,
        codec: Codec,
        level: Option<i32>,
        out: &mut Vec<u8>,
    ) -> Result<(), CompressionError> {
        self.codec = codec;
        self.block.clear();
        match codec {
            Codec::None => {}
            Codec::Gzip => {
                let level = level.filter(|it| *it > 0).unwrap_or(GZIP_LEVEL).min(9) as u32;
                match &mut self.deflate {
                    Some((deflate, former)) if *former == level => deflate.reset(),
                    other => *other = Some((Compress::new(Compression::new(level), false), level)),
                }
                self.crc.reset();
                out.extend_from_slice(&GZIP_HEADER);
            }
            Codec::Snappy => {
                out.extend_from_slice(XERIAL_MAGIC);
                out.extend_from_slice(&[0, 0, 0, 1, 0, 0, 0, 1]);
            }
            Codec::Lz4 => out.extend_from_slice(&LZ4_HEADER),
            #[cfg(not(feature = "zstd"))]
            Codec::Zstd => return Err(CompressionError::ZstdMissing),
            #[cfg(feature = "zstd")]
            Codec::Zstd => {
                let failed = |code| damaged(codec, get_error_name(code));
                let context = self.zstd.take().or_else(CCtx::try_create);
                let context = self
                    .zstd
                    .insert(context.ok_or_else(|| damaged(codec, "no memory"))?);
                context.reset(ResetDirective::SessionOnly).map_err(failed)?;
                let level = CParameter::CompressionLevel(level.unwrap_or(ZSTD_LEVEL));
                context.set_parameter(level).map_err(failed)?;
                context
                    .set_parameter(CParameter::WindowLog(ZSTD_WINDOW_LOG))
                    .map_err(failed)?;
            }
        }
        Ok(())
    }

    /// Compresses the next bytes. Some of the result may be held back until [`Packer::finish`].
    ///
    /// # Errors
    /// What the codec's library reports.
    pub fn write(&mut self, mut bytes: &[u8], out: &mut Vec<u8>) -> Result<(), CompressionError> {
        if self.codec == Codec::None {
            out.extend_from_slice(bytes);
            return Ok(());
        }
        let block_bytes = match self.codec {
            Codec::Snappy | Codec::Gzip => XERIAL_BLOCK_BYTES,
            Codec::None | Codec::Lz4 | Codec::Zstd => LZ4_BLOCK_BYTES,
        };
        while !bytes.is_empty() {
            if self.block.len() == block_bytes {
                self.pack_block(false, out)?;
            }
            let (taken, rest) = bytes.split_at(bytes.len().min(block_bytes - self.block.len()));
            self.block.extend_from_slice(taken);
            bytes = rest;
        }
        Ok(())
    }

    /// Ends the batch.
    ///
    /// # Errors
    /// What the codec's library reports.
    pub fn finish(&mut self, out: &mut Vec<u8>) -> Result<(), CompressionError> {
        self.pack_block(true, out)?;
        match self.codec {
            Codec::Gzip => {
                out.extend_from_slice(&self.crc.sum().to_le_bytes());
                out.extend_from_slice(&self.crc.amount().to_le_bytes());
            }
            Codec::Lz4 => out.extend_from_slice(&[0; 4]),
            Codec::None | Codec::Snappy | Codec::Zstd => {}
        }
        Ok(())
    }

    fn pack_block(&mut self, is_last: bool, out: &mut Vec<u8>) -> Result<(), CompressionError> {
        match self.codec {
            Codec::Gzip => self.gzip(is_last, out)?,
            #[cfg(feature = "zstd")]
            Codec::Zstd => self.zstd(is_last, out)?,
            #[cfg(not(feature = "zstd"))]
            Codec::Zstd => return Err(CompressionError::ZstdMissing),
            Codec::Snappy if !self.block.is_empty() => self.snappy(out)?,
            Codec::Lz4 if !self.block.is_empty() => self.lz4(out)?,
            Codec::None | Codec::Snappy | Codec::Lz4 => {}
        }
        self.block.clear();
        Ok(())
    }

    fn gzip(&mut self, is_last: bool, out: &mut Vec<u8>) -> Result<(), CompressionError> {
        let (deflate, _) = self.deflate.as_mut().expect("the batch has begun");
        let flush = if is_last {
            FlushCompress::Finish
        } else {
            FlushCompress::None
        };
        self.crc.update(&self.block);
        let first = deflate.total_in();
        loop {
            out.reserve(ROOM_BYTES);
            let rest = &self.block[(deflate.total_in() - first) as usize..];
            let status = deflate.compress_vec(rest, out, flush);
            let has_ended =
                status.map_err(|error| damaged(Codec::Gzip, error))? == Status::StreamEnd;
            if has_ended || !is_last && deflate.total_in() - first == self.block.len() as u64 {
                return Ok(());
            }
        }
    }

    #[cfg(feature = "zstd")]
    fn zstd(&mut self, is_last: bool, out: &mut Vec<u8>) -> Result<(), CompressionError> {
        let context = self.zstd.as_mut().expect("the batch has begun");
        let directive = match is_last {
            true => ZSTD_EndDirective::ZSTD_e_end,
            false => ZSTD_EndDirective::ZSTD_e_continue,
        };
        let mut input = InBuffer::around(&self.block);
        loop {
            out.reserve(ROOM_BYTES);
            let len = out.len();
            let left = context.compress_stream2(
                &mut OutBuffer::around_pos(out, len),
                &mut input,
                directive,
            );
            let left = left.map_err(|code| damaged(Codec::Zstd, get_error_name(code)))?;
            if input.pos() == self.block.len() && (left == 0 || !is_last) {
                return Ok(());
            }
        }
    }

    fn snappy(&mut self, out: &mut Vec<u8>) -> Result<(), CompressionError> {
        let encoder = self
            .snappy
            .get_or_insert_with(|| Box::new(snap::raw::Encoder::new()));
        let at = out.len() + 4;
        out.resize(at + snap::raw::max_compress_len(self.block.len()), 0);
        let packed = encoder.compress(&self.block, &mut out[at..]);
        let bytes = packed.map_err(|error| damaged(Codec::Snappy, error))?;
        out[at - 4..at].copy_from_slice(&(bytes as u32).to_be_bytes());
        out.truncate(at + bytes);
        Ok(())
    }

    fn lz4(&self, out: &mut Vec<u8>) -> Result<(), CompressionError> {
        let at = out.len() + 4;
        out.resize(
            at + lz4_flex::block::get_maximum_output_size(self.block.len()),
            0,
        );
        let packed = lz4_flex::block::compress_into(&self.block, &mut out[at..]);
        let mut word = packed.map_err(|error| damaged(Codec::Lz4, error))? as u32;
        out.truncate(at + word as usize);
        if word as usize >= self.block.len() {
            out.truncate(at);
            out.extend_from_slice(&self.block);
            word = self.block.len() as u32 | LZ4_STORED;
        }
        out[at - 4..at].copy_from_slice(&word.to_le_bytes());
        Ok(())
    }
}
