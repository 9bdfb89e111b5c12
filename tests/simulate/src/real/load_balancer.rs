//! Gives the LoadBalancer Services of a cluster an address, as its cloud would. It works in simulated clusters too.

use std::{net::IpAddr, time::Duration};

use serde_json::{Value, json};

use super::objects::Objects;

const PERIOD: Duration = Duration::from_millis(250);

/// Serves the Services of the collection at `path` until the future is dropped. An address takes `delay`.
pub async fn run(objects: Objects, path: String, ip: IpAddr, delay: Duration) {
    let is_new = |service: &Value| {
        service["spec"]["type"] == "LoadBalancer"
            && service["status"]["loadBalancer"]["ingress"].is_null()
    };
    loop {
        tokio::time::sleep(PERIOD).await;
        for service in objects
            .list(&path)
            .await
            .unwrap_or_default()
            .into_iter()
            .filter(is_new)
        {
            tokio::time::sleep(delay).await;
            let [namespace, name] = ["namespace", "name"]
                .map(|field| service["metadata"][field].as_str().unwrap_or_default());
            let status = json!({"status": {"loadBalancer": {"ingress": [{"ip": ip}]}}});
            // A write that fails is made again in the next round.
            drop(
                objects
                    .merge(
                        &format!("/api/v1/namespaces/{namespace}/services/{name}/status"),
                        &status,
                    )
                    .await,
            );
        }
    }
}
