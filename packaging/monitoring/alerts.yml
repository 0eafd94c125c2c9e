# Alert rules for Prometheus. They expect one scrape job per cluster, whose name starts with "ottla".
# docs/operations/monitoring.md describes the series.
groups:
  - name: ottla
    rules:
      - alert: OttlaNodeDown
        expr: up{job=~"ottla.*"} == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} does not respond to scrapes."
      - alert: OttlaNodeNotReady
        expr: ottla_ready == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot serve. Its /health/ready names the reason."
      - alert: OttlaNoActiveController
        expr: sum by (job) (kafka_controller_kafkacontroller_activecontrollercount) != 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }} has {{ $value }} active controllers, so no leader can be elected and no topic changed."
      - alert: OttlaBrokerFenced
        expr: max by (job) (kafka_controller_kafkacontroller_fencedbrokercount) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }} has {{ $value }} fenced brokers. Start them, or unregister those that are retired."
      - alert: OttlaOfflinePartitions
        expr: max by (job) (kafka_controller_kafkacontroller_offlinepartitionscount) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} partitions of {{ $labels.job }} have no leader."
      - alert: OttlaUnderMinIsr
        expr: sum by (job) (kafka_server_replicamanager_underminisrpartitioncount) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} partitions of {{ $labels.job }} are below min.insync.replicas and reject acks=all."
      - alert: OttlaUnderReplicatedPartitions
        expr: sum by (job) (kafka_server_replicamanager_underreplicatedpartitions) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} partitions of {{ $labels.job }} have a replica outside the ISR."
      - alert: OttlaUncleanElection
        expr: sum by (job) (increase(kafka_controller_controllerstats_uncleanleaderelections_total[10m])) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }} has elected a leader outside the ISR. Acknowledged records may be lost."
      - alert: OttlaLogDirectoryOffline
        expr: kafka_log_logmanager_offlinelogdirectorycount > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has {{ $value }} offline log directories."
      - alert: OttlaOffsetsLost
        expr: ottla_scrub_damaged_ranges{state="lost"} > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has {{ $value }} damaged ranges of which no copy is left. `ottla scrub status` names them."
      - alert: OttlaRepairWaiting
        expr: ottla_scrub_damaged_ranges{state="waiting"} > 0
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} cannot repair {{ $value }} damaged ranges. `ottla scrub status` names the cause."
      - alert: OttlaDamageFound
        # A counter that is above zero at its first scrape, as after a finding at startup, has no increase.
        expr: >
          increase(ottla_scrub_damage_found_total[1h]) > 0
          or (ottla_scrub_damage_found_total > 0 unless ottla_scrub_damage_found_total offset 1h)
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has found damage of the kind {{ $labels.kind }}. Its log names the file; replace that disk."
      - alert: OttlaDiskAlmostFull
        expr: ottla_log_dir_usable_bytes / ottla_log_dir_size_bytes < 0.1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.directory }} on {{ $labels.instance }} has {{ $value | humanizePercentage }} free."
      - alert: OttlaConsumerLag
        # The lag in a delayed or scheduled topic includes the records that are not due.
        expr: >
          kafka_consumergroup_lag_sum > 1000 and deriv(kafka_consumergroup_lag_sum[10m]) >= 0
          unless on (job, topic) ottla_delivery_pending_records
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.consumergroup }} is {{ $value }} records behind in {{ $labels.topic }} and is not catching up."
      - alert: OttlaConsumerLagTime
        # The cause is not a label, because each change of it would restart the wait.
        expr: max by (job, consumergroup, topic) (ottla_consumergroup_lag_seconds) > 600
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.consumergroup }} is {{ $value | humanizeDuration }} behind in {{ $labels.topic }}. `ottla groups describe` names the cause."
      - alert: OttlaShareGroupBlocked
        # A blocked partition has room for a moment whenever a record is complete.
        expr: avg_over_time(ottla_share_group_blocked[3m]) > 0.5
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $labels.group }} gets the records of {{ $labels.topic }}-{{ $labels.partition }} late, because too many wait
            {{ with printf "ottla_share_group_held_by_offset{group=%q,topic=%q,partition=%q}" $labels.group $labels.topic $labels.partition | query -}}
            in key order; offset {{ . | first | value | printf "%.0f" }} holds the most{{ else }}for separate times{{ end }}.
      - alert: OttlaShareGroupFull
        expr: avg_over_time(ottla_share_group_full[3m]) > 0.5
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.group }} gets the records of {{ $labels.topic }}-{{ $labels.partition }} late, because too many have failed and wait for a retry."
      - alert: OttlaDeadLettersLost
        expr: increase(ottla_dead_letters_total{result!="written"}[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: "Dead letters on {{ $labels.instance }} are {{ $labels.result }}. Its log names the group and the cause."
      - alert: OttlaTransactionHanging
        expr: ottla_transaction_open_seconds_max > 1200
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} coordinates a transaction that began {{ $value | humanizeDuration }} ago."
      - alert: OttlaLimitAlmostReached
        expr: ottla_limit_used{when_full!="evict"} / (ottla_limit_capacity > 0) > 0.9
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} uses {{ $value | humanizePercentage }} of {{ $labels.limit }} ({{ $labels.scope }})."
      - alert: OttlaNetworkThreadsBusy
        expr: kafka_network_socketserver_networkprocessoravgidle_percent < 0.1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The network threads of {{ $labels.instance }} are idle {{ $value | humanizePercentage }} of the time."
      - alert: OttlaFailedLogins
        expr: sum by (job, listener) (rate(ottla_logins_total{result!~"success|probe"}[5m])) > 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value | humanize }} logins per second fail on {{ $labels.listener }} of {{ $labels.job }}."
      - alert: OttlaCertificateExpiring
        expr: ottla_certificate_expiry_timestamp_seconds - time() < 30 * 86400
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.subject }} in the {{ $labels.store }} store of {{ $labels.listener }} on {{ $labels.instance }} has {{ $value | humanizeDuration }} left."
      - alert: OttlaSigningKeysUnusable
        expr: ottla_jwks_usable == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Every OAuth login fails on {{ $labels.listener }} of {{ $labels.instance }}, which has no key of its identity provider."
      - alert: OttlaTierStoreUnavailable
        expr: ottla_tier_store_available == 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} cannot use its object store, so its disk fills. `ottla cluster health` names the cause."
      - alert: OttlaTierStoreUnconfirmed
        expr: ottla_tier_store_confirmed == 0 and ottla_tier_store_available == 1
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "The object store of {{ $labels.instance }} is not its cluster's, so it tiers nothing. `ottla cluster health` names the cause."
      - alert: OttlaTierStoreErrors
        expr: >
          sum without (operation) (rate(ottla_tier_store_errors_total[10m]))
          / sum without (operation) (rate(ottla_tier_store_requests_total[10m])) > 0.05
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value | humanizePercentage }} of the requests of {{ $labels.instance }} to its object store fail."
      - alert: OttlaTierObjectsDamaged
        expr: ottla_tier_damaged_objects > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} cannot read {{ $value }} objects of the tier. `ottla cluster health` names them."
      - alert: OttlaTierReplicasFailing
        expr: ottla_tier_failing_replicas > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot tier {{ $value }} replicas. `ottla cluster health` names the cause."
      - alert: OttlaTierCopyLag
        expr: >
          ottla_tier_copy_lag_segments > (ottla_tier_copy_lag_segments offset 30m) + 2
          and min_over_time(ottla_tier_copy_lag_segments[30m]) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.topic }}-{{ $labels.partition }} has {{ $value }} segments to copy to the tier and is falling behind."
      - alert: OttlaTierRecordsOverdue
        expr: ottla_tier_untiered_age_seconds > ottla_tier_untiered_age_limit_seconds + 600
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.topic }}-{{ $labels.partition }} has records from {{ $value | humanizeDuration }} ago that are not in the object store, and that a restore would lose."
      - alert: OttlaBackupStale
        expr: max without (part) (ottla_backup_age_seconds) > 2 * ottla_backup_interval_seconds + 60
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "The backup of {{ $labels.instance }} is {{ $value | humanizeDuration }} old. `ottla cluster health` names the cause."
      - alert: OttlaTierCacheTooSmall
        # Blocks may take three quarters of the cache.
        expr: >
          rate(ottla_tier_cache_misses_total[10m]) > rate(ottla_tier_cache_hits_total[10m])
          and on (job, instance) ottla_limit_used{limit="tier_cache_bytes"} / ottla_limit_capacity > 0.7
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Most reads of the tier on {{ $labels.instance }} miss its full cache. Raise remote.storage.cache.bytes."
      - alert: OttlaRemoteReplicationFallback
        expr: >
          rate(ottla_remote_replication_direct_bytes_total{cause!~"same_rack|small_object|control_batches"}[5m])
          > ignoring (cause) group_left 0.05 * rate(ottla_remote_replication_reference_bytes_total[5m])
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} replicates {{ $value | humanize1024 }}B/s between zones instead of through the object store, with the cause {{ $labels.cause }}."
      - alert: OttlaBalancerStalled
        expr: ottla_balancer_state{state="stalled"} == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The balancer on {{ $labels.instance }} makes no progress. `ottla balancer status` names the cause."
      - alert: OttlaMirrorLag
        expr: max without (partition) (ottla_mirror_lag_seconds) > 300
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.topic }} is {{ $value | humanizeDuration }} behind the source of mirror {{ $labels.mirror }}."
      - alert: OttlaMirrorLagUnknown
        # Every partition that is not stopped has the counter, but only a known lag has a series.
        expr: count without (partition, topic) (ottla_mirror_skipped_offsets_total unless ottla_mirror_lag_records) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} partitions of mirror {{ $labels.mirror }} are not being copied. `ottla mirrors describe` names the cause."
      - alert: OttlaMirrorPartitionsFailed
        expr: ottla_mirror_failed_partitions > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} partitions of mirror {{ $labels.mirror }} have failed. `ottla mirrors describe` names the cause."
      - alert: OttlaMirrorSyncStale
        # A broker that has never synced the mirror has no timestamp.
        expr: ottla_mirror_sync_failing == 1 or time() - ottla_mirror_last_sync_timestamp_seconds > 600
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Mirror {{ $labels.mirror }} does not sync group offsets or new topics. `ottla mirrors describe` names the cause."
      - alert: OttlaIcebergStopped
        expr: ottla_iceberg_stopped == 1
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "The Iceberg table of {{ $labels.topic }} has stopped. `ottla iceberg status` and the writer's log name the cause."
      - alert: OttlaIcebergLag
        # The lag falls at each commit, so its minimum shows the trend. Raise the times if iceberg.target.lag.ms is longer.
        expr: >-
          (ottla_iceberg_lag_records > 0 unless changes(ottla_iceberg_last_commit_timestamp_seconds[15m]) > 0)
          or min_over_time(ottla_iceberg_lag_records[15m]) > 100000 + min_over_time(ottla_iceberg_lag_records[15m] offset 15m)
          or (ottla_iceberg_stopped == 0 unless ottla_iceberg_lag_records)
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "The Iceberg table of {{ $labels.topic }} is not catching up, or its lag is unknown."
      - alert: OttlaIcebergRecordsSkipped
        # A writer finds most such offsets at its start, before the first scrape.
        expr: >-
          increase(ottla_iceberg_skipped_offsets_total[1h]) > 0
          or ottla_iceberg_skipped_offsets_total > 0 unless ottla_iceberg_skipped_offsets_total offset 1h
        labels: {severity: critical}
        annotations:
          summary: "Records of {{ $labels.topic }} were deleted before they were copied to its Iceberg table."
