//! What the metadata says of a tiered log.

use highwater_store::Retention;

use crate::bucket::BucketId;
use crate::chain::Owner;
use crate::format::Prefix;

/// What the bucket is for a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// It serves the records that the local log no longer has.
    History { total: Retention, local: Retention },
    /// A backup of a compacted topic.
    Compacted,
    /// A backup of a log whose owner repeats the live records and then deletes the earlier ones.
    Rewritten,
    /// It has all records, as of a moment or of now, and this log never writes there.
    Attached {
        bucket: BucketId,
        until_ms: Option<i64>,
    },
}

/// Whether the metadata lets the cluster write to its bucket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Permission {
    Granted,
    /// The controller is claiming the bucket, or has found that it is not this cluster's.
    Suspended,
    Recovered,
}

/// What the metadata says of a tiered log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Settings {
    pub prefix: Prefix,
    pub role: Role,
    pub copies: bool,
    /// `None` until the cluster has claimed the bucket.
    pub owner: Option<Owner>,
    pub permission: Permission,
    /// Records before this offset are deleted.
    pub first_kept: i64,
    pub unclean_epoch: Option<i32>,
    /// No catalog is known to list the partition, so a restore would not find its uploads.
    pub awaits_catalog: bool,
    /// No leader has compared the log with the bucket since its last unclean election.
    pub is_unsettled: bool,
    /// The log was found short, and takes no records until it has reached this offset.
    pub resumes_at: i64,
    /// The first local offset, if a restore has created the partition.
    pub restored_start: Option<i64>,
    /// The times of the last `tier accept-loss` and `tier purge`, or 0.
    pub accepted_ms: i64,
    pub purged_ms: i64,
}

impl Settings {
    /// Those of an attached log.
    pub fn attached(
        prefix: Prefix,
        bucket: BucketId,
        until_ms: Option<i64>,
        first_kept: i64,
    ) -> Settings {
        Settings {
            prefix,
            role: Role::Attached { bucket, until_ms },
            copies: false,
            owner: None,
            permission: Permission::Suspended,
            first_kept,
            unclean_epoch: None,
            awaits_catalog: false,
            is_unsettled: false,
            resumes_at: 0,
            restored_start: None,
            accepted_ms: 0,
            purged_ms: 0,
        }
    }

    pub(super) fn bucket(&self) -> BucketId {
        match self.role {
            Role::Attached { bucket, .. } => bucket,
            _ => BucketId::Own,
        }
    }

    pub fn is_attached(&self) -> bool {
        matches!(self.role, Role::Attached { .. })
    }
}
