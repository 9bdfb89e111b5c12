# Creates a GKE cluster, which Google bills for. Deleting the HostedCluster deletes the cluster. See docs/concepts/hosted-clusters.md.
# Nothing happens until the credential exists:
#   kubectl create namespace clouds
#   kubectl create secret generic google -n clouds --from-file=googlecredentialConfig-authEncodedJson=key.json
apiVersion: hosted.evenkeel.io/v1alpha1
kind: HostedCluster
metadata:
  name: lisbon
spec:
  gkeConfig:
    googleCredentialSecret: clouds:google
    clusterName: lisbon
    projectID: my-project
    region: europe-west1
    # With true, an existing cluster is adopted and never deleted.
    imported: false
    labels: {team: shop}
    releaseChannel: REGULAR
    # Put in the addresses of your users and of the control plane.
    masterAuthorizedNetworks:
      enabled: true
      cidrBlocks: [{cidrBlock: 203.0.113.0/24, displayName: office}]
    nodePools:
    - name: workers
      initialNodeCount: 1
      # While autoscaling is enabled, the node count belongs to GKE.
      autoscaling: {enabled: true, minNodeCount: 1, maxNodeCount: 3}
      config: {machineType: e2-standard-4}
