//! Copies the records of one partition from the bucket into its new log, at their offsets.
//!
//! A batch begins where the previous one ended, as after compaction, so the log has no gap between batches.

use highwater_base::record_batch::{BatchHeader, HEADER_BYTES, IMPORTED_EPOCH};
use highwater_client::driver::Runtime;
use highwater_client::driver::any_runtime::Client;
use highwater_wire::compression::{Codec, compress};
use highwater_wire::record_stream::RawRecord;
use highwater_wire::records::varlong_bytes;
use highwater_wire::writer::put_varlong;

use crate::calls::Import;
use crate::error::{RestoreError, retried};
use crate::records::{Chunks, Entry};
use crate::selection::Selection;

/// Before compression.
const BATCH_BYTES: usize = 256 << 10;

struct Batcher {
    header: BatchHeader,
    codec: Codec,
    body: Vec<u8>,
    ready: Vec<Vec<u8>>,
}

fn empty_at(base_offset: i64) -> BatchHeader {
    BatchHeader {
        base_offset,
        batch_length: 0,
        partition_leader_epoch: -1,
        magic: 2,
        crc: 0,
        attributes: 0,
        last_offset_delta: -1,
        base_timestamp: -1,
        max_timestamp: -1,
        producer_id: -1,
        producer_epoch: IMPORTED_EPOCH,
        base_sequence: -1,
        record_count: 0,
    }
}

impl Batcher {
    fn push(&mut self, record: RawRecord<'_>, codec: Codec) -> Result<(), RestoreError> {
        if self.body.len() + record.tail.len() > BATCH_BYTES
            || record
                .timestamp
                .checked_sub(self.header.base_timestamp)
                .is_none()
        {
            self.flush()?;
        }
        while record.offset.0 - self.header.base_offset >= i32::MAX.into() {
            if self.body.is_empty() {
                self.header.last_offset_delta = i32::MAX - 1;
            }
            self.flush()?;
        }
        let header = &mut self.header;
        if self.body.is_empty() {
            header.base_timestamp = record.timestamp;
        }
        if codec != Codec::None {
            self.codec = codec;
        }
        let deltas = [
            record.timestamp - header.base_timestamp,
            record.offset.0 - header.base_offset,
        ];
        put_varlong(
            &mut self.body,
            (1 + deltas.map(varlong_bytes).iter().sum::<usize>() + record.tail.len()) as i64,
        );
        self.body.push(0);
        deltas
            .iter()
            .for_each(|it| put_varlong(&mut self.body, *it));
        self.body.extend_from_slice(record.tail);
        header.last_offset_delta = deltas[1] as i32;
        header.max_timestamp = header.max_timestamp.max(record.timestamp);
        header.record_count += 1;
        Ok(())
    }

    fn flush(&mut self) -> Result<(), RestoreError> {
        if self.header.last_offset_delta >= 0 {
            let codec = std::mem::replace(&mut self.codec, Codec::None);
            let body =
                compress(codec, &self.body).map_err(|it| RestoreError::Other(it.to_string()))?;
            let mut batch = [&[0; HEADER_BYTES], &body[..]].concat();
            self.header = empty_at(
                BatchHeader {
                    attributes: codec as i16,
                    ..self.header
                }
                .seal(&mut batch)
                .next_offset()
                .0,
            );
            self.body.clear();
            self.ready.push(batch);
        }
        Ok(())
    }
}

/// Imports the selected records of the chunks. The log ends at `end` so far.
pub(crate) async fn import<R: Runtime>(
    client: &Client<R>,
    (topic, partition): (&str, i32),
    mut chunks: Chunks<'_>,
    end: i64,
    selection: &Selection,
) -> Result<(), RestoreError> {
    let mut batcher = Batcher {
        header: empty_at(end),
        codec: Codec::None,
        body: Vec::new(),
        ready: Vec::new(),
    };
    let send = async |batcher: &mut Batcher| -> Result<(), RestoreError> {
        for batch in batcher.ready.drain(..) {
            let call = Import {
                topic,
                partition,
                batch,
            };
            retried::<R, _>(async || Ok(client.call_leader(topic, partition, &call).await?))
                .await?;
        }
        Ok(())
    };

    // Small objects share a batch, or each would wait for a write of the cluster.
    while let Some(piece) = chunks.next::<R>().await {
        let offsets = piece.offsets.clone();
        let read = piece.visit(|header, entry| match entry {
            Entry::Record(record, codec) if selection.takes(header, &record) => {
                batcher.push(record, codec)
            }
            Entry::Record(..) | Entry::Marker => Ok(()),
        });
        selection.excuse(&offsets, read)?;
        send(&mut batcher).await?;
    }

    batcher.flush()?;
    send(&mut batcher).await
}
