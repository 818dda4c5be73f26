//! Connections between the cores of machines. Bytes take their time and arrive in the order in which they
//! were sent; each end learns by itself what became of the other.
//!
//! A process that is killed leaves connections that its machine resets, and an address that refuses. A
//! machine without power leaves connections on which nobody answers, and so does a way that is cut.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};

use highwater_base::CoreId;
use highwater_base::prng::Prng;
use highwater_port::{ConnectError, ConnectFailure, ConnectionId};

use crate::Place;

const MS: u64 = 1_000_000;
/// Who gets no answer gives up connecting after this time.
const CONNECT_MS: u64 = 500;
/// Bytes whose packet was lost arrive so much later (the least timeout of Linux).
const RETRANSMIT_MS: u64 = 200;
/// The longest time for which a new connection stalls: five retransmission timeouts in a row.
const STALL_MS: u64 = 6_200;
/// On a link of limited bandwidth, bytes arrive in pieces of this size.
const PIECE_BYTES: usize = 16 << 10;
/// The port of the first machine.
const FIRST_PORT: u16 = 1000;

/// Something that arrives at a core.
#[derive(Debug)]
pub enum Arrival {
    Accepted(ConnectionId),
    Dialled(u64, Result<ConnectionId, ConnectError>),
    Bytes(ConnectionId, Vec<u8>),
    /// Everything sent on the connection has left a link of limited bandwidth.
    Drained(ConnectionId),
    Closed(ConnectionId),
    Datagram(SocketAddr, Vec<u8>),
    Resolved(String, Vec<SocketAddr>),
}

impl Arrival {
    /// The end that it is for.
    fn end(&self) -> Option<ConnectionId> {
        match self {
            Arrival::Accepted(id)
            | Arrival::Dialled(_, Ok(id))
            | Arrival::Bytes(id, _)
            | Arrival::Drained(id)
            | Arrival::Closed(id) => Some(*id),
            Arrival::Dialled(_, Err(_)) | Arrival::Datagram(..) | Arrival::Resolved(..) => None,
        }
    }
}

/// What becomes of every datagram.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Datagrams {
    #[default]
    Arrive,
    Lost,
    /// Some of its bytes are others.
    Garbled,
}

/// One end of a connection.
#[derive(Debug)]
struct End {
    place: Place,
    other: ConnectionId,
    other_machine: usize,
    /// When the last bytes arrive at the other end: none overtake others.
    arrives_ns: u64,
    /// When the last bytes have left this machine.
    leaves_ns: u64,
}

/// What a machine answers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Listener {
    /// Nothing: it has no power.
    Off,
    Refuses,
    Accepts {
        cores: u16,
    },
}

/// See the module.
#[derive(Debug)]
pub struct Network {
    prng: Prng,
    /// Shortest and longest way from one machine to another.
    way_ns: (u64, u64),
    listeners: Vec<Listener>,
    /// By machine, the bytes per second that its connections share.
    uplinks: Vec<Option<u64>>,
    ends: BTreeMap<ConnectionId, End>,
    arrivals: BTreeMap<(u64, u64), (Place, Arrival)>,
    /// Nothing gets from one machine to another before this moment.
    cuts: BTreeMap<(usize, usize), u64>,
    /// Before this moment, connections that one machine accepts from another may stall.
    stalls: BTreeMap<(usize, usize), u64>,
    /// The key in `arrivals` of the latest [`Arrival::Drained`] of each connection.
    drains: BTreeMap<ConnectionId, (u64, u64)>,
    next: u64,
    pub datagrams: Datagrams,
    /// So many of a hundred packets are lost.
    pub loss_percent: u64,
}

impl Network {
    /// Between so many machines, on which no process runs.
    #[must_use]
    pub fn new(machines: usize, way_ns: (u64, u64), seed: u64) -> Network {
        Network {
            prng: Prng::new(seed),
            way_ns,
            listeners: vec![Listener::Refuses; machines],
            uplinks: vec![None; machines],
            ends: BTreeMap::new(),
            arrivals: BTreeMap::new(),
            cuts: BTreeMap::new(),
            stalls: BTreeMap::new(),
            drains: BTreeMap::new(),
            next: 0,
            datagrams: Datagrams::Arrive,
            loss_percent: 0,
        }
    }

    /// Where the process of a machine listens.
    #[must_use]
    pub fn address(machine: usize) -> SocketAddr {
        SocketAddr::from((Ipv4Addr::LOCALHOST, FIRST_PORT + machine as u16))
    }

    fn number(&mut self) -> u64 {
        self.next += 1;
        self.next
    }

    fn push(&mut self, at_ns: u64, place: Place, arrival: Arrival) {
        let number = self.number();
        self.arrivals.insert((at_ns, number), (place, arrival));
    }

    /// When something that leaves now is there. What leaves while the way is cut is sent again after twice
    /// the time each time (RFC 6298, 5.5), so it may arrive long after the way is free.
    fn arrives_ns(&mut self, now_ns: u64, from: usize, to: usize) -> u64 {
        let (shortest, longest) = self.way_ns;
        let free_ns = self.cuts.get(&(from, to)).copied().unwrap_or(0);
        let cut_ns = free_ns.saturating_sub(now_ns);
        let late_ns = if cut_ns > 0 {
            self.prng.below(cut_ns)
        } else {
            0
        };
        let late_ns = late_ns + u64::from(self.loses_packet()) * RETRANSMIT_MS * MS;
        now_ns + cut_ns + late_ns + shortest + self.prng.below(longest - shortest + 1)
    }

    fn loses_packet(&mut self) -> bool {
        self.loss_percent > 0 && self.prng.chance(self.loss_percent, 100)
    }

    /// The host name and port of a machine.
    #[must_use]
    pub fn name(machine: usize) -> String {
        format!(
            "machine-{machine}.test:{}",
            Network::address(machine).port()
        )
    }

    /// Looks a name up, which is sometimes slow and sometimes fails.
    pub fn resolve(&mut self, now_ns: u64, place: Place, name: String) {
        let port = name.rsplit(':').next().and_then(|it| it.parse().ok());
        let address = port
            .filter(|_| self.prng.chance(3, 4))
            .map(|port| (Ipv4Addr::LOCALHOST, port).into());
        let took_ns = self.prng.below(400 * MS) >> self.prng.below(10);
        self.push(
            now_ns + took_ns,
            place,
            Arrival::Resolved(name, Vec::from_iter(address)),
        );
    }

    /// A datagram leaves. Nobody sends it again.
    pub fn send_datagram(&mut self, now_ns: u64, from: usize, to: SocketAddr, mut bytes: Vec<u8>) {
        let machine = usize::from(to.port() - FIRST_PORT);
        let is_cut = self
            .cuts
            .get(&(from, machine))
            .is_some_and(|until_ns| now_ns < *until_ns);
        if is_cut || self.datagrams == Datagrams::Lost || self.loses_packet() {
            return;
        }
        if self.datagrams == Datagrams::Garbled {
            for _ in 0..=self.prng.below(3) {
                // Small numbers are more likely to mean something.
                let (at, bound) = (self.prng.below(bytes.len() as u64), 4 << self.prng.below(7));
                bytes[at as usize] = self.prng.below(bound) as u8;
            }
        }
        let (at_ns, core) = (self.arrives_ns(now_ns, from, machine), CoreId(0));
        self.push(
            at_ns,
            Place { machine, core },
            Arrival::Datagram(Network::address(from), bytes),
        );
    }

    /// A process begins to listen; any of its cores accepts.
    pub fn listen(&mut self, machine: usize, cores: u16) {
        self.listeners[machine] = Listener::Accepts { cores };
    }

    /// The process of a machine ends: its connections are reset.
    pub fn end_process(&mut self, now_ns: u64, machine: usize) {
        let its = self.ends.iter().filter(|it| it.1.place.machine == machine);
        let its: Vec<ConnectionId> = its.map(|(id, _)| *id).collect();
        its.into_iter().for_each(|id| self.close(now_ns, id));
        self.forget(machine, Listener::Refuses);
    }

    /// A machine loses its power: nobody hears of it.
    pub fn lose_power(&mut self, machine: usize) {
        self.ends.retain(|_, end| end.place.machine != machine);
        self.forget(machine, Listener::Off);
    }

    fn forget(&mut self, machine: usize, listener: Listener) {
        self.listeners[machine] = listener;
        self.arrivals.retain(|_, it| it.0.machine != machine);
    }

    /// Nothing gets from one machine to the other for a while. It is not lost: senders try again.
    pub fn cut(&mut self, from: usize, to: usize, until_ns: u64) {
        self.cuts.insert((from, to), until_ns);
    }

    /// Delays what one machine sends to another on the connections that are open now. New connections are
    /// not affected.
    pub fn hold_back(&mut self, from: usize, to: usize, until_ns: u64) {
        let ends = self.ends.values_mut();
        for end in ends.filter(|it| (it.place.machine, it.other_machine) == (from, to)) {
            end.arrives_ns = end.arrives_ns.max(until_ns);
        }
    }

    /// Resets the connections between two machines. Half of those that `from` accepts from `to` before
    /// `until_ns` then deliver nothing to `to` for some seconds, so that later ones overtake them.
    pub fn stall_new_connections(&mut self, now_ns: u64, from: usize, to: usize, until_ns: u64) {
        self.stalls.insert((from, to), until_ns);

        let is_between = |end: &End| (end.place.machine, end.other_machine) == (from, to);
        let open = self.ends.iter().filter(|(_, end)| is_between(end));
        for id in Vec::from_iter(open.map(|(id, _)| *id)) {
            self.close(now_ns, id);
        }
    }

    /// For how long a connection that `from` accepts now delivers nothing to `to`.
    fn stall_ns(&mut self, now_ns: u64, from: usize, to: usize) -> u64 {
        let until_ns = self.stalls.get(&(from, to));
        match until_ns.is_some_and(|it| now_ns < *it) && self.prng.chance(1, 2) {
            true => self.prng.below(STALL_MS * MS),
            false => 0,
        }
    }

    /// Limits what a machine sends on its connections from now on; `None` lifts the limit.
    pub fn limit_bandwidth(&mut self, machine: usize, bytes_per_second: Option<u64>) {
        self.uplinks[machine] = bytes_per_second;
    }

    /// When so many bytes have left on a connection, after those that it has queued. Connections that are
    /// sending now get equal shares of the bandwidth, as with TCP.
    fn leaves_ns(&self, now_ns: u64, end: &End, bytes: usize) -> u64 {
        let Some(rate) = self.uplinks[end.place.machine] else {
            return now_ns;
        };
        let is_rival = |it: &&End| {
            it.place.machine == end.place.machine && it.other != end.other && it.leaves_ns > now_ns
        };
        let shares = 1 + self.ends.values().filter(is_rival).count() as u64;
        end.leaves_ns.max(now_ns) + bytes as u64 * shares * 1_000 * MS / rate
    }

    /// If bytes of a connection are still queued, [`Arrival::Drained`] follows when they have left. Returns
    /// whether they are.
    pub(crate) fn report_drained_later(&mut self, now_ns: u64, id: ConnectionId) -> bool {
        let Some(end) = self.ends.get(&id).filter(|end| end.leaves_ns > now_ns) else {
            return false;
        };
        let (at_ns, place) = (end.leaves_ns, end.place);
        if let Some(former) = self.drains.insert(id, (at_ns, self.next + 1)) {
            self.arrivals.remove(&former);
        }
        self.push(at_ns, place, Arrival::Drained(id));
        true
    }

    /// All ways are free from now on.
    pub fn heal(&mut self) {
        self.cuts.clear();
        self.stalls.clear();
        self.uplinks.fill(None);
        self.loss_percent = 0;
    }

    /// Resets a connection at both ends, whichever it is.
    pub fn break_any(&mut self, now_ns: u64) {
        if !self.ends.is_empty() {
            let at = self.prng.below(self.ends.len() as u64) as usize;
            let id = *self.ends.keys().nth(at).expect("there are so many");
            self.close(now_ns, id);
        }
    }

    /// The machine at the other end of a connection, unless that has ended.
    #[must_use]
    pub fn other_machine(&self, id: ConnectionId) -> Option<usize> {
        self.ends.get(&id).map(|end| end.other_machine)
    }

    /// Open ends.
    pub fn ends(&self) -> impl Iterator<Item = (ConnectionId, Place)> {
        self.ends.iter().map(|(id, end)| (*id, end.place))
    }

    /// A core dials.
    pub fn connect(&mut self, now_ns: u64, place: Place, to: SocketAddr, ticket: u64) {
        let machine = usize::from(to.port() - FIRST_PORT);
        let there_ns = self.arrives_ns(now_ns, place.machine, machine);
        let back_ns = self.arrives_ns(there_ns, machine, place.machine);
        let failed = |cause| Arrival::Dialled(ticket, Err(ConnectError { address: to, cause }));
        let given_up_ns = now_ns + CONNECT_MS * MS;
        let cores = match self.listeners[machine] {
            _ if back_ns >= given_up_ns => None,
            Listener::Off => None,
            Listener::Refuses => {
                return self.push(back_ns, place, failed(ConnectFailure::Refused));
            }
            Listener::Accepts { cores } => Some(cores),
        };
        let Some(cores) = cores else {
            let limit_ms = CONNECT_MS;
            return self.push(
                given_up_ns,
                place,
                failed(ConnectFailure::TimedOut { limit_ms }),
            );
        };
        let core = CoreId(self.prng.below(cores.into()) as u16);
        let there = Place { machine, core };
        let (here_id, there_id) = (ConnectionId(self.number()), ConnectionId(self.number()));
        let stall_ns = self.stall_ns(now_ns, machine, place.machine);
        for (place, id, other, other_machine, arrives_ns) in [
            (place, here_id, there_id, machine, back_ns),
            (there, there_id, here_id, place.machine, back_ns + stall_ns),
        ] {
            let end = End {
                place,
                other,
                other_machine,
                arrives_ns,
                leaves_ns: 0,
            };
            self.ends.insert(id, end);
        }
        self.push(there_ns, there, Arrival::Accepted(there_id));
        self.push(back_ns, place, Arrival::Dialled(ticket, Ok(here_id)));
    }

    /// Bytes leave on a connection, unless it has ended.
    pub fn send(&mut self, now_ns: u64, id: ConnectionId, bytes: Vec<u8>) {
        let Some(end) = self.ends.get(&id) else {
            return;
        };
        let (machine, other_machine) = (end.place.machine, end.other_machine);
        if self.uplinks[machine].is_some() && bytes.len() > PIECE_BYTES {
            return bytes
                .chunks(PIECE_BYTES)
                .for_each(|piece| self.send(now_ns, id, piece.to_vec()));
        }
        let leaves_ns = self.leaves_ns(now_ns, end, bytes.len());
        let arrives_ns = self.arrives_ns(leaves_ns, machine, other_machine);
        let end = self.ends.get_mut(&id).expect("it was there just now");
        end.leaves_ns = end.leaves_ns.max(leaves_ns);
        end.arrives_ns = end.arrives_ns.max(arrives_ns);
        let (at_ns, place, other) = (end.arrives_ns, end.place, end.other);
        if let Some(there) = self.ends.get(&other) {
            self.push(at_ns, there.place, Arrival::Bytes(other, bytes));
        } else if self.listeners[other_machine] != Listener::Off {
            // The machine is back and knows nothing of the connection.
            self.ends.remove(&id);
            let reset_ns = self.arrives_ns(at_ns, other_machine, machine);
            self.push(reset_ns, place, Arrival::Closed(id));
        }
    }

    /// An end is closed. Both hear of it, the other one behind what was sent.
    pub fn close(&mut self, now_ns: u64, id: ConnectionId) {
        // A local close takes effect at once, whatever a cut is holding up, the other end's close included.
        let mut place = self.ends.get(&id).map(|end| end.place);
        self.arrivals.retain(|_, (at, arrival)| match arrival {
            Arrival::Bytes(it, _) | Arrival::Drained(it) | Arrival::Closed(it) if *it == id => {
                place = Some(*at);
                false
            }
            _ => true,
        });
        if let Some(place) = place {
            // It may be closed when it has just come about.
            self.push(self.last_for(id).max(now_ns), place, Arrival::Closed(id));
        }
        let Some(end) = self.ends.remove(&id) else {
            return;
        };
        let arrives_ns = self.arrives_ns(now_ns, end.place.machine, end.other_machine);
        if let Some(other) = self.ends.remove(&end.other) {
            // A host reads nothing that arrives together with the close, so that may come a little later.
            let last_ns = end.arrives_ns.max(self.last_for(end.other));
            let there_ns = arrives_ns.max(last_ns + self.prng.below(MS));
            self.push(there_ns, other.place, Arrival::Closed(end.other));
        }
    }

    /// When the last thing arrives that is on its way to an end.
    fn last_for(&self, id: ConnectionId) -> u64 {
        let mut latest_first = self.arrivals.iter().rev();
        let last = latest_first.find(|(_, (_, arrival))| arrival.end() == Some(id));
        last.map_or(0, |((at_ns, _), _)| *at_ns)
    }

    /// Another core of the same machine has a connection from now on, and what arrives for it.
    pub fn hand_over(&mut self, id: ConnectionId, core: CoreId) {
        if let Some(end) = self.ends.get_mut(&id) {
            end.place.core = core;
        }
        for (place, arrival) in self.arrivals.values_mut() {
            if arrival.end() == Some(id) {
                place.core = core;
            }
        }
    }

    /// When the next thing arrives.
    #[must_use]
    pub fn next_ns(&self) -> Option<u64> {
        self.arrivals.first_key_value().map(|(key, _)| key.0)
    }

    /// What arrives next, and where.
    pub fn pop(&mut self) -> Option<(Place, Arrival)> {
        self.arrivals.pop_first().map(|(_, arrival)| arrival)
    }
}
