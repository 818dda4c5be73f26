//! Record batches: header, CRC, every codec, the records inside.

#![no_main]

use highwater_base::BatchHeader;
use highwater_base::record_batch::HEADER_BYTES;
use highwater_wire::batch_walk::BatchWalk;
use highwater_wire::compression::{Codec, decompress};
use highwater_wire::record_stream::{RecordStream, Streamed};
use highwater_wire::records::RecordIterator;
use highwater_wire::unpack::Unpacker;
use libfuzzer_sys::fuzz_target;

const UNPACKED_BYTES_MAX: usize = 1 << 20;

fuzz_target!(|bytes: &[u8]| {
    let Ok(header) = BatchHeader::parse(bytes) else {
        return;
    };
    let Some(batch) = bytes.get(..header.total_bytes()) else {
        return;
    };
    let _ = header.verify_crc(batch);
    let Some(codec) = Codec::from_attributes(header.attributes) else {
        return;
    };
    let Ok(body) = decompress(codec, &batch[HEADER_BYTES..], UNPACKED_BYTES_MAX) else {
        return;
    };
    assert!(body.len() <= UNPACKED_BYTES_MAX);
    // What the broker takes, clients can read.
    let (mut unpacker, mut walked) = (Unpacker::default(), 0);
    let mut walk = BatchWalk::new(&header, codec, &mut unpacker);
    let taken = walk.walk_on(batch, &mut unpacker, usize::MAX, |_| walked += 1);
    if taken.is_ok() {
        assert_eq!(walked, header.record_count);
        let records = RecordIterator::new(&header, &body);
        assert_eq!(records.flatten().count(), walked as usize);
    }
    // Compaction reads all of it too.
    let (mut stream, mut streamed) = (RecordStream::default(), 0);
    stream.begin(&header, codec);
    while let Ok(step @ (Streamed::Record(_) | Streamed::Unpacked(_))) = stream.step(&header, batch)
    {
        streamed += i32::from(matches!(step, Streamed::Record(_)));
    }
    assert!(taken.is_err() || streamed == walked);
    for record in RecordIterator::new(&header, &body) {
        let Ok(record) = record else {
            return;
        };
        let headers = record.headers().count();
        assert!(headers <= body.len());
    }
});
