//! The review kinds of `authorization.k8s.io` and `authentication.k8s.io`. They are evaluated on create and never stored.
//!
//! - [`access`](self): SelfSubjectAccessReview, SubjectAccessReview, LocalSubjectAccessReview, SelfSubjectRulesReview
//! - [`identity`](self): SelfSubjectReview, TokenReview

mod access;
mod identity;
mod rules;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use serde_json::{Map, Value, json};

use super::{Authenticator, Authorizer, UserInfo};
use crate::{
    kind::{Kind, KindScope, Review, Storage},
    protobuf::Decoder,
    schema::TypeRef,
    status::StatusError,
};

const AUTHORIZATION: &str = "authorization.k8s.io";
pub(super) const AUTHENTICATION: &str = "authentication.k8s.io";

/// Returns the six review kinds, which are evaluated by the given chains.
pub fn kinds(
    authenticators: Arc<[Arc<dyn Authenticator>]>,
    authorizers: &Arc<[Arc<dyn Authorizer>]>,
) -> Vec<Kind> {
    let access = |variant| {
        Arc::new(access::AccessReview {
            variant,
            chain: Arc::clone(authorizers),
        })
    };
    vec![
        kind(
            AUTHORIZATION,
            "SelfSubjectAccessReview",
            "selfsubjectaccessreviews",
            "selfsubjectaccessreview",
            access(access::ReviewVariant::SelfSubject),
        ),
        kind(
            AUTHORIZATION,
            "SelfSubjectRulesReview",
            "selfsubjectrulesreviews",
            "selfsubjectrulesreview",
            Arc::new(access::RulesReview(Arc::clone(authorizers))),
        ),
        kind(
            AUTHORIZATION,
            "SubjectAccessReview",
            "subjectaccessreviews",
            "subjectaccessreview",
            access(access::ReviewVariant::Subject),
        ),
        Kind {
            scope: KindScope::Namespaced,
            ..kind(
                AUTHORIZATION,
                "LocalSubjectAccessReview",
                "localsubjectaccessreviews",
                "localsubjectaccessreview",
                access(access::ReviewVariant::LocalSubject),
            )
        },
        kind(
            AUTHENTICATION,
            "SelfSubjectReview",
            "selfsubjectreviews",
            "selfsubjectreview",
            Arc::new(identity::SelfSubjectReview),
        ),
        kind(
            AUTHENTICATION,
            "TokenReview",
            "tokenreviews",
            "tokenreview",
            Arc::new(identity::TokenReview(authenticators)),
        ),
    ]
}

pub(super) fn kind(
    group: &'static str,
    kind: &'static str,
    plural: &'static str,
    singular: &'static str,
    review: Arc<dyn Review>,
) -> Kind {
    let message = Decoder::of(&format!("{group}/v1"), kind);
    Kind {
        scope: KindScope::Cluster,
        columns: Vec::new(),
        storage: Storage::Review(review),
        builtin: true,
        generation: false,
        schema: message.and_then(TypeRef::of_message),
        protobuf: message,
        ..Kind::new(group, "v1", kind, plural, singular)
    }
}

/// Returns the Invalid error for a review. As in kube-apiserver, it has neither a kind nor a name.
fn invalid(group: &str, errors: &[evenkeel_shared::field::FieldError]) -> StatusError {
    let mut error = StatusError::invalid(group, "", "", errors);
    if let Some(details) = error.details.as_object_mut() {
        details.retain(|_, value| value != "");
    }
    error
}

/// Returns the `userInfo` of a review's status.
fn user_info(user: &UserInfo) -> Value {
    let mut info = Map::new();
    info.insert("username".into(), user.name.clone().into());
    if !user.uid.is_empty() {
        info.insert("uid".into(), user.uid.clone().into());
    }
    if !user.groups.is_empty() {
        info.insert("groups".into(), user.groups.clone().into());
    }
    if !user.extra.is_empty() {
        info.insert("extra".into(), json!(user.extra));
    }
    info.into()
}
