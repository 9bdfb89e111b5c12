# Creates an AKS cluster, which Azure bills for. Deleting the HostedCluster deletes the cluster. See docs/concepts/hosted-clusters.md.
# Nothing happens until the credential exists:
#   kubectl create namespace clouds
#   kubectl create secret generic azure -n clouds --from-literal=AZURE_SUBSCRIPTION_ID=… --from-literal=AZURE_TENANT_ID=… \
#     --from-literal=AZURE_CLIENT_ID=… --from-literal=AZURE_CLIENT_SECRET=…
apiVersion: hosted.evenkeel.io/v1alpha1
kind: HostedCluster
metadata:
  name: green
spec:
  aksConfig:
    azureCredentialSecret: clouds:azure
    clusterName: green
    # The resource group is created if it is missing.
    resourceGroup: fleet
    resourceLocation: westeurope
    # With true, an existing cluster is adopted and never deleted.
    imported: false
    kubernetesVersion: "1.34"
    dnsPrefix: green
    tags: {team: shop}
    upgradeChannel: patch
    # Put in the addresses of your users and of the control plane.
    authorizedIpRanges: [203.0.113.0/24]
    nodePools:
    - name: system
      mode: System
      count: 2
      vmSize: Standard_D4s_v5
