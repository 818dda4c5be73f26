//! Faults of one machine: its process, its power, its processor and its disk.

use highwater_base::CoreId;
use highwater_port::{Input, Service};
use highwater_sim_disk::fate::Fate;

use super::{Machines, Place};

impl<S: Service> Machines<S> {
    /// The process of a machine is killed. What it wrote is in the device's cache.
    pub fn kill(&mut self, machine: usize) {
        let Some(process) = self.machines[machine].process.take() else {
            return;
        };
        self.network.end_process(self.now.monotonic_ns, machine);
        self.events.retain(|_, event| event.machine != machine);
        let mut queue = process.queue;
        let disk = &mut self.machines[machine].disk;
        disk.die(&queue.take_requests(), &mut self.prng);
    }

    /// The process of a machine gets SIGTERM.
    pub fn shut_down(&mut self, machine: usize) {
        if let Some(process) = &mut self.machines[machine].process {
            process.is_stopping = true;
            for core in (0..process.cores.len() as u16).map(CoreId) {
                self.arrive(Place { machine, core }, Input::Shutdown);
            }
        }
    }

    /// Whether any process has got it, and still runs.
    #[must_use]
    pub fn is_any_stopping(&self) -> bool {
        self.machines
            .iter()
            .flat_map(|it| &it.process)
            .any(|it| it.is_stopping)
    }

    /// A machine loses its power, whether a process runs or not.
    pub fn lose_power(&mut self, machine: usize) {
        self.network.lose_power(machine);
        self.events.retain(|_, event| event.machine != machine);
        let process = self.machines[machine].process.take();
        let requests = process.map_or_else(Vec::new, |mut it| it.queue.take_requests());
        let (disk, prng) = (&mut self.machines[machine].disk, &mut self.prng);
        disk.lose_power(&requests, |at_risk| Fate::random(prng, at_risk.sectors));
    }

    /// The process of a machine does nothing for a while; the machine keeps its connections.
    pub fn stop_for(&mut self, machine: usize, ns: u64) {
        self.machines[machine].stands_still_until_ns = self.now.monotonic_ns + ns;
    }

    /// One core does nothing for a while; whether there is such a core.
    pub fn stop_core_for(&mut self, place: Place, ns: u64) -> bool {
        let until_ns = self.now.monotonic_ns + ns;
        self.core(place)
            .map(|core| core.stands_still_until_ns = until_ns)
            .is_some()
    }

    /// Requests that a machine's disk gets from now on end after this time at the earliest.
    pub fn stall_disk_for(&mut self, machine: usize, ns: u64) {
        self.machines[machine].disk_stalls_until_ns = self.now.monotonic_ns + ns;
    }

    /// Disk requests of the running process take a hundred times longer for a while.
    pub fn slow_disk_for(&mut self, machine: usize, ns: u64) {
        if let Some(process) = &mut self.machines[machine].process {
            process.queue.slow_until_ns = self.now.monotonic_ns + ns;
        }
    }

    /// From now on each request of a machine's disk, other than a read, takes so much longer.
    pub fn set_write_delay_ns(&mut self, machine: usize, ns: u64) {
        self.machines[machine].write_delay_ns = ns;
    }

    /// The next write of the running process ends with an I/O error, after which the process may exit.
    pub fn fail_next_write(&mut self, machine: usize) {
        if let Some(process) = &mut self.machines[machine].process {
            process.queue.fails_next_write = true;
        }
    }

    /// Withdraws an I/O error that has not happened yet.
    pub fn cancel_write_failure(&mut self, machine: usize) {
        if let Some(process) = &mut self.machines[machine].process {
            process.queue.fails_next_write = false;
        }
    }

    /// From now on a turn takes this long for each unit of work: an input, a command, a disk request, or
    /// a KiB received or sent. With 0, the default, turns take no time.
    pub fn set_work_ns(&mut self, machine: usize, ns: u64) {
        self.machines[machine].work_ns = ns;
    }
}
