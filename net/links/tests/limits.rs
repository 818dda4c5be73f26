//! The limit on peer connections, and the reserve for control lanes.

use std::net::Ipv4Addr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use highwater_base::{ClusterId, CoreId, DiskId, NodeId, Now};
use highwater_links::{Identity, Links, Shortage};
use highwater_membership::SlotKinds;
use highwater_port::{Command, ConnectionId, Outbox, SendPiece};

const NOW: Now = Now {
    monotonic_ns: 1,
    wall_ms: 0,
};

fn links(node: i32, core: u16, cores: u16) -> Links {
    let me = Identity {
        cluster: ClusterId([1; 16]),
        node: NodeId(node),
        disk: DiskId([node as u8; 16]),
        starts: 1,
        core: CoreId(core),
        cores,
    };
    Links::new(me, 1)
}

/// The tickets of the connections that a core makes when it learns of a node.
fn dials(links: &mut Links, node: i32, cores: u16) -> Vec<u64> {
    let mut out = Outbox::<()>::default();
    links.know(NOW, NodeId(node), (Ipv4Addr::LOCALHOST, 1).into(), cores);
    links.tick(NOW, &mut out);
    let ticket = |command| match command {
        Command::Connect(_, ticket) => ticket,
        other => panic!("{other:?}"),
    };
    out.take_commands().into_iter().map(ticket).collect()
}

#[test]
fn the_limit_has_room_for_both_ends_to_dial_every_lane() {
    for (kinds, cores, others, lanes) in [
        (SlotKinds::Both, 24, &[23, 23][..], 2 * 23 * 24),
        (SlotKinds::Range, 24, &[23, 23], 2 * 46),
        (SlotKinds::Both, 128, &[128; 8], 8 * 128),
    ] {
        let limit = Arc::new(AtomicUsize::new(0));
        let mut dialled = 0;
        for core in 0..cores {
            let mut links = links(0, core, cores);
            links.set_capacity(65_536, Arc::clone(&limit));
            assert_eq!(links.plan(NOW, kinds, others), Ok(()));
            for (node, cores) in (1..).zip(others) {
                dialled += dials(&mut links, node, *cores).len();
            }
        }
        // Core 0 dials the control lane at first, in place of its first data lane.
        assert_eq!(dialled, lanes, "{kinds:?}, {cores} cores");
        let limit = limit.load(Ordering::Relaxed);
        assert!(
            (2 * (lanes + others.len())..2 * lanes + 1100).contains(&limit),
            "{limit}"
        );
    }
}

/// Node 0, with one core and room for three data lanes to a node of eight cores.
fn short_of_connections() -> Links {
    let mut links = links(0, 0, 1);
    links.set_capacity(133, Arc::default());
    assert_eq!(
        links.plan(NOW, SlotKinds::Range, &[8]),
        Err(Shortage {
            needed: 138,
            capacity: 133
        })
    );
    links
}

#[test]
fn a_full_core_dials_only_control_lanes() {
    let mut links = short_of_connections();
    assert_eq!(dials(&mut links, 1, 8).len(), 3 + 1);
    assert_eq!(dials(&mut links, 2, 8).len(), 1);
}

#[test]
fn a_full_core_accepts_only_control_lanes() {
    let mut full = short_of_connections();
    let accepted = (0..8).rev().filter(|core| {
        let (mut out, mut events) = (Outbox::<()>::default(), Vec::new());
        let connection = ConnectionId((*core).into());
        let mut other = links(1, *core, 8);
        let ticket = dials(&mut other, 0, 1)[0];
        other.connected(NOW, ticket, Ok(connection), &mut out, &mut events);
        let [Command::Send(_, SendPiece::Bytes(hello))] = &out.take_commands()[..] else {
            panic!("no greeting");
        };
        full.accepted(NOW, connection);
        full.receive(NOW, connection, &hello[4..], &mut out, &mut events)
            .is_ok()
    });
    assert_eq!(Vec::from_iter(accepted), [7, 6, 5, 0]);
    assert!(full.reaches(NodeId(1)));
}
