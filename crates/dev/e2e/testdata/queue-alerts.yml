# A test for `promtool test rules`: a mostly blocked partition and a lost dead letter raise alerts, and records that are not due raise none.
rule_files: [../../../../packaging/monitoring/alerts.yml]
evaluation_interval: 1m
tests:
  - interval: 1m
    input_series:
      - {series: 'ottla_share_group_blocked{group="g",topic="t",partition="0"}', values: 0x4 1x4 0 1x10}
      - {series: 'ottla_share_group_blocked{group="k",topic="t",partition="0"}', values: 0x4 1x15}
      - {series: 'ottla_share_group_held_by_offset{group="k",topic="t",partition="0"}', values: 12345678x20}
      - {series: 'ottla_share_group_full{group="g",topic="t",partition="1"}', values: 0x4 1x15}
      - {series: 'kafka_consumergroup_lag_sum{job="ottla",consumergroup="g",topic="t"}', values: 5000x20}
      - {series: 'kafka_consumergroup_lag_sum{job="ottla",consumergroup="g",topic="plain"}', values: 5000x20}
      - {series: 'ottla_delivery_pending_records{job="ottla",topic="t",partition="0"}', values: 5000x20}
      - {series: 'ottla_dead_letters_total{instance="a",result="written"}', values: 0+1x20}
      - {series: 'ottla_dead_letters_total{instance="a",result="lost"}', values: 0x4 1x15}
    alert_rule_test:
      - eval_time: 6m
        alertname: OttlaDeadLettersLost
        exp_alerts:
          - exp_labels: {severity: warning, instance: a, result: lost}
            exp_annotations: {summary: "Dead letters on a are lost. Its log names the group and the cause."}
      - {eval_time: 9m, alertname: OttlaShareGroupBlocked}
      - eval_time: 13m
        alertname: OttlaShareGroupBlocked
        exp_alerts:
          - exp_labels: {severity: warning, group: g, topic: t, partition: "0"}
            exp_annotations: {summary: "g gets the records of t-0 late, because too many wait for separate times."}
          - exp_labels: {severity: warning, group: k, topic: t, partition: "0"}
            exp_annotations: {summary: "k gets the records of t-0 late, because too many wait in key order; offset 12345678 holds the most."}
      - eval_time: 13m
        alertname: OttlaShareGroupFull
        exp_alerts:
          - exp_labels: {severity: warning, group: g, topic: t, partition: "1"}
            exp_annotations: {summary: "g gets the records of t-1 late, because too many have failed and wait for a retry."}
      - eval_time: 15m
        alertname: OttlaConsumerLag
        exp_alerts:
          - exp_labels: {severity: warning, job: ottla, consumergroup: g, topic: plain}
            exp_annotations: {summary: "g is 5000 records behind in plain and is not catching up."}
