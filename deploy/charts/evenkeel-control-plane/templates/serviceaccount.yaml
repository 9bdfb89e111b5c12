apiVersion: v1
kind: ServiceAccount
metadata:
  name: evenkeel-control-plane
  namespace: {{ .Release.Namespace }}
automountServiceAccountToken: false
