//! The connections of a core: finds them, and sends their answers in the order of their requests.

use std::sync::Arc;

use highwater_base::Now;
use highwater_base::account::{Account, Accounts, Charge, Party, Resource};
use highwater_meta::config::NodeConfig;
use highwater_meta::image::LookupMap;
use highwater_port::{CHARGED_BYTES_MIN, CloseKind, CloseReason, ConnectionId, Outbox, SendPiece};

use crate::base::connection::{Answer, Connection};
use crate::base::message::Message;
use crate::base::response_sizes::ResponseSizes;

/// A usual turn has fewer large responses, so charging them allocates nothing.
const LEAVING_MIN: usize = 64;

/// See the module.
#[derive(Debug)]
pub struct Connections {
    open: LookupMap<ConnectionId, Connection>,
    pub accounts: Arc<Accounts>,
    pub response_sizes: ResponseSizes,
    /// For the large responses of this turn. The host charges those that outlast it.
    leaving: Vec<Charge>,
    /// Memory of answers in several pieces, used again.
    spares: Vec<Vec<SendPiece>>,
    /// `connection_requests_max`: with so many requests under way a connection is not read.
    requests_max: usize,
    /// `connections_max_idle_ms`, if idle connections are closed, and when to look for them.
    idle: Option<(u64, u64)>,
}

impl Connections {
    /// None yet.
    #[must_use]
    pub fn new(config: &NodeConfig, accounts: Arc<Accounts>) -> Connections {
        let idle_ms = u64::try_from(config.connections_max_idle_ms).ok();
        Connections {
            open: LookupMap::default(),
            accounts,
            response_sizes: ResponseSizes::default(),
            leaving: Vec::with_capacity(LEAVING_MIN),
            spares: Vec::new(),
            requests_max: config.connection_requests_max,
            idle: idle_ms.filter(|ms| *ms > 0).map(|ms| (ms, 0)),
        }
    }

    /// When [`Connections::close_idle`] is due.
    #[must_use]
    pub fn deadline_ns(&self) -> Option<u64> {
        self.idle.map(|(_, at_ns)| at_ns)
    }

    /// Closes the connections that have been idle for too long, at most a fifth of that time late.
    pub fn close_idle(&mut self, now: Now, out: &mut Outbox<Message>) {
        let Some((idle_ms, at_ns)) = self.idle.as_mut().filter(|it| now.reached(it.1)) else {
            return;
        };
        *at_ns = now.plus_ms((*idle_ms / 10).clamp(10, 60_000));
        for (id, connection) in &mut self.open {
            if connection.observe_idle_ns(now.monotonic_ns) / 1_000_000 >= *idle_ms
                && !connection.closing
            {
                connection.closing = true;
                let reason = format!("no request for connections_max_idle_ms = {idle_ms}");
                out.close(*id, CloseReason::of(CloseKind::Idle, reason));
            }
        }
    }

    /// Adds a connection.
    pub fn insert(&mut self, id: ConnectionId, connection: Connection) {
        let former = self.open.insert(id, connection);
        assert!(former.is_none(), "no two connections have one id");
    }

    /// Takes one out that has ended or moves to another core.
    pub fn remove(&mut self, id: ConnectionId, out: &mut Outbox<Message>) -> Option<Connection> {
        let connection = self.open.remove(&id)?;
        for file in connection.waiting_files() {
            out.release(file);
        }
        Some(connection)
    }

    /// One of them; `None` when its client is gone.
    #[must_use]
    pub fn get(&self, id: ConnectionId) -> Option<&Connection> {
        self.open.get(&id)
    }

    /// The same, to change it.
    pub fn get_mut(&mut self, id: ConnectionId) -> Option<&mut Connection> {
        self.open.get_mut(&id)
    }

    /// [`Connections::get_mut`], for a caller that needs the accounts meanwhile.
    pub fn with_accounts(&mut self, id: ConnectionId) -> (Option<&mut Connection>, &Accounts) {
        (self.open.get_mut(&id), &self.accounts)
    }

    /// The account of a connection's party; `None` when its client is gone.
    #[must_use]
    pub fn account(&self, id: ConnectionId) -> Option<&Account> {
        self.get(id).map(Connection::account)
    }

    /// A connection has logged in as a principal.
    pub fn set_principal(&mut self, id: ConnectionId, name: &Arc<str>) {
        if let Some(connection) = self.open.get_mut(&id) {
            connection.set_account(&self.accounts.of(Party::Principal(Arc::clone(name))));
        }
    }

    #[inline]
    pub fn end_turn(&mut self) {
        self.leaving.clear();
    }

    /// How many there are.
    #[must_use]
    pub fn len(&self) -> usize {
        self.open.len()
    }

    /// All of them, in no order.
    pub fn iter(&self) -> impl Iterator<Item = (ConnectionId, &Connection)> {
        self.open.iter().map(|(id, connection)| (*id, connection))
    }

    /// An empty list for an answer in several pieces.
    pub fn take_pieces(&mut self) -> Vec<SendPiece> {
        self.spares.pop().unwrap_or_default()
    }

    /// Stops reading a connection that has too many requests under way. True when it has.
    #[inline]
    pub fn pause_if_full(&mut self, id: ConnectionId) -> bool {
        let requests_max = self.requests_max;
        match self.open.get_mut(&id) {
            Some(connection) if connection.is_full(requests_max) => {
                connection.paused = true;
                true
            }
            _ => false,
        }
    }

    /// Puts an answer into its request's slot and sends whatever may leave now.
    pub fn complete(
        &mut self,
        id: ConnectionId,
        sequence: u64,
        answer: Answer,
        out: &mut Outbox<Message>,
    ) {
        // The client may be gone.
        let Some(connection) = self.open.get_mut(&id) else {
            return;
        };
        if !connection.is_next(sequence) {
            // Retention may remove them while it waits for the answers in front of it.
            for file in answer.files() {
                out.hold(file);
            }
        }
        let filled = connection.fill(sequence, answer);
        if filled.resumes {
            out.resume(id);
        }
        // Behind the one that has just come are some that waited for it.
        let mut has_waited = false;
        let mut next = filled.leaving;
        while let Some(answer) = next {
            if let Some(SendPiece::Bytes(bytes)) = answer.pieces().last()
                && bytes.len() >= CHARGED_BYTES_MIN
            {
                self.leaving.push(
                    connection
                        .account()
                        .charge(Resource::ResponseBytes, bytes.capacity()),
                );
            }
            match answer {
                Answer::Silence => {}
                Answer::One(piece) => {
                    connection.unsent = true;
                    out.send(id, piece);
                }
                Answer::Many(mut pieces) => {
                    connection.unsent = true;
                    for piece in pieces.drain(..) {
                        let held = piece.file().filter(|_| has_waited);
                        out.send(id, piece);
                        if let Some(file) = held {
                            out.release(file);
                        }
                    }
                    self.spares.push(pieces);
                }
            }
            has_waited = true;
            next = connection.pop_ready();
        }
        let may_read = !connection.is_full(self.requests_max) && connection.moving_to.is_none();
        if connection.paused && may_read {
            connection.paused = false;
            out.resume(id);
        }
    }
}
