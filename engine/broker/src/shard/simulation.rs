//! What the simulator does to a shard that no real host does.

use highwater_base::{NodeId, Now};
use highwater_port::Outbox;
use highwater_replication::Channel;
use highwater_tiering::checkpointer::Status;

use super::Shard;
use crate::base::message::Message;
use crate::parts::coordinators::transactions::Notice;
use crate::parts::host::Input;

impl Shard {
    /// Epochs run out, and `__transaction_state` is rewritten, after so many steps.
    pub fn shorten_transaction_cycles(&mut self, steps: i16) {
        let notice = Input::Notice(Notice::ShortenCycles(steps));
        self.coordinators.transactions.step(Now::default(), notice);
    }

    /// Even small snapshots of producers and of marks take several steps.
    pub fn shorten_snapshot_slices(&mut self) {
        self.core.store.shorten_snapshot_slices();
    }

    /// Even a few markers take several slices.
    pub fn shorten_call_slices(&mut self) {
        self.policies.calls.slice_calls = 2;
    }

    /// The memory of the transactional ids that this core coordinates.
    #[must_use]
    pub fn transactional_id_bytes(&self) -> usize {
        self.coordinators.transactions.coordinator().bytes()
    }

    /// The checkpoints of the cluster, as of this core's last input, if it takes them.
    #[must_use]
    pub fn checkpoint_status(&self) -> Option<Status> {
        self.owners.checkpoints.status(Now {
            monotonic_ns: self.core.meters.now_ns,
            ..Now::default()
        })
    }

    /// From now on calls and replies are kept instead of sent. Returns those kept, with their destinations.
    pub fn intercept_calls(&mut self) -> Vec<(NodeId, Vec<u8>)> {
        std::mem::take(self.policies.calls.intercepted.get_or_insert_default())
    }

    /// Whether [`Shard::intercept_calls`] would return anything.
    #[must_use]
    pub fn has_intercepted_calls(&self) -> bool {
        self.policies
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
            let call = highwater_replication::Effect::Call(from, Channel::Data, bytes.to_vec());
            self.core.effects.push_back(call);
            self.drain(now, out);
        }
    }
}
