//! A node that connects to others when a test wants it to, and reports all that happens to it.

use std::net::SocketAddr;
use std::sync::mpsc::{Receiver, Sender, channel};

use highwater_base::CoreId;
use highwater_port::{
    CloseReason, ConnectError, ConnectionId, ConnectionInfo, CoreGauges, Frame, FrameVerdict,
    Outbox,
};
use highwater_reactor::OutsidePost;

use super::{Node, Script, Setup, answer, heard};

/// What a test wants done.
pub enum Wish {
    Connect(SocketAddr, u64),
    Send(ConnectionId, Vec<u8>),
    Close(ConnectionId),
    Datagram(SocketAddr, Vec<u8>),
    Gauges,
}

/// What has happened.
#[derive(Debug)]
pub enum Event {
    Connected(u64, Result<(ConnectionId, ConnectionInfo), ConnectError>),
    Frame(ConnectionId, Vec<u8>),
    Drained(ConnectionId),
    Closed(ConnectionId, String),
    Datagram(SocketAddr, Vec<u8>),
    Gauges(Box<CoreGauges>),
}

struct Reports(Sender<Event>);

impl Reports {
    fn report(&self, event: Event) {
        // A test that has seen enough no longer listens.
        let _ = self.0.send(event);
    }
}

impl Script for Reports {
    type Message = Wish;

    fn frame(
        &mut self,
        from: ConnectionId,
        frame: &Frame<'_>,
        _: &mut Outbox<Wish>,
    ) -> FrameVerdict {
        self.report(Event::Frame(from, frame.bytes().to_vec()));
        FrameVerdict::Continue
    }

    fn connected(
        &mut self,
        ticket: u64,
        connected: Result<(ConnectionId, ConnectionInfo), ConnectError>,
        _: &mut Outbox<Wish>,
    ) {
        self.report(Event::Connected(ticket, connected));
    }

    fn datagram(&mut self, from: SocketAddr, bytes: &[u8], _: &mut Outbox<Wish>) {
        self.report(Event::Datagram(from, bytes.to_vec()));
    }

    fn drained(&mut self, connection: ConnectionId, _: &mut Outbox<Wish>) {
        self.report(Event::Drained(connection));
    }

    fn closed(&mut self, connection: ConnectionId, why: &CloseReason, _: &mut Outbox<Wish>) {
        self.report(Event::Closed(connection, why.to_string()));
    }

    fn outside(&mut self, gauges: &CoreGauges, wish: Wish, out: &mut Outbox<Wish>) {
        match wish {
            Wish::Connect(address, ticket) => out.connect(address, ticket),
            Wish::Send(connection, payload) => answer(out, connection, &payload),
            Wish::Close(connection) => out.close(connection, CloseReason::new("as the test wants")),
            Wish::Datagram(to, bytes) => out.send_datagram(to, bytes),
            Wish::Gauges => self.report(Event::Gauges(Box::new(gauges.clone()))),
        }
    }
}

/// The node, with one core.
pub struct Peer {
    pub node: Node,
    post: OutsidePost<Wish>,
    pub events: Receiver<Event>,
}

impl Peer {
    pub fn start(change: impl FnOnce(&mut Setup)) -> Peer {
        let (sender, events) = channel();
        let change = |setup: &mut Setup| {
            setup.peer_connections_max = 1000;
            change(setup);
        };
        let make = move |_| Reports(sender.clone());
        let (node, post) = Node::start_with_post(1, change, make);
        Peer { node, post, events }
    }

    pub fn wish(&self, wish: Wish) {
        assert!(self.post.send(CoreId(0), wish).is_ok(), "the core takes it");
    }

    /// The next event but for `Drained`, which comes whenever the socket has taken what there was.
    pub fn next(&self) -> Event {
        loop {
            match heard(&self.events) {
                Event::Drained(_) => {}
                event => return event,
            }
        }
    }

    /// Connects, and waits for the connection.
    pub fn connect(&self, address: SocketAddr) -> (ConnectionId, ConnectionInfo) {
        self.wish(Wish::Connect(address, 42));
        match self.next() {
            Event::Connected(42, Ok(connected)) => connected,
            other => panic!("a connection comes, not {other:?}"),
        }
    }

    /// The reason why there is no connection.
    pub fn fail_to_connect(&self, address: SocketAddr) -> ConnectError {
        self.wish(Wish::Connect(address, 43));
        match self.next() {
            Event::Connected(43, Err(error)) => error,
            other => panic!("an error comes, not {other:?}"),
        }
    }

    /// The connection that has ended, and why.
    pub fn closed(&self) -> (ConnectionId, String) {
        match self.next() {
            Event::Closed(connection, why) => (connection, why),
            other => panic!("a connection closes, not {other:?}"),
        }
    }

    pub fn gauges(&self) -> CoreGauges {
        self.wish(Wish::Gauges);
        match self.next() {
            Event::Gauges(gauges) => *gauges,
            other => panic!("gauges come, not {other:?}"),
        }
    }
}

/// An address at which connects neither succeed nor fail, for as long as this is there: the queue
/// of its listener is full.
pub struct Silent {
    pub address: SocketAddr,
    _listener: socket2::Socket,
    queued: Vec<socket2::Socket>,
}

impl Silent {
    pub fn new() -> Silent {
        let socket = || {
            let kind = socket2::Type::STREAM;
            socket2::Socket::new(socket2::Domain::IPV4, kind, None).expect("a socket")
        };
        let listener = socket();
        listener
            .bind(&super::any_port().into())
            .expect("a free port");
        listener.listen(1).expect("it listens");
        let address = listener.local_addr().expect("bound").as_socket();
        let address = address.expect("an internet address");
        let queued = (0..4).map(|_| {
            let queued = socket();
            queued.set_nonblocking(true).expect("a flag");
            let _ = queued.connect(&address.into());
            queued
        });
        Silent {
            address,
            queued: queued.collect(),
            _listener: listener,
        }
    }

    /// Connects that the kernel still tries to make to the address, except those that fill its queue.
    ///
    /// The kernel's table is not a snapshot. It repeats or skips lines while other processes open sockets,
    /// so compare the result only with zero.
    pub fn attempts(&self) -> usize {
        const SYN_SENT: &str = "02";
        let port = format!(":{:04X}", self.address.port());
        let fills_the_queue = |local: &str| {
            self.queued.iter().any(|socket| {
                let address = socket.local_addr().expect("bound").as_socket();
                local.ends_with(&format!(":{:04X}", address.expect("an address").port()))
            })
        };
        let table = std::fs::read_to_string("/proc/net/tcp").expect("procfs");
        let attempts = table.lines().filter(|line| {
            let fields: Vec<&str> = line.split_whitespace().collect();
            fields[2].ends_with(&port) && fields[3] == SYN_SENT && !fills_the_queue(fields[1])
        });
        attempts.count()
    }
}
