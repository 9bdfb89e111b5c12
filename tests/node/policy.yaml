# Places the objects that the test creates.
apiVersion: policy.karmada.io/v1alpha1
kind: PropagationPolicy
metadata:
  name: all
spec:
  resourceSelectors:
    - {apiVersion: v1, kind: ConfigMap, name: delivered}
    - {apiVersion: v1, kind: Service, name: web}
    - {apiVersion: v1, kind: Pod}
    - {apiVersion: apps/v1, kind: Deployment}
    - {apiVersion: batch/v1, kind: Job}
  placement: {}
