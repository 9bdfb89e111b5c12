# Makes the demo's three members hosted clusters of its simulated EKS, AKS and GKE.
apiVersion: v1
kind: Secret
metadata: {name: clouds, namespace: default}
stringData:
  AWS_ACCESS_KEY_ID: AKIATESTCLOUD
  AWS_SECRET_ACCESS_KEY: test-cloud-secret
  AZURE_SUBSCRIPTION_ID: demo
  AZURE_TENANT_ID: demo
  AZURE_CLIENT_ID: test-cloud
  AZURE_CLIENT_SECRET: test-cloud-secret
---
apiVersion: hosted.evenkeel.io/v1alpha1
kind: HostedCluster
metadata: {name: paris}
spec:
  eksConfig:
    amazonCredentialSecret: default:clouds
    displayName: paris
    region: eu-west-3
    imported: false
    kubernetesVersion: "1.34"
    serviceRole: arn:aws:iam::111122223333:role/eks
    subnets: [subnet-a, subnet-b]
    nodeGroups:
    - {nodegroupName: workers, minSize: 4, maxSize: 4, nodeRole: "arn:aws:iam::111122223333:role/node"}
---
apiVersion: hosted.evenkeel.io/v1alpha1
kind: HostedCluster
metadata: {name: frankfurt}
spec:
  aksConfig:
    azureCredentialSecret: default:clouds
    clusterName: frankfurt
    resourceGroup: demo
    resourceLocation: germanywestcentral
    imported: false
    kubernetesVersion: "1.34"
    dnsPrefix: frankfurt
    nodePools:
    - {name: workers, mode: System, count: 4, vmSize: Standard_D4s_v5}
---
apiVersion: hosted.evenkeel.io/v1alpha1
kind: HostedCluster
metadata: {name: ohio}
spec:
  gkeConfig:
    clusterName: ohio
    projectID: demo
    region: us-east5
    imported: false
    kubernetesVersion: "1.34"
    nodePools:
    - {name: workers, initialNodeCount: 2}
