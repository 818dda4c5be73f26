//! Chains in a bucket that keeps a marker for each deleted key.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;

use futures_util::future::LocalBoxFuture;
use highwater_tiering::bucket::{MemoryBucket, Names, Operation, Reply};
use highwater_tiering::catalog::{CATALOG, Catalog, publish};
use highwater_tiering::chain::{Version, sequences};
use highwater_tiering::owner::{OWNER, Tenure};
use highwater_tiering::{Bucket, TierError};

use super::{AUTHOR, now};

#[derive(Default)]
struct Versioned {
    objects: MemoryBucket,
    markers: RefCell<BTreeSet<String>>,
    /// The markers that listings have passed over.
    skipped: Cell<usize>,
    denies_deletions: bool,
}

impl Bucket for Versioned {
    fn request(
        &self,
        key: String,
        operation: Operation,
    ) -> LocalBoxFuture<'_, Result<Reply, TierError>> {
        if let Operation::Delete = operation {
            if self.denies_deletions {
                return Box::pin(async { Err(TierError::Unavailable("denied".into())) });
            }
            self.markers.borrow_mut().insert(key.clone());
        }
        if let Operation::List(names) = &operation {
            let all = now(<dyn Bucket>::list(&self.objects, &key)).expect("no fault");
            let (from, to) = match names {
                Names::All => ("", "~"),
                // A store looks for one more key, to tell whether the page is the last.
                Names::First(count) => ("", all.get(*count).map_or("~", String::as_str)),
                Names::After(name) => (&name[..], "~"),
            };
            let passed = self
                .markers
                .borrow()
                .range(format!("{key}/{from}")..format!("{key}/{to}"))
                .count();
            self.skipped.set(self.skipped.get() + passed);
        }
        self.objects.request(key, operation)
    }

    fn keeps_deleted_keys(&self) -> bool {
        true
    }
}

impl Versioned {
    fn latest(&self) -> Version<Tenure> {
        now(Version::latest(self, OWNER)).expect("no fault")
    }

    fn extend(&self, count: u64) {
        for _ in 0..count {
            now(self.latest().commit(self, OWNER, AUTHOR, Tenure::default()))
                .expect("the only writer");
        }
    }
}

#[test]
fn reading_and_extending_a_chain_skip_a_bounded_number_of_markers() {
    let bucket = Versioned::default();
    for sequence in 1..=5000 {
        bucket.extend(1);
        let limit = if sequence < 1000 { 1200 } else { 256 };
        assert!(
            bucket.skipped.get() <= limit,
            "{:?} at {sequence}",
            bucket.skipped
        );
        bucket.skipped.set(0);
    }
    assert_eq!(
        now(sequences(&bucket, OWNER)),
        Ok(vec![4997, 4998, 4999, 5000])
    );
}

#[test]
fn a_signpost_beyond_the_chain_hides_no_version() {
    let bucket = Versioned::default();
    bucket.extend(1000);
    bucket
        .objects
        .0
        .borrow_mut()
        .retain(|key, _| key.contains("signpost"));

    bucket.extend(2);
    assert_eq!(bucket.latest().sequence, 2);
    assert_eq!(
        now(Version::latest_since(&bucket, OWNER, 1000)),
        Ok(bucket.latest())
    );
}

#[test]
fn a_stale_writer_fails_at_any_distance_and_leaves_nothing_behind() {
    let bucket = Versioned::default();
    bucket.extend(100);
    let stale = bucket.latest();
    for _ in 0..200 {
        bucket.extend(1);
        let result = now(stale.commit(&bucket, OWNER, AUTHOR, Tenure::default()));
        assert!(matches!(result, Err(TierError::Exists(_))), "{result:?}");
    }

    let objects = bucket.objects.0.borrow();
    assert_eq!(
        objects
            .keys()
            .filter(|key| !key.contains("signpost"))
            .count(),
        4
    );
}

#[test]
fn all_catalogs_are_found_before_the_last_signpost() {
    let bucket = Versioned::default();
    bucket.extend(1);
    for number in 0..1000_u16 {
        now(publish(
            &bucket,
            AUTHOR,
            Catalog(number.to_le_bytes().into()),
            -1,
        ))
        .unwrap();
    }

    let kept = now(sequences(&bucket.objects, CATALOG)).unwrap();
    assert!((256..300).contains(&kept.len()), "{}", kept.len());
    assert_eq!(now(sequences(&bucket, CATALOG)), Ok(kept));
}

#[test]
fn old_versions_are_deleted_after_a_long_denial() {
    let mut bucket = Versioned {
        denies_deletions: true,
        ..Versioned::default()
    };
    bucket.extend(150);
    bucket.denies_deletions = false;
    bucket.extend(1);
    assert_eq!(
        now(sequences(&bucket.objects, OWNER)),
        Ok(vec![148, 149, 150, 151])
    );
}
