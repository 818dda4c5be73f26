//! Logs with incomplete producer state get it from another replica
//! (`highwater_store::Store::lacks_producers`). Each asks all replicas that it reaches, until one has
//! supplied the whole state. It gives up only if all replicas are up and none supplies it, because one that
//! is down may have it.

use std::collections::BTreeMap;

use highwater_base::mutants::mutant;
use highwater_store::{LogId, Store};

use crate::effect::{Effect, Step};
use crate::replicator::Replicator;

const ASK_AGAIN_MS: u64 = 100;
/// A log goes on without the state after so many requests to all its replicas: ten seconds.
const ROUNDS_MAX: u32 = 100;

/// See the module.
#[derive(Debug, Default)]
pub(crate) struct ProducerRepairs {
    /// How often each log has asked all its replicas.
    rounds: BTreeMap<LogId, u32>,
    ask_at_ns: u64,
}

impl ProducerRepairs {
    /// A log was opened or reset, or its start has moved.
    pub fn check(&mut self, store: &Store, log: LogId) {
        if store.lacks_producers(log) && !self.rounds.contains_key(&log) {
            self.rounds.insert(log, 0);
            self.ask_at_ns = 0;
        }
    }

    /// A log is gone.
    pub fn forget(&mut self, log: LogId) {
        self.rounds.remove(&log);
    }

    pub fn deadline_ns(&self) -> Option<u64> {
        (!self.rounds.is_empty()).then_some(self.ask_at_ns)
    }
}

impl Replicator {
    /// Asks for missing producer state, if it is time.
    pub(crate) fn repair_producers<M>(&mut self, step: &mut Step<'_, M>) {
        let repairs = &mut self.local.producer_repairs;
        if !repairs.deadline_ns().is_some_and(|at| step.now.reached(at)) {
            return;
        }
        repairs.ask_at_ns = step.now.plus_ms(ASK_AGAIN_MS);
        let mut logs = std::mem::take(&mut repairs.rounds);
        logs.retain(|log, rounds| {
            step.store.lacks_producers(*log) && self.ask_all(step, *log, rounds)
        });
        self.local.producer_repairs.rounds = logs;
    }

    /// Returns whether the log goes on waiting.
    fn ask_all<M>(&mut self, step: &mut Step<'_, M>, log: LogId, rounds: &mut u32) -> bool {
        let Some(partition) = self.local.partition_of(log) else {
            return false;
        };
        let nodes = self.local.nodes_with(step, partition);
        let is_alone = nodes.is_empty() && self.leads(log);
        if is_alone || *rounds >= ROUNDS_MAX {
            step.store.accept_incomplete_producers(log);
            step.effects.push_back(Effect::LostProducers(log));
            return false;
        }

        let mut reached = 0;
        for node in &nodes {
            if let Some(link) = self.link_for(step, *node, partition) {
                reached += 1;
                link.frame()
                    .request_producers(partition, step.store.live_start(log));
            }
        }
        let has_asked_all = reached > 0 && (reached == nodes.len() || mutant("P57"));
        *rounds += u32::from(has_asked_all);
        true
    }
}
