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
      - alert: OttlaDiskAlmostFull
        expr: ottla_log_dir_usable_bytes / ottla_log_dir_size_bytes < 0.1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.directory }} on {{ $labels.instance }} has {{ $value | humanizePercentage }} free."
      - alert: OttlaConsumerLag
        expr: kafka_consumergroup_lag_sum > 1000 and deriv(kafka_consumergroup_lag_sum[10m]) >= 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.consumergroup }} is {{ $value }} records behind in {{ $labels.topic }} and is not catching up."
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
