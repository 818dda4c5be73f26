//! The first controller on older data raises the cluster's version before it decides anything else.
//!
//! Earlier releases cannot open the metadata afterwards. That is right after a stop of all nodes, and wrong
//! if the operator has begun a rolling upgrade that this release does not support. The links reject the
//! other nodes then, but the upgraded ones can be a majority of the voters. So the controller waits until
//! it is linked to every registered node, or no older one has shown itself for [`QUIET_MS`].

use highwater_base::Now;
use highwater_base::mutants::mutant;
use highwater_membership::{Record, version};

use crate::control_plane::ControlPlane;
use crate::control_plane::role::ControllerRole;
use crate::{Effect, Outbox};

/// A running node redials the voters about once a second.
const QUIET_MS: u64 = 5_000;

/// What the links know of the other registered nodes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Peers {
    pub are_all_linked: bool,
    /// When a node was last rejected for its older release or cluster version.
    pub older_peer_ns: Option<u64>,
}

/// Whether a controller that has waited since `since_ns` may raise the version.
fn may_raise(now: Now, since_ns: u64, peers: Peers) -> bool {
    let quiet_since_ns = since_ns.max(peers.older_peer_ns.unwrap_or(0));
    peers.are_all_linked || now.reached(quiet_since_ns + QUIET_MS * 1_000_000) || mutant("C52")
}

impl ControlPlane {
    /// Whether this node leads the metadata log, and waits to raise the version.
    pub(crate) fn awaits_upgrade(&self) -> bool {
        matches!(self.office, ControllerRole::AwaitsUpgrade { .. })
    }

    /// Raises the version if the wait is over. The controller becomes active when it applies the record.
    pub(crate) fn upgrade(&mut self, now: Now, peers: Peers, out: &mut Outbox) {
        if let ControllerRole::AwaitsUpgrade { since_ns } = self.office
            && may_raise(now, since_ns, peers)
        {
            self.office = ControllerRole::Upgrading;
            let version = version::OLDEST;
            out.effects
                .push(Effect::Write(Record::Finalize { version }));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::at_ms;

    const ELECTED_MS: u64 = 1_000;

    fn may_raise_at(now_ms: u64, are_all_linked: bool, older_peer_ms: Option<u64>) -> bool {
        let peers = Peers {
            are_all_linked,
            older_peer_ns: older_peer_ms.map(|ms| at_ms(ms).monotonic_ns),
        };
        may_raise(at_ms(now_ms), at_ms(ELECTED_MS).monotonic_ns, peers)
    }

    #[test]
    fn the_version_stays_while_an_older_node_runs() {
        let greeted_ms = 60_000;
        assert!(!may_raise_at(
            greeted_ms + QUIET_MS - 1,
            false,
            Some(greeted_ms)
        ));
        assert!(may_raise_at(greeted_ms + QUIET_MS, false, Some(greeted_ms)));
    }

    #[test]
    fn a_missing_node_gets_time_to_show_its_release() {
        assert!(!may_raise_at(ELECTED_MS + QUIET_MS - 1, false, None));
        assert!(may_raise_at(ELECTED_MS + QUIET_MS, false, None));
    }

    #[test]
    fn the_wait_ends_when_all_nodes_are_linked() {
        assert!(may_raise_at(ELECTED_MS, true, Some(ELECTED_MS)));
    }
}
