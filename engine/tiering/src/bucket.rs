//! The port to an object store. Objects are created once and never replaced.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::ops::Range;

use futures_util::future::LocalBoxFuture;
use futures_util::{StreamExt, TryStreamExt, stream};
use highwater_base::SharedSlice;

use crate::format::Flaw;

const DELETIONS_IN_FLIGHT_MAX: usize = 8;
/// Bytes may be corrupted on their way, so an object counts as corrupt only after this many reads.
const READ_ATTEMPTS: usize = 3;
pub const PROBE_KEY: &str = "probe";

/// Why a request or a job has failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TierError {
    /// The outcome is unknown: a write may have happened, or may still happen.
    #[error("the bucket is unavailable: {0}")]
    Unavailable(String),
    #[error("object {0} is missing from the bucket")]
    Missing(String),
    #[error("object {key} is corrupt: {why}")]
    Corrupt { key: String, why: &'static str },
    /// The object is intact, so nothing may treat it as lost.
    #[error("the store has archived object {0}; bring it back to a storage class that can be read")]
    Archived(String),
    #[error("object {0} has a newer format; update this node")]
    Newer(String),
    #[error("another writer has created object {0}")]
    Exists(String),
    #[error(
        "the bucket belongs to another cluster, so this one only reads it; `highwater tier claim` takes \
         it over, or begins with a new one"
    )]
    OtherOwner,
    #[error(
        "the bucket has no owner object, although this cluster has written one; check tier_url and \
         its mount"
    )]
    NoOwner,
    #[error(
        "the bucket is newer than this cluster's metadata, so this copy of the cluster only reads it; \
         if the original has stopped for good, run `highwater tier claim`"
    )]
    StaleCluster,
    #[error(
        "the bucket is older than this cluster has seen it, so nothing is written or deleted there; \
         bring the current one back, or accept this one with `highwater tier claim`"
    )]
    StaleBucket,
    #[error(
        "this cluster comes from `highwater cluster recover`, so it only reads the bucket; if the \
         original has stopped for good, run `highwater tier claim`"
    )]
    Recovered,
    #[error(
        "a leader of the later epoch {0} has written to the bucket; if this cluster runs on a backup, \
         run `highwater tier claim`"
    )]
    Fenced(u32),
    #[error(
        "the object store ignores conditions such as If-None-Match, so it cannot fence a former leader; \
         use one that supports conditional writes"
    )]
    Unconditional,
}

impl TierError {
    /// Whether repeating a read cannot help.
    pub fn is_loss(&self) -> bool {
        matches!(
            self,
            TierError::Missing(_) | TierError::Corrupt { .. } | TierError::Newer(_)
        )
    }

    /// Whether one object stays unreadable until an operator acts.
    pub fn is_unreadable(&self) -> bool {
        self.is_loss() || matches!(self, TierError::Archived(_))
    }
}

/// The names that a listing has to return. It may return more.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Names {
    All,
    /// So many, in the order of their bytes.
    First(usize),
    After(String),
}

/// What to do with a key.
#[derive(Clone, Debug)]
pub enum Operation {
    /// Reads the object, or as much of a range as it has.
    Get(Option<Range<u64>>),
    /// Writes these parts as one object, atomically and durably, unless the key exists.
    Create(Vec<SharedSlice>),
    /// Lists the keys below `KEY/`, without that prefix and in any order.
    List(Names),
    /// Succeeds for a missing object too.
    Delete,
    /// Removes what no listing of `KEY/` shows, such as the temporary files in a directory.
    Tidy,
}

/// The result of an [`Operation`], which leaves the other field empty.
#[derive(Debug, Default)]
pub struct Reply {
    pub bytes: Vec<u8>,
    pub names: Vec<String>,
}

/// A strongly consistent object store. An abandoned attempt at a write may land later.
pub trait Bucket {
    fn request(
        &self,
        key: String,
        operation: Operation,
    ) -> LocalBoxFuture<'_, Result<Reply, TierError>>;

    /// Whether deleted keys may still slow a listing down, as the delete markers of a versioned bucket do.
    fn keeps_deleted_keys(&self) -> bool {
        false
    }

    /// Another bucket of the node, by its position among those that the node's file names.
    fn other(&self, _index: usize) -> Option<&dyn Bucket> {
        None
    }
}

/// One of a node's buckets.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum BucketId {
    Own,
    Other(usize),
    /// The metadata has a name that this node's file lacks.
    Unknown,
}

impl dyn Bucket + '_ {
    pub fn select(&self, id: BucketId) -> Result<&dyn Bucket, TierError> {
        let found = match id {
            BucketId::Own => Some(self),
            BucketId::Other(index) => self.other(index),
            BucketId::Unknown => None,
        };
        let why =
            "this node's file has no [bucket.NAME] with that name; add it, and restart the node";
        found.ok_or_else(|| TierError::Unavailable(why.to_owned()))
    }

    /// Reads an object or a range, again if `decode` rejects it.
    pub async fn read<T>(
        &self,
        key: &str,
        range: Option<Range<u64>>,
        decode: impl Fn(Vec<u8>) -> Result<T, Flaw>,
    ) -> Result<T, TierError> {
        let mut attempts = 1;
        loop {
            let reply = self
                .request(key.to_owned(), Operation::Get(range.clone()))
                .await?;
            match decode(reply.bytes) {
                Err(_) if attempts < READ_ATTEMPTS => attempts += 1,
                Err(Flaw::Corrupt(why)) => {
                    return Err(TierError::Corrupt {
                        key: key.to_owned(),
                        why,
                    });
                }
                Err(Flaw::Newer) => return Err(TierError::Newer(key.to_owned())),
                Ok(decoded) => return Ok(decoded),
            }
        }
    }

    pub async fn create(&self, key: String, parts: Vec<SharedSlice>) -> Result<(), TierError> {
        self.request(key, Operation::Create(parts)).await.map(drop)
    }

    pub async fn list(&self, directory: &str) -> Result<Vec<String>, TierError> {
        self.list_some(directory, Names::All).await
    }

    pub async fn list_some(&self, directory: &str, names: Names) -> Result<Vec<String>, TierError> {
        let listing = self.request(directory.to_owned(), Operation::List(names));
        Ok(listing.await?.names)
    }

    pub async fn delete(&self, keys: Vec<String>) -> Result<(), TierError> {
        let deletions = stream::iter(keys).map(|key| self.request(key, Operation::Delete));
        deletions
            .buffered(DELETIONS_IN_FLIGHT_MAX)
            .map_ok(drop)
            .try_collect()
            .await
    }

    /// Checks that the store rejects the creation of a key that exists. Only the first probe changes it.
    pub async fn probe(&self) -> Result<(), TierError> {
        for _ in 0..2 {
            match self
                .create(PROBE_KEY.to_owned(), vec![b"highwater".to_vec().into()])
                .await
            {
                Err(TierError::Exists(_)) => return Ok(()),
                other => other?,
            }
        }
        Err(TierError::Unconditional)
    }
}

/// A bucket for tests and the simulator.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MemoryBucket(pub RefCell<BTreeMap<String, Vec<u8>>>);

impl MemoryBucket {
    pub fn perform(&self, key: String, operation: Operation) -> Result<Reply, TierError> {
        let mut objects = self.0.borrow_mut();
        let mut reply = Reply::default();
        match operation {
            Operation::Get(range) => {
                let bytes = objects.get(&key).ok_or(TierError::Missing(key))?;
                let range = range.unwrap_or(0..u64::MAX);
                let [start, end] = [range.start, range.end].map(|it| bytes.len().min(it as usize));
                reply.bytes = bytes[start..end].to_vec();
            }
            Operation::Create(parts) => match objects.entry(key) {
                Entry::Occupied(it) => return Err(TierError::Exists(it.key().clone())),
                Entry::Vacant(it) => {
                    _ = it.insert(Vec::from_iter(parts.iter().map(SharedSlice::bytes)).concat())
                }
            },
            Operation::List(names) => {
                let prefix = key + "/";
                let later = objects.range(prefix.clone()..);
                reply.names.extend(
                    later.map_while(|(key, _)| Some(key.strip_prefix(&prefix)?.to_owned())),
                );
                match names {
                    Names::All => {}
                    Names::First(count) => reply.names.truncate(count),
                    Names::After(last) => reply.names.retain(|name| *name > last),
                }
            }
            Operation::Delete => _ = objects.remove(&key),
            Operation::Tidy => {}
        }
        Ok(reply)
    }
}

impl Bucket for MemoryBucket {
    fn request(
        &self,
        key: String,
        operation: Operation,
    ) -> LocalBoxFuture<'_, Result<Reply, TierError>> {
        Box::pin(std::future::ready(self.perform(key, operation)))
    }
}
