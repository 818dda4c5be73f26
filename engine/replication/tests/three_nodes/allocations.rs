//! A record on its way through three nodes allocates nothing in steady state: leader, frames, followers and
//! their acknowledgements.

use highwater_base::{BatchHeader, Epoch, NodeId, Now, Offset};
use highwater_consensus::{Assignment, Quorum};

use crate::allocations_of_threads::thread_allocations;
use crate::node::{NODES, Node, batch, incarnation, round};

#[test]
fn a_record_on_its_way_through_three_nodes_allocates_nothing() {
    let mut now = Now {
        monotonic_ns: 1_000_000,
        wall_ms: 1_700_000_000_000,
    };
    let mut nodes: [Node; NODES] = std::array::from_fn(|me| Node::new(me, now));
    let quorum = Quorum::new((0..NODES as i32).map(NodeId).collect(), 2);
    let assignment = Assignment::new(Epoch(1), Some(incarnation(0)), quorum);
    for node in &mut nodes {
        let (store, log, out) = (&mut node.store, node.log, &mut node.out);
        node.replicas.assign(now, store, log, &assignment, out);
    }
    let (batch, mut frame) = (batch(), Vec::new());
    let header = BatchHeader::parse(&batch).expect("valid");
    let (mut allocations, mut snapshots, warm_up) = (0, 0, 40_000);
    for at in 0..warm_up + 1_000 {
        now.monotonic_ns += 200_000;
        let leader = &mut nodes[0];
        let before = thread_allocations();
        let appended = leader.store.append(leader.log, now, &header, &batch, None);
        appended.expect("there is room");
        leader.replicas.appended(leader.log);
        round(&mut nodes, now, &mut frame);
        let count = thread_allocations() - before;
        let has_snapshot = nodes.iter_mut().fold(false, |any, node| {
            any | std::mem::take(&mut node.has_snapshot)
        });
        // Before that the caches have not turned over once.
        if at >= warm_up {
            snapshots += u64::from(has_snapshot);
            allocations += if has_snapshot { 0 } else { count };
        }
    }
    let end = Offset(warm_up + 1_000);
    let committed = nodes[0].store.committed_end(nodes[0].log);
    assert!(
        committed.0 >= end.0 - 2,
        "{committed} of {end} records are committed"
    );
    assert!(snapshots < 30, "{snapshots} turns were left out");
    assert!(thread_allocations() > 0, "they are counted");
    assert_eq!(allocations, 0);
}
