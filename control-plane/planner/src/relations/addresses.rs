//! Finds the load balancers that lead to a workload in a cluster that it leaves, and that its replacements do not have yet.

use evenkeel_shared::key::Key;
use serde_json::Value;

use super::{Subject, Watched};
use crate::{
    input::Snapshot,
    memory::ByCluster,
    objects::binding,
    observe::{
        reports::reported_status,
        tasks::{self, has_joined},
    },
};

/// Returns, for each cluster that the workload leaves, the first Service or Ingress whose address it waits for.
pub(super) fn awaited(
    subject: Subject<'_>,
    snapshot: &Snapshot<'_>,
    watched: &mut Watched,
) -> ByCluster<String> {
    let mut awaited = ByCluster::new();
    let Some((template, own)) = snapshot.template.zip(snapshot.binding.as_ref()) else {
        return awaited;
    };
    let desired = binding::desired_clusters(&own.spec);
    let leaving: Vec<_> = snapshot
        .works
        .keys()
        .filter(|name| !desired.contains(name.as_str()))
        .collect();
    if leaving.is_empty() || !binding::runs_pods(&own.spec) {
        return awaited;
    }
    let entrances = entrances(subject, template);
    for cluster in leaving {
        let task = tasks::of(&own.spec, cluster);
        let mut replacements = desired.clone();
        replacements.retain(|name| task.is_some_and(|task| has_joined(task, name)));
        if replacements.is_empty() {
            replacements.clone_from(&desired);
        }
        for key in entrances
            .iter()
            .filter(|key| has_address(subject, key, cluster))
        {
            let is_replaced = replacements.iter().any(|name| {
                subject.source.cluster(name).is_some_and(|view| view.ready)
                    && has_address(subject, key, name)
            });
            if !is_replaced {
                awaited.insert(cluster.clone(), subject.title(key));
                watched.awaited.insert(key.clone());
                break;
            }
        }
    }
    awaited
}

/// Returns the Services that select a workload's pods, and the Ingresses that lead to those.
fn entrances(subject: Subject<'_>, workload: &Value) -> Vec<Key> {
    let source = subject.source;
    let mut services = source
        .index()
        .selectors
        .selecting(subject.namespace(), workload);
    services.retain(|key| key.resource.plural() == "services");
    let Some(kind) = source.served_kind("networking.k8s.io", "Ingress") else {
        return services;
    };
    let mut ingresses = source.bound_templates(&kind, subject.namespace());
    ingresses.retain(|key| {
        let ingress = subject.template(key).unwrap_or_default();
        services
            .iter()
            .any(|service| has_backend(&ingress["spec"], service.name()))
    });
    [services, ingresses].concat()
}

fn has_backend(ingress: &Value, service: &str) -> bool {
    let rules = ingress["rules"].as_array().into_iter().flatten();
    let paths = rules
        .filter_map(|rule| rule["http"]["paths"].as_array())
        .flatten();
    let mut backends = paths
        .map(|path| &path["backend"])
        .chain([&ingress["defaultBackend"]]);
    backends.any(|backend| backend["service"]["name"] == service)
}

fn has_address(subject: Subject<'_>, key: &Key, cluster: &str) -> bool {
    let Some(work) = subject.source.work(key, cluster) else {
        return false;
    };
    reported_status(&work).is_some_and(|status| status["loadBalancer"]["ingress"][0].is_object())
}
