# One object of every built-in kind that can be propagated, for the round trip. A line that ends in "# added" appears with the
# edit, and one that ends in "# removed" disappears in the step after it. The test adds a label of each sort to every object.
# Cluster-scoped objects are inert, because other tests share the members.
apiVersion: v1
kind: ConfigMap
metadata: {name: x}
binaryData: {blob: AAEC}
data:
  a: "1"
  b: "2" # removed
  c: "3" # added
---
apiVersion: v1
kind: Secret
metadata: {name: x}
data:
  a: YQ==
  b: Yg== # removed
  c: Yw== # added
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: x}
automountServiceAccountToken: false # removed
imagePullSecrets: [{name: pull}] # added
---
apiVersion: v1
kind: Service
metadata: {name: x}
spec:
  type: NodePort
  selector: {app: none}
  sessionAffinity: ClientIP # added
  ports:
    - {name: http, port: 80}
    - {name: old, port: 81} # removed
---
apiVersion: v1
kind: Service
metadata: {name: headless}
spec: {clusterIP: None, ports: [{port: 80}]}
---
apiVersion: v1
kind: Endpoints
metadata: {name: manual}
subsets:
  - addresses: [{ip: 192.0.2.1}]
    ports: [{port: 80}] # removed
---
apiVersion: v1
kind: LimitRange
metadata: {name: x}
spec:
  limits:
    - {type: PersistentVolumeClaim, max: {storage: 1Ti}}
---
apiVersion: v1
kind: ResourceQuota
metadata: {name: x}
spec:
  hard:
    replicationcontrollers: "10"
    services.loadbalancers: "10" # removed
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: x}
spec: {accessModes: [ReadWriteOnce], volumeName: $NS, resources: {requests: {storage: 1Gi}}}
---
apiVersion: v1
kind: PersistentVolume
metadata: {name: $NS}
spec:
  accessModes: [ReadWriteOnce]
  capacity: {storage: 1Gi}
  nfs: {server: nfs.invalid, path: /x}
  claimRef: {namespace: $NS, name: x}
  mountOptions: [hard] # removed
---
apiVersion: v1
kind: Pod
metadata: {name: x}
spec:
  activeDeadlineSeconds: 9000 # added
  automountServiceAccountToken: false
  tolerations: [{key: spot, operator: Exists}]
  containers: [{name: c, image: app}]
---
apiVersion: v1
kind: PodTemplate
metadata: {name: x}
template:
  spec:
    hostname: old # removed
    containers: [{name: c, image: app}]
---
apiVersion: v1
kind: ReplicationController
metadata: {name: x}
spec:
  minReadySeconds: 1 # removed
  template:
    metadata: {labels: {app: controller}}
    spec: {containers: [{name: c, image: app}]}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: x}
spec:
  selector: {matchLabels: {app: deployment}}
  template:
    metadata: {labels: {app: deployment}}
    spec:
      containers:
        - name: c
          image: app
          readinessProbe: {httpGet: {port: 80}} # removed
          env:
            - {name: A, value: "1"}
            - {name: B, value: "2"} # removed
            - {name: C, value: "3"} # added
        - {name: sidecar, image: proxy} # removed
---
apiVersion: apps/v1
kind: ReplicaSet
metadata: {name: x}
spec:
  replicas: 2 # added
  minReadySeconds: 1 # removed
  selector: {matchLabels: {app: set}}
  template:
    metadata: {labels: {app: set}}
    spec: {containers: [{name: c, image: app}]}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: x}
spec:
  replicas: 0
  serviceName: headless
  minReadySeconds: 1 # removed
  selector: {matchLabels: {app: stateful}}
  template:
    metadata: {labels: {app: stateful}}
    spec: {containers: [{name: c, image: app}]}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: x}
spec:
  minReadySeconds: 1 # removed
  revisionHistoryLimit: 3 # added
  selector: {matchLabels: {app: daemon}}
  template:
    metadata: {labels: {app: daemon}}
    spec: {nodeSelector: {pool: none}, containers: [{name: c, image: app}]}
---
apiVersion: apps/v1
kind: ControllerRevision
metadata: {name: x}
revision: 1
data: {a: b}
---
apiVersion: batch/v1
kind: Job
metadata: {name: x}
spec:
  suspend: true
  activeDeadlineSeconds: 9000 # removed
  parallelism: 1
  template:
    spec: {restartPolicy: Never, containers: [{name: c, image: work}]}
---
apiVersion: batch/v1
kind: CronJob
metadata: {name: x}
spec:
  schedule: "0 0 1 1 *"
  suspend: true
  startingDeadlineSeconds: 60 # removed
  timeZone: Etc/UTC # added
  jobTemplate:
    spec:
      template:
        spec: {restartPolicy: Never, containers: [{name: c, image: work}]}
---
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata: {name: x}
spec:
  maxReplicas: 3
  minReplicas: 2 # removed
  scaleTargetRef: {apiVersion: apps/v1, kind: StatefulSet, name: x}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: x}
spec:
  minAvailable: 0
  unhealthyPodEvictionPolicy: AlwaysAllow # removed
  selector: {matchLabels: {app: none}}
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata: {name: x}
addressType: IPv4
ports: [{port: 80}] # removed
endpoints: [{addresses: [192.0.2.1]}]
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: x}
spec:
  tls: [{secretName: x}] # removed
  defaultBackend: {service: {name: x, port: {number: 80}}}
---
apiVersion: networking.k8s.io/v1
kind: IngressClass
metadata: {name: $NS}
spec: {controller: example.test/none}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: x}
spec:
  podSelector: {}
  ingress: [{}] # removed
---
apiVersion: networking.k8s.io/v1
kind: IPAddress
metadata: {name: 192.0.2.77}
spec: {parentRef: {group: example.test, resource: things, name: $NS}}
---
apiVersion: networking.k8s.io/v1
kind: ServiceCIDR
metadata: {name: $NS}
spec: {cidrs: ["2001:db8::/112"]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: x}
rules:
  - {apiGroups: [coordination.k8s.io], resources: [leases], verbs: [get, create, update]}
  - {apiGroups: ["*"], resources: ["*"], verbs: ["*"]} # removed
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: x}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: x}
subjects:
  - {kind: ServiceAccount, name: x, namespace: $NS}
  - {kind: ServiceAccount, name: old, namespace: $NS} # removed
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: $NS, labels: {into: $NS}}
rules:
  - {apiGroups: [""], resources: [serviceaccounts], verbs: [impersonate]}
  - {nonResourceURLs: [/metrics], verbs: [get]} # removed
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: $NS-aggregated}
aggregationRule: {clusterRoleSelectors: [{matchLabels: {into: $NS}}]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: $NS}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: $NS}
subjects: [{kind: ServiceAccount, name: x, namespace: $NS}] # removed
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: widgets.$NS.test}
spec:
  group: $NS.test
  scope: Namespaced
  names:
    kind: Widget
    plural: widgets
    categories: [old] # removed
  versions: [{name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object}}}]
---
apiVersion: apiregistration.k8s.io/v1
kind: APIService
metadata: {name: v1.local.$NS.test}
spec: {group: local.$NS.test, version: v1, groupPriorityMinimum: 100, versionPriority: 100}
---
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingWebhookConfiguration
metadata: {name: $NS}
webhooks:
  - name: none.example.test
    clientConfig: {service: {namespace: $NS, name: x}}
    sideEffects: None
    admissionReviewVersions: [v1]
    timeoutSeconds: 3 # removed
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata: {name: $NS}
webhooks:
  - name: none.example.test
    clientConfig: {service: {namespace: $NS, name: x}}
    sideEffects: None
    admissionReviewVersions: [v1]
    failurePolicy: Ignore # removed
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata: {name: $NS}
spec:
  failurePolicy: Ignore # removed
  matchConstraints:
    resourceRules: [{apiGroups: [none.test], apiVersions: [v1], operations: [CREATE], resources: [nothings]}]
  validations: [{expression: "true"}]
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata: {name: $NS}
spec: {policyName: $NS, validationActions: [Audit]}
---
apiVersion: flowcontrol.apiserver.k8s.io/v1
kind: PriorityLevelConfiguration
metadata: {name: $NS}
spec:
  type: Limited
  limited:
    nominalConcurrencyShares: 1
    lendablePercent: 50 # removed
    limitResponse: {type: Reject}
---
apiVersion: flowcontrol.apiserver.k8s.io/v1
kind: FlowSchema
metadata: {name: $NS}
spec:
  matchingPrecedence: 9000 # removed
  priorityLevelConfiguration: {name: $NS}
---
apiVersion: node.k8s.io/v1
kind: RuntimeClass
metadata: {name: $NS}
handler: none
overhead: {podFixed: {cpu: 10m}} # removed
---
apiVersion: scheduling.k8s.io/v1
kind: PriorityClass
metadata: {name: $NS}
value: 7
description: old # removed
---
apiVersion: resource.k8s.io/v1
kind: DeviceClass
metadata: {name: $NS}
spec:
  selectors:
    - {cel: {expression: "true"}}
    - {cel: {expression: "false"}} # removed
---
apiVersion: resource.k8s.io/v1
kind: ResourceClaim
metadata: {name: x}
spec: {devices: {requests: [{name: one, exactly: {deviceClassName: $NS}}]}}
---
apiVersion: resource.k8s.io/v1
kind: ResourceClaimTemplate
metadata: {name: x}
spec: {spec: {devices: {requests: [{name: one, exactly: {deviceClassName: $NS}}]}}}
---
apiVersion: resource.k8s.io/v1
kind: ResourceSlice
metadata: {name: $NS}
spec:
  driver: none.example.test
  allNodes: true
  pool: {name: $NS, generation: 1, resourceSliceCount: 1}
  devices: [{name: old}] # removed
---
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata: {name: $NS}
provisioner: none.example.test
allowVolumeExpansion: true # removed
---
apiVersion: storage.k8s.io/v1
kind: CSIDriver
metadata: {name: $NS}
spec:
  attachRequired: false
  requiresRepublish: true # removed
---
apiVersion: storage.k8s.io/v1
kind: CSINode
metadata: {name: $NS}
spec:
  drivers: [{name: none.example.test, nodeID: x}]
---
apiVersion: storage.k8s.io/v1
kind: CSIStorageCapacity
metadata: {name: x}
storageClassName: $NS
capacity: 1Gi # removed
---
apiVersion: storage.k8s.io/v1
kind: VolumeAttachment
metadata: {name: $NS}
spec: {attacher: none.example.test, nodeName: none, source: {persistentVolumeName: none}}
---
apiVersion: storage.k8s.io/v1
kind: VolumeAttributesClass
metadata: {name: $NS}
driverName: none.example.test
parameters: {tier: one}
