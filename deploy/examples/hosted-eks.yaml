# Creates an EKS cluster, which AWS bills for. Deleting the HostedCluster deletes the cluster. See docs/concepts/hosted-clusters.md.
# Nothing happens until the credential exists:
#   kubectl create namespace clouds
#   kubectl create secret generic aws -n clouds --from-literal=AWS_ACCESS_KEY_ID=… --from-literal=AWS_SECRET_ACCESS_KEY=…
apiVersion: hosted.evenkeel.io/v1alpha1
kind: HostedCluster
metadata:
  name: blue
spec:
  eksConfig:
    amazonCredentialSecret: clouds:aws
    displayName: blue
    region: eu-west-1
    # With true, an existing cluster is adopted and never deleted.
    imported: false
    kubernetesVersion: "1.34"
    # The roles and subnets must exist.
    serviceRole: arn:aws:iam::111122223333:role/eks
    subnets: [subnet-a, subnet-b]
    tags: {team: shop}
    # The nodes use the private endpoint. Put in the addresses of your users and of the control plane.
    privateAccess: true
    publicAccess: true
    publicAccessSources: [203.0.113.0/24]
    nodeGroups:
    # Without desiredSize, the group starts at minSize, and an autoscaler can size it.
    - nodegroupName: workers
      minSize: 2
      maxSize: 5
      nodeRole: arn:aws:iam::111122223333:role/node
      instanceType: m6i.large
