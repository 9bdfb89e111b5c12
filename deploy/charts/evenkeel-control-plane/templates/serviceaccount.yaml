apiVersion: v1
kind: ServiceAccount
metadata:
  name: evenkeel-control-plane
  namespace: {{ .Release.Namespace }}
  {{- with (.Values.serviceAccount).annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
automountServiceAccountToken: false
