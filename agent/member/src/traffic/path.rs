//! Follows a source to the addresses at which its requests enter the member, and to the Services that answer them.

use std::{collections::BTreeMap, sync::Arc};

use evenkeel_shared::traffic::{
    SourceKind,
    report::{EndpointReportSpec, EndpointReportStatus, Obstacle, ObstacleReason, ReportedService},
};
use jiff::Timestamp;

use super::{
    addresses::{Addresses, Entry},
    endpoints,
    objects::{self, Backends, GATEWAY_GROUP, Reference, is_true, items},
    watches::{Object, Reader, Subject},
};
use crate::{client::RequestError, watcher::escape};

/// The ports of an ingress controller.
const HTTP_PORTS: [i64; 2] = [80, 443];

/// Returns an object of one of the kinds on a path.
pub(super) async fn get(
    reader: &mut Reader,
    object: Reference<'_>,
) -> Result<Option<Arc<Object>>, RequestError> {
    let (api, plural) = match object.kind {
        "Service" => ("/api/v1", "services"),
        "Ingress" => ("/apis/networking.k8s.io/v1", "ingresses"),
        "HTTPRoute" => ("/apis/gateway.networking.k8s.io/v1", "httproutes"),
        "ListenerSet" => ("/apis/gateway.networking.k8s.io/v1", "listenersets"),
        "Gateway" => ("/apis/gateway.networking.k8s.io/v1", "gateways"),
        _ => return Ok(None),
    };
    let subject = Subject::Object {
        collection: format!("{api}/namespaces/{}/{plural}", escape(object.namespace)),
        name: object.name.to_owned(),
    };
    reader.get(subject).await
}

fn obstacle(reason: ObstacleReason, object: Reference<'_>) -> Obstacle {
    Obstacle::new(reason, &object.to_string())
}

pub(super) async fn follow(
    reader: &mut Reader,
    spec: &EndpointReportSpec,
    before: &EndpointReportStatus,
    now: Timestamp,
) -> Result<EndpointReportStatus, RequestError> {
    let source = Reference {
        kind: spec.kind.as_ref().map_or("", SourceKind::as_str),
        namespace: &spec.namespace,
        name: &spec.name,
    };
    let mut path = Path {
        reader,
        source,
        entries: Vec::new(),
        status: EndpointReportStatus::default(),
    };
    let Some(object) = get(path.reader, source).await? else {
        path.status.obstacle = Some(obstacle(ObstacleReason::NotFound, source));
        return Ok(path.status);
    };
    match spec.kind {
        Some(SourceKind::HttpRoute) => path.follow_route(&object).await?,
        Some(SourceKind::Ingress) => path.follow_ingress(&object, &spec.hostname).await?,
        _ => path.follow_service(&object).await?,
    }

    let mut addresses = Addresses {
        reader: path.reader,
        before: &before.addresses,
        now,
        found: BTreeMap::new(),
        holders: BTreeMap::new(),
    };
    for entry in &path.entries {
        addresses.add(entry).await?;
    }
    let mut status = path.status;
    if !addresses.found.is_empty() {
        status.obstacle = None;
    }
    addresses.add_unlisted(source).await?;
    status.addresses = addresses.found.into_values().collect();
    status.holders = addresses.holders.into_values().collect();
    Ok(status)
}

struct Path<'a> {
    reader: &'a mut Reader,
    source: Reference<'a>,
    entries: Vec<Entry>,
    /// Its `obstacle` is the one that counts if no entry has an address.
    status: EndpointReportStatus,
}

impl Path<'_> {
    async fn follow_service(&mut self, service: &Arc<Object>) -> Result<(), RequestError> {
        let mut reason = ObstacleReason::NoLoadBalancer;
        if service.body["spec"]["type"] == "LoadBalancer" {
            reason = ObstacleReason::Unassigned;
        }
        self.status.obstacle = Some(obstacle(reason, self.source));
        self.entries.push(Entry {
            object: Arc::clone(service),
            proxy_ports: None,
            is_gateway: false,
            obstacle: None,
        });
        self.add_backend(self.source, Some(service)).await
    }

    async fn follow_ingress(
        &mut self,
        ingress: &Arc<Object>,
        hostname: &str,
    ) -> Result<(), RequestError> {
        self.status.obstacle = Some(obstacle(ObstacleReason::Unassigned, self.source));
        self.entries.push(Entry {
            object: Arc::clone(ingress),
            proxy_ports: Some(HTTP_PORTS.into()),
            is_gateway: false,
            obstacle: None,
        });
        let backends = objects::ingress_backends(&ingress.body, &ingress.namespace, hostname);
        self.add_backends(backends, false).await
    }

    async fn follow_route(&mut self, route: &Object) -> Result<(), RequestError> {
        self.status.obstacle = Some(obstacle(ObstacleReason::NotAccepted, self.source));
        let mut has_grants = false;
        for (parent, acceptance) in objects::parents(&route.body, &route.namespace) {
            has_grants |= acceptance.is_some_and(|entry| is_true(entry, "ResolvedRefs"));
            self.follow_parent(parent, acceptance.is_some()).await?;
        }
        let backends = objects::route_backends(&route.body, &route.namespace);
        self.add_backends(backends, has_grants).await
    }

    /// Adds the Gateway of a route's parent, which is that Gateway or one of its ListenerSets.
    async fn follow_parent(
        &mut self,
        parent: Reference<'_>,
        is_accepted: bool,
    ) -> Result<(), RequestError> {
        let Some(object) = self.get_parent(parent).await? else {
            return Ok(());
        };
        let listeners = items(&object.body["spec"]["listeners"]);
        let ports = listeners
            .filter_map(|listener| listener["port"].as_i64())
            .collect();
        let mut chain = vec![(parent, Arc::clone(&object))];
        if parent.kind == "ListenerSet" {
            let reference = &object.body["spec"]["parentRef"];
            let Some(named) =
                Reference::read(reference, GATEWAY_GROUP, "Gateway", &object.namespace)
            else {
                return Ok(());
            };
            let Some(gateway) = self.get_parent(named).await? else {
                return Ok(());
            };
            chain.push((named, gateway));
        }

        let (named, gateway) = &chain[chain.len() - 1];
        let mut entry = Entry {
            object: Arc::clone(gateway),
            proxy_ports: Some(ports),
            is_gateway: true,
            obstacle: Some(obstacle(ObstacleReason::NotAccepted, self.source)),
        };
        // A route may name any Gateway, and must not hold the moves of one that has refused it.
        if is_accepted {
            self.status.obstacle = Some(obstacle(ObstacleReason::Unassigned, *named));
            entry.obstacle = None;
            for (reference, object) in &chain {
                if !is_true(&object.body["status"], "Programmed") {
                    entry.obstacle = Some(obstacle(ObstacleReason::NotProgrammed, *reference));
                }
                if !object.work.is_empty() && !self.status.gateway_works.contains(&object.work) {
                    self.status.gateway_works.push(object.work.clone());
                }
            }
        }
        self.entries.push(entry);
        Ok(())
    }

    async fn get_parent(
        &mut self,
        parent: Reference<'_>,
    ) -> Result<Option<Arc<Object>>, RequestError> {
        let object = get(self.reader, parent).await?;
        if object.is_none() {
            self.status.obstacle = Some(obstacle(ObstacleReason::NotFound, parent));
        }
        Ok(object)
    }

    /// A Service in another namespace gets requests only with a ReferenceGrant, and is not read without one.
    async fn add_backends(
        &mut self,
        backends: Backends<'_>,
        has_grants: bool,
    ) -> Result<(), RequestError> {
        self.status.has_other_backends = backends.has_others;
        self.status.lacks_rule = backends.lacks_rule;
        for backend in backends.services {
            let mut service = None;
            if has_grants || backend.namespace == self.source.namespace {
                service = get(self.reader, backend).await?;
            }
            self.add_backend(backend, service.as_deref()).await?;
        }
        Ok(())
    }

    async fn add_backend(
        &mut self,
        named: Reference<'_>,
        service: Option<&Object>,
    ) -> Result<(), RequestError> {
        let mut backend = ReportedService {
            name: named.name.to_owned(),
            ..ReportedService::default()
        };
        if named.namespace != self.source.namespace {
            backend.name = format!("{}/{}", named.namespace, named.name);
        }
        if let Some(service) = service {
            if service.body["spec"]["type"] == "ExternalName" {
                self.status.has_other_backends = true;
                return Ok(());
            }
            backend.work.clone_from(&service.work);
            backend.workloads = endpoints::count(self.reader, service).await?;
        }
        self.status.backends.push(backend);
        Ok(())
    }
}
