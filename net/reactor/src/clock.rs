//! Clocks and randomness, read here and nowhere else.

use std::io::Read;
use std::sync::OnceLock;

use highwater_base::Now;

static START_NS: OnceLock<u64> = OnceLock::new();

/// The standard library's conversions cost more than the call itself.
#[inline]
fn read_ns(clock: libc::clockid_t) -> u64 {
    let mut time = libc::timespec {
        tv_sec: 0,
        tv_nsec: 0,
    };
    // SAFETY: the struct lives for the call, which cannot fail for a clock that every kernel has.
    unsafe { libc::clock_gettime(clock, &mut time) };
    time.tv_sec.max(0) as u64 * 1_000_000_000 + time.tv_nsec as u64
}

/// [`Now::monotonic_ns`], without a look at the other clock.
pub(crate) fn monotonic_ns() -> u64 {
    let start_ns = *START_NS.get_or_init(|| read_ns(libc::CLOCK_MONOTONIC));
    read_ns(libc::CLOCK_MONOTONIC).saturating_sub(start_ns)
}

/// The present moment on both clocks.
#[must_use]
pub fn now() -> Now {
    Now {
        monotonic_ns: monotonic_ns(),
        wall_ms: (read_ns(libc::CLOCK_REALTIME) / 1_000_000) as i64,
    }
}

/// Fresh randomness from the kernel.
#[must_use]
pub fn random_bytes<const N: usize>() -> [u8; N] {
    let mut bytes = [0u8; N];
    let mut source = std::fs::File::open("/dev/urandom").expect("/dev/urandom can be opened");
    source
        .read_exact(&mut bytes)
        .expect("/dev/urandom can be read");
    bytes
}
