//! The AKS config: the fields of Rancher's `AKSClusterConfigSpec`, plus newer AKS settings.

use std::collections::BTreeMap;

use super::table::{ACCESS, FIXED, IDENTITY, Owner, call, config};

config! {
    /// The desired configuration of an AKS cluster. Fields that are unset or null are not managed.
    plain struct AksConfig {
        /// If true, an existing cluster is imported instead of created. An imported cluster is never deleted.
        imported "imported": bool = IDENTITY;
        /// The Azure region, such as `westeurope`. Immutable.
        resource_location "resourceLocation": String = IDENTITY;
        /// The resource group of the cluster. Immutable.
        resource_group "resourceGroup": String = IDENTITY;
        /// The name of the cluster in AKS. Immutable.
        cluster_name "clusterName": String = IDENTITY;
        /// The Secret with Azure credentials, as `namespace:name`. If empty, the control plane's own identity is used.
        azure_credential_secret "azureCredentialSecret": String = ACCESS;
        /// The Azure Resource Manager endpoint. Defaults to that of the public Azure cloud.
        base_url "baseUrl": String = ACCESS;
        /// The Microsoft Entra authority that issues tokens. Defaults to that of the public Azure cloud.
        auth_base_url "authBaseUrl": String = ACCESS;
        /// The Kubernetes version of the control plane, such as `1.34` or `1.34.2`. It cannot be downgraded.
        kubernetes_version "kubernetesVersion": String =
            call("cluster").version().unless(&[Owner::Cluster("/upgradeChannel")]);
        /// The DNS prefix of the API server's host name. Immutable.
        dns_prefix "dnsPrefix": String = FIXED;
        /// The Azure tags of the cluster.
        tags "tags": BTreeMap<String, String> = call("tags");
        /// The node pools of the cluster.
        node_pools "nodePools": Vec<AksNodePool> = call("nodePools");
        /// The network plugin: `azure`, `kubenet` or `none`. Immutable.
        network_plugin "networkPlugin": String = FIXED;
        /// The network policy engine: `azure`, `calico` or `cilium`. Immutable.
        network_policy "networkPolicy": String = FIXED;
        /// The egress routing method, such as `loadBalancer` or `userDefinedRouting`. Immutable.
        outbound_type "outboundType": String = FIXED;
        /// The load balancer SKU: `standard` or `basic`. Immutable.
        load_balancer_sku "loadBalancerSku": String = FIXED;
        /// The IP address of the cluster's DNS Service. Immutable.
        dns_service_ip "dnsServiceIp": String = FIXED;
        /// The CIDR block for Service IP addresses. Immutable.
        service_cidr "serviceCidr": String = FIXED;
        /// The CIDR block for pod IP addresses. Immutable.
        pod_cidr "podCidr": String = FIXED;
        /// The CIDR block of the Docker bridge. Accepted for compatibility with Rancher, and not sent to AKS.
        docker_bridge_cidr "dockerBridgeCidr": String = FIXED.unreported();
        /// The virtual network of the nodes. Immutable.
        virtual_network "virtualNetwork": String = FIXED.unreported();
        /// The resource group of `virtualNetwork`. Immutable.
        virtual_network_resource_group "virtualNetworkResourceGroup": String = FIXED.unreported();
        /// The subnet of the nodes. Immutable.
        subnet "subnet": String = FIXED.unreported();
        /// The resource group for the nodes' resources. Immutable.
        node_resource_group "nodeResourceGroup": String = FIXED.unreported();
        /// The name of the administrator account on Linux nodes. Immutable.
        linux_admin_username "linuxAdminUsername": String = FIXED;
        /// The SSH public key of the administrator account. Immutable.
        ssh_public_key "sshPublicKey": String = FIXED;
        /// If true, the API server has no public IP address. Immutable.
        private_cluster "privateCluster": bool = FIXED;
        /// The private DNS zone for the API server of a private cluster. Immutable.
        private_dns_zone "privateDnsZone": String = FIXED;
        /// The CIDR blocks that may access the API server.
        authorized_ip_ranges "authorizedIpRanges": Vec<String> = call("cluster");
        /// Whether the HTTP application routing add-on is enabled.
        http_application_routing "httpApplicationRouting": bool = call("cluster");
        /// Whether the Azure Monitor add-on is enabled. It can be turned off here, but turned on only in Azure.
        monitoring "monitoring": bool = call("cluster").group("monitoring");
        /// The resource group of the Log Analytics workspace for monitoring.
        log_analytics_workspace_group "logAnalyticsWorkspaceGroup": String =
            call("cluster").group("monitoring").any_case();
        /// The name of the Log Analytics workspace for monitoring.
        log_analytics_workspace_name "logAnalyticsWorkspaceName": String =
            call("cluster").group("monitoring").any_case();
        /// Whether the cluster uses a managed identity instead of the credential's service principal. Immutable.
        managed_identity "managedIdentity": bool = FIXED;
        /// The user-assigned managed identity of the cluster. Immutable.
        user_assigned_identity "userAssignedIdentity": String = FIXED;
        /// The automatic upgrade channel: `none`, `patch`, `stable`, `rapid` or `node-image`.
        upgrade_channel "upgradeChannel": String =
            call("cluster").words(&["none", "patch", "stable", "rapid", "node-image"]);
        /// The upgrade channel of the node OS: `None`, `Unmanaged`, `NodeImage` or `SecurityPatch`.
        node_os_upgrade_channel "nodeOSUpgradeChannel": String =
            call("cluster").words(&["None", "Unmanaged", "NodeImage", "SecurityPatch"]);
        /// The settings of the cluster autoscaler, keyed by their AKS names, such as `scan-interval`.
        auto_scaler_profile "autoScalerProfile": BTreeMap<String, String> = call("cluster");
        /// The mode of the `azure` network plugin: `overlay`, or empty for addresses from the subnet. Immutable.
        network_plugin_mode "networkPluginMode": String = FIXED;
    }

    /// An AKS node pool.
    keyed "name" struct AksNodePool {
        /// The name of the node pool.
        name "name": String = IDENTITY;
        /// The desired number of nodes. AKS manages it while `enableAutoScaling` is true.
        count "count": i64 = call("pool").unless(&[Owner::Item("/enableAutoScaling")]);
        /// The maximum number of pods per node. Immutable.
        max_pods "maxPods": i64 = FIXED;
        /// The virtual machine size of the nodes. Immutable.
        vm_size "vmSize": String = FIXED;
        /// The size of the OS disk in GiB. Immutable.
        os_disk_size_gb "osDiskSizeGB": i64 = FIXED;
        /// The type of the OS disk: `Managed` or `Ephemeral`. Immutable.
        os_disk_type "osDiskType": String = FIXED;
        /// The mode of the node pool, such as `System` or `User`.
        mode "mode": String =
            call("pool").words(&["System", "User", "Gateway", "ManagedSystem", "Machines"]);
        /// The operating system of the nodes, such as `Linux`. Immutable.
        os_type "osType": String = FIXED;
        /// The Kubernetes version of the nodes. It cannot be newer than the control plane's, or be downgraded.
        orchestrator_version "orchestratorVersion": String =
            call("poolVersion").version().unless(&[Owner::Cluster("/upgradeChannel")]);
        /// The availability zones of the nodes. Immutable.
        availability_zones "availabilityZones": Vec<String> = FIXED;
        /// The extra nodes during an upgrade, as a number or a percentage. If empty, AKS chooses.
        max_surge "maxSurge": String = call("pool").left_when_empty();
        /// How many minutes an upgrade waits for a node to drain.
        drain_timeout "drainTimeoutInMinutes": i64 = call("pool");
        /// How many minutes an upgrade waits after each node before it continues with the next.
        node_soak "nodeSoakDurationInMinutes": i64 = call("pool");
        /// The minimum number of nodes when autoscaling is enabled.
        min_count "minCount": i64 = call("pool").group("autoscaling");
        /// The maximum number of nodes when autoscaling is enabled.
        max_count "maxCount": i64 = call("pool").group("autoscaling");
        /// Whether the cluster autoscaler manages the size of the node pool.
        enable_auto_scaling "enableAutoScaling": bool = call("pool").group("autoscaling");
        /// The resource ID of the nodes' subnet. Immutable.
        vnet_subnet_id "vnetSubnetID": String = FIXED;
        /// The Kubernetes labels of the nodes.
        node_labels "nodeLabels": BTreeMap<String, String> = call("pool");
        /// The Kubernetes taints of the nodes, each as `key=value:effect`.
        node_taints "nodeTaints": Vec<String> = call("pool");
        /// The Azure tags of the pool's virtual machines.
        tags "tags": BTreeMap<String, String> = call("pool");
    }
}
