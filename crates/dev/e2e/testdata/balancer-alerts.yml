# A test for `promtool test rules`: only a balancer that stays stalled raises the alert.
rule_files: [../../../../packaging/monitoring/alerts.yml]
evaluation_interval: 1m
tests:
  - interval: 1m
    input_series:
      - {series: 'ottla_balancer_state{job="ottla",instance="a",state="moving"}', values: 1x9 0x1 1x7 0x10}
      - {series: 'ottla_balancer_state{job="ottla",instance="a",state="stalled"}', values: 0x9 1x1 0x7 1x10}
    alert_rule_test:
      - {eval_time: 9m, alertname: OttlaBalancerStalled}
      - {eval_time: 17m, alertname: OttlaBalancerStalled}
      - eval_time: 26m
        alertname: OttlaBalancerStalled
        exp_alerts:
          - exp_labels: {severity: warning, job: ottla, instance: a, state: stalled}
            exp_annotations:
              summary: The balancer on a makes no progress. `ottla balancer status` names the cause.
