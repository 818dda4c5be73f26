//! The walk over records against the iterator that clients read with: what it takes, they can read,
//! whichever way the bytes are cut.

use highwater_base::BatchHeader;
use highwater_base::prng::Prng;
use highwater_base::record_batch::HEADER_BYTES;
use highwater_wire::record_walk::{RecordFault, RecordFlaw, RecordWalk};
use highwater_wire::records::{RecordBatchBuilder, RecordIterator};

type Seen = Vec<(i32, i64)>;

fn batch(prng: &mut Prng) -> (BatchHeader, Vec<u8>) {
    let mut builder = RecordBatchBuilder::new();
    for _ in 0..=prng.below(12) {
        let mut value = vec![0; [0, 3, 90, 9000][prng.below(4) as usize]];
        prng.fill(&mut value);
        let headers: [(&str, Option<&[u8]>); 3] =
            [("", None), ("key", Some(&value)), ("é", Some(b""))];
        let timestamp = 1_700_000_000_000 + prng.below(1 << 40) as i64 - (1 << 39);
        let key = prng.chance(1, 2).then_some(&value[..value.len() / 2]);
        let headers = &headers[..prng.below(4) as usize];
        builder.append(timestamp, key, prng.chance(5, 6).then_some(&value), headers);
    }
    let mut batch = builder.finish();
    let header = BatchHeader::parse(&batch).expect("a batch");
    (header, batch.split_off(HEADER_BYTES))
}

/// Walks the bytes in pieces of at most so many.
fn walk(header: &BatchHeader, body: &[u8], prng: &mut Prng, most: u64) -> Result<Seen, RecordFlaw> {
    let (mut walk, mut seen, mut rest) = (RecordWalk::new(header), Vec::new(), body);
    while !rest.is_empty() {
        let (piece, behind) = rest.split_at(rest.len().min(1 + prng.below(most) as usize));
        walk.feed(piece, |it| seen.push((it.offset_delta, it.timestamp)))?;
        rest = behind;
    }
    walk.finish().map(|()| seen)
}

fn walk_whole(header: &BatchHeader, body: &[u8]) -> Result<Seen, RecordFlaw> {
    let (mut walk, mut seen) = (RecordWalk::new(header), Vec::new());
    walk.feed(body, |it| seen.push((it.offset_delta, it.timestamp)))?;
    walk.finish().map(|()| seen)
}

fn iterated(header: &BatchHeader, body: &[u8]) -> Option<Seen> {
    let records = RecordIterator::new(header, body);
    let records = records.map(|record| record.map(|one| (one.offset as i32, one.timestamp)));
    records.collect::<Result<Seen, _>>().ok()
}

#[test]
fn it_sees_what_the_iterator_reads_however_the_bytes_are_cut() {
    let mut prng = Prng::new(1);
    for _ in 0..300 {
        let (header, body) = batch(&mut prng);
        let wanted = iterated(&header, &body).expect("a sound batch");
        assert_eq!(wanted.len(), header.record_count as usize);
        assert_eq!(walk_whole(&header, &body).as_ref(), Ok(&wanted));
        for most in [1, 7, 100, 5000] {
            assert_eq!(walk(&header, &body, &mut prng, most).as_ref(), Ok(&wanted));
        }
    }
}

#[test]
fn damaged_records_are_judged_alike_however_the_bytes_are_cut_and_can_be_read_when_taken() {
    let mut prng = Prng::new(2);
    let (mut taken, mut refused) = (0, 0);
    for _ in 0..20_000 {
        let (mut header, mut body) = batch(&mut prng);
        match prng.below(5) {
            0 => header.record_count += 1 - 2 * prng.below(2) as i32,
            1 => body.truncate(prng.below(body.len() as u64) as usize),
            2 => body.push(0),
            _ => {
                // Lengths and counts are near the front, and small records are all of them.
                let at = prng.below(body.len().min(20) as u64) as usize;
                body[at] = prng.next_u64() as u8;
            }
        }
        header.last_offset_delta = header.record_count - 1;
        let whole = walk_whole(&header, &body);
        assert_eq!(walk(&header, &body, &mut prng, 9), whole);
        match whole {
            Ok(seen) => {
                assert_eq!(iterated(&header, &body), Some(seen));
                taken += 1;
            }
            Err(_) => refused += 1,
        }
    }
    assert!(taken > 500 && refused > 5000, "{taken} and {refused}");
}

#[test]
fn a_flaw_names_the_record_and_the_field() {
    let mut builder = RecordBatchBuilder::new();
    (0..3).for_each(|_| builder.append(5, None, Some(b"value"), &[]));
    let batch = builder.finish();
    let header = BatchHeader::parse(&batch).expect("a batch");
    let record_bytes = (batch.len() - HEADER_BYTES) / 3;
    let flawed = |at: usize, byte: u8| {
        let mut body = batch[HEADER_BYTES..].to_vec();
        body[record_bytes + at] = byte;
        walk_whole(&header, &body).expect_err("refused").to_string()
    };
    assert_eq!(
        flawed(3, 0),
        "record 1 of the batch: offset delta is 0; allowed is its place in the batch, from 0"
    );
    assert_eq!(
        flawed(record_bytes - 1, 1),
        "record 1 of the batch: number of headers is -1; allowed is 0 or more"
    );
    let missing = walk_whole(&header, &batch[HEADER_BYTES..batch.len() - 1]);
    let fault = RecordFault::Missing { count: 3 };
    assert_eq!(missing, Err(RecordFlaw { record: 2, fault }));
}

/// Mirrors and restores import batches with gaps.
#[test]
fn offsets_with_gaps_are_accepted_exactly_if_they_ascend_within_the_batch() {
    const OFFSET_DELTA_AT: usize = 3;
    let mut builder = RecordBatchBuilder::new();
    (0..3).for_each(|_| builder.append(5, None, Some(b"value"), &[]));
    let batch = builder.finish();
    let header = BatchHeader {
        last_offset_delta: 4,
        ..BatchHeader::parse(&batch).expect("a batch")
    };
    let mut body = batch[HEADER_BYTES..].to_vec();
    let record_bytes = body.len() / 3;

    for number in 0..216u8 {
        let deltas = [number / 36, number / 6 % 6, number % 6];
        for (record, delta) in body.chunks_mut(record_bytes).zip(deltas) {
            record[OFFSET_DELTA_AT] = 2 * delta;
        }

        let is_valid = deltas[0] < deltas[1] && deltas[1] < deltas[2] && deltas[2] <= 4;
        let whole = walk_whole(&header, &body);
        assert_eq!(whole.is_ok(), is_valid, "{deltas:?}");
        assert_eq!(
            walk(&header, &body, &mut Prng::new(1), 3),
            whole,
            "{deltas:?}"
        );
    }
}
