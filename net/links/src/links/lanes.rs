//! Which data lanes a core needs, and how many it may have.
//!
//! The node's limit on peer connections follows from the registrations. Each core may use an equal share of
//! it for data lanes. The rest stays free for control lanes and greetings, so a node that is short of
//! descriptors, or has not yet learned how large its cluster is, still votes and receives metadata.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use highwater_base::{CoreId, NodeId, Now};
use highwater_membership::SlotKinds;

use super::{Known, Links, Peer, Target};

/// Connections for nodes whose registration has not arrived here.
const UNREGISTERED_CONNECTIONS: usize = 1024;
/// Connections that data lanes never take, besides two for each registered node.
const RESERVED_CONNECTIONS: usize = 128;

#[derive(Debug)]
pub(super) struct Lanes {
    /// `None` until the host has passed on the registrations.
    kinds: Option<SlotKinds>,
    /// The peer connections for which the process has descriptors and memory.
    capacity: usize,
    /// The node's limit, which core 0 writes and the host enforces.
    node_limit: Arc<AtomicUsize>,
    /// This core's limit on data lanes.
    share: usize,
}

impl Default for Lanes {
    fn default() -> Lanes {
        Lanes {
            kinds: None,
            capacity: usize::MAX,
            node_limit: Arc::default(),
            share: usize::MAX,
        }
    }
}

/// The cluster needs more connections than this node can have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Shortage {
    pub needed: usize,
    pub capacity: usize,
}

impl std::fmt::Display for Shortage {
    fn fmt(&self, to: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(
            to,
            "the cluster needs up to {} peer connections, but this node has descriptors and memory for \
             {}, so some partitions may not replicate; raise its limit of open files (LimitNOFILE) or of \
             memory, or give all nodes the same number of cores",
            self.needed, self.capacity
        )
    }
}

impl Links {
    /// Sets how many peer connections the process can afford, and where core 0 publishes the present limit.
    /// Call it before [`Links::plan`].
    pub fn set_capacity(&mut self, capacity: usize, node_limit: Arc<AtomicUsize>) {
        self.lanes.capacity = capacity;
        self.lanes.node_limit = node_limit;
    }

    /// The kinds of slots of the last [`Links::plan`].
    #[inline]
    #[must_use]
    pub fn planned_kinds(&self) -> Option<SlotKinds> {
        self.lanes.kinds
    }

    /// Derives the lanes and their limits from the core counts of all other registered nodes.
    ///
    /// # Errors
    /// The plan applies, but some data lanes may be rejected.
    pub fn plan(&mut self, now: Now, kinds: SlotKinds, others: &[u16]) -> Result<(), Shortage> {
        if self.lanes.kinds.replace(kinds) != Some(kinds) {
            let dialled = self
                .known
                .iter()
                .filter_map(|it| Some((it.target.peer.node, it.address?)));
            for (node, address) in std::collections::BTreeMap::from_iter(dialled) {
                self.choose_lanes(now, node, address);
            }
        }
        let cores = usize::from(self.me.cores);
        let per_core = others
            .iter()
            .map(|other| kinds.partners_max(self.me.cores, *other));
        let data = cores * per_core.sum::<usize>();
        let capacity = self.lanes.capacity;
        // A lane has two connections while both ends dial.
        let limit = capacity.min(UNREGISTERED_CONNECTIONS + 2 * (data + others.len()));
        let reserved = RESERVED_CONNECTIONS + 2 * others.len();
        self.lanes.share = limit.saturating_sub(reserved) / cores;
        if self.me.core == CoreId(0) {
            self.lanes.node_limit.store(limit, Ordering::Relaxed);
        }
        let needed = data + reserved;
        if needed > capacity {
            return Err(Shortage { needed, capacity });
        }
        Ok(())
    }

    /// Dials the cores of a known node that can share partitions with this one, and no others.
    pub(super) fn choose_lanes(&mut self, now: Now, node: NodeId, address: SocketAddr) {
        let kinds = self.lanes.kinds.unwrap_or_default();
        let partners =
            Vec::from_iter(kinds.partners(self.me.core, self.me.cores, self.hosts[&node].cores));
        for known in self
            .known
            .iter_mut()
            .filter(|it| it.target.peer.node == node)
        {
            known.is_surplus = !partners.contains(&known.target.peer.core);
            known.address = known.address.filter(|_| !known.is_surplus);
        }
        let control = (self.me.core == CoreId(0)).then(|| Target::control(node));
        let data = partners
            .into_iter()
            .map(|core| Target::data(Peer { node, core }));
        for target in control.into_iter().chain(data) {
            self.known_or_new(target).move_to(now, address);
        }
    }

    /// Whether a lane fits into this core's share, beside those that are linked or being dialled.
    pub(super) fn has_room_for(&self, target: Target) -> bool {
        let is_dialling = |it: &Known| it.address.is_some() && it.redial.due_ns.is_none();
        let others = self
            .known
            .iter()
            .filter(|it| !it.target.is_control && it.target != target);
        target.is_control
            || others
                .filter(|it| it.link.is_some() || is_dialling(it))
                .count()
                < self.lanes.share
    }
}
