apiVersion: v1
kind: ServiceAccount
metadata:
  name: evenkeel-agent
  namespace: {{ .Release.Namespace }}
automountServiceAccountToken: false
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: evenkeel-agent-observe
rules:
  - nonResourceURLs: ["/readyz", "/healthz", "/version", "/metrics", "/api", "/api/*", "/apis", "/apis/*"]
    verbs: ["get"]
  - apiGroups: [""]
    resources: ["nodes", "pods"]
    verbs: ["get", "list", "watch"]
  - apiGroups: [""]
    resources: ["limitranges", "resourcequotas"]
    verbs: ["list", "watch"]
  - apiGroups: ["node.k8s.io"]
    resources: ["runtimeclasses"]
    verbs: ["list", "watch"]
  - apiGroups: ["resource.k8s.io"]
    resources: ["deviceclasses", "resourceclaims", "resourceslices"]
    verbs: ["list", "watch"]
  - apiGroups: ["policy"]
    resources: ["poddisruptionbudgets"]
    verbs: ["list", "watch"]
  - apiGroups: [""]
    resources: ["events"]
    verbs: ["list"]
  - apiGroups: ["autoscaling"]
    resources: ["horizontalpodautoscalers"]
    verbs: ["list", "watch"]
  - apiGroups: ["metrics.k8s.io", "custom.metrics.k8s.io", "external.metrics.k8s.io"]
    resources: ["*"]
    verbs: ["get", "list"]
  - apiGroups: [""]
    resources: ["namespaces"]
    resourceNames: ["kube-system"]
    verbs: ["get"]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: evenkeel-agent-observe
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: evenkeel-agent-observe
subjects:
  - kind: ServiceAccount
    name: evenkeel-agent
    namespace: {{ .Release.Namespace }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: evenkeel-agent-identity
  namespace: {{ .Release.Namespace }}
rules:
  - apiGroups: [""]
    resources: ["secrets"]
    resourceNames: ["evenkeel-agent-identity"]
    verbs: ["get", "patch"]
  - apiGroups: ["coordination.k8s.io"]
    resources: ["leases"]
    resourceNames: ["evenkeel-agent"]
    verbs: ["get", "patch"]
  - apiGroups: ["coordination.k8s.io"]
    resources: ["leases"]
    verbs: ["create"]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: evenkeel-agent-identity
  namespace: {{ .Release.Namespace }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: evenkeel-agent-identity
subjects:
  - kind: ServiceAccount
    name: evenkeel-agent
    namespace: {{ .Release.Namespace }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: evenkeel-agent-deliver
{{- $existing := lookup "rbac.authorization.k8s.io/v1" "ClusterRole" "" "evenkeel-agent-deliver" }}
{{- if kindIs "slice" .Values.rbac.deliverRules }}
rules: {{ toJson .Values.rbac.deliverRules }}
{{- else if $existing }}
rules: {{ toJson $existing.rules }}
{{- else }}
rules:
  - apiGroups: ["*"]
    resources: ["*"]
    verbs: ["get", "list", "watch", "create", "update", "patch", "delete", "deletecollection", "escalate", "bind"]
{{- end }}
{{- if include "evenkeel.isBound" "evenkeel-agent-deliver" }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: evenkeel-agent-deliver
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: evenkeel-agent-deliver
subjects:
  - kind: ServiceAccount
    name: evenkeel-agent
    namespace: {{ .Release.Namespace }}
{{- end }}
{{- if eq (include "evenkeel.clusterProxy" .) "true" }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: evenkeel-agent-proxy
{{- $existing := lookup "rbac.authorization.k8s.io/v1" "ClusterRole" "" "evenkeel-agent-proxy" }}
{{- if kindIs "slice" .Values.rbac.proxyRules }}
rules: {{ toJson .Values.rbac.proxyRules }}
{{- else if and $existing (not (kindIs "slice" .Values.rbac.deliverRules)) }}
rules: {{ toJson $existing.rules }}
{{- else if kindIs "slice" .Values.rbac.deliverRules }}
rules: []
{{- else }}
rules:
  - apiGroups: [""]
    resources: ["users", "groups", "serviceaccounts"]
    verbs: ["impersonate"]
{{- end }}
{{- if include "evenkeel.isBound" "evenkeel-agent-proxy" }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: evenkeel-agent-proxy
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: evenkeel-agent-proxy
subjects:
  - kind: ServiceAccount
    name: evenkeel-agent
    namespace: {{ .Release.Namespace }}
{{- end }}
{{- end }}
