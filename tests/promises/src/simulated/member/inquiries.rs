//! What a member answers without its API server: the queries of its Prometheus, and the dry runs that its admission rejects.

use evenkeel_simulate::real::objects::Objects;
use http::{StatusCode, Uri};
use serde_json::{Value, json};

use crate::{
    history::{Cluster, app::Image, gates::STRICT_CLUSTER},
    kubelet::Pod,
};

/// Returns the answer to an agent's request, unless the API server gives it.
pub async fn answer(
    (cluster, objects): &(Cluster, Objects),
    uri: &Uri,
    body: &[u8],
) -> Option<(StatusCode, Value)> {
    if uri.path().ends_with("/proxy/api/v1/query") {
        let errs = match uri
            .query()?
            .split_once("app%3D%22")
            .and_then(|(_, rest)| rest.split_once("%22"))
        {
            Some((app, _)) => {
                let pods = objects
                    .list(&format!("/api/v1/pods?labelSelector=app%3D{app}"))
                    .await
                    .ok()?;
                let serving = pods.iter().filter_map(Pod::of).filter(Pod::serves);
                serving
                    .map(|pod| pod.image)
                    .max_by_key(|image| image.version)
                    .map(Image::errs)
            }
            // The query of an upgrade names no application.
            None => Some(false),
        };
        // One scrape in five is missing.
        let scraped = errs.filter(|_| rand::random_ratio(4, 5));
        let series =
            Vec::from_iter(scraped.map(|errs| json!({"value": [evenkeel_member::clock::now().as_second(), if errs { "1" } else { "0" }]})));
        return Some((
            StatusCode::OK,
            json!({"status": "success", "data": {"resultType": "vector", "result": series}}),
        ));
    }
    if *cluster != STRICT_CLUSTER
        || !uri.path().ends_with("/pods")
        || uri.query() != Some("dryRun=All")
    {
        return None;
    }
    let pod = Pod::of(&serde_json::from_slice(body).ok()?)?;
    let status = json!({"kind": "Status", "status": "Failure", "code": 403, "reason": "Forbidden", "message": "the image is not signed"});
    pod.image
        .is_rejected()
        .then_some((StatusCode::FORBIDDEN, status))
}
