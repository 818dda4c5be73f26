//! The bounds in force on this core: how much of each is used, and how often it was come to.

use highwater_base::account::Resource;
use highwater_base::allowance::Allowance;
use highwater_base::limits::{
    CONNECTION_ANSWER_BYTES_MAX, FETCH_SESSION_PARTITIONS_MAX, PRODUCERS_PER_PARTITION_MAX,
};
use highwater_ops::figures::{BoundFigure, BoundScope, Holder};
use highwater_port::CoreGauges;

use crate::base::connection::Connection;
use crate::shard::Shard;
use crate::shard::request_memory;

/// The parties that are reported for each resource.
const HOLDERS_MAX: usize = 5;

/// A bound of the process, the same on every core.
fn process(name: &'static str, limit: usize, used: Option<usize>) -> BoundFigure {
    BoundFigure {
        name,
        limit: limit as u64,
        used: used.map(|used| used as u64),
        met: None,
        scope: BoundScope::Process,
    }
}

/// A limit that the cores share.
pub(super) fn of_node(name: &'static str, allowance: &Allowance) -> BoundFigure {
    process(name, allowance.max(), Some(allowance.used()))
}

/// A bound of this core.
fn core(name: &'static str, limit: usize, used: usize) -> BoundFigure {
    BoundFigure {
        scope: BoundScope::Core,
        ..process(name, limit, Some(used))
    }
}

fn met(bound: BoundFigure, times: u64) -> BoundFigure {
    BoundFigure {
        met: Some(times),
        ..bound
    }
}

impl Shard {
    /// The memory of this core's groups.
    #[must_use]
    pub fn group_memory(&self) -> &highwater_groups::GroupMemory {
        &self.coordinators.groups.coordinator().memory
    }

    /// The node's largest holders. Only core 0 reports them.
    pub(super) fn holders(&self) -> Vec<Holder> {
        if self.core.id.0 > 0 {
            return Vec::new();
        }
        let holdings = self
            .core
            .connections
            .accounts
            .largest(HOLDERS_MAX)
            .into_iter();
        holdings
            .map(|it| Holder {
                party: it.party.to_string(),
                resource: it.resource.name().to_owned(),
                amount: it.amount as u64,
            })
            .collect()
    }

    /// All of them.
    pub(super) fn bounds(&self, gauges: &CoreGauges) -> Vec<BoundFigure> {
        let mut bounds = self.process_bounds(gauges);
        bounds.extend(self.connection_bounds(gauges));
        bounds.extend(self.memory_bounds(gauges));
        bounds.extend(self.coordinators.groups.group_bounds());
        bounds.extend(self.charged_bounds());
        let memory = self.core.store.producer_memory();
        let coordinator = self.coordinators.transactions.coordinator();
        let [ids, id_bytes] = coordinator.allowances();
        bounds.extend([
            met(
                of_node("transactional_ids", ids),
                coordinator.totals().evicted,
            ),
            of_node("transactional_id_memory_bytes", id_bytes),
            met(
                of_node("producer_memory_bytes", &memory.producers),
                memory.evicted,
            ),
            of_node("aborted_transaction_memory_bytes", &memory.aborted),
        ]);
        bounds
    }

    /// The node's limits whose use is the sum of the accounts.
    fn charged_bounds(&self) -> [BoundFigure; 4] {
        let (accounts, subscriptions) =
            (&self.core.connections.accounts, &self.fetches.subscriptions);
        let charged = |name, resource, limit| process(name, limit, Some(accounts.used(resource)));
        let share_sessions_max = self.core.node.config.group_share_max_share_sessions as usize;
        [
            charged(
                "share_sessions",
                Resource::ShareSessions,
                share_sessions_max,
            ),
            met(
                charged(
                    "subscribed_partitions",
                    Resource::SubscribedPartitions,
                    subscriptions.partitions_max,
                ),
                subscriptions.rejections,
            ),
            charged(
                "node_fetch_session_partitions",
                Resource::FetchSessionPartitions,
                self.fetches.session_partitions_max(),
            ),
            charged(
                "unsent_record_bytes",
                Resource::RecordBytes,
                accounts.record_bytes_max,
            ),
        ]
    }

    fn process_bounds(&self, gauges: &CoreGauges) -> Vec<BoundFigure> {
        let config = &self.core.node.config;
        let (topics, partitions) = (
            self.core.image.topic_count(),
            self.core.image.partition_count(),
        );
        let connections = process(
            "connections",
            gauges.process_connections_max,
            Some(gauges.process_connections),
        );
        let session_partitions = FETCH_SESSION_PARTITIONS_MAX;
        vec![
            met(connections, gauges.counted.clients.connections_refused),
            met(
                process("frame_receive_ms", config.frame_receive_timeout_ms, None),
                gauges.counted.clients.frames_late,
            ),
            process("topics", config.topics_max, Some(topics)),
            process("partitions", config.partitions_max, Some(partitions)),
            process("frame_bytes", config.frame_bytes_max, None),
            process("change_entries", request_memory::ENTRIES_MAX, None),
            process("producers_per_partition", PRODUCERS_PER_PARTITION_MAX, None),
            process("fetch_session_partitions", session_partitions, None),
            process("mail_in_a_row", gauges.mail_in_a_row_max, None),
            process("outside_messages", gauges.outside_messages_max, None),
            process("group_members", config.group_members_max, None),
        ]
    }

    fn connection_bounds(&self, gauges: &CoreGauges) -> Vec<BoundFigure> {
        let config = &self.core.node.config;
        let counted = &gauges.counted;
        let most = |count: fn(&Connection) -> usize| {
            let counts = self.core.connections.iter().map(|(_, one)| count(one));
            counts.max().unwrap_or(0)
        };
        let queues = gauges.send_queues.iter().map(|(_, bytes)| *bytes);
        let requests = core(
            "connection_requests",
            config.connection_requests_max,
            most(Connection::requests_in_flight),
        );
        let send_queue = core(
            "send_queue_bytes",
            gauges.send_queue_bytes_max,
            queues.max().unwrap_or(0),
        );
        // A core may have the sessions that the others leave.
        let own = self.core.counters.fetch_sessions as usize;
        let of_node = self.core.connections.accounts.used(Resource::FetchSessions);
        let sessions = core(
            "fetch_sessions",
            (config.fetch_sessions_max + own).saturating_sub(of_node),
            own,
        );
        let cold_reads = core("cold_reads", gauges.file_sends_max, gauges.file_sends);
        vec![
            met(requests, self.core.counters.pipelines_paused),
            core(
                "connection_answer_bytes",
                CONNECTION_ANSWER_BYTES_MAX,
                most(Connection::answer_bytes),
            ),
            met(send_queue, counted.clients.send_queue_full),
            met(sessions, self.core.counters.fetch_sessions_refused),
            met(cold_reads, counted.bounds.file_send_waits),
            core("open_files", gauges.open_files_max, gauges.open_files),
        ]
    }

    fn memory_bounds(&self, gauges: &CoreGauges) -> Vec<BoundFigure> {
        let config = &self.core.node.config;
        let (borrowed, borrowed_max) = self.core.store.borrowed_bytes();
        let journal = self.core.store.journal_figures();
        let unacknowledged = core(
            "unacknowledged_bytes",
            self.produces.backlog().bytes_max(),
            self.produces.backlog().bytes(),
        );
        let receive = core(
            "receive_buffer_bytes",
            gauges.receive_bytes_max,
            gauges.receive_bytes,
        );
        vec![
            met(unacknowledged, self.core.meters.deferrals),
            met(receive, gauges.counted.clients.receive_waits),
            met(
                core(
                    "unsent_response_bytes",
                    gauges.unsent_bytes_max,
                    gauges.unsent_bytes,
                ),
                gauges.counted.unsent_waits,
            ),
            core(
                "tail_cache_bytes",
                (config.tail_cache_mb << 20) + config.read_cache_bytes(),
                self.core.store.buffer_bytes(),
            ),
            core(
                "journal_bytes",
                journal.size_bytes as usize,
                journal.used_bytes as usize,
            ),
            core(
                "unsettled_memory_bytes",
                journal.pinned_bytes_max,
                journal.pinned_bytes,
            ),
            core("lent_bytes", borrowed_max, borrowed),
            // Cores lend records instead of copying them. The series stays for existing queries.
            core("foreign_copy_bytes", 64 << 20, 0),
            core(
                "barriers_in_flight",
                config.barriers_in_flight_max,
                self.core.store.groups_in_flight(),
            ),
        ]
    }
}
