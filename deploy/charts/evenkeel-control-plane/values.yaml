# The names under which agents and users reach the control plane, as NAME or NAME:PORT. Agents dial the first, on service.port
# unless it has a port.
advertise: []

# More than one replica needs etcd.
replicas: 1

# The volume of the embedded store. It is kept when the release is uninstalled.
persistence:
  size: 10Gi
  storageClassName: ""

etcd:
  # HOST:PORT of each member. If there are none, the embedded store is used.
  endpoints: []
  prefix: evenkeel
  # A Secret with ca.crt, tls.crt and tls.key. An empty name connects without TLS.
  secretName: evenkeel-etcd

# A Secret with the key `encryption.key`, which you create and back up. With an empty name the key is in pki/ on the volume,
# and a backup cannot be restored without that. etcd needs the Secret.
encryptionSecretName: evenkeel-encryption
# A Secret with the CA's tls.crt and tls.key, if you want to hold the CA yourself. By default the control plane generates one.
caSecretName: ""
# A Secret with tls.crt and tls.key from a CA that browsers trust, for a name that is not in `advertise`.
sniSecretName: ""

# Whether a cloud's cluster is deleted only after a confirmation.
confirmHostedDeletion: true

service:
  # TLS must end in the pods, because agents authenticate with client certificates.
  type: LoadBalancer
  port: 6443
  # The port that agents dial if the type is NodePort.
  nodePort: 30443
  # The default is Local for a LoadBalancer, which keeps the clients' addresses, and Cluster for a NodePort, so that every node answers.
  externalTrafficPolicy: ""
  annotations: {}

serviceAccount:
  # For a cloud's workload identity, such as eks.amazonaws.com/role-arn.
  annotations: {}

# This suffices for 1,000 busy agents. Add about 100 kB for each further agent.
resources:
  requests:
    cpu: 250m
    memory: 256Mi
  limits:
    memory: 1Gi

image:
  # No image is published, so set this to where you pushed it.
  repository: evenkeel-control-plane
  # The default is the chart's appVersion.
  tag: ""
  pullPolicy: ""
imagePullSecrets: []

# runAsUser, runAsGroup and fsGroup. By default all are 65532, or on OpenShift those that it assigns. null or "" leaves one unset.
podSecurityContext: {}
tolerations: []
nodeSelector: {}
affinity: {}
podLabels: {}
podAnnotations: {}
# Further flags, such as --log-level=debug.
extraArgs: []
extraEnv: []
# For files that extraArgs name, such as that of --authentication-config.
extraVolumes: []
extraVolumeMounts: []
