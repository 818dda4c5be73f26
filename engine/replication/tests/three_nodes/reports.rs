//! What a node tells a new controller.

use highwater_base::{DiskId, Epoch, NodeId, Now, Offset};
use highwater_consensus::{Ballot, QuorumState, Vote, Voter, VoterSet};
use highwater_membership::{Cluster, Order, Registration};
use highwater_replication::{ControlMessage, ControlPlane, ControlPlaneStart, Effect, Outbox};

use crate::node::Node;

/// Node 0 of three voters.
fn start() -> ControlPlaneStart {
    let address = |node: u8| ([127, 0, 0, node], 9093).into();
    let voters = [0, 1, 2].map(|node| Voter {
        node: NodeId(node.into()),
        disk: Some(DiskId([node; 16])),
        address: address(node),
    });
    ControlPlaneStart {
        registration: Registration {
            node: NodeId(0),
            disk: DiskId([0; 16]),
            starts: 1,
            cores: 1,
            rack: None,
            address: address(0),
            client_address: ("localhost".to_owned(), 9092),
        },
        state: QuorumState {
            vote: Vote::default(),
            last_start: None,
            voters: VoterSet::founding(voters.to_vec()),
        },
        is_complete: true,
        election: Default::default(),
        controller_timing: Default::default(),
        seed: 1,
    }
}

/// A controller drops reports until it is active, which its first order shows.
#[test]
fn reports_are_repeated_at_the_first_order_of_a_new_controller() {
    let now = Now::default();
    let Node { mut store, log, .. } = Node::new(0, now);
    let mut control = ControlPlane::new(now, &store, log, start());
    let mut repeats_reports = |message| {
        let (cluster, mut out) = (Cluster::default(), Outbox::default());
        control.receive(now, &mut store, &cluster, (NodeId(1), message), &mut out);
        let mut effects = out.effects.iter();
        effects.any(|effect| matches!(effect, Effect::ResendReports))
    };

    let heartbeat = Ballot::Heartbeat {
        term: Epoch(1),
        sent_at_ns: 0,
    };
    let order = || {
        ControlMessage::Order(Order::Heard {
            sent_at_ns: 0,
            upto: Offset::ZERO,
        })
    };
    assert!(repeats_reports(ControlMessage::Ballot(heartbeat)));
    assert!(repeats_reports(order()));
    assert!(!repeats_reports(order()));
}
