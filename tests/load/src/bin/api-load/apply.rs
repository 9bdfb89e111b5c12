//! Server-side apply load. Each client applies its own Deployment, the same one that the handler microbenchmark uses.

use evenkeel_tests::{
    harness::ControlPlane,
    targets::{LoadError, MissedTargets},
};
use http::Method;

use crate::crowd::{self, Request};

const DEPLOYMENT: &str = include_str!("../../../../../control-plane/benches/deployment.json");

pub async fn run(
    control_plane: &mut ControlPlane,
    flags: crowd::Flags,
) -> Result<MissedTargets, LoadError> {
    let compact = serde_json::from_str::<serde_json::Value>(DEPLOYMENT)?.to_string();
    for (what, images) in [("no change", 1), ("changed image", 2)] {
        let deployment = compact.clone();
        let apply = move |client, number| {
            let body = deployment
                .replace("$NAME", &format!("d{client}"))
                .replace("$IMAGE", &format!("image:{}", number % images));
            Some(Request {
                method: Method::PATCH,
                path: format!(
                    "/apis/apps/v1/namespaces/default/deployments/d{client}?fieldManager=m"
                ),
                content_type: "application/apply-patch+yaml",
                body: body.into(),
            })
        };
        let outcome = crowd::run(control_plane, flags, apply).await?;
        println!("applies by {} clients, {what}: {outcome}", flags.clients);
    }
    Ok(MissedTargets::new())
}
