//! Reads the committed records of one partition from the bucket, in order.

use std::fmt;
use std::ops::Range;
use std::sync::Arc;

use futures_util::future::join_all;
use highwater_base::Timestamp;
use highwater_base::record_batch::{ATTRIBUTE_LOG_APPEND_TIME, BatchHeader, batches_in};
use highwater_client::driver::Runtime;
use highwater_tiering::Bucket;
use highwater_tiering::format::{Extent, Prefix};
use highwater_tiering::head::Span;
use highwater_tiering::lineage::with_aborted;
use highwater_tiering::object::{Aborted, Chunk, Node};
use highwater_wire::compression::Codec;
use highwater_wire::record_stream::{RawRecord, RecordStream, Streamed};

use crate::error::{RestoreError, retried};

/// One reader loads so many extents at once, and stops adding to them at so many bytes.
const LOADS_MAX: usize = 64;
const LOADED_BYTES_MAX: usize = 4 << 20;
/// An object up to this size takes one request.
const SMALL_OBJECT_BYTES: usize = 1 << 20;

/// Offsets whose records cannot be read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Lost {
    pub offsets: Range<i64>,
    pub why: String,
}

impl Lost {
    /// Offsets of a span that no object has.
    pub fn gap(offsets: Range<i64>) -> Lost {
        Lost {
            offsets,
            why: "they were lost before their upload".into(),
        }
    }
}

impl fmt::Display for Lost {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Range { start, end } = self.offsets;
        write!(out, "offsets {start} to {}: {}", end - 1, self.why)
    }
}

/// An extent that the walk has not reached.
struct Upcoming {
    extent: Extent,
    loaded: Option<Result<Node, RestoreError>>,
}

impl From<Extent> for Upcoming {
    fn from(extent: Extent) -> Upcoming {
        Upcoming {
            extent,
            loaded: None,
        }
    }
}

/// Walks through the chunks of a span.
pub(crate) struct Chunks<'a> {
    bucket: &'a dyn Bucket,
    prefix: Prefix,
    /// The next one is last.
    open: Vec<Upcoming>,
    /// The offsets that it has not passed.
    rest: Range<i64>,
    /// Transactions that count as aborted, whatever their chunks say.
    pub aborted: &'a [Aborted],
    /// It skips the chunks without a timestamp from this one on.
    pub since: Timestamp,
    /// The offsets that it has passed, and that no object has.
    pub gaps: Vec<Range<i64>>,
    /// Chunks that are not from the bucket, and that continue the span.
    pub tail: &'a [(Range<i64>, Arc<Chunk>)],
}

/// A chunk with the offsets of it that count, or why those cannot be read.
pub(crate) struct Piece {
    pub offsets: Range<i64>,
    pub chunk: Result<Arc<Chunk>, RestoreError>,
}

/// What [`Piece::visit`] finds.
pub(crate) enum Entry<'a> {
    /// With the codec of its batch.
    Record(RawRecord<'a>, Codec),
    /// The end of a transaction.
    Marker,
}

impl<'a> Chunks<'a> {
    pub fn new(
        bucket: &'a dyn Bucket,
        prefix: Prefix,
        span: &Span,
        offsets: Range<i64>,
    ) -> Chunks<'a> {
        Chunks {
            bucket,
            prefix,
            open: span
                .extents
                .iter()
                .rev()
                .copied()
                .map(Upcoming::from)
                .collect(),
            rest: span.start.max(offsets.start)..span.end.min(offsets.end),
            aborted: &[],
            since: Timestamp::MIN,
            gaps: Vec::new(),
            tail: &[],
        }
    }

    pub async fn next<R: Runtime>(&mut self) -> Option<Piece> {
        while let Some(Upcoming { extent, loaded }) = self.open.pop() {
            let offsets = extent.from.max(self.rest.start)..extent.to.min(self.rest.end);
            if offsets.is_empty() {
                continue;
            }
            self.pass_gap(offsets.start);
            if extent.max_timestamp < self.since {
                self.rest.start = offsets.end;
                continue;
            }

            let Some(loaded) = loaded else {
                self.open.push(extent.into());
                self.load_ahead::<R>().await;
                continue;
            };
            let chunk = match loaded {
                Ok(Node::List(children)) => {
                    let clipped = children.iter().rev().map(|child| Extent {
                        to: child.to.min(extent.to),
                        ..*child
                    });
                    self.open.extend(clipped.map(Upcoming::from));
                    continue;
                }
                Ok(Node::Chunk(chunk)) => Ok(with_aborted(
                    chunk,
                    offsets.clone(),
                    self.aborted.iter().copied(),
                )),
                Err(error) => Err(error),
            };
            self.rest.start = offsets.end;
            return Some(Piece { offsets, chunk });
        }

        self.pass_gap(self.rest.end);
        self.tail.split_off_first().map(|(offsets, chunk)| Piece {
            offsets: offsets.clone(),
            chunk: Ok(Arc::clone(chunk)),
        })
    }

    /// Loads the next extents that the walk will not skip, in one round trip.
    async fn load_ahead<R: Runtime>(&mut self) {
        let (bucket, prefix) = (self.bucket, self.prefix);
        let mut loads = Vec::new();
        let mut bytes = 0;
        for upcoming in self.open.iter_mut().rev().take(LOADS_MAX) {
            let extent = upcoming.extent;
            if bytes >= LOADED_BYTES_MAX || extent.from >= self.rest.end {
                break;
            }

            bytes += extent
                .small_object_bytes(SMALL_OBJECT_BYTES)
                .unwrap_or(extent.len as usize);
            if upcoming.loaded.is_none() && extent.max_timestamp >= self.since {
                loads.push(async move {
                    let load = async || {
                        Ok(Node::load_whole(bucket, prefix, extent, SMALL_OBJECT_BYTES).await?)
                    };
                    upcoming.loaded = Some(retried::<R, _>(load).await);
                });
            }
        }
        join_all(loads).await;
    }

    fn pass_gap(&mut self, to: i64) {
        if self.rest.start < to {
            self.gaps.push(self.rest.start..to);
            self.rest.start = to;
        }
    }
}

impl Piece {
    /// Visits the markers, and the records that a `read_committed` consumer gets. A batch that cannot be
    /// decoded fails it only after the others were visited.
    pub fn visit(
        self,
        mut take: impl FnMut(&BatchHeader, Entry<'_>) -> Result<(), RestoreError>,
    ) -> Result<(), RestoreError> {
        let (chunk, offsets) = (self.chunk?, self.offsets);
        let bytes = chunk.batches.bytes();
        let mut stream = RecordStream::default();
        let mut result = Ok(());

        for (header, place) in batches_in(bytes) {
            if header.next_offset().0 <= offsets.start || offsets.end <= header.base_offset {
                continue;
            }
            if header.is_control() {
                take(&header, Entry::Marker)?;
            } else if !chunk.is_aborted(&header) {
                match visit_batch(&mut stream, &header, &bytes[place], &offsets, &mut take) {
                    Err(error) if error.is_loss() => result = result.and(Err(error)),
                    other => other?,
                }
            }
        }
        result
    }
}

/// Visits the records of one batch that are within `offsets`, whatever became of their transaction.
pub(crate) fn visit_batch(
    stream: &mut RecordStream,
    header: &BatchHeader,
    batch: &[u8],
    offsets: &Range<i64>,
    take: &mut impl FnMut(&BatchHeader, Entry<'_>) -> Result<(), RestoreError>,
) -> Result<(), RestoreError> {
    let unreadable = |why: String| RestoreError::Batch {
        offset: header.base_offset,
        why,
    };
    let codec = Codec::from_attributes(header.attributes)
        .ok_or_else(|| unreadable("its codec is unknown".into()))?;

    stream.begin(header, codec);
    loop {
        match stream
            .step(header, batch)
            .map_err(|it| unreadable(it.to_string()))?
        {
            Streamed::Record(mut record) if offsets.contains(&record.offset.0) => {
                if header.attributes & ATTRIBUTE_LOG_APPEND_TIME != 0 {
                    record.timestamp = header.max_timestamp;
                }
                take(header, Entry::Record(record, codec))?;
            }
            Streamed::Record(_) | Streamed::Unpacked(_) => {}
            Streamed::End => return Ok(()),
        }
    }
}
