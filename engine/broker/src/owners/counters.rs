//! The counters of all cores, reported as one line of JSON after a signal.

use highwater_port::{CoreCounts, Outbox};

use crate::base::memory_budget::MemoryBudget;
use crate::base::message::{CoreCounters, Message};
use crate::core::Core;

pub(crate) fn counters_with(core: &Core, counted: &CoreCounts) -> CoreCounters {
    let (bounds, clients) = (counted.bounds, counted.clients);
    CoreCounters {
        allocations: counted.allocations,
        cold_reads: bounds.cold_reads,
        file_send_waits: bounds.file_send_waits,
        connections_refused: clients.connections_refused,
        send_queue_full: clients.send_queue_full,
        receive_waits: clients.receive_waits,
        frames_late: clients.frames_late,
        connections: core.connections.len() as u64,
        ..core.counters
    }
}

/// The counters that cores have sent to core 0 so far.
#[derive(Debug, Default)]
pub struct CounterReport(Vec<CoreCounters>);

impl CounterReport {
    /// Reports the counters of all cores when the last of them has sent its own.
    pub fn add(&mut self, core: &Core, counters: CoreCounters, out: &mut Outbox<Message>) {
        // A core that is here already has got another signal meanwhile.
        self.0.retain(|known| known.core != counters.core);
        self.0.push(counters);
        if self.0.len() == core.cores {
            self.0.sort_by_key(|counters| counters.core);
            let budget = MemoryBudget::of(&core.node.config, core.cores);
            let line = serde_json::json!({
                "event": "counters",
                "memory_budget_bytes": budget.total_bytes(),
                "cores": self.0,
            });
            out.report(format!("{line}\n"));
            self.0.clear();
        }
    }
}
