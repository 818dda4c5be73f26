//! One party cannot keep the connections or the memory that another needs.

use std::io::Write;
use std::net::SocketAddr;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::Duration;

use crate::support::{Client, Node, PATIENCE, Script, Setup, answer, framed, heard};
use highwater_base::CoreId;
use highwater_port::{
    CloseKind, CloseReason, ConnectionId, Frame, FrameVerdict, Outbox, Principal,
};
use highwater_reactor::ListenerSecurity;
use socket2::{Domain, Socket, Type};

const MIB: usize = 1 << 20;
/// More than the buffers of two sockets take.
const RESPONSE_BYTES: usize = 24 * MIB;

/// Obeys each frame, and reports the connections that the node ends.
struct Obeys(Sender<CloseReason>);

impl Script for Obeys {
    type Message = ();

    fn frame(
        &mut self,
        from: ConnectionId,
        frame: &Frame<'_>,
        out: &mut Outbox<()>,
    ) -> FrameVerdict {
        match frame.bytes() {
            [b'@', name @ ..] => {
                let name = String::from_utf8_lossy(name).into();
                out.logged_in(
                    from,
                    Some(Principal {
                        name,
                        is_super: false,
                    }),
                );
            }
            b"much" => answer(out, from, &vec![0; RESPONSE_BYTES]),
            b"close" => out.close(from, CloseReason::of(CloseKind::Login, "deleted")),
            b"move" => {
                out.hand_over(from, CoreId(1), ());
                return FrameVerdict::Pause;
            }
            [b'p', ..] => {
                answer(out, from, b"ok");
                return FrameVerdict::Pause;
            }
            _ => {}
        }
        answer(out, from, b"ok");
        FrameVerdict::Continue
    }

    fn adopted(&mut self, new: ConnectionId, (): (), out: &mut Outbox<()>) {
        answer(out, new, b"ok");
    }

    fn closed(&mut self, _: ConnectionId, why: &CloseReason, _: &mut Outbox<()>) {
        if !matches!(why.kind(), CloseKind::Client | CloseKind::Network) {
            let _ = self.0.send(why.clone());
        }
    }
}

fn start(cores: usize, change: impl FnOnce(&mut Setup)) -> (Node, Receiver<CloseReason>) {
    let (reasons, closed) = channel();
    (
        Node::start_with(cores, change, move |_| Obeys(reasons.clone())),
        closed,
    )
}

/// A client at 127.0.0.`host`, dealt to the next core.
fn client(node: &Node, host: u8) -> Client {
    let socket = Socket::new(Domain::IPV4, Type::STREAM, None).expect("a socket");
    socket
        .bind(&SocketAddr::from(([127, 0, 0, host], 0)).into())
        .expect("a loopback address");
    let dealer = *node.addresses.last().expect("a listener");
    socket
        .connect(&dealer.into())
        .expect("the listener accepts");
    socket.set_read_timeout(Some(PATIENCE)).expect("a timeout");
    socket.set_write_timeout(Some(PATIENCE)).expect("a timeout");
    Client(socket.into())
}

fn served(mut client: Client, request: &[u8]) -> Client {
    client.send(request);
    assert_eq!(client.receive(), b"ok");
    client
}

/// Returns when the node has seen the length of a frame.
fn announce(mut client: Client, bytes: usize) -> Client {
    client.send_raw(&[&framed(b"hello")[..], &(bytes as u32).to_be_bytes()].concat());
    assert_eq!(client.receive(), b"ok");
    client
}

#[test]
fn one_address_has_all_places_of_64_cores_until_another_comes() {
    let (node, closed) = start(64, |setup| setup.connections_max = 128);
    let mut first = Vec::from_iter((0..128).map(|_| served(client(&node, 1), b"hello")));
    assert_eq!(client(&node, 1).receive_to_end(), b"");
    let mut second = Vec::new();
    for mut newest in first.drain(64..).rev() {
        second.push(served(client(&node, 2), b"hello"));
        assert_eq!(newest.receive_to_end(), b"");
        assert_eq!(heard(&closed).kind(), CloseKind::Share);
    }
    assert_eq!(client(&node, 2).receive_to_end(), b"");
    first
        .into_iter()
        .chain(second)
        .for_each(|it| drop(served(it, b"hello")));
    node.stop();
}

#[test]
fn a_login_displaces_a_connection_that_has_moved_and_waits_for_memory() {
    let (node, closed) = start(2, |setup| {
        setup.connections_max = 2;
        setup.receive_bytes_max = 8 * MIB;
        setup.security.pending_max = 4;
        setup.security.pending_per_address_max = 4;
        setup.security.listeners.insert(
            0,
            ListenerSecurity {
                keys: None,
                needs_login: true,
            },
        );
    });
    let [older, newer] = [(); 2].map(|()| node.client(0));
    let _holds = served(served(served(older, b"@a"), b"move"), &vec![b'p'; 6 * MIB]);
    let mut waits = announce(served(served(newer, b"@a"), b"move"), 6 * MIB);
    let _login = served(node.client(0), b"@b");
    assert_eq!(heard(&closed).kind(), CloseKind::Share);
    assert_eq!(waits.receive_to_end(), b"");
    node.stop();
}

#[test]
fn a_trickling_sender_loses_its_memory_and_a_steady_one_does_not() {
    let (node, closed) = start(1, |setup| setup.receive_bytes_max = 8 * MIB);
    let [mut trickling, mut steady] = [(); 2].map(|()| announce(client(&node, 1), 2 * MIB - 4));
    let mut waiting = client(&node, 1);
    let sent = waiting.send_aside(framed(&vec![0; 3 * MIB]));
    let mut left = 2 * MIB - 4;
    let reason = loop {
        let _ = trickling.0.write(&[0]);
        steady.send_raw(&[0; 10_000]);
        left -= 10_000;
        if let Ok(reason) = closed.recv_timeout(Duration::from_millis(100)) {
            break reason;
        }
    };
    assert_eq!(reason.kind(), CloseKind::Stalled);
    assert_eq!(trickling.receive_to_end(), b"");
    assert_eq!(waiting.receive(), b"ok");
    steady.send_raw(&vec![0; left]);
    assert_eq!(steady.receive(), b"ok");
    sent.join().expect("all was taken");
    node.stop();
}

#[test]
fn a_paused_party_yields_memory_to_another() {
    let (node, closed) = start(1, |setup| setup.receive_bytes_max = 8 * MIB);
    let _throttled = served(client(&node, 1), &vec![b'p'; 6 * MIB]);
    served(client(&node, 2), &vec![0; MIB / 4]);
    assert!(
        closed.try_recv().is_err(),
        "the reserve serves a usual frame"
    );
    served(client(&node, 2), &vec![0; 3 * MIB]);
    assert_eq!(heard(&closed).kind(), CloseKind::Share);
    node.stop();
}

fn ask_for_much(mut client: Client) -> Client {
    client.send(b"much");
    client.0.peek(&mut [0]).expect("the response begins");
    client
}

#[test]
fn unread_responses_hold_back_only_their_party_until_they_are_dropped() {
    let (node, closed) = start(1, |setup| setup.unsent_bytes_max = RESPONSE_BYTES);
    let mut deaf = ask_for_much(client(&node, 1));
    served(client(&node, 2), b"hello");
    assert!(closed.try_recv().is_err(), "another party does not wait");
    served(client(&node, 1), b"hello");
    assert_eq!(
        closed.try_recv().map(|it| it.kind()),
        Ok(CloseKind::Stalled)
    );
    assert!(deaf.receive_to_end().len() < RESPONSE_BYTES);
    node.stop();
}

#[test]
fn a_party_that_reads_gets_responses_beyond_the_budget() {
    let (node, closed) = start(1, |setup| setup.unsent_bytes_max = MIB);
    let readers = [(); 4].map(|()| {
        let client = client(&node, 1);
        crate::support::aside(move || ask_for_much(client).receive().len())
    });
    assert_eq!(
        readers.map(|it| it.join().expect("it reads")),
        [RESPONSE_BYTES; 4]
    );
    assert!(closed.try_recv().is_err());
    node.stop();
}

#[test]
fn unread_responses_do_not_keep_a_closed_connection() {
    let (node, closed) = start(1, |_| {});
    let mut deaf = ask_for_much(client(&node, 1));
    deaf.send(b"close");
    assert_eq!(heard(&closed).kind(), CloseKind::Login);
    node.stop();
}
