# Three control planes in a Kubernetes cluster, on an etcd of your own. docs/operations/high-availability.md says what to set first: the
# name that agents dial (--advertise), the etcd (--store), and the Secret with what etcd wants to see.
apiVersion: v1
kind: Namespace
metadata:
  name: evenkeel
  labels:
    app.kubernetes.io/part-of: evenkeel
    pod-security.kubernetes.io/enforce: restricted
---
# It asks nothing of the cluster that it runs in, and so has no rights there and no token.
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
  # TLS ends in the pods: agents show client certificates.
  type: LoadBalancer
  # So that limits count by the client's address where there is no name.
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
  # One that is not ready serves nobody: it does not keep a node from being drained.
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
  # Agents of the one before have come back when the next one goes.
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
      serviceAccountName: evenkeel-control-plane
      automountServiceAccountToken: false
      enableServiceLinks: false
      # 5 s until nobody is sent here any more, 20 s for requests, 10 s for controllers.
      terminationGracePeriodSeconds: 45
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
          image: evenkeel-control-plane:0.1.0
          args:
            - --data-dir=/var/lib/evenkeel
            - --bind=0.0.0.0:6443
            - --advertise=fleet.example.com,evenkeel-control-plane.evenkeel.svc
            - --store=etcds://etcd-0.etcd:2379,etcd-1.etcd:2379,etcd-2.etcd:2379/evenkeel
            - --etcd-ca=/etc/evenkeel/etcd/ca.crt
            - --etcd-cert=/etc/evenkeel/etcd/tls.crt
            - --etcd-key=/etc/evenkeel/etcd/tls.key
            - --log-format=json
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
            failureThreshold: 60
          # Alive as long as it answers: an etcd that is away is no reason to restart it.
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
              path: /readyz
              port: https
              scheme: HTTPS
            periodSeconds: 5
            timeoutSeconds: 3
            failureThreshold: 2
          lifecycle:
            preStop:
              sleep:
                seconds: 5
          # For a thousand busy agents; about 100 kB more for each further one.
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
      volumes:
        # Keys and certificates, which each replica makes anew or takes from etcd. Memory: they are on no disk.
        - name: data
          emptyDir:
            medium: Memory
            sizeLimit: 16Mi
        - name: etcd
          secret:
            secretName: evenkeel-etcd
            # 0440; versions of YAML differ in what an octal number is.
            defaultMode: 288
