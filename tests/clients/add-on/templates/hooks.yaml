# Helm deletes each hook once it has succeeded.
{{- range $name, $hook := dict "second" (list "pre-install" "2") "zeroth" (list "pre-install,pre-upgrade" "-1") "last" (list "post-install" "0") }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}
  annotations:
    helm.sh/hook: {{ first $hook }}
    helm.sh/hook-weight: {{ last $hook | quote }}
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  template:
    spec:
      restartPolicy: Never
      containers:
        - {name: prepare, image: "prepare:{{ $.Release.Revision }}"}
{{- end }}
