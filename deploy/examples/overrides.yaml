# Runs a Deployment in every cluster, with another image tag and more CPU in ohio. See docs/concepts/overrides.md.
apiVersion: v1
kind: Namespace
metadata:
  name: overrides
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: web
  namespace: overrides
spec:
  replicas: 2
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
  namespace: overrides
spec:
  resourceSelectors:
  - {apiVersion: apps/v1, kind: Deployment, name: web}
  # Nothing is delivered until the OverridePolicy below exists.
  dependentOverrides: [web]
  # An empty placement gives all replicas to every cluster.
  placement: {}
---
apiVersion: policy.karmada.io/v1alpha1
kind: OverridePolicy
metadata:
  name: web
  namespace: overrides
spec:
  resourceSelectors:
  - {apiVersion: apps/v1, kind: Deployment, name: web}
  overrideRules:
  - targetCluster: {clusterNames: [ohio]}
    overriders:
      imageOverrider:
      - {component: Tag, operator: replace, value: "1.28"}
      plaintext:
      - {path: /spec/template/spec/containers/0/resources/requests/cpu, operator: replace, value: 250m}
