//! What the control plane serves: Kubernetes' own kinds, most of them as templates, and the kinds of the fleet.
//!
//! A file per API group; each answers a list of [`Kind`]s with their columns, defaults and rules. Nothing here stores,
//! waits or reads a clock.
//!
//! - [`look`], [`print`], [`column`]: reading objects, printing cells
//! - [`faults`], [`address`], [`balancer`], [`conditions`], [`rules`], [`signer`], [`internal`]: what is wrong and where, rules that several
//!   kinds share
//! - [`warnings`]: what is unwise
//! - [`pod`]: pod templates
//! - [`schema`]: what patches and applies go by
//! - [`attributes`]: labels and selectable fields of stored objects, fast

mod address;
mod admission;
mod aggregation;
mod apps;
pub mod attributes;
mod autoscaling;
mod balancer;
mod batch;
mod certificates;
mod column;
mod conditions;
mod coordination;
mod core;
mod cron;
mod csi;
mod device;
mod events;
mod explanation;
mod faults;
mod fleet;
mod flow;
mod hosted;
mod internal;
mod inventory;
mod job;
mod look;
mod networking;
mod pod;
mod policy;
mod print;
mod rbac;
mod rules;
mod runtime;
mod scheduling;
pub mod schema;
mod signer;
mod storage;
mod warnings;
mod workload;

use evenkeel_api::{
    kind::{Kind, Subresource, SubresourceKind},
    openapi::Definitions,
    protobuf::Decoder,
    schema::TypeRef,
};
use evenkeel_store::AttributesOf;

pub use explanation::kinds as explanations;
pub use fleet::kinds as fleet;
pub use inventory::decisions;

/// Kubernetes' own kinds, in the order of their groups' priority. Access reviews are not among them.
pub fn kubernetes() -> Vec<Kind> {
    [
        core::kinds(),
        aggregation::kinds(),
        apps::kinds(),
        events::kinds(),
        autoscaling::kinds(),
        batch::kinds(),
        certificates::kinds(),
        networking::kinds(),
        policy::kinds(),
        rbac::kinds(),
        storage::kinds(),
        csi::kinds(),
        admission::kinds(),
        vec![evenkeel_api::definition::kind(None)],
        scheduling::kinds(),
        coordination::kinds(),
        runtime::kinds(),
        flow::kinds(),
        device::kinds(),
    ]
    .into_iter()
    .flatten()
    .map(typed)
    .collect()
}

/// A kind with what is known of its message.
fn typed(kind: Kind) -> Kind {
    let message = Decoder::of(&kind.api_version(), kind.kind);
    Kind {
        schema: schema::of(&kind).or_else(|| message.and_then(TypeRef::of_message)),
        protobuf: message,
        ..kind
    }
}

/// ServiceAccount, with the part that makes its tokens.
pub fn service_accounts(tokens: Subresource) -> Kind {
    typed(Kind {
        subresources: vec![tokens],
        ..core::service_account()
    })
}

/// The OpenAPI schemas of Kubernetes' own kinds.
pub fn definitions() -> Definitions {
    Definitions::of_program(include_bytes!("openapi.txt.gz"))
}

/// How attributes are read when a store is opened that holds these kinds.
pub fn attributes() -> AttributesOf {
    let kinds = kubernetes().into_iter().chain(fleet()).collect::<Vec<_>>();
    attributes::attributes_of(&kinds)
}

/// A stored kind of Kubernetes' own: no generation unless it is said.
fn builtin(
    group: &'static str,
    version: &'static str,
    kind: &'static str,
    plural: &'static str,
    singular: &'static str,
) -> Kind {
    Kind {
        builtin: true,
        generation: false,
        columns: vec![column::age()],
        ..Kind::new(group, version, kind, plural, singular)
    }
}

/// The status subresource.
fn status() -> Subresource {
    Subresource {
        name: "status",
        kind: SubresourceKind::Status,
    }
}

#[cfg(test)]
mod tests;
