//! The metrics, one declaration each: type, name, the method of [`Samples`] that reads it, and help text.
//!
//! `scripts/reference` writes the tables of `docs/metrics.md` from this file. A doc comment begins a row,
//! for the metrics up to the next one. An exported name keeps its meaning.

use std::sync::atomic::Ordering;

use highwater_security::authorizer::Mode;

use crate::figures::BoundScope;
use crate::metrics::Samples;

/// What a metric is to Prometheus.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Counter,
    Gauge,
    Histogram,
}

/// One metric.
#[derive(Clone, Copy, Debug)]
pub struct Metric {
    pub name: &'static str,
    pub kind: Kind,
    pub help: &'static str,
    pub(crate) write: fn(&mut Samples<'_>),
}

macro_rules! metrics {
    ($($(#[$manual:meta])* $kind:ident $name:literal $source:ident($($value:expr)?) $help:literal)*) => {
        /// All metrics, in the order in which they are exported.
        pub const ALL: &[Metric] = &[
            $(Metric { name: $name, kind: Kind::$kind, help: $help, write: |it| it.$source($($value)?) }),*
        ];
    };
}

metrics! {
    // ## Node
    /// Always 1, with the labels `version`, `node_id` and `cluster_id`.
    Gauge "highwater_info" info() "Always 1; version, node id and cluster id are labels."
    /// 1 when the node serves clients. During startup and shutdown `/metrics` returns 503.
    Gauge "highwater_ready" node(|it| it.is_ready) "1 when the node serves."
    /// 1 for each [`condition`](health.md#conditions) that holds on this node, with its `severity`.
    Gauge "highwater_health_condition" conditions()
        "1 for each condition that holds on this node, and 0 for the others."
    /// 1 for the [`driver`](install.md#io-driver) in use, `io_uring` or `epoll`.
    Gauge "highwater_io_driver_info" drivers()
        "1 for the driver that the cores run on, io_uring or epoll, and 0 for the other."
    /// Shards, topics and partitions of the node.
    Gauge "highwater_cores" node(|it| it.cores.len()) "Shards of the node, one thread each."
    Gauge "highwater_topics" first_core(|it| it.topics_of_node) "Topics of the node."
    Gauge "highwater_partitions" first_core(|it| it.partitions_of_node) "Partitions of all topics."
    /// Resident memory. Most of it is the [cache](sizing.md#the-cache), which fills and stays.
    Gauge "highwater_process_resident_bytes" node(|it| it.process.resident_bytes)
        "Memory of the process that is resident."
    /// Open file descriptors, and their limit.
    Gauge "highwater_process_open_descriptors" node(|it| it.process.open_descriptors)
        "File descriptors that are open."
    Gauge "highwater_process_descriptors_max" node(|it| it.process.descriptors_max)
        "File descriptors the process may open."
    /// CPU time. `idle = "spin"` counts as busy.
    Counter "highwater_process_cpu_seconds_total" node(|it| it.process.cpu_seconds)
        "Processor time of all threads."
    /// Periods of the cgroup's CPU limit, those in which it stopped the node, and for how long. They are of
    /// the nearest cgroup with a limit, and absent if none reports them.
    Counter "highwater_cgroup_cpu_periods_total" if_known(|it| it.process.cpu_periods)
        "Periods of the cgroup's CPU limit in which it has run."
    Counter "highwater_cgroup_cpu_throttled_periods_total" if_known(|it| it.process.cpu_throttled_periods)
        "Periods in which the cgroup has used up its CPU quota."
    Counter "highwater_cgroup_cpu_throttled_seconds_total" if_known(|it| it.process.cpu_throttled_seconds)
        "Time for which the cgroup's CPU limit has stopped it, summed over CPUs."
    /// One per core, and helpers, of which up to 64 per core do disk I/O.
    Gauge "highwater_process_threads" node(|it| it.process.threads) "Threads of the process."
    /// Unix time of the start.
    Gauge "highwater_process_start_time_seconds" node(|it| it.node.started_ms as f64 / 1e3)
        "When the process started, as Unix time."
    /// Log lines dropped because the output was closed or too slow.
    Counter "highwater_log_lines_lost_total" node(|it| it.process.log_lines_lost)
        "Log lines that could not be written, or came faster than they could."

    // ## Cluster
    /// 1 once the node has joined. At 0 it serves no clients.
    Gauge "highwater_cluster_joined" node(|it| it.cluster().joined)
        "1 when the node has joined its cluster; always 1 on a standalone node."
    /// 1 on the active controller (`ActiveControllerCount`).
    Gauge "highwater_active_controller" node(|it| it.cluster().coordinator == Some(it.node.node_id))
        "1 when this node is the active controller of its cluster."
    /// 1 if the node is the controller or reaches it. At 0 it cannot change topics.
    Gauge "highwater_controller_known" node(|it| it.cluster().coordinator.is_some())
        "1 when this node is the controller, or can reach it."
    /// Registered nodes that this one cannot reach; `/health` names them.
    Gauge "highwater_nodes_unreachable" node(|it| it.cluster().unreachable.len())
        "Other nodes of the cluster that cannot be reached from here."
    /// The [cluster version](operations.md#restarts-and-upgrades), and the newest of this release; 0 if
    /// standalone.
    Gauge "highwater_cluster_version" node(|it| it.cluster().version)
        "Finalized cluster version; 0 on a standalone node."
    Gauge "highwater_cluster_version_known" node(|it| it.cluster().version_known)
        "Newest cluster version that this release supports; 0 on a standalone node."
    /// [Shared settings](configuration.md#settings-that-a-cluster-shares) that differ between nodes.
    Gauge "highwater_settings_differing" node(|it| it.cluster().differing_settings.len())
        "Settings that decide what is kept and are not the same on all nodes."
    /// 1 while a full or stalled disk or a hung core makes the node ask others to lead.
    Gauge "highwater_node_unfit" node(|it| it.cluster().ailment.is_some())
        "1 while this node is unhealthy and asks the controller to move its leaderships."
    /// On the controller: elections that have not completed for 10 s.
    Gauge "highwater_partitions_deadlocked" node(|it| it.cluster().deadlocked)
        "On the controller: partitions for which no election has ended for 10 s."
    /// Running reassignments that the controller started; equal on all nodes.
    Gauge "highwater_balancer_moves" node(|it| it.cluster().automatic_moves)
        "Reassignments in progress that the controller has started by itself."
    /// Partitions that lack the replica of a replaced node. They also count as under-replicated.
    Gauge "highwater_partitions_to_refill" node(|it| it.cluster().refills_left)
        "Partitions that still lack the replica of a replaced node."
    /// [Elections in doubt](operations.md#after-an-unclean-stop) that this node ended.
    Counter "highwater_elections_in_doubt_total" node(|it| it.cluster().elections_in_doubt)
        "Elections that this node ended without all voters after another voter had stopped uncleanly."
    /// Nodes that gossip suspects. Fewer than are unreachable: a broken link. More: UDP is blocked.
    Gauge "highwater_gossip_nodes_suspected" node(|it| it.cluster().suspected)
        "Other nodes that gossip suspects or considers down."
    /// Hung cores of other nodes, which cannot serve their own metrics.
    Gauge "highwater_gossip_stalled_cores" node(|it| it.cluster().stalled_cores)
        "Unresponsive cores of other nodes, as those nodes report."
    /// Metadata records that only other nodes have applied. While above 0, leaders may be stale.
    Gauge "highwater_gossip_metadata_lag_records" node(|it| it.cluster().metadata_lag_records)
        "Records of the metadata log that another node has applied and this one has not."
    /// Of the whole cluster (`OfflinePartitionsCount`); aggregate with `max`. Absent while this node lags
    /// in the metadata.
    Gauge "highwater_partitions_without_leader"
        if_known(|it| it.cluster().judge_leaders(it.damage.iter().map(|core| &core.replicas)))
        "Partitions of the cluster without a leader that this node can reach."
    /// By `core` (`LeaderCount`).
    Gauge "highwater_partitions_led" damage(|it| it.replicas.led) "Partitions that a core leads."
    /// Led by the `core`, with a replica out of sync (`UnderReplicatedPartitions`). A single lagging or
    /// corrupt replica may not count, and new replicas of a reassignment do not.
    Gauge "highwater_partitions_under_replicated" damage(|it| it.replicas.under_replicated)
        "Partitions that a core leads and of which not all replicas are in sync."
    /// Led by the `core`, with too few replicas for `acks=all` (`UnderMinIsrPartitionCount`).
    Gauge "highwater_partitions_under_min_isr" damage(|it| it.replicas.under_min_isr)
        "Partitions that a core leads and of which too few replicas are in sync for acks=all."

    // ## Corruption and disk space
    /// Not recovered at startup, by `core`. They return KAFKA_STORAGE_ERROR; run `highwater log verify`.
    Gauge "highwater_partitions_offline" damage(|it| it.offline)
        "Partitions that could not be recovered and are not served."
    /// Partitions and offsets with [corrupt records](operations.md#corruption), by `core`.
    Gauge "highwater_partitions_with_holes" damage(|it| it.with_holes)
        "Partitions with records that are lost or corrupt on disk."
    Gauge "highwater_hole_offsets" damage(|it| it.hole_offsets)
        "Offsets whose records are lost or corrupt on disk."
    /// Log ends that are unverified because `marks/` was lost, by `core`.
    Gauge "highwater_partitions_unvouched" damage(|it| it.unvouched)
        "Partitions whose marks were lost, so that their log end is unverified."
    /// Partitions that reject records for a full disk, and the Unix time of the first, by `core`.
    Gauge "highwater_partitions_disk_full" damage(|it| it.disk_full)
        "Partitions that reject records because the disk is full."
    Gauge "highwater_disk_full_since_seconds" damage(|it| it.disk_full_since_ms.unwrap_or(0).max(0) / 1000)
        "When the disk became full, as Unix time; 0 while all partitions accept records."
    /// Size and free space of the volume, refreshed every 5 s; 0 if unknown.
    Gauge "highwater_disk_bytes" first_core(|it| it.disk_bytes)
        "Size of the volume that the data directory is on."
    Gauge "highwater_disk_usable_bytes" first_core(|it| it.disk_usable_bytes)
        "Free space that the node may use on that volume."
    /// Data in `quarantine/` by `reason`, refreshed at most every 10 s.
    Gauge "highwater_quarantine_topics" quarantine(|it| it.topics) "Topics whose data is in quarantine."
    Gauge "highwater_quarantine_bytes" quarantine(|it| it.bytes) "Bytes of data in quarantine."
    /// Bytes verified, corrupt ranges found and passes completed by a core's scrubber.
    Counter "highwater_scrub_bytes_total" core(|it| it.scrub.bytes)
        "Bytes of batches that the scrubber has read and checked."
    Counter "highwater_scrub_holes_total" core(|it| it.scrub.holes)
        "Ranges of corrupt records that the scrubber has found."
    Counter "highwater_scrub_passes_total" core(|it| it.scrub.passes) "Completed scrub passes."
    /// Progress of the pass. Each log counts twice: for its sealed segments, then for the last.
    Gauge "highwater_scrub_logs" core(|it| it.scrub.logs)
        "Logs of the current pass, counted twice: for sealed segments, and for active ones."
    Gauge "highwater_scrub_logs_done" core(|it| it.scrub.logs_done)
        "Logs of the current pass that are done."
    /// Unix time, of the last complete pass. If twice `scrub_interval_hours` ago, the rate is too low or
    /// writes leave no gaps.
    Gauge "highwater_scrub_last_pass_began_seconds" core(|it| it.scrub.last_pass_began_seconds)
        "When the last pass that ended began, in seconds since 1970; 0 before that."
    /// Replaced from another replica. Growth means that the device loses data.
    Counter "highwater_repaired_batches_total" core(|it| it.scrub.repaired_batches)
        "Corrupt batches that were repaired from another replica."
    Counter "highwater_repaired_bytes_total" core(|it| it.scrub.repaired_bytes) "Their bytes."
    /// Scrubbed ranges in which a replica here equals its leader, and differs despite valid checksums.
    Counter "highwater_digests_equal_total" core(|it| it.scrub.digests_equal)
        "Ranges of records in which a replica here was found equal to its leader."
    Counter "highwater_digests_different_total" core(|it| it.scrub.digests_different)
        "Ranges in which a replica here differs from its leader, although all checksums are valid."
    /// Ranges not compared: the replica lagged, was corrupt, had deleted them or scrubs more slowly.
    Counter "highwater_digests_skipped_total" core(|it| it.scrub.digests_skipped)
        "Ranges of records that were not compared."

    // ## Limits
    /// The effective value of a [limit](internals/limits.md), by `bound` and, if per core, `core`.
    Gauge "highwater_bound_limit" bound(|it| (Some(it.limit), it.scope)) "Value of a limit."
    /// Its use, or the highest of any connection; absent where counting is costly. `group_memory_bytes`
    /// includes the [reserve for failovers](sizing.md#state-of-clients). `node_groups` covers all cores,
    /// and a core's `groups` may use what the others leave.
    Gauge "highwater_bound_used" bound(|it| (it.used, it.scope)) "Current use of a limit."
    /// How often it was reached. For `producer_memory_bytes` and `transactional_ids`, evictions.
    Counter "highwater_bound_met_total" bound(|it| (it.met, BoundScope::Core))
        "How often a limit was reached, so that work waited or was rejected."
    /// The [memory budget](sizing.md#memory), by `pool`. The pool `copies` and the use of
    /// `foreign_copy_bytes` are always 0.
    Gauge "highwater_memory_budget_bytes" budget() "Limit of each part of the node's memory."

    // ## Clients and security
    /// By `core` and `api`. As much Metadata as Produce means that clients keep reconnecting.
    Counter "highwater_requests_total" requests() "Requests received from clients, by API."
    /// Requests without a response, including waiting fetches.
    Gauge "highwater_requests_in_flight" core(|it| it.requests_in_flight) "Requests in flight."
    /// By `core`.
    Gauge "highwater_connections" core(|it| it.connections) "Client connections a core serves."
    /// By `core` and `reason`: `client` or `network` (by the other side), `tls` or `http` (another
    /// protocol), `stalled` (too slow while memory was needed), `share` (above its party's share),
    /// `frame_length` or `request` (invalid), `late` (a large request timed out), `login`.
    Counter "highwater_connections_closed_total" closed() "Connections that ended, by reason."
    /// By `software` and `version` of ApiVersions, or `(unknown)`. Beyond 64 per core: `(others)`.
    Gauge "highwater_client_connections" clients() "Connections by the client's software."
    /// The five largest holders of each [`resource`](internals/sharing.md#accounts), by `party`.
    Gauge "highwater_party_held" holders() "What a principal or address makes this node hold."
    /// By SASL or certificate, including re-authentications.
    Counter "highwater_logins_total" core(|it| it.security.logins)
        "Logins by SASL or by certificate, repeated ones included."
    /// Failed TLS handshakes and SASL logins.
    Counter "highwater_logins_failed_total" core(|it| it.security.failed_logins)
        "Failed TLS handshakes and SASL logins."
    /// Logins that the node could not check. Their clients retry.
    Counter "highwater_logins_unchecked_total"
        node(|it| it.node.security.login_health.unchecked.load(Ordering::Relaxed))
        "Logins that the node could not check; their clients retry."
    /// Token issuers without any keys, plus 1 while the keytab or the replay cache is unusable.
    Gauge "highwater_login_methods_failing"
        node(|it| it.node.security.login_health.failing_methods(&it.node.security.tokens))
        "Token issuers without any keys, plus 1 while the keytab or the replay cache is unusable."
    /// Accepted tokens without a list of groups at `oauth_groups_claim`.
    Counter "highwater_tokens_with_unknown_groups_total"
        node(|it| it.node.security.tokens_with_unknown_groups())
        "Accepted tokens without a list of groups; the denials of groups apply to them."
    /// Operations that ACLs deny, also in the mode `audit`.
    Counter "highwater_authorization_denials_total" denials()
        "Operations that the ACLs deny, in the mode audit too."
    /// 0 is `off`, 1 `audit` and 2 `enforce`.
    Gauge "highwater_authorization_mode"
        first_core(|it| Mode::NAMES.iter().position(|name| *name == it.authorization.mode).unwrap_or(0))
        "The authorization mode in force: 0 is off, 1 is audit and 2 is enforce."
    /// 1 while the nodes' files disagree, or a run-time setting is weaker.
    Gauge "highwater_authorization_mode_conflict" first_core(|it| it.authorization.conflict.is_some())
        "1 while the nodes' files disagree about the mode, or a run-time setting weakens theirs."
    /// Pauses by quotas, summed over connections.
    Counter "highwater_quota_throttled_seconds_total"
        node(|it| it.cores.iter().map(|core| core.security.throttled_ns as f64 / 1e9).sum::<f64>())
        "Time for which quotas have paused connections."
    /// Time until a chain expires, by `listener`. `NAME:ca` is the first CA of its trust file to expire.
    Gauge "highwater_certificate_expiry_seconds" certificates()
        "Time until the certificate chain or a trusted CA of a listener expires."
    /// Time until a revocation list is due for its next update, by `listener`.
    Gauge "highwater_revocation_list_expiry_seconds" revocation_lists()
        "Time until a revocation list of a listener is due for its next update."
    /// Certificates, secrets and token keys whose last reload failed.
    Gauge "highwater_key_reloads_failing"
        node(|it| it.node.security.failing_reloads.load(Ordering::Relaxed))
        "Certificates and key sets that could not be reloaded; the previous ones are in use."
    /// Ports beyond loopback that need no credentials.
    Gauge "highwater_open_listeners" node(|it| it.node.security.open_listeners)
        "Ports beyond loopback that need no credentials."
    /// Entries that the audit log could not queue or write.
    Counter "highwater_audit_entries_lost_total"
        node(|it| it.node.security.audit.as_ref().map_or(0, |log| log.lost()))
        "Entries that the audit log could not queue or write."

    // ## Latency
    /// From arrival until the response is ready. Excludes `acks=0`.
    Histogram "highwater_produce_seconds" times(|it| &it.produce)
        "Produce: from arrival until the response is ready."
    /// Until the append: back pressure, or a hop between cores.
    Histogram "highwater_produce_queue_seconds" times(|it| &it.produce_queue)
        "Produce: from arrival of a batch to its append."
    /// From append to durable. If barriers are fast, turns are long or `barriers_in_flight_max` is reached.
    Histogram "highwater_produce_disk_seconds" times(|it| &it.produce_disk)
        "Produce: from the append of a batch to its being durable."
    /// From then until a quorum has the batch; 0 for `acks=1`.
    Histogram "highwater_produce_replication_seconds" times(|it| &it.produce_replication)
        "Produce: from a batch being durable here to enough other nodes having it."
    /// From a ready response until the kernel has it, including reads from files.
    Histogram "highwater_produce_reply_seconds" times(|it| &it.produce_reply)
        "Produce: from the response being ready until it is written to the socket."
    Histogram "highwater_fetch_reply_seconds" times(|it| &it.fetch_reply)
        "Fetch: from the response being ready until it is written to the socket, files included."
    /// From arrival until the response is ready, without the wait for records.
    Histogram "highwater_fetch_seconds" times(|it| &it.fetch)
        "Fetch: from arrival until the response is ready, without the time it waited for records."
    /// Until every partition was checked once, also on other cores.
    Histogram "highwater_fetch_queue_seconds" times(|it| &it.fetch_queue)
        "Fetch: from arrival until all partitions have been read once."
    /// Locating an offset on disk, for fetches that had to.
    Histogram "highwater_fetch_disk_seconds" times(|it| &it.fetch_disk)
        "Fetch: time spent looking up a position on disk."
    /// Waiting for `fetch.min.bytes`. High is normal.
    Histogram "highwater_fetch_wait_seconds" times(|it| &it.fetch_wait)
        "Fetch: time spent waiting for more records."
    /// From issuing a group of writes until all are durable.
    Histogram "highwater_barrier_seconds" times(|it| &it.barrier)
        "Disk: from a group's writes being issued to all of them being durable."
    /// A turn of the event loop. Milliseconds mean very large requests or a shared CPU.
    Histogram "highwater_turn_seconds" times(|it| &it.turn) "From a turn's first input to its end."

    // ## Cores
    /// Partitions that the core owns.
    Gauge "highwater_core_partitions" core(|it| it.partitions) "Partitions a core owns."
    /// Appended, including `__consumer_offsets`. Bytes are as on disk.
    Counter "highwater_records_in_total" core(|it| it.records_in) "Records appended on a core."
    Counter "highwater_bytes_in_total" core(|it| it.bytes_in) "Bytes of batches appended on a core."
    /// Fetched, on the partition's core. Records are counted in offsets.
    Counter "highwater_records_out_total" core(|it| it.records_out)
        "Offsets fetched, on the core that owns the partition."
    Counter "highwater_bytes_out_total" core(|it| it.bytes_out)
        "Bytes of batches sent to consumers, from the core that owns the partition."
    /// The part served [as a follower](cluster.md#racks).
    Counter "highwater_follower_bytes_out_total" core(|it| it.follower_bytes_out)
        "Bytes of batches sent to consumers of partitions that other nodes lead."
    /// Chunks read from the device for consumers.
    Counter "highwater_cold_reads_total" core(|it| it.cold_reads)
        "Chunks of files for consumers that had to be read from the disk first."
    /// Queued cross-core messages. A core that stays above 1000 is overloaded.
    Gauge "highwater_mail_waiting" core(|it| it.mail_waiting) "Queued cross-core messages."
    /// Messages sent to other cores.
    Counter "highwater_cross_core_messages_total" core(|it| it.cross_core_messages)
        "Messages that a core sent to other cores."
    /// Record bytes that crossed cores, counted on both. `advertise = "core"` avoids that.
    Counter "highwater_forwarded_bytes_total" core(|it| it.forwarded_bytes)
        "Record bytes sent to or taken from other cores on behalf of clients."
    /// Appended and not durable.
    Gauge "highwater_unacknowledged_bytes" core(|it| it.unacknowledged_bytes)
        "Bytes appended that are not durable yet."
    /// Back pressure: produce requests that wait because a quarter of the tail cache is not durable.
    Gauge "highwater_deferred_connections" core(|it| it.deferred_connections)
        "Connections whose produce request waits for the disk to catch up."
    Counter "highwater_deferrals_total" core(|it| it.deferrals)
        "How often a produce request had to wait for the disk to catch up."
    /// Requests without a response, and the fetches among them that wait for records.
    Gauge "highwater_pending_produces" core(|it| it.pending_produces)
        "Produce requests that wait for a result."
    Gauge "highwater_pending_fetches" core(|it| it.pending_fetches) "Fetch requests in flight."
    Gauge "highwater_parked_fetches" core(|it| it.parked_fetches)
        "Fetch requests that wait for records, of those pending."
    /// Responses that sockets have not accepted; `/v1/connections` shows whose.
    Gauge "highwater_send_queue_bytes" core(|it| it.send_queue_bytes)
        "Responses that are not written to their sockets yet."
    /// The [cache](sizing.md#the-cache), which grows to `tail_cache_mb` plus `read_cache_mb`, and its part
    /// that was read from the disk.
    Gauge "highwater_tail_cache_bytes" core(|it| it.tail_cache_bytes)
        "Memory of append windows, recent records and history."
    Gauge "highwater_history_cache_bytes" core(|it| it.history_cache_bytes)
        "The part of the cache that holds records read from the disk."
    /// Data files, incremental fetch sessions and groups of writes in use.
    Gauge "highwater_open_files" core(|it| it.open_files) "Data files a core has open."
    Gauge "highwater_fetch_sessions" core(|it| it.fetch_sessions) "Incremental fetch sessions."
    Gauge "highwater_barriers_in_flight" core(|it| it.barriers_in_flight) "Groups of writes in flight."
    /// Heap allocations. Produce, replication and fetch from memory make almost none.
    Counter "highwater_allocations_total" core(|it| it.allocations) "Heap allocations of a core's thread."
    /// Copied between buffers, except by the kernel and for TLS.
    Counter "highwater_copied_bytes_total" core(|it| it.copied_bytes)
        "Bytes that a core copied between buffers, without TLS."
    /// New buffers outside the arena: for connections, segments and requests above 4 MiB.
    Counter "highwater_zeroed_bytes_total" core(|it| it.zeroed_bytes)
        "Bytes of new buffers that a core took outside its arena."
    /// Made durable by the journal, and since flushed to their segments.
    Counter "highwater_journalled_bytes_total" core(|it| it.journalled_bytes)
        "Bytes of batches written to a core's journal."
    Counter "highwater_journal_settled_bytes_total" core(|it| it.journalled_bytes - it.unsettled_bytes)
        "Journal bytes that have been flushed to their segments."
    /// Bytes only in the journal, and their age. Far above `journal_settle_ms`, the disk cannot keep up.
    Gauge "highwater_journal_unsettled_bytes" core(|it| it.unsettled_bytes)
        "Bytes of batches that only the journal has."
    Gauge "highwater_journal_oldest_unsettled_seconds" core(|it| it.oldest_unsettled_ms as f64 / 1e3)
        "Age of the oldest bytes that only the journal has."

    // ## Topics
    /// Appended, without duplicates.
    Counter "highwater_topic_records_in_total" topic(|it| it.records_in) "Records appended."
    Counter "highwater_topic_bytes_in_total" topic(|it| it.bytes_in) "Bytes of batches appended."
    /// Fetched.
    Counter "highwater_topic_records_out_total" topic(|it| it.records_out) "Offsets fetched."
    Counter "highwater_topic_bytes_out_total" topic(|it| it.bytes_out) "Bytes of batches sent to consumers."
    /// The size of its logs.
    Gauge "highwater_topic_log_bytes" topic(|it| it.log_bytes) "Bytes of batches in the logs."
    Gauge "highwater_topic_partitions" topic(|it| it.partitions) "Partitions of the topic."
    Gauge "highwater_topic_segments" topic(|it| it.segments) "Segments of the topic's logs."
    /// Topics without a label.
    Gauge "highwater_topics_aggregated" node(|it| it.aggregated_topics())
        "Topics beyond metrics_topics_max, added up under an empty name."
    /// Bytes of the topic that no pass has covered.
    Gauge "highwater_compaction_dirty_bytes" compacted(|it| it.dirty_bytes)
        "Bytes of a compacted topic that no pass has covered yet."
    /// Unix time of its last pass here, or 0.
    Gauge "highwater_compaction_last_pass_seconds" compacted(|it| (it.last_pass_ms / 1000).max(0) as u64)
        "When a partition of the topic was last compacted, in seconds since 1970; 0 before that."
    /// Led here, and the last pass failed.
    Gauge "highwater_compaction_blocked_partitions" compacted(|it| it.blocked)
        "Partitions led here whose last pass failed."
    /// Led here, and expired tombstones stay because of the replica on `node`.
    Gauge "highwater_compaction_purge_delayed_partitions" delayed_purges()
        "Partitions led here whose expired tombstones stay because of the replica on this node."
    /// Completed passes, and the bytes that they filtered and kept, by `core`.
    Counter "highwater_compaction_passes_total" core(|it| it.compaction.passes)
        "Completed passes of compaction."
    Counter "highwater_compaction_read_bytes_total" core(|it| it.compaction.read_bytes)
        "Bytes of batches that they filtered."
    Counter "highwater_compaction_written_bytes_total" core(|it| it.compaction.written_bytes)
        "Bytes of batches that they kept."
    /// Compacted files received from other replicas, by `core`.
    Counter "highwater_compaction_copied_bytes_total" core(|it| it.compaction.copied_bytes)
        "Bytes of compacted files received from other replicas."

    // ## Tiered storage
    /// Records in the bucket, and those not uploaded yet, of the partitions led here, by `core`.
    Gauge "highwater_tier_bucket_bytes" core(|it| it.tier.bucket_bytes)
        "Bytes of batches in the bucket, of the partitions led here."
    Gauge "highwater_tier_lag_bytes" core(|it| it.tier.lag_bytes)
        "Bytes of batches that are not uploaded yet."
    /// The longest time for which a partition has not caught up. Normally below `tier_upload_interval_ms`.
    Gauge "highwater_tier_lag_seconds" core(|it| it.tier.lag_ms / 1000)
        "The longest time for which the uploads of a partition have not caught up."
    /// Led here, and uploads fail. `topic describe` has the reason.
    Gauge "highwater_tier_failing_partitions" core(|it| it.tier.failing_partitions)
        "Partitions led here whose uploads fail."
    /// 1 on a controller that cannot write the catalog, and while a restore is unfinished.
    Gauge "highwater_tier_catalog_failing" first_core(|it| it.tier.catalog_fails)
        "Whether the catalog is not written, because of an error or an unfinished restore."
    /// On the active controller. A restore would lack the transactions and group offsets of this time.
    /// `+Inf` while no checkpoint is known.
    Gauge "highwater_tier_checkpoint_age_seconds" checkpoint(|it| it.age_seconds())
        "The time since the last moment that the bucket's checkpoint covers."
    /// On the active controller: 1 if that age exceeds three upload intervals, or more with short ones.
    Gauge "highwater_tier_checkpoint_overdue" checkpoint(|it| it.is_overdue)
        "Whether checkpoints have stopped."
    /// On the active controller, whose log names them.
    Gauge "highwater_tier_checkpoint_left_out_partitions" checkpoint(|it| it.left_out_partitions)
        "Partitions that the last checkpoint does not cover."
    /// On the active controller. A change of leader can cause one.
    Counter "highwater_tier_checkpoint_failures_total" checkpoint(|it| it.void_rounds)
        "Attempts at a checkpoint that had to be repeated."
    /// Holds of transaction commits for a checkpoint, by `core`.
    Counter "highwater_tier_checkpoint_holds_total" core(|it| it.tier.holds)
        "Times that the commits of transactions were held for a checkpoint."
    /// The summed duration of those holds, by `core`.
    Counter "highwater_tier_checkpoint_hold_seconds_total" core(|it| it.tier.held_ns as f64 / 1e9)
        "Time for which the commits of transactions were held for checkpoints."
    /// While uploads fail: the time until the disk is full. Otherwise -1.
    Gauge "highwater_tier_disk_seconds_left" node(|it| it.disk_seconds_left())
        "While uploads fail, the time until the disk is full; otherwise -1."
    /// Failed uploads, reads and deletions, by `core`.
    Counter "highwater_tier_errors_total" core(|it| it.tier.errors)
        "Failed uploads, reads and deletions in the bucket."
    /// By `operation`: `get`, `put`, `list`, `delete` or `credentials`. Each page and each retry counts.
    Counter "highwater_tier_requests_total" bucket_requests()
        "Requests to the object store."
    /// Those that were throttled, rejected or interrupted, even if a retry succeeded.
    Counter "highwater_tier_failed_requests_total" first_core(|it| it.tier.node_failed_requests)
        "Requests to the object store that failed."
    /// To and from the bucket, and from the cache to consumers, by `core`.
    Counter "highwater_tier_uploaded_bytes_total" core(|it| it.tier.uploaded_bytes)
        "Bytes of batches written to the bucket."
    Counter "highwater_tier_downloaded_bytes_total" core(|it| it.tier.downloaded_bytes)
        "Bytes loaded from the bucket into the cache."
    Counter "highwater_tier_served_bytes_total" core(|it| it.tier.served_bytes)
        "Bytes read from the cache for consumers."
    /// Each may use half of `tier_memory_mb`, by `core`.
    Gauge "highwater_tier_cache_bytes" core(|it| it.tier.cache_bytes)
        "Memory of the bucket's cache."
    Gauge "highwater_tier_upload_memory_bytes" core(|it| it.tier.upload_memory_bytes)
        "Memory of the objects that are being uploaded."

    // ## Mirrors
    /// By `mirror`: its partitions, and those that are stopped or retry. Every node reports the whole
    /// cluster; aggregate with `max`.
    Gauge "highwater_mirror_partitions" mirror(|it| Some(it.partitions as f64))
        "Partitions of a mirror that are not released."
    Gauge "highwater_mirror_failing_partitions" mirror(|it| Some(it.failing as f64))
        "Partitions of a mirror that are stopped, or retry after an error."
    /// The other faults in its [account](mirrors.md#the-account), such as a selected topic that has no
    /// copy.
    Gauge "highwater_mirror_faults" mirror(|it| Some(it.faults as f64))
        "Faults in the account of a mirror, beside failing partitions."
    /// The sum of the [lags](mirrors.md#lag) in offsets, and the longest one in time. Absent until
    /// measured.
    Gauge "highwater_mirror_lag_records" mirror(|it| Some(it.lag_records? as f64))
        "Acknowledged offsets of the source that are not copied."
    Gauge "highwater_mirror_lag_seconds" mirror(|it| Some(it.lag_ms? as f64 / 1e3))
        "How long ago the slowest partition last had all that its source had."

    // ## Transactions
    /// Counted in each replica of the topic.
    Gauge "highwater_transactions_open" transactional(|it| it.open as f64)
        "Open transactions, counted in each replica of the topic."
    /// Age of the oldest, which `read_committed` consumers wait for.
    Gauge "highwater_transaction_oldest_open_seconds" transactional(|it| it.oldest_open_ms as f64 / 1e3)
        "Age of the oldest open transaction, which read_committed consumers wait for."
    /// In the partition that retains the most.
    Gauge "highwater_transactions_aborted_retained" transactional(|it| it.aborted_max as f64)
        "Aborted transactions in the partition that retains the most."
    /// Ids that the core coordinates.
    Gauge "highwater_transactional_ids" core(|it| it.transactions.ids)
        "Transactional ids that the core coordinates."
    /// Outcomes. Timeouts also count as aborted.
    Counter "highwater_transactions_committed_total" core(|it| it.transactions.committed)
        "Transactions that were committed."
    Counter "highwater_transactions_aborted_total" core(|it| it.transactions.aborted)
        "Transactions that were aborted, timeouts included."
    Counter "highwater_transactions_timed_out_total" core(|it| it.transactions.timed_out)
        "Transactions that exceeded their timeout."
    /// Partitions of `__transaction_state` that lack records and serve no producer.
    Gauge "highwater_transaction_partitions_corrupt" core(|it| it.transactions.corrupt_partitions)
        "Partitions of __transaction_state that lack records and serve no producer."

    // ## Groups
    /// By Kafka's `state`.
    Gauge "highwater_groups" group_states() "Consumer groups by state."
    /// Of a `group`. Each rebalance adds a generation.
    Gauge "highwater_group_members" group(|it| it.member_count as f64) "Members of a group."
    Gauge "highwater_group_generation" group(|it| it.generation.into()) "The generation of a group."
    /// By `group`, `topic` and `partition`. Lag ends at the high-water mark.
    Gauge "highwater_group_committed_offset" offset(|it| Some(it.offset as f64))
        "The offset a group has committed."
    Gauge "highwater_group_lag_records" offset(|it| Some(it.lag? as f64))
        "Records between a group's committed offset and the high-water mark."
    /// [Lag in time](cli.md#lag-in-time). A scrape looks up the 1,000 largest lags for a second at most,
    /// and only in partitions with a replica on the group's coordinator.
    Gauge "highwater_group_lag_seconds" offset(|it| Some(it.lag_ms? as f64 / 1e3))
        "How old the first record is that a group has not read."
    /// Its backlog and the age of its oldest record are the two lags above.
    Gauge "highwater_queue_in_flight_records" offset(|it| Some(it.queue?.in_flight as f64))
        "Records that the workers of a share group hold."
    Counter "highwater_queue_redeliveries_total" offset(|it| Some(it.queue?.redeliveries as f64))
        "Deliveries to a share group after the first of each record."
    Counter "highwater_queue_archived_records_total" offset(|it| Some(it.queue?.archived as f64))
        "Records that a share group has rejected or exhausted."
    Counter "highwater_queue_removed_records_total" offset(|it| Some(it.queue?.removed as f64))
        "Records that retention or a deletion removed before a share group had finished them."
    /// Groups and offsets beyond those limits.
    Gauge "highwater_group_series_left_out" node(|it| it.series_left_out())
        "Groups and committed offsets that are not exported because there are too many."
    /// Generations whose assignment became durable, by `core`.
    Counter "highwater_group_rebalances_total" core(|it| it.groups.rebalances)
        "Generations of groups whose assignment became durable."
    /// JoinGroup and OffsetCommit requests.
    Counter "highwater_group_joins_total" core(|it| it.groups.joins) "JoinGroup requests."
    Counter "highwater_group_commits_total" core(|it| it.groups.commits) "OffsetCommit requests."
    /// Members removed after a session or rebalance timeout.
    Counter "highwater_group_member_expirations_total" core(|it| it.groups.member_expirations)
        "Members removed because a timeout of theirs passed."
    /// Offsets committed durably, and removed after `offsets_retention_minutes`.
    Counter "highwater_group_offsets_committed_total" core(|it| it.groups.offsets_committed)
        "Partitions whose offset was committed durably."
    Counter "highwater_group_offsets_expired_total" core(|it| it.groups.offsets_expired)
        "Offsets removed because their retention had passed."
    /// Joins and syncs that wait for a rebalance, and commits that wait for the disk.
    Gauge "highwater_group_requests_waiting" core(|it| it.groups.requests_waiting)
        "Group requests that wait for a response."
    /// Writes not yet durable, and those aborted for a full disk or tail cache.
    Gauge "highwater_group_pending_writes" core(|it| it.groups.pending_writes)
        "Writes that are not durable yet."
    Counter "highwater_group_writes_failed_total" core(|it| it.groups.writes_failed)
        "Writes that were aborted."
    /// Size of `__consumer_offsets`, and its rewrites.
    Gauge "highwater_group_log_bytes" core(|it| it.groups.log_bytes) "Bytes in __consumer_offsets."
    Counter "highwater_group_snapshots_total" core(|it| it.groups.snapshots)
        "Rewrites of the live records of a __consumer_offsets partition."
    /// Records of unknown protocols found while loading.
    Counter "highwater_group_records_skipped_total" core(|it| it.groups.records_skipped)
        "Records of other protocols that were skipped while loading."
    /// Its partitions that are loading, have a hole, or could not be recovered. Their groups get errors,
    /// and a log with a hole grows until `group accept-loss`.
    Gauge "highwater_group_partitions_loading" core(|it| it.groups.partitions_loading)
        "Partitions whose groups are not served yet because their offsets are being read."
    Gauge "highwater_group_partitions_damaged" core(|it| it.groups.partitions_damaged)
        "Partitions of __consumer_offsets with lost records."
    Gauge "highwater_group_partitions_unavailable" core(|it| it.groups.partitions_unavailable)
        "Partitions of __consumer_offsets that could not be recovered: their groups have no coordinator."
    /// Offsets withheld because a later commit may be lost.
    Gauge "highwater_group_offsets_uncertain" core(|it| it.groups.offsets_uncertain)
        "Known offsets that clients do not get, because a later commit may be lost."
}

#[cfg(test)]
mod tests;
