//! Which of monoio's drivers a core runs on: io_uring, or epoll where the kernel refuses a ring.
//!
//! Each core decides for itself, because the locked memory for rings may run out after some of them.
//! Both drivers take blocking and non-blocking sockets, so a connection can move between any two cores.

use std::cell::Cell;
use std::io;
use std::sync::Once;
use std::sync::atomic::{AtomicU64, Ordering};

use monoio::time::TimeDriver;
use monoio::{FusionRuntime, IoUringDriver, LegacyDriver, RuntimeBuilder};

use crate::config::IoDriver;
use crate::probe::IoUringUnavailable;

/// Entries of a core's submission queue, if the locked-memory limit allows them.
const RING_ENTRIES_MAX: u32 = 4096;
/// The smallest ring that monoio makes.
pub(crate) const RING_ENTRIES_MIN: u32 = 256;
/// A submission entry, its index and two completion entries.
const BYTES_PER_ENTRY: u64 = 64 + 4 + 2 * 16;

pub(crate) type Runtime = FusionRuntime<TimeDriver<IoUringDriver>, TimeDriver<LegacyDriver>>;

thread_local! {
    static IS_EPOLL: Cell<bool> = const { Cell::new(false) };
}

static CORES_ON_IO_URING: AtomicU64 = AtomicU64::new(0);
static CORES_ON_EPOLL: AtomicU64 = AtomicU64::new(0);

/// How many cores of this process have started on each driver.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DriversInUse {
    pub io_uring: u64,
    pub epoll: u64,
}

/// See [`DriversInUse`].
#[must_use]
pub fn drivers_in_use() -> DriversInUse {
    DriversInUse {
        io_uring: CORES_ON_IO_URING.load(Ordering::Relaxed),
        epoll: CORES_ON_EPOLL.load(Ordering::Relaxed),
    }
}

/// Whether this thread's runtime is on epoll.
pub(crate) fn is_epoll() -> bool {
    IS_EPOLL.get()
}

/// The runtime of this thread, which is one of so many cores. The error is a sentence for the operator.
pub(crate) fn start(wanted: IoDriver, cores: usize) -> Result<Runtime, String> {
    if wanted != IoDriver::Epoll {
        match with_ring(ring_entries(locked_bytes_max(), cores)) {
            Ok(runtime) => {
                CORES_ON_IO_URING.fetch_add(1, Ordering::Relaxed);
                return Ok(runtime);
            }
            Err(why) if wanted == IoDriver::IoUring => {
                return Err(format!(
                    "{why}. With io_driver = \"auto\" the node uses epoll instead"
                ));
            }
            Err(why) => warn_once(&why),
        }
    }
    let runtime = RuntimeBuilder::<LegacyDriver>::new().enable_timer().build();
    let runtime = runtime.map_err(|error| format!("cannot create an epoll instance: {error}"))?;
    IS_EPOLL.set(true);
    CORES_ON_EPOLL.fetch_add(1, Ordering::Relaxed);
    Ok(FusionRuntime::Legacy(runtime))
}

fn warn_once(why: &IoUringUnavailable) {
    static WARNING: Once = Once::new();
    WARNING.call_once(|| {
        tracing::warn!(
            %why,
            "falling back to epoll, with disk I/O on helper threads: as durable as io_uring, and slower"
        );
    });
}

/// Other processes of the same user count against the locked-memory limit too, so smaller rings are tried.
fn with_ring(mut entries: u32) -> Result<Runtime, IoUringUnavailable> {
    loop {
        let mut ring = io_uring::IoUring::builder();
        // Completions run on any entry into the kernel. With DEFER_TASKRUN they would wait for the core
        // to park, and a core with a task that is always ready does not.
        ring.setup_single_issuer().setup_coop_taskrun();
        let builder = RuntimeBuilder::<IoUringDriver>::new().uring_builder(ring);
        match builder.with_entries(entries).enable_timer().build() {
            Ok(runtime) => return Ok(FusionRuntime::Uring(runtime)),
            Err(error) if is_too_large(&error) && entries > RING_ENTRIES_MIN => entries /= 2,
            Err(error) => return Err(IoUringUnavailable::of(&error)),
        }
    }
}

fn is_too_large(error: &io::Error) -> bool {
    error.raw_os_error() == Some(libc::ENOMEM)
}

/// The rings of all cores take half of the locked memory at most; the rest is for clients on this machine.
fn ring_entries(locked_bytes_max: u64, cores: usize) -> u32 {
    let fitting = locked_bytes_max / 2 / cores.max(1) as u64 / BYTES_PER_ENTRY;
    let entries = fitting.clamp(RING_ENTRIES_MIN.into(), RING_ENTRIES_MAX.into());
    1 << entries.ilog2()
}

fn locked_bytes_max() -> u64 {
    let mut limit = libc::rlimit {
        rlim_cur: libc::RLIM_INFINITY,
        rlim_max: libc::RLIM_INFINITY,
    };
    // SAFETY: the struct lives for the call, which leaves it unchanged when it fails.
    unsafe { libc::getrlimit(libc::RLIMIT_MEMLOCK, &mut limit) };
    limit.rlim_cur
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rings_shrink_to_fit_the_locked_memory_limit() {
        assert_eq!(ring_entries(libc::RLIM_INFINITY, 192), 4096);
        assert_eq!(ring_entries(8 << 20, 8), 4096);
        assert_eq!(ring_entries(8 << 20, 24), 1024);
        assert_eq!(ring_entries(64 << 10, 1), 256);
        assert_eq!(ring_entries(0, 1), 256);
    }
}
