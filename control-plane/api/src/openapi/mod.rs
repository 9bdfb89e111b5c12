//! The OpenAPI documents of a server. There is one v3 document per group version, which is built from the registered kinds on
//! first request and cached compressed.
//!
//! - [`Definitions`]: the schemas of the built-in kinds
//! - `document`: the v3 document of a group version
//! - `paths`: the paths and operations of a resource
//! - `structural`: the published form of a CRD's schema
//! - `swagger`, `swagger_proto`: the v2 document in JSON and protobuf
//! - `cache`: the cache of built documents

pub(crate) mod cache;
mod document;
mod paths;
mod structural;
mod swagger;
mod swagger_proto;

pub use crate::packed::Packed;
use crate::packed::hash;

/// The compressed schemas of the built-in kinds. Each line holds a name, a space and the schema in JSON.
pub type Definitions = Packed;

/// Returns the schema name of a built-in kind, such as `io.k8s.api.apps.v1.Deployment`.
pub(crate) fn definition_name(group: &str, version: &str, kind: &str) -> String {
    match group.split('.').next() {
        None | Some("") => format!("io.k8s.api.core.{version}.{kind}"),
        Some("apiextensions") => {
            format!("io.k8s.apiextensions-apiserver.pkg.apis.apiextensions.{version}.{kind}")
        }
        Some("apiregistration") => {
            format!("io.k8s.kube-aggregator.pkg.apis.apiregistration.{version}.{kind}")
        }
        Some(group) => format!("io.k8s.api.{group}.{version}.{kind}"),
    }
}
