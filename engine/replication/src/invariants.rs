//! The invariants of a core's replicator between two turns, with those of each replica and of the elector.
//! Tests and the simulator check them; a running node does not, because they visit every log.

use highwater_store::Store;

use crate::Replicator;

impl Replicator {
    /// Checks the replicator against the store.
    ///
    /// # Panics
    /// With the rule that does not hold.
    pub fn check_invariants(&self, store: &Store) {
        let local = &self.local;
        assert!(self.heard.is_empty(), "a turn leaves no event of the links");
        for (partition, log) in local.logs.iter() {
            assert_eq!(
                local.partition_of(*log),
                Some(*partition),
                "a log belongs to one partition"
            );
        }
        for log in local.replicas.logs() {
            assert!(
                local.member.is_some(),
                "no replica promises anything before the node has registered"
            );
            assert!(
                local.partition_of(log).is_some(),
                "a closed log has no replica"
            );
        }
        local.replicas.check_invariants(store);
        if let Some(control) = &local.control {
            assert!(self.is_first(), "only core 0 has the control plane");
            assert!(
                control.choices.is_empty(),
                "a turn leaves no choice of the elector"
            );
            let led = control.replicas.leads(control.log);
            assert!(
                led.is_some() || !self.is_controller(),
                "the controller leads the metadata log"
            );
            control.elector.check_invariants(led);
            control.replicas.check_invariants(store);
        }
    }
}
