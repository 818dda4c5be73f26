//! What travels between cores, and a core's doorbell: an eventfd that is written only when the core
//! waits. `rings` carries the messages.
//!
//! Waking: the receiver raises `waiting`, looks at its rings once more, and then waits on its
//! eventfd. The sender pushes, then looks at `waiting`. Both with sequentially consistent fences in
//! between, so that either the receiver sees the message or the sender sees the flag.

use std::io;
use std::os::fd::{AsRawFd, FromRawFd, IntoRawFd, OwnedFd, RawFd};
use std::sync::atomic::{AtomicBool, AtomicU8, Ordering, fence};
use std::time::Duration;

use highwater_base::account::Party;
use highwater_base::disk::DiskCompletion;
use highwater_port::{ConnectionId, ConnectionInfo};
use highwater_tls::Session;
use socket2::{SockRef, TcpKeepalive};

use crate::class::Full;
use crate::connection::Connection;
use crate::pending_logins::PendingLogin;
use crate::places::Place;
use crate::splice::HeldPages;

/// Ends the connection of a host that is gone after five minutes. The first probe comes before common load
/// balancers forget an idle connection.
const KEEPALIVE: TcpKeepalive = TcpKeepalive::new()
    .with_time(Duration::from_mins(2))
    .with_interval(Duration::from_secs(30))
    .with_retries(6);

/// A connected socket on its way to the core that serves it.
#[derive(Debug)]
pub(crate) struct Socket {
    pub fd: OwnedFd,
    pub tls: Option<Box<Session>>,
    pub pending_login: Option<PendingLogin>,
    pub place: Option<Place>,
    pub held_pages: HeldPages,
    pub party: Party,
    pub info: ConnectionInfo,
    pub frame_bytes_max: usize,
}

impl Socket {
    /// One that was just connected.
    pub fn new(fd: OwnedFd, info: ConnectionInfo, frame_bytes_max: usize) -> Socket {
        let options = SockRef::from(&fd);
        // An error means that the connection has ended already, which its reader finds out.
        // Small answers must not wait for the other end's acknowledgement.
        let _ = options.set_tcp_nodelay(true);
        // A machine that is gone never closes its connections.
        let _ = options.set_tcp_keepalive(&KEEPALIVE);
        Socket {
            fd,
            tls: None,
            pending_login: None,
            place: None,
            held_pages: HeldPages::default(),
            party: info.party(),
            info,
            frame_bytes_max,
        }
    }

    /// A second descriptor of a connection's open socket. It takes the TLS session along.
    pub fn duplicate<M>(connection: &Connection<M>) -> io::Result<Socket> {
        // SAFETY: the connection's descriptor is open.
        let copy = unsafe { libc::fcntl(connection.fd, libc::F_DUPFD_CLOEXEC, 0) };
        if copy < 0 {
            return Err(io::Error::last_os_error());
        }
        Ok(Socket {
            // SAFETY: just made, owned by nobody else.
            fd: unsafe { OwnedFd::from_raw_fd(copy) },
            tls: connection.tls.take(),
            pending_login: connection.pending_login.take(),
            place: connection.place.take(),
            held_pages: connection.held_pages.take(),
            party: connection.account().party().clone(),
            info: connection.info,
            frame_bytes_max: connection.frame_bytes_max,
        })
    }

    pub fn into_raw_fd(self) -> RawFd {
        self.fd.into_raw_fd()
    }
}

/// What travels between cores.
pub(crate) enum Envelope<M> {
    /// From one service to another.
    Message(M),
    /// A connection just accepted.
    Accepted(Box<Socket>),
    Arrival(Box<Arrival<M>>),
    /// A connection has lost its place at this limit.
    Displaced(ConnectionId, Box<Full>),
}

/// A connection that another core has handed over, with the service's state of it.
pub(crate) struct Arrival<M> {
    pub socket: Socket,
    pub unread: Vec<u8>,
    pub message: M,
}

/// A core's doorbell.
#[derive(Debug)]
pub(crate) struct Doorbell {
    eventfd: OwnedFd,
    waiting: AtomicBool,
    /// Bits of `CONTROL_*` set by other threads.
    control: AtomicU8,
    /// Disk operations ended by the helper thread.
    completions: std::sync::Mutex<Vec<DiskCompletion>>,
}

pub(crate) const CONTROL_SHUTDOWN: u8 = 1;
pub(crate) const CONTROL_COUNTERS: u8 = 2;
/// There is mail from a thread that is no core.
pub(crate) const CONTROL_OUTSIDE: u8 = 4;
/// A result of `offload` has arrived.
pub(crate) const CONTROL_OFFLOADED: u8 = 8;
/// The disk helper has completed operations.
pub(crate) const CONTROL_COMPLETED: u8 = 16;
/// A ring that this core found full has room again.
pub(crate) const CONTROL_ROOM: u8 = 32;

impl Doorbell {
    pub fn new() -> io::Result<Doorbell> {
        // SAFETY: no memory is involved.
        let fd = unsafe { libc::eventfd(0, libc::EFD_CLOEXEC) };
        if fd < 0 {
            return Err(io::Error::last_os_error());
        }
        Ok(Doorbell {
            // SAFETY: just made, owned by nobody else.
            eventfd: unsafe { OwnedFd::from_raw_fd(fd) },
            waiting: AtomicBool::new(false),
            control: AtomicU8::new(0),
            completions: std::sync::Mutex::new(Vec::new()),
        })
    }

    pub fn fd(&self) -> RawFd {
        self.eventfd.as_raw_fd()
    }

    /// A descriptor to read the eventfd through.
    pub fn reader(&self) -> io::Result<OwnedFd> {
        self.eventfd.try_clone()
    }

    /// Wakes the core if it waits.
    pub fn ring(&self) {
        fence(Ordering::SeqCst);
        if self.waiting.swap(false, Ordering::SeqCst) {
            self.count_one();
        }
    }

    /// Adds one to the eventfd, whoever waits.
    pub fn count_one(&self) {
        let one = 1u64;
        // SAFETY: writes the eight bytes of `one`.
        unsafe { libc::write(self.eventfd.as_raw_fd(), (&raw const one).cast(), 8) };
    }

    /// Whether there is anything beside mail.
    pub fn has_work(&self) -> bool {
        self.control.load(Ordering::SeqCst) != 0
    }

    /// The core is about to wait, unless it finds something now.
    pub fn prepare_to_wait(&self) {
        self.waiting.store(true, Ordering::SeqCst);
        fence(Ordering::SeqCst);
    }

    /// The core does not wait after all.
    pub fn awake(&self) {
        self.waiting.store(false, Ordering::SeqCst);
    }

    pub fn set_control(&self, bits: u8) {
        self.control.fetch_or(bits, Ordering::SeqCst);
        self.ring();
    }

    pub fn take_control(&self) -> u8 {
        self.control.swap(0, Ordering::SeqCst)
    }

    pub fn push_completion(&self, completion: DiskCompletion) {
        let mut list = self
            .completions
            .lock()
            .unwrap_or_else(std::sync::PoisonError::into_inner);
        list.push(completion);
        drop(list);
        self.set_control(CONTROL_COMPLETED);
    }

    pub fn take_completions(&self, into: &mut Vec<DiskCompletion>) {
        let mut list = self
            .completions
            .lock()
            .unwrap_or_else(std::sync::PoisonError::into_inner);
        into.append(&mut list);
    }
}
