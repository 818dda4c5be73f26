//! What a leader learns from the compacted generation of a follower.

use highwater_base::{BatchHeader, Epoch, NodeId, Now, Offset};
use highwater_consensus::{Assignment, Quorum};

use crate::node::{NODES, Node, batch, incarnation, round};

#[test]
fn a_leader_commits_the_base_of_a_follower() {
    let mut now = Now {
        monotonic_ns: 1_000_000,
        wall_ms: 1_700_000_000_000,
    };
    let mut nodes: [Node; NODES] = std::array::from_fn(|me| Node::new(me, now));
    // Node 3 is absent, so acknowledgements commit nothing.
    let quorum = Quorum::new([0, 1, 2, 3].map(NodeId).to_vec(), 4);
    let assignment = Assignment::new(Epoch(1), Some(incarnation(0)), quorum);
    for it in &mut nodes {
        it.replicas
            .assign(now, &mut it.store, it.log, &assignment, &mut it.out);
    }
    let (batch, mut frame) = (batch(), Vec::new());
    let header = BatchHeader::parse(&batch).expect("valid");
    for _ in 0..20 {
        now.monotonic_ns += 1_000_000;
        let leader = &mut nodes[0];
        let appended = leader.store.append(leader.log, now, &header, &batch, None);
        appended.expect("there is room");
        leader.replicas.appended(leader.log);
        (0..3).for_each(|_| round(&mut nodes, now, &mut frame));
    }
    let Node {
        replicas,
        store,
        log,
        out,
        ..
    } = &mut nodes[0];
    for (case, node, epoch, base, committed) in [
        ("another epoch", 1, 2, 5, 0),
        ("an absent follower", 3, 1, 5, 0),
        ("beyond the follower's log", 1, 1, 21, 0),
        ("within it", 1, 1, 5, 5),
    ] {
        replicas.commit_base(
            store,
            (*log, NodeId(node)),
            (Epoch(epoch), Offset(base)),
            out,
        );
        assert_eq!(store.committed_end(*log), Offset(committed), "{case}");
    }
}
