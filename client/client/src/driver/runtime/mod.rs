//! What the driver needs of an asynchronous runtime, and nothing else.
//!
//! The driver's code is written once against [`Runtime`]; the type parameter picks the runtime when it
//! is compiled, so neither a box nor a branch is paid for the choice, and both may be in one program.
//! Everything is local to a thread: no task, future or stream has to be `Send`.
//!
//! Buffers are handed over and come back, because io_uring works on memory that the kernel has
//! borrowed. A runtime that waits for readiness instead returns them untouched. An operation whose
//! `ended` is done first is over when the call returns: the kernel has let go of buffer and socket.

#[cfg(feature = "monoio")]
mod on_monoio;
#[cfg(feature = "tokio")]
mod on_tokio;

#[cfg(feature = "monoio")]
pub use on_monoio::Monoio;
#[cfg(feature = "tokio")]
pub use on_tokio::Tokio;

use std::future::Future;
use std::hash::{BuildHasher, RandomState};
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use super::clock::Clock;

/// How an operation on a socket ended, with its buffer; `None` when it was taken back.
pub type Transfer<T, B> = Option<(io::Result<T>, B)>;

/// A runtime of this thread. Its functions are called from inside it.
pub trait Runtime: Copy + std::fmt::Debug + 'static {
    type Reader: Reader;
    type Writer: Writer;

    /// The addresses behind `HOST:PORT`.
    fn resolve(address: &str) -> impl Future<Output = io::Result<Vec<SocketAddr>>>;

    /// A stream without Nagle's delay, as its two directions.
    fn connect(
        address: SocketAddr,
    ) -> impl Future<Output = io::Result<(Self::Reader, Self::Writer)>>;

    /// The directions of a stream socket that is connected already.
    ///
    /// # Errors
    /// The runtime cannot take it over.
    fn adopt(_socket: std::net::TcpStream) -> io::Result<(Self::Reader, Self::Writer)> {
        Err(io::ErrorKind::Unsupported.into())
    }

    /// Runs a task on this thread until it is done.
    fn spawn(task: impl Future<Output = ()> + 'static);

    fn sleep(duration: Duration) -> impl Future<Output = ()>;

    /// [`Runtime::sleep`] with a resolution of microseconds, where the runtime has that.
    fn sleep_precisely(duration: Duration) -> impl Future<Output = ()> {
        Self::sleep(duration)
    }

    /// The clock that goes with [`Runtime::sleep`].
    #[must_use]
    fn clock() -> Clock {
        Clock::start()
    }

    /// Bits for ids that no other client may have. A simulation repeats them.
    #[must_use]
    fn unique_bits() -> u64 {
        RandomState::new().hash_one(())
    }

    /// `None` when `limit` passed first; the future is dropped then.
    fn timeout<F: Future>(limit: Duration, future: F) -> impl Future<Output = Option<F::Output>>;
}

/// A descriptor that becomes readable after `duration`.
#[cfg(any(feature = "monoio", feature = "tokio"))]
fn timer(duration: Duration) -> io::Result<std::os::fd::OwnedFd> {
    use rustix::time::{
        Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec, timerfd_create,
        timerfd_settime,
    };
    let timer = timerfd_create(
        TimerfdClockId::Monotonic,
        TimerfdFlags::CLOEXEC | TimerfdFlags::NONBLOCK,
    )?;
    // Zero would disarm it.
    let it_value = duration
        .max(Duration::from_nanos(1))
        .try_into()
        .map_err(io::Error::other)?;
    timerfd_settime(
        &timer,
        TimerfdTimerFlags::empty(),
        &Itimerspec {
            it_interval: Timespec::default(),
            it_value,
        },
    )?;
    Ok(timer)
}

/// Runs blocking work on a thread of its own. It polls, because not every runtime can be woken from there.
pub(crate) async fn on_thread<R: Runtime, T: Send + 'static>(
    name: &str,
    work: impl FnOnce() -> T + Send + 'static,
) -> io::Result<T> {
    let thread = std::thread::Builder::new().name(name.into()).spawn(work)?;
    while !thread.is_finished() {
        R::sleep(Duration::from_millis(1)).await;
    }
    Ok(thread
        .join()
        .unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
}

/// The receiving direction of a stream.
pub trait Reader: 'static {
    /// Appends what there is to `buffer`, within its spare capacity: at least a byte, or 0 at the end.
    fn read(
        &mut self,
        buffer: Vec<u8>,
        ended: impl Future<Output = ()>,
    ) -> impl Future<Output = Transfer<usize, Vec<u8>>>;
}

/// The sending direction of a stream.
pub trait Writer: 'static {
    /// Writes all of `buffer`.
    fn write_all(
        &mut self,
        buffer: Vec<u8>,
        ended: impl Future<Output = ()>,
    ) -> impl Future<Output = Transfer<(), Vec<u8>>>;
}
