//! A mutating admission webhook, as many clusters have them: a mirror for images, and a sidecar.

use evenkeel_api::{
    auth::{Admission, Attributes, UserInfo},
    status::Failure,
};
use serde_json::{Value, json};

use super::switches::Switches;

/// Where images come from.
pub const MIRROR: &str = "mirror.example/";
/// The container that goes along.
pub const SIDECAR: &str = "proxy";

/// Changes Deployments while its switch is on.
pub struct Webhook(pub Switches);

impl Admission for Webhook {
    fn admit(
        &self,
        _user: &UserInfo,
        attributes: &Attributes,
        _old: Option<&Value>,
        new: Option<&mut Value>,
    ) -> Result<(), Failure> {
        let concerns = attributes.resource == "deployments" && attributes.subresource.is_empty();
        if let Some(object) = new.filter(|_| concerns && self.0.state().webhook) {
            change(object);
        }
        Ok(())
    }
}

fn change(deployment: &mut Value) {
    let containers = deployment.pointer_mut("/spec/template/spec/containers");
    let Some(containers) = containers.and_then(Value::as_array_mut) else {
        return;
    };
    if containers
        .iter()
        .all(|container| container["name"] != SIDECAR)
    {
        // In front: what was the first is the second now.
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
