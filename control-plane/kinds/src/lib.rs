//! What the control plane serves: Kubernetes' own kinds, most of them as templates, and the kinds of the fleet.
//!
//! A file per API group; each answers a list of [`Kind`]s with their columns, defaults and rules. Nothing here stores,
//! waits or reads a clock.
//!
//! - [`json`], [`print`], [`column`]: reading objects, printing cells
//! - [`field_errors`], [`builtin::address`], [`builtin::load_balancer`], [`builtin::conditions`], [`validation`], [`builtin::certificates::signer`], [`internal`]: what is wrong and where, rules that several
//!   kinds share
//! - [`builtin::warnings`]: what is unwise
//! - [`builtin::pod_spec`]: pod templates
//! - [`schema`]: what patches and applies go by
//! - [`attributes`]: labels and selectable fields of stored objects, fast

pub mod attributes;
mod builtin;
mod column;
mod field_errors;
pub mod fleet;
mod json;
mod print;
pub mod schema;
mod validation;

pub use builtin::kubernetes;
use evenkeel_api::{
    kind::{Kind, Subresource, SubresourceKind},
    openapi::Definitions,
    protobuf::Decoder,
    schema::TypeRef,
};
use evenkeel_store::AttributesOf;
pub use fleet::{explanation::kinds as explanations, inventory::decisions, kinds as fleet};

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
        ..builtin::core::service_account()
    })
}

/// The OpenAPI schemas of Kubernetes' own kinds.
pub fn definitions() -> Definitions {
    Definitions::of_program(include_bytes!(concat!(env!("OUT_DIR"), "/openapi.txt.gz")))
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
