# Divides 9 replicas by fixed weights: paris gets 6 and ohio 3. See docs/concepts/placement.md.
apiVersion: v1
kind: Namespace
metadata:
  name: weighted-replicas
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: web
  namespace: weighted-replicas
spec:
  replicas: 9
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
  namespace: weighted-replicas
spec:
  resourceSelectors:
  - {apiVersion: apps/v1, kind: Deployment, name: web}
  placement:
    clusterAffinity:
      clusterNames: [paris, ohio]
    replicaScheduling:
      replicaSchedulingType: Divided
      replicaDivisionPreference: Weighted
      weightPreference:
        # To divide by available capacity, replace this list with `dynamicWeight: AvailableReplicas`.
        staticWeightList:
        - targetCluster: {clusterNames: [paris]}
          weight: 2
        - targetCluster: {clusterNames: [ohio]}
          weight: 1
