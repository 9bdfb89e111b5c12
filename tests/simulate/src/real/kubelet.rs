//! A fake kubelet for all nodes of a real control plane. [`super::streams`] serves its logs and exec. It runs nothing, and
//! reports each scheduled pod by its images:
//!
//! | an image contains | the pod |
//! |---|---|
//! | `missing` | stays Pending in `ImagePullBackOff` |
//! | `crash` | runs and never turns Ready |
//! | `endless` | runs and is Ready, in a Job too |
//! | anything else | runs and is Ready, or succeeds if a Job owns it |

use evenkeel_member::{
    client::{ApiClient, RequestError},
    metrics::Metrics,
    watcher::{Event, Sink, WatchTarget, list_and_watch},
};
use serde_json::{Value, json};

use crate::clock;

/// Reports pods until the task is aborted.
pub async fn run(client: kube::Client) {
    let target = WatchTarget {
        path: "/api/v1/pods".to_owned(),
        selector: "fieldSelector=spec.nodeName%21%3D".to_owned(),
    };
    let kubelet = Kubelet(ApiClient::new(
        client.clone(),
        std::time::Duration::from_secs(20),
    ));
    list_and_watch(client, target, Metrics::default(), kubelet).await;
}

struct Kubelet(ApiClient);

impl Sink<Value> for Kubelet {
    const RELISTS_AFTER_INTERRUPTION: bool = true;

    async fn take(&mut self, event: Event<Value>) {
        let (Event::Listed(pod) | Event::Changed(pod)) = event else {
            return;
        };
        let metadata = &pod["metadata"];
        let [namespace, name] =
            ["namespace", "name"].map(|field| metadata[field].as_str().unwrap_or_default());
        let path = format!("/api/v1/namespaces/{namespace}/pods/{name}");
        let written = if !metadata["deletionTimestamp"].is_null() {
            let options =
                json!({"gracePeriodSeconds": 0, "preconditions": {"uid": metadata["uid"]}});
            self.0.delete(&path, &options).await
        } else if pod["status"]["startTime"].is_null() {
            let patch = json!({"status": status(&pod)});
            self.0
                .merge::<_, Value>(&format!("{path}/status"), &patch)
                .await
                .map(drop)
        } else {
            Ok(())
        };
        if let Err(error) = written {
            tracing::debug!(pod = path, %error, "failed to report a pod");
        }
    }

    fn trouble(&mut self, failure: &RequestError) {
        tracing::debug!(error = %failure, "failed to watch pods");
    }
}

/// The address of every pod. [`super::pod_network`] leads it to loopback.
const POD_ADDRESS: &str = "192.0.2.1";

fn status(pod: &Value) -> Value {
    let containers = || pod["spec"]["containers"].as_array().into_iter().flatten();
    let has = |word: &str| {
        containers().any(|one| {
            one["image"]
                .as_str()
                .is_some_and(|image| image.contains(word))
        })
    };
    let now = clock::now().strftime("%Y-%m-%dT%H:%M:%SZ").to_string();
    let running = json!({"running": {"startedAt": now}});
    let (phase, state, ready) = if has("missing") {
        let waiting = json!({"reason": "ImagePullBackOff", "message": "Back-off pulling image"});
        ("Pending", json!({"waiting": waiting}), false)
    } else if has("crash") {
        ("Running", running, false)
    } else if pod["metadata"]["ownerReferences"][0]["kind"] == "Job" && !has("endless") {
        ("Succeeded", json!({"terminated": {"exitCode": 0}}), false)
    } else {
        ("Running", running, true)
    };
    let conditions = [("PodScheduled", true), ("ContainersReady", ready), ("Ready", ready)].map(|(type_, holds)| {
        json!({"type": type_, "status": if holds { "True" } else { "False" }, "lastTransitionTime": now})
    });
    let containers = containers().map(|one| {
        json!({"name": one["name"], "image": one["image"], "imageID": "", "containerID": "fake://0", "restartCount": 0, "ready": ready, "state": state})
    });
    json!({"phase": phase, "podIP": POD_ADDRESS, "startTime": now, "conditions": conditions, "containerStatuses": containers.collect::<Vec<_>>()})
}
