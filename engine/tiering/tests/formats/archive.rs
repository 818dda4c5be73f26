//! The history of a head, and who may write to a bucket.

use highwater_tiering::chain::sequences;
use highwater_tiering::head::{DROPS_MAX, Span};
use highwater_tiering::owner::Renewal;

use super::*;

impl Partition {
    fn must(&mut self, edit: Edit) {
        self.edit(edit).expect("the only writer");
    }

    fn delete_before(&mut self, before: i64) {
        self.must(Edit::Trim(Trim {
            before,
            ..Trim::NOTHING
        }));
    }

    fn collect_garbage(&mut self) {
        self.must(Edit::Expire);
        for entry in self.head.body.garbage.clone() {
            if entry.due_ms <= self.now_ms {
                now(garbage::delete_page(&self.bucket, PREFIX, entry.page)).expect("no fault");
                self.must(Edit::Forget(entry.page.name));
            }
        }
    }

    fn records(&self, span: &Span) -> Vec<i64> {
        let all = self.offsets(&span.extents).expect("all objects exist");
        all.into_iter().filter(|it| *it >= span.start).collect()
    }
}

#[test]
fn every_moment_is_restorable_until_its_drops_expire() {
    for seed in 0..10 {
        let mut prng = Prng::new(seed);
        let mut it = Partition::with_objects(0);
        it.keep_ms = 12;
        let mut moments = Vec::new();
        for now_ms in 0..40 {
            it.now_ms = now_ms;
            (0..prng.below(20)).for_each(|_| it.append());
            let Span { start, end, .. } = it.head.body.span;
            let at = start + prng.below((end - start) as u64 + 1) as i64;
            match prng.below(4) {
                0 => it.must(Edit::Cut(at, Reason::Conflict)),
                _ => it.delete_before(at),
            }
            it.collect_garbage();
            moments.push((now_ms, it.records(&it.head.body.span)));

            let stored = now(head::read(&it.bucket, PREFIX))
                .expect("it is valid")
                .body;
            for (then_ms, records) in &moments {
                let is_whole = stored.is_whole_as_of(*then_ms);
                assert!(is_whole || *then_ms < now_ms - it.keep_ms, "seed {seed}");
                assert!(
                    !is_whole || it.records(&stored.as_of(*then_ms)).starts_with(records),
                    "seed {seed}: {then_ms} at {now_ms}"
                );
            }
            assert_eq!(it.unreferenced(), [], "seed {seed}");
        }
    }
}

#[test]
fn steady_retention_keeps_the_history_small_and_lets_it_expire() {
    let mut it = Partition::with_objects(1);
    it.keep_ms = 600;
    for now_ms in 1..=900 {
        it.now_ms = now_ms;
        it.append();
        it.delete_before(2 * now_ms);
        if now_ms % 10 == 0 {
            it.collect_garbage();
        }
        assert!(it.head.body.drops().len() <= DROPS_MAX);
    }

    let restorable = it.records(&it.head.body.as_of(0));
    assert!(restorable.ends_with(&Vec::from_iter(600..1802)));
    assert!(restorable.len() < 1300, "{} records stay", restorable.len());
}

#[test]
fn a_replaced_backup_stays_restorable_until_a_purge() {
    let mut it = Partition::with_objects(3);
    (it.now_ms, it.keep_ms) = (5, 100);
    it.must(Edit::Restart { complete_at: 2 });
    it.append();
    it.collect_garbage();
    assert_eq!(it.records(&it.head.body.as_of(4)), [0, 1, 2, 3, 4, 5]);

    it.must(Edit::Purge { requested_ms: 5 });
    it.collect_garbage();
    assert!(!it.head.body.is_whole_as_of(4));
    assert_eq!(
        it.bucket
            .0
            .get_mut()
            .keys()
            .filter(|key| key.contains("/objects/"))
            .count(),
        1
    );
}

#[test]
fn the_cut_of_a_restore_can_be_reversed() {
    for (cut_at, appended) in [(0, 0), (7, 0), (8, 2), (33, 20)] {
        let mut it = Partition::with_objects(30);
        it.keep_ms = 1;
        it.must(Edit::Cut(cut_at, Reason::Restore));
        (0..appended).for_each(|_| it.append());
        it.must(Edit::Cut(cut_at, Reason::Conflict));
        it.must(Edit::Uncut(Reason::Restore));

        it.now_ms = 1;
        it.collect_garbage();
        assert_eq!(it.records(&it.head.body.span), Vec::from_iter(0..60));
        assert_eq!(it.unreferenced(), []);
    }
}

#[test]
fn an_orphan_stays_as_long_as_dropped_records() {
    let mut it = Partition::with_objects(0);
    it.keep_ms = 10;
    let orphan = it.upload();
    it.must(Edit::Orphans(vec![orphan.name]));
    for (now_ms, exists) in [(9, true), (10, false)] {
        it.now_ms = now_ms;
        it.collect_garbage();
        assert_eq!(it.offsets(&[orphan]).is_ok(), exists, "at {now_ms}");
    }
}

#[test]
fn a_commit_leaves_no_head_in_an_old_copy_of_the_bucket() {
    let mut it = Partition::with_objects(1);
    let old = it.bucket.clone();
    it.append();
    it.bucket = old.clone();
    assert_eq!(it.edit(Edit::Expire), Err(TierError::StaleBucket));
    assert_eq!(it.bucket, old);
}

#[test]
fn only_the_current_copy_renews_the_current_bucket() {
    let bucket = Partition::with_objects(0).bucket;
    let renew = |count, at_ms| {
        now(Renewal {
            owner: AUTHOR.owner,
            count,
            at_ms,
        }
        .write(&bucket))
    };
    for count in [0, 1, 2, 2] {
        assert_eq!(renew(count, 7), Ok(()));
    }

    let before = bucket.clone();
    assert_eq!(renew(1, 7), Err(TierError::StaleCluster));
    assert_eq!(renew(2, 8), Err(TierError::StaleCluster));
    assert_eq!(renew(4, 7), Err(TierError::StaleBucket));
    assert_eq!(bucket, before);
}

#[test]
fn a_catalog_stays_as_long_as_dropped_records() {
    let bucket = Partition::with_objects(0).bucket;
    let keep_ms = 300;
    for at_ms in 1..=400i64 {
        let catalog = catalog::Catalog(at_ms.to_le_bytes().into());
        now(catalog::publish(
            &bucket,
            Author { at_ms, ..AUTHOR },
            catalog,
            keep_ms,
        ))
        .expect("it is the owner");
    }
    let oldest = now(sequences(&bucket, catalog::CATALOG)).expect("no fault")[0];
    assert!(
        (80..=100).contains(&oldest),
        "catalog {oldest} is the oldest"
    );
}

#[test]
fn the_backup_of_an_empty_log_is_complete_at_once() {
    let mut it = Partition::with_objects(1);
    it.now_ms = 5;
    it.must(Edit::Restart { complete_at: 0 });
    assert!(it.records(it.head.body.complete()).is_empty());
    assert_eq!(it.records(&it.head.body.as_of(4)), [0, 1]);
}

#[test]
fn a_reversed_cut_keeps_its_part_of_an_object_that_was_trimmed() {
    let mut it = Partition::with_objects(3);
    it.must(Edit::Cut(3, Reason::Restore));
    it.delete_before(3);
    it.must(Edit::Uncut(Reason::Restore));

    it.collect_garbage();
    assert_eq!(it.records(&it.head.body.span), [3, 4, 5]);
    assert_eq!(it.unreferenced(), []);
}

#[test]
fn only_the_last_conflict_at_an_offset_is_reversed() {
    let mut it = Partition::with_objects(1);
    it.must(Edit::Cut(0, Reason::Conflict));
    (0..2).for_each(|_| it.append());
    let latest = it.head.body.span.clone();

    it.must(Edit::Cut(0, Reason::Conflict));
    it.must(Edit::Uncut(Reason::Conflict));
    assert_eq!(it.head.body.span, latest);
}
