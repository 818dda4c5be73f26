//! Applies a [`CpuPlan`]: pins each shard to its CPU, and keeps other threads off those CPUs.

use std::io;
use std::thread::{self, JoinHandle};

use crate::config::ReactorConfig;
use crate::topology::{Cpu, CpuPlan};

/// The CPUs that the calling thread may use, in ascending order. Empty if the kernel does not report them.
pub(crate) fn allowed_cpus() -> Vec<usize> {
    let allowed = core_affinity::get_core_ids().unwrap_or_default();
    allowed.iter().map(|cpu| cpu.id).collect()
}

/// Thread 0 is the caller. An empty list changes nothing.
fn set_affinity(thread: libc::pid_t, cpus: &[usize]) -> io::Result<()> {
    let Some(highest) = cpus.iter().max() else {
        return Ok(());
    };
    let bits = libc::c_ulong::BITS as usize;
    let mut mask: Vec<libc::c_ulong> = vec![0; highest / bits + 1];
    cpus.iter()
        .for_each(|cpu| mask[cpu / bits] |= 1 << (cpu % bits));
    // SAFETY: the kernel reads only the given number of bytes, and the mask lives for the call.
    match unsafe { libc::sched_setaffinity(thread, size_of_val(&mask[..]), mask.as_ptr().cast()) } {
        0 => Ok(()),
        _ => Err(io::Error::last_os_error()),
    }
}

fn ids(cpus: &[Cpu]) -> Vec<usize> {
    cpus.iter().map(|cpu| cpu.id).collect()
}

/// Restricts the calling thread to these CPUs. An empty list changes nothing.
///
/// # Errors
/// The process may use none of them.
pub fn run_on(cpus: &[Cpu]) -> io::Result<()> {
    set_affinity(0, &ids(cpus))
}

/// Starts a thread that only makes system calls for a shard, on these CPUs.
pub(crate) fn spawn_io_thread(
    name: String,
    cpus: Vec<Cpu>,
    work: impl FnOnce() + Send + 'static,
) -> io::Result<JoinHandle<()>> {
    const STACK_BYTES: usize = 128 << 10;

    let builder = thread::Builder::new().name(name).stack_size(STACK_BYTES);
    builder.spawn(move || {
        // If that is forbidden, the shard has already reported it.
        let _ = run_on(&cpus);
        work();
    })
}

/// Pins the calling thread to the CPU of a shard.
pub(crate) fn pin(config: &ReactorConfig, core: usize) {
    let cpus = &config.cpus.shards;
    if cpus.get(core).is_none_or(|cpu| run_on(&[*cpu]).is_err()) {
        tracing::warn!(
            core,
            cpus = cpus.len(),
            "this core could not be pinned to its CPU"
        );
    }
}

/// Asks the scheduler for its shortest time slice, which changes no thread's share of the CPU. Where the
/// CPU is shared, a shard that wakes up then runs at once, and a busy one lets the kernel's workers
/// complete its writes. Kernels before 6.12 ignore the request.
pub(crate) fn shorten_time_slice() {
    const TIME_SLICE_NS: u64 = 100_000;

    // SAFETY: all zeros is a valid `sched_attr`, which lives for both calls. 0 names the calling thread.
    unsafe {
        let mut attributes: libc::sched_attr = std::mem::zeroed();
        let size = size_of_val(&attributes);
        let is_known = libc::syscall(libc::SYS_sched_getattr, 0, &raw mut attributes, size, 0) == 0;
        // An operator's choice of another policy stays.
        if is_known && attributes.sched_policy == libc::SCHED_OTHER as u32 {
            attributes.sched_runtime = TIME_SLICE_NS;
            libc::syscall(libc::SYS_sched_setattr, 0, &raw const attributes, 0);
        }
    }
}

/// The CPUs of a shard's file threads, if it is pinned. Its own CPU is among them, because a few spare
/// ones could not write for all shards.
pub(crate) fn file_cpus(config: &ReactorConfig, core: usize) -> Vec<Cpu> {
    let own = config.cpus.shards.get(core).filter(|_| config.pin);
    own.map_or_else(Vec::new, |own| [&config.cpus.spare[..], &[*own]].concat())
}

/// Gives the thread its CPUs back when dropped: a node that restarts itself inherits them.
#[derive(Debug)]
pub struct ConfinedHelpers {
    former: Vec<usize>,
}

/// Moves all threads of the process to the spare CPUs. Later threads inherit those, and shards then pin
/// themselves.
#[must_use]
pub fn confine_helpers(plan: &CpuPlan) -> Option<ConfinedHelpers> {
    if plan.spare.is_empty() {
        return None;
    }
    let former = allowed_cpus();
    let tasks = std::fs::read_dir("/proc/self/task")
        .into_iter()
        .flatten()
        .flatten();
    // A /proc of another PID namespace would name the threads of other processes.
    let is_own = std::fs::read_link("/proc/self")
        .is_ok_and(|it| it.as_os_str() == &*std::process::id().to_string());
    let threads = tasks
        .filter(|_| is_own)
        .filter_map(|it| it.file_name().to_str()?.parse().ok());
    for thread in threads.chain([0]) {
        // The thread may have ended. If the call is forbidden, the shards report that.
        let _ = set_affinity(thread, &ids(&plan.spare));
    }
    Some(ConfinedHelpers { former })
}

impl Drop for ConfinedHelpers {
    fn drop(&mut self) {
        // It fails only if the cpuset has lost all of them, and then the kernel has chosen others.
        let _ = set_affinity(0, &self.former);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Topology;

    #[test]
    fn the_main_thread_gets_its_cpus_back_for_a_restart() {
        let before = allowed_cpus();
        let spare = Topology::of_process().cpus.split_off(before.len() - 1);
        let confined = confine_helpers(&CpuPlan {
            shards: Vec::new(),
            spare,
        });
        assert_eq!(allowed_cpus(), before[before.len() - 1..]);
        drop(confined);
        assert_eq!(allowed_cpus(), before);
    }
}
