//! Clients and peers have bounds of their own: neither takes places or memory that the other needs,
//! and what is counted of clients is theirs alone.

use std::io::ErrorKind;

use crate::support::peers::{Event, Peer};
use crate::support::{Client, Echo, Node, Setup, framed, listener, pattern};
use highwater_port::ConnectionClass;
use highwater_reactor::{Deal, ListenerConfig};

const FRAME_BYTES_MAX: usize = 1_000_000;
/// The peers' listener, behind the clients' two of a node with one core.
const PEERS: usize = 2;

fn add_peers(setup: &mut Setup) {
    setup.listeners.push(ListenerConfig {
        class: ConnectionClass::Peer,
        frame_bytes_max: FRAME_BYTES_MAX,
        waits_for_service: false,
        ..listener(Deal::RoundRobin)
    });
    setup.peer_connections_max = 100;
}

fn greet(client: &mut Client) {
    client.send(b"hello");
    assert_eq!(client.receive(), b"hello");
}

#[test]
fn a_class_that_is_full_takes_no_place_of_the_other() {
    let full = |setup: &mut Setup| {
        add_peers(setup);
        (setup.connections_max, setup.peer_connections_max) = (1, 1);
    };
    let node = Node::start_with(1, full, |_| Echo);
    let both = [node.addresses[0], node.addresses[PEERS]];
    let mut served = both.map(Client::connect);
    served.iter_mut().for_each(greet);
    for address in both {
        assert_eq!(Client::connect(address).receive_to_end(), b"");
    }
    served.iter_mut().for_each(greet);
    node.stop();
}

#[test]
fn a_large_frame_of_a_peer_does_not_wait_for_those_of_clients() {
    let little = |setup: &mut Setup| {
        add_peers(setup);
        (setup.receive_bytes_max, setup.peer_receive_bytes_max) =
            (FRAME_BYTES_MAX, FRAME_BYTES_MAX);
    };
    let node = Node::start_with(1, little, |_| Echo);
    let large = framed(&pattern(1, FRAME_BYTES_MAX));
    for (holds, other) in [(0, PEERS), (PEERS, 0)] {
        let [mut first, mut second] = [0, 1].map(|_| Client::connect(node.addresses[holds]));
        // It takes all the memory of its class with the first bytes of its frame.
        first.send_raw(&[&framed(b"hello")[..], &large[..100]].concat());
        assert_eq!(first.receive(), b"hello");
        let waiting = second.send_aside(large.clone());
        let mut served = Client::connect(node.addresses[other]);
        let sent = served.send_aside(large.clone());
        assert!(served.receive() == large[4..]);
        second.0.set_nonblocking(true).expect("a flag");
        let silent = second.0.peek(&mut [0]).expect_err("it still waits");
        assert_eq!(silent.kind(), ErrorKind::WouldBlock);
        second.0.set_nonblocking(false).expect("a flag");
        first.send_raw(&large[100..]);
        assert!(first.receive() == large[4..] && second.receive() == large[4..]);
        waiting.join().expect("all was taken");
        sent.join().expect("all was taken");
    }
    node.stop();
}

#[test]
fn a_listener_has_its_own_largest_frame() {
    let node = Node::start_with(1, add_peers, |_| Echo);
    let longer = pattern(2, FRAME_BYTES_MAX + 1);
    let mut client = node.client(0);
    client.send(&longer);
    assert!(client.receive() == longer);
    let mut peer = Client::connect(node.addresses[PEERS]);
    peer.send_raw(&framed(&longer)[..4]);
    assert_eq!(peer.receive_to_end(), b"");
    node.stop();
}

#[test]
fn gauges_and_counters_of_clients_leave_peers_out() {
    let peer = Peer::start(add_peers);
    let addresses = &peer.node.addresses;
    let mut clients = [addresses[0], addresses[PEERS]].map(Client::connect);
    for client in &mut clients {
        client.send(b"hello");
        assert!(matches!(peer.next(), Event::Frame(..)));
    }
    assert_eq!(peer.gauges().process_connections, 1);
    for client in clients {
        drop(client);
        assert!(matches!(peer.next(), Event::Closed(..)));
    }
    let gauges = peer.gauges();
    assert_eq!(gauges.process_connections, 0);
    assert_eq!(gauges.counted.closed.iter().sum::<u64>(), 1);
    peer.node.stop();
}
