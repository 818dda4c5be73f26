//! An attached moment has each transaction whole or not at all.

use highwater_base::BatchHeader;
use highwater_base::record_batch::ATTRIBUTE_TRANSACTIONAL;
use highwater_tiering::head::Span;
use highwater_tiering::moment::{Moment, TransactionCut};

use self::Written::{Commit, Plain, Record};
use super::*;
use crate::support::Batch;

const UNTIL_MS: i64 = 1_000_000;
const TRANSACTION_MS_MAX: i64 = 1_000;
const LATER_MS: i64 = UNTIL_MS + 1;
const LONG_AGO_MS: i64 = UNTIL_MS - 100_000;

/// A batch with one offset. A transaction's is written by the producer with this id.
#[derive(Clone, Copy)]
enum Written {
    Plain,
    Record(i64),
    Commit(i64),
}

fn encode(written: Written, timestamp: i64) -> Vec<u8> {
    let (mut batch, attributes) = match written {
        Plain => (Batch::of(1, 100).bytes(), 0),
        Record(id) => {
            let batch = Batch::of(1, 100).by_producer(id, 0, 0);
            (batch.bytes(), ATTRIBUTE_TRANSACTIONAL)
        }
        Commit(id) => {
            let marker = Marker {
                producer: ProducerEpoch::new(id, 0),
                outcome: Outcome::Commit,
                coordinator_epoch: 0,
            };
            (marker.encode(timestamp).1.to_vec(), 0)
        }
    };
    let mut header = BatchHeader::parse(&batch).expect("a batch");
    header.attributes |= attributes;
    (header.base_timestamp, header.max_timestamp) = (timestamp, timestamp);
    let _ = header.seal(&mut batch);
    batch
}

/// A partition with an object for each batch.
#[derive(Default)]
struct Uploads {
    bucket: MemoryBucket,
    span: Span,
}

impl Uploads {
    fn of(batches: &[(Written, i64)]) -> Uploads {
        let mut uploads = Uploads::default();
        for (written, timestamp) in batches {
            uploads.add(*written, *timestamp);
        }
        uploads
    }

    fn add(&mut self, written: Written, timestamp: i64) {
        let (offset, mut batch) = (self.span.end, encode(written, timestamp));
        patch_offset_and_epoch(&mut batch, Offset(offset), Epoch(5));
        let name = Name {
            takeover: 1,
            nonce: offset as u64,
        };
        let chunks = vec![Chunk::new(batch.into(), Vec::new())];
        let object = now(put_object(&self.bucket, (PREFIX, name), offset, chunks, 0));
        self.span.extents.push(object.expect("a new name"));
        self.span.end += 1;
    }

    fn cut(&self, end: i64, earlier: Option<&TransactionCut>) -> TransactionCut {
        let moment = Moment {
            bucket: &self.bucket,
            prefix: PREFIX,
            span: &self.span,
            until_ms: UNTIL_MS,
            transaction_ms_max: TRANSACTION_MS_MAX,
        };
        now(moment.cut(end, earlier)).expect("the bucket is up")
    }
}

/// The producer, the first offset and the last one of each transaction that is served as aborted.
fn hidden(cut: &TransactionCut) -> Vec<(i64, i64, i64)> {
    let ranges = cut.unfinished.iter().flatten();
    let mut hidden = Vec::from_iter(ranges.map(|it| (it.producer_id, it.first, it.marker)));
    hidden.sort_unstable();
    hidden
}

#[test]
fn an_open_transaction_is_hidden_and_one_that_interleaves_with_it_stays() {
    let uploads = Uploads::of(&[
        (Record(7), UNTIL_MS),
        (Commit(7), UNTIL_MS),
        (Record(8), UNTIL_MS),
        (Record(7), UNTIL_MS),
        (Record(8), UNTIL_MS),
        (Commit(8), UNTIL_MS),
        (Record(7), UNTIL_MS),
        (Commit(7), LATER_MS),
    ]);
    let cut = uploads.cut(7, None);
    assert_eq!((cut.end, hidden(&cut)), (7, vec![(7, 3, 6)]));
}

#[test]
fn later_transactions_with_old_timestamps_are_hidden_one_by_one() {
    let uploads = Uploads::of(&[
        (Record(7), LONG_AGO_MS),
        (Record(7), LONG_AGO_MS),
        (Commit(7), LATER_MS),
        (Record(7), LONG_AGO_MS),
    ]);
    assert_eq!(hidden(&uploads.cut(4, None)), [(7, 0, 2), (7, 3, 3)]);
}

#[test]
fn a_marker_of_the_moment_counts_when_it_is_uploaded_after_later_records() {
    let mut uploads = Uploads::of(&[(Record(7), UNTIL_MS), (Plain, LATER_MS)]);
    let first = uploads.cut(1, None);
    assert_eq!((first.end, hidden(&first)), (1, vec![(7, 0, 0)]));

    uploads.add(Commit(7), UNTIL_MS);
    let second = uploads.cut(1, Some(&first));
    assert_eq!((second.end, hidden(&second)), (3, vec![]));
}

#[test]
fn the_search_ends_where_no_transaction_of_the_moment_can_have_begun() {
    let uploads = Uploads::of(&[
        (Record(7), LONG_AGO_MS),
        (Commit(9), LONG_AGO_MS),
        (Record(8), UNTIL_MS - TRANSACTION_MS_MAX),
        (Plain, UNTIL_MS),
    ]);
    assert_eq!(hidden(&uploads.cut(4, None)), [(8, 2, 3)]);
}

#[test]
fn old_timestamps_of_records_do_not_end_the_search() {
    let uploads = Uploads::of(&[(Record(7), LONG_AGO_MS), (Plain, LONG_AGO_MS)]);
    assert_eq!(hidden(&uploads.cut(2, None)), [(7, 0, 1)]);
}

#[test]
fn an_unchanged_partition_is_not_read_again() {
    let mut uploads = Uploads::of(&[(Record(7), UNTIL_MS), (Commit(7), LATER_MS)]);
    let first = uploads.cut(1, None);
    uploads.bucket = MemoryBucket::default();
    assert_eq!(uploads.cut(1, Some(&first)), first);
}
