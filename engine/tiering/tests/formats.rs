//! Heads, pages and objects in a bucket in memory.

#[path = "formats/archive.rs"]
mod archive;
#[path = "formats/leader.rs"]
mod leader;
#[path = "formats/moment.rs"]
mod moment;
#[path = "../../store/tests/support/mod.rs"]
mod support;
#[path = "formats/versioned.rs"]
mod versioned;

use futures_util::FutureExt;
use highwater_base::prng::Prng;
use highwater_base::record_batch::patch_offset_and_epoch;
use highwater_base::transaction::{MARKER_BYTES, Marker, Outcome, ProducerEpoch};
use highwater_base::{Epoch, Offset};
use highwater_tiering::bucket::MemoryBucket;
use highwater_tiering::chain::{Author, Version};
use highwater_tiering::format::{CHUNK, Extent, Name, Prefix, seal};
use highwater_tiering::head::{self, Edit, Head, LastBatch, Reason, Trim, Writer};
use highwater_tiering::object::{Aborted, Chunk, Node, put_object};
use highwater_tiering::{TierError, catalog, garbage, owner};

const PREFIX: Prefix = Prefix {
    topic: highwater_base::TopicId::ZERO,
    number: 1,
    partition: 0,
};
const AUTHOR: Author = Author {
    owner: [1; 16],
    epoch: 5,
    at_ms: 0,
};
const PAGE_EXTENTS: usize = 3;

fn now<T>(future: impl Future<Output = T>) -> T {
    future.now_or_never().expect("memory does not wait")
}

/// One batch, whose timestamp is its offset.
fn chunk(offset: i64) -> Chunk {
    let (_, mut batch) = Marker {
        producer: ProducerEpoch::new(7, 0),
        outcome: Outcome::Abort,
        coordinator_epoch: 0,
    }
    .encode(offset);
    patch_offset_and_epoch(&mut batch, Offset(offset), Epoch(5));
    Chunk::new(
        batch.to_vec().into(),
        vec![Aborted {
            marker: offset,
            first: offset,
            producer_id: 7,
        }],
    )
}

struct Partition {
    bucket: MemoryBucket,
    head: Version<Head>,
    now_ms: i64,
    keep_ms: i64,
}

impl Partition {
    fn with_objects(count: usize) -> Partition {
        let mut it = Partition {
            bucket: MemoryBucket::default(),
            head: Version::default(),
            now_ms: 0,
            keep_ms: 0,
        };
        now(owner::hand_over(&it.bucket, AUTHOR, None)).expect("it is unused");
        it.take_over();
        (0..count).for_each(|_| it.append());
        it
    }

    fn take_over(&mut self) {
        self.edit(Edit::TakeOver { accepted_ms: 0 })
            .expect("the only writer");
    }

    fn edit(&mut self, edit: Edit) -> Result<(), TierError> {
        let writer = Writer {
            prefix: PREFIX,
            author: Author {
                at_ms: self.now_ms,
                ..AUTHOR
            },
            nonces: Prng::new(self.head.sequence),
            page_extents: PAGE_EXTENTS,
            grace_ms: 0,
            keep_ms: self.keep_ms,
        };
        now(writer.commit(&self.bucket, &self.head, vec![edit])).map(|it| self.head = it)
    }

    /// The next two offsets.
    fn upload(&self) -> Extent {
        let end = self.head.body.span.end;
        let name = Name {
            takeover: self.head.body.takeover,
            nonce: self.head.sequence,
        };
        now(put_object(
            &self.bucket,
            (PREFIX, name),
            end,
            vec![chunk(end), chunk(end + 1)],
            0,
        ))
        .expect("a new name")
    }

    fn append(&mut self) {
        self.edit(Edit::Append(
            self.upload(),
            LastBatch {
                epoch: 5,
                crc: None,
            },
        ))
        .expect("the only writer");
    }

    fn offsets(&self, extents: &[Extent]) -> Result<Vec<i64>, TierError> {
        let mut all = Vec::new();
        for extent in extents {
            let below = self.offsets(now(Node::load(&self.bucket, PREFIX, *extent))?.children())?;
            all.extend(
                below
                    .into_iter()
                    .filter(|it| (extent.from..extent.to).contains(it))
                    .chain((extent.level == CHUNK).then_some(extent.from)),
            );
        }
        Ok(all)
    }

    fn unreferenced(&self) -> Vec<Name> {
        Vec::from_iter(
            now(garbage::unreferenced(&self.bucket, PREFIX, &self.head.body))
                .expect("intact pages"),
        )
    }
}

#[test]
fn any_edits_keep_the_records_and_leave_no_garbage() {
    for seed in 0..30 {
        let mut prng = Prng::new(seed);
        let mut it = Partition::with_objects(0);
        let mut expected = 0..0;
        for _ in 0..8 {
            for _ in 0..prng.below(60) {
                it.append();
                expected.end += 2;
            }
            let at = expected.start + prng.below((expected.end - expected.start) as u64 + 1) as i64;
            let edit = if prng.chance(1, 3) {
                expected.end = at;
                Edit::Cut(at, Reason::Conflict)
            } else {
                expected.start = at;
                Edit::Trim(Trim {
                    before: at,
                    ..Trim::NOTHING
                })
            };
            it.edit(edit).expect("the only writer");
            it.edit(Edit::Expire).expect("the only writer");
            for entry in it.head.body.garbage.clone() {
                now(garbage::delete_page(&it.bucket, PREFIX, entry.page)).expect("no fault");
                it.edit(Edit::Forget(entry.page.name))
                    .expect("the only writer");
            }
            let span = now(head::read(&it.bucket, PREFIX))
                .expect("a valid head")
                .body
                .span;
            let found = it.offsets(&span.extents).expect("all exist").into_iter();
            assert!(
                found.filter(|it| *it >= span.start).eq(expected.clone()),
                "seed {seed}"
            );
            assert_eq!(it.unreferenced(), [], "seed {seed}");
        }
    }
}

#[test]
fn a_head_grows_with_the_logarithm_of_its_partition() {
    let levels = 6;
    let it = Partition::with_objects(PAGE_EXTENTS.pow(levels));
    assert!(it.head.body.span.extents.len() <= 2 * PAGE_EXTENTS * levels as usize);
}

#[test]
fn retention_removes_whole_objects_by_time_and_by_size() {
    let mut it = Partition::with_objects(50);
    for (trim, start) in [
        (
            Trim {
                older_than_ms: 41,
                ..Trim::NOTHING
            },
            40,
        ),
        (
            Trim {
                excess_bytes: 21 * MARKER_BYTES as u64,
                ..Trim::NOTHING
            },
            60,
        ),
    ] {
        it.edit(Edit::Trim(trim)).expect("the only writer");
        assert_eq!(it.head.body.span.start, start);
    }
}

#[test]
fn a_stale_writer_fails_even_if_its_number_is_free_again() {
    for later_heads in 1..8 {
        let mut it = Partition::with_objects(0);
        let stale = it.head.clone();
        (0..later_heads).for_each(|_| it.append());
        let newest = std::mem::replace(&mut it.head, stale);
        assert!(
            matches!(
                it.edit(Edit::Cut(0, Reason::Conflict)),
                Err(TierError::Exists(_))
            ),
            "{later_heads}"
        );
        assert_eq!(now(head::read(&it.bucket, PREFIX)), Ok(newest));
    }
}

#[test]
fn a_commit_that_fails_deletes_no_object() {
    let mut it = Partition::with_objects(4);
    let trim = Edit::Trim(Trim {
        before: 4,
        ..Trim::NOTHING
    });
    for edit in [trim, Edit::Expire] {
        let stale = it.head.clone();
        it.take_over();
        let newest = std::mem::replace(&mut it.head, stale);
        let keys = Vec::from_iter(it.bucket.0.get_mut().keys().cloned());

        assert!(matches!(it.edit(edit.clone()), Err(TierError::Exists(_))));
        for key in keys {
            assert!(it.bucket.0.get_mut().contains_key(&key), "{key} is gone");
        }

        it.head = newest;
        it.edit(edit).expect("the only writer");
    }
    assert!(!it.head.body.garbage.is_empty(), "the edits drop objects");
}

#[test]
fn an_earlier_epoch_or_another_cluster_changes_nothing() {
    let it = Partition::with_objects(1);
    let publish = |author, byte| {
        now(catalog::publish(
            &it.bucket,
            author,
            catalog::Catalog(vec![byte]),
            0,
        ))
    };
    publish(AUTHOR, 0).expect("it is the owner");
    let before = it.bucket.clone();

    let stranger = Author {
        owner: [2; 16],
        ..AUTHOR
    };
    let renewal = owner::Renewal {
        owner: stranger.owner,
        count: 1,
        at_ms: 0,
    };
    assert_eq!(
        publish(Author { epoch: 4, ..AUTHOR }, 1),
        Err(TierError::Fenced(5))
    );
    assert_eq!(publish(stranger, 1), Err(TierError::OtherOwner));
    assert_eq!(now(renewal.write(&it.bucket)), Err(TierError::OtherOwner));
    assert_eq!(
        now(owner::hand_over(&it.bucket, stranger, None)),
        Err(TierError::OtherOwner)
    );
    assert_eq!(it.bucket, before);
}

#[test]
fn a_sweep_spares_the_uploads_of_the_current_writer() {
    let mut it = Partition::with_objects(20);
    it.upload();
    it.take_over();
    let current = it.upload();
    let orphans = now(garbage::sweep(&it.bucket, PREFIX, &it.head.body)).expect("no fault");
    it.edit(Edit::Orphans(orphans)).expect("the only writer");
    assert_eq!(it.unreferenced(), [current.name]);
    assert_eq!(
        it.offsets(&it.head.body.span.extents),
        Ok((0..40).collect())
    );
}

#[test]
fn lost_heads_are_not_replaced_by_an_empty_one() {
    let mut it = Partition::with_objects(1);
    it.bucket
        .0
        .get_mut()
        .retain(|key, _| !key.contains("/heads/"));
    assert_eq!(
        now(head::read(&it.bucket, PREFIX)),
        Err(TierError::Missing(PREFIX.heads()))
    );
}

#[test]
fn a_backup_counts_until_its_replacement_is_complete() {
    let mut it = Partition::with_objects(2);
    it.edit(Edit::Restart { complete_at: 6 })
        .expect("the only writer");
    for end in [4, 4, 6] {
        it.append();
        assert_eq!(it.head.body.complete().end, end);
    }
}

#[test]
fn every_changed_or_missing_byte_of_an_object_is_detected() {
    let mut it = Partition::with_objects(0);
    let footer = it.upload();
    let key = PREFIX.key(footer.name);
    let intact = it.bucket.0.get_mut()[&key].clone();
    for at in 0..(footer.position + footer.len) as usize {
        let mut flipped = intact.clone();
        flipped[at] ^= 1;
        for bytes in [flipped, intact[..at].to_vec()] {
            it.bucket.0.get_mut().insert(key.clone(), bytes);
            assert!(
                matches!(it.offsets(&[footer]), Err(TierError::Corrupt { .. })),
                "byte {at}"
            );
        }
    }
}

#[test]
fn arbitrary_content_with_right_checksums_causes_no_panic() {
    let it = Partition::with_objects(20);
    let mut prng = Prng::new(1);
    let content = |sealed: Vec<u8>| sealed[4..sealed.len() - 4].to_vec();
    let samples = [
        content(seal(&it.head)),
        content(seal(&it.head.body.span.extents)),
        chunk(0).batches.bytes().to_vec(),
    ];
    for sample in samples {
        assert!(
            highwater_tiering::fuzzing::decode_all(&sample),
            "the intact sample is accepted"
        );
        for _ in 0..3_000 {
            let mut bytes = sample.clone();
            for _ in 0..=prng.below(3) {
                bytes[prng.below(sample.len() as u64) as usize] = prng.next_u64() as u8;
            }
            highwater_tiering::fuzzing::decode_all(&bytes);
        }
    }
}

#[test]
fn a_small_object_is_one_chunk_unless_any_byte_of_it_is_corrupt() {
    let partition = Partition::with_objects(0);
    let footer = partition.upload();
    let load = || now(Node::load_whole(&partition.bucket, PREFIX, footer, 4096));

    let Ok(Node::Chunk(whole)) = load() else {
        panic!("it is small");
    };
    let parts = [chunk(0), chunk(1)];
    assert_eq!(
        whole.batches.bytes(),
        parts.each_ref().map(|it| it.batches.bytes()).concat()
    );
    assert_eq!(whole.aborted, parts.map(|it| it.aborted).concat());

    let flip = |at: u32| {
        let mut objects = partition.bucket.0.borrow_mut();
        objects.get_mut(&PREFIX.key(footer.name)).unwrap()[at as usize] ^= 1;
    };
    for at in 0..footer.position + footer.len {
        flip(at);
        let listed = load().map(|node| node.children().len()).ok();
        assert_eq!(listed, (at < footer.position).then_some(2), "byte {at}");
        flip(at);
    }
}
