# Three control plane replicas in a Kubernetes cluster, on your own etcd. First set the name that agents dial (--advertise), the
# etcd (--store) and the Secrets with the etcd credentials and the encryption key.
# See docs/operations/kubernetes.md, also for the chart that has the same objects.
apiVersion: v1
kind: Namespace
metadata:
  name: evenkeel
  labels:
    app.kubernetes.io/part-of: evenkeel
    pod-security.kubernetes.io/enforce: restricted
---
# The control plane does not call the cluster that it runs in, so it has no permissions there and no token.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: evenkeel-control-plane
  namespace: evenkeel
automountServiceAccountToken: false
---
apiVersion: v1
kind: Service
metadata:
  name: evenkeel-control-plane
  namespace: evenkeel
  labels:
    app.kubernetes.io/name: evenkeel-control-plane
    app.kubernetes.io/part-of: evenkeel
spec:
  # TLS must end in the pods, because agents authenticate with client certificates.
  type: LoadBalancer
  # This keeps the client's address, by which anonymous requests are rate limited.
  externalTrafficPolicy: Local
  selector:
    app.kubernetes.io/name: evenkeel-control-plane
  ports:
    - name: https
      port: 6443
      targetPort: https
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: evenkeel-control-plane
  namespace: evenkeel
spec:
  maxUnavailable: 1
  # A replica that is not ready serves no requests, so it does not block a drain.
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels:
      app.kubernetes.io/name: evenkeel-control-plane
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: evenkeel-control-plane
  namespace: evenkeel
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: evenkeel-control-plane
  policyTypes: ["Ingress"]
  ingress:
    - ports:
        - port: https
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: evenkeel-control-plane
  namespace: evenkeel
  labels:
    app.kubernetes.io/name: evenkeel-control-plane
    app.kubernetes.io/part-of: evenkeel
spec:
  replicas: 3
  strategy:
    type: RollingUpdate
    rollingUpdate:
      maxSurge: 1
      maxUnavailable: 0
  # The agents of one replica have time to reconnect before the next replica is replaced.
  minReadySeconds: 15
  selector:
    matchLabels:
      app.kubernetes.io/name: evenkeel-control-plane
  template:
    metadata:
      labels:
        app.kubernetes.io/name: evenkeel-control-plane
        app.kubernetes.io/part-of: evenkeel
    spec:
      nodeSelector:
        kubernetes.io/os: linux
      serviceAccountName: evenkeel-control-plane
      automountServiceAccountToken: false
      enableServiceLinks: false
      # This allows 5 s to leave the Service, 20 s for requests and 10 s for controllers.
      terminationGracePeriodSeconds: 70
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
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: control-plane
          image: evenkeel-control-plane:0.5.0
          args:
            - --bind=0.0.0.0:6443
            - --advertise=fleet.example.com,evenkeel-control-plane.evenkeel.svc
            - --store=etcds://etcd-0.etcd:2379,etcd-1.etcd:2379,etcd-2.etcd:2379/evenkeel
            - --etcd-ca=/etc/evenkeel/etcd/ca.crt
            - --etcd-cert=/etc/evenkeel/etcd/tls.crt
            - --etcd-key=/etc/evenkeel/etcd/tls.key
            - --encryption-key-file=/etc/evenkeel/encryption/encryption.key
            - --log-format=json
          # Commands that run through `kubectl exec` read this too.
          env:
            - name: EVENKEEL_DATA_DIR
              value: /var/lib/evenkeel
          ports:
            - name: https
              containerPort: 6443
          # Reading a large store takes a while.
          startupProbe:
            httpGet:
              path: /livez
              port: https
              scheme: HTTPS
            periodSeconds: 2
            failureThreshold: 300
          # Liveness does not depend on etcd, because a restart would not make it reachable.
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
          # A cloud's load balancer needs several health checks to notice that a node has no ready pod.
          lifecycle:
            preStop:
              sleep:
                seconds: 30
          # This suffices for 1,000 busy agents. Add about 100 kB for each further agent.
          resources:
            requests:
              cpu: 250m
              memory: 256Mi
            limits:
              memory: 1Gi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: ["ALL"]
          volumeMounts:
            - name: data
              mountPath: /var/lib/evenkeel
            - name: etcd
              mountPath: /etc/evenkeel/etcd
              readOnly: true
            - name: encryption
              mountPath: /etc/evenkeel/encryption
              readOnly: true
      volumes:
        # Each replica generates its keys and certificates or loads them from etcd. They stay in memory.
        - name: data
          emptyDir:
            medium: Memory
            sizeLimit: 16Mi
        - name: etcd
          secret:
            secretName: evenkeel-etcd
            # This is 0440. YAML 1.1 and 1.2 write octal numbers differently.
            defaultMode: 288
        - name: encryption
          secret:
            secretName: evenkeel-encryption
            defaultMode: 288
