//! `compression.type`: a checked batch with another codec is compressed again, a part at a time. Its
//! records, producer and sequence stay as they are.

use highwater_base::record_batch::{ATTRIBUTE_CODEC_MASK, HEADER_BYTES};
use highwater_base::{BatchHeader, ErrorCode, SharedSlice};
use highwater_meta::config::TopicConfig;
use highwater_wire::batch_walk::UNPACKED_BYTES_MAX;
use highwater_wire::compression::{Codec, CompressionError};
use highwater_wire::pack::Packer;
use highwater_wire::unpack::Unpacker;

use crate::base::batch_check::Refusal;

/// The codec that the topic wants for a batch, if it is another than the batch's.
#[inline]
pub fn target(config: &TopicConfig, batch: &[u8]) -> Option<Codec> {
    config
        .codec
        .filter(|codec| BatchHeader::parse(batch).is_ok_and(|it| it.codec() != *codec as u8))
}

/// Compresses the first batch in the core's line.
#[derive(Debug, Default)]
pub struct Recompressor {
    unpacker: Unpacker,
    packer: Packer,
    /// Work since [`Recompressor::take_work`], in bytes of decompression.
    work: usize,
}

/// A batch that is being compressed.
#[derive(Debug)]
pub struct Recompression {
    codec: Codec,
    /// Of an uncompressed batch, how much was taken.
    taken: usize,
    output: Vec<u8>,
}

fn failed(error: CompressionError) -> Refusal {
    Refusal::new(ErrorCode::InvalidRecord, error.to_string())
}

impl Recompressor {
    /// The work that was done since the last call.
    pub fn take_work(&mut self) -> usize {
        std::mem::take(&mut self.work)
    }

    /// Begins a batch.
    pub fn begin(
        &mut self,
        header: &BatchHeader,
        codec: Codec,
        config: &TopicConfig,
    ) -> Result<Recompression, Refusal> {
        let source = Codec::from_attributes(header.attributes).expect("the batch was checked");
        self.unpacker.begin(source, UNPACKED_BYTES_MAX);
        let mut output = vec![0; HEADER_BYTES];
        self.packer
            .begin(codec, config.compression_level(), &mut output)
            .map_err(failed)?;
        Ok(Recompression {
            codec,
            taken: 0,
            output,
        })
    }

    /// Goes on for about `work_max`. At the end it returns the new batch.
    pub fn go_on(
        &mut self,
        state: &mut Recompression,
        (header, batch): (&BatchHeader, &[u8]),
        config: &TopicConfig,
        work_max: usize,
    ) -> Result<Option<(BatchHeader, SharedSlice)>, Refusal> {
        let cost = match state.codec {
            Codec::None => 2,
            Codec::Snappy | Codec::Lz4 => 8,
            Codec::Zstd => 16,
            Codec::Gzip => 64,
        };
        let body = &batch[HEADER_BYTES..];
        let mut is_last = false;
        while !is_last {
            if self.work >= work_max {
                return Ok(None);
            }
            let piece = match header.codec() {
                0 => &body[state.taken..body.len().min(state.taken + (32 << 10))],
                _ => self.unpacker.next(body).map_err(failed)?,
            };
            (state.taken, is_last) = (state.taken + piece.len(), piece.is_empty());
            self.work += cost * (piece.len() + 512);
            match is_last {
                true => self.packer.finish(&mut state.output).map_err(failed)?,
                false => self
                    .packer
                    .write(piece, &mut state.output)
                    .map_err(failed)?,
            }
            if state.output.len() > config.max_message_bytes {
                let (allowed, codec) = (config.max_message_bytes, state.codec.name());
                let message = format!(
                    "with the topic's compression.type ({codec}) the batch exceeds max.message.bytes, \
                     {allowed}; send smaller batches"
                );
                return Err(Refusal::new(ErrorCode::MessageTooLarge, message));
            }
        }
        let attributes = header.attributes & !ATTRIBUTE_CODEC_MASK | state.codec as i16;
        let header = BatchHeader {
            attributes,
            ..*header
        }
        .seal(&mut state.output);
        Ok(Some((header, std::mem::take(&mut state.output).into())))
    }
}
