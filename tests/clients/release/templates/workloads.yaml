{{- range $kind := list "Deployment" "StatefulSet" "ReplicaSet" }}
---
apiVersion: apps/v1
kind: {{ $kind }}
metadata:
  name: {{ lower $kind }}
spec:
  replicas: {{ $.Values.replicas }}
  selector:
    matchLabels: {app: {{ lower $kind }} }
  template:
    metadata:
      labels: {app: {{ lower $kind }} }
    spec:
      containers:
        - name: app
          image: {{ eq $kind "Deployment" | ternary $.Values.image "helper" | quote }}
{{- end }}
---
apiVersion: v1
kind: Pod
metadata:
  name: single
spec:
  containers:
    - {name: app, image: helper}
---
apiVersion: v1
kind: Service
metadata:
  name: shop
spec:
  # Helm 3 waits for a load balancer's address, which the test's members never give.
  type: {{ ternary "ClusterIP" "LoadBalancer" (hasPrefix "v3" .Capabilities.HelmVersion.Version) }}
  selector: {app: deployment}
  ports:
    - port: 80
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ .Release.Namespace }}
rules: []
