//! Reports the pods of a real member by the rules of [`crate::kubelet`].

use std::{collections::BTreeMap, time::Duration};

use evenkeel_simulate::{clock, real::objects::Objects};
use serde_json::{Value, json};
use tokio::{
    sync::mpsc,
    time::{Instant, sleep},
};
use tokio_util::task::AbortOnDropHandle;

use super::watch;
use crate::{
    fleet::Behaviours,
    kubelet::{self, Phase, Pod, Timers},
};

/// Runs until the task is aborted. The next round repeats a write that fails.
pub async fn run(objects: Objects, behaviours: Behaviours) {
    let (observer, mut observations) = mpsc::unbounded_channel();
    let _watch = AbortOnDropHandle::new(tokio::spawn(watch::observe(
        objects.0.clone(),
        None,
        "/api/v1/pods",
        observer,
    )));
    let (mut pods, start) = (BTreeMap::<String, (Value, Timers)>::new(), Instant::now());
    loop {
        sleep(Duration::from_millis(500)).await;
        while let Ok(observation) = observations.try_recv() {
            let uid = observation.object["metadata"]["uid"].to_string();
            if observation.is_deleted {
                pods.remove(&uid);
            } else {
                pods.entry(uid).or_default().0 = observation.object;
            }
        }
        for (object, timers) in pods.values_mut() {
            let Some(pod) = Pod::of(object) else { continue };
            let (phase, _) = timers.advance(
                &pod,
                &behaviours.borrow(),
                start.elapsed().as_secs().cast_signed(),
            );
            let [namespace, name] = ["namespace", "name"]
                .map(|field| object["metadata"][field].as_str().unwrap_or_default());
            let path = format!("/api/v1/namespaces/{namespace}/pods/{name}");
            match phase.filter(|phase| Some(*phase) != pod.phase) {
                Some(Phase::Gone) => drop(objects.delete(&path, "Background").await),
                Some(phase) => {
                    let patch = json!({"metadata": {"uid": object["metadata"]["uid"]}, "status": kubelet::status(phase, clock::now())});
                    drop(objects.merge(&format!("{path}/status"), &patch).await);
                }
                None => {}
            }
        }
    }
}
