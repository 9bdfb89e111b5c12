{{- if .Values.etcd.endpoints }}
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: evenkeel-control-plane
  namespace: {{ .Release.Namespace }}
spec:
  maxUnavailable: 1
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels:
      app.kubernetes.io/name: evenkeel-control-plane
{{- end }}
