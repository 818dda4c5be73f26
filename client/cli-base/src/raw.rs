//! The stream between `consume --raw` and `produce --raw`: record batches, each with its partition.
//!
//! ```text
//! frame := "HWB1"  partition (int32, big-endian)  one record batch of Kafka's format 2
//!        | "HWE1"  partition (int32, big-endian)  end offset (int64, big-endian)
//! ```
//!
//! An end offset is written only where the batches do not imply it: for an emptied partition, or after
//! transaction markers and aborted records.
//!
//! A batch has its own length, offset and CRC. Streams may be joined with `cat`. A batch is passed on as
//! the broker sent it, unless a copy of it would show other records than those that were read: one of
//! which only a part is wanted, one with gaps, and one with the broker's time are packed anew, with the
//! same codec.

use std::io;

use highwater_base::record_batch::{
    ATTRIBUTE_LOG_APPEND_TIME, BatchHeaderError, patch_offset_and_epoch,
};
use highwater_base::{BatchHeader, Epoch, Offset};
use highwater_client::FetchedRecord;
use highwater_client::consumer::Fetched;
use highwater_wire::compression::Codec;
use highwater_wire::records::RecordBatchBuilder;

const MAGIC: &[u8; 4] = b"HWB1";
const END_MAGIC: &[u8; 4] = b"HWE1";
const HEAD_BYTES: usize = 8;

/// One frame of a stream.
#[derive(Debug)]
pub struct Frame<'a> {
    pub partition: i32,
    pub content: Content<'a>,
}

#[derive(Debug)]
pub enum Content<'a> {
    Batch {
        header: BatchHeader,
        bytes: &'a [u8],
    },
    /// The source partition was read up to this offset.
    End { offset: i64 },
}

impl Frame<'_> {
    pub fn bytes(&self) -> usize {
        match self.content {
            Content::Batch { bytes, .. } => HEAD_BYTES + bytes.len(),
            Content::End { offset } => HEAD_BYTES + size_of_val(&offset),
        }
    }
}

/// The frame at the front of `bytes`; `None` until all of it is there.
pub fn parse(bytes: &[u8]) -> Result<Option<Frame<'_>>, String> {
    let magic = &bytes[..bytes.len().min(MAGIC.len())];
    if !MAGIC.starts_with(magic) && !END_MAGIC.starts_with(magic) {
        return Err("this is not what `highwater consume --raw` prints".to_string());
    }
    let Some((&[_, _, _, _, a, b, c, d], rest)) = bytes.split_first_chunk::<HEAD_BYTES>() else {
        return Ok(None);
    };
    let partition = i32::from_be_bytes([a, b, c, d]);
    if partition < 0 {
        return Err(format!("invalid partition {partition}"));
    }
    let frame = |content| Frame { partition, content };
    if magic == END_MAGIC {
        let offset = rest.first_chunk().copied().map(i64::from_be_bytes);
        return Ok(offset.map(|offset| frame(Content::End { offset })));
    }
    let header = match BatchHeader::parse(rest) {
        Ok(header) => header,
        Err(BatchHeaderError::Truncated { .. }) => return Ok(None),
        Err(error) => return Err(error.to_string()),
    };
    let batch = rest.get(..header.total_bytes());
    Ok(batch.map(|bytes| frame(Content::Batch { header, bytes })))
}

/// Appends the frame for the end offset of a partition.
pub fn push_end(partition: i32, offset: i64, out: &mut Vec<u8>) {
    out.extend_from_slice(END_MAGIC);
    out.extend_from_slice(&partition.to_be_bytes());
    out.extend_from_slice(&offset.to_be_bytes());
}

/// Appends the frames of `records`, which are some or all of those that were fetched.
pub fn push(fetched: &Fetched, records: &[&FetchedRecord], out: &mut Vec<u8>) -> io::Result<()> {
    let mut push_frame = |batch: &[u8]| {
        out.extend_from_slice(MAGIC);
        out.extend_from_slice(&fetched.partition.to_be_bytes());
        out.extend_from_slice(batch);
    };
    let header = BatchHeader::parse(&fetched.batch).map_err(io::Error::other)?;
    let is_all = records.len() as i64 == i64::from(header.last_offset_delta) + 1;
    if is_all && header.attributes & ATTRIBUTE_LOG_APPEND_TIME == 0 {
        push_frame(&fetched.batch);
        return Ok(());
    }
    let codec = Codec::from_attributes(header.attributes).unwrap_or(Codec::None);
    for run in records.chunk_by(|one, next| one.offset + 1 == next.offset) {
        let mut builder = RecordBatchBuilder::new();
        for record in run {
            let headers = record.headers.iter();
            let headers: Vec<_> = headers
                .map(|(name, value)| (name.as_str(), value.as_deref()))
                .collect();
            builder.append(
                record.timestamp,
                record.key.as_deref(),
                record.value.as_deref(),
                &headers,
            );
        }
        let mut batch = builder.into_batch(codec).map_err(io::Error::other)?;
        patch_offset_and_epoch(&mut batch, Offset(run[0].offset), Epoch(0));
        push_frame(&batch);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_end_offset_is_parsed_once_it_is_complete() {
        let mut stream = Vec::new();
        push_end(7, 300, &mut stream);
        let frame = parse(&stream).expect("valid").expect("whole");
        assert_eq!((frame.partition, frame.bytes()), (7, stream.len()));
        assert!(matches!(frame.content, Content::End { offset: 300 }));
        assert!((0..stream.len()).all(|cut| matches!(parse(&stream[..cut]), Ok(None))));
    }

    #[test]
    fn a_whole_batch_is_passed_on_and_parts_of_one_keep_their_offsets() {
        let mut builder = RecordBatchBuilder::new();
        (0..4).for_each(|_| builder.append(0, None, None, &[]));
        let record = |offset| FetchedRecord {
            offset,
            ..FetchedRecord::default()
        };
        let fetched = Fetched {
            topic: "t".into(),
            partition: 7,
            records: (0..4).map(record).collect(),
            batch: builder.into_batch(Codec::Lz4).expect("packed"),
        };
        let stream = |offsets: &[usize]| {
            let records: Vec<_> = offsets.iter().map(|at| &fetched.records[*at]).collect();
            let mut out = Vec::new();
            push(&fetched, &records, &mut out).expect("packed");
            out
        };
        let whole = stream(&[0, 1, 2, 3]);
        let frame = parse(&whole).expect("valid").expect("whole");
        assert_eq!(frame.partition, 7);
        assert!(
            matches!(frame.content, Content::Batch { bytes, .. } if bytes == &fetched.batch[..])
        );
        assert!((0..whole.len()).all(|cut| matches!(parse(&whole[..cut]), Ok(None))));
        assert!(parse(b"hello\n").is_err());

        let parts = stream(&[0, 2, 3]);
        let first = parse(&parts).expect("valid").expect("whole");
        let second = parse(&parts[first.bytes()..])
            .expect("valid")
            .expect("whole");
        let told = [first, second].map(|frame| match frame.content {
            Content::Batch { header, .. } => {
                (header.base_offset, header.record_count, header.codec())
            }
            Content::End { .. } => panic!("not a batch"),
        });
        assert_eq!(told, [(0, 1, 3), (2, 2, 3)]);
    }
}
