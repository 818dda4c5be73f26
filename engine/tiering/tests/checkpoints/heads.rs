//! A checkpoint and the heads of a bucket in memory.

use std::sync::Arc;

use futures_util::FutureExt;
use highwater_base::prng::Prng;
use highwater_base::{Timestamp, TopicId};
use highwater_tiering::bucket::MemoryBucket;
use highwater_tiering::chain::{Author, Version};
use highwater_tiering::checkpoint::{
    self, Checkpoint, Kept, OpenTransaction, PartitionCut, TopicCut, Uncovered,
};
use highwater_tiering::checkpointer::messages::{Progress, Sampled};
use highwater_tiering::checkpointer::sampling::{Local, progress};
use highwater_tiering::format::{Extent, FOOTER, Prefix};
use highwater_tiering::head::{Edit, Head, LastBatch, Reason, Writer};
use highwater_tiering::host::Role;
use highwater_tiering::lineage::{Note, with_aborted};
use highwater_tiering::object::{Aborted, Chunk};
use highwater_tiering::{TierError, owner};

const ORDERS: Prefix = Prefix {
    topic: TopicId([1; 16]),
    number: 1,
    partition: 0,
};
const OFFSETS: Prefix = Prefix {
    number: 0,
    ..ORDERS
};
const AUTHOR: Author = Author {
    owner: [1; 16],
    epoch: 5,
    at_ms: 1000,
};
const KEEP_MS: i64 = 500;
/// Where checkpoints end the partition, and where its uploads do.
const END: i64 = 15;
const UPLOADED: i64 = 30;
const OPEN: OpenTransaction = OpenTransaction {
    producer_id: 7,
    first_offset: 8,
};
const UNDONE: Aborted = Aborted {
    marker: END - 1,
    first: 8,
    producer_id: 7,
};

fn now<T>(future: impl Future<Output = T>) -> T {
    future.now_or_never().expect("memory does not wait")
}

fn append(from: i64, to: i64) -> Edit {
    let extent = Extent {
        from,
        to,
        len: 1,
        level: FOOTER,
        ..Extent::default()
    };
    Edit::Append(
        extent,
        LastBatch {
            epoch: 5,
            crc: None,
        },
    )
}

fn edited_at(at_ms: Timestamp, body: Head, edits: Vec<Edit>) -> Head {
    let writer = Writer {
        prefix: ORDERS,
        author: Author { at_ms, ..AUTHOR },
        nonces: Prng::new(1),
        page_extents: 32,
        grace_ms: 0,
        keep_ms: KEEP_MS,
    };
    let known = Version {
        body,
        ..Version::default()
    };
    now(writer.commit(&MemoryBucket::default(), &known, edits))
        .expect("the only writer")
        .body
}

fn edited(head: Head, edits: Vec<Edit>) -> Head {
    edited_at(AUTHOR.at_ms, head, edits)
}

fn expired(head: Head) -> Head {
    edited_at(AUTHOR.at_ms + KEEP_MS, head, vec![Edit::Expire])
}

fn with_transactions_before(end: i64) -> Head {
    let edits = vec![
        append(0, 10),
        append(10, 20),
        append(20, UPLOADED),
        Edit::Note(Note::Transactional { end }),
    ];
    edited(Head::default(), edits)
}

fn checkpoint_of(prefix: Prefix, open: &[OpenTransaction]) -> Checkpoint {
    let cut = PartitionCut {
        end: END,
        lineage: Some(0),
        open: open.to_vec(),
    };
    let topic = TopicCut {
        number: Some(prefix.number),
        partitions: vec![Some(cut), None],
    };
    Checkpoint {
        topics: [(prefix.topic.0, topic)].into(),
        ..Checkpoint::default()
    }
}

fn offsets_of(kept: &Kept) -> Vec<(i64, i64)> {
    assert_eq!(kept.uncovered, None);
    kept.span
        .extents
        .iter()
        .map(|it| (it.from, it.to))
        .collect()
}

#[test]
fn a_partition_keeps_all_uploads_unless_a_transaction_follows_the_checkpoint() {
    let checkpoint = checkpoint_of(ORDERS, &[]);
    for (transactional_end, end) in [(0, UPLOADED), (END, UPLOADED), (END + 1, END)] {
        let kept = checkpoint.keeps(ORDERS, &with_transactions_before(transactional_end));
        assert_eq!((kept.span.end, kept.uncovered), (end, None));
    }
}

#[test]
fn group_offsets_end_at_the_checkpoint_even_without_transactions() {
    let kept = checkpoint_of(OFFSETS, &[]).keeps(OFFSETS, &with_transactions_before(0));
    assert_eq!(offsets_of(&kept), [(0, 10), (10, END)]);
}

#[test]
fn a_partition_that_was_created_later_keeps_no_transaction() {
    let checkpoint = checkpoint_of(ORDERS, &[]);
    for later in [
        Prefix {
            partition: 2,
            ..ORDERS
        },
        Prefix {
            topic: TopicId([2; 16]),
            ..ORDERS
        },
    ] {
        assert_eq!(
            offsets_of(&checkpoint.keeps(later, &with_transactions_before(1))),
            []
        );
        assert_eq!(
            checkpoint
                .keeps(later, &with_transactions_before(0))
                .span
                .end,
            UPLOADED
        );
    }
}

#[test]
fn a_partition_that_the_checkpoint_does_not_cover_keeps_all_and_is_named() {
    let head = with_transactions_before(UPLOADED);
    let diverged = edited(
        head.clone(),
        vec![Edit::Cut(10, Reason::Conflict), append(10, UPLOADED)],
    );
    for (prefix, head, why) in [
        (
            Prefix {
                partition: 1,
                ..ORDERS
            },
            &head,
            Uncovered::LeftOut,
        ),
        (
            Prefix {
                number: 2,
                ..ORDERS
            },
            &head,
            Uncovered::TieredLater,
        ),
        (ORDERS, &diverged, Uncovered::Replaced),
    ] {
        let kept = checkpoint_of(ORDERS, &[OPEN]).keeps(prefix, head);
        assert_eq!((kept.span.end, kept.uncovered), (UPLOADED, Some(why)));
        assert!(kept.edits(head).is_empty());
    }
}

#[test]
fn a_restore_aborts_open_transactions_for_good_and_can_be_repeated() {
    let (checkpoint, head) = (checkpoint_of(ORDERS, &[OPEN]), with_transactions_before(10));
    let kept = checkpoint.keeps(ORDERS, &head);
    assert_eq!((kept.span.end, &kept.aborted[..]), (END, &[UNDONE][..]));

    let restored = edited(head.clone(), kept.edits(&head));
    assert_eq!(Kept::all(&restored), kept);
    assert_eq!(checkpoint.keeps(ORDERS, &restored), kept);
    assert!(kept.edits(&restored).is_empty());

    let before_ms = AUTHOR.at_ms - 1;
    assert_eq!(
        restored.aborted_as_of(before_ms).count(),
        0,
        "the rest of it is there too"
    );
    assert_eq!(
        Vec::from_iter(expired(restored).aborted_as_of(before_ms)),
        [UNDONE]
    );
}

#[test]
fn a_chunk_lists_an_undone_transaction_once_and_only_where_it_overlaps() {
    let listed = |own: &[Aborted], offsets| {
        let chunk = Arc::new(Chunk::new(Vec::new().into(), own.to_vec()));
        with_aborted(chunk, offsets, [UNDONE]).aborted.clone()
    };
    let aborted_later = Aborted {
        marker: 25,
        ..UNDONE
    };
    let of_another = Aborted {
        producer_id: 9,
        ..aborted_later
    };

    assert_eq!(listed(&[of_another], 0..10), [UNDONE, of_another]);
    assert_eq!(listed(&[aborted_later], 0..10), [aborted_later]);
    assert_eq!(listed(&[], 0..8), []);
    assert_eq!(listed(&[], END..20), []);
}

#[test]
fn a_checkpoint_ends_in_the_backup_that_it_has_sampled() {
    let checkpoint = checkpoint_of(OFFSETS, &[]);
    let mut head = with_transactions_before(0);
    let restart = |complete_at| Edit::Restart { complete_at };
    for edit in [
        restart(50),
        append(40, 45),
        restart(60),
        append(50, 60),
        restart(70),
        append(0, 70),
    ] {
        head = edited(head, vec![edit]);
        assert_eq!(
            offsets_of(&checkpoint.keeps(OFFSETS, &head)),
            [(0, 10), (10, END)]
        );
    }
    assert_eq!(
        checkpoint.keeps(OFFSETS, &expired(head)).uncovered,
        Some(Uncovered::Replaced)
    );
}

#[test]
fn a_sample_is_lost_if_its_log_is_rewritten_before_the_upload() {
    let sampled = Sampled {
        start: 5,
        stable_end: OPEN.first_offset,
        end: END,
    };
    let progress_of = |role, uploaded: Edit, live_start, stable_end| {
        let local = Local {
            start: 5,
            live_start,
            stable_end,
            committed_end: UPLOADED,
        };
        progress(
            role,
            Some(&edited(Head::default(), vec![uploaded])),
            local,
            sampled,
        )
    };
    let uploaded = Progress::Uploaded { lineage: Some(0) };

    assert_eq!(
        progress_of(Role::Compacted, append(5, 8), 8, 8),
        Progress::Undecided
    );
    assert_eq!(
        progress_of(Role::Compacted, append(5, 8), 8, 20),
        Progress::Pending
    );
    assert_eq!(progress_of(Role::Compacted, append(5, 20), 8, 20), uploaded);
    assert_eq!(
        progress_of(Role::Compacted, append(5, 20), 9, 20),
        Progress::Lost
    );
    assert_eq!(progress_of(Role::Rewritten, append(5, 20), 5, 20), uploaded);
    assert_eq!(
        progress_of(Role::Rewritten, append(6, 20), 6, 20),
        Progress::Lost
    );
}

fn bucket_with_checkpoint() -> MemoryBucket {
    let bucket = MemoryBucket::default();
    now(owner::hand_over(&bucket, AUTHOR, None)).expect("it is unused");
    assert_eq!(now(checkpoint::last(&bucket, 0)), Ok(None));
    now(checkpoint::publish(
        &bucket,
        AUTHOR,
        checkpoint_of(ORDERS, &[OPEN]),
    ))
    .expect("it is the owner");
    bucket
}

#[test]
fn a_checkpoint_from_before_a_restore_does_not_count() {
    let bucket = bucket_with_checkpoint();
    assert_eq!(
        now(checkpoint::last(&bucket, 0)),
        Ok(Some(checkpoint_of(ORDERS, &[OPEN])))
    );
    assert_eq!(now(checkpoint::last(&bucket, 1 << 20)), Ok(None));
}

#[test]
fn a_former_controller_or_owner_publishes_nothing() {
    let bucket = bucket_with_checkpoint();
    let publish = |author| now(checkpoint::publish(&bucket, author, Checkpoint::default()));
    assert_eq!(
        publish(Author { epoch: 4, ..AUTHOR }),
        Err(TierError::Fenced(5))
    );

    let next = Author {
        owner: [2; 16],
        epoch: 0,
        ..AUTHOR
    };
    now(owner::hand_over(&bucket, next, Some(AUTHOR.owner))).expect("it names the owner");
    assert_eq!(publish(AUTHOR), Err(TierError::OtherOwner));
    assert_eq!(publish(next), Ok(()));
}

#[test]
fn a_corrupt_checkpoint_is_reported_and_then_replaced() {
    let bucket = bucket_with_checkpoint();
    let key = format!("{}/{:020}", checkpoint::CHECKPOINTS, 1);
    bucket.0.borrow_mut().insert(key, vec![0; 9]);
    assert!(matches!(
        now(checkpoint::last(&bucket, 0)),
        Err(TierError::Corrupt { .. })
    ));

    now(checkpoint::publish(&bucket, AUTHOR, Checkpoint::default())).expect("it is the owner");
    assert_eq!(
        now(checkpoint::last(&bucket, 0)),
        Ok(Some(Checkpoint::default()))
    );
}
