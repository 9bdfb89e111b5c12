//! The kinds that Kubernetes 1.37 has added. The control plane checks the types of their fields, and each member their values.

use evenkeel_api::kind::{Kind, KindScope, NameRule};

use crate::{builtin, status};

pub(crate) fn kinds() -> Vec<Kind> {
    vec![
        Kind {
            scope: KindScope::Cluster,
            // The name of a bundle starts with that of its signer, with colons for slashes.
            names: NameRule::PathSegment,
            selectable_fields: &["spec.signerName"],
            ..builtin(
                "certificates.k8s.io",
                "v1",
                "ClusterTrustBundle",
                "clustertrustbundles",
                "clustertrustbundle",
            )
        },
        Kind {
            subresources: vec![status()],
            selectable_fields: &["spec.signerName", "spec.podName", "spec.nodeName"],
            ..builtin(
                "certificates.k8s.io",
                "v1",
                "PodCertificateRequest",
                "podcertificaterequests",
                "podcertificaterequest",
            )
        },
        Kind {
            scope: KindScope::Cluster,
            generation: true,
            subresources: vec![status()],
            ..builtin(
                "resource.k8s.io",
                "v1",
                "DeviceTaintRule",
                "devicetaintrules",
                "devicetaintrule",
            )
        },
        Kind {
            scope: KindScope::Cluster,
            subresources: vec![status()],
            ..builtin(
                "storagemigration.k8s.io",
                "v1",
                "StorageVersionMigration",
                "storageversionmigrations",
                "storageversionmigration",
            )
        },
    ]
}
