//! Reads what the agents have reported about a GlobalEndpoint's source, and finds the templates of the objects that they name.

use std::collections::{BTreeMap, BTreeSet};

use evenkeel_control_plane_common::{cache::readiness::Ready, clock};
use evenkeel_planner::{memory::TrackedWork, observe::copy::available_pods};
use evenkeel_render::work;
use evenkeel_shared::traffic::{
    DNSZone, GlobalEndpoint, SourceKind, TargetState,
    report::{EndpointReport, EndpointReportSpec},
};
use evenkeel_store::{Key, Resource};
use evenkeel_traffic::{
    evidence::Ttls,
    input::Inputs,
    site::{Origin, Readiness, Role, Site},
    zone::Refusal,
};

use super::{read, reports};
use crate::propagation::{Scheduler, Whereabouts, template_entry, templates_behind};

pub(crate) struct Observed {
    pub source: Key,
    pub sites: BTreeMap<String, Site>,
    /// All templates on the paths of the requests.
    pub templates: BTreeSet<Key>,
    /// Those whose Works were read for their status.
    pub followed: BTreeSet<Key>,
    /// Whether a report names a Work that the store lacks. No event says that it has come.
    pub has_unknown_work: bool,
    /// What the agent of each cluster with the source is to report on.
    pub specs: BTreeMap<String, EndpointReportSpec>,
}

impl Observed {
    /// Returns what the planner reads, as it is without a pause and before any name server has answered.
    pub(crate) fn inputs<'a>(
        &self,
        scheduler: &Scheduler,
        endpoint: &'a GlobalEndpoint,
        zone: Result<&'a DNSZone, Refusal>,
        former_zone: Option<&'a DNSZone>,
    ) -> Inputs<'a> {
        let entry = |template| template_entry(template, endpoint.namespace());
        Inputs {
            endpoint,
            source: entry(&self.source),
            has_source: scheduler.store().get(&self.source).is_some(),
            sites: self.sites.clone(),
            templates: self.templates.iter().map(entry).collect(),
            zone,
            former_zone,
            store_id: "",
            answer: None,
            ttls: Ttls::default(),
            is_cut_off: scheduler.is_cut_off(),
            is_paused: false,
            now: clock::now(),
        }
    }
}

fn source_of(endpoint: &GlobalEndpoint) -> Key {
    let source = &endpoint.spec.source;
    let resource = match source.kind {
        Some(SourceKind::Ingress) => Resource::new("networking.k8s.io", "ingresses"),
        Some(SourceKind::HttpRoute) => Resource::new("gateway.networking.k8s.io", "httproutes"),
        _ => Resource::new("", "services"),
    };
    Key::new(resource, Some(endpoint.namespace()), &source.name)
}

/// An override may have renamed the source.
fn report_spec(endpoint: &GlobalEndpoint, source: &TrackedWork) -> Option<EndpointReportSpec> {
    let metadata = &source.spec.workload.manifests.first()?["metadata"];
    Some(EndpointReportSpec {
        global_endpoint: format!("{}/{}", endpoint.namespace(), endpoint.name()),
        hostname: endpoint.spec.hostname.clone(),
        kind: endpoint.spec.source.kind.clone(),
        namespace: metadata["namespace"].as_str()?.to_owned(),
        name: metadata["name"].as_str()?.to_owned(),
    })
}

/// Returns whether the member has a Work's object, and not another one of that name. One whose latest edit was refused still works.
fn is_present(work: &TrackedWork) -> bool {
    work.status
        .as_ref()
        .is_some_and(|status| !status.manifest_statuses.is_empty())
}

struct Reader<'a> {
    scheduler: &'a Scheduler,
    endpoint: &'a GlobalEndpoint,
    templates: BTreeMap<Key, Whereabouts>,
    /// The templates whose pods answer the requests.
    workloads: BTreeSet<Key>,
    has_unknown_work: bool,
    /// The clusters whose reports are about an earlier source or name.
    outdated: Vec<String>,
    sites: BTreeMap<String, Site>,
}

impl Reader<'_> {
    fn add_template(&mut self, template: &Key) -> &Whereabouts {
        let entry = self.templates.entry(template.clone());
        entry.or_insert_with(|| self.scheduler.whereabouts(template))
    }

    fn origin(&mut self, cluster: &str, work_name: &str, role: Role) -> Origin {
        if work_name.is_empty() {
            return Origin::Member;
        }
        let Some(template) = self.scheduler.template_of_work(work_name, cluster) else {
            self.has_unknown_work = true;
            return Origin::Ending;
        };
        // The status has no form for a cluster-scoped template, such as the GatewayClass that owns some proxies.
        if template.namespace().is_none() {
            return Origin::Member;
        }
        let runs_pods = self.add_template(&template).runs_pods;
        if role == Role::Workload {
            self.workloads.insert(template.clone());
        }
        let is_live = |work: TrackedWork| {
            work.metadata.deletion_timestamp.is_none()
                && !(runs_pods && work::replicas(&work) == Some(0))
        };
        if !self.scheduler.work(&template, cluster).is_some_and(is_live) {
            return Origin::Ending;
        }
        Origin::Template(template_entry(&template, self.endpoint.namespace()))
    }

    fn read_report(&mut self, cluster: &str, spec: Option<&EndpointReportSpec>, has_source: bool) {
        let key = reports::key(self.endpoint.namespace(), self.endpoint.name(), cluster);
        let mut current = None;
        if let Some(report) = read::<EndpointReport>(self.scheduler.store(), &key)
            && let Some(status) = report.status
        {
            if spec.is_none_or(|spec| *spec == report.spec)
                && Some(status.observed_generation) == report.metadata.generation
            {
                current = Some(status);
            } else {
                self.outdated.push(cluster.to_owned());
            }
        }
        let mut site = Site {
            has_source,
            ..Site::default()
        };
        match current {
            Some(status) if status.error.is_empty() => {
                site.read(&status, &mut |work, role| self.origin(cluster, work, role));
            }
            Some(status) => site.unreported = Some(status.error),
            None => site.unreported = Some(String::new()),
        }
        self.sites.insert(cluster.to_owned(), site);
    }

    /// After an edit, all clusters are judged together. Otherwise the first to report would be withdrawn in favour of one that is about
    /// to report the same.
    fn await_outdated_reports(&mut self) {
        let is_ready = |cluster: &String| {
            self.scheduler
                .fleet()
                .get(cluster)
                .is_some_and(|cluster| cluster.view.ready)
        };
        if !self.outdated.iter().any(is_ready) {
            return;
        }
        for site in self.sites.values_mut().filter(|site| site.has_source) {
            site.unreported.get_or_insert_default();
        }
    }

    /// Keeps the templates of the last status, which a missing report may be the only one to name.
    fn keep_templates(&mut self) {
        for template in templates_behind(self.endpoint) {
            if !self.templates.contains_key(&template)
                && self.scheduler.store().get(&template).is_some()
                && self.add_template(&template).runs_pods
            {
                self.workloads.insert(template);
            }
        }
    }

    /// Adds where the templates go, and where their pods arrive. Those clusters may have nothing else of the GlobalEndpoint's.
    fn add_moves(&mut self) {
        for (template, whereabouts) in &self.templates {
            let entry = template_entry(template, self.endpoint.namespace());
            for cluster in &whereabouts.leaving {
                let site = self.sites.entry(cluster.clone()).or_default();
                site.leaving.insert(entry.clone());
                site.is_moving = true;
            }
            if !self.workloads.contains(template) {
                continue;
            }
            for (cluster, work) in self.scheduler.live_works(template) {
                if work::replicas(&work) != Some(0) && available_pods(&work) > 0 {
                    let site = self.sites.entry(cluster.clone()).or_default();
                    site.arrivals.insert(entry.clone());
                    site.is_moving |= !whereabouts.placed.contains(&cluster);
                }
            }
        }
    }

    fn add_readiness(&mut self) {
        for (cluster, site) in &mut self.sites {
            let Some(summary) = self.scheduler.fleet().get(cluster) else {
                // No agent would ever say that the address is gone.
                site.readiness = Readiness::Down;
                site.unreported = None;
                site.held.clear();
                continue;
            };
            site.readiness = match summary.readiness() {
                _ if summary.terminating => Readiness::Down,
                Ready::True => Readiness::Ready,
                Ready::Unknown => Readiness::Unknown,
                _ => Readiness::Down,
            };
            // A cluster that answers has deleted its source, whether or not its agent makes reports.
            if site.readiness == Readiness::Ready && !site.has_source {
                site.unreported = None;
            }
        }
    }
}

pub(crate) fn observe(scheduler: &Scheduler, endpoint: &GlobalEndpoint) -> Observed {
    let source = source_of(endpoint);
    let mut reader = Reader {
        scheduler,
        endpoint,
        templates: BTreeMap::new(),
        workloads: BTreeSet::new(),
        has_unknown_work: false,
        outdated: Vec::new(),
        sites: BTreeMap::new(),
    };
    reader.add_template(&source);
    let mut specs = BTreeMap::new();
    for (cluster, work) in scheduler.live_works(&source) {
        if let Some(spec) = report_spec(endpoint, &work) {
            reader.read_report(&cluster, Some(&spec), is_present(&work));
            specs.insert(cluster, spec);
        }
    }
    for target in endpoint.status.iter().flat_map(|status| &status.targets) {
        if target.state != Some(TargetState::Unpublished) && !specs.contains_key(&target.cluster) {
            reader.read_report(&target.cluster, None, false);
        }
    }
    reader.await_outdated_reports();
    if reader
        .sites
        .values()
        .any(|site| site.has_source && site.unreported.is_some())
    {
        reader.keep_templates();
    }
    reader.add_moves();
    reader.add_readiness();
    let mut followed = reader.workloads;
    followed.insert(source.clone());
    Observed {
        source,
        sites: reader.sites,
        templates: reader.templates.into_keys().collect(),
        followed,
        has_unknown_work: reader.has_unknown_work,
        specs,
    }
}
