{{- define "job" }}
  template:
    metadata: {labels: {app: hook}}
    spec: {restartPolicy: Never, containers: [{name: main, image: "{{ . }}"}]}
{{- end }}
apiVersion: batch/v1
kind: Job
metadata: {name: test, annotations: {helm.sh/hook: test, helm.sh/hook-delete-policy: hook-succeeded}}
spec: {{ template "job" "test:1" }}
{{- if .Values.hook }}
---
apiVersion: batch/v1
kind: Job
metadata: {name: migrate, annotations: {helm.sh/hook: "pre-install,pre-upgrade"}}
spec: {{ template "job" .Values.hook }}
{{- end }}
