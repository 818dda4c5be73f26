//! Every metric there is: name, type, help. `docs/metrics.md` explains each; a test keeps the two
//! equal. Names are a promise: one that is exported keeps its meaning.

/// What a metric is to Prometheus.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Counter,
    Gauge,
    Histogram,
}

/// One metric.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Metric {
    pub name: &'static str,
    pub kind: Kind,
    pub help: &'static str,
}

macro_rules! metrics {
    ($($constant:ident $kind:ident $name:literal $help:literal)*) => {
        $(pub const $constant: Metric = Metric { name: $name, kind: Kind::$kind, help: $help };)*
        /// All of them, in the order in which they are exported.
        pub const ALL: &[Metric] = &[$($constant),*];
    };
}

metrics! {
    INFO Gauge "highwater_info" "Always 1; version, node id and cluster id are labels."
    READY Gauge "highwater_ready" "1 when the node serves."
    CORES Gauge "highwater_cores" "Shards of the node, one thread each."
    TOPICS Gauge "highwater_topics" "Topics of the node."
    PARTITIONS Gauge "highwater_partitions" "Partitions of all topics."
    CLUSTER_JOINED Gauge "highwater_cluster_joined"
        "1 when the node has joined its cluster; always 1 on a standalone node."
    ACTIVE_CONTROLLER Gauge "highwater_active_controller"
        "1 when this node is the active controller of its cluster."
    CONTROLLER_KNOWN Gauge "highwater_controller_known"
        "1 when this node is the controller, or can reach it."
    NODES_UNREACHABLE Gauge "highwater_nodes_unreachable"
        "Other nodes of the cluster that cannot be reached from here."
    CLUSTER_VERSION Gauge "highwater_cluster_version"
        "Finalized cluster version; 0 on a standalone node."
    CLUSTER_VERSION_KNOWN Gauge "highwater_cluster_version_known"
        "Newest cluster version that this release supports; 0 on a standalone node."
    SETTINGS_DIFFERING Gauge "highwater_settings_differing"
        "Settings that decide what is kept and are not the same on all nodes."
    NODE_UNFIT Gauge "highwater_node_unfit"
        "1 while this node is unhealthy and asks the controller to move its leaderships."
    DEADLOCKED Gauge "highwater_partitions_deadlocked"
        "On the controller: partitions for which no election has ended for 10 s."
    BALANCER_MOVES Gauge "highwater_balancer_moves"
        "Reassignments in progress that the controller has started by itself."
    REFILLS Gauge "highwater_partitions_to_refill"
        "Partitions that still lack the replica of a replaced node."
    ELECTIONS_IN_DOUBT Counter "highwater_elections_in_doubt_total"
        "Elections that this node ended without all voters after another voter had stopped uncleanly."
    GOSSIP_SUSPECTED Gauge "highwater_gossip_nodes_suspected"
        "Other nodes that gossip suspects or considers down."
    GOSSIP_STALLED_CORES Gauge "highwater_gossip_stalled_cores"
        "Unresponsive cores of other nodes, as those nodes report."
    GOSSIP_METADATA_LAG Gauge "highwater_gossip_metadata_lag_records"
        "Records of the metadata log that another node has applied and this one has not."
    WITHOUT_LEADER Gauge "highwater_partitions_without_leader"
        "Partitions of the cluster without a leader that this node can reach."
    LED Gauge "highwater_partitions_led" "Partitions that a core leads."
    UNDER_REPLICATED Gauge "highwater_partitions_under_replicated"
        "Partitions that a core leads and of which not all replicas are in sync."
    UNDER_MIN_ISR Gauge "highwater_partitions_under_min_isr"
        "Partitions that a core leads and of which too few replicas are in sync for acks=all."
    OFFLINE Gauge "highwater_partitions_offline"
        "Partitions that could not be recovered and are not served."
    WITH_HOLES Gauge "highwater_partitions_with_holes"
        "Partitions with records that are lost or corrupt on disk."
    HOLE_OFFSETS Gauge "highwater_hole_offsets" "Offsets whose records are lost or corrupt on disk."
    UNVOUCHED Gauge "highwater_partitions_unvouched"
        "Partitions whose marks were lost, so that their log end is unverified."
    DISK_FULL Gauge "highwater_partitions_disk_full"
        "Partitions that reject records because the disk is full."
    DISK_FULL_SINCE Gauge "highwater_disk_full_since_seconds"
        "When the disk became full, as Unix time; 0 while all partitions accept records."
    DISK Gauge "highwater_disk_bytes" "Size of the volume that the data directory is on."
    DISK_USABLE Gauge "highwater_disk_usable_bytes" "Free space that the node may use on that \
        volume."
    QUARANTINE_TOPICS Gauge "highwater_quarantine_topics" "Topics whose data is in quarantine."
    QUARANTINE_BYTES Gauge "highwater_quarantine_bytes" "Bytes of data in quarantine."
    RESIDENT Gauge "highwater_process_resident_bytes" "Memory of the process that is resident."
    DESCRIPTORS Gauge "highwater_process_open_descriptors" "File descriptors that are open."
    DESCRIPTORS_MAX Gauge "highwater_process_descriptors_max" "File descriptors the process may open."
    CPU Counter "highwater_process_cpu_seconds_total" "Processor time of all threads."
    THREADS Gauge "highwater_process_threads" "Threads of the process."
    LOG_LINES_LOST Counter "highwater_log_lines_lost_total"
        "Log lines that could not be written, or came faster than they could."
    IO_DRIVER Gauge "highwater_io_driver_info"
        "1 for the driver that the cores run on, io_uring or epoll, and 0 for the other."
    START Gauge "highwater_process_start_time_seconds" "When the process started, as Unix time."
    BOUND_LIMIT Gauge "highwater_bound_limit" "Value of a limit."
    BOUND_USED Gauge "highwater_bound_used" "Current use of a limit."
    BOUND_MET Counter "highwater_bound_met_total"
        "How often a limit was reached, so that work waited or was rejected."
    BUDGET Gauge "highwater_memory_budget_bytes" "Limit of each part of the node's memory."
    REQUESTS Counter "highwater_requests_total" "Requests received from clients, by API."
    CONNECTIONS Gauge "highwater_connections" "Client connections a core serves."
    CLOSED Counter "highwater_connections_closed_total" "Connections that ended, by reason."
    CLIENTS Gauge "highwater_client_connections" "Connections by the client's software."
    IN_FLIGHT Gauge "highwater_requests_in_flight" "Requests in flight."
    PRODUCE Histogram "highwater_produce_seconds" "Produce: from arrival until the response is \
        ready."
    PRODUCE_QUEUE Histogram "highwater_produce_queue_seconds"
        "Produce: from arrival of a batch to its append."
    PRODUCE_DISK Histogram "highwater_produce_disk_seconds"
        "Produce: from the append of a batch to its being durable."
    PRODUCE_REPLICATION Histogram "highwater_produce_replication_seconds"
        "Produce: from a batch being durable here to enough other nodes having it."
    PRODUCE_REPLY Histogram "highwater_produce_reply_seconds"
        "Produce: from the response being ready until it is written to the socket."
    FETCH Histogram "highwater_fetch_seconds"
        "Fetch: from arrival until the response is ready, without the time it waited for records."
    FETCH_QUEUE Histogram "highwater_fetch_queue_seconds"
        "Fetch: from arrival until all partitions have been read once."
    FETCH_DISK Histogram "highwater_fetch_disk_seconds"
        "Fetch: time spent looking up a position on disk."
    FETCH_REPLY Histogram "highwater_fetch_reply_seconds"
        "Fetch: from the response being ready until it is written to the socket, files included."
    FETCH_WAIT Histogram "highwater_fetch_wait_seconds"
        "Fetch: time spent waiting for more records."
    BARRIER Histogram "highwater_barrier_seconds"
        "Disk: from a group's writes being issued to all of them being durable."
    TURN Histogram "highwater_turn_seconds" "From a turn's first input to its end."
    MAIL Gauge "highwater_mail_waiting" "Queued cross-core messages."
    DEFERRED Gauge "highwater_deferred_connections"
        "Connections whose produce request waits for the disk to catch up."
    DEFERRALS Counter "highwater_deferrals_total"
        "How often a produce request had to wait for the disk to catch up."
    UNACKNOWLEDGED Gauge "highwater_unacknowledged_bytes" "Bytes appended that are not durable yet."
    PENDING_PRODUCES Gauge "highwater_pending_produces" "Produce requests that wait for a result."
    PENDING_FETCHES Gauge "highwater_pending_fetches" "Fetch requests in flight."
    PARKED_FETCHES Gauge "highwater_parked_fetches"
        "Fetch requests that wait for records, of those pending."
    SEND_QUEUE Gauge "highwater_send_queue_bytes" "Responses that are not written to their \
        sockets yet."
    FORWARDED Counter "highwater_forwarded_bytes_total"
        "Record bytes sent to or taken from other cores on behalf of clients."
    TAIL_CACHE Gauge "highwater_tail_cache_bytes" "Memory of append windows and recent records."
    OPEN_FILES Gauge "highwater_open_files" "Data files a core has open."
    SESSIONS Gauge "highwater_fetch_sessions" "Incremental fetch sessions."
    ALLOCATIONS Counter "highwater_allocations_total" "Heap allocations of a core's thread."
    MESSAGES Counter "highwater_cross_core_messages_total" "Messages that a core sent to other cores."
    COPIED Counter "highwater_copied_bytes_total" "Bytes that a core copied between buffers, without TLS."
    ZEROED Counter "highwater_zeroed_bytes_total" "Bytes of new buffers that a core took outside its arena."
    CORE_PARTITIONS Gauge "highwater_core_partitions" "Partitions a core owns."
    BARRIERS Gauge "highwater_barriers_in_flight" "Groups of writes in flight."
    JOURNALLED Counter "highwater_journalled_bytes_total" "Bytes of batches written to a core's \
        journal."
    SETTLED Counter "highwater_journal_settled_bytes_total" "Journal bytes that have been flushed \
        to their segments."
    UNSETTLED Gauge "highwater_journal_unsettled_bytes" "Bytes of batches that only the journal has."
    UNSETTLED_AGE Gauge "highwater_journal_oldest_unsettled_seconds"
        "Age of the oldest bytes that only the journal has."
    RECORDS_IN Counter "highwater_records_in_total" "Records appended on a core."
    BYTES_IN Counter "highwater_bytes_in_total" "Bytes of batches appended on a core."
    RECORDS_OUT Counter "highwater_records_out_total"
        "Offsets fetched, on the core that owns the partition."
    BYTES_OUT Counter "highwater_bytes_out_total"
        "Bytes of batches sent to consumers, from the core that owns the partition."
    FOLLOWER_BYTES_OUT Counter "highwater_follower_bytes_out_total"
        "Bytes of batches sent to consumers of partitions that other nodes lead."
    COLD_READS Counter "highwater_cold_reads_total"
        "Chunks of files for consumers that had to be read from the disk first."
    SCRUB_BYTES Counter "highwater_scrub_bytes_total"
        "Bytes of batches that the scrubber has read and checked."
    SCRUB_HOLES Counter "highwater_scrub_holes_total"
        "Ranges of corrupt records that the scrubber has found."
    SCRUB_PASSES Counter "highwater_scrub_passes_total"
        "Completed scrub passes."
    SCRUB_LOGS Gauge "highwater_scrub_logs"
        "Logs of the current pass, counted twice: for sealed segments, and for active ones."
    SCRUB_LOGS_DONE Gauge "highwater_scrub_logs_done" "Logs of the current pass that are done."
    SCRUB_LAST_PASS Gauge "highwater_scrub_last_pass_began_seconds"
        "When the last pass that ended began, in seconds since 1970; 0 before that."
    REPAIRED_BATCHES Counter "highwater_repaired_batches_total"
        "Corrupt batches that were repaired from another replica."
    REPAIRED_BYTES Counter "highwater_repaired_bytes_total" "Their bytes."
    DIGESTS_EQUAL Counter "highwater_digests_equal_total"
        "Ranges of records in which a replica here was found equal to its leader."
    DIGESTS_DIFFERENT Counter "highwater_digests_different_total"
        "Ranges in which a replica here differs from its leader, although all checksums are valid."
    DIGESTS_SKIPPED Counter "highwater_digests_skipped_total"
        "Ranges of records that were not compared."
    TOPIC_RECORDS_IN Counter "highwater_topic_records_in_total" "Records appended."
    TOPIC_BYTES_IN Counter "highwater_topic_bytes_in_total" "Bytes of batches appended."
    TOPIC_RECORDS_OUT Counter "highwater_topic_records_out_total"
        "Offsets fetched."
    TOPIC_BYTES_OUT Counter "highwater_topic_bytes_out_total" "Bytes of batches sent to consumers."
    TOPIC_LOG Gauge "highwater_topic_log_bytes" "Bytes of batches in the logs."
    TOPIC_PARTITIONS Gauge "highwater_topic_partitions" "Partitions of the topic."
    TOPIC_SEGMENTS Gauge "highwater_topic_segments" "Segments of the topic's logs."
    TRANSACTIONS_OPEN Gauge "highwater_transactions_open"
        "Open transactions, counted in each replica of the topic."
    TRANSACTION_OLDEST Gauge "highwater_transaction_oldest_open_seconds"
        "Age of the oldest open transaction, which read_committed consumers wait for."
    TRANSACTIONS_RETAINED Gauge "highwater_transactions_aborted_retained"
        "Aborted transactions in the partition that retains the most."
    LOGINS Counter "highwater_logins_total"
        "Logins by SASL or by certificate, repeated ones included."
    LOGINS_FAILED Counter "highwater_logins_failed_total"
        "Failed TLS handshakes and SASL logins."
    DENIALS Counter "highwater_authorization_denials_total"
        "Operations that the ACLs deny, in the mode audit too."
    MODE Gauge "highwater_authorization_mode"
        "The authorization mode in force: 0 is off, 1 is audit and 2 is enforce."
    MODE_CONFLICT Gauge "highwater_authorization_mode_conflict"
        "1 while the nodes' files disagree about the mode, or a run-time setting weakens theirs."
    THROTTLED Counter "highwater_quota_throttled_seconds_total"
        "Time for which quotas have paused connections."
    CERTIFICATE_EXPIRY Gauge "highwater_certificate_expiry_seconds"
        "Time until the certificate chain of a listener expires."
    RELOADS_FAILING Gauge "highwater_key_reloads_failing"
        "Certificates and key sets that could not be reloaded; the previous ones are in use."
    OPEN_LISTENERS Gauge "highwater_open_listeners"
        "Ports beyond loopback that need no credentials."
    AUDIT_LOST Counter "highwater_audit_entries_lost_total"
        "Entries that the audit log could not queue or write."
    TRANSACTIONAL_IDS Gauge "highwater_transactional_ids"
        "Transactional ids that the core coordinates."
    TRANSACTIONS_COMMITTED Counter "highwater_transactions_committed_total"
        "Transactions that were committed."
    TRANSACTIONS_ABORTED Counter "highwater_transactions_aborted_total"
        "Transactions that were aborted, timeouts included."
    TRANSACTIONS_TIMED_OUT Counter "highwater_transactions_timed_out_total"
        "Transactions that exceeded their timeout."
    TRANSACTION_PARTITIONS_CORRUPT Gauge "highwater_transaction_partitions_corrupt"
        "Partitions of __transaction_state that lack records and serve no producer."
    COMPACTION_DIRTY Gauge "highwater_compaction_dirty_bytes"
        "Bytes of a compacted topic that no pass has covered yet."
    COMPACTION_LAST_PASS Gauge "highwater_compaction_last_pass_seconds"
        "When a partition of the topic was last compacted, in seconds since 1970; 0 before that."
    COMPACTION_BLOCKED Gauge "highwater_compaction_blocked_partitions"
        "Partitions led here whose last pass failed."
    COMPACTION_PURGE_DELAYED Gauge "highwater_compaction_purge_delayed_partitions"
        "Partitions led here whose expired tombstones stay because of the replica on this node."
    COMPACTION_PASSES Counter "highwater_compaction_passes_total" "Completed passes of compaction."
    COMPACTION_READ Counter "highwater_compaction_read_bytes_total" "Bytes of batches that they filtered."
    COMPACTION_WRITTEN Counter "highwater_compaction_written_bytes_total" "Bytes of batches that they kept."
    COMPACTION_COPIED Counter "highwater_compaction_copied_bytes_total"
        "Bytes of compacted files received from other replicas."
    TOPICS_AGGREGATED Gauge "highwater_topics_aggregated"
        "Topics beyond metrics_topics_max, added up under an empty name."
    GROUPS Gauge "highwater_groups" "Consumer groups by state."
    GROUP_REBALANCES Counter "highwater_group_rebalances_total"
        "Generations of groups whose assignment became durable."
    GROUP_JOINS Counter "highwater_group_joins_total" "JoinGroup requests."
    GROUP_EXPIRATIONS Counter "highwater_group_member_expirations_total"
        "Members removed because a timeout of theirs passed."
    GROUP_COMMITS Counter "highwater_group_commits_total" "OffsetCommit requests."
    GROUP_OFFSETS_COMMITTED Counter "highwater_group_offsets_committed_total"
        "Partitions whose offset was committed durably."
    GROUP_OFFSETS_EXPIRED Counter "highwater_group_offsets_expired_total"
        "Offsets removed because their retention had passed."
    GROUP_RECORDS_SKIPPED Counter "highwater_group_records_skipped_total"
        "Records of other protocols that were skipped while loading."
    GROUP_SNAPSHOTS Counter "highwater_group_snapshots_total"
        "Rewrites of the live records of a __consumer_offsets partition."
    GROUP_WRITES_FAILED Counter "highwater_group_writes_failed_total" "Writes that were aborted."
    GROUP_PENDING_WRITES Gauge "highwater_group_pending_writes" "Writes that are not durable yet."
    GROUP_WAITING Gauge "highwater_group_requests_waiting"
        "Group requests that wait for a response."
    GROUP_LOADING Gauge "highwater_group_partitions_loading"
        "Partitions whose groups are not served yet because their offsets are being read."
    GROUP_DAMAGED Gauge "highwater_group_partitions_damaged"
        "Partitions of __consumer_offsets with lost records."
    GROUP_UNAVAILABLE Gauge "highwater_group_partitions_unavailable"
        "Partitions of __consumer_offsets that could not be recovered: their groups have no \
         coordinator."
    GROUP_UNCERTAIN Gauge "highwater_group_offsets_uncertain"
        "Known offsets that clients do not get, because a later commit may be lost."
    GROUP_LOG Gauge "highwater_group_log_bytes" "Bytes in __consumer_offsets."
    GROUP_MEMBERS Gauge "highwater_group_members" "Members of a group."
    GROUP_GENERATION Gauge "highwater_group_generation" "The generation of a group."
    GROUP_COMMITTED Gauge "highwater_group_committed_offset" "The offset a group has committed."
    GROUP_LAG Gauge "highwater_group_lag_records"
        "Records between a group's committed offset and the high-water mark."
    GROUP_TIME_LAG Gauge "highwater_group_lag_seconds"
        "How old the first record is that a group has not read."
    GROUP_SERIES_LEFT_OUT Gauge "highwater_group_series_left_out"
        "Groups and committed offsets that are not exported because there are too many."
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    const DOCUMENT: &str = include_str!("../../../docs/metrics.md");

    #[test]
    fn every_metric_is_documented_and_nothing_else() {
        let documented: BTreeSet<&str> = DOCUMENT
            .lines()
            .filter(|line| line.starts_with("| `highwater_"))
            .filter_map(|row| row.split('|').nth(1))
            .flat_map(|names| names.split('`').skip(1).step_by(2))
            .collect();
        let exported: BTreeSet<&str> = ALL.iter().map(|metric| metric.name).collect();
        assert_eq!(exported.len(), ALL.len(), "a name is used twice");
        assert_eq!(documented, exported);
    }

    #[test]
    fn names_follow_the_conventions() {
        for metric in ALL {
            assert!(metric.name.starts_with("highwater_"), "{}", metric.name);
            assert_eq!(
                metric.name.ends_with("_total"),
                metric.kind == Kind::Counter,
                "{}",
                metric.name
            );
            if metric.kind == Kind::Histogram {
                assert!(metric.name.ends_with("_seconds"), "{}", metric.name);
            }
            assert!(metric.help.ends_with('.'), "{}", metric.name);
        }
    }
}
