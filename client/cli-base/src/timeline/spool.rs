//! Separates a saved stream into its partitions, in a temporary file.
//!
//! `consume` prints batches as they arrive, so one partition may be gigabytes ahead of another. The file
//! has a linked list of chunks for each: the position of the next chunk, the length, and one record batch.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read};
use std::os::unix::fs::FileExt;
use std::path::Path;

use highwater_client::FetchedRecord;
use highwater_client::calls::BatchReader;
use highwater_wire::records::RecordBatchBuilder;
use rustix::fs::{Mode, OFlags};

use super::{ANY_PARTITION, CHUNK_BYTES_MIN, Lane};
use crate::moment::Moment;
use crate::produce::json_stream::{JsonStream, Part};
use crate::{CommandError, raw, record_json};

const HEAD_BYTES: usize = 16;
/// The position after a partition's last chunk.
const END: i64 = i64::MAX;
const PARTITIONS_MAX: usize = 10_000;
const PIECE_BYTES: u64 = 256 << 10;
/// Of one JSON object or batch.
const PART_BYTES_MAX: usize = 128 << 20;

#[derive(Default)]
struct Chain {
    open: RecordBatchBuilder,
    first: Option<i64>,
    last: Option<i64>,
}

#[derive(Default)]
struct Chains(BTreeMap<(String, i32), Chain>);

pub(super) struct Spool {
    file: File,
    end: u64,
}

fn unusable(error: io::Error) -> String {
    format!("cannot use the temporary file: {error}; choose another --spool-dir")
}

impl Chains {
    fn add(
        &mut self,
        spool: &mut Spool,
        topic: String,
        partition: Option<i32>,
        record: &FetchedRecord,
    ) -> Result<(), String> {
        let lane = (topic, partition.unwrap_or(ANY_PARTITION));
        let partition = partition.unwrap_or(0);
        if self.0.len() > PARTITIONS_MAX || partition as usize >= PARTITIONS_MAX {
            return Err(format!(
                "partition is {partition}; allowed are {PARTITIONS_MAX} partitions, numbered from 0"
            ));
        }
        let chain = self.0.entry(lane).or_default();
        let headers = Vec::from_iter(
            record
                .headers
                .iter()
                .map(|(name, value)| (name.as_str(), value.as_deref())),
        );
        chain.open.append(
            record.timestamp,
            record.key.as_deref(),
            record.value.as_deref(),
            &headers,
        );
        if chain.open.bytes() >= CHUNK_BYTES_MIN {
            spool.write(chain).map_err(unusable)?;
        }
        Ok(())
    }

    fn add_object(&mut self, spool: &mut Spool, object: &[u8]) -> Result<(), String> {
        let it = record_json::parse(object)?;
        if it.is_decoded {
            return Err("the record was decoded; save it with `consume --raw`".into());
        }
        let timestamp = match it.timestamp {
            Some(Moment::Absolute { wall_ms }) => wall_ms,
            Some(Moment::Ago { .. }) | None => -1,
        };
        let record = FetchedRecord {
            offset: 0,
            timestamp,
            key: it.key,
            value: it.value,
            headers: it.headers,
        };
        self.add(spool, it.topic, it.partition, &record)
    }

    /// Takes the complete frames out of `bytes`.
    fn add_frames(&mut self, spool: &mut Spool, bytes: &mut Vec<u8>) -> Result<(), String> {
        let mut taken = 0;
        while let Some(frame) = raw::parse(&bytes[taken..])? {
            taken += frame.bytes();
            if let raw::Content::Batch { bytes, .. } = frame.content
                && let Some(batch) = BatchReader::from(bytes.to_vec()).read()?
            {
                batch.records().try_for_each(|it| {
                    self.add(spool, String::new(), Some(frame.partition), &it.into())
                })?;
            }
        }
        bytes.drain(..taken);
        Ok(())
    }

    fn add_all(&mut self, spool: &mut Spool, input: &mut dyn Read) -> Result<(), String> {
        // A raw stream has no byte order mark, so it passes unchanged.
        let mut input = crate::text_stream::as_utf8(input).map_err(|it| it.to_string())?;
        let mut objects = JsonStream::new();
        let mut pending = Vec::new();
        let mut is_raw = None;
        loop {
            let read = Read::take(&mut input, PIECE_BYTES).read_to_end(&mut pending);
            let has_ended = matches!(read, Ok(0));
            if *is_raw.get_or_insert(pending.starts_with(b"HW")) {
                read.map_err(|it| it.to_string())?;
                self.add_frames(spool, &mut pending)?;
            } else {
                objects.push((!has_ended).then_some(&pending));
                pending.clear();
                while let Some(Part { line, object }) = objects.next_object() {
                    object
                        .and_then(|it| self.add_object(spool, it))
                        .map_err(|why| format!("line {line}: {why}"))?;
                }
                // The line of a failed read is known once the objects before it are taken.
                read.map_err(|why| format!("line {}: {why}", objects.line()))?;
            }
            if pending.len() + objects.pending_bytes() > PART_BYTES_MAX {
                return Err("a record or batch has more than 128 MiB".into());
            }
            if has_ended {
                return pending
                    .is_empty()
                    .then_some(())
                    .ok_or("it ends in the middle of a batch".into());
            }
        }
    }
}

impl Spool {
    pub fn fill(
        input: &mut dyn Read,
        directory: &Path,
    ) -> Result<(Spool, Vec<Lane>), CommandError> {
        let failed =
            |error| CommandError::Failed(format!("{}: {}", directory.display(), unusable(error)));
        let file = rustix::fs::open(directory, OFlags::TMPFILE | OFlags::RDWR, Mode::RUSR)
            .map_err(|it| failed(it.into()))?;
        let mut spool = Spool {
            file: file.into(),
            end: 0,
        };
        let mut chains = Chains::default();
        chains
            .add_all(&mut spool, input)
            .map_err(|why| CommandError::Failed(format!("cannot replay the file: {why}")))?;
        let mut lanes = Vec::new();
        for ((topic, partition), mut chain) in chains.0 {
            if chain.open.record_count() > 0 {
                spool.write(&mut chain).map_err(failed)?;
            }
            lanes.push(Lane {
                topic: topic.into(),
                partition,
                unread: chain.first.unwrap_or(END)..END,
                ..Lane::default()
            });
        }
        Ok((spool, lanes))
    }

    fn write(&mut self, chain: &mut Chain) -> io::Result<()> {
        let batch = std::mem::take(&mut chain.open).finish();
        let chunk = [
            &END.to_le_bytes()[..],
            &(batch.len() as i64).to_le_bytes(),
            &batch,
        ]
        .concat();
        self.file.write_all_at(&chunk, self.end)?;
        chain.first.get_or_insert(self.end as i64);
        if let Some(previous) = chain.last.replace(self.end as i64) {
            self.file
                .write_all_at(&self.end.to_le_bytes(), previous as u64)?;
        }
        self.end += chunk.len() as u64;
        Ok(())
    }

    /// Reads the chunk at `position`, and moves that to the partition's next one.
    pub fn read(&self, position: &mut i64) -> Result<Vec<u8>, CommandError> {
        let read = |into: &mut [u8], at| {
            self.file
                .read_exact_at(into, at)
                .map_err(|it| CommandError::Failed(unusable(it)))
        };
        let mut head = [[0; 8]; 2];
        read(head.as_flattened_mut(), *position as u64)?;
        let [next, length] = head.map(i64::from_le_bytes);
        let mut batch = vec![0; length as usize];
        read(&mut batch, *position as u64 + HEAD_BYTES as u64)?;
        *position = next;
        Ok(batch)
    }
}
