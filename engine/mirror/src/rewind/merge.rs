//! Unites the records of two logs that have the same history, but have compacted it differently.

use std::ops::Range;

use highwater_base::{BatchHeader, Epoch, Offset};
use highwater_client::Codec;
use highwater_compaction::stretcher::{SPAN_MAX, Stretcher};
use highwater_wire::record_stream::{RawRecord, RecordStream, StreamError, Streamed};

use crate::batches::Position;

/// Walks once through the records of batches that a `Converter` has made.
struct Records<'a> {
    batches: Vec<(BatchHeader, Codec, &'a [u8])>,
    /// The index of the batch that `stream` is in.
    current: usize,
    stream: RecordStream,
    offsets: Range<i64>,
}

impl<'a> Records<'a> {
    fn within(batches: &'a [Vec<u8>], offsets: &Range<i64>) -> Records<'a> {
        let mut batches = Vec::from_iter(batches.iter().map(|batch| {
            let header = BatchHeader::parse(batch).expect("the converter has sealed it");
            let codec = Codec::from_attributes(header.attributes).expect("the converter knows it");
            (header, codec, &batch[..])
        }));
        batches.retain(|(header, ..)| {
            !header.is_control()
                && header.base_offset < offsets.end
                && offsets.start < header.next_offset().0
        });

        let mut records = Records {
            batches,
            current: 0,
            stream: RecordStream::default(),
            offsets: offsets.clone(),
        };
        records.enter(0);
        records
    }

    fn enter(&mut self, index: usize) {
        self.current = index;
        if let Some((header, codec, _)) = self.batches.get(index) {
            self.stream.begin(header, *codec);
        }
    }

    /// Passes the next record at or after `from` to `take`.
    fn next<T>(
        &mut self,
        from: i64,
        take: impl FnOnce((&BatchHeader, Codec), &RawRecord<'_>) -> T,
    ) -> Result<Option<T>, StreamError> {
        while let Some((header, codec, batch)) = self.batches.get(self.current) {
            match self.stream.step(header, batch)? {
                Streamed::Record(record) if (from..self.offsets.end).contains(&record.offset.0) => {
                    return Ok(Some(take((header, *codec), &record)));
                }
                Streamed::Record(_) | Streamed::Unpacked(_) => {}
                Streamed::End => self.enter(self.current + 1),
            }
        }
        Ok(None)
    }
}

/// The batches with each record that either log has between the position and `end`.
pub(super) fn merge(
    logs: [&[Vec<u8>]; 2],
    position: &mut Position,
    end: i64,
) -> Result<Vec<Vec<u8>>, String> {
    let unreadable =
        |error: StreamError| format!("a batch before offset {end} is corrupt: {error}");
    let offsets = position.read..end;
    // A record borrows its stream, so a second stream finds the offset that comes next in each log.
    let mut scouts = logs.map(|log| Records::within(log, &offsets));
    let mut readers = logs.map(|log| Records::within(log, &offsets));
    let mut upcoming = [None; 2];

    let mut merged = Vec::new();
    let mut stretcher = Stretcher::default();
    stretcher.imports = true;
    let (mut last_log, mut last_batch) = (0, None);
    loop {
        for (next, scout) in upcoming.iter_mut().zip(&mut scouts) {
            if next.is_none_or(|offset| offset < position.read) {
                *next = scout
                    .next(position.read, |_, record| record.offset.0)
                    .map_err(unreadable)?;
            }
        }
        let Some(offset) = upcoming.into_iter().flatten().min() else {
            break;
        };

        // Timestamps are relative to their batch, so the records of two batches never share one.
        let log = if upcoming[last_log] == Some(offset) {
            last_log
        } else {
            1 - last_log
        };
        let batch = Some(scouts[log].current);
        if (log, batch) != (last_log, last_batch) {
            stretcher
                .close(&mut |_, batch| merged.push(batch.to_vec()))
                .map_err(unreadable)?;
            if offset - position.written >= SPAN_MAX {
                position.cover(offset, &mut merged)?;
            }
            stretcher.next = Offset(position.written);
            (last_log, last_batch) = (log, batch);
        }

        let put = readers[log].next(offset, |source, record| {
            position.timestamp = source.0.max_timestamp;
            stretcher.put(source, record, Epoch(0), &mut |_, batch| {
                merged.push(batch.to_vec())
            })
        });
        put.and_then(Option::transpose).map_err(unreadable)?;
        position.read = offset + 1;
        position.written = offset + 1;
    }

    stretcher
        .close(&mut |_, batch| merged.push(batch.to_vec()))
        .map_err(unreadable)?;
    position.read = end;
    Ok(merged)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use highwater_base::prng::Prng;
    use highwater_wire::records::RecordBatchBuilder;

    use super::*;
    use highwater_base::gap::gap_marker;

    /// Batches and markers at random offsets, which it adds to `all`. A record's timestamp is its offset.
    fn log(prng: &mut Prng, all: &mut BTreeSet<i64>) -> Vec<Vec<u8>> {
        let (mut batches, mut next) = (Vec::new(), 0);
        for _ in 0..prng.below(12) {
            next += if prng.chance(1, 20) {
                SPAN_MAX
            } else {
                prng.below(4) as i64
            };
            let offsets = next..next + 1 + prng.below(8) as i64;
            next = offsets.end;
            if prng.chance(1, 5) {
                batches.push(gap_marker(offsets, -1));
                continue;
            }

            let mut builder = RecordBatchBuilder::new();
            offsets
                .clone()
                .for_each(|offset| builder.append(offset, Some(b"key"), None, &[]));
            let mut batch = builder
                .into_batch(Codec::ALL[prng.below(5) as usize])
                .unwrap();
            let mut header = BatchHeader::parse(&batch).unwrap();
            header.base_offset = offsets.start;
            header.seal(&mut batch);
            batches.push(batch);
            all.extend(offsets);
        }
        batches
    }

    #[test]
    fn a_merged_log_is_contiguous_and_has_each_record_once() {
        for seed in 0..200 {
            let (mut prng, mut all) = (Prng::new(seed), BTreeSet::new());
            let logs = [(); 2].map(|()| log(&mut prng, &mut all));
            let start = prng.below(10) as i64;
            let (mut position, mut merged) = (Position::at(start), Vec::new());
            for end in [start + prng.below(40) as i64, 1 << 37] {
                merged.extend(merge([&logs[0], &logs[1]], &mut position, end).unwrap());
            }

            let mut next = start;
            for batch in &merged {
                let header = BatchHeader::parse(batch).unwrap();
                assert!(
                    header.is_imported() && header.base_offset == next,
                    "seed {seed}: {header:?}"
                );
                next = header.next_offset().0;
            }
            let mut records = Records::within(&merged, &(0..i64::MAX));
            let found = std::iter::from_fn(|| {
                records
                    .next(0, |_, it| (it.offset.0, it.timestamp))
                    .unwrap()
            });
            let expected = all.range(start..).map(|offset| (*offset, *offset));
            assert_eq!(
                Vec::from_iter(found),
                Vec::from_iter(expected),
                "seed {seed}"
            );
        }
    }
}
