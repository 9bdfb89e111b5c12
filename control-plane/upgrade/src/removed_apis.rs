//! The versions of Kubernetes' stored kinds that a release stops serving. The gauge of a member names those that are missing here.

/// The minor version, the group and version, and the kinds. No kinds stand for all.
const REMOVALS: [(u64, &str, &[&str]); 28] = [
    (
        22,
        "admissionregistration.k8s.io/v1beta1",
        &[
            "MutatingWebhookConfiguration",
            "ValidatingWebhookConfiguration",
        ],
    ),
    (22, "apiextensions.k8s.io/v1beta1", &[]),
    (22, "apiregistration.k8s.io/v1beta1", &[]),
    (
        22,
        "certificates.k8s.io/v1beta1",
        &["CertificateSigningRequest"],
    ),
    (22, "coordination.k8s.io/v1beta1", &["Lease"]),
    (22, "extensions/v1beta1", &["Ingress"]),
    (
        22,
        "networking.k8s.io/v1beta1",
        &["Ingress", "IngressClass"],
    ),
    (22, "rbac.authorization.k8s.io/v1beta1", &[]),
    (22, "scheduling.k8s.io/v1beta1", &["PriorityClass"]),
    (
        22,
        "storage.k8s.io/v1beta1",
        &["CSIDriver", "CSINode", "StorageClass", "VolumeAttachment"],
    ),
    (25, "autoscaling/v2beta1", &[]),
    (25, "batch/v1beta1", &[]),
    (25, "discovery.k8s.io/v1beta1", &[]),
    (25, "events.k8s.io/v1beta1", &[]),
    (25, "node.k8s.io/v1beta1", &[]),
    (25, "policy/v1beta1", &[]),
    (26, "autoscaling/v2beta2", &[]),
    (26, "flowcontrol.apiserver.k8s.io/v1beta1", &[]),
    (27, "storage.k8s.io/v1beta1", &["CSIStorageCapacity"]),
    (29, "flowcontrol.apiserver.k8s.io/v1beta2", &[]),
    (32, "flowcontrol.apiserver.k8s.io/v1beta3", &[]),
    (
        34,
        "admissionregistration.k8s.io/v1beta1",
        &[
            "ValidatingAdmissionPolicy",
            "ValidatingAdmissionPolicyBinding",
        ],
    ),
    (
        34,
        "resource.k8s.io/v1alpha3",
        &[
            "DeviceClass",
            "ResourceClaim",
            "ResourceClaimTemplate",
            "ResourceSlice",
        ],
    ),
    (35, "storage.k8s.io/v1alpha1", &["VolumeAttributesClass"]),
    (
        37,
        "networking.k8s.io/v1beta1",
        &["IPAddress", "ServiceCIDR"],
    ),
    (37, "storage.k8s.io/v1beta1", &["VolumeAttributesClass"]),
    (38, "resource.k8s.io/v1beta1", &[]),
    (39, "resource.k8s.io/v1beta2", &[]),
];

/// Returns the minor version that no longer serves a kind in this version.
pub(crate) fn removed_in(api_version: &str, kind: &str) -> Option<u64> {
    let matches = |(_, version, kinds): &&(u64, &str, &[&str])| {
        *version == api_version && (kinds.is_empty() || kinds.contains(&kind))
    };
    REMOVALS.iter().find(matches).map(|(minor, ..)| *minor)
}
