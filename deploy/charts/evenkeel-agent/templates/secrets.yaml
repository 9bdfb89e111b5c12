apiVersion: v1
kind: Secret
metadata:
  name: evenkeel-agent-identity
  namespace: {{ .Release.Namespace }}
type: Opaque
{{- if and .Values.token .Values.existingTokenSecret }}
{{- fail "set only one of token and existingTokenSecret" }}
{{- else if .Values.token }}
---
apiVersion: v1
kind: Secret
metadata:
  name: evenkeel-agent-token
  namespace: {{ .Release.Namespace }}
type: Opaque
stringData:
  token: {{ .Values.token | quote }}
{{- else if and .Release.IsInstall (not .Values.existingTokenSecret) }}
{{- fail "set token or existingTokenSecret: `evenkeel-control-plane token create` prints a token" }}
{{- end }}
