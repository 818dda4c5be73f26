//! What one partition has had in the bucket, and what its heads and objects therefore have to keep.

use std::collections::{BTreeMap, BTreeSet};

use highwater_base::Now;
use highwater_tiering::chain::{Owner, Version};
use highwater_tiering::format::Name;
use highwater_tiering::head::Head;

use super::objects::{Objects, Record, Records, Token};
use super::{KEEP_MS, STATE};

/// What the operator's actions allow a new head.
#[derive(Clone, Copy, Debug)]
pub struct Rules {
    /// Of the bucket.
    pub owner: Owner,
    /// The head may end earlier than the one before, or leave a gap.
    pub is_overridden: bool,
    /// The floor protects the records with later timestamps.
    pub protected_after_ms: Option<i64>,
}

impl Rules {
    fn protects(&self, record: &Record) -> bool {
        self.protected_after_ms
            .is_some_and(|ms| record.timestamp > ms)
    }
}

/// The first upload of an offset.
#[derive(Clone, Copy, Debug)]
pub struct Upload {
    pub token: Token,
    pub at_ns: u64,
}

#[derive(Clone, Debug, Default)]
pub struct Partition {
    /// Empty until a catalog lists the partition.
    pub topic: String,
    /// The sequences of the catalogs that list it, and the last time at which it was certainly tiered.
    pub catalogs: BTreeSet<u64>,
    pub listed_ms: i64,
    pub objects: Objects,
    head: Version<Head>,
    /// When `head` arrived.
    written_ms: i64,
    /// Heads that continue another copy of the bucket. Their writers have to delete them.
    pub stray_heads: BTreeSet<u64>,
    /// Those of `head`.
    pub records: Records,
    /// By offset. Only an override removes one.
    pub uploads: BTreeMap<i64, Upload>,
    /// The records that have to be restorable, with the time of their drop.
    drops: Vec<(i64, Records)>,
}

impl Partition {
    /// Checks a new head, and returns how many records it drops.
    pub fn note_head(&mut self, now: Now, head: Version<Head>, rules: Rules) -> u64 {
        // A stale writer can create a deleted sequence again, which no reader looks at.
        if head.sequence < self.head.sequence {
            return 0;
        }
        if head.sequence > self.head.sequence + 1 {
            self.stray_heads.insert(head.sequence);
            return 0;
        }
        self.check_author(&head, rules);

        let former_end = self.head.body.complete().end;
        self.head = head;
        self.written_ms = now.wall_ms;
        let records = self.read_current();
        self.check_offsets(now, &records, former_end, rules);

        let mut dropped = std::mem::replace(&mut self.records, records);
        dropped.retain(|offset, record| self.records.get(offset) != Some(record));
        // What an override cuts off is beyond the end.
        for (offset, record) in dropped.range(..self.head.body.complete().end) {
            assert!(
                !rules.protects(record),
                "offset {offset} of {} is dropped above the floor",
                self.topic
            );
        }

        // A claim can reverse a restore's cut. Those records are readable again, until their next drop.
        self.drops.retain_mut(|(_, earlier)| {
            earlier.retain(|offset, record| self.records.get(offset) != Some(record));
            !earlier.is_empty()
        });

        let count = dropped.len() as u64;
        self.drops
            .extend((count > 0).then_some((self.head.author.at_ms, dropped)));
        self.check_restorable(now);
        count
    }

    fn check_author(&self, head: &Version<Head>, rules: Rules) {
        let (topic, before, after) = (&self.topic, self.head.author, head.author);
        assert!(
            after.at_ms >= self.written_ms,
            "a head of {topic} is backdated"
        );
        if before.owner == after.owner {
            assert!(before.epoch <= after.epoch, "the epoch of {topic} falls");
        } else if head.sequence > 1 {
            assert!(
                before.owner != rules.owner,
                "a former owner takes {topic} from the present one"
            );
        }
    }

    fn check_offsets(&mut self, now: Now, records: &Records, former_end: i64, rules: Rules) {
        let (topic, end) = (&self.topic, self.head.body.complete().end);
        if rules.is_overridden {
            self.uploads.retain(|offset, upload| {
                *offset < end
                    && records
                        .get(offset)
                        .is_none_or(|it| it.token == upload.token)
            });
        } else {
            assert!(
                former_end <= end,
                "the end of {topic} falls from {former_end} to {end}"
            );
            // Without a floor, records may be deleted before their upload.
            let is_protected = self
                .records
                .values()
                .next_back()
                .is_some_and(|it| rules.protects(it));
            assert!(
                !is_protected || (former_end..end).all(|it| records.contains_key(&it)),
                "{topic} gets a gap between the offsets {former_end} and {end}"
            );
        }

        for (offset, &Record { token, .. }) in records {
            let first = self.uploads.entry(*offset).or_insert(Upload {
                token,
                at_ns: now.monotonic_ns,
            });
            assert_eq!(
                first.token, token,
                "offset {offset} of {topic} gets another record"
            );
        }
    }

    fn read_current(&self) -> Records {
        let records = self.objects.read(self.head.body.complete(), 0..i64::MAX);
        records
            .unwrap_or_else(|name| panic!("the head of {} needs the missing {name:?}", self.topic))
    }

    fn check_restorable(&mut self, now: Now) {
        self.drops
            .retain(|(at_ms, _)| now.wall_ms < at_ms + KEEP_MS);
        for (at_ms, dropped) in &self.drops {
            let (first, last) = dropped
                .keys()
                .next()
                .zip(dropped.keys().next_back())
                .expect("no drop is empty");
            let found = self
                .objects
                .read(&self.head.body.as_of(at_ms - 1), *first..last + 1);
            let found = found.unwrap_or_else(|name| {
                panic!("a drop of {} needs the missing {name:?}", self.topic)
            });

            for (offset, record) in dropped {
                assert!(
                    found.get(offset) == Some(record),
                    "offset {offset} of {} cannot be restored {} ms after its drop at {at_ms}:\n{:?}",
                    self.topic,
                    now.wall_ms - at_ms,
                    self.head
                );
            }
        }
    }

    pub fn note_deleted_head(&mut self, sequence: u64, may_be_purged: bool) {
        self.stray_heads.remove(&sequence);
        if sequence == self.head.sequence {
            assert!(
                may_be_purged,
                "the newest head of {} is deleted",
                self.topic
            );
            *self = Partition::default();
        }
    }

    pub fn note_deleted_object(&mut self, now: Now, name: Name) {
        // Even an object that no head names may be all that is left of a lost head. Only an incomplete
        // backup of a compacted topic is known to have never counted.
        let created_ms = self
            .objects
            .created_ms(name)
            .filter(|_| !self.topic.ends_with(STATE));
        assert!(
            created_ms.is_none_or(|ms| now.wall_ms >= ms + KEEP_MS),
            "{name:?} of {} is deleted too soon after its upload",
            self.topic
        );

        self.objects.remove(name);
        assert_eq!(self.read_current(), self.records);
        self.check_restorable(now);
    }
}
