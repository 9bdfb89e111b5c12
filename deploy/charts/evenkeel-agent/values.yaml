# `evenkeel-control-plane token create --cluster-name NAME` prints the first four values.
server: ""
caPin: ""
clusterName: ""
# The bootstrap token. The agent needs it only to join and to rejoin.
token: ""
# A Secret of your own that has the token under the key `token`, in place of the value above.
existingTokenSecret: ""

# These describe a Cluster that the agent creates. The region and zones default to those of the nodes.
provider: ""
region: ""
zones: []
labels: {}

# The HTTP proxy towards the control plane.
proxy:
  url: ""
  # A Secret with the URL under the key `url`, for a URL with a password.
  existingSecret: ""
  noProxy: ""

# Whether users of the control plane reach this cluster's API, logs and exec. If unset, an upgrade keeps the setting.
clusterProxy: null

rbac:
  # The rules of the ClusterRoles evenkeel-agent-deliver and evenkeel-agent-proxy. If unset, an upgrade keeps the rules that the
  # cluster has. A first installation grants everything, but no impersonation if deliverRules is set. To get the defaults back,
  # delete the ClusterRoles and upgrade.
  deliverRules: null
  proxyRules: null

# One replica is active, and the others stand by on other nodes.
replicas: 2

priorityClassName: system-cluster-critical
resources:
  requests:
    cpu: 10m
    memory: 15Mi
  limits:
    memory: 64Mi

image:
  # No image is published, so set this to where you pushed it.
  repository: evenkeel-agent
  # The default is the chart's appVersion.
  tag: ""
  pullPolicy: ""
imagePullSecrets: []

# runAsUser, runAsGroup and fsGroup. By default the image or the platform chooses them.
podSecurityContext: {}
tolerations: []
nodeSelector: {}
affinity: {}
podLabels: {}
podAnnotations: {}
# Further flags, such as --log-level=debug.
extraArgs: []
extraEnv: []
