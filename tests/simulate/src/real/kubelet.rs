//! A fake kubelet for all nodes of a real control plane. [`super::streams`] serves its logs and exec. It runs nothing, and
//! reports each scheduled pod by its images:
//!
//! | an image contains | the pod |
//! |---|---|
//! | `missing` | stays Pending in `ImagePullBackOff` |
//! | `crash` | runs and never turns Ready |
//! | `endless` | runs and is Ready, in a Job too |
//! | anything else | runs and is Ready, or succeeds if a Job owns it |

use std::time::Duration;

use evenkeel_member::{
    client::{ApiClient, RequestError},
    metrics::Metrics,
    watcher::{Event, Sink, WatchTarget, list_and_watch},
};
use serde_json::{Value, json};
use tokio::{
    sync::mpsc,
    time::{Instant, sleep_until},
};

use crate::clock;

/// Reports pods until the task is aborted. A pod takes the `delay` to start, and to end.
pub async fn run(client: kube::Client, delay: Duration) {
    let target = WatchTarget {
        path: "/api/v1/pods".to_owned(),
        selector: "fieldSelector=spec.nodeName%21%3D".to_owned(),
    };
    let server = ApiClient::new(client.clone(), Duration::from_secs(20));
    let (sender, mut sightings) = mpsc::unbounded_channel();
    let watching = list_and_watch(client, target, Metrics::default(), Sightings(sender));
    let reporting = async {
        while let Some((seen_at, pod)) = sightings.recv().await {
            sleep_until(seen_at + delay).await;
            report(&server, &pod).await;
        }
    };
    tokio::join!(watching, reporting);
}

async fn report(server: &ApiClient, pod: &Value) {
    let metadata = &pod["metadata"];
    let [namespace, name] =
        ["namespace", "name"].map(|field| metadata[field].as_str().unwrap_or_default());
    let path = format!("/api/v1/namespaces/{namespace}/pods/{name}");
    let written = if !metadata["deletionTimestamp"].is_null() {
        let options = json!({"gracePeriodSeconds": 0, "preconditions": {"uid": metadata["uid"]}});
        server.delete(&path, &options).await
    } else if pod["status"]["startTime"].is_null() {
        let patch = json!({"status": status(pod)});
        server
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

/// Passes each pod on, with the time at which it was seen.
struct Sightings(mpsc::UnboundedSender<(Instant, Value)>);

impl Sink<Value> for Sightings {
    const RELISTS_AFTER_INTERRUPTION: bool = true;

    async fn take(&mut self, event: Event<Value>) {
        if let Event::Listed(pod) | Event::Changed(pod) = event {
            drop(self.0.send((Instant::now(), pod)));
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
