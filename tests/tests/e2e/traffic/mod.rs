//! GlobalEndpoints, with a real BIND and real members.

mod cost;
mod external_dns;
mod input;
mod moves;
mod paths;
mod records;

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use evenkeel_tests::{
    harness::bind::{Bind, resolve},
    real::load_balancer,
};
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::{task::JoinSet, time::Instant};

use super::delivery::fixture::{ApiServer, Fleet};

pub const NAME: &str = "shop.example.com";
pub const ADDRESSES: [&str; 2] = ["192.0.2.1", "192.0.2.2"];
pub const KINDS: &str = "apps/v1/Deployment v1/Service";
const SERVICE: &str = "{apiVersion: v1, kind: Service, metadata: {name: web}, spec: {type: LoadBalancer, allocateLoadBalancerNodePorts: false,
    selector: {app: web}, ports: [{port: 80}]}}";

fn address(name: &str) -> String {
    format!("traffic.evenkeel.io/v1alpha1/globalendpoints/{name}")
}

/// Returns a GlobalEndpoint for the source `web` of some kind. `spec` has further fields.
fn endpoint(name: &str, hostname: &str, kind: &str, spec: &str) -> String {
    format!(
        "{{apiVersion: traffic.evenkeel.io/v1alpha1, kind: GlobalEndpoint, metadata: {{name: {name}}},
          spec: {{hostname: '{hostname}', ttl: 2s, source: {{kind: {kind}, name: web}}, {spec}}}}}"
    )
}

/// Gives a Service or an Ingress in a member the entries of a load balancer, as its cloud would.
async fn assign(member: &ApiServer, object: &str, ingress: Value) {
    member.wait_for_object(object).await;
    member
        .patch(
            &format!("{object}/status"),
            json!({"status": {"loadBalancer": {"ingress": ingress}}}),
        )
        .await;
}

/// Gives the control plane and the members CRDs without a schema, each by its group, its version and its kind.
async fn install_kinds(fleet: &mut Fleet, kinds: &[[&str; 3]]) {
    for [group, version, kind] in kinds {
        let plural = format!("{}s", kind.to_lowercase());
        let crd = format!("/apiextensions.k8s.io/v1/customresourcedefinitions/{plural}.{group}");
        for member in &fleet.members {
            member.delete_on_drop(&fleet.hub.path(&crd));
        }
        for api in fleet.m.iter().chain([&fleet.hub]) {
            api.put(&crd, &format!(
                "{{apiVersion: apiextensions.k8s.io/v1, kind: CustomResourceDefinition,
                  metadata: {{name: {plural}.{group}, annotations: {{api-approved.kubernetes.io: unapproved}}}},
                  spec: {{group: {group}, scope: Namespaced, names: {{kind: {kind}, plural: {plural}}}, versions: [{{name: {version}, served: true,
                    storage: true, subresources: {{status: {{}}}}, schema: {{openAPIV3Schema: {{type: object, x-kubernetes-preserve-unknown-fields: true}}}}}}]}}}}"
            )).await;
            api.wait_for_condition(&crd, "Established", "True").await;
        }
    }
    for agent in &mut fleet.agents {
        agent.restart();
    }
}

/// Waits until the targets of a GlobalEndpoint have these reasons.
async fn wait_for_reasons(hub: &ApiServer, name: &str, expected: &[&str]) {
    hub.wait_until(
        &address(name),
        &format!("its reasons are {expected:?}"),
        |endpoint| {
            let targets = endpoint["status"]["targets"]
                .as_array()
                .into_iter()
                .flatten();
            targets.map(|target| &target["reason"]).eq(expected)
        },
    )
    .await;
}

/// The name [`NAME`] for the Service `web` in two members, and a client of it.
pub struct Site {
    pub bind: Bind,
    /// For each request, why it has failed.
    requests: Arc<Mutex<Vec<Option<String>>>>,
    tasks: JoinSet<()>,
}

impl Site {
    pub async fn start(fleet: &Fleet) -> Self {
        let (bind, mut tasks) = (Bind::start("").await, JoinSet::new());
        for (member, ip) in fleet.m.iter().zip(ADDRESSES) {
            // The pods start sooner.
            tasks.spawn(load_balancer::run(
                member.objects.clone(),
                member.path("v1/services"),
                ip.parse().unwrap(),
                Duration::from_secs(2),
            ));
        }
        fleet
            .hub
            .apply(
                &[
                    &bind.zone("$NS", ""),
                    SERVICE,
                    &endpoint("web", NAME, "Service", ""),
                ]
                .join("\n---\n"),
            )
            .await;
        Self {
            bind,
            requests: Arc::default(),
            tasks,
        }
    }

    /// Resolves the name ten times a second, with a cache that keeps an answer for its whole TTL, and tries every address in it.
    pub fn start_client(&mut self, fleet: &Fleet) {
        let (port, requests) = (self.bind.port, Arc::clone(&self.requests));
        let slices = fleet.hub.path("discovery.k8s.io/v1/endpointslices");
        let members: Vec<_> = fleet.m.iter().map(|one| one.objects.clone()).collect();
        self.tasks.spawn(async move {
            let (mut answer, mut expiry) = (BTreeSet::new(), Instant::now());
            let mut ticks = tokio::time::interval(Duration::from_millis(100));
            ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Skip);
            loop {
                let now = ticks.tick().await.max(Instant::now());
                if now >= expiry
                    && let Ok((addresses, ttl)) = resolve(port, NAME, "A").await
                {
                    (answer, expiry) = (addresses, now + Duration::from_secs(ttl.into()));
                }
                let mut failure = answer
                    .is_empty()
                    .then(|| "the name has no address".to_owned());
                for (member, ip) in members
                    .iter()
                    .zip(ADDRESSES)
                    .filter(|(_, ip)| answer.contains(*ip))
                {
                    let found = member.list(&slices).await.unwrap_or_default();
                    let mut endpoints = found
                        .iter()
                        .flat_map(|one| one["endpoints"].as_array().into_iter().flatten());
                    // An answer that has expired during a slow request was valid when that began, but its result is not.
                    if !endpoints.any(|one| one["conditions"]["ready"] == true)
                        && Instant::now() < expiry
                    {
                        failure = Some(format!("{ip} has no ready endpoint"));
                    }
                }
                requests.lock().push(failure);
            }
        });
    }

    /// Waits until only some members have the Service, and the name leads to those.
    pub async fn wait_for(&self, fleet: &Fleet, members: &[usize]) {
        self.bind
            .wait_for(
                NAME,
                "A",
                &members
                    .iter()
                    .map(|one| ADDRESSES[*one])
                    .collect::<Vec<_>>(),
            )
            .await;
        for (_, member) in fleet
            .m
            .iter()
            .enumerate()
            .filter(|(index, _)| !members.contains(index))
        {
            member.wait_for_deletion("v1/services/web").await;
        }
    }

    #[track_caller]
    pub fn assert_no_request_is_lost(&self) {
        let requests = self.requests.lock();
        let failures: Vec<_> = requests
            .iter()
            .enumerate()
            .filter_map(|(index, one)| Some((index, one.as_ref()?)))
            .collect();
        assert!(
            requests.len() > 20 && failures.is_empty(),
            "of {} requests: {failures:?}",
            requests.len()
        );
    }
}
