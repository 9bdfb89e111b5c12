apiVersion: v2
name: evenkeel-agent
description: Connects this cluster to an Evenkeel control plane.
type: application
version: 0.5.0
appVersion: 0.5.0
kubeVersion: ">=1.30.0-0"
