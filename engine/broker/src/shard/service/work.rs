//! Names the work of each input, and logs the turns that took long.

use highwater_base::{CoreId, Now};
use highwater_port::Frame;
use highwater_wire::ApiKey;

use crate::base::jobs::{Job, Jobs};
use crate::base::message::Message;
use crate::base::meters::turns::{LongTurns, Work};
use crate::core::Core;

#[inline]
pub(super) fn of_request(frame: &Frame<'_>) -> Work {
    let key = frame.bytes().first_chunk();
    key.map_or(Work::Other, |key| Work::Request(i16::from_be_bytes(*key)))
}

#[inline]
pub(super) fn of_message(message: &Message, jobs: &Jobs) -> Work {
    match message {
        Message::Slice => jobs.first().map_or(Work::Other, of_job),
        Message::Produce(_) | Message::ProduceDone(_) => Work::Request(ApiKey::Produce as i16),
        Message::Fetch(_) => Work::Request(ApiKey::Fetch as i16),
        Message::Metadata(_)
        | Message::MetadataApplied { .. }
        | Message::Change { .. }
        | Message::ChangeDone { .. } => Work::Metadata,
        Message::Query { .. } | Message::QueryDone { .. } => Work::Queries,
        Message::Coordinator(_) | Message::Queue(_) | Message::Call(..) => Work::Coordinators,
        Message::Replicator(_) => Work::Replication,
        Message::Bucket(_) | Message::Checkpoint(..) => Work::Tiering,
        Message::LongResponse(_) => Work::Response,
        Message::Ops(_) => Work::Monitoring,
        Message::Console(_)
        | Message::BadRange { .. }
        | Message::Found(..)
        | Message::ChangeFor(..)
        | Message::ChangeAfter(_)
        | Message::Offline(_)
        | Message::Erasure(_)
        | Message::Adopt(_)
        | Message::Counters(_)
        | Message::Verified(_)
        | Message::Charges(_) => Work::Other,
    }
}

fn of_job(job: Job) -> Work {
    match job {
        Job::Metadata | Job::Proposal => Work::Metadata,
        Job::Replicator(_) => Work::Replication,
        Job::Compaction => Work::Compaction,
        Job::Tiering | Job::Checkpoint => Work::Tiering,
        Job::Calls | Job::Host(..) | Job::ShareQueues => Work::Coordinators,
        Job::LongResponses => Work::Response,
        Job::Questions => Work::Monitoring,
        Job::Unpacking => Work::Other,
    }
}

#[inline]
pub(super) fn end_turn(core: &mut Core, now: Now) {
    core.meters.end_turn(now);
    if let Some(turns) = core.meters.turns.take_report(now.monotonic_ns) {
        log(core.id, turns);
    }
}

/// This is no warning, because every machine that shares its CPUs has such turns.
#[cold]
fn log(core: CoreId, turns: LongTurns) {
    tracing::info!(
        core = core.0,
        turns = turns.count,
        longest_us = turns.longest.took_ns / 1000,
        work = %turns.longest.work,
        "turns over 2 ms delayed this core's requests; if the work varies, check whether its CPU is shared"
    );
}
