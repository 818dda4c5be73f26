//! Pins the thread of a core to its CPU.

use crate::config::ReactorConfig;

/// Pins this thread, which still has the CPUs of the process.
pub(crate) fn pin(config: &ReactorConfig, core: usize) {
    let allowed = core_affinity::get_core_ids().unwrap_or_default();
    let allowed: Vec<usize> = allowed.iter().map(|cpu| cpu.id).collect();
    let cpu = cpu_of(&allowed, config.first_core, core);
    if !cpu.is_some_and(|id| core_affinity::set_for_current(core_affinity::CoreId { id })) {
        let cpus = allowed.len();
        tracing::warn!(core, cpus, "this core could not be pinned to its CPU");
    }
}

/// `first` is the number of a CPU if the process may use that one, else a position among those it may use.
fn cpu_of(allowed: &[usize], first: usize, core: usize) -> Option<usize> {
    let start = allowed.iter().position(|cpu| *cpu == first);
    allowed
        .get(start.unwrap_or(first).saturating_add(core))
        .copied()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cores_find_their_cpus_in_any_cpuset() {
        let cpus = |allowed: &[usize], first, cores| {
            Vec::from_iter((0..cores).map(|core| cpu_of(allowed, first, core)))
        };
        assert_eq!(cpus(&[0, 1, 2, 3], 2, 2), [Some(2), Some(3)]);
        assert_eq!(cpus(&[4, 5, 6, 7], 4, 2), [Some(4), Some(5)]);
        assert_eq!(cpus(&[1], 0, 1), [Some(1)]);
        assert_eq!(cpus(&[0, 8, 9], 0, 3), [Some(0), Some(8), Some(9)]);
        assert_eq!(cpus(&[4, 5, 6, 7], 2, 2), [Some(6), Some(7)]);
        assert_eq!(cpus(&[0, 1], 1, 2), [Some(1), None]);
    }
}
