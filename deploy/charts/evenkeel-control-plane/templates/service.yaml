apiVersion: v1
kind: Service
metadata:
  name: evenkeel-control-plane
  namespace: {{ .Release.Namespace }}
  labels:
    app.kubernetes.io/name: evenkeel-control-plane
    app.kubernetes.io/part-of: evenkeel
  {{- with .Values.service.annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ .Values.service.type }}
  {{- if ne .Values.service.type "ClusterIP" }}
  externalTrafficPolicy: {{ .Values.service.externalTrafficPolicy | default (ternary "Cluster" "Local" (eq .Values.service.type "NodePort")) }}
  {{- end }}
  selector:
    app.kubernetes.io/name: evenkeel-control-plane
  ports:
    - name: https
      port: {{ .Values.service.port }}
      targetPort: https
      {{- if eq .Values.service.type "NodePort" }}
      nodePort: {{ .Values.service.nodePort }}
      {{- end }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: evenkeel-control-plane
  namespace: {{ .Release.Namespace }}
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: evenkeel-control-plane
  policyTypes: ["Ingress"]
  ingress:
    - ports:
        - port: https
