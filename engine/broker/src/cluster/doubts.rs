//! The broker's part in tails that are in doubt after an unclean stop: replicas that the local metadata log
//! may have forgotten (`boot/doubts`), and the report of elections that ended without all voters.

use std::collections::BTreeMap;

use highwater_base::mutants::mutant;
use highwater_base::{Now, Offset, TopicId};
use highwater_meta::change::ReportedElection;
use highwater_meta::record::MetadataRecord;
use highwater_meta::{METADATA_TOPIC, METADATA_TOPIC_ID};
use highwater_port::Outbox;
use highwater_replication::Doubts;
use highwater_store::LogId;

use super::Member;
use crate::message::Message;
use crate::shard::Shard;
use crate::shard::core::Core;

/// The most elections that one turn logs one by one.
const LOGGED_MAX: usize = 100;
/// How long DescribeQuorum lists an election.
const LISTED_MS: i64 = 24 * 3600 * 1000;

/// What startup could not verify.
#[derive(Debug, Default)]
pub(crate) struct StartupDoubts {
    /// The tail of the metadata log was in doubt.
    may_lack_metadata: bool,
    /// By topic, the lowest partition that is on this disk and that the metadata did not list.
    unlisted: BTreeMap<TopicId, u32>,
    /// Where the metadata log ended.
    metadata_end: Offset,
}

impl StartupDoubts {
    pub fn new(
        may_lack_metadata: bool,
        unlisted: BTreeMap<TopicId, u32>,
        metadata_end: Offset,
    ) -> StartupDoubts {
        StartupDoubts {
            may_lack_metadata,
            unlisted,
            metadata_end,
        }
    }

    /// Whether a record creates a partition that is already on this disk.
    fn lists_stored_partition(&self, record: &MetadataRecord) -> bool {
        let (MetadataRecord::Topic {
            topic_id,
            partitions: total,
            ..
        }
        | MetadataRecord::Partitions { topic_id, total }) = record
        else {
            return false;
        };
        let lowest = self.unlisted.get(&TopicId(*topic_id));
        lowest.is_some_and(|lowest| lowest < total)
    }
}

impl Member {
    pub(crate) fn with_doubts(self, doubts: StartupDoubts) -> Member {
        Member { doubts, ..self }
    }

    /// The elections that this node ended in doubt. Only core 0 has them.
    pub(crate) fn elections_in_doubt(&self) -> Option<&Doubts> {
        Some(self.replicator.control()?.doubts())
    }
}

impl Core {
    /// The name of a topic or of the metadata log; `None` for a deleted topic.
    fn topic_name(&self, topic: TopicId) -> Option<&str> {
        match topic == METADATA_TOPIC_ID {
            true => Some(METADATA_TOPIC),
            false => self.image.topic(topic).map(|it| &*it.name),
        }
    }
}

impl Shard {
    /// A log was created empty. Until this process has registered, the record that asks for it may be one
    /// that an earlier process applied too, and that process may have acknowledged records.
    pub(super) fn doubt_new_log(&mut self, log: LogId) {
        let member = self.member_mut();
        if member.doubts.may_lack_metadata
            && !member.has_joined()
            && let Some(key) = self.core.store.key(log)
        {
            self.core.store.doubt_tail(key);
        }
    }

    /// Restarts the process instead of applying records that create a partition which is already on this
    /// disk: only a startup can recover it. The records are durable, so the next process finds them.
    pub(super) fn restarts_to_recover(
        &mut self,
        (offset, records): (Offset, &[MetadataRecord]),
        out: &mut Outbox<Message>,
    ) -> bool {
        let doubts = &self.member_mut().doubts;
        let is_stored = |record| doubts.lists_stored_partition(record);
        if offset < doubts.metadata_end || !records.iter().any(is_stored) || mutant("B51") {
            return false;
        }
        tracing::warn!(
            "the local metadata log had lost the record of a partition that is on this disk; restarting to \
             recover the partition"
        );
        out.start_again();
        true
    }

    /// The elections of the last day that this node ended in doubt, but for those of deleted topics.
    pub(super) fn recent_elections_in_doubt(&self, now: Now) -> Vec<ReportedElection> {
        let doubts = self.member.as_ref().and_then(Member::elections_in_doubt);
        let latest = doubts.into_iter().flat_map(Doubts::latest);
        let recent = latest.filter(|(at_ms, _)| now.wall_ms - at_ms < LISTED_MS);
        let reports = recent.filter_map(|(at_ms, election)| {
            Some(ReportedElection {
                topic: self.core.topic_name(election.partition.0)?.to_owned(),
                partition: election.partition.1.0,
                epoch: election.epoch.as_leader_epoch(),
                at_ms: *at_ms,
                absent: election.absent.iter().map(|it| it.0).collect(),
            })
        });
        reports.collect()
    }

    /// Logs the elections that ended in doubt since the last call.
    pub(super) fn log_elections_in_doubt(&mut self) {
        let Shard {
            member: Some(member),
            core,
            ..
        } = self
        else {
            return;
        };
        let Some(doubts) = member.elections_in_doubt() else {
            return;
        };
        let new = (doubts.total() - member.doubts_logged) as usize;
        for (_, election) in doubts.latest().take(new.min(LOGGED_MAX)) {
            let absent: Vec<i32> = election.absent.iter().map(|it| it.0).collect();
            tracing::error!(
                topic = core.topic_name(election.partition.0),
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
        member.doubts_logged += new as u64;
    }
}
