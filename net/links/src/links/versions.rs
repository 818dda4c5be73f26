//! Which releases a core is linked to.
//!
//! Two nodes need a protocol version in common. That is not enough for a node whose own metadata is below
//! [`PROTOCOL`]: as the controller it would raise the cluster's version, which cannot be undone, and as a
//! follower it would never get to serve. So it also rejects a peer that accepts such a version, because
//! that peer runs the last release in a cluster that was never upgraded.
//!
//! | this node's metadata | the peer accepts | result |
//! |---|---|---|
//! | any | only versions below `PROTOCOL` | rejected, by [`Hello::agree`] |
//! | any | no version below `PROTOCOL` | linked: it runs this release, or its cluster is upgraded |
//! | upgraded | both | linked: the peer is new or lags, and learns the version from the log |
//! | older, or none | both | rejected, unless both nodes are new and may have to found the cluster |

use highwater_base::Now;
use highwater_base::mutants::mutant;
use highwater_peer::{Hello, PROTOCOL};

use super::Links;

#[derive(Debug, Default)]
pub(super) struct Versions {
    /// The highest version of the cluster that this core has learned.
    cluster: u16,
    /// When a peer was last rejected for its older release or cluster version.
    older_peer_ns: Option<u64>,
}

impl Versions {
    /// The versions that this core accepts, first and last.
    pub fn accepted(&self) -> (u16, u16) {
        (self.cluster.max(PROTOCOL.0), PROTOCOL.1)
    }

    /// Whether the sender of a greeting may be serving a cluster that has to be upgraded first.
    pub fn needs_upgrade(&self, mine: &Hello, theirs: &Hello) -> bool {
        let is_new = |hello: &Hello| hello.history.as_ref().is_some_and(|it| !it.is_member);
        self.cluster < PROTOCOL.0
            && theirs.protocol.0 < PROTOCOL.0
            && !(is_new(mine) && is_new(theirs))
            && !mutant("C51")
    }

    pub fn note_older_peer(&mut self, now: Now) {
        self.older_peer_ns = Some(now.monotonic_ns);
    }
}

/// What to do about a peer for which [`Versions::needs_upgrade`] holds.
pub(super) fn upgrade_advice(theirs: &Hello) -> String {
    format!(
        "node {} runs the former release with cluster version {}, and this release needs version {}. Start \
         this node with that release, run `highwater cluster upgrade`, and then begin the rolling \
         upgrade again. Or stop all nodes before you start any of them with this release",
        theirs.node.0, theirs.protocol.0, PROTOCOL.0
    )
}

impl Links {
    /// The cluster has at least this version, so new links need it.
    #[inline]
    pub fn require_version(&mut self, finalized: u16) {
        self.versions.cluster = self.versions.cluster.max(finalized);
    }

    /// When this core last rejected a peer for its older release or cluster version.
    #[must_use]
    pub fn older_peer_ns(&self) -> Option<u64> {
        self.versions.older_peer_ns
    }
}
