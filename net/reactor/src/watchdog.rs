//! A process of its own that watches core 0, and closes the connections of clients while that stands still.
//!
//! A process that is stopped, or whose core 0 hangs, keeps its connections: clients wait for their own
//! timeouts, half a minute and more, although other nodes serve them by then. Nothing in the process can
//! end that. The watchdog is its child: whoever starts it, signals it and waits for it has to do with the
//! same process as without one.
//!
//! ```text
//!   node     core 0 counts its turns in shared memory ....... stopped ....... accept fails: listens again
//!   watchdog             looks whether they grow ............ closes sockets ............. looks again
//! ```
//!
//! It reaches the sockets by `pidfd_getfd`, and closes what the node accepts on, too: a client that the
//! kernel let in would wait as long. It has none of the node's descriptors otherwise, and takes nothing but
//! sockets: a duplicate of the data directory's lock would outlive the node by a moment.

use std::io::{self, Read, Write};
use std::net::{Shutdown, SocketAddr};
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd, RawFd};
use std::os::unix::net::UnixStream;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicI32, AtomicU64, Ordering};
use std::time::{Duration, Instant};
use std::{env, fs, mem, process, ptr, thread};

use socket2::Socket;

use crate::process::{process_use, stat_fields};

/// More than a member of a cluster can have.
const LISTENERS_MAX: usize = 16;
/// How often it looks.
const INTERVAL: Duration = Duration::from_millis(100);
/// What `ps` shows, with the node's process id. Without the binary's name, so that who stops or kills the
/// node by name does not stop the watchdog.
const NAME: &str = "hw-watchdog";
/// Fields of `/proc/self/stat` behind the process's name: where its arguments are in memory.
const STAT_ARGUMENTS_START: usize = 45;
const STAT_ARGUMENTS_END: usize = 46;

/// What the node and its watchdog share. All is zero at first.
#[derive(Debug)]
struct Shared {
    /// Of core 0.
    turns: AtomicU64,
    /// The descriptors on which core 0 accepts clients, by the index of the listener; 0 for none.
    listeners: [AtomicI32; LISTENERS_MAX],
    /// The process id of the watchdog.
    watchdog: AtomicI32,
}

/// The node's signs of life.
#[derive(Clone, Copy, Debug)]
pub struct Pulse(&'static Shared);

impl Pulse {
    fn new() -> io::Result<Pulse> {
        // SAFETY: a new mapping of its own, which is never unmapped, aligned to a page and all zeros, which
        // are valid atomics.
        unsafe {
            let (access, kind) = (
                libc::PROT_READ | libc::PROT_WRITE,
                libc::MAP_SHARED | libc::MAP_ANONYMOUS,
            );
            let page = libc::mmap(ptr::null_mut(), size_of::<Shared>(), access, kind, -1, 0);
            if page == libc::MAP_FAILED {
                return Err(io::Error::last_os_error());
            }
            Ok(Pulse(&*page.cast::<Shared>()))
        }
    }

    /// Ends the watchdog, which would outlive an `exec`.
    pub fn end_watchdog(self) {
        let watchdog = self.0.watchdog.swap(0, Ordering::Relaxed);
        if watchdog > 0 {
            // SAFETY: no memory is involved. The id is that of a child for which nobody has waited.
            unsafe {
                libc::kill(watchdog, libc::SIGKILL);
                libc::waitpid(watchdog, ptr::null_mut(), 0);
            }
        }
    }

    /// Core 0 has ended a turn.
    pub(crate) fn beat(self) {
        let turns = self.0.turns.load(Ordering::Relaxed);
        // Only core 0 writes it.
        self.0.turns.store(turns + 1, Ordering::Relaxed);
    }

    /// Clients are accepted on this socket from now on.
    pub(crate) fn accepts_on(self, index: usize, listener: &Socket) {
        self.0.listeners[index].store(listener.as_raw_fd(), Ordering::Relaxed);
    }

    /// Core 0 is about to end: that it takes no more turns means nothing.
    pub(crate) fn ends(self) {
        self.0
            .listeners
            .iter()
            .for_each(|it| it.store(0, Ordering::Relaxed));
    }

    fn listeners(self) -> impl Iterator<Item = RawFd> {
        self.0
            .listeners
            .iter()
            .map(|it| it.load(Ordering::Relaxed))
            .filter(|fd| *fd != 0)
    }
}

/// The watchdog's view of its node.
#[derive(Debug)]
pub struct Watchdog {
    node: u32,
    /// The same as a descriptor.
    process: OwnedFd,
    pulse: Pulse,
    turns_seen: u64,
    /// When it last saw more of them.
    moved_at: Instant,
}

/// Starts the watchdog of this process, which runs `watch` and ends when this process does.
///
/// # Errors
/// This process has started threads, or the kernel does not let the watchdog at its sockets.
pub fn start_watchdog(watch: impl FnOnce(Watchdog)) -> io::Result<Pulse> {
    if process_use().threads > 1 {
        return Err(io::Error::other("other threads run already"));
    }
    let pulse = Pulse::new()?;
    let (ours, theirs) = UnixStream::pair()?;
    let node = process::id();
    // SAFETY: there is no other thread, so the child finds no lock taken and may do what this process may.
    match unsafe { libc::fork() } {
        -1 => Err(io::Error::last_os_error()),
        0 => {
            // A panic must not carry the child into what the node does next.
            let _ = catch_unwind(AssertUnwindSafe(|| {
                let one_of_the_node = ours.as_raw_fd();
                drop(ours);
                if let Ok(watchdog) = begin(node, pulse, theirs, one_of_the_node) {
                    watch(watchdog);
                }
            }));
            // SAFETY: ends the process, without what the node has to do at its end.
            unsafe { libc::_exit(0) }
        }
        child => {
            drop(theirs);
            pulse.0.watchdog.store(child, Ordering::Relaxed);
            let let_in = let_in(child, ours);
            if let_in.is_err() {
                // SAFETY: it ends, or has ended; what it ended with is not wanted.
                unsafe { libc::waitpid(child, ptr::null_mut(), 0) };
            }
            let_in.map(|()| pulse)
        }
    }
}

/// The node's side of the start.
fn let_in(watchdog: libc::pid_t, mut way: UnixStream) -> io::Result<()> {
    // Where Yama keeps processes from each other it lets a child at its parent only like this; elsewhere
    // the kernel does not know the call.
    // SAFETY: no memory is involved.
    unsafe { libc::prctl(libc::PR_SET_PTRACER, watchdog as libc::c_ulong, 0, 0, 0) };
    way.write_all(&[0])?;
    let mut answer = [0; size_of::<i32>()];
    way.read_exact(&mut answer)
        .map_err(|_| io::Error::other("the watchdog ended when it tried"))?;
    match i32::from_ne_bytes(answer) {
        0 => Ok(()),
        code => Err(io::Error::from_raw_os_error(code)),
    }
}

/// The watchdog's side of it: lets go of what it has of the node, and tries whether it can do its work.
fn begin(
    node: u32,
    pulse: Pulse,
    mut way: UnixStream,
    one_of_the_node: RawFd,
) -> io::Result<Watchdog> {
    detach(way.as_raw_fd() as libc::c_uint);
    rename(&format!("{NAME} {node}"));
    // Ends without a byte if the node ended before this process was to end with it.
    way.read_exact(&mut [0])?;
    let watchdog = Watchdog::new(node, pulse).and_then(|watchdog| {
        watchdog.descriptor(one_of_the_node)?;
        fs::read_dir(watchdog.descriptors())?;
        Ok(watchdog)
    });
    let code = match &watchdog {
        Ok(_) => 0,
        Err(error) => error.raw_os_error().unwrap_or(libc::EIO),
    };
    way.write_all(&code.to_ne_bytes())?;
    watchdog
}

/// No signal to the node's group or terminal stops or ends this process, only the node's own end does; and
/// it has no descriptor but the standard ones and `kept`.
fn detach(kept: libc::c_uint) {
    // SAFETY: the set is initialised before it is used. Nothing in this process uses the descriptors that
    // are closed: what the node had opened before it forked is the node's.
    unsafe {
        let mut all: libc::sigset_t = mem::zeroed();
        libc::sigfillset(&mut all);
        libc::sigprocmask(libc::SIG_BLOCK, &all, ptr::null_mut());
        libc::prctl(libc::PR_SET_PDEATHSIG, libc::SIGKILL, 0, 0, 0);
        libc::setsid();
        for (first, last) in [(3, kept - 1), (kept + 1, libc::c_uint::MAX)] {
            if first <= last {
                libc::syscall(libc::SYS_close_range, first, last, 0);
            }
        }
    }
    // The node's would be kept from being unmounted.
    let _ = env::set_current_dir("/");
}

/// Shows another name and other arguments than the node's in lists of processes.
fn rename(text: &str) {
    let fields = stat_fields();
    let argument = |at: usize| fields.get(at).copied().unwrap_or(0) as usize;
    let (start, end) = (argument(STAT_ARGUMENTS_START), argument(STAT_ARGUMENTS_END));
    let name = [NAME, "\0"].concat();
    // SAFETY: the name ends with a zero. The kernel says that the arguments are there; the memory is this
    // process's own copy, writable, and nothing reads them any more.
    unsafe {
        libc::prctl(libc::PR_SET_NAME, name.as_ptr());
        if start != 0 && start < end {
            let bytes = ptr::with_exposed_provenance_mut::<u8>(start);
            ptr::write_bytes(bytes, 0, end - start);
            // The last byte stays zero, or more than the arguments would be shown.
            let shown = text.len().min(end - start - 1);
            ptr::copy_nonoverlapping(text.as_ptr(), bytes, shown);
        }
    }
}

impl Watchdog {
    fn new(node: u32, pulse: Pulse) -> io::Result<Watchdog> {
        // SAFETY: no memory is involved; the new descriptor is nobody else's.
        let process = unsafe {
            let fd = libc::syscall(libc::SYS_pidfd_open, node, 0);
            owned(fd)?
        };
        Ok(Watchdog {
            node,
            process,
            pulse,
            turns_seen: 0,
            moved_at: Instant::now(),
        })
    }

    /// Returns when core 0 has taken no turn for so long, though it accepts clients. Time in which this
    /// process could not run either does not count.
    pub fn wait_for_standstill(&mut self, limit: Duration) {
        let rounds = limit.as_millis().div_ceil(INTERVAL.as_millis());
        let mut still = 0;
        while still < rounds {
            thread::sleep(INTERVAL);
            still = if self.has_moved() { 0 } else { still + 1 };
        }
    }

    /// Returns when core 0 takes turns again, with the time for which it took none.
    pub fn wait_until_it_goes_on(&mut self) -> Duration {
        let since = self.moved_at;
        while !self.has_moved() {
            thread::sleep(INTERVAL);
        }
        since.elapsed()
    }

    fn has_moved(&mut self) -> bool {
        let turns = &self.pulse.0.turns;
        let before = mem::replace(&mut self.turns_seen, turns.load(Ordering::Relaxed));
        let has_moved = before != self.turns_seen || self.pulse.listeners().next().is_none();
        if has_moved {
            self.moved_at = Instant::now();
        }
        has_moved
    }

    /// Closes the connections of clients and what they are accepted on; how many connections that were.
    /// New clients are refused until core 0 finds out, and listens again.
    ///
    /// # Errors
    /// The node's sockets cannot be reached.
    pub fn close_clients(&self) -> io::Result<usize> {
        self.pulse
            .listeners()
            .map(|it| self.close_clients_of(it))
            .sum()
    }

    fn close_clients_of(&self, listener: RawFd) -> io::Result<usize> {
        let listener = Socket::from(self.descriptor(listener)?);
        let Some(address) = listener.local_addr()?.as_socket() else {
            return Ok(0);
        };
        // Not twice: whatever is accepted on a socket that was closed while it did not listen is closed.
        if listener.is_listener()? {
            listener.shutdown(Shutdown::Both)?;
        }
        let mut closed = 0;
        for entry in fs::read_dir(self.descriptors())? {
            let entry = entry?;
            let number = entry.file_name().to_string_lossy().parse();
            let is_socket = fs::read_link(entry.path())
                .is_ok_and(|target| target.to_string_lossy().starts_with("socket:"));
            // Where only core 0 stands still, others may have closed it since.
            if let Ok(number) = number
                && is_socket
                && let Ok(descriptor) = self.descriptor(number)
            {
                let socket = Socket::from(descriptor);
                let is_client = is_connected_at(&socket, address);
                closed += usize::from(is_client && socket.shutdown(Shutdown::Both).is_ok());
            }
        }
        Ok(closed)
    }

    fn descriptors(&self) -> String {
        format!("/proc/{}/fd", self.node)
    }

    /// A duplicate of one of the node's.
    fn descriptor(&self, number: RawFd) -> io::Result<OwnedFd> {
        let process = self.process.as_raw_fd();
        // SAFETY: no memory is involved; the new descriptor is nobody else's.
        unsafe { owned(libc::syscall(libc::SYS_pidfd_getfd, process, number, 0)) }
    }
}

/// What a system call has returned.
///
/// # Safety
/// It is an error or a descriptor that nobody else owns.
unsafe fn owned(returned: libc::c_long) -> io::Result<OwnedFd> {
    match RawFd::try_from(returned) {
        // SAFETY: as the caller says.
        Ok(number) if number >= 0 => Ok(unsafe { OwnedFd::from_raw_fd(number) }),
        _ => Err(io::Error::last_os_error()),
    }
}

/// Whether it is a connection that was accepted on the listener.
fn is_connected_at(socket: &Socket, listener: SocketAddr) -> bool {
    let local = socket.local_addr().ok().and_then(|local| local.as_socket());
    let is_there = local.is_some_and(|local| {
        let is_this_host = listener.ip().is_unspecified() || listener.ip() == local.ip();
        is_this_host && listener.port() == local.port()
    });
    is_there && socket.peer_addr().is_ok()
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};

    use super::*;

    #[test]
    fn clients_are_told_by_the_address_at_which_they_were_accepted() {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let address = listener.local_addr().expect("bound");
        let other_end = TcpStream::connect(address).expect("it listens");
        let (accepted, _) = listener.accept().expect("it has connected");
        let accepted = Socket::from(accepted);
        let at = |host: &str| SocketAddr::new(host.parse().expect("an address"), address.port());
        assert!(is_connected_at(&accepted, address));
        assert!(is_connected_at(&accepted, at("0.0.0.0")));
        // There the node may listen for other nodes.
        assert!(!is_connected_at(&accepted, at("127.0.0.2")));
        assert!(!is_connected_at(&Socket::from(other_end), address));
        assert!(!is_connected_at(&Socket::from(listener), address));
    }

    #[test]
    fn a_process_with_threads_is_not_forked() {
        let test = thread::spawn(|| start_watchdog(|_| {}).map(|_| ()));
        let refused = test.join().expect("no panic").expect_err("two threads");
        assert_eq!(refused.to_string(), "other threads run already");
    }
}
