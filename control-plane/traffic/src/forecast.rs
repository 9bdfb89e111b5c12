//! Predicts the shares of a GlobalEndpoint after a simulated change, with the planner itself.

use std::collections::{BTreeMap, BTreeSet};

use evenkeel_shared::{
    condition,
    traffic::{AVAILABLE, Share, Target, report::ObstacleReason},
};

use crate::{
    input::Inputs,
    plan::plan,
    site::{Readiness, Service, Site},
    zone::is_ip,
};

/// A cluster after the change.
#[derive(Clone, Debug, Default)]
pub struct Prospect {
    pub readiness: Readiness,
    /// The templates that would be there, with their available pods.
    pub templates: BTreeMap<String, i64>,
    /// Those whose replicas would change.
    pub changed: BTreeSet<String>,
}

pub struct Forecast {
    pub shares: Vec<Share>,
    /// Why no cluster would be available.
    pub outage: Option<String>,
}

/// Returns the clusters that get requests.
pub fn shares(targets: &[Target]) -> Vec<Share> {
    let wanted = targets.iter().filter(|target| target.is_wanted());
    wanted
        .map(|target| Share {
            cluster: target.cluster.clone(),
            share: target.share,
        })
        .collect()
}

/// Returns the state once the change has settled. `inputs` has the present sites.
pub fn forecast(inputs: &Inputs<'_>, prospects: &BTreeMap<String, Prospect>) -> Forecast {
    let mut endpoint = inputs.endpoint.clone();
    for target in &mut endpoint.status.get_or_insert_default().targets {
        target.failures = None;
        target.may_leave.clear();
    }
    let mut sites = BTreeMap::new();
    for (index, (cluster, prospect)) in prospects.iter().enumerate() {
        let present = inputs.sites.get(cluster);
        sites.insert(
            cluster.clone(),
            future_site(inputs, present, prospect, index),
        );
    }
    let status = plan(&Inputs {
        endpoint: &endpoint,
        sites,
        ..inputs.clone()
    })
    .status;
    let unavailable = condition::find(&status.conditions, AVAILABLE)
        .filter(|condition| condition.status != "True");
    Forecast {
        shares: shares(&status.targets),
        outage: unavailable.map(|condition| condition.message.clone()),
    }
}

fn future_site(
    inputs: &Inputs<'_>,
    present: Option<&Site>,
    prospect: &Prospect,
    index: usize,
) -> Site {
    let gone: BTreeSet<_> = inputs
        .templates
        .iter()
        .filter(|template| !prospect.templates.contains_key(*template))
        .cloned()
        .collect();
    let has_source = !gone.contains(&inputs.source);
    let gets_gateway = inputs
        .sites
        .values()
        .any(|other| !other.gateways.is_disjoint(&prospect.changed));
    let is_new = has_source
        && present.is_none_or(|site| !site.has_source || (site.held.is_empty() && gets_gateway));
    let mut site = if is_new {
        new_site(inputs, &gone, index)
    } else {
        present.cloned().unwrap_or_default()
    };
    site.readiness = prospect.readiness;
    site.has_source = has_source;
    site.is_warming_up = false;
    site.leaving.clear();
    if !has_source {
        site.held.clear();
    } else if !site.addresses.is_empty() && !site.has_proxies_without(&gone) {
        site.close(ObstacleReason::NotFound, "ingress controller or Gateway");
    }
    for (name, backend) in &mut site.backends {
        // A Service is the same template in every cluster, and selects the same workloads. A cluster that lacks it reports neither.
        let elsewhere = inputs
            .sites
            .values()
            .filter_map(|other| other.backends.get(name));
        if backend.template.is_none() && backend.workloads.is_empty() {
            backend.template = elsewhere.clone().find_map(|other| other.template.clone());
        }
        let is_service_new = is_new
            || backend
                .template
                .as_ref()
                .is_some_and(|service| prospect.changed.contains(service));
        for workload in elsewhere.flat_map(|other| other.workloads.keys()) {
            if let Some(pods) = prospect.templates.get(workload)
                && (is_service_new || prospect.changed.contains(workload))
            {
                backend.workloads.insert(workload.clone(), *pods);
            }
        }
        let ready = backend.ready_without(&gone).into_iter();
        backend.workloads = ready
            .map(|(workload, pods)| (workload.to_owned(), pods))
            .collect();
    }
    site
}

/// Returns a site like that of another cluster, without its pods. A new load balancer is assumed to get an address.
fn new_site(inputs: &Inputs<'_>, gone: &BTreeSet<String>, index: usize) -> Site {
    let examples = inputs.sites.values().filter(|site| !site.held.is_empty());
    let Some(example) = examples.max_by_key(|site| site.has_proxies_without(gone)) else {
        return Site::default();
    };
    let mut site = example.clone();
    site.addresses.clone_from(&example.held);
    for address in site.addresses.iter_mut().filter(|address| !is_ip(address)) {
        *address = format!("new-{index}.{address}");
    }
    for backend in site.backends.values_mut() {
        *backend = Service {
            template: backend.template.take(),
            workloads: BTreeMap::new(),
        };
    }
    site
}
