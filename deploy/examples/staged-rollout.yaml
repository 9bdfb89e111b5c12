# Changes of the Deployment `web` and of its ConfigMaps reach the clusters with the label ring=canary first. After ten healthy minutes and
# an approval, the others get them, a quarter at a time. See docs/concepts/rollouts.md.
apiVersion: rollout.evenkeel.io/v1alpha1
kind: RolloutStrategy
metadata:
  name: canary-first
spec:
  stages:
  - name: canary
    labelSelector:
      matchLabels: {ring: canary}
    soak: 10m
  - name: production
    labelSelector: {}
    maxConcurrency: 25%
    requireApproval: true
---
apiVersion: policy.karmada.io/v1alpha1
kind: PropagationPolicy
metadata:
  name: web
  namespace: default
spec:
  resourceSelectors:
  - {apiVersion: apps/v1, kind: Deployment, name: web}
  rolloutStrategyName: canary-first
  propagateDeps: true
  placement: {}
