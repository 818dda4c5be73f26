use std::io::Read;
use std::net::{TcpListener, TcpStream};
use std::rc::Rc;

use highwater_base::{AlignedBuffer, BufferPool, BufferSlice};
use socket2::SockRef;

use super::*;

const MIB: usize = 1 << 20;

fn splicer(held_bytes_max: usize) -> Splicer {
    Splicer::new(FreshPages::always_ready(), Total::default(), held_bytes_max)
}

/// The sending and the receiving end.
fn connection() -> (TcpStream, TcpStream) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let client = TcpStream::connect(listener.local_addr().expect("bound")).expect("it listens");
    let (server, _) = listener.accept().expect("a client");
    server.set_nonblocking(true).expect("a socket");
    (server, client)
}

fn filled(pool: &mut BufferPool, bytes: usize, mark: u8) -> Rc<AlignedBuffer> {
    let buffer = pool.take(bytes).expect("room");
    buffer.append(&vec![mark; bytes]);
    buffer
}

fn piece(buffer: &Rc<AlignedBuffer>, len: usize) -> SendPiece {
    SendPiece::Memory(BufferSlice::new(Rc::clone(buffer), 0, len))
}

fn send(splicer: &Splicer, socket: &TcpStream, held: &mut HeldPages, piece: SendPiece) -> Sent {
    assert!(splicer.takes(&piece));
    let sent = splicer.send(socket.as_raw_fd(), held, &[piece].into(), 0);
    sent.expect("it is connected")
}

fn assert_receives(mut client: &TcpStream, bytes: usize, mark: u8) {
    let mut received = vec![0; bytes];
    client.read_exact(&mut received).expect("they were sent");
    assert!(bytes > 0 && received == vec![mark; bytes]);
}

#[test]
fn bytes_that_wait_in_a_socket_outlast_the_reuse_of_their_buffer() {
    for is_from_another_core in [false, true] {
        let (splicer, (server, client)) = (splicer(64 * MIB), connection());
        let mut pool = BufferPool::new(MIB);
        let buffer = filled(&mut pool, MIB, 1);
        let slice = BufferSlice::new(Rc::clone(&buffer), 0, MIB);
        let piece = match is_from_another_core {
            true => SendPiece::Shared(slice.lend()),
            false => SendPiece::Memory(slice.clone()),
        };
        let sent = send(&splicer, &server, &mut HeldPages::default(), piece);

        drop(slice);
        pool.give_back(buffer);
        let _other_topic = filled(&mut pool, MIB, 2);
        assert_receives(&client, sent.bytes, 1);
    }
}

#[test]
fn what_a_full_socket_leaves_does_not_reach_the_next_one() {
    let (splicer, mut pool) = (splicer(1024 * MIB), BufferPool::new(2 * MIB));
    let (secret, public) = (filled(&mut pool, MIB, 1), filled(&mut pool, MIB, 2));
    let ((stalled, _unread), mut held) = (connection(), HeldPages::default());
    while !send(&splicer, &stalled, &mut held, piece(&secret, MIB / 4)).is_full {}

    let (server, client) = connection();
    let sent = send(&splicer, &server, &mut held, piece(&public, MIB / 4));
    assert_receives(&client, sent.bytes, 2);
}

#[test]
fn sockets_hold_only_so_many_pages() {
    let (splicer, mut pool) = (splicer(HUGE_PAGE_BYTES), BufferPool::new(MIB));
    let buffer = filled(&mut pool, MIB, 1);
    let ((server, client), mut held) = (connection(), HeldPages::default());
    SockRef::from(&client)
        .set_recv_buffer_size(64 << 10)
        .expect("a socket");
    let sent = send(&splicer, &server, &mut held, piece(&buffer, MIB));
    held.release_acknowledged(server.as_raw_fd());
    assert!(!splicer.takes(&piece(&buffer, MIB)));

    assert_receives(&client, sent.bytes, 1);
    // A request carries the acknowledgement.
    io::Write::write_all(&mut &client, b"x").expect("it is connected");
    server.set_nonblocking(false).expect("a socket");
    assert_receives(&server, 1, b'x');
    held.release_acknowledged(server.as_raw_fd());
    assert!(splicer.takes(&piece(&buffer, MIB)));
}

#[test]
fn a_socket_that_is_closed_with_pages_is_reset() {
    let (splicer, mut pool) = (splicer(1024 * MIB), BufferPool::new(MIB));
    let buffer = filled(&mut pool, MIB, 1);
    let ((server, mut client), mut held) = (connection(), HeldPages::default());
    while !send(&splicer, &server, &mut held, piece(&buffer, MIB)).is_full {}

    held.reset_if_held(server.as_raw_fd());
    drop(server);
    assert_eq!(splicer.held.get(), 0);
    let end = client.read_to_end(&mut Vec::new());
    assert_eq!(
        end.map_err(|it| it.kind()),
        Err(io::ErrorKind::ConnectionReset)
    );
}

#[test]
fn only_large_parts_of_a_pools_buffers_are_spliced() {
    let (splicer, mut pool) = (splicer(64 * MIB), BufferPool::new(8 * MIB));
    let (large, small) = (filled(&mut pool, 4 * MIB, 1), filled(&mut pool, MIB / 8, 1));
    let own = Rc::new(AlignedBuffer::with_capacity(MIB));
    own.append(&vec![1; MIB]);
    assert!(!splicer.takes(&piece(&own, MIB)));
    assert!(!splicer.takes(&piece(&small, MIB / 8)));
    assert!(!splicer.takes(&piece(&large, MIB / 4)));

    // Once its pages have to be replaced anyway, smaller parts pay too.
    piece(&large, MIB).mark_spliced();
    assert!(splicer.takes(&piece(&large, PIECE_BYTES_MIN)));
    assert!(!splicer.takes(&piece(&large, PIECE_BYTES_MIN - 1)));
}
