//! Reads the committed records of one partition from the bucket, in order.

use std::ops::{ControlFlow, Range};
use std::sync::Arc;

use highwater_base::Timestamp;
use highwater_base::record_batch::{ATTRIBUTE_LOG_APPEND_TIME, batches_in};
use highwater_client::driver::Runtime;
use highwater_tiering::Bucket;
use highwater_tiering::format::{Extent, Prefix};
use highwater_tiering::object::{Chunk, Node};
use highwater_wire::compression::Codec;
use highwater_wire::record_stream::{RawRecord, RecordStream, Streamed};

use crate::error::{RestoreError, retried};

pub(crate) struct Chunks<'a> {
    bucket: &'a dyn Bucket,
    prefix: Prefix,
    /// The next one is last.
    open: Vec<Extent>,
    /// The first offset that it has not returned.
    pub next: i64,
}

impl<'a> Chunks<'a> {
    pub fn new(
        bucket: &'a dyn Bucket,
        prefix: Prefix,
        extents: &[Extent],
        next: i64,
    ) -> Chunks<'a> {
        Chunks {
            bucket,
            prefix,
            open: extents.iter().rev().copied().collect(),
            next,
        }
    }

    /// The next chunk that has a timestamp from `since` on, with the offsets of it that count.
    pub async fn next<R: Runtime>(
        &mut self,
        since: Timestamp,
    ) -> Option<(Range<i64>, Result<Arc<Chunk>, RestoreError>)> {
        loop {
            let extent = self.open.pop()?;
            let offsets = extent.from.max(self.next)..extent.to;
            if offsets.is_empty() || extent.max_timestamp < since {
                continue;
            }
            let result = match retried::<R, _>(async || {
                Ok(Node::load(self.bucket, self.prefix, extent).await?)
            })
            .await
            {
                Ok(Node::List(all)) => {
                    self.open.extend(all.iter().rev().map(|it| Extent {
                        to: it.to.min(extent.to),
                        ..*it
                    }));
                    continue;
                }
                Ok(Node::Chunk(chunk)) => Ok(chunk),
                Err(error) => Err(error),
            };
            self.next = offsets.end;
            return Some((offsets, result));
        }
    }
}

/// Visits the records within `offsets` that a `read_committed` consumer gets, with their batch's codec.
pub(crate) fn visit(
    chunk: &Chunk,
    offsets: Range<i64>,
    mut take: impl FnMut(RawRecord<'_>, Codec) -> Result<ControlFlow<()>, RestoreError>,
) -> Result<ControlFlow<()>, RestoreError> {
    let bytes = chunk.batches.bytes();
    let mut stream = RecordStream::default();
    for (header, place) in
        batches_in(bytes).filter(|(it, _)| !it.is_control() && !chunk.is_aborted(it))
    {
        let unreadable = |why: String| {
            RestoreError::Other(format!(
                "the batch at offset {} cannot be read: {why}",
                header.base_offset
            ))
        };
        let codec = Codec::from_attributes(header.attributes)
            .ok_or_else(|| unreadable("its codec is unknown".into()))?;
        stream.begin(&header, codec);
        loop {
            match stream
                .step(&header, &bytes[place.clone()])
                .map_err(|it| unreadable(it.to_string()))?
            {
                Streamed::Record(mut record) if offsets.contains(&record.offset.0) => {
                    if header.attributes & ATTRIBUTE_LOG_APPEND_TIME != 0 {
                        record.timestamp = header.max_timestamp;
                    }
                    if take(record, codec)?.is_break() {
                        return Ok(ControlFlow::Break(()));
                    }
                }
                Streamed::Record(_) | Streamed::Unpacked(_) => {}
                Streamed::End => break,
            }
        }
    }
    Ok(ControlFlow::Continue(()))
}
