//! Reports the elections that ended without all voters although they depended on a tail in doubt.

use highwater_base::{Now, TopicId};
use highwater_meta::change::ReportedElection;
use highwater_meta::{METADATA_TOPIC, METADATA_TOPIC_ID};

use crate::core::Core;

/// The most elections that one turn logs one by one.
const LOGGED_MAX: usize = 100;
/// How long DescribeQuorum lists an election.
const LISTED_MS: i64 = 24 * 3600 * 1000;

/// The name of a topic or of the metadata log; `None` for a deleted topic.
fn topic_name(core: &Core, topic: TopicId) -> Option<&str> {
    match topic == METADATA_TOPIC_ID {
        true => Some(METADATA_TOPIC),
        false => core.image.topic(topic).map(|it| &*it.name),
    }
}

/// The elections of the last day that this node ended in doubt, except those of deleted topics.
pub fn recent_elections(core: &Core, now: Now) -> Vec<ReportedElection> {
    let latest = core
        .control()
        .into_iter()
        .flat_map(|it| it.doubts().latest());
    let recent = latest.filter(|(at_ms, _)| now.wall_ms - at_ms < LISTED_MS);
    let reports = recent.filter_map(|(at_ms, election)| {
        Some(ReportedElection {
            topic: topic_name(core, election.partition.0)?.to_owned(),
            partition: election.partition.1.0,
            epoch: election.epoch.as_leader_epoch(),
            at_ms: *at_ms,
            absent: election.absent.iter().map(|it| it.0).collect(),
        })
    });
    reports.collect()
}

/// Logs the elections after the first `logged` ones, and returns their number.
pub fn log_elections(core: &Core, logged: u64) -> u64 {
    let doubts = core.control().expect("core 0 elects").doubts();
    let new = (doubts.total() - logged) as usize;
    for (_, election) in doubts.latest().take(new.min(LOGGED_MAX)) {
        let absent: Vec<i32> = election.absent.iter().map(|it| it.0).collect();
        tracing::error!(
            topic = topic_name(core, election.partition.0),
            partition = election.partition.1.0,
            epoch = election.epoch.0,
            ?absent,
            "election in doubt: a leader was elected without the absent voters, although another voter \
                 had stopped uncleanly. If that voter's disk also corrupted its last records, acknowledged \
                 records are lost; see HighwaterElectionInDoubt in docs/runbooks.md"
        );
    }
    if new > LOGGED_MAX {
        tracing::error!(count = new - LOGGED_MAX, "more elections ended in doubt");
    }
    new as u64
}
