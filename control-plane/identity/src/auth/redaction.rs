//! Hides the content of Secrets in the Works that carry them, from users who may read Works but not Secrets.

use std::sync::Arc;

use evenkeel_api::{kind::Conversion, schema::TypeRef, server::RedactionFn};
use evenkeel_control_plane_common::permission::{Authorizers, Permission};
use evenkeel_shared::{identity::is_agent, work::Work};
use serde_json::Value;

/// The fields of a Secret's manifest that are shown. Its annotations are not among them, because tools copy the data there.
const SHOWN: [&str; 5] = ["apiVersion", "kind", "metadata", "type", "immutable"];

struct WithoutSecretData;

impl Conversion for WithoutSecretData {
    fn storage_version(&self) -> &str {
        Work::API_VERSION
    }

    fn changes_what_is_read(&self) -> bool {
        true
    }

    fn store(&self, _: &mut Value) {}

    fn read(&self, work: &mut Value) {
        // A short password could be guessed from its digest.
        if let Some(Value::Object(annotations)) = work.pointer_mut("/metadata/annotations") {
            annotations.remove(evenkeel_shared::rollout::DIGEST_ANNOTATION);
            annotations.remove(evenkeel_shared::gates::order::EARLIER_CONTENTS_ANNOTATION);
        }
        let manifests = work
            .pointer_mut("/spec/workload/manifests")
            .and_then(Value::as_array_mut);
        for secret in manifests
            .into_iter()
            .flatten()
            .filter(|manifest| manifest["kind"] == "Secret")
        {
            if let Some(Value::Object(metadata)) = secret.get_mut("metadata") {
                metadata.remove("annotations");
            }
            if let Some(fields) = secret.as_object_mut() {
                fields.retain(|name, _| SHOWN.contains(&name.as_str()));
            }
        }
    }

    fn merge_schema(&self, _: &str) -> Option<TypeRef> {
        None
    }
}

/// Returns the redaction of Works. An agent sees its own Works whole, and so does a user who may read all Secrets.
pub fn of_works(authorizers: Authorizers) -> RedactionFn {
    Arc::new(move |user, kind| {
        let is_hidden = (kind.group, kind.kind) == ("work.karmada.io", Work::KIND)
            && !is_agent(&user.name, &user.groups)
            && !Permission::read_secret("", "").is_granted(&authorizers, user);
        is_hidden.then(|| Arc::new(WithoutSecretData) as _)
    })
}
