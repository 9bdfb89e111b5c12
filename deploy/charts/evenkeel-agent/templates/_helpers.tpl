{{/* Whether the agent serves the cluster proxy: "true" or "false". */}}
{{- define "evenkeel.clusterProxy" -}}
{{- if kindIs "bool" .Values.clusterProxy -}}
{{ .Values.clusterProxy }}
{{- else -}}
{{- $wasInstalled := lookup "rbac.authorization.k8s.io/v1" "ClusterRole" "" "evenkeel-agent-deliver" -}}
{{- $hadProxy := lookup "rbac.authorization.k8s.io/v1" "ClusterRole" "" "evenkeel-agent-proxy" -}}
{{ or (empty $wasInstalled) (not (empty $hadProxy)) (kindIs "slice" .Values.rbac.proxyRules) }}
{{- end -}}
{{- end -}}

{{/* Is empty if the ClusterRole of this name exists and an administrator has deleted its ClusterRoleBinding. */}}
{{- define "evenkeel.isBound" -}}
{{- if or (not (lookup "rbac.authorization.k8s.io/v1" "ClusterRole" "" .)) (lookup "rbac.authorization.k8s.io/v1" "ClusterRoleBinding" "" .) -}}
true
{{- end -}}
{{- end -}}
