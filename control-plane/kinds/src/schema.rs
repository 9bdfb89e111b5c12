//! The embedded merge schemas of the built-in kinds, for strategic merge patch and server-side apply.

use std::sync::OnceLock;

use evenkeel_api::{
    kind::Kind,
    schema::{Schemas, TypeRef},
};

/// The merge-relevant part of the OpenAPI document of Kubernetes 1.37: types, list types and keys, defaults.
static BYTES: &[u8] = include_bytes!("merge-schema.json.gz");

/// Returns the schema of a kind, or `None` if the document lacks it.
pub(crate) fn of(kind: &Kind) -> Option<TypeRef> {
    named(&kind.api_version(), kind.kind)
}

/// Returns the schema for a `group/version` and a kind name.
pub fn named(api_version: &str, kind: &str) -> Option<TypeRef> {
    static SCHEMAS: OnceLock<Option<Schemas>> = OnceLock::new();
    SCHEMAS
        .get_or_init(|| Schemas::from_gzip(BYTES).ok())
        .as_ref()?
        .kind(api_version, kind)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_document_is_readable_and_has_the_common_kinds() {
        assert!(Schemas::from_gzip(BYTES).is_ok());
        for kind in crate::kubernetes() {
            let is_common = matches!(
                kind.kind,
                "Pod"
                    | "Deployment"
                    | "StatefulSet"
                    | "DaemonSet"
                    | "Job"
                    | "CronJob"
                    | "Service"
                    | "ConfigMap"
                    | "Secret"
                    | "Namespace"
                    | "ServiceAccount"
                    | "Lease"
                    | "Ingress"
            );
            assert!(!is_common || kind.schema.is_some(), "{}", kind.kind);
        }
    }
}
