# Alerts of a hub for Prometheus. The chart installs them with `monitoring.alerts`; elsewhere, add this file to `rule_files`.
groups:
  - name: ironhub
    rules:
      - alert: IronhubDown
        expr: group by (job) (last_over_time(ironhub_build_info[1d])) unless group by (job) (ironhub_build_info)
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: The hub {{ $labels.job }} is down
          description: Prometheus cannot read the metrics of any node.
          runbook_url: https://github.com/ironhub/ironhub/blob/main/docs/operations/runbooks/down.md
      - alert: IronhubNodeDown
        expr: max by (job) (ironhub_cluster_nodes{state="down"}) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: A node of the hub {{ $labels.job }} is down
          description: The hub works, but the loss of another node can stop partitions, until their replicas are rebuilt.
          runbook_url: https://github.com/ironhub/ironhub/blob/main/docs/operations/runbooks/node-down.md
      - alert: IronhubNodesShareHost
        expr: max by (job) (ironhub_cluster_nodes_sharing_host) > 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} replicas of a partition of {{ $labels.job }} are on the same host"
          description: The loss of this host would stop the partition.
          runbook_url: https://github.com/ironhub/ironhub/blob/main/docs/operations/runbooks/nodes-share-host.md
      - alert: IronhubNoLeader
        expr: ironhub_partitions_leaderless > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: Node {{ $labels.instance }} knows no leader for {{ $value }} partitions
          description: The hub refuses the devices of these partitions. Without the system partition, it refuses all clients of this node.
          runbook_url: https://github.com/ironhub/ironhub/blob/main/docs/operations/runbooks/no-leader.md
      - alert: IronhubLeadersUnbalanced
        # A node without clients may be starting or stopping.
        expr: |
          max by (job) (ironhub_partitions_leading) - on (job) group_right ironhub_partitions_leading > 1
            and on (job, instance) ironhub_connections_open > 0
        # Longer than a rolling upgrade usually takes.
        for: 20m
        labels: {severity: warning}
        annotations:
          summary: Node {{ $labels.instance }} leads {{ $value }} partitions fewer than another node
          description: The other nodes do its share of the work.
          runbook_url: https://github.com/ironhub/ironhub/blob/main/docs/operations/runbooks/leaders-unbalanced.md
      - alert: IronhubMovesBlocked
        expr: max by (job) (ironhub_cluster_moves{state="blocked"}) > 0
        for: 20m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} replicas of the hub {{ $labels.job }} cannot move"
          description: A repair, a removal or a new node waits for a node, for disk space or for the operator.
          runbook_url: https://github.com/ironhub/ironhub/blob/main/docs/operations/runbooks/moves-blocked.md
      - alert: IronhubNoSpareRoom
        expr: max by (job) (ironhub_cluster_spare_room_missing) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: The hub {{ $labels.job }} is too full to replace a lost node
          description: The other nodes have no room for its replicas.
          runbook_url: https://github.com/ironhub/ironhub/blob/main/docs/operations/runbooks/no-spare-room.md
      - alert: IronhubTooFewPartitions
        expr: max by (job) (ironhub_cluster_doubling_due) > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: The hub {{ $labels.job }} has outgrown its partitions
          description: Partitions are too large, or too few for the nodes.
          runbook_url: https://github.com/ironhub/ironhub/blob/main/docs/operations/runbooks/too-few-partitions.md
      - alert: IronhubDoublingSlow
        expr: max by (job) (ironhub_cluster_splits_remaining) > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: The hub {{ $labels.job }} has been doubling its partitions for a long time
          description: It probably waits for a consumer group or for a node.
          runbook_url: https://github.com/ironhub/ironhub/blob/main/docs/operations/runbooks/doubling-slow.md
      - alert: IronhubUpgradeNotFinalized
        expr: max by (job) (ironhub_cluster_upgrade_open) > 0
        for: 1d
        labels: {severity: warning}
        annotations:
          summary: The hub {{ $labels.job }} does not use the version of its programs
          description: An upgrade is neither finalized nor rolled back.
          runbook_url: https://github.com/ironhub/ironhub/blob/main/docs/operations/runbooks/upgrade-not-finalized.md
      - alert: IronhubReplicaBehind
        expr: max by (job) (ironhub_raft_lag_entries) > 10000
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: A node of the hub {{ $labels.job }} is {{ $value }} log entries behind
          description: The node cannot take over the partitions of a node that stops.
          runbook_url: https://github.com/ironhub/ironhub/blob/main/docs/operations/runbooks/replica-behind.md
      - alert: IronhubReplicaFailed
        expr: ironhub_partitions_failed > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} replicas on node {{ $labels.instance }} have stopped with an error, or have damaged data"
          description: The partitions continue with their other replicas.
          runbook_url: https://github.com/ironhub/ironhub/blob/main/docs/operations/runbooks/replica-failed.md
      - alert: IronhubReplicasDiffer
        expr: increase(ironhub_partitions_differing_total[1d]) > 0
        labels: {severity: critical}
        annotations:
          summary: The hub {{ $labels.job }} found replicas with different data
          description: A replica that differs from the two others is replaced.
          runbook_url: https://github.com/ironhub/ironhub/blob/main/docs/operations/runbooks/replicas-differ.md
      - alert: IronhubRestarts
        # The node can be down at the moment of the evaluation.
        expr: changes(process_start_time_seconds[30m]) > 2 and on (job, instance) last_over_time(ironhub_build_info[30m])
        labels: {severity: warning}
        annotations:
          summary: Node {{ $labels.instance }} restarted {{ $value }} times in 30 minutes
          runbook_url: https://github.com/ironhub/ironhub/blob/main/docs/operations/runbooks/restarts.md
      - alert: IronhubDiskAlmostFull
        expr: ironhub_disk_free_bytes / ironhub_disk_size_bytes < 0.15
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The disk of node {{ $labels.instance }} has {{ $value | humanizePercentage }} free space
          description: The hub will limit and then refuse writes.
          runbook_url: https://github.com/ironhub/ironhub/blob/main/docs/operations/runbooks/disk-almost-full.md
      - alert: IronhubWritesRefused
        expr: ironhub_disk_writes_refused > 0
        labels: {severity: critical}
        annotations:
          summary: Node {{ $labels.instance }} refuses {{ $labels.writes }} because its disk is full
          runbook_url: https://github.com/ironhub/ironhub/blob/main/docs/operations/runbooks/writes-refused.md
      - alert: IronhubDiskSlow
        expr: histogram_quantile(0.99, sum by (job, instance, le) (rate(ironhub_raft_write_seconds_bucket[5m]))) > 0.1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: Log writes of node {{ $labels.instance }} take {{ $value | humanizeDuration }}
          description: Each acknowledgement waits for a log write on a majority of the nodes.
          runbook_url: https://github.com/ironhub/ironhub/blob/main/docs/operations/runbooks/disk-slow.md
      - alert: IronhubClockUnconfirmed
        expr: ironhub_clock_unconfirmed > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The clock of the hub {{ $labels.job }} may be wrong
          description: Cloud-to-device messages that may have expired since the last stop wait.
          runbook_url: https://github.com/ironhub/ironhub/blob/main/docs/operations/runbooks/clock-unconfirmed.md
      - alert: IronhubMemoryHigh
        expr: process_resident_memory_bytes / ironhub_memory_limit_bytes > 0.9
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: Node {{ $labels.instance }} uses {{ $value | humanizePercentage }} of its memory limit
          description: Above the limit, the hub refuses new connections.
          runbook_url: https://github.com/ironhub/ironhub/blob/main/docs/operations/runbooks/memory-high.md
      - alert: IronhubCertificateExpires
        # A node whose hub has stopped keeps reporting the certificate that it used last.
        expr: |
          min by (job, key) (
            ironhub_tls_certificate_expiry_timestamp_seconds - time() < clamp_max(
              (ironhub_tls_certificate_expiry_timestamp_seconds - ironhub_tls_certificate_start_timestamp_seconds) / 5, 14 * 86400
            ) and on (job, instance) (ironhub_partitions_leading > 0 or ironhub_connections_open > 0)
          )
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: The {{ $labels.key }} certificate of {{ $labels.job }} expires in {{ $value | humanizeDuration }}
          description: Devices cannot connect after that.
          runbook_url: https://github.com/ironhub/ironhub/blob/main/docs/operations/runbooks/certificate-expires.md
      - alert: IronhubAuthorityExpires
        # Clients need a new ca.pem, which takes time.
        expr: |
          min by (job, key) (
            ironhub_tls_authority_expiry_timestamp_seconds and on (job, instance) ironhub_partitions_leading > 0
          ) - time() < 365 * 86400
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The {{ $labels.key }} certificate authority of {{ $labels.job }} expires in {{ $value | humanizeDuration }}
          description: Clients that trust this ca.pem cannot connect after that.
          runbook_url: https://github.com/ironhub/ironhub/blob/main/docs/operations/runbooks/authority-expires.md
      - alert: IronhubOldKeyValid
        expr: |
          time() - max by (job, key) (
            (ironhub_keys_renewal_start_timestamp_seconds != 0) and on (job, instance) ironhub_partitions_leading > 0
          ) > 30 * 86400
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The old {{ $labels.key }} of {{ $labels.job }} is still valid {{ $value | humanizeDuration }} after its renewal
          description: Somebody who has the old key can use it.
          runbook_url: https://github.com/ironhub/ironhub/blob/main/docs/operations/runbooks/old-key-valid.md
      - alert: IronhubBackupOld
        expr: time() - max by (job) (ironhub_backups_latest_timestamp_seconds != 0 or ironhub_backups_first_device_timestamp_seconds != 0) > 2 * 86400
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: No complete backup of {{ $labels.job }} was made for {{ $value | humanizeDuration }}
          runbook_url: https://github.com/ironhub/ironhub/blob/main/docs/operations/runbooks/backup-old.md
      - alert: IronhubWritesLost
        expr: max by (job) (max_over_time(ironhub_losses_open{kind="writes"}[1m])) > 0
        labels: {severity: critical}
        annotations:
          summary: The hub {{ $labels.job }} has lost writes that it had acknowledged
          runbook_url: https://github.com/ironhub/ironhub/blob/main/docs/operations/runbooks/writes-lost.md
      - alert: IronhubEventsLost
        expr: max by (job) (max_over_time(ironhub_losses_open{kind="events"}[1m])) > 0
        labels: {severity: warning}
        annotations:
          summary: Readers of {{ $labels.job }} have lost events
          runbook_url: https://github.com/ironhub/ironhub/blob/main/docs/operations/runbooks/events-lost.md
      - alert: IronhubFilesLost
        expr: max by (job) (ironhub_files_lost) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: No node of {{ $labels.job }} has an intact copy of {{ $value }} files
          runbook_url: https://github.com/ironhub/ironhub/blob/main/docs/operations/runbooks/files-lost.md
      - alert: IronhubFilesMissing
        expr: ironhub_files_missing > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: The node {{ $labels.instance }} lacks its copies of {{ $value }} files
          runbook_url: https://github.com/ironhub/ironhub/blob/main/docs/operations/runbooks/files-missing.md
      - alert: IronhubFilesDamaged
        expr: increase(ironhub_files_damaged_total[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: The node {{ $labels.instance }} has found damaged files on its disk
          runbook_url: https://github.com/ironhub/ironhub/blob/main/docs/operations/runbooks/files-damaged.md
      - alert: IronhubConnectionsRefused
        expr: sum by (job, reason) (rate(ironhub_connections_refused_total{reason!="stopping"}[5m])) > 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The hub {{ $labels.job }} refuses connections ({{ $labels.reason }})
          runbook_url: https://github.com/ironhub/ironhub/blob/main/docs/operations/runbooks/connections-refused.md
      - alert: IronhubLoginsRefused
        # Each fleet has a few broken devices, and they cause most attempts. So this counts devices.
        # The ranges bridge a change of the system leader.
        expr: |
          max by (job) (max_over_time(ironhub_devices_refused_ratio[1m])) > 0.1
            and max by (job) (max_over_time(ironhub_devices_refused[1m])) >= 5
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: The hub {{ $labels.job }} refuses {{ $value | humanizePercentage }} of the devices that try to log in
          runbook_url: https://github.com/ironhub/ironhub/blob/main/docs/operations/runbooks/logins-refused.md
      - alert: IronhubDevicesRateLimited
        expr: sum by (job) (rate(ironhub_d2c_rate_limited_total[5m])) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: Devices of {{ $labels.job }} send more than their limit
          runbook_url: https://github.com/ironhub/ironhub/blob/main/docs/operations/runbooks/devices-rate-limited.md
      - alert: IronhubRolloutHalted
        expr: max by (job, rollout) (max_over_time(ironhub_rollout_halted[1m])) > 0
        labels: {severity: warning}
        annotations:
          summary: The rollout {{ $labels.rollout }} of {{ $labels.job }} has halted, because too many devices have failed
          runbook_url: https://github.com/ironhub/ironhub/blob/main/docs/operations/runbooks/rollout-halted.md
      - alert: IronhubTelemetryRefused
        expr: |
          sum by (job, error) (rate(ironhub_d2c_refused_total[5m]))
            / on (job) group_left sum by (job) (rate({__name__=~"ironhub_d2c_accepted_total|ironhub_d2c_refused_total"}[5m])) > 0.01
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The hub {{ $labels.job }} refuses telemetry ({{ $labels.error }})
          runbook_url: https://github.com/ironhub/ironhub/blob/main/docs/operations/runbooks/telemetry-refused.md
      - alert: IronhubEndpointFailing
        expr: |
          sum by (job, endpoint) (rate(ironhub_routing_retried_total[10m])) > 0
            unless sum by (job, endpoint) (rate(ironhub_routing_delivered_total[10m])) > 0
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: The endpoint {{ $labels.endpoint }} of {{ $labels.job }} accepts no messages
          description: Messages for the endpoint wait in the hub, and use its disks.
          runbook_url: https://github.com/ironhub/ironhub/blob/main/docs/operations/runbooks/endpoint-failing.md
      - alert: IronhubEndpointPaused
        expr: sum by (job, endpoint) (ironhub_routing_backlog) > 0 and max by (job, endpoint) (ironhub_routing_paused) > 0
        for: 20m
        labels: {severity: warning}
        annotations:
          summary: The endpoint {{ $labels.endpoint }} of {{ $labels.job }} is paused, and {{ $value }} messages wait
          runbook_url: https://github.com/ironhub/ironhub/blob/main/docs/operations/runbooks/endpoint-paused.md
      - alert: IronhubConsumerBehind
        # The limit is the setting events.max_lag_seconds. The range bridges a change of the system leader.
        expr: max by (job, log, group) (max_over_time(ironhub_consumer_behind[1m])) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The consumer group {{ $labels.group }} of {{ $labels.job }} is behind in the event log {{ $labels.log }}
          description: The hub keeps its unread events only while the disks have room.
          runbook_url: https://github.com/ironhub/ironhub/blob/main/docs/operations/runbooks/consumer-behind.md
      - alert: IronhubEventsOverdue
        expr: max by (job, reader) (max_over_time(ironhub_events_overdue[2m])) > 0
        labels: {severity: warning}
        annotations:
          summary: Events of {{ $labels.job }} wait for {{ $labels.reader }} beyond their retention time
          description: They are deleted when a disk runs short of space.
          runbook_url: https://github.com/ironhub/ironhub/blob/main/docs/operations/runbooks/events-overdue.md
      - alert: IronhubDeadLetters
        expr: max by (job, endpoint) (max_over_time(ironhub_routing_dead_letters[2m])) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The endpoint {{ $labels.endpoint }} of {{ $labels.job }} has {{ $value }} unsent dead letters
          runbook_url: https://github.com/ironhub/ironhub/blob/main/docs/operations/runbooks/dead-letters.md
      - alert: IronhubMessagesDropped
        expr: sum by (job, endpoint) (increase(ironhub_routing_dropped_total[10m])) > 0
        labels: {severity: critical}
        annotations:
          summary: Messages for the endpoint {{ $labels.endpoint }} of {{ $labels.job }} were dropped
          runbook_url: https://github.com/ironhub/ironhub/blob/main/docs/operations/runbooks/messages-dropped.md
      - alert: IronhubTopicMessagesDropped
        # The other reasons follow from the choices of clients, or from the rules.
        expr: sum by (job, reason) (increase(ironhub_topics_dropped_total{reason=~"queue_full|partition_full"}[10m])) > 0
        labels: {severity: warning}
        annotations:
          summary: Messages for subscribers of {{ $labels.job }} were dropped ({{ $labels.reason }})
          description: A subscriber of free topics is offline or too slow.
          runbook_url: https://github.com/ironhub/ironhub/blob/main/docs/operations/runbooks/topic-messages-dropped.md
      - alert: IronhubRetainedLimit
        expr: |
          sum by (job) (increase(ironhub_mqtt_refused_publishes_total{reason="quota"}[10m])) > 0
          or sum by (job) (increase(ironhub_topics_dropped_total{reason="retained_full"}[10m])) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }} has refused retained messages at a limit"
          description: Clients with MQTT 3.1.1 do not notice this, and subscribers do not get the messages.
          runbook_url: https://github.com/ironhub/ironhub/blob/main/docs/operations/runbooks/retained-limit.md
      - alert: IronhubTopicsStalled
        # The range bridges a change of a leader.
        expr: sum by (job) (max_over_time(ironhub_topics_stalled_partitions[1m])) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} partitions of {{ $labels.job }} cannot pass messages on to subscribers"
          description: Accepted messages of free topics wait on disk. When too many wait, publishers get no acknowledgements.
          runbook_url: https://github.com/ironhub/ironhub/blob/main/docs/operations/runbooks/topics-stalled.md
      - alert: IronhubProvisioningFailing
        # Only devices with valid credentials cause these results, so that strangers cannot raise the alert.
        expr: |
          sum by (job, result) (rate(ironhub_provisioning_requests_total{
            result=~"webhook_refused|no_hub|linked_hub_refused|server_unreachable|registration_limit"}[10m])) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: Devices cannot register at {{ $labels.job }} ({{ $labels.result }})
          runbook_url: https://github.com/ironhub/ironhub/blob/main/docs/operations/runbooks/provisioning-failing.md
