# For `promtool test rules`. The instance `start` finds damage before its first scrape.
rule_files: [../../../../packaging/monitoring/alerts.yml]
tests:
  - interval: 1m
    input_series:
      - {series: 'ottla_scrub_damaged_ranges{instance="lost",state="lost"}', values: 0x119 1}
      - {series: 'ottla_scrub_damaged_ranges{instance="waiting",state="waiting"}', values: 0x104 1x15}
      - {series: 'ottla_scrub_damaged_ranges{instance="brief",state="waiting"}', values: 0x114 1x5}
      - {series: 'ottla_scrub_damaged_ranges{instance="brief",state="repairing"}', values: 1x120}
      - {series: 'ottla_scrub_damage_found_total{instance="repaired",kind="batch"}', values: 0x99 1x20}
      - {series: 'ottla_scrub_damage_found_total{instance="start",kind="gap"}', values: _x100 1x20}
      - {series: 'ottla_scrub_damage_found_total{instance="old",kind="index"}', values: 0x9 1x110}
      - {series: 'ottla_scrub_damage_found_total{instance="intact",kind="batch"}', values: _x100 0x20}
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 120m
        exp_samples:
          - {labels: '{alertname="OttlaOffsetsLost",instance="lost"}', value: 1}
          - {labels: '{alertname="OttlaRepairWaiting",instance="waiting"}', value: 1}
          - {labels: '{alertname="OttlaDamageFound",instance="repaired"}', value: 1}
          - {labels: '{alertname="OttlaDamageFound",instance="start"}', value: 1}
