apiVersion: v2
name: release
description: A chart with workloads, a LoadBalancer, cluster-scoped RBAC and hooks, for the tests of helm --wait.
version: 1.0.0
