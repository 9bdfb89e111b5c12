//! Hides the content of Secrets from users who may not read them: in the Works that carry it, and in the override policies that set it.

use std::sync::Arc;

use evenkeel_api::{auth::UserInfo, kind::Conversion, schema::TypeRef, server::RedactionFn};
use evenkeel_control_plane_common::permission::{Authorizers, Permission};
use evenkeel_render::overrides::secret_values;
use evenkeel_shared::{identity::is_agent, overrides::OverridePolicy, work::Work};
use serde_json::Value;

/// The fields of a Secret's manifest that are shown. Its annotations are not among them, because tools copy the data there.
const SHOWN: [&str; 5] = ["apiVersion", "kind", "metadata", "type", "immutable"];
const LAST_APPLIED_ANNOTATION: &str = "kubectl.kubernetes.io/last-applied-configuration";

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
            annotations.remove(evenkeel_planner::memory::ANNOTATION);
        }
        if work["spec"]["workload"]["manifests"][0]["kind"] == "Secret" {
            secret_values::remove_from_work(work);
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

struct WithoutSecretOverrides {
    authorizers: Authorizers,
    user: UserInfo,
}

impl Conversion for WithoutSecretOverrides {
    fn storage_version(&self) -> &str {
        OverridePolicy::API_VERSION
    }

    fn changes_what_is_read(&self) -> bool {
        true
    }

    fn store(&self, _: &mut Value) {}

    fn read(&self, policy: &mut Value) {
        let is_hidden = |policy: &Value| hides_values(&self.authorizers, &self.user, policy);
        let has_hidden_values = is_hidden(policy);
        if has_hidden_values {
            secret_values::remove_from_spec(&mut policy["spec"]);
        }
        // `kubectl apply` keeps a copy, which may be of an earlier spec.
        if let Some(Value::Object(annotations)) = policy.pointer_mut("/metadata/annotations")
            && let Some(Value::String(copy)) = annotations.get(LAST_APPLIED_ANNOTATION)
            && (has_hidden_values || serde_json::from_str(copy).is_ok_and(|copy| is_hidden(&copy)))
        {
            annotations.remove(LAST_APPLIED_ANNOTATION);
        }
    }

    fn merge_schema(&self, _: &str) -> Option<TypeRef> {
        None
    }
}

/// Returns whether an override policy sets the data of a Secret that a user may not read.
pub fn hides_values(authorizers: &Authorizers, user: &UserInfo, policy: &Value) -> bool {
    secret_values::overridden_secrets(policy)
        .into_iter()
        .any(|(namespace, name)| {
            !Permission::read_secret(namespace, name).is_granted(authorizers, user)
        })
}

/// Returns the redaction of all kinds. An agent sees its own Works whole, and a user who may read all Secrets sees everything.
pub fn of_secret_data(authorizers: Authorizers) -> RedactionFn {
    Arc::new(move |user, kind| {
        let reads_all = || Permission::read_secret("", "").is_granted(&authorizers, user);
        match (kind.group, kind.kind) {
            ("work.karmada.io", Work::KIND)
                if !is_agent(&user.name, &user.groups) && !reads_all() =>
            {
                Some(Arc::new(WithoutSecretData) as _)
            }
            ("policy.karmada.io", "OverridePolicy" | "ClusterOverridePolicy") if !reads_all() => {
                Some(Arc::new(WithoutSecretOverrides {
                    authorizers: Arc::clone(&authorizers),
                    user: user.clone(),
                }) as _)
            }
            _ => None,
        }
    })
}
