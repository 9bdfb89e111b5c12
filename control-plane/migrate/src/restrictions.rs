//! Keeps the namespaces that earlier releases have restricted at the Pod Security level that they had, which was none.

use evenkeel_shared::restriction::PRIVILEGED;
use evenkeel_store::Resource;
use serde_json::Value;

use crate::{MigrationError, objects::Objects};

pub(crate) async fn convert(objects: &Objects<'_>) -> Result<(), MigrationError> {
    // The API server defaults the field, so only a restriction of an earlier release lacks it.
    let keep_level = |restriction: &mut Value| {
        if restriction["spec"]["podSecurity"].is_null() {
            restriction["spec"]["podSecurity"] = PRIVILEGED.into();
        }
    };
    let restrictions = Resource::new("policy.evenkeel.io", "placementrestrictions");
    objects.convert_all(restrictions, keep_level).await
}
