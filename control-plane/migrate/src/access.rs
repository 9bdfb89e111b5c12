//! Takes back what 0.1.0 allowed to users and to agents.

use evenkeel_shared::names::CLUSTER_NAMESPACE;
use evenkeel_store::{Key, Resource, Scope};
use serde_json::{Value, json};

use crate::{
    MigrationError,
    objects::{Objects, annotation, decode, take},
};

const DEFAULT_ROLES: [&str; 6] = [
    "view",
    "edit",
    "admin",
    "system:aggregate-to-view",
    "system:aggregate-to-edit",
    "system:aggregate-to-admin",
];

pub(crate) async fn convert(objects: &Objects<'_>) -> Result<(), MigrationError> {
    for name in DEFAULT_ROLES {
        let key = Key::new(
            Resource::new("rbac.authorization.k8s.io", "clusterroles"),
            None,
            name,
        );
        if let Some(role) = objects.get(&key) {
            objects.convert(&role, remove_works).await?;
        }
    }
    for cluster in objects.list(&Scope::all(Resource::new("cluster.karmada.io", "clusters"))) {
        // Without an agent, every finalizer is an administrator's.
        if decode(&cluster.object())["spec"]["syncMode"] == "Push" {
            continue;
        }
        let name = cluster.key().name();
        for (resource, name) in [
            (Resource::new("coordination.k8s.io", "leases"), name),
            (Resource::new("", "secrets"), name),
            (
                Resource::new("", "secrets"),
                &format!("{name}-impersonator"),
            ),
        ] {
            remove_finalizers(objects, &Key::new(resource, Some(CLUSTER_NAMESPACE), name)).await?;
        }
    }
    Ok(())
}

/// `view` could read Works, and so the Secrets in them.
fn remove_works(role: &mut Value) {
    if annotation(role, "rbac.authorization.kubernetes.io/autoupdate") == Some("false") {
        return;
    }
    let Some(Value::Array(rules)) = role.get_mut("rules") else {
        return;
    };
    rules.retain_mut(|rule| {
        if rule["apiGroups"] != json!(["work.karmada.io"]) {
            return true;
        }
        let Some(Value::Array(resources)) = rule.get_mut("resources") else {
            return true;
        };
        resources.retain(|resource| resource != "works" && resource != "works/status");
        !resources.is_empty()
    });
}

/// An agent could put finalizers on its Lease and its Secrets, which would then outlive its cluster.
async fn remove_finalizers(objects: &Objects<'_>, key: &Key) -> Result<(), MigrationError> {
    let Some(stored) = objects.get(key) else {
        return Ok(());
    };
    if decode(&stored)["metadata"]["deletionTimestamp"].is_string() {
        return objects.delete(&stored).await;
    }
    objects
        .convert(&stored, |object| {
            take(object, "/metadata", "finalizers");
        })
        .await
}
