//! Keeps a user's write from undoing what a FleetUpgrade has put into a HostedCluster, as an outdated file would.

use evenkeel_api::{
    auth::{Admission, Attributes, UserInfo},
    status::StatusError,
};
use evenkeel_hosted::versions::rollback;
use evenkeel_shared::{
    hosted::{GROUP, Provider},
    upgrade::{EDIT_ANNOTATION, UPGRADED_ANNOTATION},
    well_known::CONTROL_PLANE_MANAGER,
};
use evenkeel_upgrade::edit::keep_versions;
use serde_json::Value;

use super::json::text;

/// On a HostedCluster: the fields in which a user's last write had an older version, separated by commas.
const KEPT_ANNOTATION: &str = "hosted.evenkeel.io/kept-versions";

pub(crate) struct UpgradedVersions;

pub(super) fn is_hosted_cluster(attributes: &Attributes) -> bool {
    attributes.group == GROUP && attributes.resource == "hostedclusters"
}

fn annotate(object: &mut Value, key: &str, value: Option<&str>) {
    match (
        value,
        object
            .pointer_mut("/metadata/annotations")
            .and_then(Value::as_object_mut),
    ) {
        (Some(value), _) => object["metadata"]["annotations"][key] = value.into(),
        (None, Some(annotations)) => drop(annotations.remove(key)),
        (None, None) => {}
    }
}

impl Admission for UpgradedVersions {
    fn admit(
        &self,
        user: &UserInfo,
        attributes: &Attributes,
        old: Option<&Value>,
        new: Option<&mut Value>,
    ) -> Result<(), StatusError> {
        let is_checked = is_hosted_cluster(attributes)
            && attributes.subresource.is_empty()
            && user.name != CONTROL_PLANE_MANAGER;
        let Some(new) = new.filter(|_| is_checked) else {
            return Ok(());
        };
        let old = old.unwrap_or(&Value::Null);
        for key in [EDIT_ANNOTATION, UPGRADED_ANNOTATION] {
            annotate(new, key, old["metadata"]["annotations"][key].as_str());
        }
        let kept = keep_versions(old, new).join(",");
        annotate(
            new,
            KEPT_ANNOTATION,
            Some(kept.as_str()).filter(|kept| !kept.is_empty()),
        );
        Ok(())
    }

    fn warnings(&self, attributes: &Attributes, object: &Value) -> Vec<String> {
        let annotations = &object["metadata"]["annotations"];
        let kept = (text(&annotations[KEPT_ANNOTATION]).split(','))
            .filter(|path| is_hosted_cluster(attributes) && !path.is_empty());
        let upgrade = text(&annotations[UPGRADED_ANNOTATION]);
        let warn = |path: &str| {
            let rollback = Provider::of(&object["spec"])
                .and_then(|(provider, _)| rollback(provider, path.contains('[')));
            let or = rollback.map_or_default(|how| format!(", or else: {how}"));
            format!(
                "{path}: FleetUpgrade {upgrade} has raised the version, so the older one is ignored; update your file{or}"
            )
        };
        kept.map(warn).collect()
    }
}
