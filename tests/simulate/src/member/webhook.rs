//! A typical mutating admission webhook: it rewrites images to a mirror, and injects a sidecar.

use evenkeel_api::{
    auth::{Admission, Attributes, UserInfo},
    status::StatusError,
};
use serde_json::{Value, json};

use super::switches::Switches;

/// The registry prefix that is added to every image.
pub const MIRROR: &str = "mirror.example/";
/// The name of the injected container.
pub const SIDECAR: &str = "proxy";

/// Mutates Deployments while the `webhook` switch is on.
pub struct Webhook(pub Switches);

impl Admission for Webhook {
    fn admit(
        &self,
        _user: &UserInfo,
        attributes: &Attributes,
        _old: Option<&Value>,
        new: Option<&mut Value>,
    ) -> Result<(), StatusError> {
        let applies = attributes.resource == "deployments" && attributes.subresource.is_empty();
        if let Some(object) = new.filter(|_| applies && self.0.state().webhook) {
            mutate(object);
        }
        Ok(())
    }
}

fn mutate(deployment: &mut Value) {
    let containers = deployment.pointer_mut("/spec/template/spec/containers");
    let Some(containers) = containers.and_then(Value::as_array_mut) else {
        return;
    };
    if containers
        .iter()
        .all(|container| container["name"] != SIDECAR)
    {
        // Insert the sidecar first, so that the indexes of the other containers shift.
        let sidecar = json!({"name": SIDECAR, "image": "proxy:1", "imagePullPolicy": "IfNotPresent", "resources": {},
            "terminationMessagePath": "/dev/termination-log", "terminationMessagePolicy": "File"});
        containers.insert(0, sidecar);
    }
    for container in containers {
        if let Some(image) = container["image"].as_str().map(str::to_owned)
            && !image.starts_with(MIRROR)
        {
            container["image"] = format!("{MIRROR}{image}").into();
        }
    }
}
