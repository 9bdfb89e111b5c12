//! The EKS config: the fields of Rancher's `EKSClusterConfigSpec`, plus newer EKS settings.

use std::collections::BTreeMap;

use super::table::{ACCESS, FIXED, IDENTITY, Owner, call, config};

/// The location of that tag in a node group's config.
const AUTOSCALER: Owner = Owner::Item("/tags/k8s.io~1cluster-autoscaler~1enabled");

config! {
    /// The desired configuration of an EKS cluster. Fields that are unset or null are not managed.
    plain struct EksConfig {
        /// The Secret with AWS credentials, as `namespace:name`. If empty, the control plane's own identity is used.
        amazon_credential_secret "amazonCredentialSecret": String = ACCESS;
        /// The name of the cluster in EKS. Immutable.
        display_name "displayName": String = IDENTITY;
        /// The AWS region, such as `eu-west-1`. Immutable.
        region "region": String = IDENTITY;
        /// If true, an existing cluster is imported instead of created. An imported cluster is never deleted.
        imported "imported": bool = IDENTITY;
        /// The IP family of pods and Services: `ipv4` or `ipv6`. Immutable.
        ip_family "ipFamily": String = FIXED.words(&["ipv4", "ipv6"]);
        /// The Kubernetes version of the control plane, such as `1.34`. It cannot be downgraded.
        kubernetes_version "kubernetesVersion": String = call("version").version();
        /// The AWS tags of the cluster.
        tags "tags": BTreeMap<String, String> = call("tags");
        /// Whether Secrets are encrypted with the KMS key in `kmsKey`. Immutable.
        secrets_encryption "secretsEncryption": bool = FIXED;
        /// The ARN of the KMS key that encrypts Secrets. Immutable.
        kms_key "kmsKey": String = FIXED;
        /// Whether the API server's public endpoint is enabled.
        public_access "publicAccess": bool = call("endpointAccess").group("endpointAccess");
        /// Whether the API server's private endpoint in the VPC is enabled.
        private_access "privateAccess": bool = call("endpointAccess").group("endpointAccess");
        /// The CIDR blocks that may access the public endpoint. An empty list allows all addresses.
        public_access_sources "publicAccessSources": Vec<String> =
            call("endpointAccess").group("endpointAccess").any_is_empty();
        /// Whether the `aws-ebs-csi-driver` add-on is installed. Installing it needs `ebsCSIDriverRoleArn`.
        ebs_csi_driver "ebsCSIDriver": bool = call("ebsCSIDriver");
        /// The control plane logs to enable: `api`, `audit`, `authenticator`, `controllerManager` and `scheduler`.
        logging_types "loggingTypes": Vec<String> =
            call("logging").words(&["api", "audit", "authenticator", "controllerManager", "scheduler"]);
        /// The IDs of the control plane's subnets. Immutable.
        subnets "subnets": Vec<String> = FIXED;
        /// The IDs of the control plane's security groups. Immutable.
        security_groups "securityGroups": Vec<String> = FIXED;
        /// The IAM role that the EKS control plane assumes: its ARN, or its name if it has no path. Immutable.
        service_role "serviceRole": String = FIXED;
        /// The support policy for old Kubernetes versions: `STANDARD` or `EXTENDED`.
        support_type "supportType": String = call("upgradePolicy").words(&["STANDARD", "EXTENDED"]);
        /// The managed node groups of the cluster.
        node_groups "nodeGroups": Vec<NodeGroup> = call("nodeGroups");
        /// How IAM principals are admitted: `CONFIG_MAP`, `API_AND_CONFIG_MAP` (the default at creation) or `API`.
        authentication_mode "authenticationMode": String = call("accessConfig").words(&["CONFIG_MAP", "API_AND_CONFIG_MAP", "API"]);
        /// The ARN of the IAM role that the EBS CSI driver is installed with.
        ebs_csi_driver_role_arn "ebsCSIDriverRoleArn": String = ACCESS;
        /// Whether the EBS CSI driver assumes its role through EKS Pod Identity instead of the cluster's OIDC provider.
        ebs_csi_driver_pod_identity "ebsCSIDriverPodIdentity": bool = ACCESS;
    }

    /// An EKS managed node group.
    keyed "nodegroupName" struct NodeGroup {
        /// The name of the node group.
        nodegroup_name "nodegroupName": String = IDENTITY;
        /// The Kubernetes version of the nodes. It cannot be newer than the control plane's, or be downgraded.
        version "version": String = call("poolVersion").version();
        /// The desired number of nodes. Leave it unset for an autoscaled group. It is not pushed while the group is tagged `k8s.io/cluster-autoscaler/enabled`.
        desired_size "desiredSize": i64 = call("scaling").unless(&[AUTOSCALER]);
        /// The minimum number of nodes.
        min_size "minSize": i64 = call("scaling");
        /// The maximum number of nodes.
        max_size "maxSize": i64 = call("scaling");
        /// The Kubernetes labels of the nodes.
        labels "labels": BTreeMap<String, String> = call("labels");
        /// The Kubernetes taints of the nodes.
        taints "taints": Vec<EksTaint> = call("taints");
        /// The AWS tags of the node group.
        tags "tags": BTreeMap<String, String> = call("poolTags");
        /// The IDs of the nodes' subnets. Immutable.
        subnets "subnets": Vec<String> = FIXED;
        /// The ARN of the nodes' IAM role. Immutable.
        node_role "nodeRole": String = FIXED;
        /// The size of the root disk in GiB. A change replaces the nodes.
        disk_size "diskSize": i64 = call("launchTemplate");
        /// The EC2 instance type of on-demand nodes. If empty, EKS chooses. A change replaces the nodes.
        instance_type "instanceType": String = call("launchTemplate").left_when_empty();
        /// The ID of a custom AMI. A change replaces the nodes.
        image_id "imageId": String = call("launchTemplate");
        /// The name of the EC2 key pair for SSH access. A change replaces the nodes.
        ec2_ssh_key "ec2SshKey": String = call("launchTemplate");
        /// The EC2 user data as plain text, in MIME multi-part format unless `imageId` is set. A change replaces the nodes.
        user_data "userData": String = call("launchTemplate");
        /// The AWS tags of the instances and their volumes. A change replaces the nodes.
        resource_tags "resourceTags": BTreeMap<String, String> = call("launchTemplate");
        /// Whether the nodes use an AMI with GPU support. Immutable.
        gpu "gpu": bool = FIXED.group("amiType");
        /// Whether the nodes use an AMI for ARM processors. Immutable.
        arm "arm": bool = FIXED.group("amiType");
        /// Whether the nodes are Spot Instances. Immutable.
        request_spot_instances "requestSpotInstances": bool = FIXED;
        /// The EC2 instance types of Spot Instances. Immutable.
        spot_instance_types "spotInstanceTypes": Vec<String> = FIXED;
        /// Your own EC2 launch template, which defines the instances instead of the template that Evenkeel manages.
        launch_template "launchTemplate": LaunchTemplate = call("poolVersion").named_by(&["id", "name"]);
        /// How many nodes may be unavailable during an update. Set only one of the two fields.
        update_config "updateConfig": UpdateConfig = call("updateConfig").left_when_empty();
        /// Whether EKS repairs unhealthy nodes automatically.
        node_repair "nodeRepair": bool = call("nodeRepair");
        /// The AMI type of the nodes, such as `BOTTLEROCKET_x86_64`. It overrides `gpu` and `arm`. Immutable.
        ami_type "amiType": String = FIXED;
    }

    /// A reference to one version of an EC2 launch template.
    whole struct LaunchTemplate {
        /// The ID of the launch template (`lt-…`). Set this or `name`.
        id "id": String = call("poolVersion");
        /// The name of the launch template. Set this or `id`.
        name "name": String = call("poolVersion");
        /// The version of the launch template.
        version "version": i64 = call("poolVersion");
    }

    /// How many nodes may be unavailable during an update. Set only one of the two fields.
    whole struct UpdateConfig {
        /// The maximum number of unavailable nodes.
        max_unavailable "maxUnavailable": i64 = call("updateConfig");
        /// The maximum percentage of unavailable nodes.
        max_unavailable_percentage "maxUnavailablePercentage": i64 = call("updateConfig");
    }

    /// A node taint in the format of the EKS API.
    element struct EksTaint {
        /// The key of the taint.
        key "key": String = call("taints").required();
        /// The value of the taint.
        value "value": String = call("taints");
        /// The effect of the taint: `NO_SCHEDULE`, `NO_EXECUTE` or `PREFER_NO_SCHEDULE`.
        effect "effect": String =
            call("taints").required().words(&["NO_SCHEDULE", "NO_EXECUTE", "PREFER_NO_SCHEDULE"]);
    }
}
