//! Datagrams between nodes: they come with the address of the node that sent them, and one that is
//! too long, or that the system does not take, is counted and forgotten.

use std::net::UdpSocket;

use crate::support::peers::{Event, Peer, Wish};
use crate::support::{PATIENCE, Setup, any_port, pattern};
use highwater_port::DATAGRAM_BYTES_MAX;

fn with_datagrams(setup: &mut Setup) {
    setup.has_datagrams = true;
}

#[test]
fn nodes_send_each_other_datagrams() {
    let nodes = [0, 1].map(|_| Peer::start(with_datagrams));
    let addresses = [0, 1].map(|at: usize| nodes[at].node.datagrams.expect("bound"));
    for number in 0..100 {
        // One after the other, so that the core sleeps in between, and of every length there is.
        let (from, to) = (number % 2, (number + 1) % 2);
        let payload = pattern(number as u64, number * DATAGRAM_BYTES_MAX / 99);
        nodes[from].wish(Wish::Datagram(addresses[to], payload.clone()));
        match nodes[to].next() {
            Event::Datagram(sender, bytes) => {
                assert_eq!((sender, bytes), (addresses[from], payload));
            }
            event => panic!("a datagram comes, not {event:?}"),
        }
    }
    for peer in nodes {
        peer.node.stop();
    }
}

#[test]
fn what_is_too_long_is_dropped_and_counted() {
    let peer = Peer::start(with_datagrams);
    let address = peer.node.datagrams.expect("bound");
    let socket = UdpSocket::bind(any_port()).expect("a free port");
    for len in [DATAGRAM_BYTES_MAX + 1, 60_000, DATAGRAM_BYTES_MAX] {
        let sent = socket.send_to(&pattern(1, len), address);
        assert_eq!(sent.expect("it is sent"), len);
    }
    let event = peer.next();
    assert!(
        matches!(&event, Event::Datagram(_, bytes) if bytes.len() == DATAGRAM_BYTES_MAX),
        "{event:?}"
    );
    assert_eq!(peer.gauges().counted.bounds.datagrams_oversized, 2);
    peer.node.stop();
}

#[test]
fn what_the_system_does_not_take_is_counted() {
    let peer = Peer::start(with_datagrams);
    // Nothing can be sent to port 0.
    peer.wish(Wish::Datagram(any_port(), b"lost".to_vec()));
    let socket = UdpSocket::bind(any_port()).expect("a free port");
    socket.set_read_timeout(Some(PATIENCE)).expect("a timeout");
    let to = socket.local_addr().expect("bound");
    peer.wish(Wish::Datagram(to, b"sent".to_vec()));
    let mut buffer = [0; 10];
    let (len, from) = socket.recv_from(&mut buffer).expect("it arrives");
    assert_eq!(
        (&buffer[..len], Some(from)),
        (&b"sent"[..], peer.node.datagrams)
    );
    assert_eq!(peer.gauges().counted.bounds.datagrams_unsent, 1);
    peer.node.stop();
}
