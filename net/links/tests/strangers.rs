//! Who does not belong here, and who says nothing.

use std::net::{Ipv4Addr, SocketAddr};

use highwater_base::{ClusterId, CoreId, DiskId, NodeId, Now};
use highwater_links::{Event, Identity, Links};
use highwater_port::{Command, ConnectionId, Outbox, SendPiece};

const CONNECTION: ConnectionId = ConnectionId(7);

fn links(node: i32, cluster: u8) -> Links {
    let me = Identity {
        cluster: ClusterId([cluster; 16]),
        node: NodeId(node),
        disk: DiskId([node as u8; 16]),
        starts: 1,
        core: CoreId(0),
        cores: 1,
    };
    Links::new(me, 1)
}

fn at(monotonic_ms: u64) -> Now {
    Now {
        monotonic_ns: monotonic_ms * 1_000_000,
        wall_ms: 0,
    }
}

/// The one frame that was sent, without its length.
fn sent(out: &mut Outbox<()>) -> Vec<u8> {
    match &out.take_commands()[..] {
        [Command::Send(CONNECTION, SendPiece::Bytes(bytes))] => bytes[4..].to_vec(),
        commands => panic!("{commands:?}"),
    }
}

#[test]
fn both_nodes_know_why_they_do_not_belong_together() {
    let (mut one, mut two) = (links(1, 1), links(2, 9));
    let (mut out, mut events) = (Outbox::<()>::default(), Vec::new());
    let address = SocketAddr::from((Ipv4Addr::LOCALHOST, 1002));
    one.know(at(1), NodeId(2), address, 1);
    one.tick(at(1), &mut out);
    let commands = out.take_commands();
    let [Command::Connect(_, ticket)] = commands[..] else {
        panic!("{commands:?}");
    };
    one.connected(at(2), ticket, Ok(CONNECTION), &mut out, &mut events);
    let hello = sent(&mut out);
    two.accepted(at(2), CONNECTION);
    let refused = two.receive(at(3), CONNECTION, &hello, &mut out, &mut events);
    assert!(refused.is_err());
    let answer = sent(&mut out);
    let refused = one.receive(at(4), CONNECTION, &answer, &mut out, &mut events);
    assert!(refused.is_err());
    let [Event::Stranger(two_says), Event::Stranger(one_says)] = &events[..] else {
        panic!("{events:?}");
    };
    assert!(
        two_says.starts_with("node 1 belongs to cluster"),
        "{two_says}"
    );
    assert!(
        one_says.starts_with("node 2 belongs to cluster"),
        "{one_says}"
    );
    assert!(one.deadline_ns().is_some(), "an address may be mended");
}

#[test]
fn a_node_that_comes_back_with_an_empty_disk_is_turned_away() {
    for (disk, is_known) in [(1, true), (8, false)] {
        let (mut one, mut two) = (links(1, 1), links(2, 1));
        let (mut out, mut events) = (Outbox::<()>::default(), Vec::new());
        two.know_disk(NodeId(1), DiskId([disk; 16]));
        one.know(
            at(1),
            NodeId(2),
            SocketAddr::from((Ipv4Addr::LOCALHOST, 1002)),
            1,
        );
        one.tick(at(1), &mut out);
        let commands = out.take_commands();
        let [Command::Connect(_, ticket)] = commands[..] else {
            panic!("{commands:?}");
        };
        one.connected(at(2), ticket, Ok(CONNECTION), &mut out, &mut events);
        let hello = sent(&mut out);
        two.accepted(at(2), CONNECTION);
        let met = two.receive(at(3), CONNECTION, &hello, &mut out, &mut events);
        assert_eq!(met.is_ok(), is_known);
        let is_up = matches!(events[..], [Event::ControlUp { .. }]);
        assert_eq!(is_up, is_known, "{events:?}");
    }
}

#[test]
fn a_connection_on_which_nobody_speaks_is_closed() {
    let (mut links, mut out) = (links(1, 1), Outbox::<()>::default());
    links.accepted(at(10), CONNECTION);
    links.tick(at(5_009), &mut out);
    assert!(out.take_commands().is_empty());
    assert_eq!(links.deadline_ns(), Some(at(5_010).monotonic_ns));
    links.tick(at(5_010), &mut out);
    let commands = out.take_commands();
    assert!(
        matches!(commands[..], [Command::Close(CONNECTION, _)]),
        "{commands:?}"
    );
    assert_eq!(links.deadline_ns(), None);
}

#[test]
fn a_node_is_the_one_that_its_certificate_names() {
    for certified in [1, 3] {
        let (mut one, mut two) = (links(1, 1), links(2, 1));
        let (mut out, mut events) = (Outbox::<()>::default(), Vec::new());
        one.know(at(1), NodeId(2), (Ipv4Addr::LOCALHOST, 1002).into(), 1);
        one.tick(at(1), &mut out);
        let [Command::Connect(_, ticket)] = out.take_commands()[..] else {
            panic!("no connection")
        };
        one.connected(at(2), ticket, Ok(CONNECTION), &mut out, &mut events);
        two.accepted(at(2), CONNECTION);
        two.certify(CONNECTION, NodeId(certified));
        let hello = sent(&mut out);
        let result = two.receive(at(3), CONNECTION, &hello, &mut out, &mut events);
        assert_eq!(result.is_ok(), certified == 1, "{events:?}");
    }
}
