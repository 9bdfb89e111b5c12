apiVersion: apps/v1
kind: Deployment
metadata:
  name: evenkeel-agent
  namespace: {{ .Release.Namespace }}
  labels:
    app.kubernetes.io/name: evenkeel-agent
    app.kubernetes.io/part-of: evenkeel
spec:
  replicas: {{ dig "replicas" 2 .Values.AsMap }}
  strategy:
    type: RollingUpdate
    rollingUpdate:
      maxSurge: 1
      maxUnavailable: 0
  selector:
    matchLabels:
      app.kubernetes.io/name: evenkeel-agent
  template:
    metadata:
      labels:
        app.kubernetes.io/name: evenkeel-agent
        app.kubernetes.io/part-of: evenkeel
        agent.evenkeel.io/leader-elect: "true"
        {{- with .Values.podLabels }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      {{- with .Values.podAnnotations }}
      annotations: {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      {{- with .Values.imagePullSecrets }}
      imagePullSecrets: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.tolerations }}
      tolerations: {{- toYaml . | nindent 8 }}
      {{- end }}
      nodeSelector: {{- merge (dict) (default dict .Values.nodeSelector) (dict "kubernetes.io/os" "linux") | toYaml | nindent 8 }}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: DoNotSchedule
          nodeTaintsPolicy: Honor
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: evenkeel-agent
          matchLabelKeys: ["pod-template-hash"]
      {{- with .Values.affinity }}
      affinity: {{- toYaml . | nindent 8 }}
      {{- end }}
      serviceAccountName: evenkeel-agent
      automountServiceAccountToken: true
      priorityClassName: {{ .Values.priorityClassName | quote }}
      securityContext:
        runAsNonRoot: true
        seccompProfile:
          type: RuntimeDefault
        {{- with .Values.podSecurityContext }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      containers:
        - name: agent
          image: {{ printf "%s:%s" .Values.image.repository (.Values.image.tag | default .Chart.AppVersion) | quote }}
          {{- with .Values.image.pullPolicy }}
          imagePullPolicy: {{ . }}
          {{- end }}
          args:
            - {{ printf "--server=%s" (required "server is required: `evenkeel-control-plane token create` prints it" .Values.server) | quote }}
            - {{ printf "--ca-pin=%s" (required "caPin is required: `evenkeel-control-plane token create` prints it" .Values.caPin) | quote }}
            - {{ printf "--cluster-name=%s" (required "clusterName is required: `evenkeel-control-plane token create` prints it" .Values.clusterName) | quote }}
            - --token-file=/etc/evenkeel/token
            - --health-bind=0.0.0.0:10357
            - --leader-elect
            - --log-format=json
            {{- if ne (include "evenkeel.clusterProxy" .) "true" }}
            - --cluster-proxy=false
            {{- end }}
            {{- range $flag, $value := dict "provider" .Values.provider "region" .Values.region "zones" (join "," .Values.zones) }}
            {{- if $value }}
            - {{ printf "--cluster-%s=%s" $flag $value | quote }}
            {{- end }}
            {{- end }}
            {{- range $key, $value := .Values.labels }}
            - {{ printf "--cluster-labels=%s=%s" $key $value | quote }}
            {{- end }}
            {{- with .Values.extraArgs }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          {{- if or .Values.proxy.url .Values.proxy.existingSecret .Values.proxy.noProxy .Values.extraEnv }}
          env:
            {{- if and .Values.proxy.url .Values.proxy.existingSecret }}
            {{- fail "set only one of proxy.url and proxy.existingSecret" }}
            {{- else if .Values.proxy.existingSecret }}
            - name: HTTPS_PROXY
              valueFrom:
                secretKeyRef: {name: {{ .Values.proxy.existingSecret | quote }}, key: url}
            {{- else if .Values.proxy.url }}
            - {name: HTTPS_PROXY, value: {{ .Values.proxy.url | quote }}}
            {{- end }}
            {{- with .Values.proxy.noProxy }}
            - {name: NO_PROXY, value: {{ quote . }}}
            {{- end }}
            {{- with .Values.extraEnv }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          {{- end }}
          ports:
            - name: health
              containerPort: 10357
          livenessProbe:
            httpGet:
              path: /healthz
              port: health
            periodSeconds: 10
            failureThreshold: 3
          readinessProbe:
            httpGet:
              path: /readyz
              port: health
            periodSeconds: 10
          resources: {{- toYaml .Values.resources | nindent 12 }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: ["ALL"]
          volumeMounts:
            - name: token
              mountPath: /etc/evenkeel
              readOnly: true
            - name: works
              mountPath: /var/lib/evenkeel-agent
      volumes:
        - name: works
          emptyDir: {}
        - name: token
          secret:
            secretName: {{ .Values.existingTokenSecret | default "evenkeel-agent-token" | quote }}
            optional: true
