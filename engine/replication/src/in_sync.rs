//! Whether the replicas of a node are in sync: each has all that its leader had when it came to lead it. A
//! node that comes back, or was cut off, is not until it has caught up.
//!
//! Only the node itself knows that of all its replicas, so it says it to the others: every core to core 0,
//! and that to core 0 of each node, which passes it on to its cores. It is for people and for what clients
//! are told; what is committed does not depend on it.

use std::collections::BTreeSet;

use highwater_base::{CoreId, Now};

/// A leader that is replaced leaves replicas without one for moments. Nobody is told of those.
const GRACE_MS: u64 = 1_000;

/// What core 0 knows of the cores of its node.
#[derive(Debug)]
pub(crate) struct InSync {
    /// Cores with replicas that may lack something, and those that have said nothing yet.
    behind: BTreeSet<CoreId>,
    /// What the others were told last.
    is_published: bool,
    /// When they are told otherwise, unless it changes until then.
    due_ns: Option<u64>,
}

impl InSync {
    /// Of a process that has just started.
    pub fn new(cores: u16) -> InSync {
        InSync {
            behind: (0..cores).map(CoreId).collect(),
            is_published: false,
            due_ns: None,
        }
    }

    /// A core has replicas that are behind, or none any more.
    pub fn note(&mut self, now: Now, core: CoreId, is_behind: bool) {
        match is_behind {
            true => self.behind.insert(core),
            false => self.behind.remove(&core),
        };
        self.due_ns = match (self.is_published, self.behind.is_empty()) {
            (true, false) => self.due_ns.or(Some(now.plus_ms(GRACE_MS))),
            (false, true) => Some(now.monotonic_ns),
            (true, true) | (false, false) => None,
        };
    }

    /// Whether the node was in sync when that was told last.
    pub fn is_published(&self) -> bool {
        self.is_published
    }

    /// What the others have to be told now.
    pub fn take_news(&mut self, now: Now) -> Option<bool> {
        self.due_ns.take_if(|due_ns| now.reached(*due_ns))?;
        self.is_published = !self.is_published;
        Some(self.is_published)
    }

    /// When [`InSync::take_news`] has something.
    pub fn deadline_ns(&self) -> Option<u64> {
        self.due_ns
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::at_ms;

    #[test]
    fn a_node_is_in_sync_when_all_its_cores_are_and_not_when_one_is_behind_for_long() {
        let mut node = InSync::new(2);
        node.note(at_ms(1), CoreId(1), false);
        assert_eq!(node.take_news(at_ms(1)), None, "core 0 has said nothing");
        node.note(at_ms(2), CoreId(0), false);
        assert_eq!(node.take_news(at_ms(2)), Some(true));
        assert_eq!(node.take_news(at_ms(2)), None);
        node.note(at_ms(10), CoreId(1), true);
        node.note(at_ms(20), CoreId(1), false);
        assert_eq!(node.deadline_ns(), None, "it was for a moment");
        node.note(at_ms(30), CoreId(1), true);
        node.note(at_ms(40), CoreId(0), true);
        assert_eq!(node.take_news(at_ms(29 + GRACE_MS)), None);
        assert_eq!(node.take_news(at_ms(30 + GRACE_MS)), Some(false));
        assert!(!node.is_published());
    }
}
