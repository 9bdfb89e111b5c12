//! Reads the addresses, the parents and the backends of Services, Ingresses and the kinds of Gateway API.

use std::collections::BTreeSet;

use serde_json::Value;

pub(super) const GATEWAY_GROUP: &str = "gateway.networking.k8s.io";

/// The kind, the namespace and the name of an object.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Reference<'a> {
    pub kind: &'a str,
    pub namespace: &'a str,
    pub name: &'a str,
}

impl<'a> Reference<'a> {
    /// Reads a reference of Gateway API, unless it leads to another group.
    pub(super) fn read(
        reference: &'a Value,
        group: &str,
        default_kind: &'a str,
        namespace: &'a str,
    ) -> Option<Self> {
        if reference["group"]
            .as_str()
            .is_some_and(|named| named != group)
        {
            return None;
        }
        Some(Self {
            kind: reference["kind"].as_str().unwrap_or(default_kind),
            namespace: reference["namespace"].as_str().unwrap_or(namespace),
            name: reference["name"].as_str()?,
        })
    }
}

impl std::fmt::Display for Reference<'_> {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "{} {}/{}", self.kind, self.namespace, self.name)
    }
}

pub(super) fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

pub(super) fn is_true(status: &Value, type_: &str) -> bool {
    items(&status["conditions"])
        .any(|condition| condition["type"] == type_ && condition["status"] == "True")
}

/// Returns the addresses in the status of a Service, an Ingress or a Gateway, or else the `externalIPs` of a Service.
pub(super) fn addresses(object: &Value) -> Vec<&str> {
    let status = &object["status"];
    let mut found = Vec::new();
    for entry in items(&status["loadBalancer"]["ingress"]) {
        found.extend(entry["ip"].as_str());
        found.extend(entry["hostname"].as_str());
    }
    for entry in items(&status["addresses"]) {
        if matches!(
            entry["type"].as_str(),
            None | Some("IPAddress" | "Hostname")
        ) {
            found.extend(entry["value"].as_str());
        }
    }
    if found.is_empty() {
        found.extend(items(&object["spec"]["externalIPs"]).filter_map(Value::as_str));
    }
    found
}

/// Returns the Gateways and ListenerSets that an HTTPRoute names, each with its entry in the status if it has accepted the route.
pub(super) fn parents<'a>(
    route: &'a Value,
    namespace: &'a str,
) -> Vec<(Reference<'a>, Option<&'a Value>)> {
    let read = |reference| Reference::read(reference, GATEWAY_GROUP, "Gateway", namespace);
    let mut found = Vec::new();
    for parent in items(&route["spec"]["parentRefs"]).filter_map(read) {
        if !matches!(parent.kind, "Gateway" | "ListenerSet") {
            continue;
        }
        let acceptance = items(&route["status"]["parents"])
            .find(|entry| read(&entry["parentRef"]) == Some(parent) && is_true(entry, "Accepted"));
        found.push((parent, acceptance));
    }
    found
}

/// Where an Ingress or an HTTPRoute sends requests.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Backends<'a> {
    pub services: BTreeSet<Reference<'a>>,
    /// Whether some requests go to something else, or all are answered by the proxy.
    pub has_others: bool,
    /// Whether nothing takes the requests for the name itself.
    pub lacks_rule: bool,
}

/// The rules for the name go before those for its wildcard, and those before the rules without a host. If none matches, all count,
/// because clients may come by an alias.
pub(super) fn ingress_backends<'a>(
    ingress: &'a Value,
    namespace: &'a str,
    hostname: &str,
) -> Backends<'a> {
    let spec = &ingress["spec"];
    let wildcard = hostname
        .split_once('.')
        .map(|(_, parent)| format!("*.{parent}"));
    let hosts = [hostname.into(), wildcard.into(), Value::Null];
    let closest = hosts
        .iter()
        .find(|host| items(&spec["rules"]).any(|rule| rule["host"] == **host));
    let paths = items(&spec["rules"])
        .filter(|rule| closest.is_none_or(|host| rule["host"] == *host))
        .flat_map(|rule| items(&rule["http"]["paths"]));
    let mut all = Vec::new();
    let mut takes_all_paths = false;
    for path in paths {
        all.push(&path["backend"]);
        takes_all_paths |= path["path"] == "/" && path["pathType"] != "Exact";
    }
    if closest.is_none() || !takes_all_paths {
        all.extend(spec.get("defaultBackend"));
    }
    let mut backends = Backends {
        lacks_rule: closest.is_none() && spec["defaultBackend"].is_null(),
        ..Backends::default()
    };
    for backend in all {
        let service = &backend["service"];
        match service["name"].as_str() {
            // For AWS's controller, this port makes the name that of an action.
            Some(name) if service["port"]["name"] != "use-annotation" => {
                backends.services.insert(Reference {
                    kind: "Service",
                    namespace,
                    name,
                });
            }
            _ => backends.has_others = true,
        }
    }
    backends.has_others |= backends.services.is_empty();
    backends
}

pub(super) fn route_backends<'a>(route: &'a Value, namespace: &'a str) -> Backends<'a> {
    let all = items(&route["spec"]["rules"])
        .flat_map(|rule| items(&rule["backendRefs"]))
        .filter(|backend| backend["weight"] != 0);
    let mut backends = Backends::default();
    for backend in all {
        match Reference::read(backend, "", "Service", namespace) {
            Some(service) if service.kind == "Service" => {
                backends.services.insert(service);
            }
            _ => backends.has_others = true,
        }
    }
    backends.has_others |= backends.services.is_empty();
    backends
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn names(backends: &Backends<'_>) -> (Vec<String>, bool) {
        let names = backends.services.iter().map(ToString::to_string).collect();
        (names, backends.has_others)
    }

    #[test]
    fn the_backends_of_an_ingress_are_those_of_the_closest_host() {
        let rule = |host: Value, name| json!({"host": host, "http": {"paths": [{"backend": {"service": {"name": name}}}]}});
        let rules = [
            rule("a.example.com".into(), "exact"),
            rule("*.example.com".into(), "wildcard"),
            rule(Value::Null, "any"),
        ];
        for (hostname, count, expected) in [
            ("a.example.com", 3, &["exact"][..]),
            ("b.example.com", 3, &["wildcard"]),
            ("c.b.example.com", 3, &["any"]),
            ("example.org", 2, &["exact", "wildcard"]),
        ] {
            let ingress = json!({"spec": {"rules": rules[..count]}});
            let backends = ingress_backends(&ingress, "shop", hostname);
            assert!(
                backends
                    .services
                    .iter()
                    .map(|service| &service.name)
                    .eq(expected),
                "{hostname}"
            );
            assert_eq!(backends.lacks_rule, hostname == "example.org");
        }
    }

    #[test]
    fn the_default_backend_counts_unless_a_rule_takes_all_paths() {
        for (path, expected) in [("/", &["web"][..]), ("/api", &["default", "web"])] {
            let path = json!({"path": path, "pathType": "Prefix", "backend": {"service": {"name": "web"}}});
            let ingress = json!({"spec": {"defaultBackend": {"service": {"name": "default"}}, "rules": [{"http": {"paths": [path]}}]}});
            let backends = ingress_backends(&ingress, "shop", "a.example.com");
            assert!(
                backends
                    .services
                    .iter()
                    .map(|service| &service.name)
                    .eq(expected)
            );
        }
    }

    #[test]
    fn backends_that_are_no_services_are_told_apart() {
        for backend in [
            json!({"resource": {"kind": "Bucket", "name": "assets"}}),
            json!({"service": {"name": "redirect", "port": {"name": "use-annotation"}}}),
        ] {
            let ingress = json!({"spec": {"defaultBackend": backend}});
            assert_eq!(
                names(&ingress_backends(&ingress, "shop", "a.example.com")),
                (vec![], true)
            );
        }
        let route = |backends: Value| json!({"spec": {"rules": [{"backendRefs": backends}]}});
        let import =
            json!({"group": "multicluster.x-k8s.io", "kind": "ServiceImport", "name": "api"});
        for (backends, services, has_others) in [
            (json!(null), &[][..], true),
            (
                json!([{"name": "web"}, {"name": "old", "weight": 0}]),
                &["Service shop/web"],
                false,
            ),
            (
                json!([{"name": "web", "namespace": "other"}, import]),
                &["Service other/web"],
                true,
            ),
        ] {
            let found = names(&route_backends(&route(backends), "shop"));
            assert!(found.0 == services && found.1 == has_others, "{found:?}");
        }
    }

    #[test]
    fn only_a_parent_that_the_route_names_counts() {
        let accepted = |name| json!({"parentRef": {"name": name}, "conditions": [{"type": "Accepted", "status": "True"}]});
        let route = json!({
            "spec": {"parentRefs": [{"name": "edge", "namespace": "shop"}, {"name": "edge", "kind": "ListenerSet"}, {"name": "mesh", "group": "", "kind": "Service"}]},
            "status": {"parents": [accepted("edge"), accepted("invented")]},
        });
        let found: Vec<_> = parents(&route, "shop")
            .into_iter()
            .map(|(parent, acceptance)| format!("{parent} {}", acceptance.is_some()))
            .collect();
        assert_eq!(
            found,
            ["Gateway shop/edge true", "ListenerSet shop/edge false"]
        );
    }
}
