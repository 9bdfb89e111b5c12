# Prometheus alerting rules. `promtool test rules alerts.test.yml` tests them.
groups:
  - name: evenkeel
    rules:
      - alert: EvenkeelControlPlaneDown
        expr: >-
          up{job="evenkeel"} == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "The control plane replica {{ $labels.instance }} cannot be scraped."
      - alert: EvenkeelNoLeader
        expr: >-
          max by (job) (evenkeel_leader) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "No replica leads, so nothing is scheduled or monitored. Check etcd."
      - alert: EvenkeelClusterNotReady
        expr: >-
          max by (job, cluster_name) (evenkeel_cluster_ready) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The cluster {{ $labels.cluster_name }} is not Ready. Run evenkeel-control-plane doctor {{ $labels.cluster_name }}."
      # This takes the place of the alert above with --per-cluster-metrics=false.
      - alert: EvenkeelClustersNotReady
        expr: >-
          sum by (job) (evenkeel_clusters{ready=~"False|Unknown"} and on (job, instance) evenkeel_leader == 1) > 0
          unless on (job) evenkeel_cluster_ready
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Some clusters are not Ready. Run evenkeel-control-plane doctor."
      - alert: EvenkeelReplicaIsolated
        expr: >-
          evenkeel_isolated == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "The replica {{ $labels.instance }} gets no response from etcd."
      - alert: EvenkeelStoreNotWritable
        expr: >-
          evenkeel_store_writable == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The store of {{ $labels.instance }} takes no writes. kubectl evenkeel status says why."
      - alert: EvenkeelCertificateExpiresSoon
        expr: >-
          evenkeel_certificate_expiration_timestamp_seconds{certificate="ca"} - time() < 90 * 86400
          or evenkeel_certificate_expiration_timestamp_seconds - time() < 7 * 86400
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The {{ $labels.certificate }} certificate expires soon. Run evenkeel-control-plane doctor."
      - alert: EvenkeelApiErrors
        expr: >-
          sum by (job) (rate(evenkeel_api_requests_total{code=~"5.."}[5m]))
          / sum by (job) (rate(evenkeel_api_requests_total[5m])) > 0.05
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "More than 5% of API requests fail."
      - alert: EvenkeelRequestsRejected
        expr: >-
          sum by (job, lane) (rate(evenkeel_api_requests_refused_total[5m])) > 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Requests of the priority level {{ $labels.lane }} get 429. The control plane is overloaded, or a client exceeds its limit."
      - alert: EvenkeelWorkloadsUnschedulable
        expr: >-
          evenkeel_placement_waiting > 0 and on (job, instance) evenkeel_leader == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Workloads wait for capacity. kubectl get placementexplanations -A says why."
      - alert: EvenkeelWorkloadsBroken
        expr: >-
          sum by (job, workload_namespace) (evenkeel_workloads{state=~"Degraded|ApplyFailed|Unplaced"} and on (job, instance) evenkeel_leader == 1) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "Workloads in {{ $labels.workload_namespace }} do not run as asked. Run kubectl evenkeel status -A."
      - alert: EvenkeelWorkloadsNeedAttention
        expr: >-
          sum by (job, workload_namespace, state) (evenkeel_workloads{state=~"AwaitingConfirmation|NeedsApproval|NoPolicy|OutOfSync|QuotaExceeded|Moving|Deleting"} and on (job, instance) evenkeel_leader == 1) > 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "Workloads in {{ $labels.workload_namespace }} have had the state {{ $labels.state }} for an hour. Run kubectl evenkeel status -A."
      - alert: EvenkeelTrafficWrong
        expr: >-
          sum by (job, workload_namespace, state) (evenkeel_global_endpoints{state!="Healthy"} and on (job, instance) evenkeel_leader == 1) > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "A GlobalEndpoint in {{ $labels.workload_namespace }} is not published as wanted ({{ $labels.state }}). Run kubectl evenkeel status -A."
      - alert: EvenkeelRolloutFailed
        expr: >-
          evenkeel_rollouts{phase=~"Paused|RolledBack"} > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "A staged rollout is {{ $labels.phase }}. kubectl get stagedrollouts -A says why."
      - alert: EvenkeelHostedClusterConflict
        expr: >-
          evenkeel_hosted_conflicts > 0 and on (job, instance) evenkeel_leader == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "A hosted cluster in {{ $labels.provider }} was edited both in its spec and in the cloud. See kubectl get hostedclusters."
      - alert: EvenkeelHostedClusterNotRefreshed
        expr: >-
          evenkeel_hosted_oldest_refresh_age_seconds > 1800 and on (job, instance) evenkeel_leader == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A hosted cluster in {{ $labels.provider }} has not been read from its cloud for 30 minutes. Check its credential with kubectl get hostedclusters."
      - alert: EvenkeelAuditLinesLost
        expr: >-
          increase(evenkeel_audit_lines_dropped_total[10m]) + increase(evenkeel_audit_lines_failed_total[10m]) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The replica {{ $labels.instance }} has lost lines of its audit log. Check its disk."
