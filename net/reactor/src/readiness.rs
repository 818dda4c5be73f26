//! Waiting for descriptors, with the same effect on scheduling under both drivers.
//!
//! An operation in a ring always suspends its task, so other tasks run and timers fire between two reads
//! of a busy socket. Under epoll an operation on a ready descriptor returns at once, and one such task
//! would keep the core for itself. So it waits for the runtime's next poll instead: [`suspending`].

use std::future::{Future, poll_fn};
use std::io;
use std::os::fd::{AsRawFd, OwnedFd};
use std::pin::pin;
use std::task::Poll;

use monoio::buf::IoBufMut;
use monoio::fs::File;
use monoio::net::{TcpStream, UnixStream};

use crate::driver::is_epoll;
use crate::mailbox::Doorbell;
use crate::signal::WaitList;

thread_local! {
    /// Tasks that wait for the next poll.
    static SUSPENDED: WaitList = WaitList::default();
}

/// Runs an operation, and suspends the task at least once. Needs [`wake_suspended`] on the same thread.
pub(crate) async fn suspending<T>(operation: impl Future<Output = T>) -> T {
    let (mut operation, mut was_suspended) = (pin!(operation), !is_epoll());
    let output = poll_fn(|context| {
        let polled = operation.as_mut().poll(context);
        was_suspended |= polled.is_pending();
        polled
    });
    let output = output.await;
    poll_fn(|context| {
        if std::mem::replace(&mut was_suspended, true) {
            return Poll::Ready(());
        }
        SUSPENDED.with(|list| list.push(context));
        Poll::Pending
    })
    .await;
    output
}

/// The task that wakes those that [`suspending`] has suspended. It rings its own bell once it waits for it,
/// so the runtime's next poll returns at once.
pub(crate) async fn wake_suspended(bell: Doorbell, reader: UnixStream) {
    let mut tasks = Vec::new();
    loop {
        poll_fn(|context| SUSPENDED.with(|list| list.poll(context))).await;
        let (mut has_rung, mut read) = (false, pin!(read_counter(&reader)));
        poll_fn(|context| {
            let polled = read.as_mut().poll(context);
            if !std::mem::replace(&mut has_rung, true) {
                bell.count_one();
            }
            polled
        })
        .await;
        SUSPENDED.with(|list| list.wake_all(&mut tasks));
    }
}

/// Registers an eventfd with epoll. Of monoio's types only sockets do that.
pub(crate) fn register(eventfd: OwnedFd) -> io::Result<UnixStream> {
    UnixStream::from_std(eventfd.into())
}

async fn read_counter(eventfd: &UnixStream) {
    if eventfd.readable(false).await.is_ok() {
        let mut counter = 0u64;
        // SAFETY: reads the eight bytes of `counter`. It does not block: nobody else reads this eventfd.
        unsafe { libc::read(eventfd.as_raw_fd(), (&raw mut counter).cast(), 8) };
    }
}

/// The waiting end of a [`Doorbell`].
pub(crate) enum BellReader {
    Ring { file: File, counter: Vec<u8> },
    Epoll(UnixStream),
}

impl BellReader {
    pub fn new(bell: &Doorbell) -> io::Result<BellReader> {
        let eventfd = bell.reader()?;
        match is_epoll() {
            true => register(eventfd).map(BellReader::Epoll),
            false => BellReader::in_ring(eventfd.into()),
        }
    }

    pub fn in_ring(eventfd: std::fs::File) -> io::Result<BellReader> {
        Ok(BellReader::Ring {
            file: File::from_std(eventfd)?,
            counter: vec![0; 8],
        })
    }

    /// Waits until the bell has rung since the last call.
    pub async fn wait(&mut self) {
        match self {
            BellReader::Ring { file, counter } => {
                (_, *counter) = file.read_at(std::mem::take(counter), 0).await;
            }
            BellReader::Epoll(eventfd) => suspending(read_counter(eventfd)).await,
        }
    }
}

/// Waits until a socket takes more bytes.
pub(crate) async fn writable(stream: &TcpStream) -> io::Result<()> {
    suspending(stream.writable(false)).await
}

/// Receives from a blocking socket under epoll, without exclusive access to it.
pub(crate) async fn receive(stream: &TcpStream, buffer: &mut impl IoBufMut) -> io::Result<usize> {
    loop {
        suspending(stream.readable(false)).await?;
        let (into, len) = (buffer.write_ptr().cast(), buffer.bytes_total());
        // SAFETY: `IoBufMut` promises that so many bytes may be written there.
        let received = unsafe { libc::recv(stream.as_raw_fd(), into, len, libc::MSG_DONTWAIT) };
        if let Ok(count) = usize::try_from(received) {
            return Ok(count);
        }
        let error = io::Error::last_os_error();
        if !matches!(
            error.kind(),
            io::ErrorKind::WouldBlock | io::ErrorKind::Interrupted
        ) {
            return Err(error);
        }
    }
}
