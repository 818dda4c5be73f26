//! Limits the number of glibc's heaps, which it calls arenas.
//!
//! By default each thread gets its own, up to eight per CPU, and each keeps the memory that is freed in it.
//! A node has many helper threads that allocate little, so its memory would grow for hours on a large host.

/// Allows one heap for each shard, and one more. It has to precede the node's threads. An operator's
/// `MALLOC_ARENA_MAX` stays in force.
pub fn limit_heaps(shards: usize) {
    let heaps = libc::c_int::try_from(shards + 1).unwrap_or(libc::c_int::MAX);
    if std::env::var_os("MALLOC_ARENA_MAX").is_none() {
        set_heaps_max(heaps);
    }
}

#[cfg(target_env = "gnu")]
fn set_heaps_max(heaps: libc::c_int) {
    // SAFETY: the call takes two numbers, and sets a parameter under the allocator's own lock.
    unsafe { libc::mallopt(libc::M_ARENA_MAX, heaps) };
}

/// musl has a single heap.
#[cfg(not(target_env = "gnu"))]
fn set_heaps_max(_: libc::c_int) {}
