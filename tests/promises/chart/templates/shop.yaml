apiVersion: v1
kind: ConfigMap
metadata: {name: "shop-{{ .Values.setting }}"}
data: {setting: "{{ .Values.setting }}"}
---
apiVersion: v1
kind: Service
metadata: {name: shop}
spec:
  selector: {app: shop}
  ports: [{port: 80}]
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: shop}
spec:
  replicas: {{ .Values.replicas }}
  selector: {matchLabels: {app: shop}}
  template:
    metadata: {labels: {app: shop}}
    spec:
      containers:
      - {name: main, image: "{{ .Values.image }}", envFrom: [{configMapRef: {name: "shop-{{ .Values.setting }}"}}]}
