# When the alerts fire, and when they do not: promtool test rules highwater.rules.test.yml
rule_files: [highwater.rules.yml]
evaluation_interval: 1m
tests:
  - name: a node that is gone
    interval: 1m
    input_series:
      - series: up{job="highwater", instance="a"}
        values: 1x4 0x10
    alert_rule_test:
      - {eval_time: 4m, alertname: HighwaterDown, exp_alerts: []}
      - eval_time: 8m
        alertname: HighwaterDown
        exp_alerts:
          - exp_labels: {severity: critical, job: highwater, instance: a}
            exp_annotations:
              summary: a does not serve its metrics
              description: The process is down or starting, or one of its cores does not respond within three seconds; GET /health says which.

  - name: a disk that fills and is full
    interval: 1m
    input_series:
      - series: highwater_disk_bytes{instance="a"}
        values: 100x30
      - series: highwater_disk_usable_bytes{instance="a"}
        values: 50x5 5x25
      - series: highwater_partitions_disk_full{instance="a", core="0"}
        values: 0x20 3x10
    alert_rule_test:
      - {eval_time: 10m, alertname: HighwaterDiskNearlyFull, exp_alerts: []}
      - eval_time: 20m
        alertname: HighwaterDiskNearlyFull
        exp_alerts:
          - exp_labels: {severity: warning, instance: a}
            exp_annotations:
              summary: a has 5% of its disk left
              description: Producers are rejected when it is full. Shorten retention, delete topics or enlarge the volume.
      - {eval_time: 20m, alertname: HighwaterDiskFull, exp_alerts: []}
      - eval_time: 25m
        alertname: HighwaterDiskFull
        exp_alerts:
          - exp_labels: {severity: critical, instance: a}
            exp_annotations:
              summary: "a rejects records for 3 partitions: its disk is full"
              description: GET /health says since when. Free some space or enlarge the volume; writes then resume.

  - name: a group that falls back, and one that is far behind but catches up
    interval: 1m
    input_series:
      - series: highwater_group_lag_records{instance="a", group="slow", topic="t", partition="0"}
        values: 20000+100x60
      - series: highwater_group_lag_records{instance="a", group="catching", topic="t", partition="0"}
        values: 900000-100x60
      - series: highwater_group_committed_offset{instance="a", group="slow", topic="t", partition="0"}
        values: 0+10x60
      - series: highwater_group_committed_offset{instance="a", group="catching", topic="t", partition="0"}
        values: 0+10x60
    alert_rule_test:
      - eval_time: 40m
        alertname: HighwaterGroupLagGrows
        exp_alerts:
          - exp_labels: {severity: warning, instance: a, group: slow, topic: t}
            exp_annotations:
              summary: Group slow is 24000 records behind on t and its lag grows
              description: Its consumers are too slow or hang.
      - {eval_time: 40m, alertname: HighwaterGroupStuck, exp_alerts: []}

  - name: a group that commits nothing
    interval: 1m
    input_series:
      - series: highwater_group_lag_records{instance="a", group="still", topic="t", partition="0"}
        values: 5x60
      - series: highwater_group_committed_offset{instance="a", group="still", topic="t", partition="0"}
        values: 7x60
      - series: highwater_group_lag_records{instance="a", group="done", topic="t", partition="0"}
        values: 0x60
      - series: highwater_group_committed_offset{instance="a", group="done", topic="t", partition="0"}
        values: 7x60
      # Only a transaction marker follows its offset.
      - series: highwater_group_lag_records{instance="a", group="marker", topic="t", partition="0"}
        values: 1x60
      - series: highwater_group_lag_seconds{instance="a", group="marker", topic="t", partition="0"}
        values: 0x60
      - series: highwater_group_committed_offset{instance="a", group="marker", topic="t", partition="0"}
        values: 7x60
    alert_rule_test:
      - eval_time: 40m
        alertname: HighwaterGroupStuck
        exp_alerts:
          - exp_labels: {severity: warning, instance: a, group: still, topic: t}
            exp_annotations:
              summary: Group still commits nothing on t
              description: Records wait, and no offset has moved for a quarter of an hour.

  - name: a disk that is slow, and bounds that are near
    interval: 1m
    input_series:
      - series: highwater_barrier_seconds_bucket{instance="a", core="0", le="0.25"}
        values: 0+10x30
      - series: highwater_barrier_seconds_bucket{instance="a", core="0", le="0.5"}
        values: 0+100x30
      - series: highwater_barrier_seconds_bucket{instance="a", core="0", le="+Inf"}
        values: 0+100x30
      - series: highwater_bound_used{instance="a", bound="connections"}
        values: 950x30
      - series: highwater_bound_limit{instance="a", bound="connections"}
        values: 1000x30
      - series: highwater_bound_used{instance="a", bound="producer_memory_bytes"}
        values: 750x30
      - series: highwater_bound_limit{instance="a", bound="producer_memory_bytes"}
        values: 1000x30
      - series: highwater_bound_used{instance="a", bound="tail_cache_bytes", core="0"}
        values: 1000x30
      - series: highwater_bound_limit{instance="a", bound="tail_cache_bytes", core="0"}
        values: 1000x30
      - series: highwater_process_resident_bytes{instance="a"}
        values: 100x30
      - series: highwater_memory_budget_bytes{instance="a", pool="process"}
        values: 60x30
      - series: highwater_memory_budget_bytes{instance="a", pool="tail_cache"}
        values: 60x30
    alert_rule_test:
      - eval_time: 20m
        alertname: HighwaterBarrierSlow
        exp_alerts:
          - exp_labels: {severity: warning, instance: a}
            exp_annotations:
              summary: Writes of a take 497.2ms to become durable
              description: "One in a hundred takes that long: the device is slow, shared or failing. highwater doctor measures it."
      - eval_time: 20m
        alertname: HighwaterBoundNear
        exp_alerts:
          - exp_labels: {severity: warning, instance: a, bound: connections}
            exp_annotations:
              summary: a uses 95% of connections
              description: At the limit new ones are rejected. Raise the key of that name, or find out who uses it.
      - eval_time: 20m
        alertname: HighwaterClientStateHigh
        exp_alerts:
          - exp_labels: {severity: warning, instance: a, bound: producer_memory_bytes}
            exp_annotations:
              summary: a uses 75% of producer_memory_bytes
              description: From 80% the node evicts idle state, and from 90% it rejects new clients.
      - {eval_time: 20m, alertname: HighwaterMemory, exp_alerts: []}

  - name: transactions
    interval: 1m
    input_series:
      - series: highwater_transaction_oldest_open_seconds{instance="a", topic="orders"}
        values: 0+60x30
      - series: highwater_transactions_aborted_retained{instance="a", topic="orders"}
        values: 0+40000x30
    alert_rule_test:
      - {eval_time: 20m, alertname: HighwaterTransactionOpenTooLong, exp_alerts: []}
      - eval_time: 23m
        alertname: HighwaterTransactionOpenTooLong
        exp_alerts:
          - exp_labels: {severity: warning, instance: a, topic: orders}
            exp_annotations:
              summary: a transaction in orders has been open for over 20 minutes
              description: "read_committed consumers wait for it. See highwater transaction list --topic."
      - {eval_time: 20m, alertname: HighwaterManyAbortedTransactions, exp_alerts: []}
      - eval_time: 23m
        alertname: HighwaterManyAbortedTransactions
        exp_alerts:
          - exp_labels: {severity: warning, instance: a, topic: orders}
            exp_annotations:
              summary: a partition of orders retains over 800,000 aborted transactions
              description: "At 1,000,000 it rejects new transactions until retention removes some."
  - name: security
    interval: 1m
    input_series:
      - series: highwater_certificate_expiry_seconds{instance="a"}
        values: 2000000x20 1000000x20
      - series: highwater_revocation_list_expiry_seconds{instance="a"}
        values: 1200-60x40
      - series: highwater_key_reloads_failing{instance="a"}
        values: 0x20 1x20
      - series: highwater_authorization_mode_conflict{instance="a"}
        values: 0x10 1x30
    alert_rule_test:
      - {eval_time: 22m, alertname: HighwaterAuthorizationModeConflict, exp_alerts: []}
      - eval_time: 30m
        alertname: HighwaterAuthorizationModeConflict
        exp_alerts:
          - exp_labels: {severity: warning, instance: a}
            exp_annotations:
              summary: the authorization settings of a conflict
              description: "highwater cluster status names the nodes and the remedy."
      - {eval_time: 22m, alertname: HighwaterCertificateExpiresSoon, exp_alerts: []}
      - eval_time: 30m
        alertname: HighwaterCertificateExpiresSoon
        exp_alerts:
          - exp_labels: {severity: warning, instance: a}
            exp_annotations:
              summary: a certificate of a expires within 14 days
              description: "Renew it with highwater security node."
      - {eval_time: 22m, alertname: HighwaterRevocationListOverdue, exp_alerts: []}
      - eval_time: 30m
        alertname: HighwaterRevocationListOverdue
        exp_alerts:
          - exp_labels: {severity: warning, instance: a}
            exp_annotations:
              summary: "a revocation list of a is overdue"
              description: "It stays in force, but lacks later revocations. Fetch the current one."
      - {eval_time: 22m, alertname: HighwaterKeyReloadFailing, exp_alerts: []}
      - eval_time: 30m
        alertname: HighwaterKeyReloadFailing
        exp_alerts:
          - exp_labels: {severity: warning, instance: a}
            exp_annotations:
              summary: a cannot reload its keys
              description: "It uses the previous ones. Its log has the reason."
  - name: logins
    interval: 1m
    input_series:
      - series: highwater_login_methods_failing{instance="a"}
        values: 0x10 1x10
      - series: highwater_logins_unchecked_total{instance="b"}
        values: 0x2 9x7 9+9x10
    alert_rule_test:
      - {eval_time: 6m, alertname: HighwaterCannotCheckLogins, exp_alerts: []}
      - eval_time: 18m
        alertname: HighwaterCannotCheckLogins
        exp_alerts:
          - exp_labels: {severity: critical, instance: a}
            exp_annotations:
              summary: a cannot check logins
              description: "Clients retry until it can. Its log has the reason."
          - exp_labels: {severity: critical, instance: b}
            exp_annotations:
              summary: b cannot check logins
              description: "Clients retry until it can. Its log has the reason."
  - name: tiered storage
    interval: 1m
    input_series:
      - series: highwater_tier_failing_partitions{instance="a"}
        values: 0x5 1x60
      - series: highwater_tier_disk_seconds_left{instance="a"}
        values: -1x5 600x60
      - series: highwater_tier_lag_seconds{instance="a"}
        values: 600x5 4000x60
      - series: highwater_tier_checkpoint_overdue{instance="a"}
        values: 0x5 1x60
      - series: highwater_tier_errors_total{instance="a"}
        values: 0x5 0+60x60
    alert_rule_test:
      - {eval_time: 8m, alertname: HighwaterTierFailing, exp_alerts: []}
      - eval_time: 30m
        alertname: HighwaterTierFailing
        exp_alerts:
          - exp_labels: {severity: warning, instance: a}
            exp_annotations:
              summary: a cannot write to its bucket
              description: "Records stay on its disk. highwater topic describe shows the reason."
      - {eval_time: 8m, alertname: HighwaterTierDiskFilling, exp_alerts: []}
      - eval_time: 30m
        alertname: HighwaterTierDiskFilling
        exp_alerts:
          - exp_labels: {severity: critical, instance: a}
            exp_annotations:
              summary: The disk of a fills within six hours
              description: "Uploads fail, so no local records can be removed."
      - {eval_time: 8m, alertname: HighwaterTierLagging, exp_alerts: []}
      - eval_time: 30m
        alertname: HighwaterTierLagging
        exp_alerts:
          - exp_labels: {severity: warning, instance: a}
            exp_annotations:
              summary: Uploads of a have been behind for an hour
              description: "A restore would lack the records that are not uploaded."
      - {eval_time: 8m, alertname: HighwaterTierCheckpointStale, exp_alerts: []}
      - eval_time: 30m
        alertname: HighwaterTierCheckpointStale
        exp_alerts:
          - exp_labels: {severity: warning, instance: a}
            exp_annotations:
              summary: The checkpoint of a is old or incomplete
              description: "A restore would lose or tear transactions. The node's log has the reason."
      - {eval_time: 8m, alertname: HighwaterTierErrors, exp_alerts: []}
      - eval_time: 30m
        alertname: HighwaterTierErrors
        exp_alerts:
          - exp_labels: {severity: warning, instance: a}
            exp_annotations:
              summary: Requests of a to its bucket keep failing
              description: "Its log names the partition, and any missing or corrupt object."
  - name: compaction
    interval: 1m
    input_series:
      - series: highwater_compaction_blocked_partitions{instance="a", topic="users"}
        values: 0x5 2x400
      - series: highwater_compaction_purge_delayed_partitions{instance="a", topic="users", node="3"}
        values: 1x405
    alert_rule_test:
      - {eval_time: 12m, alertname: HighwaterCompactionBlocked, exp_alerts: []}
      - eval_time: 20m
        alertname: HighwaterCompactionBlocked
        exp_alerts:
          - exp_labels: {severity: warning, instance: a, topic: users}
            exp_annotations:
              summary: a cannot compact 2 partitions of users
              description: "They grow until a pass succeeds. highwater topic describe shows the reason."
      - {eval_time: 5h, alertname: HighwaterPurgeDelayed, exp_alerts: []}
      - eval_time: 370m
        alertname: HighwaterPurgeDelayed
        exp_alerts:
          - exp_labels: {severity: warning, instance: a, topic: users, node: "3"}
            exp_annotations:
              summary: Node 3 delays the purge of tombstones in users
              description: "Tombstones stay until every replica has had them compacted for delete.retention.ms."

  - name: damage on disk
    interval: 1m
    input_series:
      - series: highwater_partitions_offline{instance="a", core="0"}
        values: 0x5 1x10
      - series: highwater_partitions_offline{instance="a", core="1"}
        values: 0x15
      - series: highwater_partitions_with_holes{instance="a", core="0"}
        values: 0x15
      - series: highwater_partitions_with_holes{instance="a", core="1"}
        values: 0x5 2x10
      - series: highwater_quarantine_topics{instance="a", reason="deleted"}
        values: 7x15
      - series: highwater_quarantine_topics{instance="a", reason="unknown"}
        values: 0x5 3x10
    alert_rule_test:
      - {eval_time: 4m, alertname: HighwaterDamage, exp_alerts: []}
      - eval_time: 10m
        alertname: HighwaterDamage
        exp_alerts:
          - exp_labels: {severity: critical, instance: a}
            exp_annotations:
              summary: a has 3 corrupt partitions
              description: "Records are lost or cannot be read, and in a cluster no other replica has supplied them. GET /health names the partitions, the log what to do."
      - {eval_time: 4m, alertname: HighwaterUnknownTopics, exp_alerts: []}
      - eval_time: 10m
        alertname: HighwaterUnknownTopics
        exp_alerts:
          - exp_labels: {severity: critical, instance: a, reason: unknown}
            exp_annotations:
              summary: a keeps data of 3 topics that its metadata does not know
              description: "The metadata log lost records or is an old copy. highwater log quarantine lists the topics and restores them."

  - name: two nodes that are gone, and the one that is left
    interval: 1m
    input_series:
      - series: highwater_info{instance="a", cluster_id="c"}
        values: 1x20
      - series: highwater_info{instance="b", cluster_id="c"}
        values: 1x5 _x15
      - series: highwater_info{instance="alone", cluster_id="d"}
        values: 1x20
      - series: highwater_active_controller{instance="a"}
        values: 0x20
      - series: highwater_active_controller{instance="b"}
        values: 1x5 _x15
      - series: highwater_active_controller{instance="alone"}
        values: 1x20
      - series: highwater_controller_known{instance="a"}
        values: 1x5 0x15
      - series: highwater_nodes_unreachable{instance="a"}
        values: 0x5 2x15
      - series: highwater_partitions_without_leader{instance="a"}
        values: 0x5 4x15
      - series: highwater_partitions_under_min_isr{instance="a", core="0"}
        values: 0x5 1x15
      - series: highwater_partitions_under_min_isr{instance="a", core="1"}
        values: 0x5 2x15
      - series: highwater_partitions_under_replicated{instance="a", core="0"}
        values: 0x5 3x15
    alert_rule_test:
      - {eval_time: 5m, alertname: HighwaterActiveControllers, exp_alerts: []}
      - eval_time: 15m
        alertname: HighwaterActiveControllers
        exp_alerts:
          - exp_labels: {severity: critical, cluster_id: c}
            exp_annotations:
              summary: Cluster c has 0 controllers instead of one
              description: "With none, topics cannot be changed and no leader is replaced: start the nodes that are down. highwater cluster status names them."
      - eval_time: 15m
        alertname: HighwaterControllerUnknown
        exp_alerts:
          - exp_labels: {severity: warning, instance: a}
            exp_annotations:
              summary: a cannot reach the controller of its cluster
              description: Topic changes that clients send to it fail. Start the nodes that are down; if all are up, fix the network between them.
      - eval_time: 15m
        alertname: HighwaterNodesUnreachable
        exp_alerts:
          - exp_labels: {severity: warning, instance: a}
            exp_annotations:
              summary: a cannot reach 2 nodes of its cluster
              description: GET /health names them. Restart them, or fix the network; their replicas catch up by themselves.
      - eval_time: 15m
        alertname: HighwaterPartitionsWithoutLeader
        exp_alerts:
          - exp_labels: {severity: critical, instance: a}
            exp_annotations:
              summary: a knows no leader of 4 partitions
              description: They are neither written nor read. Start the nodes that have their replicas; if all are up, GET /health names the corrupt partitions.
      - eval_time: 15m
        alertname: HighwaterUnderMinIsr
        exp_alerts:
          - exp_labels: {severity: critical, instance: a}
            exp_annotations:
              summary: a cannot acknowledge records of 3 partitions
              description: Too few replicas are in sync for acks=all. Start the nodes that are down.
      - {eval_time: 8m, alertname: HighwaterUnderReplicated, exp_alerts: []}
      - eval_time: 15m
        alertname: HighwaterUnderReplicated
        exp_alerts:
          - exp_labels: {severity: warning, instance: a}
            exp_annotations:
              summary: a leads 3 partitions that lack replicas
              description: They are served, and the next node that fails may stop them. Start the node that is down.

  - name: a node that finds no other
    interval: 1m
    input_series:
      - series: highwater_cluster_joined{instance="a"}
        values: 0x10
      - series: highwater_cluster_joined{instance="b"}
        values: 0x1 1x9
    alert_rule_test:
      - eval_time: 5m
        alertname: HighwaterNotJoined
        exp_alerts:
          - exp_labels: {severity: critical, instance: a}
            exp_annotations:
              summary: a has not joined its cluster
              description: "It serves no client. It joins when a majority of the nodes is connected: start the others, and open the port for nodes between them."

  - name: an election in doubt before the first scrape
    interval: 1m
    input_series:
      - series: highwater_elections_in_doubt_total{instance="a"}
        values: 2x90
      - series: highwater_elections_in_doubt_total{instance="b"}
        values: 0x90
    alert_rule_test:
      - eval_time: 5m
        alertname: HighwaterElectionInDoubt
        exp_alerts:
          - exp_labels: {severity: warning, instance: a}
            exp_annotations:
              summary: a elected leaders that may lack acknowledged records
              description: A node that had stopped uncleanly took part, and another voter did not. Start the absent nodes, and check their logs for truncated records; highwater cluster status names them.
      - {eval_time: 70m, alertname: HighwaterElectionInDoubt, exp_alerts: []}

  - name: disks that fail in a cluster
    interval: 1m
    input_series:
      - series: highwater_partitions_deadlocked{instance="a"}
        values: 0x2 4x10
      - series: highwater_node_unfit{instance="a"}
        values: 0x2 1x10
      - series: highwater_digests_different_total{instance="a", core="0"}
        values: 0x5 1x7
    alert_rule_test:
      - {eval_time: 5m, alertname: HighwaterDeadlocked, exp_alerts: []}
      - {eval_time: 5m, alertname: HighwaterReplicasDiffer, exp_alerts: []}
      - eval_time: 10m
        alertname: HighwaterDeadlocked
        exp_alerts:
          - exp_labels: {severity: critical, instance: a}
            exp_annotations:
              summary: 4 partitions cannot elect a leader
              description: Too few of their replicas are up and intact. Start the nodes that are down; highwater partition recover shows the remaining options.
      - eval_time: 10m
        alertname: HighwaterNodeUnfit
        exp_alerts:
          - exp_labels: {severity: warning, instance: a}
            exp_annotations:
              summary: a is unhealthy and has asked the controller to move its leaderships
              description: Its disk is full or stalled, or a core is unresponsive; GET /health says which.
      - eval_time: 10m
        alertname: HighwaterReplicasDiffer
        exp_alerts:
          - exp_labels: {severity: critical, instance: a}
            exp_annotations:
              summary: a has committed records that differ from the leader's
              description: The checksums of both are valid. Its log names partition and offsets.
  - name: a mirror stops, and only the controller reports it
    interval: 1m
    input_series:
      - series: highwater_active_controller{instance="a"}
        values: 1x60
      - series: highwater_mirror_failing_partitions{instance="a", mirror="east"}
        values: 0x5 1x60
      - series: highwater_mirror_failing_partitions{instance="b", mirror="east"}
        values: 0x5 1x60
      - series: highwater_mirror_lag_seconds{instance="a", mirror="east"}
        values: 0x5 0+60x60
    alert_rule_test:
      - {eval_time: 8m, alertname: HighwaterMirrorFailing, exp_alerts: []}
      - eval_time: 30m
        alertname: HighwaterMirrorFailing
        exp_alerts:
          - exp_labels: {severity: warning, instance: a, mirror: east}
            exp_annotations:
              summary: The mirror east does not copy everything
              description: "highwater mirror describe shows the cause and the remedy."
      - {eval_time: 8m, alertname: HighwaterMirrorLagging, exp_alerts: []}
      - eval_time: 30m
        alertname: HighwaterMirrorLagging
        exp_alerts:
          - exp_labels: {severity: warning, instance: a, mirror: east}
            exp_annotations:
              summary: The mirror east is more than a minute behind
              description: "A failover would lose the records of that time."
  - name: a condition without an alert of its own lasts
    interval: 1m
    input_series:
      - series: highwater_health_condition{instance="a", condition="healing-held-back", severity="warning"}
        values: 0x5 1x30
      - series: highwater_health_condition{instance="a", condition="disk-full", severity="critical"}
        values: 1x35
    alert_rule_test:
      - {eval_time: 8m, alertname: HighwaterCondition, exp_alerts: []}
      - eval_time: 30m
        alertname: HighwaterCondition
        exp_alerts:
          - exp_labels: {severity: warning, instance: a, condition: healing-held-back}
            exp_annotations:
              summary: a reports healing-held-back
              description: highwater cluster status has the cause and the remedy.
