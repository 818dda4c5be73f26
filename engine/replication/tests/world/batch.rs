//! Batches of records that carry a number.

use highwater_base::BatchHeader;
use highwater_base::prng::Prng;

const VALUE_AT: usize = 61;

/// A batch with this number and so many bytes and records.
fn batch(value: u64, payload: usize, records: i32) -> Vec<u8> {
    let mut prng = Prng::new(value);
    let mut bytes = vec![0u8; VALUE_AT + 8 + payload];
    let length = (bytes.len() - 12) as i32;
    bytes[8..12].copy_from_slice(&length.to_be_bytes());
    bytes[16] = 2;
    bytes[23..27].copy_from_slice(&(records - 1).to_be_bytes());
    bytes[43..57].fill(0xff);
    bytes[57..61].copy_from_slice(&records.to_be_bytes());
    bytes[VALUE_AT..VALUE_AT + 8].copy_from_slice(&value.to_be_bytes());
    prng.fill(&mut bytes[VALUE_AT + 8..]);
    let crc = highwater_base::crc::crc32c(&bytes[21..]);
    bytes[17..21].copy_from_slice(&crc.to_be_bytes());
    bytes
}

/// What a client appends: nothing else has this number.
pub fn of_client(value: u64) -> Vec<u8> {
    let mut prng = Prng::new(value);
    let most = [50, 500, 5_000][prng.below(3) as usize];
    let payload = prng.below(most) as usize;
    batch(value, payload, 1 + prng.below(3) as i32)
}

/// One record of an idempotent producer.
pub fn of_producer(producer_id: i64, sequence: i32) -> Vec<u8> {
    let mut bytes = batch(0, 10, 1);
    bytes[43..51].copy_from_slice(&producer_id.to_be_bytes());
    bytes[51..53].fill(0);
    bytes[53..57].copy_from_slice(&sequence.to_be_bytes());
    let crc = highwater_base::crc::crc32c(&bytes[21..]);
    bytes[17..21].copy_from_slice(&crc.to_be_bytes());
    bytes
}

/// One record of the metadata log: the number says which.
pub fn of_metadata(number: usize) -> Vec<u8> {
    batch(number as u64, 20, 1)
}

/// The number of a record of the metadata log.
pub fn number_of(batch: &[u8]) -> usize {
    let value = batch[VALUE_AT..VALUE_AT + 8].try_into();
    u64::from_be_bytes(value.expect("eight bytes")) as usize
}

/// The headers of whole batches, one behind the other, each with its bytes.
pub fn split(mut bytes: &[u8]) -> Vec<(BatchHeader, &[u8])> {
    let mut all = Vec::new();
    while let Ok(header) = BatchHeader::parse(bytes) {
        let (batch, rest) = bytes.split_at(header.total_bytes());
        all.push((header, batch));
        bytes = rest;
    }
    all
}
