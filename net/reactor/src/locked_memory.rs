//! Keeps the process's memory resident, so that no request waits for the kernel to read a page back.

use std::io;

use memmap2::MmapOptions;

/// `MADV_DONTNEED` for locked pages, since Linux 5.18.
pub(crate) const MADV_DONTNEED_LOCKED: libc::c_int = 24;

/// Why the memory is not locked.
#[derive(Debug, thiserror::Error)]
pub enum MemoryLockError {
    #[error(
        "the limit of locked memory is {limit_bytes} bytes; remove it with `ulimit -l unlimited` or \
         LimitMEMLOCK=infinity, or grant CAP_IPC_LOCK"
    )]
    Limited { limit_bytes: u64 },
    #[error("this kernel cannot free locked pages; use Linux 5.18 or later")]
    OldKernel,
    #[error("mlockall failed: {0}")]
    Rejected(io::Error),
}

fn lock_all(flags: libc::c_int) -> io::Result<()> {
    // SAFETY: the call takes no pointer, and changes no byte of memory.
    match unsafe { libc::mlockall(flags) } {
        0 => Ok(()),
        _ => Err(io::Error::last_os_error()),
    }
}

/// The soft limit after raising it to the hard one, unless there is none.
fn raised_limit() -> Option<u64> {
    let mut limit = libc::rlimit {
        rlim_cur: 0,
        rlim_max: 0,
    };
    // SAFETY: the struct lives for both calls.
    unsafe {
        libc::getrlimit(libc::RLIMIT_MEMLOCK, &mut limit);
        limit.rlim_cur = limit.rlim_max;
        libc::setrlimit(libc::RLIMIT_MEMLOCK, &limit);
    }
    Some(limit.rlim_cur).filter(|bytes| *bytes != libc::RLIM_INFINITY)
}

/// Under a limit, an allocation would fail at some later time. Only a mapping beyond the limit shows
/// whether it binds: in a user namespace, CAP_IPC_LOCK is listed but has no effect.
fn check_later_mappings(limit: Option<u64>) -> Result<(), MemoryLockError> {
    let limit_bytes = limit.unwrap_or(0);
    let mut probe = MmapOptions::new()
        .len((limit_bytes as usize).saturating_add(1))
        .no_reserve_swap()
        .map_anon()
        .map_err(|_| MemoryLockError::Limited { limit_bytes })?;

    // SAFETY: the first page belongs to the probe, whose bytes nobody reads.
    match unsafe { libc::madvise(probe.as_mut_ptr().cast(), 1, MADV_DONTNEED_LOCKED) } {
        0 => Ok(()),
        _ => Err(MemoryLockError::OldKernel),
    }
}

/// Reads in and locks what is mapped now, which includes the program. Later memory is locked from its
/// first use, so unused reservations stay free.
///
/// # Errors
/// The process has a limit of locked memory, or the kernel is too old. Nothing is locked then.
pub fn lock_memory() -> Result<(), MemoryLockError> {
    let limit = raised_limit();
    let locked = lock_all(libc::MCL_CURRENT)
        .and_then(|()| lock_all(libc::MCL_CURRENT | libc::MCL_FUTURE | libc::MCL_ONFAULT))
        .map_err(|error| match limit {
            Some(limit_bytes) => MemoryLockError::Limited { limit_bytes },
            None => MemoryLockError::Rejected(error),
        })
        .and_then(|()| check_later_mappings(limit));

    if locked.is_err() {
        // SAFETY: as for `mlockall`.
        unsafe { libc::munlockall() };
    }
    locked
}
