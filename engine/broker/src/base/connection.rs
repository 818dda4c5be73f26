//! One client connection as its shard sees it: answers in request order, which requests wait for
//! others, where its traffic goes, its fetch session.
//!
//! Each request takes a slot; answers may become ready in any order but leave in slot order. What
//! moves when the connection is steered to another core is [`Travelling`].

use std::collections::{BTreeSet, VecDeque};
use std::net::IpAddr;
use std::sync::Arc;

use highwater_base::CoreId;
use highwater_base::account::Account;
use highwater_base::disk::FileId;
use highwater_base::limits::CONNECTION_ANSWER_BYTES_MAX;
use highwater_meta::internal_topics::InternalTopic;
use highwater_ops::figures::ClientSoftware;
use highwater_port::{Bill, ConnectionInfo, Footprint, SendPiece};

use crate::base::caller::Caller;
use crate::base::fetch::consumer::PlacedConsumer;
use crate::base::fetch::session::FetchSession;
use crate::base::rejections::Rejections;
use crate::base::request_order::{RequestOrder, State};
use crate::base::slab::Key;

/// Requests looked at before a connection may be steered.
const STEER_REQUESTS_MIN: u32 = 32;
/// The slot of a request, and its entry in the table where it waits.
const REQUEST_BYTES: usize = 512;
/// So many small requests of a connection are not billed, because their charge would round down to nothing.
const UNBILLED_REQUESTS: usize = 4;

/// An answer that is ready to leave.
#[derive(Debug)]
pub enum Answer {
    /// One piece, the usual case.
    One(SendPiece),
    /// Several pieces in order.
    Many(Vec<SendPiece>),
    /// The request has no answer (acks=0).
    Silence,
}

impl Answer {
    #[inline]
    pub fn pieces(&self) -> &[SendPiece] {
        match self {
            Answer::One(piece) => std::slice::from_ref(piece),
            Answer::Many(pieces) => pieces,
            Answer::Silence => &[],
        }
    }

    fn bytes(&self) -> usize {
        self.pieces().iter().map(SendPiece::len).sum()
    }

    fn footprint(&self) -> Footprint {
        self.pieces()
            .iter()
            .map(Footprint::of)
            .fold(Footprint::own(REQUEST_BYTES), Footprint::plus)
    }

    /// The files that it names.
    pub fn files(&self) -> impl Iterator<Item = FileId> {
        self.pieces().iter().filter_map(SendPiece::file)
    }
}

/// A request's place in the order of answers. Each one is on the connection's bill.
#[derive(Debug)]
enum Slot {
    Waiting {
        /// The size that its answer may have.
        expected_bytes: usize,
        /// Its memory.
        held_bytes: usize,
        changes: Option<State>,
    },
    /// The answer waits for an earlier one.
    Ready(Answer),
}

/// What has become of an answer.
#[derive(Debug, Default)]
pub struct Filled {
    /// The answer, if no other is in front of it.
    pub leaving: Option<Answer>,
    /// A request that has waited for the change of this one may begin.
    pub resumes: bool,
}

/// How much of a connection's work belongs to which core.
#[derive(Debug, Default)]
struct Traffic {
    bytes_by_core: Vec<u64>,
    requests: u32,
}

/// What is known of a client, and moments of its requests, for the operations endpoint.
#[derive(Debug, Default)]
pub struct ClientFacts {
    /// The cores on which it has opened share sessions.
    pub session_cores: BTreeSet<CoreId>,
    /// Why its last `Message::ChangeAfter` has failed.
    pub change_error: Option<Box<str>>,
    /// The beginning of the `client.id` of its first request on this core.
    pub id: Option<Box<[u8]>>,
    pub info: Option<ConnectionInfo>,
    pub software: Option<Arc<ClientSoftware>>,
    /// When the request at the front of its socket was first put off.
    pub deferred_ns: Option<u64>,
    /// When the oldest produce answer was ready that is not with the kernel yet.
    pub answered_ns: Option<u64>,
    /// The same of fetches.
    pub fetch_answered_ns: Option<u64>,
    /// How many requests it had sent when it was first seen idle, and when that was.
    pub idle_since: Option<(u64, u64)>,
}

/// So much of a client id is kept. That of a mirror has the mirror's name, of up to 249 bytes.
const CLIENT_ID_BYTES_MAX: usize = 272;

impl ClientFacts {
    #[inline]
    pub(crate) fn note_id(&mut self, id: Option<&[u8]>) {
        self.id.get_or_insert_with(|| {
            id.into_iter()
                .flatten()
                .copied()
                .take(CLIENT_ID_BYTES_MAX)
                .collect()
        });
    }
}

/// State of one connection on the core that serves it.
#[derive(Debug)]
pub struct Connection {
    /// Where the client is.
    pub peer: IpAddr,
    slots: VecDeque<Slot>,
    bill: Bill,
    first_sequence: u64,
    /// What all slots count for.
    answer_bytes: usize,
    /// What its requests are changing, and who waits for it.
    pub order: RequestOrder,
    traffic: Traffic,
    /// The connection's incremental fetch session (KIP-227), if it has one.
    pub session: Option<FetchSession>,
    /// A consumer that says where it stands.
    pub consumer: Option<Box<PlacedConsumer>>,
    /// Batches of idempotent producers that were rejected and have not returned.
    pub rejections: Rejections,
    /// Fetches that have not been answered: they wait for other cores or for something new.
    pub fetches: Vec<Key>,
    /// What its last fetch has learnt, unless a pending fetch has borrowed it.
    pub subscription: Option<Key>,
    /// From this request on, the next fetch counts as traffic.
    pub weigh_fetch_at: u64,
    /// Requests that coordinators have not answered; a join waits for other members.
    pub coordinator_requests: Vec<(&'static InternalTopic, Key)>,
    /// The core it is about to move to; no further frame is read until it has.
    pub moving_to: Option<CoreId>,
    /// It is not read because too many of its requests are under way.
    pub paused: bool,
    /// Something was handed to the reactor and not yet to the kernel.
    pub unsent: bool,
    /// No answer leaves any more; the socket is being closed.
    pub closing: bool,
    /// It gets one request at a time; see [`Connection::quiesce`].
    is_winding_down: bool,
    pub client: ClientFacts,
    pub caller: Caller,
}

/// What goes along when a connection moves to another core.
#[derive(Debug)]
pub struct Travelling {
    pub account: Account,
    pub session: Option<FetchSession>,
    pub consumer: Option<Box<PlacedConsumer>>,
    pub rejections: Box<Rejections>,
    pub caller: Box<Caller>,
    pub software: Option<Arc<ClientSoftware>>,
}

impl From<Connection> for Travelling {
    fn from(connection: Connection) -> Travelling {
        Travelling {
            account: connection.account().clone(),
            session: connection.session,
            consumer: connection.consumer,
            rejections: Box::new(connection.rejections),
            caller: Box::new(connection.caller),
            software: connection.client.software,
        }
    }
}

impl Connection {
    /// A connection that has arrived from another core.
    #[must_use]
    pub fn arrived(peer: IpAddr, account: &Account, travelling: Travelling) -> Connection {
        Connection {
            session: travelling.session,
            consumer: travelling.consumer,
            rejections: *travelling.rejections,
            caller: *travelling.caller,
            client: ClientFacts {
                software: travelling.software,
                ..ClientFacts::default()
            },
            ..Connection::new(peer, account)
        }
    }

    /// A connection that was just accepted.
    #[must_use]
    pub fn new(peer: IpAddr, account: &Account) -> Connection {
        Connection {
            peer,
            slots: VecDeque::new(),
            bill: Bill::new(account),
            first_sequence: 0,
            answer_bytes: 0,
            order: RequestOrder::default(),
            traffic: Traffic::default(),
            session: None,
            consumer: None,
            rejections: Rejections::default(),
            fetches: Vec::new(),
            subscription: None,
            weigh_fetch_at: 0,
            coordinator_requests: Vec::new(),
            moving_to: None,
            paused: false,
            unsent: false,
            closing: false,
            is_winding_down: false,
            caller: Caller::default(),
            client: ClientFacts::default(),
        }
    }

    /// The party that pays for what the connection's requests hold.
    #[inline]
    #[must_use]
    pub fn account(&self) -> &Account {
        self.bill.account()
    }

    pub fn set_account(&mut self, account: &Account) {
        self.bill.move_to(account);
    }

    /// The memory of its slots.
    #[must_use]
    pub fn footprint(&self) -> Footprint {
        self.bill.held()
    }

    /// Reserves the next place in the order of answers for a request that holds `bytes` while it waits.
    #[inline]
    pub fn open_slot(&mut self, changes: Option<State>, bytes: usize) -> u64 {
        if let Some(state) = changes {
            self.order.began(state);
        }
        let is_billed = bytes > REQUEST_BYTES || self.slots.len() >= UNBILLED_REQUESTS;
        let held_bytes = if is_billed { REQUEST_BYTES + bytes } else { 0 };
        if is_billed {
            self.bill.add(Footprint::own(held_bytes));
        }
        self.slots.push_back(Slot::Waiting {
            expected_bytes: 0,
            held_bytes,
            changes,
        });
        self.first_sequence + self.slots.len() as u64 - 1
    }

    /// Requests that are not answered.
    #[must_use]
    pub fn requests_in_flight(&self) -> usize {
        self.slots.len()
    }

    /// Bytes its answers under way count for.
    #[must_use]
    pub fn answer_bytes(&self) -> usize {
        self.answer_bytes
    }

    /// Whether no further request may be taken on, `requests_max` being allowed.
    #[must_use]
    pub fn is_full(&self, requests_max: usize) -> bool {
        let requests_max = if self.is_winding_down {
            1
        } else {
            requests_max
        };
        self.slots.len() >= requests_max || self.answer_bytes > CONNECTION_ANSWER_BYTES_MAX
    }

    /// Counts bytes that the answer to a pending request may have, until it is filled in. One
    /// answer alone never fills the connection: what comes behind it must be seen.
    pub fn expect_bytes(&mut self, sequence: u64, bytes: usize) {
        let bytes = bytes.min(CONNECTION_ANSWER_BYTES_MAX);
        if let Some(Slot::Waiting { expected_bytes, .. }) = self.slot(sequence) {
            let before = std::mem::replace(expected_bytes, bytes);
            self.answer_bytes = self.answer_bytes - before + bytes;
        }
    }

    /// A pending request holds so much more memory.
    pub fn hold_bytes(&mut self, sequence: u64, bytes: usize) {
        if let Some(Slot::Waiting { held_bytes, .. }) = self.slot(sequence) {
            *held_bytes += bytes;
            self.bill.add(Footprint::own(bytes));
        }
    }

    fn slot(&mut self, sequence: u64) -> Option<&mut Slot> {
        let at = sequence.checked_sub(self.first_sequence)?;
        self.slots.get_mut(at as usize)
    }

    /// For how long the connection has been seen without a request or an unsent response. It compares with
    /// the last call, so that requests need not read the clock.
    pub fn observe_idle_ns(&mut self, now_ns: u64) -> u64 {
        let is_idle = self.is_idle()
            && !self.unsent
            && self.client.deferred_ns.is_none()
            && !self.caller.is_deferred;
        let (since, requests) = (&mut self.client.idle_since, self.first_sequence);
        since.take_if(|since| !is_idle || since.0 != requests);
        match is_idle {
            true => now_ns.saturating_sub(since.get_or_insert((requests, now_ns)).1),
            false => 0,
        }
    }

    /// Whether every request has been answered.
    #[must_use]
    pub fn is_idle(&self) -> bool {
        self.slots.is_empty()
    }

    /// Whether closing now would lose no response. A client that pipelines may never be idle, so after
    /// `is_urgent` its next request waits for all earlier ones.
    pub fn quiesce(&mut self, is_urgent: bool) -> bool {
        self.is_winding_down |= is_urgent;
        self.is_idle() && self.moving_to.is_none()
    }

    /// The request turns out to change nothing: what comes behind it need not wait for its answer.
    pub fn change_nothing(&mut self, sequence: u64) {
        if let Some(Slot::Waiting { changes, .. }) = self.slot(sequence)
            && let Some(state) = changes.take()
        {
            let may_begin = self.order.ended(state);
            assert!(!may_begin, "nothing has come behind it yet");
        }
    }

    /// Later requests that read `state` wait for the response to this one.
    pub fn hold_back(&mut self, sequence: u64, state: State) {
        if let Some(Slot::Waiting {
            changes: changes @ None,
            ..
        }) = self.slot(sequence)
        {
            *changes = Some(state);
            self.order.began(state);
        }
    }

    /// Whether the request has no answer yet.
    pub fn is_waiting(&mut self, sequence: u64) -> bool {
        matches!(self.slot(sequence), Some(Slot::Waiting { .. }))
    }

    /// Takes the answer to a request. One for a request that has an answer is ignored.
    #[inline]
    pub fn fill(&mut self, sequence: u64, answer: Answer) -> Filled {
        let Some(&mut Slot::Waiting {
            expected_bytes,
            held_bytes,
            changes,
        }) = self.slot(sequence)
        else {
            return Filled::default();
        };
        self.answer_bytes -= expected_bytes;
        if held_bytes > 0 {
            self.bill.remove(Footprint::own(held_bytes));
        }
        let resumes = changes.is_some_and(|state| self.order.ended(state));

        let leaving = if sequence == self.first_sequence {
            self.slots.pop_front();
            self.first_sequence += 1;
            Some(answer)
        } else {
            self.answer_bytes += answer.bytes();
            self.bill.add(answer.footprint());
            self.slots[(sequence - self.first_sequence) as usize] = Slot::Ready(answer);
            None
        };
        Filled { leaving, resumes }
    }

    /// Whether the answer to this request leaves as soon as it is there.
    #[must_use]
    pub fn is_next(&self, sequence: u64) -> bool {
        sequence <= self.first_sequence
    }

    /// The files that answers name which wait for others.
    pub fn waiting_files(&self) -> impl Iterator<Item = FileId> {
        let ready = self.slots.iter().filter_map(|slot| match slot {
            Slot::Ready(answer) => Some(answer),
            Slot::Waiting { .. } => None,
        });
        ready.flat_map(Answer::files)
    }

    /// The next answer that may leave.
    pub fn pop_ready(&mut self) -> Option<Answer> {
        if !matches!(self.slots.front(), Some(Slot::Ready(..))) {
            return None;
        }
        match self.slots.pop_front() {
            Some(Slot::Ready(answer)) => {
                self.first_sequence += 1;
                self.answer_bytes -= answer.bytes();
                self.bill.remove(answer.footprint());
                Some(answer)
            }
            _ => None,
        }
    }

    /// Counts bytes of a request or answer that belong to a core's partitions.
    pub fn count_traffic(&mut self, core: CoreId, cores: usize, bytes: u64) {
        if self.traffic.bytes_by_core.len() < cores {
            self.traffic.bytes_by_core.resize(cores, 0);
        }
        self.traffic.bytes_by_core[core.0 as usize] += bytes;
        self.traffic.requests += 1;
    }

    /// The core to move to: where more than three quarters of the recent traffic belongs, if that
    /// is elsewhere. Looks once per window of requests and forgets the window.
    pub fn steer(&mut self, here: CoreId) -> Option<CoreId> {
        if self.traffic.requests < STEER_REQUESTS_MIN {
            return None;
        }
        let total: u64 = self.traffic.bytes_by_core.iter().sum();
        let best = self
            .traffic
            .bytes_by_core
            .iter()
            .enumerate()
            .max_by_key(|(_, bytes)| **bytes);
        let target = best
            .filter(|(core, bytes)| *core != here.0 as usize && **bytes * 4 > total * 3)
            .map(|(core, _)| CoreId(core as u16));
        self.traffic.requests = 0;
        self.traffic
            .bytes_by_core
            .iter_mut()
            .for_each(|bytes| *bytes = 0);
        target
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use highwater_base::account::{Accounts, Party, Resource};

    use super::*;

    fn connection() -> Connection {
        Connection::new(
            Ipv4Addr::LOCALHOST.into(),
            &Accounts::of_one_core().of(Party::Peers),
        )
    }

    fn piece(text: &str) -> Answer {
        Answer::One(SendPiece::Bytes(text.as_bytes().to_vec()))
    }

    fn popped(connection: &mut Connection) -> Option<Vec<u8>> {
        match connection.pop_ready()? {
            Answer::One(SendPiece::Bytes(bytes)) => Some(bytes),
            other => panic!("unexpected {other:?}"),
        }
    }

    #[test]
    fn a_connection_that_must_close_finishes_its_requests_and_takes_no_more() {
        let mut connection = connection();
        let request = connection.open_slot(None, 0);
        assert!(!connection.quiesce(false) && !connection.is_full(8));
        assert!(!connection.quiesce(true) && connection.is_full(8));
        assert!(connection.fill(request, piece("a")).leaving.is_some());
        assert!(connection.quiesce(true));
    }

    #[test]
    fn answers_leave_in_request_order() {
        let mut connection = connection();
        let (first, second) = (connection.open_slot(None, 0), connection.open_slot(None, 0));
        connection.fill(second, piece("second"));
        assert!(popped(&mut connection).is_none());
        let leaving = connection.fill(first, piece("first")).leaving.unwrap();
        assert_eq!(leaving.pieces()[0].bytes(), Some(&b"first"[..]));
        assert_eq!(popped(&mut connection), Some(b"second".to_vec()));
        assert!(connection.is_idle());
        assert_eq!(connection.open_slot(None, 0), 2);
    }

    #[test]
    fn expected_and_waiting_answers_fill_a_connection() {
        let mut connection = connection();
        let (first, second) = (connection.open_slot(None, 0), connection.open_slot(None, 0));
        connection.expect_bytes(first, CONNECTION_ANSWER_BYTES_MAX);
        assert!(!connection.is_full(3));
        connection.expect_bytes(second, 6);
        assert!(connection.is_full(3));
        connection.fill(second, piece("second"));
        assert!(connection.is_full(3), "it waits for the first");
        connection.fill(first, piece("first"));
        assert!(!connection.is_full(3));
        assert!(popped(&mut connection).is_some() && connection.is_idle());
        assert_eq!(connection.answer_bytes, 0);
    }

    #[test]
    fn a_parked_request_and_the_answers_behind_it_are_charged_until_the_connection_ends() {
        let mut connection = connection();
        let account = connection.account().clone();
        connection.open_slot(None, 1 << 20);
        let second = connection.open_slot(None, 0);

        connection.fill(second, piece(&"x".repeat(2 << 20)));
        assert_eq!(account.held(Resource::ResponseBytes), 3 << 20);
        drop(connection);
        assert_eq!(account.held(Resource::ResponseBytes), 0);
    }

    #[test]
    fn a_connection_goes_where_its_bytes_are() {
        let mut connection = connection();
        for _ in 0..STEER_REQUESTS_MIN {
            connection.count_traffic(CoreId(1), 2, 1000);
            assert!(connection.traffic.requests <= STEER_REQUESTS_MIN);
        }
        assert_eq!(connection.steer(CoreId(0)), Some(CoreId(1)));
        for at in 0..STEER_REQUESTS_MIN {
            connection.count_traffic(CoreId((at % 2) as u16), 2, 1000);
        }
        assert_eq!(connection.steer(CoreId(0)), None, "an even split stays");
    }
}
