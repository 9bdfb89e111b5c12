# Runs a Deployment in paris and moves it to ohio on a failure.
# See docs/concepts/failover.md.
apiVersion: v1
kind: Namespace
metadata:
  name: failover
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: web
  namespace: failover
spec:
  replicas: 3
  selector:
    matchLabels: {app: web}
  template:
    metadata:
      labels: {app: web}
    spec:
      containers:
      - name: web
        image: nginx:1.27
        resources:
          requests: {cpu: 100m, memory: 64Mi}
---
apiVersion: policy.karmada.io/v1alpha1
kind: PropagationPolicy
metadata:
  name: web
  namespace: failover
spec:
  resourceSelectors:
  - {apiVersion: apps/v1, kind: Deployment, name: web}
  # failover.application requires this.
  propagateDeps: true
  failover:
    # Move when the Deployment has been unhealthy for two minutes, even if its cluster is Ready.
    application:
      decisionConditions: {tolerationSeconds: 120}
      purgeMode: Gracefully
      gracePeriodSeconds: 600
  placement:
    # The terms are tried in order. After a failover, a WorkloadRebalancer brings the Deployment back to paris.
    clusterAffinities:
    - {affinityName: primary, clusterNames: [paris]}
    - {affinityName: standby, clusterNames: [ohio]}
    # Move when the cluster has been down for one minute instead of five.
    clusterTolerations:
    - {key: cluster.karmada.io/not-ready, operator: Exists, effect: NoExecute, tolerationSeconds: 60}
    - {key: cluster.karmada.io/unreachable, operator: Exists, effect: NoExecute, tolerationSeconds: 60}
