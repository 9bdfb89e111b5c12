//! Serves the rules of [`crate::admission`] as a mutating admission webhook of a real member.

use std::error::Error;

use evenkeel_simulate::real::{objects::Objects, webhook};
use serde_json::{Value, json};

use crate::{
    admission::{self, Verdict},
    fleet::Behaviours,
};

/// Registers the webhook for the agent's writes, and returns the future that serves it.
pub async fn install(
    objects: &Objects,
    behaviours: Behaviours,
) -> Result<impl Future<Output = ()> + use<>, Box<dyn Error>> {
    webhook::install(objects, "behaviours", "true", move |request| {
        review(request, behaviours.clone())
    })
    .await
}

async fn review(request: Value, behaviours: Behaviours) -> Value {
    let resource = request["resource"]["resource"].as_str().unwrap_or_default();
    let namespace = request["namespace"]
        .as_str()
        .filter(|_| resource != "namespaces");
    if namespace.is_some_and(|namespace| admission::hangs(&behaviours.borrow(), namespace)) {
        tokio::time::sleep(admission::TIMEOUT * 2).await;
    }
    let [old, new] = ["oldObject", "object"]
        .map(|field| Some(&request[field]).filter(|object| !object.is_null()));
    match admission::admit(&behaviours.borrow(), resource, old, new) {
        Verdict::Allow => json!({"allowed": true}),
        Verdict::Reject(why) => json!({"allowed": false, "status": {"message": why}}),
        Verdict::Rewrite(image) => webhook::set_field(admission::IMAGE, &image.into()),
    }
}
