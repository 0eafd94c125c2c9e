# A test for `promtool test rules`: a group raises one alert per topic once its next record stays old.
rule_files: [../../../../packaging/monitoring/alerts.yml]
evaluation_interval: 1m
tests:
  - interval: 1m
    input_series:
      - {series: 'ottla_consumergroup_lag_seconds{job="ottla",consumergroup="g",topic="t",partition="0"}', values: 0+60x20}
      - {series: 'ottla_consumergroup_lag_seconds{job="ottla",consumergroup="g",topic="t",partition="1"}', values: 0+50x20}
      - {series: 'ottla_consumergroup_lag_seconds{job="ottla",consumergroup="ok",topic="t",partition="0"}', values: 0x17 900x2}
    alert_rule_test:
      - {eval_time: 15m, alertname: OttlaConsumerLagTime}
      - eval_time: 20m
        alertname: OttlaConsumerLagTime
        exp_alerts:
          - exp_labels: {severity: warning, job: ottla, consumergroup: g, topic: t}
            exp_annotations:
              summary: g is 20m 0s behind in t. `ottla groups describe` names the cause.
