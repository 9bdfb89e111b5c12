//! The GKE config: the fields of Rancher's `GKEClusterConfigSpec`, plus newer GKE settings.

use std::collections::BTreeMap;

use super::table::{ACCESS, FIXED, Field, IDENTITY, Owner, call, config};

/// An identity field that is optional, because either `region` or `zone` is set.
const PLACE: Field = Field {
    required: false,
    ..IDENTITY
};

/// The logging service that an empty `loggingService` selects.
pub const OWN_LOGS: &str = "logging.googleapis.com/kubernetes";
/// The monitoring service that an empty `monitoringService` selects.
pub const OWN_METRICS: &str = "monitoring.googleapis.com/kubernetes";

config! {
    /// The desired configuration of a GKE cluster. Fields that are unset or null are not managed.
    plain struct GkeConfig {
        /// The region of a regional cluster, such as `europe-west1`. Set this or `zone`. Immutable.
        region "region": String = PLACE;
        /// The zone of a zonal cluster, such as `europe-west1-b`. Set this or `region`. Immutable.
        zone "zone": String = PLACE;
        /// If true, an existing cluster is imported instead of created. An imported cluster is never deleted.
        imported "imported": bool = IDENTITY;
        /// The ID of the cluster's Google Cloud project. Immutable.
        project_id "projectID": String = IDENTITY;
        /// The name of the cluster in GKE. Immutable.
        cluster_name "clusterName": String = IDENTITY;
        /// The Secret with Google credentials, as `namespace:name`. If empty, the control plane's own identity is used.
        google_credential_secret "googleCredentialSecret": String = ACCESS;
        /// A description of the cluster. Immutable.
        description "description": String = FIXED.unreported();
        /// The Cloud KMS key that encrypts the boot disks of every new node pool without a `bootDiskKmsKey`. Immutable.
        customer_managed_encryption_key "customerManagedEncryptionKey": EncryptionKey = FIXED.unreported();
        /// The Google Cloud resource labels of the cluster.
        labels "labels": BTreeMap<String, String> = call("labels");
        /// Whether Kubernetes alpha features are enabled. Immutable.
        enable_kubernetes_alpha "enableKubernetesAlpha": bool = FIXED;
        /// The GKE add-ons to enable or disable.
        cluster_addons "clusterAddons": ClusterAddons = call("addons");
        /// The CIDR block for pod IP addresses. Immutable.
        cluster_ipv4_cidr "clusterIpv4Cidr": String = FIXED;
        /// The Kubernetes version of the control plane. It cannot be downgraded. A release channel raises it too.
        kubernetes_version "kubernetesVersion": String =
            call("version").version().unless(&[Owner::Cluster("/releaseChannel")]);
        /// The service that receives logs, or `none`. An empty value means `logging.googleapis.com/kubernetes`.
        logging_service "loggingService": String =
            call("observability").group("observability").empty_means(OWN_LOGS);
        /// The service that receives metrics, or `none`. An empty value means `monitoring.googleapis.com/kubernetes`.
        monitoring_service "monitoringService": String =
            call("observability").group("observability").empty_means(OWN_METRICS);
        /// The node pools of the cluster.
        node_pools "nodePools": Vec<GkeNodePool> = call("nodePools");
        /// The VPC network of the cluster. Immutable.
        network "network": String = FIXED;
        /// The subnetwork of the cluster. Immutable.
        subnetwork "subnetwork": String = FIXED;
        /// Whether NetworkPolicies are enforced. This requires `clusterAddons.networkPolicyConfig`.
        network_policy_enabled "networkPolicyEnabled": bool = call("networkPolicy");
        /// The settings of a private cluster. Immutable.
        private_cluster_config "privateClusterConfig": PrivateClusterConfig = FIXED;
        /// How IP addresses are allocated to pods and Services. Immutable.
        ip_allocation_policy "ipAllocationPolicy": IpAllocationPolicy = FIXED;
        /// The networks that may access the API server.
        master_authorized_networks "masterAuthorizedNetworks": MasterAuthorizedNetworks = call("authorizedNetworks");
        /// The zones of the nodes. If empty, GKE chooses.
        locations "locations": Vec<String> = call("locations").left_when_empty();
        /// The start time of the daily maintenance window, such as `03:00`. If empty, there is no window.
        maintenance_window "maintenanceWindow": String = call("maintenance");
        /// The Autopilot settings. Immutable.
        autopilot_config "autopilotConfig": AutopilotConfig = FIXED;
        /// The release channel: `UNSPECIFIED`, `RAPID`, `REGULAR`, `STABLE` or `EXTENDED`.
        release_channel "releaseChannel": String =
            call("releaseChannel").words(&["UNSPECIFIED", "RAPID", "REGULAR", "STABLE", "EXTENDED"]);
        /// The full name of the Cloud KMS key that encrypts Secrets in the cluster's etcd. Immutable.
        database_encryption_key "databaseEncryptionKey": String = FIXED;
    }

    /// A reference to a Cloud KMS key.
    whole struct EncryptionKey {
        /// The name of the key.
        key_name "keyName": String = FIXED;
        /// The name of the key ring.
        ring_name "ringName": String = FIXED;
    }

    /// The GKE add-ons to enable or disable.
    plain struct ClusterAddons {
        /// Whether the HTTP load balancing add-on is enabled.
        http_load_balancing "httpLoadBalancing": bool = call("addons");
        /// Whether the horizontal pod autoscaling add-on is enabled.
        horizontal_pod_autoscaling "horizontalPodAutoscaling": bool = call("addons");
        /// Whether the network policy add-on is enabled.
        network_policy_config "networkPolicyConfig": bool = call("addons");
    }

    /// The settings of a private cluster.
    plain struct PrivateClusterConfig {
        /// If true, the API server has no public IP address.
        enable_private_endpoint "enablePrivateEndpoint": bool = FIXED;
        /// If true, the nodes have no public IP addresses.
        enable_private_nodes "enablePrivateNodes": bool = FIXED;
        /// The CIDR block of the control plane.
        master_ipv4_cidr_block "masterIpv4CidrBlock": String = FIXED;
    }

    /// How IP addresses are allocated in the cluster.
    plain struct IpAllocationPolicy {
        /// The CIDR block for pod IP addresses.
        cluster_ipv4_cidr_block "clusterIpv4CidrBlock": String = FIXED;
        /// The name of the subnetwork's secondary range for pods.
        cluster_secondary_range_name "clusterSecondaryRangeName": String = FIXED;
        /// Whether GKE creates a subnetwork for the cluster.
        create_subnetwork "createSubnetwork": bool = FIXED;
        /// The CIDR block for node IP addresses.
        node_ipv4_cidr_block "nodeIpv4CidrBlock": String = FIXED;
        /// The CIDR block for Service IP addresses.
        services_ipv4_cidr_block "servicesIpv4CidrBlock": String = FIXED;
        /// The name of the subnetwork's secondary range for Services.
        services_secondary_range_name "servicesSecondaryRangeName": String = FIXED;
        /// The name of the subnetwork that `createSubnetwork` creates.
        subnetwork_name "subnetworkName": String = FIXED;
        /// Whether the cluster is VPC-native, so that pods get alias IP addresses.
        use_ip_aliases "useIpAliases": bool = FIXED;
    }

    /// The networks that may access the API server.
    plain struct MasterAuthorizedNetworks {
        /// If true, only the networks in `cidrBlocks` may access the API server.
        enabled "enabled": bool = call("authorizedNetworks");
        /// The authorized networks.
        cidr_blocks "cidrBlocks": Vec<CidrBlock> = call("authorizedNetworks");
    }

    /// An authorized network.
    keyed "cidrBlock" struct CidrBlock {
        /// The network in CIDR notation, such as `203.0.113.0/24`.
        cidr_block "cidrBlock": String = IDENTITY;
        /// A human-readable name for the network.
        display_name "displayName": String = call("authorizedNetworks");
    }

    /// The Autopilot settings.
    plain struct AutopilotConfig {
        /// Whether the cluster runs in Autopilot mode.
        enabled "enabled": bool = FIXED;
    }

    /// A GKE node pool.
    keyed "name" struct GkeNodePool {
        /// The name of the node pool.
        name "name": String = IDENTITY;
        /// The Kubernetes version of the nodes. It cannot be downgraded. Automatic upgrades raise it too.
        version "version": String = call("poolVersion").version()
            .unless(&[Owner::Item("/management/autoUpgrade"), Owner::Cluster("/releaseChannel")]);
        /// The number of nodes per zone. GKE manages it while `autoscaling.enabled` is true.
        initial_node_count "initialNodeCount": i64 = call("poolSize").unless(&[Owner::Item("/autoscaling/enabled")]);
        /// The maximum number of pods per node. Immutable.
        max_pods_constraint "maxPodsConstraint": i64 = FIXED;
        /// The autoscaling settings of the node pool.
        autoscaling "autoscaling": GkeAutoscaling = call("poolAutoscaling");
        /// The automatic repair and upgrade settings of the node pool.
        management "management": GkeManagement = call("poolManagement");
        /// The configuration of the nodes.
        config "config": GkeNodeConfig = call("poolConfig");
        /// The zones of the nodes. If empty, the cluster's zones are used.
        locations "locations": Vec<String> = call("poolLocations").left_when_empty();
        /// How many nodes may be added or unavailable during an upgrade.
        upgrade_settings "upgradeSettings": GkeUpgradeSettings = call("poolUpgradeSettings");
    }

    /// The autoscaling settings of a node pool.
    plain struct GkeAutoscaling {
        /// Whether the cluster autoscaler manages the size of the node pool.
        enabled "enabled": bool = call("poolAutoscaling").group("autoscaling");
        /// The minimum number of nodes per zone.
        min_node_count "minNodeCount": i64 = call("poolAutoscaling").group("autoscaling");
        /// The maximum number of nodes per zone.
        max_node_count "maxNodeCount": i64 = call("poolAutoscaling").group("autoscaling");
        /// The minimum number of nodes in all zones together. It excludes the bounds per zone.
        total_min_node_count "totalMinNodeCount": i64 = call("poolAutoscaling").group("autoscaling");
        /// The maximum number of nodes in all zones together. It excludes the bounds per zone.
        total_max_node_count "totalMaxNodeCount": i64 = call("poolAutoscaling").group("autoscaling");
    }

    /// The automatic repair and upgrade settings of a node pool.
    plain struct GkeManagement {
        /// Whether GKE repairs unhealthy nodes automatically.
        auto_repair "autoRepair": bool = call("poolManagement").group("management");
        /// Whether GKE upgrades the nodes automatically.
        auto_upgrade "autoUpgrade": bool = call("poolManagement").group("management");
    }

    /// How many nodes may be added or unavailable during an upgrade.
    plain struct GkeUpgradeSettings {
        /// The maximum number of extra nodes.
        max_surge "maxSurge": i64 = call("poolUpgradeSettings").group("upgradeSettings");
        /// The maximum number of unavailable nodes.
        max_unavailable "maxUnavailable": i64 = call("poolUpgradeSettings").group("upgradeSettings");
    }

    /// The configuration of the nodes in a pool.
    plain struct GkeNodeConfig {
        /// The Cloud KMS key that encrypts the boot disk. Immutable.
        boot_disk_kms_key "bootDiskKmsKey": String = FIXED;
        /// The size of the boot disk in GiB. Immutable.
        disk_size_gb "diskSizeGb": i64 = FIXED;
        /// The type of the boot disk, such as `pd-balanced`. Immutable.
        disk_type "diskType": String = FIXED;
        /// The node image type, such as `COS_CONTAINERD`. If empty, GKE chooses.
        image_type "imageType": String = call("poolVersion").any_case().left_when_empty();
        /// The Kubernetes labels of the nodes.
        labels "labels": BTreeMap<String, String> = call("poolConfig");
        /// The number of local SSDs per node. Immutable.
        local_ssd_count "localSsdCount": i64 = FIXED;
        /// The Compute Engine machine type, such as `e2-standard-4`. Immutable.
        machine_type "machineType": String = FIXED;
        /// The OAuth scopes for the Google APIs that the nodes may call. Defaults to those of gcloud. Immutable.
        oauth_scopes "oauthScopes": Vec<String> = FIXED;
        /// Whether the nodes are preemptible VMs. Immutable.
        preemptible "preemptible": bool = FIXED;
        /// The network tags of the nodes.
        tags "tags": Vec<String> = call("poolConfig");
        /// The Kubernetes taints of the nodes.
        taints "taints": Vec<GkeTaint> = call("poolConfig");
        /// The Google Cloud service account of the nodes. Immutable.
        service_account "serviceAccount": String = FIXED;
    }

    /// A node taint in the format of the GKE API.
    element struct GkeTaint {
        /// The effect of the taint: `NO_SCHEDULE`, `PREFER_NO_SCHEDULE` or `NO_EXECUTE`.
        effect "effect": String =
            call("poolConfig").required().words(&["NO_SCHEDULE", "PREFER_NO_SCHEDULE", "NO_EXECUTE"]);
        /// The key of the taint.
        key "key": String = call("poolConfig").required();
        /// The value of the taint.
        value "value": String = call("poolConfig");
    }
}
