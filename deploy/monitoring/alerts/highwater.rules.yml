# Alert rules for Prometheus. Thresholds are where a node of any size needs a look; tune them to yours.
# docs/metrics.md says what each metric means, docs/runbooks.md what to do at each alert.
groups:
  - name: highwater
    rules:
      - alert: HighwaterDown
        expr: up{job="highwater"} == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} does not serve its metrics"
          description: "The process is down or starting, or one of its cores does not respond within three seconds; GET /health says which."
      - alert: HighwaterRestarted
        expr: changes(highwater_process_start_time_seconds[1h]) > 2
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} was started {{ $value }} times within an hour"
          description: "Its log ends with the reason."
      - alert: HighwaterNotJoined
        expr: highwater_cluster_joined == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has not joined its cluster"
          description: "It serves no client. It joins when a majority of the nodes is connected: start the others, and open the port for nodes between them."
      - alert: HighwaterActiveControllers
        expr: sum by (cluster_id) (highwater_active_controller * on (instance) group_left (cluster_id) highwater_info) != 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Cluster {{ $labels.cluster_id }} has {{ $value }} controllers instead of one"
          description: "With none, topics cannot be changed and no leader is replaced: start the nodes that are down. highwater cluster status names them."
      - alert: HighwaterControllerUnknown
        expr: highwater_controller_known == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot reach the controller of its cluster"
          description: "Topic changes that clients send to it fail. Start the nodes that are down; if all are up, fix the network between them."
      - alert: HighwaterNodesUnreachable
        expr: highwater_nodes_unreachable > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot reach {{ $value }} nodes of its cluster"
          description: "GET /health names them. Restart them, or fix the network; their replicas catch up by themselves."
      - alert: HighwaterPartitionsWithoutLeader
        expr: highwater_partitions_without_leader > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} knows no leader of {{ $value }} partitions"
          description: "They are neither written nor read. Start the nodes that have their replicas; if all are up, GET /health names the corrupt partitions."
      - alert: HighwaterDeadlocked
        expr: highwater_partitions_deadlocked > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} partitions cannot elect a leader"
          description: "Too few of their replicas are up and intact. Start the nodes that are down; highwater partition recover shows the remaining options."
      - alert: HighwaterElectionInDoubt
        # The second term covers a counter that is above 0 at its first scrape.
        expr: >
          increase(highwater_elections_in_doubt_total[1h]) > 0
          or (highwater_elections_in_doubt_total > 0 unless highwater_elections_in_doubt_total offset 1h)
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} elected leaders that may lack acknowledged records"
          description: "A node that had stopped uncleanly took part, and another voter did not. Start the absent nodes, and check their logs for truncated records; highwater cluster status names them."
      - alert: HighwaterNodeUnfit
        expr: highwater_node_unfit == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is unhealthy and has asked the controller to move its leaderships"
          description: "Its disk is full or stalled, or a core is unresponsive; GET /health says which."
      - alert: HighwaterReplicasDiffer
        expr: sum by (instance) (highwater_digests_different_total) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has committed records that differ from the leader's"
          description: "The checksums of both are valid. Its log names partition and offsets."
      - alert: HighwaterUnderMinIsr
        expr: sum by (instance) (highwater_partitions_under_min_isr) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} cannot acknowledge records of {{ $value }} partitions"
          description: "Too few replicas are in sync for acks=all. Start the nodes that are down."
      - alert: HighwaterUnderReplicated
        expr: sum by (instance) (highwater_partitions_under_replicated) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} leads {{ $value }} partitions that lack replicas"
          description: "They are served, and the next node that fails may stop them. Start the node that is down."
      - alert: HighwaterDiskFull
        expr: sum by (instance) (highwater_partitions_disk_full) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} rejects records for {{ $value }} partitions: its disk is full"
          description: "GET /health says since when. Free some space or enlarge the volume; writes then resume."
      - alert: HighwaterDiskNearlyFull
        expr: highwater_disk_usable_bytes / (highwater_disk_bytes > 0) < 0.1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has {{ $value | humanizePercentage }} of its disk left"
          description: "Producers are rejected when it is full. Shorten retention, delete topics or enlarge the volume."
      - alert: HighwaterLogLost
        expr: increase(highwater_log_lines_lost_total[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} lost {{ $value | humanize }} lines of its log"
          description: "The reader of the log has ended or hangs, or the log's disk is full."
      - alert: HighwaterBarrierSlow
        expr: histogram_quantile(0.99, sum by (instance, le) (rate(highwater_barrier_seconds_bucket[5m]))) > 0.25
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Writes of {{ $labels.instance }} take {{ $value | humanizeDuration }} to become durable"
          description: "One in a hundred takes that long: the device is slow, shared or failing. highwater doctor measures it."
      - alert: HighwaterProduceSlow
        expr: histogram_quantile(0.99, sum by (instance, le) (rate(highwater_produce_seconds_bucket[5m]))) > 0.5
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Producers of {{ $labels.instance }} wait {{ $value | humanizeDuration }}"
          description: "One request in a hundred; highwater_produce_queue_seconds, _disk_ and _reply_ say where."
      - alert: HighwaterTurnLong
        expr: histogram_quantile(0.99, sum by (instance, core, le) (rate(highwater_turn_seconds_bucket[5m]))) > 0.1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Core {{ $labels.core }} of {{ $labels.instance }} takes {{ $value | humanizeDuration }} for one turn"
          description: "The core is overloaded, or other processes use its CPU."
      - alert: HighwaterBoundNear
        expr: highwater_bound_used{bound=~"connections|topics|partitions|groups|node_groups"} / highwater_bound_limit > 0.9
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} uses {{ $value | humanizePercentage }} of {{ $labels.bound }}"
          description: "At the limit new ones are rejected. Raise the key of that name, or find out who uses it."
      - alert: HighwaterClientStateHigh
        expr: highwater_bound_used{bound=~"(group|producer|aborted_transaction|transactional_id)_memory_bytes|transactional_ids"} / highwater_bound_limit > 0.7
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} uses {{ $value | humanizePercentage }} of {{ $labels.bound }}"
          description: "From 80% the node evicts idle state, and from 90% it rejects new clients."
      - alert: HighwaterConnectionsRefused
        expr: sum by (instance) (rate(highwater_bound_met_total{bound="connections"}[5m])) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} rejects connections"
          description: "The node has reached connections_max or its limit of open files."
      - alert: HighwaterBackPressure
        expr: sum by (instance) (rate(highwater_deferrals_total[5m])) > 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Producers of {{ $labels.instance }} are faster than its disk"
          description: "They are slowed down at their sockets. That loses nothing; a faster disk ends it."
      - alert: HighwaterMemory
        expr: highwater_process_resident_bytes > on (instance) 1.25 * sum by (instance) (highwater_memory_budget_bytes)
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} takes {{ $value | humanize1024 }}B, more than its budget"
          description: "Partitions use memory outside the budget; if they do not explain it, report a bug."
      - alert: HighwaterDescriptors
        expr: highwater_process_open_descriptors / highwater_process_descriptors_max > 0.9
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} uses {{ $value | humanizePercentage }} of its descriptors"
          description: "Raise LimitNOFILE."
      - alert: HighwaterGroupsLoading
        expr: sum by (instance) (highwater_group_partitions_loading) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} still loads {{ $value }} partitions of __consumer_offsets"
          description: "Consumers of the groups in them wait."
      - alert: HighwaterOffsetsDamaged
        expr: sum by (instance) (highwater_group_partitions_damaged + highwater_group_partitions_unavailable) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has lost a part of {{ $value }} partitions of committed offsets"
          description: "Consumers whose last commit may be lost wait; highwater group accept-loss shows the surviving commits and resumes from them."
      - alert: HighwaterGroupWritesFail
        expr: sum by (instance) (increase(highwater_group_writes_failed_total[5m])) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} aborts writes of consumer groups"
          description: "Commits and rebalances are rejected; the disk may be full."
      - alert: HighwaterGroupRebalances
        expr: changes(highwater_group_generation[10m]) > 10
        labels: {severity: warning}
        annotations:
          summary: "Group {{ $labels.group }} rebalanced {{ $value }} times within ten minutes"
          description: "Members time out, are restarted or cannot agree; nothing is consumed meanwhile."
      - alert: HighwaterGroupLagGrows
        expr: |
          sum by (instance, group, topic) (highwater_group_lag_records) > 10000
          and sum by (instance, group, topic) (deriv(highwater_group_lag_records[15m])) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Group {{ $labels.group }} is {{ $value }} records behind on {{ $labels.topic }} and its lag grows"
          description: "Its consumers are too slow or hang."
      - alert: HighwaterGroupStuck
        expr: |
          sum by (instance, group, topic) (
            highwater_group_lag_records unless highwater_group_lag_seconds == 0
          ) > 0
          unless sum by (instance, group, topic) (changes(highwater_group_committed_offset[15m])) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Group {{ $labels.group }} commits nothing on {{ $labels.topic }}"
          description: "Records wait, and no offset has moved for a quarter of an hour."
      - alert: HighwaterJobsNearRemoval
        expr: highwater_health_condition{condition="jobs-near-removal"} > 0
        labels: {severity: warning}
        annotations:
          summary: "Retention will soon remove unfinished jobs on {{ $labels.instance }}"
          description: "highwater cluster status names the groups and topics."
      - alert: HighwaterDamage
        expr: sum by (instance) (highwater_partitions_offline) + sum by (instance) (highwater_partitions_with_holes) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has {{ $value }} corrupt partitions"
          description: "Records are lost or cannot be read, and in a cluster no other replica has supplied them. GET /health names the partitions, the log what to do."
      - alert: HighwaterCertificateExpiresSoon
        expr: highwater_certificate_expiry_seconds < 14 * 86400
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "a certificate of {{ $labels.instance }} expires within 14 days"
          description: "Renew it with highwater security node."
      - alert: HighwaterRevocationListOverdue
        expr: highwater_revocation_list_expiry_seconds < 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "a revocation list of {{ $labels.instance }} is overdue"
          description: "It stays in force, but lacks later revocations. Fetch the current one."
      - alert: HighwaterKeyReloadFailing
        expr: highwater_key_reloads_failing > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot reload its keys"
          description: "It uses the previous ones. Its log has the reason."
      - alert: HighwaterCannotCheckLogins
        expr: highwater_login_methods_failing > 0 or rate(highwater_logins_unchecked_total[2m]) > 0
        for: 3m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} cannot check logins"
          description: "Clients retry until it can. Its log has the reason."
      - alert: HighwaterAuthorizationModeConflict
        expr: highwater_authorization_mode_conflict > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "the authorization settings of {{ $labels.instance }} conflict"
          description: "highwater cluster status names the nodes and the remedy."
      - alert: HighwaterTransactionOpenTooLong
        expr: highwater_transaction_oldest_open_seconds > 1200
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "a transaction in {{ $labels.topic }} has been open for over 20 minutes"
          description: "read_committed consumers wait for it. See highwater transaction list --topic."
      - alert: HighwaterManyAbortedTransactions
        expr: highwater_transactions_aborted_retained > 800000
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "a partition of {{ $labels.topic }} retains over 800,000 aborted transactions"
          description: "At 1,000,000 it rejects new transactions until retention removes some."
      - alert: HighwaterCompactionBlocked
        expr: highwater_compaction_blocked_partitions > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot compact {{ $value }} partitions of {{ $labels.topic }}"
          description: "They grow until a pass succeeds. highwater topic describe shows the reason."
      - alert: HighwaterPurgeDelayed
        expr: highwater_compaction_purge_delayed_partitions > 0
        for: 6h
        labels: {severity: warning}
        annotations:
          summary: "Node {{ $labels.node }} delays the purge of tombstones in {{ $labels.topic }}"
          description: "Tombstones stay until every replica has had them compacted for delete.retention.ms."
      - alert: HighwaterMirrorFailing
        expr: (highwater_mirror_failing_partitions > 0 or highwater_mirror_faults > 0) and on (instance) highwater_active_controller == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The mirror {{ $labels.mirror }} does not copy everything"
          description: "highwater mirror describe shows the cause and the remedy."
      - alert: HighwaterMirrorLagging
        expr: highwater_mirror_lag_seconds > 60 and on (instance) highwater_active_controller == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The mirror {{ $labels.mirror }} is more than a minute behind"
          description: "A failover would lose the records of that time."
      - alert: HighwaterTierFailing
        expr: highwater_tier_failing_partitions > 0 or highwater_tier_catalog_failing > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot write to its bucket"
          description: "Records stay on its disk. highwater topic describe shows the reason."
      - alert: HighwaterTierDiskFilling
        expr: highwater_tier_disk_seconds_left >= 0 and highwater_tier_disk_seconds_left < 6 * 3600
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "The disk of {{ $labels.instance }} fills within six hours"
          description: "Uploads fail, so no local records can be removed."
      - alert: HighwaterTierLagging
        expr: highwater_tier_lag_seconds > 3600
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Uploads of {{ $labels.instance }} have been behind for an hour"
          description: "A restore would lack the records that are not uploaded."
      - alert: HighwaterTierCheckpointStale
        expr: highwater_tier_checkpoint_overdue > 0 or highwater_tier_checkpoint_left_out_partitions > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The checkpoint of {{ $labels.instance }} is old or incomplete"
          description: "A restore would lose or tear transactions. The node's log has the reason."
      - alert: HighwaterTierErrors
        expr: increase(highwater_tier_errors_total[5m]) > 10
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Requests of {{ $labels.instance }} to its bucket keep failing"
          description: "Its log names the partition, and any missing or corrupt object."
      - alert: HighwaterUnvouched
        expr: sum by (instance) (highwater_partitions_unvouched) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has {{ $value }} partitions whose marks were lost"
          description: "Whether records at their ends are missing is not known: marks/ was deleted, corrupted or replaced by an old copy."
      - alert: HighwaterCondition
        # The warnings and critical conditions that have no alert of their own.
        expr: >
          highwater_health_condition{condition=~"voters-in-one-rack|voter-never-joined|node-rejected"} > 0
          or highwater_health_condition{condition=~"peer-port-open|listeners-open|protections-omitted"} > 0
          or highwater_health_condition{condition=~"healing-held-back|healing-without-leader|healing-without-space"} > 0
          or highwater_health_condition{condition=~"replacement-unfinished|internal-topics-under-replicated"} > 0
          or highwater_health_condition{condition=~"dead-letters-waiting|transactions-corrupt|no-memory-for-appends"} > 0
          or highwater_health_condition{condition=~"partitions-held|bucket-read-only|retention-unconfirmed"} > 0
        for: 5m
        annotations:
          summary: "{{ $labels.instance }} reports {{ $labels.condition }}"
          description: "highwater cluster status has the cause and the remedy."
      - alert: HighwaterUnknownTopics
        expr: highwater_quarantine_topics{reason="unknown"} > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} keeps data of {{ $value }} topics that its metadata does not know"
          description: "The metadata log lost records or is an old copy. highwater log quarantine lists the topics and restores them."
