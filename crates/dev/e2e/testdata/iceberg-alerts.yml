# A test of the alerts for Iceberg tables, for `promtool test rules`.
rule_files:
  - ../../../../packaging/monitoring/alerts.yml
tests:
  - interval: 1m
    input_series:
      - {series: 'ottla_iceberg_stopped{topic="refused"}', values: 0x4 1x60}
      - {series: 'ottla_iceberg_stopped{topic="briefly"}', values: 0x4 1 0x60}
      - {series: 'ottla_iceberg_lag_records{topic="refused"}', values: 0x65}
      - {series: 'ottla_iceberg_lag_records{topic="briefly"}', values: 0x65}
      - {series: 'ottla_iceberg_stopped{topic="blind"}', values: 0x65}
      - {series: 'ottla_iceberg_lag_records{topic="busy"}', values: 900x65}
      - {series: 'ottla_iceberg_last_commit_timestamp_seconds{topic="busy"}', values: 0+60x65}
      - {series: 'ottla_iceberg_lag_records{topic="stuck"}', values: 5x65}
      - {series: 'ottla_iceberg_last_commit_timestamp_seconds{topic="stuck"}', values: 0x65}
      - {series: 'ottla_iceberg_lag_records{topic="slow"}', values: 0+100000x65}
      - {series: 'ottla_iceberg_last_commit_timestamp_seconds{topic="slow"}', values: 0+60x65}
      - {series: 'ottla_iceberg_skipped_offsets_total{topic="slow"}', values: 0x9 3x55}
    alert_rule_test:
      - eval_time: 12m
        alertname: OttlaIcebergStopped
        exp_alerts:
          - exp_labels: {severity: critical, topic: refused}
            exp_annotations: {summary: "The Iceberg table of refused has stopped. `ottla iceberg status` and the writer's log name the cause."}
      - {eval_time: 20m, alertname: OttlaIcebergLag}
      - eval_time: 60m
        alertname: OttlaIcebergLag
        exp_alerts:
          - exp_labels: {severity: warning, topic: stuck}
            exp_annotations: {summary: "The Iceberg table of stuck is not catching up, or its lag is unknown."}
          - exp_labels: {severity: warning, topic: slow}
            exp_annotations: {summary: "The Iceberg table of slow is not catching up, or its lag is unknown."}
          - exp_labels: {severity: warning, topic: blind}
            exp_annotations: {summary: "The Iceberg table of blind is not catching up, or its lag is unknown."}
      - eval_time: 12m
        alertname: OttlaIcebergRecordsSkipped
        exp_alerts:
          - exp_labels: {severity: critical, topic: slow}
            exp_annotations: {summary: "Records of slow were deleted before they were copied to its Iceberg table."}
