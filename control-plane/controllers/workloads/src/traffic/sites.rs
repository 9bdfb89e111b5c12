//! Follows a GlobalEndpoint's source to its addresses and its pods in each cluster. A cluster counts with the manifests that it has, so
//! overrides and rollouts apply, and an agent's reports concern its own cluster only.

use std::{
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
};

use evenkeel_control_plane_common::cache::readiness::Ready;
use evenkeel_planner::{
    memory::TrackedWork,
    observe::{copy::available_pods, reports::reported_status},
    revise::selectors::selects,
};
use evenkeel_render::work;
use evenkeel_shared::traffic::{GlobalEndpoint, SourceKind};
use evenkeel_store::{Key, Resource};
use evenkeel_traffic::{
    input::{Backend, Readiness, Site, Unaddressed},
    manifests::{self, GATEWAY_GROUP},
};
use serde_json::Value;

use super::watchlist::{Watchlist, pod_labels};
use crate::propagation::{Copies, Scheduler, template_entry};

pub(super) struct Observed {
    pub has_source: bool,
    pub sites: BTreeMap<String, Site>,
    /// All templates that were read.
    pub templates: BTreeSet<Key>,
}

fn manifest(work: &TrackedWork) -> &Value {
    work.spec.workload.manifests.first().unwrap_or(&Value::Null)
}

fn status(work: &TrackedWork) -> &Value {
    reported_status(work).unwrap_or(&Value::Null)
}

/// Returns whether the member has the object. One whose latest edit was refused still works, and goes on reporting its status.
fn is_present(work: &TrackedWork) -> bool {
    (work.status.iter()).any(|one| !one.manifest_statuses.is_empty())
}

struct Reader<'a> {
    scheduler: &'a Scheduler,
    endpoint: &'a GlobalEndpoint,
    read: BTreeMap<Key, Rc<Copies>>,
}

impl Reader<'_> {
    fn copies(&mut self, key: &Key) -> Rc<Copies> {
        let known = self.read.entry(key.clone());
        Rc::clone(known.or_insert_with(|| self.scheduler.copies(key).into()))
    }

    fn service(&self, name: &str) -> Key {
        Key::new(
            Resource::new("", "services"),
            Some(self.endpoint.namespace()),
            name,
        )
    }

    fn services<'w>(&self, source: &'w TrackedWork) -> BTreeSet<&'w str> {
        match manifest(source) {
            service if service["kind"] == "Service" => {
                service["metadata"]["name"].as_str().into_iter().collect()
            }
            route => manifests::backends(route, &self.endpoint.spec.hostname),
        }
    }

    /// Sets the addresses of a site that has the source.
    fn find_addresses(&mut self, site: &mut Site, cluster: &str, source: &TrackedWork) {
        if manifest(source)["kind"] != "HTTPRoute" {
            site.addresses =
                manifests::normalized(manifests::addresses(manifest(source), status(source)));
            let has_balancer = manifest(source)["kind"] != "Service"
                || manifest(source)["spec"]["type"] == "LoadBalancer";
            site.unaddressed = if has_balancer {
                Unaddressed::Pending
            } else {
                Unaddressed::NoLoadBalancer
            };
            return;
        }
        let mut found = Vec::new();
        site.unaddressed = Unaddressed::NotAccepted;
        for (namespace, name) in
            manifests::gateways(manifest(source), status(source), self.endpoint.namespace())
        {
            let gateway = self.copies(&Key::new(
                Resource::new(GATEWAY_GROUP, "gateways"),
                Some(namespace),
                name,
            ));
            let Some(work) = gateway.works.get(cluster) else {
                site.unaddressed = Unaddressed::UnknownGateway(format!("{namespace}/{name}"));
                continue;
            };
            site.unaddressed = Unaddressed::Pending;
            site.is_entry_leaving |= gateway.leaving.contains(cluster);
            found.extend(manifests::normalized(manifests::addresses(
                &Value::Null,
                status(work),
            )));
        }
        site.addresses = manifests::normalized(found.iter().map(String::as_str));
    }

    /// Returns the pods that a Service selects in a cluster. Where the source is missing, the Service may be too: the pods then count
    /// by the selector of another cluster, so that the planner knows what they lack.
    fn backend(
        &mut self,
        (name, cluster): (&str, &str),
        has_source: bool,
        workloads: &[Key],
    ) -> Backend {
        let service = self.copies(&self.service(name));
        let own = service.works.get(cluster).filter(|work| is_present(work));
        let mut backend = Backend {
            is_leaving: service.leaving.contains(cluster),
            ..Backend::default()
        };
        let Some(work) = own.or(service.works.values().next().filter(|_| !has_source)) else {
            return backend;
        };
        for key in workloads {
            let copies = self.copies(key);
            let is_selected = |own: &&TrackedWork| {
                pod_labels(key, own)
                    .any(|labels| selects(&manifest(work)["spec"]["selector"], labels))
            };
            let own = copies
                .works
                .get(cluster)
                .filter(|own| work::replicas(own) != Some(0));
            if let Some(own) = own.filter(is_selected) {
                backend.workloads.insert(
                    template_entry(key, self.endpoint.namespace()),
                    available_pods(own),
                );
            }
        }
        backend
    }
}

pub(super) fn observe(
    scheduler: &Scheduler,
    watchlist: &Watchlist,
    key: &Key,
    endpoint: &GlobalEndpoint,
) -> Observed {
    let resource = match endpoint.spec.source.kind {
        Some(SourceKind::Ingress) => Resource::new("networking.k8s.io", "ingresses"),
        Some(SourceKind::HttpRoute) => Resource::new(GATEWAY_GROUP, "httproutes"),
        _ => Resource::new("", "services"),
    };
    let mut reader = Reader {
        scheduler,
        endpoint,
        read: BTreeMap::new(),
    };
    let source = reader.copies(&Key::new(
        resource,
        key.namespace(),
        &endpoint.spec.source.name,
    ));
    let services: BTreeSet<_> = source
        .works
        .values()
        .flat_map(|work| reader.services(work))
        .collect();
    let mut selectors = Vec::new();
    for name in services {
        let service = reader.copies(&reader.service(name));
        selectors.extend(
            service
                .works
                .values()
                .map(|work| manifest(work)["spec"]["selector"].clone()),
        );
    }
    selectors.dedup();
    let workloads = watchlist.select(scheduler, key, selectors);
    for key in &workloads {
        reader.copies(key);
    }
    let clusters: BTreeSet<_> = reader
        .read
        .values()
        .flat_map(|one| one.works.keys().cloned())
        .collect();

    let mut sites = BTreeMap::new();
    for cluster in clusters {
        let summary = scheduler
            .fleet()
            .get(&cluster)
            .filter(|one| !one.terminating);
        let own = source.works.get(&cluster).filter(|work| is_present(work));
        let mut site = Site {
            readiness: match summary.map(|one| one.readiness()) {
                Some(Ready::True) => Readiness::Ready,
                Some(Ready::Unknown) => Readiness::Unknown,
                _ => Readiness::Down,
            },
            unaddressed: Unaddressed::Absent,
            is_entry_leaving: source.leaving.contains(&cluster),
            ..Site::default()
        };
        if let Some(own) = own {
            reader.find_addresses(&mut site, &cluster, own);
        }
        for name in
            (own.or(source.works.values().next())).map_or_default(|work| reader.services(work))
        {
            site.backends.insert(
                name.to_owned(),
                reader.backend((name, &cluster), own.is_some(), &workloads),
            );
        }
        sites.insert(cluster, site);
    }
    // A Gateway may also leave clusters that have nothing else of the GlobalEndpoint's.
    for (key, copies) in &reader.read {
        for cluster in &copies.leaving {
            let site = sites.entry(cluster.clone()).or_default();
            site.leaving
                .insert(template_entry(key, endpoint.namespace()));
        }
    }
    Observed {
        has_source: source.exists,
        sites,
        templates: reader.read.into_keys().collect(),
    }
}
