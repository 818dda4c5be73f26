//! The one queue of a shard's background jobs. A job runs in slices, and the core serves new inputs before
//! each of them.
//!
//! A part that has work left calls [`Jobs::request`] and keeps its own position in that work. The jobs take
//! turns in the order of their requests, so a job waits for at most one slice of each other job.
//! `shard/service/jobs` runs the slices.

use std::collections::VecDeque;

use highwater_base::CoreId;
use highwater_meta::internal_topics::InternalTopic;
use highwater_port::Outbox;
use highwater_replication::ReplicatorJob;

use crate::base::message::Message;

/// The queue holds each [`Job`] once, and there are fewer jobs than this.
const JOBS_MAX: usize = 32;

/// A background job. It names no request, log or client, so the load cannot lengthen the queue.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Job {
    /// Applies metadata, and opens, configures or closes the logs that it affects.
    Metadata,
    /// Takes a wide change one step towards the metadata log.
    Proposal,
    Replicator(ReplicatorJob),
    Compaction,
    Tiering,
    Checkpoint,
    /// Decompresses the batches that wait.
    Unpacking,
    /// Sends the calls to leaders that are due.
    Calls,
    /// A job of the host of this topic's coordinator.
    Host(&'static InternalTopic, HostJob),
    /// Serves the sessions and queues of share groups.
    ShareQueues,
    LongResponses,
    /// Answers the operations thread.
    Questions,
}

/// A job of a coordinator's host.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HostJob {
    /// Loads the batches that have been read.
    Load,
    /// Handles a wide request of this core, and the mail behind it.
    OwnMail,
    /// Sends the responses that became due together.
    Send,
}

/// The jobs of one shard that wait for their next slice.
#[derive(Debug)]
pub struct Jobs {
    /// Oldest first. It never outgrows its first allocation.
    queue: VecDeque<Job>,
    /// A [`Message::Slice`] is under way.
    awaits_slice: bool,
}

impl Default for Jobs {
    fn default() -> Jobs {
        Jobs {
            queue: VecDeque::with_capacity(JOBS_MAX),
            awaits_slice: false,
        }
    }
}

impl Jobs {
    /// Gives `job` one slice in a later turn. A job that is already queued keeps its place.
    pub fn request(&mut self, job: Job) {
        if !self.is_queued(job) {
            assert!(self.queue.len() < JOBS_MAX, "JOBS_MAX covers every job");
            self.queue.push_back(job);
        }
    }

    /// Withdraws the request of a job whose state is gone.
    pub fn cancel(&mut self, job: Job) {
        self.queue.retain(|queued| *queued != job);
    }

    /// Whether `job` waits for a slice. This is false while its slice runs.
    #[inline]
    pub fn is_queued(&self, job: Job) -> bool {
        !self.queue.is_empty() && self.queue.contains(&job)
    }

    /// The job that gets the next slice.
    #[inline]
    pub fn first(&self) -> Option<Job> {
        self.queue.front().copied()
    }

    /// Takes the job for a [`Message::Slice`] that has arrived. `None` if the only one was cancelled.
    pub fn begin_slice(&mut self) -> Option<Job> {
        self.awaits_slice = false;
        self.queue.pop_front()
    }

    /// Asks the host for the next slice. This ends a turn, because each earlier step may request one.
    #[inline]
    pub fn end_turn(&mut self, core: CoreId, out: &mut Outbox<Message>) {
        if !self.queue.is_empty() && !self.awaits_slice {
            self.awaits_slice = true;
            out.continue_later(core, Message::Slice);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Ends a turn, and returns how many slices the host is asked for.
    fn end_turn(jobs: &mut Jobs) -> usize {
        let mut out = Outbox::default();
        jobs.end_turn(CoreId(0), &mut out);
        out.take_commands().len()
    }

    #[test]
    fn a_job_that_always_has_more_work_takes_turns_with_the_others() {
        let mut jobs = Jobs::default();
        let all = [Job::Compaction, Job::Metadata, Job::LongResponses];
        all.into_iter().for_each(|job| jobs.request(job));

        for expected in all.repeat(3) {
            // A repeated request gains neither a better place nor a second slice.
            jobs.request(Job::Compaction);
            assert_eq!(jobs.begin_slice(), Some(expected));
            jobs.request(expected);
        }
    }

    #[test]
    fn one_slice_is_under_way_at_a_time_and_none_without_a_job() {
        let mut jobs = Jobs::default();
        assert_eq!(end_turn(&mut jobs), 0);

        jobs.request(Job::Tiering);
        assert_eq!(end_turn(&mut jobs), 1);
        jobs.request(Job::Calls);
        assert_eq!(end_turn(&mut jobs), 0);

        assert_eq!(jobs.begin_slice(), Some(Job::Tiering));
        assert_eq!(end_turn(&mut jobs), 1);
        assert_eq!(jobs.begin_slice(), Some(Job::Calls));
        assert_eq!(end_turn(&mut jobs), 0);
    }

    #[test]
    fn the_slice_of_a_cancelled_job_runs_nothing_and_blocks_no_later_one() {
        let mut jobs = Jobs::default();
        jobs.request(Job::Checkpoint);
        assert_eq!(end_turn(&mut jobs), 1);

        jobs.cancel(Job::Checkpoint);
        assert_eq!(jobs.begin_slice(), None);
        jobs.request(Job::Checkpoint);
        assert_eq!(end_turn(&mut jobs), 1);
    }
}
