# A test for `promtool test rules`: an unknown lag and a sync that has never succeeded raise alerts too.
rule_files: [../../../../packaging/monitoring/alerts.yml]
evaluation_interval: 1m
tests:
  - interval: 1m
    input_series:
      - {series: 'ottla_mirror_skipped_offsets_total{mirror="m",topic="t",partition="0"}', values: 0x40}
      - {series: 'ottla_mirror_lag_records{mirror="m",topic="t",partition="0"}', values: 0x9 7x9 stale}
      - {series: 'ottla_mirror_lag_seconds{mirror="m",topic="t",partition="0"}', values: 0x9 600x9 stale}
      - {series: 'ottla_mirror_failed_partitions{mirror="m"}', values: 0x29 1x10}
      - {series: 'ottla_mirror_sync_failing{mirror="m"}', values: 0x40}
      - {series: 'ottla_mirror_last_sync_timestamp_seconds{mirror="m"}', values: 0+60x15 900x25}
      - {series: 'ottla_mirror_sync_failing{mirror="new"}', values: 1x15 stale}
    alert_rule_test:
      - {eval_time: 9m, alertname: OttlaMirrorLag}
      - {eval_time: 19m, alertname: OttlaMirrorLagUnknown}
      - {eval_time: 29m, alertname: OttlaMirrorPartitionsFailed}
      - {eval_time: 25m, alertname: OttlaMirrorSyncStale}
      - eval_time: 16m
        alertname: OttlaMirrorLag
        exp_alerts:
          - exp_labels: {severity: warning, mirror: m, topic: t}
            exp_annotations: {summary: t is 10m 0s behind the source of mirror m.}
      - eval_time: 26m
        alertname: OttlaMirrorLagUnknown
        exp_alerts:
          - exp_labels: {severity: critical, mirror: m}
            exp_annotations:
              summary: 1 partitions of mirror m are not being copied. `ottla mirrors describe` names the cause.
      - eval_time: 32m
        alertname: OttlaMirrorPartitionsFailed
        exp_alerts:
          - exp_labels: {severity: critical, mirror: m}
            exp_annotations:
              summary: 1 partitions of mirror m have failed. `ottla mirrors describe` names the cause.
      - eval_time: 11m
        alertname: OttlaMirrorSyncStale
        exp_alerts:
          - exp_labels: {severity: warning, mirror: new}
            exp_annotations:
              summary: Mirror new does not sync group offsets or new topics. `ottla mirrors describe` names the cause.
      - eval_time: 38m
        alertname: OttlaMirrorSyncStale
        exp_alerts:
          - exp_labels: {severity: warning, mirror: m}
            exp_annotations:
              summary: Mirror m does not sync group offsets or new topics. `ottla mirrors describe` names the cause.
