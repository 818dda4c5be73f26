//! A core connects to other nodes: frames go both ways as on any connection, what fails is reported
//! with the address and the cause, and nothing waits for an address that does not reply.

use std::net::{SocketAddr, TcpListener};
use std::time::Duration;

use crate::support::peers::{Event, Peer, Silent, Wish};
use crate::support::{Echo, Node, any_port, framed, heard, pattern};
use highwater_port::{ConnectFailure, ConnectionClass};
use highwater_reactor::now;

/// As many connects as one core may have under way.
const CONNECTS_MAX: usize = 64;

#[test]
fn frames_go_both_ways_until_either_end_closes() {
    let other = Node::start(1, |_| Echo);
    let peer = Peer::start(|_| {});
    let (connection, info) = peer.connect(other.addresses[0]);
    assert_eq!((info.class, info.listener), (ConnectionClass::Peer, None));
    assert_eq!(info.peer, other.addresses[0]);
    for len in [0, 7, 100_000, 5_000_000] {
        let payload = pattern(len as u64, len);
        peer.wish(Wish::Send(connection, payload.clone()));
        match peer.next() {
            Event::Frame(from, bytes) => assert!(from == connection && bytes == payload),
            event => panic!("{len} bytes come back, not {event:?}"),
        }
    }
    peer.wish(Wish::Close(connection));
    assert_eq!(peer.closed(), (connection, "as the test wants".to_string()));
    let (connection, _) = peer.connect(other.addresses[0]);
    other.stop();
    assert_eq!(
        peer.closed(),
        (connection, "closed by the peer".to_string())
    );
    peer.node.stop();
}

#[test]
fn what_is_sent_on_a_connection_that_was_made_is_drained() {
    let listener = TcpListener::bind(any_port()).expect("a free port");
    let peer = Peer::start(|_| {});
    let (connection, _) = peer.connect(listener.local_addr().expect("bound"));
    peer.wish(Wish::Send(connection, b"hello".to_vec()));
    assert!(matches!(heard(&peer.events), Event::Drained(id) if id == connection));
    let (stream, _) = listener.accept().expect("it is there");
    let mut client = crate::support::Client(stream);
    assert_eq!(client.receive(), b"hello");
    // The other end speaks first as well.
    client.send_raw(&[framed(b"one"), framed(b"two")].concat());
    for wanted in [b"one", b"two"] {
        let event = peer.next();
        assert!(
            matches!(&event, Event::Frame(_, bytes) if bytes == wanted),
            "{event:?}"
        );
    }
    peer.node.stop();
}

/// Each end has more queued than it may before it stops reading. If both did, neither would go on.
#[test]
fn two_nodes_that_send_each_other_much_do_not_block_each_other() {
    const FRAMES: usize = 64;
    let payload = pattern(1, 1024 * 1024);
    let few_bytes = 2 * payload.len();
    let other = Node::start_with(1, |setup| setup.send_bytes_max = few_bytes, |_| Echo);
    let peer = Peer::start(|setup| setup.send_bytes_max = few_bytes);
    let (connection, _) = peer.connect(other.addresses[0]);
    for _ in 0..FRAMES {
        peer.wish(Wish::Send(connection, payload.clone()));
    }
    for number in 0..FRAMES {
        match peer.next() {
            Event::Frame(_, bytes) => assert!(bytes == payload, "frame {number}"),
            event => panic!("frame {number} comes back, not {event:?}"),
        }
    }
    other.stop();
    peer.node.stop();
}

#[test]
fn a_failure_names_the_address_and_the_cause() {
    let peer = Peer::start(|setup| setup.peer_connect_timeout = Duration::from_millis(100));
    let silent = Silent::new();
    // Bound, so that nobody else listens there.
    let deaf = socket2::Socket::new(socket2::Domain::IPV4, socket2::Type::STREAM, None);
    let deaf = deaf.expect("a socket");
    deaf.bind(&any_port().into()).expect("a free port");
    let deaf = deaf.local_addr().expect("bound").as_socket();
    let multicast: SocketAddr = "224.0.0.1:9".parse().expect("an address");
    for (address, cause, words) in [
        (
            deaf.expect("an address"),
            ConnectFailure::Refused,
            "connection refused",
        ),
        (
            multicast,
            ConnectFailure::Unreachable,
            "host or network unreachable",
        ),
        (
            silent.address,
            ConnectFailure::TimedOut { limit_ms: 100 },
            "no reply within 100 ms",
        ),
    ] {
        let error = peer.fail_to_connect(address);
        assert_eq!((error.address, &error.cause), (address, &cause));
        assert_eq!(
            error.to_string(),
            format!("cannot connect to {address}: {words}")
        );
    }
    peer.node.stop();
}

#[test]
fn connects_under_way_are_bounded_and_leave_nothing_behind() {
    let silent = Silent::new();
    let limit = Duration::from_millis(500);
    let peer = Peer::start(|setup| setup.peer_connect_timeout = limit);
    for ticket in 0..=CONNECTS_MAX as u64 {
        peer.wish(Wish::Connect(silent.address, ticket));
    }
    let failure = |event| match event {
        Event::Connected(ticket, Err(error)) => (ticket, error.cause),
        event => panic!("no connection comes, and not {event:?}"),
    };
    let too_many = ConnectFailure::TooMany {
        limit: CONNECTS_MAX,
    };
    assert_eq!(failure(peer.next()), (CONNECTS_MAX as u64, too_many));
    // The core goes on with everything else.
    assert_eq!(peer.gauges().counted.peers.connections_refused, 1);
    assert!(silent.attempts() > 0, "they are under way");
    let mut tickets: Vec<u64> = (0..CONNECTS_MAX)
        .map(|_| {
            let (ticket, cause) = failure(peer.next());
            assert_eq!(cause, ConnectFailure::TimedOut { limit_ms: 500 });
            ticket
        })
        .collect();
    tickets.sort_unstable();
    assert_eq!(tickets, (0..CONNECTS_MAX as u64).collect::<Vec<_>>());
    assert_eq!(silent.attempts(), 0, "the kernel has given them up");
    let other = Node::start(1, |_| Echo);
    peer.connect(other.addresses[0]);
    other.stop();
    peer.node.stop();
}

#[test]
fn a_node_ends_quietly_while_it_connects() {
    let silent = Silent::new();
    let peer = Peer::start(|setup| setup.peer_connect_timeout = Duration::from_secs(600));
    peer.wish(Wish::Connect(silent.address, 1));
    peer.gauges();
    let began = now();
    let Peer { node, events, .. } = peer;
    node.stop();
    assert!(now().monotonic_ns - began.monotonic_ns < 10_000_000_000);
    assert!(events.try_recv().is_err(), "nothing is reported of it");
}
