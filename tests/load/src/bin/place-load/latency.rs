//! The time that one small change takes, from creating a Deployment until its cluster's watch shows the Work, or until members
//! have the Deployment.

use std::time::Duration;

use evenkeel_tests::{
    harness::{ControlPlane, Target},
    watch::Watch,
    wire::Connection,
};
use futures::TryStreamExt as _;
use k8s_openapi::api::apps::v1::Deployment;
use kube::{
    Api,
    api::{ListParams, WatchEvent, WatchParams},
};
use serde_json::json;
use tokio::time::Instant;

use crate::{LoadError, objects};

const CLUSTER: &str = "load-0001";
const PAUSE: Duration = Duration::from_millis(200);

const MEMBER_PROBES: usize = 21;

pub struct Probe {
    connection: Connection,
    works: Watch,
    _watching: Connection,
    count: usize,
}

impl Probe {
    pub async fn start(control_plane: &ControlPlane) -> Result<Self, LoadError> {
        let endpoint = control_plane.admin_endpoint();
        let (mut connection, mut watching) = (endpoint.connect().await?, endpoint.connect().await?);
        let policy = objects::policy(
            "probe",
            &json!({"labelSelector": {"matchLabels": {"kind": "probe"}}}),
            &json!({"clusterAffinity": {"clusterNames": [CLUSTER]}}),
        );
        objects::create(&mut connection, &objects::policies(), &policy).await?;
        let path = format!("/apis/work.karmada.io/v1alpha1/namespaces/karmada-es-{CLUSTER}/works");
        Ok(Self {
            connection,
            works: Watch::open(&mut watching, &path).await?,
            _watching: watching,
            count: 0,
        })
    }

    /// Makes one change after a pause, and returns when it began and how long it took.
    pub async fn measure(&mut self) -> Result<(Instant, Duration), LoadError> {
        tokio::time::sleep(PAUSE).await;
        self.count += 1;
        let (name, started) = (format!("probe-{}", self.count), Instant::now());
        let body = objects::deployment(&name, "probe", 1);
        objects::create(&mut self.connection, &objects::deployments(), &body).await?;
        loop {
            let event = self.works.next().await?.ok_or("the watch has ended")?;
            if event["object"]["spec"]["workload"]["manifests"][0]["metadata"]["name"] == *name {
                return Ok((started, started.elapsed()));
            }
        }
    }
}

/// Returns the median time in milliseconds until one Deployment is in all members. A policy has to select it.
pub async fn until_in_members(
    control_plane: &ControlPlane,
    members: &[Target],
) -> Result<f64, LoadError> {
    let (mut connection, mut times) = (control_plane.admin_endpoint().connect().await?, Vec::new());
    for number in 0..MEMBER_PROBES {
        let name = format!("probe-{number}");
        let (only, mut watches) = (
            WatchParams::default().fields(&format!("metadata.name={name}")),
            Vec::new(),
        );
        for member in members {
            let api = Api::<Deployment>::namespaced(member.client.clone(), objects::NAMESPACE);
            let listed = api.list_metadata(&ListParams::default().limit(1)).await?;
            let revision = listed.metadata.resource_version.unwrap_or_default();
            watches.push(Box::pin(api.watch(&only, &revision).await?));
        }
        tokio::time::sleep(PAUSE).await;
        let (body, started) = (objects::deployment(&name, "probe", 0), Instant::now());
        objects::create(&mut connection, &objects::deployments(), &body).await?;
        for watch in &mut watches {
            let event = watch.try_next().await?;
            if !matches!(event, Some(WatchEvent::Added(_))) {
                return Err(format!("a member's watch has sent {event:?}").into());
            }
        }
        times.push(started.elapsed());
    }
    Ok(median(times))
}

/// Returns the median in milliseconds.
pub fn median(mut times: Vec<Duration>) -> f64 {
    times.sort_unstable();
    times
        .get(times.len() / 2)
        .map_or(f64::NAN, |time| time.as_secs_f64() * 1e3)
}
