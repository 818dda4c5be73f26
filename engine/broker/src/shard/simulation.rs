//! What the simulator does to a shard that no real host does.

use highwater_base::{NodeId, Now};
use highwater_port::Outbox;

use super::Shard;
use crate::message::Message;
use crate::transactions::serving;

impl Shard {
    /// Epochs run out, and `__transaction_state` is rewritten, after so many steps.
    pub fn shorten_transaction_cycles(&mut self, steps: i16) {
        let config = &mut self.transactions.coordinator.config;
        (config.epoch_max, config.rewrite_records_min) = (steps, steps as usize);
    }

    /// The memory of the transactional ids that this core coordinates.
    #[must_use]
    pub fn transactional_id_bytes(&self) -> usize {
        self.transactions.coordinator.bytes()
    }

    /// From now on calls and replies are kept instead of sent. Returns those kept, with their destinations.
    pub fn intercept_calls(&mut self) -> Vec<(NodeId, Vec<u8>)> {
        std::mem::take(self.core.calls.intercepted.get_or_insert_default())
    }

    /// Whether [`Shard::intercept_calls`] would return anything.
    #[must_use]
    pub fn has_intercepted_calls(&self) -> bool {
        self.core
            .calls
            .intercepted
            .as_ref()
            .is_some_and(|it| !it.is_empty())
    }

    /// One of them arrives.
    pub fn deliver_call(
        &mut self,
        now: Now,
        from: NodeId,
        bytes: &[u8],
        out: &mut Outbox<Message>,
    ) {
        if self.core.stop.is_active() && !self.core.is_joining() {
            serving::receive_bytes(&mut self.split(now, out).1, from, bytes);
            self.drain(now, out);
        }
    }
}
