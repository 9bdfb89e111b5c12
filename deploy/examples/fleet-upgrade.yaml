# Takes the clusters with the label env=production to Kubernetes 1.35: the canary on a weekday morning, and after a healthy day the
# others at night. Nothing starts before `kubectl evenkeel approve fleetupgrade/to-1-35`. See docs/reference/fleetupgrade.md.
apiVersion: rollout.evenkeel.io/v1alpha1
kind: RolloutStrategy
metadata:
  name: upgrades
spec:
  stages:
  - name: canary
    labelSelector:
      matchLabels: {ring: canary}
    soak: 24h
    timeZone: Europe/Paris
    windows:
    - {days: [Mon, Tue, Wed, Thu], startTime: "09:00", endTime: "12:00"}
  - name: production
    labelSelector: {}
    maxConcurrency: 2
    requireApproval: true
    timeZone: Europe/Paris
    windows:
    - {startTime: "22:00", endTime: "04:00"}
    blackoutDates: [2027-12-20/2028-01-03]
---
apiVersion: hosted.evenkeel.io/v1alpha1
kind: FleetUpgrade
metadata:
  name: to-1-35
spec:
  clusterSelector:
    matchLabels: {env: production}
  kubernetesVersion: "1.35"
  rolloutStrategyName: upgrades
  evacuate: true
