# The Evenkeel agent in a member cluster. `evenkeel-control-plane token create --manifest` prints this file with its
# placeholders filled in; docs/operations/agent.md describes its permissions and how to narrow them.
apiVersion: v1
kind: Namespace
metadata:
  name: evenkeel-system
  labels:
    app.kubernetes.io/part-of: evenkeel
    pod-security.kubernetes.io/enforce: restricted
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: evenkeel-agent
  namespace: evenkeel-system
automountServiceAccountToken: false
---
# GKE and some other clusters admit pods of this priority outside kube-system only if a quota names the priority class.
apiVersion: v1
kind: ResourceQuota
metadata:
  name: evenkeel-agent-priority
  namespace: evenkeel-system
spec:
  hard:
    pods: "10"
  scopeSelector:
    matchExpressions:
      - scopeName: PriorityClass
        operator: In
        values: ["system-cluster-critical"]
---
# Every agent reads the member's health, capacity and APIs, its autoscalers, and the reasons why pods do not run.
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
    namespace: evenkeel-system
---
# The agent may deliver any kind, because policies may name any kind. That makes it an administrator of
# the member, so it may also place any RBAC (escalate, bind). To narrow that, replace the rules of this role
# (deploy/examples/agent-narrow-role.yaml has one for applications only). Later manifests for this cluster then leave it out.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: evenkeel-agent-deliver
rules:
  - apiGroups: ["*"]
    resources: ["*"]
    verbs: ["get", "list", "watch", "create", "update", "patch", "delete", "deletecollection", "escalate", "bind"]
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
    namespace: evenkeel-system
---
# The cluster proxy sends a user's request as that user, so the member's RBAC decides. Use resourceNames to limit who that can be.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: evenkeel-agent-proxy
rules:
  - apiGroups: [""]
    resources: ["users", "groups", "serviceaccounts"]
    verbs: ["impersonate"]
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
    namespace: evenkeel-system
---
# The agent stores its key and certificate in one Secret. Its replicas elect their leader with a Lease.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: evenkeel-agent-identity
  namespace: evenkeel-system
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
  namespace: evenkeel-system
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: evenkeel-agent-identity
subjects:
  - kind: ServiceAccount
    name: evenkeel-agent
    namespace: evenkeel-system
---
# This Secret is created empty, so that the agent needs no permission to create Secrets.
apiVersion: v1
kind: Secret
metadata:
  name: evenkeel-agent-identity
  namespace: evenkeel-system
type: Opaque
---
# The bootstrap token. The agent reads it again to rejoin after its cluster was removed from the fleet.
apiVersion: v1
kind: Secret
metadata:
  name: evenkeel-agent-token
  namespace: evenkeel-system
type: Opaque
stringData:
  token: "{{token}}"
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: evenkeel-agent
  namespace: evenkeel-system
  labels:
    app.kubernetes.io/name: evenkeel-agent
    app.kubernetes.io/part-of: evenkeel
spec:
  # One replica is active. A new one stands by before an old one stops, so a slow image pull costs no heartbeat.
  replicas: 2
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
    spec:
      nodeSelector:
        kubernetes.io/os: linux
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: DoNotSchedule
          nodeTaintsPolicy: Honor
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: evenkeel-agent
          matchLabelKeys: ["pod-template-hash"]
      serviceAccountName: evenkeel-agent
      automountServiceAccountToken: true
      priorityClassName: system-cluster-critical
      # The image has a user other than root, and OpenShift assigns one of its own.
      securityContext:
        runAsNonRoot: true
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: agent
          image: "{{image}}"
          args:
            - --server={{server}}
            - --ca-pin={{ca_pin}}
            - --cluster-name={{cluster_name}}
            - --token-file=/etc/evenkeel/token
            - --health-bind=0.0.0.0:10357
            - --leader-elect
            - --log-format=json
          ports:
            - name: health
              containerPort: 10357
          # Liveness does not depend on the control plane, because a restart would not make it reachable.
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
          resources:
            requests:
              cpu: 10m
              memory: 15Mi
            limits:
              memory: 64Mi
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
        # The encrypted copy of the Works. It outlives a restart of the container and a reboot of the node.
        - name: works
          emptyDir: {}
        - name: token
          secret:
            secretName: evenkeel-agent-token
            optional: true
