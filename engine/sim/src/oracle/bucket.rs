//! The contents of the bucket, checked at every write: heads only advance, and what they name exists.

use std::collections::{BTreeMap, BTreeSet};

use highwater_tiering::TierError;
use highwater_tiering::bucket::{MemoryBucket, Operation, Reply};
use highwater_tiering::chain::Version;
use highwater_tiering::format::{Extent, FOOTER, Name, unseal};
use highwater_tiering::head::{Head, Reason};

/// The newest head of one partition.
#[derive(Clone, Debug, Default)]
pub struct Newest {
    pub head: Version<Head>,
    named: BTreeSet<Name>,
    /// The backup that is being replaced was uploaded by a former owner.
    has_foreign_backup: bool,
}

/// See the module.
#[derive(Clone, Debug, Default)]
pub struct WatchedBucket {
    objects: MemoryBucket,
    /// By prefix.
    pub partitions: BTreeMap<String, Newest>,
    /// The prefixes of deleted topics that may be purged now.
    pub retired: BTreeSet<String>,
    pub down_until_ns: u64,
}

impl WatchedBucket {
    pub fn perform(&mut self, key: String, operation: Operation) -> Result<Reply, TierError> {
        let reply = self.objects.perform(key.clone(), operation.clone())?;
        let [name, kind, prefix] = Vec::from_iter(key.rsplitn(3, '/'))[..] else {
            return Ok(reply);
        };
        match (operation, self.partitions.get(prefix)) {
            _ if self.retired.contains(prefix) => {}
            (Operation::Create(parts), _) if kind == "heads" => self.note_head(
                prefix,
                Version::decode(parts[0].bytes(), name.parse().expect("a sequence"))
                    .expect("a valid head"),
            ),
            (Operation::Delete, Some(it)) => assert!(
                name.parse() != Ok(it.head.sequence)
                    && Name::parse(name).is_none_or(|name| !it.named.contains(&name)),
                "{key} is deleted while it counts"
            ),
            _ => {}
        }
        Ok(reply)
    }

    fn note_head(&mut self, prefix: &str, head: Version<Head>) {
        let known = self.partitions.entry(prefix.to_owned()).or_default();
        if head.sequence < known.head.sequence {
            return;
        }
        assert_eq!(
            head.sequence,
            known.head.sequence + 1,
            "the heads of {prefix}"
        );
        let (before, after) = (known.head.author, head.author);
        assert!(
            before.epoch <= after.epoch || before.owner != after.owner,
            "the epoch of {prefix} falls"
        );

        // A restore ends a partition at its checkpoint: with a cut, or by replacing its backup.
        let newest_drop = head.body.drops().last();
        let is_restored = match newest_drop
            .filter(|it| !known.head.body.drops().contains(it))
            .map(|it| it.reason)
        {
            Some(Reason::Restore) => true,
            // If the checkpoint has no record of it, the restore itself completes the empty backup.
            Some(Reason::Replaced) => known.has_foreign_backup || before.owner != after.owner,
            _ => false,
        };
        let has_foreign_backup = head.body.previous.is_some()
            && (known.has_foreign_backup || before.owner != after.owner);
        assert!(
            is_restored || known.head.body.complete().end <= head.body.complete().end,
            "the end of {prefix} falls"
        );
        let objects = self.objects.0.borrow();
        let mut open = Vec::from_iter(
            head.body
                .previous
                .iter()
                .chain([&head.body.span])
                .flat_map(|it| it.extents.clone()),
        );
        let mut named = BTreeSet::new();
        while let Some(Extent { name, level, .. }) = open.pop() {
            named.insert(name);
            if level > FOOTER || !known.named.contains(&name) {
                let key = format!("{prefix}/objects/{}-{:016x}", name.takeover, name.nonce);
                let bytes = objects
                    .get(&key)
                    .unwrap_or_else(|| panic!("a head names {key}, which is missing"));
                if level > FOOTER {
                    open.extend(unseal::<Vec<Extent>>(bytes).expect("a valid page"));
                }
            }
        }
        *known = Newest {
            head,
            named,
            has_foreign_backup,
        };
    }

    /// The objects that hold no record of a topic that exists.
    pub fn garbage(&self) -> Vec<String> {
        let is_garbage = |key: &&String| match Vec::from_iter(key.rsplitn(3, '/'))[..] {
            [name, _, prefix] => {
                self.retired.contains(prefix)
                    || Name::parse(name)
                        .is_some_and(|it| !self.partitions[prefix].named.contains(&it))
            }
            _ => false,
        };
        self.objects
            .0
            .borrow()
            .keys()
            .filter(is_garbage)
            .cloned()
            .collect()
    }
}
