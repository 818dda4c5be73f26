//! Serving allocates nothing once it is warm: the allocator counts per thread, and the core answers
//! with its own count.

mod support;

use highwater_port::{ConnectionId, Frame, FrameVerdict, Outbox};
use highwater_reactor::{CountingAllocator, Idle, thread_allocations};
use support::{Client, Node, Script, answer, pattern};

#[global_allocator]
static ALLOCATOR: CountingAllocator = CountingAllocator;

/// Echoes; `count` is answered with the allocations of the core's thread so far, and `slow` and `quiet`
/// with nothing.
struct Counts;

impl Script for Counts {
    type Message = ();

    #[expect(clippy::disallowed_methods, reason = "a slow step is the subject")]
    fn frame(
        &mut self,
        from: ConnectionId,
        frame: &Frame<'_>,
        out: &mut Outbox<()>,
    ) -> FrameVerdict {
        match frame.bytes() {
            b"count" => answer(out, from, &thread_allocations().to_be_bytes()),
            b"slow" => std::thread::sleep(std::time::Duration::from_millis(1)),
            b"quiet" => {}
            bytes => answer(out, from, bytes),
        }
        FrameVerdict::Continue
    }
}

fn echo(client: &mut Client, requests: usize, payload: &[u8]) {
    for _ in 0..requests {
        client.send(payload);
        assert_eq!(client.receive(), payload);
    }
}

/// Turns use two buffers in alternation, and a steady load may put all its responses into one of them. A
/// request without a response adds one turn, so that the other buffer grows too.
#[expect(
    clippy::disallowed_methods,
    reason = "the request needs a turn of its own"
)]
fn warm_up(client: &mut Client, load: impl Fn(&mut Client)) {
    for _ in 0..20 {
        load(client);
        client.send(b"quiet");
        std::thread::sleep(std::time::Duration::from_millis(5));
    }
}

fn count(client: &mut Client) -> u64 {
    client.send(b"count");
    let bytes = client.receive();
    u64::from_be_bytes(bytes.try_into().expect("eight bytes"))
}

#[test]
fn a_thousand_echoes_allocate_nothing() {
    for idle in [Idle::Sleep, Idle::Adaptive { spin_us: 50 }, Idle::Spin] {
        let node = Node::start_with(1, |config| config.idle = idle, |_| Counts);
        let mut client = node.client(0);
        let payload = pattern(1, 1000);
        warm_up(&mut client, |it| echo(it, 10, &payload));
        let before = count(&mut client);
        assert!(before > 0, "the allocator counts");
        echo(&mut client, 1000, &payload);
        assert_eq!(count(&mut client) - before, 0, "{idle:?}");
        node.stop();
    }
}

#[test]
fn pipelined_echoes_allocate_nothing() {
    const PIPELINED: usize = 20;
    let node = Node::start(1, |_| Counts);
    let mut client = node.client(0);
    let payload = pattern(2, 100);
    let rounds = |count: usize, depth: usize, client: &mut Client| {
        let joined = support::framed(&payload).repeat(depth);
        for _ in 0..count {
            client.send_raw(&joined);
            for _ in 0..depth {
                assert_eq!(client.receive(), payload);
            }
        }
    };
    // On a busy machine yields split the rounds, so only deeper ones are sure to reach the peak.
    warm_up(&mut client, |it| rounds(5, 4 * PIPELINED, it));
    let before = count(&mut client);
    rounds(200, PIPELINED, &mut client);
    assert_eq!(count(&mut client) - before, 0);
    node.stop();
}

#[test]
fn the_first_yield_of_a_connection_allocates_nothing() {
    let node = Node::start(1, |_| Counts);
    let mut client = node.client(0);
    warm_up(&mut client, |it| echo(it, 10, b"as long as a count"));
    let before = count(&mut client);

    let frames = [&b"slow"[..], b"slow", b"last"].map(support::framed);
    for _ in 0..3 {
        client.send_raw(&frames.concat());
        assert_eq!(client.receive(), b"last");
    }
    assert_eq!(count(&mut client) - before, 0);
    node.stop();
}
