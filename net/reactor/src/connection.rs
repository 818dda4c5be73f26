//! One connection of a core: its descriptor, what is queued to leave, and the flags its reader and
//! writer share. The reader task owns the socket; the writer borrows the descriptor.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::io;
use std::os::fd::RawFd;
use std::rc::{Rc, Weak};

use highwater_base::CoreId;
use highwater_base::mutants::mutant;
use highwater_port::{CloseReason, ConnectionId, ConnectionInfo, SendPiece};
use highwater_tls::Session;
use monoio::net::TcpStream;

use crate::accounts::Account;
use crate::encrypted;
use crate::file_io::checked;
use crate::pending_logins::{self, PendingLogin};
use crate::places::Place;
use crate::receive_budget::Lease;
use crate::send_budget::Backlog;
use crate::signal::Signal;
use crate::splice::HeldPages;
use crate::stalls::{LargeFrame, Pace};

/// Shared state of a connection.
#[derive(Debug)]
pub(crate) struct Connection<M> {
    pub id: ConnectionId,
    pub info: ConnectionInfo,
    /// Largest frame that is received, without its length prefix.
    pub frame_bytes_max: usize,
    /// Lower than that for the greeting of a peer.
    pub next_frame_bytes_max: Cell<usize>,
    /// Bytes queued beyond which the socket is not read.
    pub send_bytes_max: usize,
    /// Open as long as the reader task runs.
    pub fd: RawFd,
    /// For the writer's view of the socket.
    pub registration: Weak<TcpStream>,
    /// Pieces to send, the first one from `sent` bytes on.
    pub queue: RefCell<VecDeque<SendPiece>>,
    pub queued_bytes: Cell<usize>,
    pub sent: Cell<usize>,
    pub held_pages: RefCell<HeldPages>,
    /// The core looks after its `held_pages`.
    pub is_page_holder: Cell<bool>,
    is_non_blocking: Cell<bool>,
    pub tls: RefCell<Option<Box<Session>>>,
    /// Bytes after `sent` whose ciphertext waits in the session.
    pub encrypted: Cell<usize>,
    pub pending_login: Cell<Option<PendingLogin>>,
    /// `None` if this node has connected.
    pub place: RefCell<Option<Place>>,
    pub account: RefCell<Rc<Account>>,
    pub lease: Lease,
    pub backlog: Backlog,
    pub send_pace: Pace,
    /// The writer task holds the front of the queue; nobody else sends.
    pub writer_busy: Cell<bool>,
    pub writer_started: Cell<bool>,
    /// The writer task begins with a send in the ring.
    pub sends_in_ring: Cell<bool>,
    pub writer: Signal,
    /// Wakes the reader when it is paused or waits for memory.
    pub reader: Rc<Signal>,
    pub paused: Cell<bool>,
    pub large_frame: LargeFrame,
    pub closing: RefCell<Option<CloseReason>>,
    pub moving: RefCell<Option<(CoreId, M)>>,
    /// The reader is gone; the descriptor may not be used any more.
    pub ended: Cell<bool>,
}

impl<M> Connection<M> {
    /// `send_bytes_max` holds for a connection that was accepted.
    pub fn new(
        id: ConnectionId,
        info: ConnectionInfo,
        (fd, registration): (RawFd, Weak<TcpStream>),
        frame_bytes_max: usize,
        send_bytes_max: usize,
        account: Rc<Account>,
    ) -> Connection<M> {
        Connection {
            id,
            info,
            frame_bytes_max,
            next_frame_bytes_max: Cell::new(frame_bytes_max),
            // Whoever connected sends requests and always reads the answers. If both ends stopped
            // reading while their own bytes wait, neither would go on.
            send_bytes_max: match info.listener {
                Some(_) => send_bytes_max,
                None => usize::MAX,
            },
            fd,
            registration,
            queue: RefCell::new(VecDeque::new()),
            queued_bytes: Cell::new(0),
            sent: Cell::new(0),
            held_pages: RefCell::default(),
            is_page_holder: Cell::new(false),
            is_non_blocking: Cell::new(false),
            tls: RefCell::new(None),
            encrypted: Cell::new(0),
            pending_login: Cell::new(None),
            place: RefCell::new(None),
            backlog: Backlog::new(&account),
            account: RefCell::new(account),
            lease: Lease::default(),
            send_pace: Pace::default(),
            writer_busy: Cell::new(false),
            writer_started: Cell::new(false),
            sends_in_ring: Cell::new(false),
            writer: Signal::default(),
            reader: Rc::default(),
            paused: Cell::new(false),
            large_frame: LargeFrame::default(),
            closing: RefCell::new(None),
            moving: RefCell::new(None),
            ended: Cell::new(false),
        }
    }

    /// Whether so much is queued that no more frames are taken.
    pub fn is_choked(&self) -> bool {
        let queued = self.queued_bytes.get();
        queued > self.send_bytes_max || queued > 0 && self.awaits_login()
    }

    /// sendfile and splice have no flag for that.
    pub fn make_non_blocking(&self) -> io::Result<()> {
        if !self.is_non_blocking.replace(true) {
            // SAFETY: no memory is involved.
            checked(unsafe { libc::fcntl(self.fd, libc::F_SETFL, libc::O_NONBLOCK) } as isize)?;
        }
        Ok(())
    }

    pub fn awaits_login(&self) -> bool {
        self.pending_login.get().is_some()
    }

    pub fn account(&self) -> Rc<Account> {
        Rc::clone(&self.account.borrow())
    }

    pub fn is_closing(&self) -> bool {
        self.closing.borrow().is_some()
    }

    /// Closes without sending what is queued.
    pub fn abort(&self, reason: CloseReason) {
        self.close(reason);
        self.shut_down();
    }

    /// The largest frame after the first one.
    pub fn frame_limit(&self) -> usize {
        match self.awaits_login() && !mutant("A12") {
            true => pending_logins::FRAME_BYTES_MAX - 4,
            false => self.frame_bytes_max,
        }
    }

    /// Ends both directions, so that the reader wakes up and cleans up.
    pub fn shut_down(&self) {
        if !self.ended.get() {
            if let Some(session) = self.tls.borrow_mut().as_mut() {
                session.close();
                let _ = encrypted::send_output(self.fd, session);
            }

            // SAFETY: the descriptor is open while the reader has not ended.
            unsafe { libc::shutdown(self.fd, libc::SHUT_RDWR) };
        }
        self.reader.set();
    }

    /// Records why the connection is to end; the first reason stays.
    pub fn close(&self, reason: CloseReason) {
        let mut closing = self.closing.borrow_mut();
        if closing.is_none() {
            *closing = Some(reason);
        }
    }
}
