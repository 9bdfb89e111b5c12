apiVersion: v2
name: evenkeel-control-plane
description: The Evenkeel control plane, as one replica with a volume or as several on etcd.
type: application
version: 0.5.0
appVersion: 0.5.0
kubeVersion: ">=1.30.0-0"
