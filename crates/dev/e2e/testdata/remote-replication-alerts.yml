# For `promtool test rules`. Only the instance `bad` falls back; the others send directly for harmless causes, or briefly.
rule_files: [../../../../packaging/monitoring/alerts.yml]
tests:
  - interval: 1m
    input_series:
      - {series: 'ottla_remote_replication_reference_bytes_total{instance="bad"}', values: 0+9000000x60}
      - {series: 'ottla_remote_replication_direct_bytes_total{instance="bad",cause="follower_declined"}', values: 0+9000000x60}
      - {series: 'ottla_remote_replication_direct_bytes_total{instance="bad",cause="store_unavailable"}', values: 0x60}
      - {series: 'ottla_remote_replication_reference_bytes_total{instance="quiet"}', values: 0x60}
      - {series: 'ottla_remote_replication_direct_bytes_total{instance="quiet",cause="small_object"}', values: 0+9000000x60}
      - {series: 'ottla_remote_replication_direct_bytes_total{instance="quiet",cause="same_rack"}', values: 0+9000000x60}
      - {series: 'ottla_remote_replication_direct_bytes_total{instance="quiet",cause="other_store"}', values: 0x60}
      - {series: 'ottla_remote_replication_reference_bytes_total{instance="brief"}', values: 0+9000000x60}
      - {series: 'ottla_remote_replication_direct_bytes_total{instance="brief",cause="store_unavailable"}', values: 0x55 9000000x4}
    promql_expr_test:
      - expr: count by (alertname, instance, cause) (ALERTS{alertstate="firing"})
        eval_time: 60m
        exp_samples:
          - {labels: '{alertname="OttlaRemoteReplicationFallback",instance="bad",cause="follower_declined"}', value: 1}
