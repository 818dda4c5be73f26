//! Encodes and decodes the batches of the metadata log, at once or some records at a time.

use highwater_base::record_batch::HEADER_BYTES;
use highwater_base::{BatchHeader, Timestamp};
use highwater_wire::Reader;
use highwater_wire::records::{RecordBatchBuilder, RecordIterator};
use rkyv::util::AlignedVec;

use super::{MetadataRecord, MetadataRecordError, VALUE_VERSION};

/// A batch that is being encoded.
#[derive(Debug, Default)]
pub struct BatchEncoder {
    builder: RecordBatchBuilder,
    value: Vec<u8>,
}

impl BatchEncoder {
    pub fn push(&mut self, record: &MetadataRecord, timestamp: Timestamp) {
        self.value.clear();
        rkyv::api::high::to_bytes_in::<_, rkyv::rancor::Error>(record, &mut self.value)
            .expect("serialising into memory cannot fail");
        // The archive is aligned from its own first byte, so the version is added afterwards.
        self.value.insert(0, VALUE_VERSION);
        self.builder.append(timestamp, None, Some(&self.value), &[]);
    }

    /// Returns the batch, ready for the log.
    #[must_use]
    pub fn finish(self) -> Vec<u8> {
        self.builder.finish()
    }
}

/// Puts records into one record batch, ready for the log.
#[must_use]
pub fn encode_batch(records: &[MetadataRecord], timestamp: Timestamp) -> Vec<u8> {
    let mut encoder = BatchEncoder::default();
    records.iter().for_each(|it| encoder.push(it, timestamp));
    encoder.finish()
}

/// The progress of decoding one batch.
#[derive(Debug, Default)]
pub struct BatchDecoder {
    records: Vec<MetadataRecord>,
    /// The bytes of those records.
    consumed: usize,
    aligned: AlignedVec<16>,
}

impl BatchDecoder {
    /// Decodes at most `count` more records of the same batch, and returns all after the last one.
    ///
    /// # Errors
    /// Bytes that are not what [`encode_batch`] writes.
    pub fn step(
        &mut self,
        header: &BatchHeader,
        batch: &[u8],
        count: usize,
    ) -> Result<Option<Vec<MetadataRecord>>, MetadataRecordError> {
        let left = header.record_count.max(0) as usize - self.records.len();
        self.decode(header, batch, left.min(count))
            .map_err(|reason| MetadataRecordError {
                offset: header.base_offset,
                reason,
            })?;
        Ok((left <= count).then(|| std::mem::take(&mut self.records)))
    }

    fn decode(&mut self, header: &BatchHeader, batch: &[u8], count: usize) -> Result<(), String> {
        let body = batch.get(HEADER_BYTES..).ok_or("no records")?;
        for record in RecordIterator::new(header, &body[self.consumed..]).take(count) {
            let value = record.map_err(|error| error.to_string())?.value;
            let (version, archive) = value.and_then(<[u8]>::split_first).ok_or("empty value")?;
            if *version != VALUE_VERSION {
                return Err(format!("value version {version}, known is {VALUE_VERSION}"));
            }

            self.aligned.clear();
            self.aligned.extend_from_slice(archive);
            let decoded = rkyv::from_bytes::<MetadataRecord, rkyv::rancor::Error>(&self.aligned);
            self.records
                .push(decoded.map_err(|error| error.to_string())?);

            let mut reader = Reader::new(&body[self.consumed..]);
            let length = reader
                .varlong("record.length")
                .expect("the record was just read");
            self.consumed = body.len() - reader.left() + length as usize;
        }
        Ok(())
    }
}

/// Takes the records out of a batch of the metadata log.
///
/// # Errors
/// Bytes that are not what [`encode_batch`] writes.
pub fn decode_batch(
    header: &BatchHeader,
    batch: &[u8],
) -> Result<Vec<MetadataRecord>, MetadataRecordError> {
    let records = BatchDecoder::default().step(header, batch, usize::MAX)?;
    Ok(records.expect("no batch has more records"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn steps_of_any_size_decode_the_same_records() {
        let records = Vec::from_iter((0..6).map(|number| MetadataRecord::GroupConfig {
            group: "g".repeat(number * 50),
            config: Vec::new(),
        }));
        let batch = encode_batch(&records, 1);
        let header = BatchHeader::parse(&batch).unwrap();

        for count in 1..8 {
            let mut decoder = BatchDecoder::default();
            let mut step = || decoder.step(&header, &batch, count).unwrap();
            (1..records.len().div_ceil(count)).for_each(|_| assert_eq!(step(), None));
            assert_eq!(step().as_ref(), Some(&records));
        }
    }
}
