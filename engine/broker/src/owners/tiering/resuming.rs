//! The broker's part in bringing a short log to the end of the bucket.

use std::collections::BTreeMap;

use highwater_base::record_batch::HEADER_BYTES;
use highwater_base::{BatchHeader, Offset};
use highwater_meta::Change;
use highwater_meta::image::archive::{Proposal, Resumption};
use highwater_store::{AppendError, LogId};
use highwater_wire::compression::{Codec, compress};
use highwater_wire::record_stream::{RecordStream, StreamError, Streamed};

use crate::core::Core;
use crate::parts::context::Context;

/// In one change of the metadata. Leaders repeat the others at their next check.
const PROPOSALS_MAX: usize = 1000;

/// What the leaders of this core want the metadata to record.
#[derive(Debug, Default)]
pub(crate) struct Proposals(BTreeMap<LogId, Proposal>);

impl Proposals {
    pub fn add(&mut self, core: &Core, log: LogId, offset: i64) {
        let Some(settings) = core
            .tiers
            .settings(log)
            .filter(|_| self.0.len() < PROPOSALS_MAX)
        else {
            return;
        };
        let proposal = Proposal {
            topic_id: settings.prefix.topic.0,
            partition: settings.prefix.partition as i32,
            number: settings.prefix.number,
            accepted_ms: settings.accepted_ms,
            resumption: Resumption {
                epoch: core.store.epoch(log).0,
                offset,
            },
        };
        self.0.insert(log, proposal);
    }

    pub fn take(&mut self) -> Option<Change> {
        (!self.0.is_empty())
            .then(|| Change::Resume(std::mem::take(&mut self.0).into_values().collect()))
    }
}

/// Why a batch from the bucket is not appended.
#[derive(Debug, thiserror::Error)]
pub(super) enum ResumeError {
    #[error(transparent)]
    Append(#[from] AppendError),
    #[error("an uploaded batch cannot be read: {0}")]
    Unreadable(#[from] StreamError),
    #[error("an uploaded batch has an unknown codec")]
    UnknownCodec,
}

/// The part of a batch from an offset within it.
fn rest_of(
    header: &BatchHeader,
    batch: &[u8],
    from: Offset,
) -> Result<(BatchHeader, Vec<u8>), ResumeError> {
    let codec = Codec::from_attributes(header.attributes).ok_or(ResumeError::UnknownCodec)?;
    let mut rest = BatchHeader {
        base_offset: from.0,
        last_offset_delta: (header.last_offset().0 - from.0) as i32,
        record_count: 0,
        ..*header
    };

    let (mut stream, mut body) = (RecordStream::default(), Vec::new());
    stream.begin(header, codec);
    loop {
        match stream.step(header, batch)? {
            Streamed::Record(record) if record.offset >= from => {
                record.put_head(from, &mut body);
                body.extend_from_slice(record.tail);
                rest.record_count += 1;
            }
            Streamed::Record(_) | Streamed::Unpacked(_) => {}
            Streamed::End => break,
        }
    }

    let body = compress(codec, &body).map_err(StreamError::from)?;
    let mut bytes = [&[0; HEADER_BYTES], &body[..]].concat();
    Ok((rest.seal(&mut bytes), bytes))
}

/// Appends the batches as far as they continue the log. Its leader offers the rest again.
pub(super) fn append(
    cx: &mut Context<'_>,
    log: LogId,
    batches: &[Vec<u8>],
) -> Result<(), ResumeError> {
    for batch in batches {
        let header = BatchHeader::parse(batch).expect("the core has built it");
        let end = cx.core.store.log_end(log);
        if !cx.core.may_append(log)
            || !(header.base_offset..header.next_offset().0).contains(&end.0)
        {
            break;
        }

        // Compaction may have merged uploaded batches with later ones, before those were uploaded.
        let rest = (header.base_offset < end.0)
            .then(|| rest_of(&header, batch, end))
            .transpose()?;
        let (header, batch) = rest
            .as_ref()
            .map_or((header, batch), |(header, bytes)| (*header, bytes));

        // No client has sent these offsets, so the meters do not count them.
        match cx.core.store.append(log, cx.now, &header, batch, None) {
            Ok(_) => cx.core.note_appended(log),
            Err(AppendError::Busy | AppendError::NoMemory) => break,
            Err(error) => return Err(error.into()),
        }
    }
    Ok(())
}
