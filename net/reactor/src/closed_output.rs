//! A program that was started with a closed standard output (`>&-`).
//!
//! Before `main`, Rust's runtime opens `/dev/null` in its place, so every write succeeds. A consumer would
//! then commit records that nobody has received.

use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;
use std::sync::atomic::{AtomicBool, Ordering};

static WAS_CLOSED: AtomicBool = AtomicBool::new(false);

/// The C library calls the functions of this section before Rust's runtime starts.
#[used]
#[unsafe(link_section = ".init_array")]
static AT_STARTUP: extern "C" fn() = note_whether_closed;

extern "C" fn note_whether_closed() {
    // SAFETY: this only reads the flags of a descriptor, which need not be open.
    let flags = unsafe { libc::fcntl(libc::STDOUT_FILENO, libc::F_GETFD) };
    WAS_CLOSED.store(flags == -1, Ordering::Relaxed);
}

/// If standard output was closed at startup, writes to its descriptor fail with `EBADF` from now on.
/// [`io::Stdout`] ignores that error, so `>&-` still silences a command that only reports its work.
///
/// # Errors
/// The descriptor could not be replaced.
pub fn reject_writes_to_closed_output() -> io::Result<()> {
    if !WAS_CLOSED.load(Ordering::Relaxed) {
        return Ok(());
    }

    // Closing it again would give its number to the next file or socket.
    let read_only = File::open("/dev/null")?;
    // SAFETY: both descriptors are open, and stay open.
    match unsafe { libc::dup2(read_only.as_raw_fd(), libc::STDOUT_FILENO) } {
        -1 => Err(io::Error::last_os_error()),
        _ => Ok(()),
    }
}
