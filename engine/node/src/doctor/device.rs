//! Durable writes without a broker. They go into written blocks, so the filesystem has nothing to commit.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;
use std::time::Duration;

use highwater_base::limits::BLOCK_BYTES;
use highwater_base::prng::Prng;
use highwater_reactor::{O_DIRECT, now};

use super::hiccups::in_parallel;
use super::measure::Writes;

const LARGE_BYTES: usize = 1 << 20;
const WRITERS: usize = 4;
/// The part of the file that one writer overwrites again and again.
const REGION_BYTES: usize = 16 << 20;
/// A writer stops early after so many writes, which only a filesystem in memory reaches.
const SAMPLES_MAX: usize = 1 << 22;

/// Creates a file at `path`, measures latency and throughput for `duration` each, and removes the file.
pub(super) fn measure(path: &Path, is_direct: bool, duration: Duration) -> io::Result<Writes> {
    let flags = if is_direct { O_DIRECT } else { 0 };
    let file = File::options()
        .write(true)
        .create_new(true)
        .custom_flags(flags)
        .open(path)?;
    // Random, because some devices compress or skip zeros.
    let mut prng = Prng::new(1);
    let memory = Vec::from_iter((0..LARGE_BYTES + BLOCK_BYTES).map(|_| prng.next_u64() as u8));
    let large = &memory[memory.as_ptr().align_offset(BLOCK_BYTES)..][..LARGE_BYTES];
    for offset in (0..WRITERS * REGION_BYTES).step_by(LARGE_BYTES) {
        file.write_all_at(large, offset as u64)?;
    }
    file.sync_all()?;

    let mut small_ns = overwrite(&file, 0, &large[..BLOCK_BYTES], duration)?;
    small_ns.sort_unstable();
    let percentile_us = |percent: usize| small_ns[small_ns.len() * percent / 100] as f64 / 1e3;
    let start_ns = now().monotonic_ns;
    let writes = in_parallel(WRITERS, |region| {
        Ok(overwrite(&file, region, large, duration)?.len())
    })?;
    let seconds = (now().monotonic_ns - start_ns) as f64 / 1e9;
    fs::remove_file(path)?;
    Ok(Writes {
        p50_us: percentile_us(50),
        p99_us: percentile_us(99),
        bytes_per_second: (writes.iter().sum::<usize>() * LARGE_BYTES) as f64 / seconds,
    })
}

/// Returns the nanoseconds that each write took with its sync. There is at least one.
fn overwrite(file: &File, region: usize, bytes: &[u8], duration: Duration) -> io::Result<Vec<u64>> {
    let end_ns = now().monotonic_ns + duration.as_nanos() as u64;
    let mut samples = Vec::new();
    for offset in (0..REGION_BYTES)
        .step_by(bytes.len())
        .cycle()
        .take(SAMPLES_MAX)
    {
        let start_ns = now().monotonic_ns;
        file.write_all_at(bytes, (region * REGION_BYTES + offset) as u64)?;
        file.sync_data()?;
        let done = now();
        samples.push(done.monotonic_ns - start_ns);
        if done.reached(end_ns) {
            break;
        }
    }
    Ok(samples)
}
