//! The bucket as an archive, checked at every write and at every acknowledgement.
//!
//! * A record that leaves a head stays restorable for [`KEEP_MS`], and none leaves it above the floor.
//! * An uploaded offset gets no other record, unless the operator has overridden that.
//! * Processes and commands that may only read the bucket do not change it.
//!
//! The oracle decodes the records of each head and compares them with those of the one before. It ignores
//! the reasons and deadlines that heads give for their drops.

mod objects;
mod partition;

use std::collections::{BTreeMap, BTreeSet};

use highwater_base::{Now, TopicId};
use highwater_meta::catalog::Catalog;
use highwater_tiering::bucket::{MemoryBucket, Operation, Reply};
use highwater_tiering::chain::{Body, Owner, Version};
use highwater_tiering::format::{Name, Prefix, unseal};
use highwater_tiering::owner::{OWNER, Tenure};
use highwater_tiering::{TierError, catalog};

pub use self::objects::{Records, Token};
use self::partition::{Partition, Rules};

/// It has a retention floor.
pub const LEDGER: &str = "ledger";
pub const EVENTS: &str = "events";
/// It is compacted.
pub const STATE: &str = "state";
/// The operator deletes it, creates it again, and toggles its tiering.
pub const SCRATCH: &str = "scratch";
/// Each has one partition.
pub const TOPICS: [&str; 4] = [LEDGER, EVENTS, STATE, SCRATCH];

pub const MINUTE_MS: i64 = 60_000;
/// `delete_retention_hours`.
pub const KEEP_MS: i64 = 120 * MINUTE_MS;
pub const FLOOR_MS: i64 = 180 * MINUTE_MS;

/// The job or command that sends a request to the bucket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Caller {
    /// `None` for a command of the operator.
    pub machine: Option<usize>,
    pub started_ns: u64,
}

/// A bucket and what has been uploaded to it. A clone is a backup of the bucket.
#[derive(Clone, Debug, Default)]
pub struct Contents {
    objects: MemoryBucket,
    /// By prefix.
    partitions: BTreeMap<String, Partition>,
    pub owner: Version<Tenure>,
    catalog_sequence: u64,
    /// The writer of the newest catalog, and the prefix of each tiered topic in it.
    pub catalog_owner: Owner,
    pub listed: BTreeMap<String, Prefix>,
}

/// See the module.
#[derive(Debug, Default)]
pub struct Archive {
    pub bucket: Contents,
    /// The machine whose `tier_url` is wrong, and the bucket that it gets instead.
    pub misdirected: Option<(usize, MemoryBucket)>,
    /// By [`Caller::machine`]: callers that have started since this time may only read.
    pub readers: BTreeMap<Option<usize>, u64>,
    /// The topics whose loss the operator is accepting.
    pub overridden: BTreeSet<&'static str>,
    /// The operator has lifted the floor until this time, so it protects only later records.
    pub floor_lifted_ms: i64,
    pub dropped_records: u64,
    tokens: u64,
}

impl Archive {
    /// Carries a request out, and checks its effect.
    pub fn perform(
        &mut self,
        now: Now,
        caller: Caller,
        key: &str,
        operation: Operation,
    ) -> Result<Reply, TierError> {
        if let Some((machine, other)) = &self.misdirected
            && caller.machine == Some(*machine)
        {
            return other.perform(key.to_owned(), operation);
        }

        let is_creation = matches!(operation, Operation::Create(_));
        let is_deletion = matches!(operation, Operation::Delete)
            && self.bucket.objects.0.borrow().contains_key(key);
        let reply = self.bucket.objects.perform(key.to_owned(), operation)?;
        // Only the probe of conditional writes is outside a directory.
        let Some((directory, name)) = key.rsplit_once('/').filter(|_| is_creation || is_deletion)
        else {
            return Ok(reply);
        };

        let reads_since_ns = self.readers.get(&caller.machine);
        assert!(
            reads_since_ns.is_none_or(|ns| caller.started_ns < *ns),
            "{caller:?} may only read the bucket, but changes {key}"
        );
        if is_creation {
            self.note_creation(now, caller, directory, name);
        } else {
            self.bucket.note_deletion(now, directory, name);
        }
        Ok(reply)
    }

    fn note_creation(&mut self, now: Now, caller: Caller, directory: &str, name: &str) {
        let bucket = &mut self.bucket;
        let bytes = bucket.objects.0.borrow()[&format!("{directory}/{name}")].clone();
        match directory.rsplit_once('/') {
            Some((prefix, "objects")) => {
                bucket
                    .partition(prefix)
                    .objects
                    .add(now, object_name(name), &bytes)
            }
            Some((prefix, "heads")) => {
                let owner = bucket.owner.author.owner;
                let partition = bucket.partition(prefix);
                let rules = Rules {
                    owner,
                    // The only command that writes heads is a restore, which ends them at its checkpoint.
                    is_overridden: caller.machine.is_none()
                        || self.overridden.contains(&partition.topic[..]),
                    protected_after_ms: (partition.topic == LEDGER)
                        .then_some(self.floor_lifted_ms.max(now.wall_ms - FLOOR_MS)),
                };
                self.dropped_records += partition.note_head(now, version(&bytes, name), rules);
                assert!(
                    partition.records.is_empty() || !partition.catalogs.is_empty(),
                    "{prefix} gets records before a catalog lists it"
                );
            }
            // A request that was under way when the bucket was replaced. Its writer deletes it again.
            None if bucket.lacks_predecessor(directory, name) => {}
            None if directory == catalog::CATALOG => bucket.note_catalog(&version(&bytes, name)),
            None if directory == OWNER && sequence(name) > bucket.owner.sequence => {
                bucket.owner = version(&bytes, name)
            }
            _ => {}
        }
    }

    /// A number that no other record or transactional id has.
    pub fn unique_number(&mut self) -> u64 {
        self.tokens += 1;
        self.tokens
    }

    /// Checks an acknowledgement from a cluster that has to know of all uploads before `informed_ns`.
    pub fn check_acknowledged(&self, topic: &str, offset: i64, token: Token, informed_ns: u64) {
        // A producer does not know which of the topics with this name it has reached.
        if topic == SCRATCH || self.overridden.contains(topic) {
            return;
        }
        let upload = self
            .bucket
            .of_topic(topic)
            .and_then(|it| it.uploads.get(&offset));
        assert!(
            upload.is_none_or(|it| it.token == token || it.at_ns >= informed_ns),
            "offset {offset} of {topic} is acknowledged for {token:?}, but the bucket has {upload:?}"
        );
    }
}

impl Contents {
    fn partition(&mut self, prefix: &str) -> &mut Partition {
        self.partitions.entry(prefix.to_owned()).or_default()
    }

    fn lacks_predecessor(&self, directory: &str, name: &str) -> bool {
        let before = sequence(name) - 1;
        let key = format!("{directory}/{before:020}");
        before > 0 && !self.objects.0.borrow().contains_key(&key)
    }

    fn of_topic(&self, topic: &str) -> Option<&Partition> {
        self.partitions.get(&self.listed.get(topic)?.to_string())
    }

    /// The records that the newest catalog and head have of a topic.
    pub fn records(&self, topic: &str) -> Records {
        self.of_topic(topic)
            .map(|it| it.records.clone())
            .unwrap_or_default()
    }

    fn note_catalog(&mut self, version: &Version<catalog::Catalog>) {
        if version.sequence < self.catalog_sequence {
            return;
        }
        self.catalog_sequence = version.sequence;
        self.catalog_owner = version.author.owner;

        let former = std::mem::take(&mut self.listed);
        let catalog: Catalog = unseal(&version.body.0).expect("a valid catalog");
        for topic in catalog.topics {
            let Some(number) = topic.number else { continue };
            let prefix = Prefix {
                topic: TopicId(topic.id),
                number,
                partition: 0,
            };
            let partition = self.partition(&prefix.to_string());
            partition.topic.clone_from(&topic.name);
            partition.catalogs.insert(version.sequence);
            self.listed.insert(topic.name, prefix);
        }
        self.note_listed_at(version.author.at_ms);

        for topic in [LEDGER, EVENTS, STATE]
            .into_iter()
            .filter(|it| former.contains_key(*it))
        {
            assert_eq!(
                self.listed.get(topic),
                former.get(topic),
                "a catalog loses {topic}"
            );
        }
    }

    /// The topics of the newest catalog are still tiered at this time.
    pub fn note_listed_at(&mut self, at_ms: i64) {
        for prefix in self.listed.clone().into_values() {
            self.partition(&prefix.to_string()).listed_ms = at_ms;
        }
    }

    fn note_deletion(&mut self, now: Now, directory: &str, name: &str) {
        if directory == catalog::CATALOG {
            for partition in self.partitions.values_mut() {
                let was_last =
                    partition.catalogs.remove(&sequence(name)) && partition.catalogs.is_empty();
                assert!(
                    !was_last || now.wall_ms >= partition.listed_ms + KEEP_MS,
                    "the last catalog with {} is deleted",
                    partition.topic
                );
            }
        } else if let Some((prefix, kind)) = directory.rsplit_once('/')
            && let Some(partition) = self.partitions.get_mut(prefix)
        {
            // A topic that was deleted or left tiering long enough ago has no protection any more.
            let is_over = now.wall_ms >= partition.listed_ms + KEEP_MS
                && self.listed.values().all(|it| it.to_string() != prefix);
            match kind {
                "heads" => partition.note_deleted_head(sequence(name), is_over),
                _ if is_over => partition.objects.remove(object_name(name)),
                _ => partition.note_deleted_object(now, object_name(name)),
            }
        }
    }

    /// Checks what may be untrue only while a write is under way.
    pub fn check_at_rest(&self) {
        for (prefix, partition) in &self.partitions {
            assert!(
                partition.stray_heads.is_empty(),
                "{prefix} has a head without its predecessor"
            );
            assert!(
                partition.records.is_empty() || !partition.catalogs.is_empty(),
                "no catalog lists {prefix}"
            );
        }
    }
}

fn sequence(name: &str) -> u64 {
    name.parse().expect("a version is named by its sequence")
}

fn version<T: Body>(bytes: &[u8], name: &str) -> Version<T> {
    Version::decode(bytes, sequence(name)).expect("a valid version")
}

fn object_name(name: &str) -> Name {
    Name::parse(name).expect("the name of an object")
}
