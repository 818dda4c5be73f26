//! The wait of a new cluster's nodes for each other's security settings.
//!
//! A node publishes its settings only after it has registered, so the first nodes have nothing to compare
//! their own with. Each of them opens its listeners only when it knows the settings of
//!
//! * a majority of the voters, however long that takes. No cluster forms without that majority.
//! * every voter that it has a link to, unless that takes longer than `node_timeout_ms`.
//!
//! No node waits once a member has served. A founder that comes later is compared like any new member.

use highwater_base::Now;
use highwater_base::mutants::mutant;

use crate::core::Core;

/// The state of the wait that the module describes.
#[derive(Debug, Default)]
pub(super) struct FounderWait {
    /// The end of the wait for a minority. It is set when this node has registered.
    deadline_ns: Option<u64>,
}

impl FounderWait {
    /// Whether too little is known to compare this node with its cluster. Heartbeats cause a turn ten times
    /// a second, so the deadline needs no timer.
    pub fn waits(&mut self, core: &mut Core, now: Now) -> bool {
        let voters = core
            .control()
            .map(|control| control.voters().nodes())
            .unwrap_or_default();
        let unknown = core.image.unknown_founders(&voters);
        if unknown.is_empty() || mutant("A89") {
            return false;
        }
        if core.is_joining() {
            return true;
        }

        let timeout_ms = core.node.config.node_timeout_ms as u64;
        let deadline_ns = *self.deadline_ns.get_or_insert(now.plus_ms(timeout_ms));
        let lacks_majority = 2 * unknown.len() >= voters.len();
        let links = core.replicator_mut().links();
        lacks_majority
            || !now.reached(deadline_ns) && unknown.iter().any(|node| links.reaches(*node))
    }
}
