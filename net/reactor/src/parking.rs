//! Parking for no time at all.
//!
//! The runtime looks at its timers only when it parks, and it parks only when no task is ready. While
//! tasks keep a core busy by yielding, `signal::wake_yielded` awaits this: a read that completes at
//! once, so that the core goes into the kernel and comes straight back.

use std::fs;
use std::io::{self, Write};
use std::os::fd::FromRawFd;

use crate::driver::is_epoll;
use crate::file_io::checked;
use crate::mailbox::Doorbell;
use crate::readiness::BellReader;

/// The resolution of the runtime's timers.
const INTERVAL_NS: u64 = 1_000_000;
/// A core that yields less often goes to sleep by itself, and parking would only add system calls.
const PASSES_MIN: u32 = 8;

/// One task's way to park.
pub(crate) struct Parking {
    /// Epoll reports only changes, so there the task rings before each wait.
    bell: Option<Doorbell>,
    reader: BellReader,
    due_at_ns: u64,
    passes: u32,
}

impl Parking {
    pub fn new() -> io::Result<Parking> {
        let bell = is_epoll().then(Doorbell::new).transpose()?;
        let reader = match &bell {
            Some(bell) => BellReader::new(bell)?,
            None => BellReader::in_ring(always_readable()?)?,
        };
        Ok(Parking {
            bell,
            reader,
            due_at_ns: 0,
            passes: 0,
        })
    }

    /// Parks if that is due.
    pub async fn pass_by(&mut self, now_ns: u64) {
        self.passes += 1;
        if now_ns < self.due_at_ns || self.passes < PASSES_MIN {
            return;
        }
        self.passes = 0;
        self.due_at_ns = now_ns + INTERVAL_NS;
        self.park().await;
    }

    /// Returns when the core has submitted its operations and has taken their completions.
    pub async fn park(&mut self) {
        self.bell.iter().for_each(Doorbell::count_one);
        self.reader.wait().await;
    }
}

/// A semaphore with a count that its reads never use up.
fn always_readable() -> io::Result<fs::File> {
    // SAFETY: no memory is involved.
    let fd = unsafe { libc::eventfd(0, libc::EFD_CLOEXEC | libc::EFD_SEMAPHORE) };
    checked(fd as isize)?;
    // SAFETY: it was just made, and nobody else owns it.
    let mut semaphore = unsafe { fs::File::from_raw_fd(fd) };
    semaphore.write_all(&(u64::MAX - 1).to_ne_bytes())?;
    Ok(semaphore)
}
