# Each alert is silent at first, and fires for the right series only.
rule_files: [alerts.yml]
evaluation_interval: 1m
tests:
  - interval: 1m
    input_series:
      - {series: 'up{job="evenkeel",instance="a"}', values: 1 0x9}
    alert_rule_test:
      - {eval_time: 1m, alertname: EvenkeelControlPlaneDown}
      - eval_time: 4m
        alertname: EvenkeelControlPlaneDown
        exp_alerts:
          - exp_labels: {severity: critical, job: evenkeel, instance: a}
            exp_annotations: {summary: "The control plane replica a cannot be scraped."}
  - interval: 1m
    input_series:
      - {series: 'evenkeel_leader{job="evenkeel",instance="a"}', values: 1 0x9}
    alert_rule_test:
      - {eval_time: 1m, alertname: EvenkeelNoLeader}
      - eval_time: 3m
        alertname: EvenkeelNoLeader
        exp_alerts:
          - exp_labels: {severity: critical, job: evenkeel}
            exp_annotations: {summary: "No replica leads, so nothing is scheduled or monitored. Check etcd."}
  - interval: 1m
    input_series:
      - {series: 'evenkeel_cluster_ready{job="evenkeel",cluster_name="paris"}', values: 1 0x9}
      - {series: 'evenkeel_cluster_ready{job="evenkeel",cluster_name="ohio"}', values: 1x10}
    alert_rule_test:
      - {eval_time: 1m, alertname: EvenkeelClusterNotReady}
      - eval_time: 3m
        alertname: EvenkeelClusterNotReady
        exp_alerts:
          - exp_labels: {severity: critical, job: evenkeel, cluster_name: paris}
            exp_annotations: {summary: "The cluster paris is not Ready. Run evenkeel-control-plane doctor paris."}
  - interval: 1m
    input_series:
      - {series: 'evenkeel_clusters{job="evenkeel",instance="a",ready="Unknown"}', values: 0 2x9}
      - {series: 'evenkeel_leader{job="evenkeel",instance="a"}', values: 1x10}
    alert_rule_test:
      - {eval_time: 1m, alertname: EvenkeelClustersNotReady}
      - eval_time: 3m
        alertname: EvenkeelClustersNotReady
        exp_alerts:
          - exp_labels: {severity: critical, job: evenkeel}
            exp_annotations: {summary: "Some clusters are not Ready. Run evenkeel-control-plane doctor."}
  - interval: 1m
    input_series:
      - {series: 'evenkeel_isolated{instance="a"}', values: 0 1x9}
    alert_rule_test:
      - {eval_time: 1m, alertname: EvenkeelReplicaIsolated}
      - eval_time: 4m
        alertname: EvenkeelReplicaIsolated
        exp_alerts:
          - exp_labels: {severity: warning, instance: a}
            exp_annotations: {summary: "The replica a gets no response from etcd."}
  - interval: 1m
    input_series:
      - {series: 'evenkeel_store_writable{instance="a"}', values: 1 0x9}
    alert_rule_test:
      - {eval_time: 1m, alertname: EvenkeelStoreNotWritable}
      - eval_time: 3m
        alertname: EvenkeelStoreNotWritable
        exp_alerts:
          - exp_labels: {severity: critical, instance: a}
            exp_annotations: {summary: "The store of a takes no writes. kubectl evenkeel status says why."}
  - interval: 1m
    input_series:
      - {series: 'evenkeel_certificate_expiration_timestamp_seconds{certificate="ca"}', values: 3000000x10}
      - {series: 'evenkeel_certificate_expiration_timestamp_seconds{certificate="serving"}', values: 3000000x10}
    alert_rule_test:
      - {eval_time: 1m, alertname: EvenkeelCertificateExpiresSoon}
      - eval_time: 6m
        alertname: EvenkeelCertificateExpiresSoon
        exp_alerts:
          - exp_labels: {severity: warning, certificate: ca}
            exp_annotations: {summary: "The ca certificate expires soon. Run evenkeel-control-plane doctor."}
  - interval: 1m
    input_series:
      - {series: 'evenkeel_api_requests_total{job="evenkeel",code="500"}', values: 0+10x20}
      - {series: 'evenkeel_api_requests_total{job="evenkeel",code="200"}', values: 0+50x20}
    alert_rule_test:
      - {eval_time: 1m, alertname: EvenkeelApiErrors}
      - eval_time: 15m
        alertname: EvenkeelApiErrors
        exp_alerts:
          - exp_labels: {severity: warning, job: evenkeel}
            exp_annotations: {summary: "More than 5% of API requests fail."}
  - interval: 1m
    input_series:
      - {series: 'evenkeel_api_requests_refused_total{job="evenkeel",lane="agents"}', values: 0+600x20}
    alert_rule_test:
      - {eval_time: 1m, alertname: EvenkeelRequestsRejected}
      - eval_time: 15m
        alertname: EvenkeelRequestsRejected
        exp_alerts:
          - exp_labels: {severity: warning, job: evenkeel, lane: agents}
            exp_annotations: {summary: "Requests of the priority level agents get 429. The control plane is overloaded, or a client exceeds its limit."}
  - interval: 1m
    input_series:
      - {series: 'evenkeel_placement_waiting{job="evenkeel",instance="a"}', values: 0 3x20}
      - {series: 'evenkeel_leader{job="evenkeel",instance="a"}', values: 1x21}
    alert_rule_test:
      - {eval_time: 1m, alertname: EvenkeelWorkloadsUnschedulable}
      - eval_time: 17m
        alertname: EvenkeelWorkloadsUnschedulable
        exp_alerts:
          - exp_labels: {severity: warning, job: evenkeel, instance: a}
            exp_annotations: {summary: "Workloads wait for capacity. kubectl get placementexplanations -A says why."}
  - interval: 1m
    input_series:
      - {series: 'evenkeel_hosted_conflicts{job="evenkeel",instance="a",provider="eks"}', values: 0 1x20}
      - {series: 'evenkeel_leader{job="evenkeel",instance="a"}', values: 1x21}
    alert_rule_test:
      - {eval_time: 1m, alertname: EvenkeelHostedClusterConflict}
      - eval_time: 17m
        alertname: EvenkeelHostedClusterConflict
        exp_alerts:
          - exp_labels: {severity: warning, job: evenkeel, instance: a, provider: eks}
            exp_annotations: {summary: "A hosted cluster in eks was edited both in its spec and in the cloud. See kubectl get hostedclusters."}
  - interval: 1m
    input_series:
      - {series: 'evenkeel_audit_lines_dropped_total{instance="a"}', values: 0x10}
      - {series: 'evenkeel_audit_lines_failed_total{instance="a"}', values: 0 5x9}
    alert_rule_test:
      - {eval_time: 1m, alertname: EvenkeelAuditLinesLost}
      - eval_time: 4m
        alertname: EvenkeelAuditLinesLost
        exp_alerts:
          - exp_labels: {severity: warning, instance: a}
            exp_annotations: {summary: "The replica a has lost lines of its audit log. Check its disk."}
  - interval: 1m
    input_series:
      - {series: 'evenkeel_rollouts{instance="a",phase="Progressing"}', values: 1 1 0x5}
      - {series: 'evenkeel_rollouts{instance="a",phase="RolledBack"}', values: 0 0 1x5}
    alert_rule_test:
      - {eval_time: 1m, alertname: EvenkeelRolloutFailed}
      - eval_time: 4m
        alertname: EvenkeelRolloutFailed
        exp_alerts:
          - exp_labels: {severity: warning, instance: a, phase: RolledBack}
            exp_annotations: {summary: "A staged rollout is RolledBack. kubectl get stagedrollouts -A says why."}
  - interval: 1m
    input_series:
      - {series: 'evenkeel_workloads{job="evenkeel",instance="a",workload_namespace="shop",state="Degraded"}', values: 1x70}
      - {series: 'evenkeel_workloads{job="evenkeel",instance="a",workload_namespace="bank",state="Healthy"}', values: 9x70}
      - {series: 'evenkeel_workloads{job="evenkeel",instance="a",workload_namespace="bank",state="NeedsApproval"}', values: 1x70}
      - {series: 'evenkeel_global_endpoints{job="evenkeel",instance="a",workload_namespace="shop",state="ProviderError"}', values: 1x70}
      - {series: 'evenkeel_global_endpoints{job="evenkeel",instance="a",workload_namespace="bank",state="Healthy"}', values: 1x70}
      - {series: 'evenkeel_hosted_oldest_refresh_age_seconds{job="evenkeel",instance="a",provider="EKS"}', values: 0+60x70}
      - {series: 'evenkeel_leader{job="evenkeel",instance="a"}', values: 1x70}
    alert_rule_test:
      - {eval_time: 1m, alertname: EvenkeelTrafficWrong}
      - eval_time: 3m
        alertname: EvenkeelTrafficWrong
        exp_alerts:
          - exp_labels: {severity: critical, job: evenkeel, workload_namespace: shop, state: ProviderError}
            exp_annotations: {summary: "A GlobalEndpoint in shop is not published as wanted (ProviderError). Run kubectl evenkeel status -A."}
      - {eval_time: 4m, alertname: EvenkeelWorkloadsBroken}
      - eval_time: 6m
        alertname: EvenkeelWorkloadsBroken
        exp_alerts:
          - exp_labels: {severity: critical, job: evenkeel, workload_namespace: shop}
            exp_annotations: {summary: "Workloads in shop do not run as asked. Run kubectl evenkeel status -A."}
      - {eval_time: 59m, alertname: EvenkeelWorkloadsNeedAttention}
      - eval_time: 61m
        alertname: EvenkeelWorkloadsNeedAttention
        exp_alerts:
          - exp_labels: {severity: warning, job: evenkeel, workload_namespace: bank, state: NeedsApproval}
            exp_annotations: {summary: "Workloads in bank have had the state NeedsApproval for an hour. Run kubectl evenkeel status -A."}
      - {eval_time: 30m, alertname: EvenkeelHostedClusterNotRefreshed}
      - eval_time: 40m
        alertname: EvenkeelHostedClusterNotRefreshed
        exp_alerts:
          - exp_labels: {severity: warning, job: evenkeel, instance: a, provider: EKS}
            exp_annotations: {summary: "A hosted cluster in EKS has not been read from its cloud for 30 minutes. Check its credential with kubectl get hostedclusters."}
