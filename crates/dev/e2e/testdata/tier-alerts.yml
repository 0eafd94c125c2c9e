# For `promtool test rules`. The instance `bad` has each problem, and `good` has its harmless counterpart.
rule_files: [../../../../packaging/monitoring/alerts.yml]
tests:
  - interval: 1m
    input_series:
      - {series: 'ottla_tier_store_available{instance="bad"}', values: 0x60}
      - {series: 'ottla_tier_store_available{instance="good"}', values: 1x57 0x2}
      - {series: 'ottla_tier_store_confirmed{instance="bad"}', values: 0x60}
      - {series: 'ottla_tier_store_confirmed{instance="good"}', values: 1x60}
      - {series: 'ottla_tier_store_available{instance="unmounted"}', values: 1x60}
      - {series: 'ottla_tier_store_confirmed{instance="unmounted"}', values: 0x60}
      - {series: 'ottla_tier_untiered_age_seconds{instance="bad",topic="stuck"}', values: 0+60x60}
      - {series: 'ottla_tier_untiered_age_limit_seconds{instance="bad",topic="stuck"}', values: 60x60}
      - {series: 'ottla_tier_untiered_age_seconds{instance="good",topic="weekly"}', values: 0+60x60}
      - {series: 'ottla_tier_untiered_age_limit_seconds{instance="good",topic="weekly"}', values: 604800x60}
      - {series: 'ottla_backup_age_seconds{instance="bad",part="image"}', values: 0+60x60}
      - {series: 'ottla_backup_age_seconds{instance="bad",part="heartbeat"}', values: 5x60}
      - {series: 'ottla_backup_interval_seconds{instance="bad"}', values: 60x60}
      - {series: 'ottla_backup_age_seconds{instance="good",part="image"}', values: 65x60}
      - {series: 'ottla_backup_interval_seconds{instance="good"}', values: 60x60}
      - {series: 'ottla_tier_store_requests_total{instance="bad",operation="read"}', values: 0+100x60}
      - {series: 'ottla_tier_store_errors_total{instance="bad",operation="read"}', values: 0+10x60}
      - {series: 'ottla_tier_store_requests_total{instance="good",operation="read"}', values: 0+100x60}
      - {series: 'ottla_tier_store_errors_total{instance="good",operation="read"}', values: 0+1x60}
      - {series: 'ottla_tier_store_requests_total{instance="idle",operation="read"}', values: 5x60}
      - {series: 'ottla_tier_store_errors_total{instance="idle",operation="read"}', values: 5x60}
      - {series: 'ottla_tier_damaged_objects{instance="bad"}', values: 0x59 1}
      - {series: 'ottla_tier_damaged_objects{instance="good"}', values: 0x60}
      - {series: 'ottla_tier_failing_replicas{instance="bad"}', values: 2x60}
      - {series: 'ottla_tier_failing_replicas{instance="good"}', values: 0x55 1x4}
      - {series: 'ottla_tier_copy_lag_segments{instance="bad",topic="growing"}', values: 0+1x60}
      - {series: 'ottla_tier_copy_lag_segments{instance="good",topic="steady"}', values: 20x40 21x19}
      - {series: 'ottla_tier_copy_lag_segments{instance="good",topic="draining"}', values: 100-1x60}
      - {series: 'ottla_tier_copy_lag_segments{instance="good",topic="burst"}', values: 0x45 9x14}
      - {series: 'ottla_tier_cache_misses_total{instance="bad"}', values: 0+9x60}
      - {series: 'ottla_tier_cache_hits_total{instance="bad"}', values: 0+1x60}
      - {series: 'ottla_limit_used{instance="bad",limit="tier_cache_bytes",when_full="evict"}', values: 95x60}
      - {series: 'ottla_limit_capacity{instance="bad",limit="tier_cache_bytes",when_full="evict"}', values: 100x60}
      - {series: 'ottla_tier_cache_misses_total{instance="good"}', values: 0+9x60}
      - {series: 'ottla_tier_cache_hits_total{instance="good"}', values: 0+1x60}
      - {series: 'ottla_limit_used{instance="good",limit="tier_cache_bytes",when_full="evict"}', values: 10x60}
      - {series: 'ottla_limit_capacity{instance="good",limit="tier_cache_bytes",when_full="evict"}', values: 100x60}
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 60m
        exp_samples:
          - {labels: '{alertname="OttlaTierStoreUnavailable",instance="bad"}', value: 1}
          - {labels: '{alertname="OttlaTierStoreUnconfirmed",instance="unmounted"}', value: 1}
          - {labels: '{alertname="OttlaTierRecordsOverdue",instance="bad"}', value: 1}
          - {labels: '{alertname="OttlaBackupStale",instance="bad"}', value: 1}
          - {labels: '{alertname="OttlaTierStoreErrors",instance="bad"}', value: 1}
          - {labels: '{alertname="OttlaTierObjectsDamaged",instance="bad"}', value: 1}
          - {labels: '{alertname="OttlaTierReplicasFailing",instance="bad"}', value: 1}
          - {labels: '{alertname="OttlaTierCopyLag",instance="bad"}', value: 1}
          - {labels: '{alertname="OttlaTierCacheTooSmall",instance="bad"}', value: 1}
