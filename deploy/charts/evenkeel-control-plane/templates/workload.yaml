{{- $onEtcd := not (empty .Values.etcd.endpoints) }}
{{- if and (gt (int .Values.replicas) 1) (not $onEtcd) }}
{{- fail "more than one replica needs etcd.endpoints" }}
{{- end }}
{{- if and $onEtcd (not .Values.encryptionSecretName) }}
{{- fail "etcd.endpoints needs encryptionSecretName: the pods keep no files, and all need the same key" }}
{{- end }}
{{- if not .Values.advertise }}
{{- fail "advertise is required: the name under which agents reach the control plane, as in --set 'advertise={fleet.example.com}'" }}
{{- end }}
{{- $names := list }}
{{- $port := int (ternary .Values.service.nodePort .Values.service.port (eq .Values.service.type "NodePort")) }}
{{- range .Values.advertise }}
{{- $needsPort := and (not (contains ":" .)) (ne $port 6443) }}
{{- $names = append $names (ternary (printf "%s:%d" . $port) . $needsPort) }}
{{- end }}
{{- $secrets := dict "etcd" (ternary .Values.etcd.secretName "" $onEtcd) "encryption" .Values.encryptionSecretName "ca" .Values.caSecretName "sni" .Values.sniSecretName }}
{{- $ids := dict "runAsUser" 65532 "runAsGroup" 65532 "fsGroup" 65532 }}
{{- if .Capabilities.APIVersions.Has "security.openshift.io/v1" }}
{{- $ids = dict }}
{{- end }}
{{- range $key, $id := .Values.podSecurityContext }}
{{- $_ := set $ids $key $id }}
{{- if or (kindIs "string" $id) (kindIs "invalid" $id) }}{{ $_ = unset $ids $key }}{{ end }}
{{- end }}
{{- /* A new EKS cluster has no default StorageClass, and an upgrade cannot change the class of a StatefulSet. */}}
{{- if and .Release.IsInstall (not $onEtcd) (not .Values.persistence.storageClassName) (contains "-eks-" .Capabilities.KubeVersion.Version) }}
{{- /* Without a connection to the cluster, a lookup is empty. */}}
{{- $classes := lookup "storage.k8s.io/v1" "StorageClass" "" "" }}
{{- $hasDefault := empty $classes }}
{{- range $classes.items }}
{{- $hasDefault = or $hasDefault (eq (dig "metadata" "annotations" "storageclass.kubernetes.io/is-default-class" "" .) "true") }}
{{- end }}
{{- if not $hasDefault }}
{{- fail "this EKS cluster has no default StorageClass: install the EBS CSI driver, and set persistence.storageClassName, such as gp2" }}
{{- end }}
{{- end }}
apiVersion: apps/v1
kind: {{ ternary "Deployment" "StatefulSet" $onEtcd }}
metadata:
  name: evenkeel-control-plane
  namespace: {{ .Release.Namespace }}
  labels:
    app.kubernetes.io/name: evenkeel-control-plane
    app.kubernetes.io/part-of: evenkeel
spec:
  replicas: {{ .Values.replicas }}
  {{- if $onEtcd }}
  strategy:
    type: RollingUpdate
    rollingUpdate:
      maxSurge: 1
      maxUnavailable: 0
  minReadySeconds: 15
  {{- else }}
  serviceName: evenkeel-control-plane
  # With the default policy, a pod that never turns ready would not be replaced by an upgrade.
  podManagementPolicy: Parallel
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: ["ReadWriteOnce"]
        {{- with .Values.persistence.storageClassName }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests:
            storage: {{ .Values.persistence.size | quote }}
  {{- end }}
  selector:
    matchLabels:
      app.kubernetes.io/name: evenkeel-control-plane
  template:
    metadata:
      labels:
        app.kubernetes.io/name: evenkeel-control-plane
        app.kubernetes.io/part-of: evenkeel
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
      {{- with .Values.affinity }}
      affinity: {{- toYaml . | nindent 8 }}
      {{- end }}
      serviceAccountName: evenkeel-control-plane
      automountServiceAccountToken: false
      enableServiceLinks: false
      terminationGracePeriodSeconds: {{ ternary 70 45 $onEtcd }}
      {{- if $onEtcd }}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: DoNotSchedule
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: evenkeel-control-plane
          matchLabelKeys: ["pod-template-hash"]
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: evenkeel-control-plane
          matchLabelKeys: ["pod-template-hash"]
      {{- end }}
      securityContext:
        runAsNonRoot: true
        {{- with $ids }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
        {{- if not $onEtcd }}
        fsGroupChangePolicy: OnRootMismatch
        {{- end }}
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: control-plane
          image: {{ printf "%s:%s" .Values.image.repository (.Values.image.tag | default .Chart.AppVersion) | quote }}
          {{- with .Values.image.pullPolicy }}
          imagePullPolicy: {{ . }}
          {{- end }}
          args:
            - --bind=0.0.0.0:6443
            - {{ printf "--advertise=%s,evenkeel-control-plane.%s.svc" (join "," $names) .Release.Namespace | quote }}
            {{- if $onEtcd }}
            - {{ printf "--store=%s://%s/%s" (ternary "etcd" "etcds" (empty $secrets.etcd)) (join "," .Values.etcd.endpoints) .Values.etcd.prefix | quote }}
            {{- end }}
            {{- if $secrets.etcd }}
            - --etcd-ca=/etc/evenkeel/etcd/ca.crt
            - --etcd-cert=/etc/evenkeel/etcd/tls.crt
            - --etcd-key=/etc/evenkeel/etcd/tls.key
            {{- end }}
            {{- if $secrets.encryption }}
            - --encryption-key-file=/etc/evenkeel/encryption/encryption.key
            {{- end }}
            {{- if $secrets.ca }}
            - --ca-cert=/etc/evenkeel/ca/tls.crt
            - --ca-key=/etc/evenkeel/ca/tls.key
            {{- end }}
            {{- if $secrets.sni }}
            - --tls-sni-cert=/etc/evenkeel/sni/tls.crt
            - --tls-sni-key=/etc/evenkeel/sni/tls.key
            {{- end }}
            - --log-format=json
            {{- with .Values.extraArgs }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          env:
            - name: EVENKEEL_DATA_DIR
              value: {{ ternary "/var/lib/evenkeel" "/var/lib/evenkeel/data" $onEtcd }}
            {{- if eq (toString .Values.confirmHostedDeletion) "false" }}
            - name: EVENKEEL_HOSTED_CONFIRM_DELETION
              value: "false"
            {{- end }}
            {{- with .Values.extraEnv }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          ports:
            - name: https
              containerPort: 6443
          startupProbe:
            httpGet:
              path: /livez
              port: https
              scheme: HTTPS
            periodSeconds: 2
            failureThreshold: 300
          livenessProbe:
            httpGet:
              path: /livez
              port: https
              scheme: HTTPS
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 3
          readinessProbe:
            httpGet:
              # A store that takes no writes still serves reads and the proxy.
              path: /readyz?exclude=store
              port: https
              scheme: HTTPS
            periodSeconds: 5
            timeoutSeconds: 3
            failureThreshold: 2
          lifecycle:
            preStop:
              sleep:
                seconds: {{ ternary 30 5 $onEtcd }}
          resources: {{- toYaml .Values.resources | nindent 12 }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: ["ALL"]
          volumeMounts:
            - name: data
              mountPath: /var/lib/evenkeel
            {{- range $name := list "etcd" "encryption" "ca" "sni" }}
            {{- if get $secrets $name }}
            - name: {{ $name }}
              mountPath: /etc/evenkeel/{{ $name }}
              readOnly: true
            {{- end }}
            {{- end }}
            {{- with .Values.extraVolumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
      volumes:
        {{- if $onEtcd }}
        - name: data
          emptyDir:
            medium: Memory
            sizeLimit: 16Mi
        {{- end }}
        {{- range $name := list "etcd" "encryption" "ca" "sni" }}
        {{- with get $secrets $name }}
        - name: {{ $name }}
          secret:
            secretName: {{ quote . }}
            defaultMode: 288
        {{- end }}
        {{- end }}
        {{- with .Values.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
