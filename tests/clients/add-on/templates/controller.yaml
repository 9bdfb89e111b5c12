apiVersion: apps/v1
kind: Deployment
metadata:
  name: controller
spec:
  selector:
    matchLabels: {app: controller}
  template:
    metadata:
      labels: {app: controller}
    spec:
      containers:
        - {name: controller, image: controller}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ .Release.Namespace }}
  namespace: kube-system
  labels:
    app.kubernetes.io/instance: {{ .Release.Name }}
