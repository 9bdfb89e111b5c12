# Spreads 12 replicas evenly over the zones of all clusters. See docs/concepts/placement.md.
apiVersion: v1
kind: Namespace
metadata:
  name: zone-spread
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: web
  namespace: zone-spread
spec:
  replicas: 12
  selector:
    matchLabels: {app: web}
  template:
    metadata:
      labels: {app: web}
    spec:
      # The scheduler of each member applies this constraint to its own nodes.
      topologySpreadConstraints:
      - maxSkew: 1
        topologyKey: topology.kubernetes.io/zone
        whenUnsatisfiable: DoNotSchedule
        labelSelector:
          matchLabels: {app: web}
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
  namespace: zone-spread
spec:
  resourceSelectors:
  - {apiVersion: apps/v1, kind: Deployment, name: web}
  placement:
    # Evenkeel applies the same constraint to the whole fleet to decide each cluster's share.
    inheritTopologySpreadConstraints: true
