//! The model of a member. Its API server and garbage collector are Evenkeel's generic ones, with server-side apply, finalizers and
//! CRDs. Kubernetes' controllers are modelled: they plan over a [`view`] of the store, and write to it directly.
//!
//! - [`deployment`], [`stateful_set`], [`daemon_set`], [`job`]: the workload controllers. A Deployment owns its pods without a ReplicaSet.
//! - [`training`]: the operator of a custom kind that ends
//! - [`budget`]: the status of disruption budgets
//! - [`network`]: addresses and EndpointSlices
//! - [`pods`]: the creation of pods within a quota, the scheduler and the kubelet

mod budget;
mod daemon_set;
mod deployment;
pub mod inquiries;
mod job;
mod network;
mod pods;
mod stateful_set;
mod training;
mod view;

use std::{sync::Arc, time::Duration};

use evenkeel_api::{
    Server,
    auth::{Admission, Attributes, MASTERS, UserInfo, masters::Masters},
    crd::CrdRegistrar,
    kind::Registry,
    status::StatusError,
};
use evenkeel_simulate::real::objects::Objects;
use evenkeel_store::Resource;
use serde_json::{Value, json};
use tokio::{
    sync::watch,
    time::{Instant, sleep, sleep_until},
};
use tokio_util::sync::CancellationToken;

use self::view::{Cache, View};
use super::{
    disk::Disk,
    fuse::Fuse,
    link::{Endpoint, Link},
};
use crate::{
    admission::{self, Verdict},
    cloud::Version,
    fleet::Behaviours,
    history::{Behaviour, manifests},
};

/// The user name of the agent in a member.
pub const AGENT: &str = "evenkeel-agent";

struct Webhook(Behaviours);

impl Admission for Webhook {
    fn admit(
        &self,
        user: &UserInfo,
        attributes: &Attributes,
        old: Option<&Value>,
        new: Option<&mut Value>,
    ) -> Result<(), StatusError> {
        if user.name != AGENT {
            return Ok(());
        }
        match admission::admit(&self.0.borrow(), &attributes.resource, old, new.as_deref()) {
            Verdict::Allow => {}
            Verdict::Reject(why) => {
                return Err(StatusError::bad_request(format!(
                    "admission webhook denied the request: {why}"
                )));
            }
            Verdict::Rewrite(image) => {
                if let Some(field) = new.and_then(|new| new.pointer_mut(admission::IMAGE)) {
                    *field = image.into();
                }
            }
        }
        Ok(())
    }
}

/// Starts a member, which runs until the process ends.
pub async fn start(
    disk: Disk,
    behaviours: Behaviours,
    version: Version,
) -> Result<Endpoint, String> {
    let network = network::Network::new(version.1);
    let registry = Arc::new(Registry::new(evenkeel_kinds::kubernetes()));
    let server = Server::builder(disk.open(Fuse::default()).await, registry)
        .authorizer(Arc::new(Masters))
        .admission(Arc::new(Webhook(behaviours.clone())))
        .namespaces(Resource::new("", "namespaces"))
        .openapi(evenkeel_kinds::definitions())
        .route("/version", Arc::new(version))
        .build();
    let crds = CrdRegistrar::load(&server).ok_or("the member does not serve CRDs")?;
    tokio::spawn(crds.run(CancellationToken::new()));
    tokio::spawn(evenkeel_api::lifecycle::run(
        Arc::clone(&server),
        None,
        CancellationToken::new(),
    ));
    let (serving, endpoint) = watch::channel(Some(Arc::clone(&server)));
    let objects =
        Objects(Link::new(endpoint.clone(), "kube-controller-manager", &[MASTERS]).client());
    let system = json!({"metadata": {"name": "kube-system"}});
    objects
        .create("/api/v1/namespaces", &system)
        .await
        .map_err(|error| error.to_string())?;
    tokio::spawn(async move {
        let _serving = serving;
        run_controllers(&server, &objects, &disk, behaviours, network).await;
    });
    Ok(endpoint)
}

async fn run_controllers(
    server: &Server,
    objects: &Objects,
    disk: &Disk,
    mut behaviours: Behaviours,
    mut network: network::Network,
) {
    let (mut cache, mut kubelet, start) =
        (Cache::default(), pods::Kubelet::default(), Instant::now());
    let mut revisions = stateful_set::Revisions::new();
    loop {
        let mut view = View::read(server, &mut cache, start.elapsed().as_secs().cast_signed());
        for (path, replicas) in rescaled(&view) {
            drop(
                objects
                    .merge(&path, &json!({"spec": {"replicas": replicas}}))
                    .await,
            );
        }
        kubelet.reconcile(&mut view, &behaviours.borrow_and_update());
        deployment::reconcile_all(&mut view);
        stateful_set::reconcile_all(&mut view, &mut revisions);
        daemon_set::reconcile_all(&mut view);
        budget::reconcile_all(&mut view);
        job::reconcile_all(&mut view);
        training::reconcile_all(&mut view);
        pods::report_quotas(&mut view);
        pods::bind_claims(&mut view);
        let has_proxies = !behaviours.borrow().contains(&Behaviour::LosesIngress);
        network.reconcile(&mut view, has_proxies);
        let wake_at = start + Duration::from_secs(view.wake_at.unsigned_abs());
        if server.store().commit(view.into_writes()).await.is_ok() {
            tokio::select! {
                () = disk.written.notified() => {}
                Ok(()) = behaviours.changed() => {}
                () = sleep_until(wake_at) => {}
            }
        }
        // Real controllers lag too.
        sleep(Duration::from_millis(rand::random_range(100..600))).await;
    }
}

/// Returns the `scale` subresources that autoscalers want to change, with the replicas. A workload at zero is not scaled.
fn rescaled(view: &View<'_>) -> Vec<(String, Value)> {
    let workloads = || {
        view.all("deployments")
            .iter()
            .chain(view.all("statefulsets"))
    };
    let rescale = |autoscaler: &Arc<view::Stored>| {
        let (name, wanted) = (
            &autoscaler.object["spec"]["scaleTargetRef"]["name"],
            &autoscaler.object["spec"]["maxReplicas"],
        );
        let target = &workloads()
            .find(|workload| workload.object["metadata"]["name"] == *name)?
            .object;
        let replicas = &target["spec"]["replicas"];
        (replicas != 0 && replicas != wanted).then(|| {
            (
                format!(
                    "{}/scale?fieldManager=kube-controller-manager",
                    manifests::path(target)
                ),
                wanted.clone(),
            )
        })
    };
    view.all("horizontalpodautoscalers")
        .iter()
        .filter_map(rescale)
        .collect()
}
