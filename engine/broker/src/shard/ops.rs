//! What this core reports to the operations thread: answers to its questions, copied out of the shard.
//!
//! `sliced` gives each question its turns. Nothing here changes anything. The bounds are in `bounds`,
//! consumer groups in `groups`, other nodes in `cluster`.

mod bounds;
mod cluster;
mod damage;
mod groups;
mod inspection;
pub(super) mod sliced;
mod slow;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use highwater_balancer::Disk;
use highwater_base::{Now, Offset};
use highwater_health::NAMES_MAX;
use highwater_meta::image::REPLICA_BYTES;
use highwater_meta::image::archive::ReadOnly;
use highwater_ops::figures::tier::CoreTier;
use highwater_ops::figures::{
    ClientSoftware, ClosedConnections, ConnectionFigures, CoreFigures, PartitionFigures,
    SlowPartition, SoftwareConnections, TopicFigures,
};
use highwater_ops::{Answer, OpenQuestion, Question};
use highwater_port::{CloseKind, ConnectionId, CoreCounts, CoreGauges, Outbox};
use highwater_store::LogId;

use crate::base::connection::Connection;
use crate::base::message::Message;
use crate::base::partition_table::Owner;
use crate::base::shutdown::Stop;
use crate::owners::balancing::loads::own_disk;
use crate::owners::scrubbing::scrub_figures;
use crate::parts::coordinators::transactions::transaction_figures;
use crate::shard::Shard;
use crate::shard::ops::cluster::cluster_figures;
use crate::shard::ops::damage::offline_partition;

/// Kinds of client software a core reports by name.
const SOFTWARE_MAX: usize = 64;
/// The name of all others.
const OTHER_SOFTWARE: &str = "(others)";
/// Longest name or version of a client software that is kept.
const SOFTWARE_TEXT_BYTES_MAX: usize = 64;

/// A client's own name and version, cut to what is kept of them.
#[must_use]
pub fn client_software(name: &str, version: &str) -> ClientSoftware {
    let cut = |text: &str| {
        let mut kept = String::new();
        for character in text.chars().filter(|character| !character.is_control()) {
            if kept.len() + character.len_utf8() > SOFTWARE_TEXT_BYTES_MAX {
                break;
            }
            kept.push(character);
        }
        kept
    };
    ClientSoftware {
        name: cut(name),
        version: cut(version),
    }
}

/// Counts connections by software; what comes when there are many kinds already is one kind.
fn count_software<'a>(
    connections: impl Iterator<Item = &'a Connection>,
) -> Vec<SoftwareConnections> {
    let unknown = client_software("", "");
    let others = client_software(OTHER_SOFTWARE, "");
    let mut counts: BTreeMap<&ClientSoftware, u64> = BTreeMap::new();
    for connection in connections {
        let software = connection.client.software.as_deref().unwrap_or(&unknown);
        let is_new = !counts.contains_key(software);
        let counted = match is_new && counts.len() >= SOFTWARE_MAX {
            true => &others,
            false => software,
        };
        *counts.entry(counted).or_default() += 1;
    }
    let counts = counts.into_iter();
    counts
        .map(|(software, connections)| SoftwareConnections {
            software: software.clone(),
            connections,
        })
        .collect()
}

fn closed_connections(counted: &CoreCounts) -> Vec<ClosedConnections> {
    let closed = CloseKind::ALL.into_iter().zip(counted.closed);
    closed
        .map(|(kind, connections)| ClosedConnections {
            reason: kind.name().to_owned(),
            connections,
        })
        .collect()
}

impl Shard {
    /// Answers a question of the operations thread.
    pub(crate) fn answer_ops(&mut self, now: Now, gauges: &CoreGauges, open: OpenQuestion) {
        if open.question == Question::Core {
            open.answer(Answer::Core(Box::new(self.core_figures(now, gauges))));
        } else {
            self.queue_question(gauges, open);
        }
    }

    /// The first slice of a question without a draft, and for most of them the only one.
    fn begin_answer(&mut self, now: Now, open: OpenQuestion, out: &mut Outbox<Message>) {
        let groups = &self.coordinators.groups;
        let answer = match &open.question {
            Question::Inspect(question) => match self.inspect(now, question) {
                Some(found) => Answer::Found(found),
                None => return self.owners.inbox.collector = Some(open),
            },
            Question::Core
            | Question::Topics { .. }
            | Question::Damage { .. }
            | Question::Connections { .. } => {
                unreachable!("it is answered at once, or has a draft")
            }
            Question::SlowRequests => Answer::SlowRequests(slow::requests(&self.core, now)),
            Question::Partitions {
                topic,
                from,
                partitions_max,
            } => self.partition_figures(topic, *from, *partitions_max),
            Question::Groups {
                after,
                groups_max,
                offsets_max,
                detail,
            } => Answer::Groups(groups.group_page(
                self.core.id,
                after.as_ref(),
                *groups_max,
                *offsets_max,
                *detail,
            )),
            Question::Access { user } => Answer::Access(Box::new(self.core.access_rules(user))),
            Question::Group { group } => Answer::Group(groups.group_figures(self.core.id, group)),
            Question::Marks { partitions } => Answer::Marks(
                partitions
                    .iter()
                    .map(|(topic, partition)| self.log_of(topic, *partition))
                    .map(|log| log.map(|log| self.core.store.committed_end(log).0))
                    .collect(),
            ),
            Question::Timestamps { records } => {
                let here = |(topic, partition, offset): &(String, u32, i64)| {
                    Some((self.log_of(topic, *partition)?, Offset(*offset)))
                };
                let records: Vec<_> = records.iter().map(here).collect();
                let (core, asked) = (&mut self.core, (open, now.wall_ms));
                return self.queries.look_up_timestamps(core, asked, &records, out);
            }
        };
        self.questions.answer_or_continue(open, answer);
    }

    fn core_figures(&mut self, now: Now, gauges: &CoreGauges) -> CoreFigures {
        let connections = || self.core.connections.iter().map(|(_, one)| one);
        let sessions = connections().filter(|one| one.session.is_some()).count();
        let total = self.core.meters.total;
        let journal = self.core.store.journal_figures();
        let since_ns = journal.unsettled_since_ns.unwrap_or(now.monotonic_ns);
        let space = self.core.node.volume.read();
        let repaired = self.core.replicator.as_ref().map(|it| it.repaired());
        CoreFigures {
            core: self.core.id.0,
            stopping: self.core.stop != Stop::Serving,
            lacks_memory: self.core.store.lacks_memory(now),
            holders: self.holders(),
            authorization: self.mode_figures(),
            exposure: crate::owners::cluster::exposure(&self.core),
            security: *self.core.audit.counts.borrow(),
            requests: self.core.meters.requests(),
            connections: self.core.connections.len() as u64,
            closed: closed_connections(&gauges.counted),
            clients: count_software(connections()),
            requests_in_flight: connections().map(|it| it.requests_in_flight() as u64).sum(),
            times: self.core.meters.times(),
            slowest: self.slowest_partitions(now),
            mail_waiting: (gauges.mail_waiting + gauges.mail_overflow) as u64,
            deferred_connections: self.produces.backlog().connections() as u64,
            deferrals: self.core.meters.deferrals,
            unacknowledged_bytes: self.produces.backlog().bytes() as u64,
            pending_produces: self.produces.pending_count() as u64,
            pending_fetches: self.fetches.pending_count() as u64,
            parked_fetches: self.fetches.parked_count() as u64,
            send_queue_bytes: gauges.send_queue_bytes as u64,
            forwarded_bytes: self.core.counters.forwarded_bytes,
            tail_cache_bytes: self.core.store.buffer_bytes() as u64,
            history_cache_bytes: self.core.store.history_bytes() as u64,
            open_files: gauges.open_files as u64,
            fetch_sessions: sessions as u64,
            allocations: gauges.counted.allocations,
            copied_bytes: gauges.counted.copied_bytes,
            zeroed_bytes: gauges.counted.zeroed_bytes,
            cross_core_messages: gauges.counted.messages,
            partitions: self.core.counters.partitions,
            journalled_bytes: journal.journalled_bytes,
            unsettled_bytes: journal.unsettled_bytes,
            oldest_unsettled_ms: now.monotonic_ns.saturating_sub(since_ns) / 1_000_000,
            barriers_in_flight: self.core.store.groups_in_flight() as u64,
            topics_of_node: self.core.image.topic_count() as u64,
            partitions_of_node: self.core.image.partition_count() as u64,
            bounds: self.bounds(gauges),
            disk_bytes: space.map_or(0, |space| space.total_bytes),
            disk_usable_bytes: space.map_or(0, |space| space.usable_bytes),
            is_disk_filling: own_disk(&self.core).is_some_and(Disk::is_filling),
            is_retention_unconfirmed: self.core.image.shared().is_unconfirmed(),
            metadata_bytes: self.core.image.memory_bytes(self.core.cores) as u64,
            replica_bytes: self.core.counters.partitions * REPLICA_BYTES as u64,
            jobs_near_removal: self.queues.near_removal(&self.core, now),
            stalled_letters: self.queues.stalled_letters(&self.core, now),
            records_in: total.records_in,
            bytes_in: total.bytes_in,
            records_out: total.records_out,
            bytes_out: total.bytes_out,
            follower_bytes_out: self.core.meters.follower_bytes_out,
            cold_reads: gauges.counted.bounds.cold_reads,
            compaction: self.policies.compaction.figures(&self.core),
            tier: self.tier_figures(now),
            transactions: self.coordinators.transactions.figures(),
            scrub: scrub_figures(&self.core, repaired.unwrap_or_default()),
            groups: self.coordinators.groups.coordinator_figures(),
            cluster: self.cluster_figures(),
        }
    }

    fn cluster_figures(&self) -> Option<highwater_ops::figures::ClusterFigures> {
        let balancing = self.owners.metadata.balancing();
        cluster_figures(&self.core, &self.owners.member, balancing)
    }

    fn mode_figures(&self) -> highwater_ops::access::ModeFigures {
        highwater_ops::access::ModeFigures {
            mode: self.core.image.security.mode.name(),
            conflict: self.core.image.mode_conflict(),
        }
    }

    fn tier_figures(&self, now: Now) -> CoreTier {
        let totals = self.coordinators.transactions.coordinator().totals();
        let (image, node) = (&self.core.image, self.owners.metadata.node.as_ref());
        let catalog_fails = node.is_some_and(|it| it.publisher.problem.is_some())
            || image.tiers.phase == highwater_meta::image::tiers::Phase::Restoring;
        let read_only = image.tiers.archive.standing.read_only;
        // A claim that is under way ends by itself, or makes the catalog fail.
        let is_read_only = matches!(read_only, Some(ReadOnly::Recovered | ReadOnly::Mismatch))
            && !image.tiers.live.is_empty();
        let named = if catalog_fails || is_read_only {
            NAMES_MAX
        } else {
            0
        };
        let tiered = image.tiers.live.keys().filter_map(|id| image.topic(*id));

        CoreTier {
            catalog_fails,
            is_read_only,
            cut_off_topics: tiered.take(named).map(|it| it.name.to_string()).collect(),
            checkpoint: self.owners.checkpoints.figures(now),
            holds: totals.holds,
            held_ns: totals.held_ns,
            ..self.owners.bucket.figures(&self.core, now)
        }
    }

    /// The log of a partition of this core.
    fn log_of(&self, topic: &str, partition: u32) -> Option<LogId> {
        let entry = self.core.table.by_name(topic)?;
        match entry.owner(i32::try_from(partition).ok()?, self.core.cores)? {
            Owner::Here(log) => Some(log),
            Owner::Offline | Owner::Elsewhere(_) | Owner::OtherNode => None,
        }
    }

    fn slowest_partitions(&self, now: Now) -> Vec<SlowPartition> {
        let slowest = self.core.meters.slowest.recent(now.monotonic_ns);
        let named = slowest.filter_map(|(key, stored_ns)| {
            Some(SlowPartition {
                topic: self.core.image.topic(key.topic_id)?.name.to_string(),
                partition: key.partition.0,
                stored_ns,
            })
        });
        named.collect()
    }

    /// One log's share of its topic.
    fn share_of(&self, now: Now, log: LogId) -> TopicFigures {
        let meter = self.core.logs[log].meter;
        let compaction = self.policies.compaction.figures_of(&self.core, log);
        let tier = self.core.tiers.status(&self.core.store, log);
        TopicFigures {
            name: String::new(),
            partitions: 1,
            segments: self.core.store.segments(log).count() as u64,
            log_bytes: self.core.store.size_bytes(log),
            records_in: meter.records_in,
            bytes_in: meter.bytes_in,
            records_out: meter.records_out,
            bytes_out: meter.bytes_out,
            compaction: compaction.map(Into::into),
            transactions: transaction_figures(&self.core, now, log),
            mirror: None,
            tier: crate::owners::tiering::topic_figures(&self.core, log, tier.as_ref()),
            tier_blocked: tier.as_ref().map_or(0, |it| u64::from(it.is_blocked())),
            tier_failing: tier.map_or(0, |it| u64::from(it.problem.is_some())),
        }
    }

    /// A page looks at `partitions_max` indexes of the topic, so it may be empty and yet not the last.
    fn partition_figures(&self, topic: &str, from: u32, partitions_max: usize) -> Answer {
        let entry = self.core.table.by_name(topic);
        let mut indexes = from..entry.map_or(0, |entry| entry.partitions());
        let page = indexes.by_ref().take(partitions_max).filter_map(|index| {
            match entry?.owner(index as i32, self.core.cores)? {
                Owner::Here(log) => Some(self.partition(index, log)),
                Owner::Offline => {
                    let reason = entry?.offline_reason(index as i32)?;
                    Some(offline_partition(&self.core, index, reason))
                }
                Owner::Elsewhere(_) | Owner::OtherNode => None,
            }
        });
        Answer::Partitions {
            partitions: page.collect(),
            next: indexes.next(),
        }
    }

    fn partition(&self, partition: u32, log: LogId) -> PartitionFigures {
        let holes = self.core.store.all_holes(log).into_iter();
        let local_start = self.core.store.log_start(log);
        PartitionFigures {
            partition,
            core: self.core.id.0,
            log_start: self
                .core
                .tiers
                .start(log, local_start)
                .map_or(local_start, |_| self.core.log_start(log))
                .0,
            high_watermark: self.core.store.committed_end(log).0,
            log_end: self.core.store.log_end(log).0,
            log_bytes: self.core.store.size_bytes(log),
            segments: self.core.store.segments(log).count() as u64,
            leader_epoch: self.core.store.epoch(log).as_leader_epoch(),
            holes: holes.map(|hole| (hole.from, hole.to)).collect(),
            offline: None,
            vouched: !self.core.is_unverified(log),
            tier: crate::owners::tiering::partition_figures(&self.core, log),
            compaction: self.policies.compaction.figures_of(&self.core, log),
        }
    }

    /// The oldest connections, with the bytes in their send queues.
    fn first_connections(&self, gauges: &CoreGauges, count: usize) -> Vec<(ConnectionId, usize)> {
        let queues = BTreeMap::from_iter(gauges.send_queues.iter().copied());
        let mut ids = Vec::from_iter(self.core.connections.iter().map(|(id, _)| id));
        ids.sort_unstable();
        let first = ids.into_iter().take(count);
        first
            .map(|id| (id, queues.get(&id).copied().unwrap_or(0)))
            .collect()
    }

    /// `None` if the connection has left this core.
    fn connection_figures(
        &self,
        id: ConnectionId,
        send_queue_bytes: usize,
    ) -> Option<ConnectionFigures> {
        let connection = self.core.connections.get(id)?;
        let client = &connection.client;
        let text = |address: Option<std::net::SocketAddr>| {
            address.map_or_else(String::new, |address| address.to_string())
        };
        let session = connection.session.as_ref();
        Some(ConnectionFigures {
            core: self.core.id.0,
            peer: text(client.info.map(|info| info.peer)),
            listener: text(client.info.map(|info| info.local)),
            client_id: String::from_utf8_lossy(client.id.as_deref().unwrap_or_default())
                .into_owned(),
            software: client.software.as_deref().cloned(),
            requests_in_flight: connection.requests_in_flight() as u64,
            pending_fetches: connection.fetches.len() as u64,
            session_partitions: session.map_or(0, |session| session.partition_count() as u64),
            send_queue_bytes: send_queue_bytes as u64,
        })
    }
}
