//! The stamp rule, which `engine/consensus/model/Stamps.tla` models.
//!
//! Verifications and markers reach a partition late, twice and in any order. A late marker would end the
//! producer's next transaction, and a late verification would open one that nobody ends. So each carries
//! a [`Stamp`], and the partition's leader ignores those below the greatest one that it has seen.

use highwater_base::Offset;
use highwater_base::mutants::mutant;

/// The committed record of the coordinator on which a call rests.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Stamp {
    /// The leader epoch of the coordinator's partition.
    pub epoch: i32,
    pub offset: Offset,
}

/// One write may add a partition and prepare the end, so of equal stamps the marker is the later.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Kind {
    Verification,
    Marker,
}

/// A leader's memory of one producer in one partition, for one leader epoch.
///
/// `logged_epoch` is always the coordinator epoch of the producer's last marker in the log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Guard {
    greatest: Option<(Stamp, Kind)>,
    verified: Option<i16>,
}

impl Guard {
    /// The producer epoch that may open a transaction.
    #[must_use]
    pub fn verified(&self) -> Option<i16> {
        self.verified
    }

    /// The next batch needs another verification.
    pub fn revoke(&mut self) {
        self.verified = None;
    }

    fn is_stale(&self, stamp: Stamp, kind: Kind, logged_epoch: i32) -> bool {
        Some((stamp, kind)) < self.greatest || stamp.epoch < logged_epoch
    }

    /// The coordinator has the partition in the transaction of `epoch`. Returns whether that still counts.
    pub fn verify(&mut self, stamp: Stamp, epoch: i16, logged_epoch: i32) -> bool {
        let counts = !self.is_stale(stamp, Kind::Verification, logged_epoch) || mutant("T11");
        if counts {
            *self = Guard {
                greatest: Some((stamp, Kind::Verification)),
                verified: Some(epoch),
            };
        }
        counts
    }

    /// A marker has arrived. Returns whether it may be appended.
    pub fn mark(&mut self, stamp: Stamp, logged_epoch: i32) -> bool {
        let counts = !self.is_stale(stamp, Kind::Marker, logged_epoch) || mutant("T12");
        if counts {
            *self = Guard {
                greatest: Some((stamp, Kind::Marker)),
                verified: None,
            };
        }
        counts
    }
}
