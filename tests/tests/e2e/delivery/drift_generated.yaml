# The objects whose fields the generated test of drift edits. They start no pod.
apiVersion: apps/v1
kind: Deployment
spec:
  replicas: 0
  paused: true
  strategy: {type: Recreate}
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      volumes: [{name: files, configMap: {name: files}}]
      containers:
        - name: app
          image: app
          ports: [{name: http, containerPort: 80}]
          env: [{name: A, value: a}, {name: B, valueFrom: {secretKeyRef: {name: keys, key: b}}}]
          volumeMounts: [{name: files, mountPath: /files, subPath: a}]
          readinessProbe: {httpGet: {port: 80}}
          lifecycle: {preStop: {exec: {command: [stop]}}}
          securityContext: {seccompProfile: {type: Localhost, localhostProfile: a}}
---
apiVersion: apps/v1
kind: StatefulSet
spec:
  replicas: 0
  updateStrategy: {type: OnDelete}
  selector: {matchLabels: {app: db}}
  template: {metadata: {labels: {app: db}}, spec: {containers: [{name: app, image: app}]}}
---
apiVersion: batch/v1
kind: CronJob
spec:
  schedule: 0 0 29 2 *
  concurrencyPolicy: Forbid
  jobTemplate: {spec: {template: {spec: {restartPolicy: Never, containers: [{name: app, image: app}]}}}}
---
apiVersion: v1
kind: Service
spec: {type: ClusterIP, sessionAffinity: None, selector: {app: web}, ports: [{name: http, port: 80, protocol: TCP, targetPort: 8080}]}
---
apiVersion: v1
kind: ConfigMap
data: {a: a}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
spec: {defaultBackend: {service: {name: web, port: {number: 80}}}}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
spec: {podSelector: {matchLabels: {app: web}}, ingress: [{from: [{podSelector: {matchLabels: {app: db}}}]}]}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
spec: {maxUnavailable: 1, selector: {matchLabels: {app: web}}}
---
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
spec:
  maxReplicas: 3
  scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: absent}
  metrics: [{type: Resource, resource: {name: cpu, target: {type: Utilization, averageUtilization: 50}}}]
