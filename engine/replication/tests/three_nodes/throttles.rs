//! A replica that comes to a node is filled no faster than an operator wants, and those that vote at once.

use std::collections::BTreeMap;

use highwater_base::{BatchHeader, Epoch, NodeId, Now, Offset};
use highwater_consensus::{Assignment, Quorum};
use highwater_replication::{Limits, ThrottledBy};

use crate::node::{NODES, Node, batch, incarnation, round};

const MS: u64 = 1_000_000;
/// Bytes a second.
const RATE: u64 = 1_000_000;
/// A leader sends so much at once.
const PIECE_BYTES: u64 = 256 << 10;
const BATCHES_BEFORE: usize = 3_000;

fn assign(nodes: &mut [Node; NODES], now: Now, assignment: &Assignment) {
    for node in nodes {
        let (store, log, out) = (&mut node.store, node.log, &mut node.out);
        node.replicas.assign(now, store, log, assignment, out);
    }
}

fn append(leader: &mut Node, now: Now, batch: &[u8]) {
    let header = BatchHeader::parse(batch).expect("valid");
    let appended = leader.store.append(leader.log, now, &header, batch, None);
    appended.expect("there is room");
    leader.replicas.appended(leader.log);
}

#[test]
fn a_replica_that_comes_is_filled_at_its_pace_and_voters_at_once() {
    let mut now = Now {
        monotonic_ns: MS,
        wall_ms: 1_700_000_000_000,
    };
    let mut nodes: [Node; NODES] = std::array::from_fn(|me| Node::new(me, now));
    let quorum = Quorum::new([0, 1].map(NodeId).to_vec(), 2);
    let mut assignment = Assignment::new(Epoch(1), Some(incarnation(0)), quorum);
    assign(&mut nodes, now, &assignment);
    let bounds = ThrottledBy {
        of_leader: true,
        of_follower: false,
    };
    let listed = [1, 2].map(|node| ((nodes[0].log, NodeId(node)), bounds));
    nodes[0].replicas.limit(Limits {
        replicas: BTreeMap::from(listed),
        sent: Some(RATE),
        sent_to: BTreeMap::new(),
    });
    let (batch, mut frame) = (batch(), Vec::new());
    for _ in 0..BATCHES_BEFORE {
        append(&mut nodes[0], now, &batch);
    }
    assignment.reassign(&[0, 1, 2].map(NodeId));
    assign(&mut nodes, now, &assignment);
    let (began_ns, mut ms) = (now.monotonic_ns, 0u64);
    let end = |node: &Node| node.store.durable_end(node.log);
    while ms < 100 || end(&nodes[2]) < end(&nodes[0]) {
        now.monotonic_ns += MS;
        ms += 1;
        if ms.is_multiple_of(10) {
            append(&mut nodes[0], now, &batch);
        }
        (0..3).for_each(|_| round(&mut nodes, now, &mut frame));
        let committed = nodes[0].store.committed_end(nodes[0].log);
        assert!(
            ms < 20 || committed == end(&nodes[0]),
            "{committed} after {ms} ms"
        );
        let filled = end(&nodes[2]).0 as u64 * batch.len() as u64;
        let allowed = (now.monotonic_ns - began_ns) / MS * RATE / 1_000 + PIECE_BYTES;
        assert!(
            filled <= allowed,
            "{filled} of {allowed} bytes after {ms} ms"
        );
        assert!(ms < 10_000, "it is filled in the end");
    }
    assert!(end(&nodes[2]) > Offset(BATCHES_BEFORE as i64));
}
