//! Takes a shard through the phases of a clean stop.

use highwater_base::Now;
use highwater_port::Outbox;

use crate::base::message::Message;
use crate::base::shutdown::{Progress, Stop};
use crate::shard::{Fetches, Shard};

impl Shard {
    /// Passes through the phases of a stop that are complete.
    #[cold]
    pub(super) fn continue_stop(&mut self, now: Now, out: &mut Outbox<Message>) {
        let core = &self.core;
        let progress = Progress {
            is_drained: self.produces.pending_count() == 0,
            is_transferred: !core.image.cluster.leads_replaceably(core.node_id())
                || core.is_isolated(),
            has_new_leaders: core
                .replicator
                .as_ref()
                .is_none_or(|it| it.replicas().are_led()),
        };
        while let Some(next) = self.core.stop.next(now, progress) {
            self.enter(now, next, out);
        }
    }

    pub(super) fn enter(&mut self, now: Now, phase: Stop, out: &mut Outbox<Message>) {
        self.core.stop = phase;
        match phase {
            Stop::Transferring(_) => self.core.replicator_mut().leave(),
            Stop::Flushing => {
                let (owners, mut cx) = self.split(now, out);
                // A clean stop leaves no topic half in quarantine.
                let backlog = &mut owners.metadata.backlog;
                while !backlog.jobs.is_empty() {
                    owners.replicas.run_slice(&mut cx, backlog);
                }
                cx.fetch(Fetches::stop);
                self.core.store.shutdown(now, out.disk());
            }
            Stop::Stopped => {
                tracing::info!(core = self.core.id.0, "stopped cleanly");
                out.stop();
            }
            Stop::Serving
            | Stop::Draining(_)
            | Stop::AwaitingLeaders(_)
            | Stop::Redirecting(_)
            | Stop::Flushed(_) => {}
        }
    }
}
