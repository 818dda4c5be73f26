//! Encodes and decodes the batches of the metadata log, at once or some records at a time.

use highwater_base::record_batch::HEADER_BYTES;
use highwater_base::{BatchHeader, Timestamp};
use highwater_wire::Reader;
use highwater_wire::compression::Codec;
use highwater_wire::records::{RecordBatchBuilder, RecordIterator};
use rkyv::util::AlignedVec;

use super::{MetadataRecord, MetadataRecordError, VALUE_VERSION};

/// A step ends after so many bytes. Their new pages cost more time than their encoding.
const STEP_BYTES: usize = 32 << 10;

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

    /// Takes as many of the records as fit one step.
    pub fn step(
        &mut self,
        records: &mut impl Iterator<Item = MetadataRecord>,
        timestamp: Timestamp,
    ) {
        let mut bytes = 0;
        while bytes < STEP_BYTES
            && let Some(record) = records.next()
        {
            self.push(&record, timestamp);
            bytes += self.value.len();
        }
    }

    /// Returns the batch, ready for the log.
    #[must_use]
    pub fn finish(self) -> Vec<u8> {
        let batch = self.builder.into_batch(Codec::None);
        batch.expect("only compression can fail")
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
    /// Decodes `count` more records of the same batch, or fewer large ones. Returns all after the last one.
    ///
    /// # Errors
    /// Bytes that are not what [`encode_batch`] writes.
    pub fn step(
        &mut self,
        header: &BatchHeader,
        batch: &[u8],
        count: usize,
    ) -> Result<Option<Vec<MetadataRecord>>, MetadataRecordError> {
        let total = header.record_count.max(0) as usize;
        let left = total - self.records.len();
        if self.records.is_empty() {
            // Growing would copy megabytes in one step. The header alone is no reason to allocate them.
            let possible = batch.len() / size_of::<rkyv::Archived<MetadataRecord>>();
            self.records.reserve_exact(total.min(possible));
        }

        self.decode(header, batch, left.min(count))
            .map_err(|reason| MetadataRecordError {
                offset: header.base_offset,
                reason,
            })?;
        Ok((self.records.len() == total).then(|| std::mem::take(&mut self.records)))
    }

    fn decode(&mut self, header: &BatchHeader, batch: &[u8], count: usize) -> Result<(), String> {
        let body = batch.get(HEADER_BYTES..).ok_or("no records")?;
        let began = self.consumed;
        let mut records = RecordIterator::new(header, &body[began..]);
        for _ in 0..count {
            let record = records.next().ok_or("too few records")?;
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
            if self.consumed - began >= STEP_BYTES {
                break;
            }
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
    let mut decoder = BatchDecoder::default();
    loop {
        if let Some(records) = decoder.step(header, batch, usize::MAX)? {
            return Ok(records);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_records_take_a_step_each() {
        let large = MetadataRecord::GroupConfig {
            group: "g".repeat(STEP_BYTES),
            config: Vec::new(),
        };
        let records = vec![large; 2];
        let (mut encoder, mut left) = (BatchEncoder::default(), records.iter().cloned());
        encoder.step(&mut left, 1);
        assert_eq!(left.len(), 1);
        encoder.step(&mut left, 1);

        let batch = encoder.finish();
        let header = BatchHeader::parse(&batch).unwrap();
        assert_eq!(
            BatchDecoder::default().step(&header, &batch, 2).unwrap(),
            None
        );
        assert_eq!(decode_batch(&header, &batch).unwrap(), records);
    }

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
