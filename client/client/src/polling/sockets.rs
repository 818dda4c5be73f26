//! Non-blocking sockets on one edge-triggered epoll descriptor.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::future::{Future, poll_fn};
use std::io::{self, Write};
use std::mem::MaybeUninit;
use std::net::{SocketAddr, TcpStream};
use std::os::fd::{AsRawFd, OwnedFd};
use std::rc::{Rc, Weak};
use std::task::{Poll, Waker};
use std::time::Duration;

use rustix::buffer::spare_capacity;
use rustix::event::Timespec;
use rustix::event::epoll::{self, CreateFlags, EventData, EventFlags};
use rustix::io::Errno;
use rustix::net::{AddressFamily, RecvFlags, SocketFlags, SocketType, recv};

use crate::driver::{Reader, Transfer, Writer, unless};

/// Further events stay in the kernel until the next wait.
const EVENTS_MAX: usize = 64;
/// A longer timeout would need a newer system call.
const WAIT_MAX: Duration = Duration::from_secs(3600);

pub(super) struct Sockets {
    epoll: OwnedFd,
    by_descriptor: RefCell<BTreeMap<u64, Weak<Socket>>>,
}

impl Sockets {
    pub fn new() -> io::Result<Sockets> {
        Ok(Sockets {
            epoll: epoll::create(CreateFlags::CLOEXEC)?,
            by_descriptor: RefCell::default(),
        })
    }

    /// Wakes the tasks whose sockets have become ready, and waits up to `limit` for the first.
    pub fn wait(&self, limit: Duration) {
        let timeout = Timespec::try_from(limit.min(WAIT_MAX)).unwrap_or_default();
        let mut buffer = [MaybeUninit::uninit(); EVENTS_MAX];
        // Only a signal makes this fail, and the caller may want to react to that.
        let Ok((events, _)) = epoll::wait(&self.epoll, &mut buffer, Some(&timeout)) else {
            return;
        };

        let sockets = self.by_descriptor.borrow();
        for event in events {
            if let Some(socket) = sockets.get(&event.data.u64()).and_then(Weak::upgrade) {
                socket.notice(event.flags);
            }
        }
    }

    pub async fn connect(self: Rc<Self>, address: SocketAddr) -> io::Result<Stream> {
        let family = match address {
            SocketAddr::V4(_) => AddressFamily::INET,
            SocketAddr::V6(_) => AddressFamily::INET6,
        };
        let flags = SocketFlags::NONBLOCK | SocketFlags::CLOEXEC;
        let stream = TcpStream::from(rustix::net::socket_with(
            family,
            SocketType::STREAM,
            flags,
            None,
        )?);
        stream.set_nodelay(true)?;
        match rustix::net::connect(&stream, &address) {
            Ok(()) | Err(Errno::INPROGRESS) => {}
            Err(error) => return Err(error.into()),
        }

        let key = stream.as_raw_fd() as u64;
        let interest = EventFlags::IN | EventFlags::OUT | EventFlags::RDHUP | EventFlags::ET;
        epoll::add(&self.epoll, &stream, EventData::new_u64(key), interest)?;
        let socket = Rc::new(Socket {
            stream,
            readable: Readiness::default(),
            writable: Readiness::default(),
            has_ended: Cell::new(false),
            sockets: Rc::clone(&self),
        });
        self.by_descriptor
            .borrow_mut()
            .insert(key, Rc::downgrade(&socket));

        socket.writable.wait().await;
        match socket.stream.take_error()? {
            Some(error) => Err(error),
            None => Ok(Stream(socket)),
        }
    }
}

/// Whether one direction of a socket is worth a try.
#[derive(Default)]
struct Readiness {
    is_ready: Cell<bool>,
    waiting: Cell<Option<Waker>>,
}

impl Readiness {
    fn set(&self) {
        self.is_ready.set(true);
        if let Some(waker) = self.waiting.take() {
            waker.wake();
        }
    }

    fn wait(&self) -> impl Future<Output = ()> {
        poll_fn(|context| {
            if self.is_ready.get() {
                return Poll::Ready(());
            }
            self.waiting.set(Some(context.waker().clone()));
            Poll::Pending
        })
    }
}

struct Socket {
    stream: TcpStream,
    readable: Readiness,
    writable: Readiness,
    /// The peer has closed it, or it has failed. No further event follows.
    has_ended: Cell<bool>,
    sockets: Rc<Sockets>,
}

impl Drop for Socket {
    fn drop(&mut self) {
        let key = self.stream.as_raw_fd() as u64;
        self.sockets.by_descriptor.borrow_mut().remove(&key);
        // A forked child may hold the socket open, and its events would pass for those of a later one.
        let _ = epoll::delete(&self.sockets.epoll, &self.stream);
    }
}

impl Socket {
    fn notice(&self, flags: EventFlags) {
        let has_ended = flags.intersects(EventFlags::RDHUP | EventFlags::HUP | EventFlags::ERR);
        if has_ended {
            self.has_ended.set(true);
        }
        if has_ended || flags.contains(EventFlags::IN) {
            self.readable.set();
        }
        if has_ended || flags.contains(EventFlags::OUT) {
            self.writable.set();
        }
    }

    async fn read_some(&self, buffer: &mut Vec<u8>) -> io::Result<usize> {
        loop {
            self.readable.wait().await;
            match recv(&self.stream, spare_capacity(buffer), RecvFlags::empty()) {
                Ok((count, _)) => {
                    // A short read has emptied the socket, which saves the read that would say so.
                    let may_have_more = buffer.len() == buffer.capacity() || self.has_ended.get();
                    self.readable.is_ready.set(may_have_more);
                    return Ok(count);
                }
                Err(Errno::WOULDBLOCK) => self.readable.is_ready.set(false),
                Err(error) => return Err(error.into()),
            }
        }
    }

    async fn write_whole(&self, mut bytes: &[u8]) -> io::Result<()> {
        while !bytes.is_empty() {
            self.writable.wait().await;
            match (&self.stream).write(bytes) {
                Ok(count) => bytes = &bytes[count..],
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    self.writable.is_ready.set(false);
                }
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }
}

/// Either direction of a connected socket.
#[derive(Clone)]
pub(super) struct Stream(Rc<Socket>);

impl Reader for Stream {
    async fn read(
        &mut self,
        mut buffer: Vec<u8>,
        ended: impl Future<Output = ()>,
    ) -> Transfer<usize, Vec<u8>> {
        let result = unless(ended, self.0.read_some(&mut buffer)).await?;
        Some((result, buffer))
    }
}

impl Writer for Stream {
    async fn write_all(
        &mut self,
        buffer: Vec<u8>,
        ended: impl Future<Output = ()>,
    ) -> Transfer<(), Vec<u8>> {
        let result = unless(ended, self.0.write_whole(&buffer)).await?;
        Some((result, buffer))
    }
}
