//! Runs one slice of a background job. `base/jobs` has their queue.

use highwater_base::Now;
use highwater_port::Outbox;
use highwater_tiering::host::Input;

use crate::base::jobs::Job;
use crate::base::message::Message;
use crate::parts::host::Event;
use crate::shard::Shard;

impl Shard {
    /// [`Message::Slice`] has arrived. A job that has work left afterwards requests another slice.
    pub(super) fn run_slice(&mut self, now: Now, out: &mut Outbox<Message>) {
        let Some(job) = self.core.jobs.begin_slice() else {
            return;
        };

        let (owners, mut cx) = self.split(now, out);
        match job {
            Job::Metadata => {
                let metadata = &mut owners.metadata;
                owners.replicas.run_slice(&mut cx, &mut metadata.backlog);
                metadata.await_backlog(&mut cx);
            }
            Job::Replicator(job) => {
                cx.replicate(|replicator, step| replicator.run_slice(step, job));
            }
            Job::Compaction => cx.policies.compaction.step(cx.core, now, cx.out),
            Job::Tiering => self.step_tiers(now, Input::Tick, out),
            Job::Checkpoint => owners.checkpoints.run_slice(&mut cx),
            Job::Host(topic, job) => cx.notify(Event::Slice(topic, job)),
            Job::LongResponses => cx.step_long_response(),
            Job::Questions => self.step_questions(now, out),

            // The work of these jobs is a step of `end_turn`, which follows.
            Job::Calls => cx.policies.calls.resume(),
            Job::ShareQueues => cx.queues.resume(),
            Job::Proposal | Job::Unpacking => {}
        }
    }
}
