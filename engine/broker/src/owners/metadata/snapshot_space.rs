//! Decides whether the disks can take a snapshot of the metadata.
//!
//! A full disk's reserve cannot take a large one. On that node all later changes would wait behind it,
//! including the deletions that free the disk. So the snapshot waits for every node that is up. Once it is
//! overdue, it waits only for the disks that its commit needs, and the other nodes catch up later.

use highwater_balancer::Disk;
use highwater_base::NodeId;

use crate::owners::balancing::Balancing;
use crate::owners::balancing::loads::own_disk;
use crate::parts::context::Context;

/// A snapshot of up to this size fits into the reserve of a full disk.
const SMALL_BYTES_MAX: u64 = 1 << 20;

/// The nodes that are up, by whether they have space for a snapshot.
#[derive(Debug, Default)]
struct Spaces {
    roomy: Vec<NodeId>,
    lacking: Vec<NodeId>,
}

impl Spaces {
    fn of(cx: &Context<'_>, balancing: Option<&Balancing>, bytes: u64) -> Spaces {
        // Producers may be filling the disks meanwhile.
        let fits = |disk: Disk| !disk.rejects_writes && disk.free_bytes > 2 * bytes;
        let me = cx.core.node_id();
        let mut nodes = vec![(me, own_disk(cx.core).is_none_or(fits))];

        if let Some(balancing) = balancing {
            // A node that stays silent for longer has a filesystem without a size.
            let is_report_due = balancing.expects_disks(cx.core, cx.now);
            let others = balancing
                .live_disks(cx.core, cx.now)
                .filter(|(node, _)| *node != me);
            nodes.extend(others.map(|(node, disk)| (node, disk.map_or(!is_report_due, fits))));
        }

        let mut spaces = Spaces::default();
        for (node, has_space) in nodes {
            match has_space {
                true => spaces.roomy.push(node),
                false => spaces.lacking.push(node),
            }
        }
        spaces
    }

    /// Whether the controller and a majority of the voters have space.
    fn allow_commit(&self, controller: NodeId, voters: &[NodeId]) -> bool {
        let roomy_voters = voters.iter().filter(|it| self.roomy.contains(it));
        self.roomy.contains(&controller) && roomy_voters.count() > voters.len() / 2
    }
}

/// The nodes for whose disks a snapshot of this size has to wait.
pub(super) fn awaited_nodes(
    cx: &Context<'_>,
    balancing: Option<&Balancing>,
    bytes: u64,
    is_overdue: bool,
) -> Vec<NodeId> {
    if bytes <= SMALL_BYTES_MAX {
        return Vec::new();
    }

    let spaces = Spaces::of(cx, balancing, bytes);
    let voters = cx.core.control().map(|it| it.voters().nodes());
    let can_commit = voters.is_some_and(|it| spaces.allow_commit(cx.core.node_id(), &it));
    if is_overdue && can_commit {
        return Vec::new();
    }
    spaces.lacking
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_commit_needs_the_controller_and_a_majority_of_the_voters() {
        let voters = [1, 2, 3].map(NodeId);
        for (roomy, is_allowed) in [
            (&[1, 2][..], true),
            (&[2, 3], false),
            (&[1], false),
            (&[1, 4, 5], false),
        ] {
            let spaces = Spaces {
                roomy: roomy.iter().copied().map(NodeId).collect(),
                lacking: Vec::new(),
            };
            assert_eq!(
                spaces.allow_commit(NodeId(1), &voters),
                is_allowed,
                "{roomy:?}"
            );
        }
    }
}
