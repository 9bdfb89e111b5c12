//! The authorizer for agents, modelled on the Node authorizer. An agent reads and writes only the objects of its own
//! cluster, and never lists the fleet.
//!
//! Karmada's agent also gets its two Secrets, its election Lease and the resource interpreter's configuration. Its lists of all
//! Clusters and Services are narrowed by [`super::karmada`] before they arrive here.

use evenkeel_api::auth::{Attributes, Authorizer, Decision, UserInfo};
use evenkeel_shared::{
    identity::{AGENTS_GROUP, REMOVED, REMOVED_AGENTS_GROUP, agent_cluster},
    names::{CLUSTER_NAMESPACE, SYSTEM_NAMESPACE, execution_namespace},
};

use super::CsrRequesterLookup;

/// The read verbs. A list or watch counts as naming an object if a field selector limits it to that name.
const READ: &[&str] = &["get", "list", "watch"];
const WRITE: &[&str] = &["update", "patch"];

/// Returns the names of a member's Secrets in `karmada-cluster`: its own token and its impersonation token.
pub(crate) fn secret_names(cluster: &str) -> Vec<String> {
    // Otherwise a cluster named `a-impersonator` would own the impersonation Secret of cluster `a`.
    let own = (!cluster.ends_with("-impersonator")).then(|| cluster.to_owned());
    own.into_iter()
        .chain([format!("{cluster}-impersonator")])
        .collect()
}

/// Returns the name of an agent's leader election Lease in `karmada-system`.
pub(crate) fn election_lease(cluster: &str) -> String {
    format!("karmada-agent-{cluster}")
}

/// Authorizes a request of the agent of `cluster`, or returns the reason for the denial. `requester` returns the creator of a
/// CertificateSigningRequest. The name of a created object is in the body, so [`super::admission`] checks it.
pub(crate) fn authorize_agent(
    cluster: &str,
    user: &str,
    request: &Attributes,
    requester: &dyn Fn(&str) -> Option<String>,
) -> Result<(), String> {
    let verb = request.verb.as_str();
    if request.resource.is_empty() {
        let is_testimony = verb == "post" && request.path == evenkeel_shared::witness::PATH;
        return if is_testimony || (verb == "get" && is_discovery(&request.path)) {
            Ok(())
        } else {
            Err(denial_reason(cluster))
        };
    }
    let named = |name: &str| request.name == name;
    let created = |name: &str| request.name.is_empty() || request.name == name;
    let reads = READ.contains(&verb);
    let writes = WRITE.contains(&verb);
    let own = |name: &str| (reads || writes) && named(name) || verb == "create" && created(name);
    let allowed = match (
        request.group.as_str(),
        request.resource.as_str(),
        request.subresource.as_str(),
    ) {
        ("cluster.karmada.io", "clusters", "") => {
            if reads && request.name.is_empty() {
                return Err(format!(
                    "agents may not list all Clusters: limit the request with fieldSelector=metadata.name={cluster}"
                ));
            }
            own(cluster)
        }
        ("cluster.karmada.io", "clusters", "status")
        | ("topology.evenkeel.io", "clustertopologies", "status") => {
            (verb == "get" || writes) && named(cluster)
        }
        ("cluster.karmada.io", "clusters", "tunnel") => verb == "create" && named(cluster),
        ("topology.evenkeel.io", "clustertopologies", "") => own(cluster),
        ("coordination.k8s.io", "leases", "") => match request.namespace.as_str() {
            CLUSTER_NAMESPACE => own(cluster),
            SYSTEM_NAMESPACE => own(&election_lease(cluster)),
            _ => false,
        },
        ("work.karmada.io", "works", subresource @ ("" | "status")) => {
            request.namespace == execution_namespace(cluster)
                && (writes
                    || if subresource.is_empty() {
                        reads
                    } else {
                        verb == "get"
                    })
        }
        ("work.evenkeel.io", "workrecords", "") => {
            request.namespace == execution_namespace(cluster)
                && (reads || writes || verb == "create" || verb == "delete")
        }
        ("traffic.evenkeel.io", "endpointreports", "") => {
            request.namespace == execution_namespace(cluster) && reads
        }
        ("traffic.evenkeel.io", "endpointreports", "status") => {
            request.namespace == execution_namespace(cluster) && writes
        }
        ("" | "events.k8s.io", "events", "") => {
            if request.namespace == execution_namespace(cluster) {
                reads || writes || verb == "create"
            } else {
                // Events about cluster-scoped objects go to `default`. Admission checks that they concern this cluster.
                request.namespace == "default" && (writes || verb == "create")
            }
        }
        ("autoscaling.evenkeel.io", "metricsreports", "")
        | ("rollout.evenkeel.io", "inquiryreports", "") => verb == "create",
        ("", "configmaps", "") => {
            request.namespace == execution_namespace(cluster)
                && own(evenkeel_shared::holdings::CONFIG_MAP)
        }
        ("config.karmada.io", _, "") => reads,
        ("", "services", "") => reads && named(super::karmada::NO_SERVICE),
        ("", "namespaces", "") => {
            verb == "get"
                && (named(&execution_namespace(cluster))
                    || named(CLUSTER_NAMESPACE)
                    || named(SYSTEM_NAMESPACE))
        }
        ("", "secrets", "") => {
            request.namespace == CLUSTER_NAMESPACE
                && secret_names(cluster).iter().any(|name| {
                    (verb == "get" || writes) && named(name) || verb == "create" && created(name)
                })
        }
        ("certificates.k8s.io", "certificatesigningrequests", "") => {
            is_csr_request_allowed(user, request, requester)
        }
        (group, resource, "") => is_self_review(group, resource) && verb == "create",
        _ => false,
    };
    if allowed {
        Ok(())
    } else {
        Err(denial_reason(cluster))
    }
}

fn denial_reason(cluster: &str) -> String {
    format!("an agent may access only what belongs to its own cluster, \"{cluster}\"")
}

/// Returns whether a request for a CertificateSigningRequest is allowed. The user may create one, and read only its own.
pub(super) fn is_csr_request_allowed(
    user: &str,
    request: &Attributes,
    requester: &dyn Fn(&str) -> Option<String>,
) -> bool {
    match request.verb.as_str() {
        "create" => true,
        _ if request.name.is_empty() => false,
        // Reading one that does not exist is allowed, so that the client gets 404 instead of 403.
        "get" | "list" => requester(&request.name).is_none_or(|requester| requester == user),
        "watch" => requester(&request.name).is_some_and(|requester| requester == user),
        _ => false,
    }
}

pub(super) fn is_self_review(group: &str, resource: &str) -> bool {
    matches!(
        (group, resource),
        (
            "authorization.k8s.io",
            "selfsubjectaccessreviews" | "selfsubjectrulesreviews"
        ) | ("authentication.k8s.io", "selfsubjectreviews")
    )
}

/// Returns whether `path` is a discovery, version or health endpoint.
pub(super) fn is_discovery(path: &str) -> bool {
    let first = path
        .trim_start_matches('/')
        .split('/')
        .next()
        .unwrap_or_default();
    matches!(
        first,
        "api" | "apis" | "openapi" | "version" | "healthz" | "livez" | "readyz"
    )
}

/// Allows or denies every request of an agent, so RBAC cannot grant it more. It has no opinion on other users.
pub(crate) struct AgentAuthorizer {
    requester: CsrRequesterLookup,
}

impl AgentAuthorizer {
    pub(crate) fn new(requester: CsrRequesterLookup) -> Self {
        Self { requester }
    }
}

impl Authorizer for AgentAuthorizer {
    fn authorize(&self, user: &UserInfo, attributes: &Attributes) -> Decision {
        if user.is_in(REMOVED_AGENTS_GROUP) && !attributes.resource.is_empty() {
            return Decision::Deny(format!(
                "this cluster {REMOVED} after the certificate was issued: join again with a new token"
            ));
        }
        if !user.is_in(AGENTS_GROUP) {
            return Decision::NoOpinion;
        }
        let Some(cluster) = agent_cluster(&user.name, &user.groups) else {
            return Decision::Deny(format!(
                "a user in {AGENTS_GROUP} must be named after its cluster"
            ));
        };
        match authorize_agent(cluster, &user.name, attributes, &*self.requester) {
            Ok(()) => Decision::Allow,
            Err(reason) => Decision::Deny(reason),
        }
    }

    fn rules(&self, user: &UserInfo, _namespace: &str) -> evenkeel_api::auth::Rules {
        let incomplete = user
            .is_in(AGENTS_GROUP)
            .then(|| "agents are authorized by built-in rules".to_owned());
        evenkeel_api::auth::Rules {
            rules: Vec::new(),
            incomplete,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{collections::BTreeSet, sync::Arc};

    use super::*;

    const VERBS: [&str; 9] = [
        "get",
        "list",
        "watch",
        "create",
        "update",
        "patch",
        "delete",
        "deletecollection",
        "impersonate",
    ];

    /// Every resource that the control plane serves and some that it does not, as (group, resource, namespaced).
    const RESOURCES: &[(&str, &str, bool)] = &[
        ("cluster.karmada.io", "clusters", false),
        ("cluster.karmada.io", "clusters/status", false),
        ("cluster.karmada.io", "clusters/proxy", false),
        ("work.karmada.io", "works", true),
        ("work.karmada.io", "works/status", true),
        ("work.evenkeel.io", "workrecords", true),
        ("traffic.evenkeel.io", "endpointreports", true),
        ("traffic.evenkeel.io", "endpointreports/status", true),
        ("traffic.evenkeel.io", "globalendpoints", true),
        ("work.karmada.io", "resourcebindings", true),
        ("work.karmada.io", "resourcebindings/status", true),
        ("work.karmada.io", "clusterresourcebindings", false),
        ("policy.karmada.io", "propagationpolicies", true),
        ("policy.karmada.io", "clusterpropagationpolicies", false),
        ("policy.karmada.io", "overridepolicies", true),
        ("policy.karmada.io", "clusteroverridepolicies", false),
        ("policy.karmada.io", "clustertaintpolicies", false),
        (
            "config.karmada.io",
            "resourceinterpretercustomizations",
            false,
        ),
        ("hosted.evenkeel.io", "hostedclusters", false),
        ("topology.evenkeel.io", "clustertopologies", false),
        ("topology.evenkeel.io", "clustertopologies/status", false),
        ("placement.evenkeel.io", "placementexplanations", true),
        ("multicluster.x-k8s.io", "clusterprofiles", true),
        ("", "namespaces", false),
        ("", "namespaces/finalize", false),
        ("", "namespaces/status", false),
        ("", "secrets", true),
        ("", "configmaps", true),
        ("", "events", true),
        ("", "serviceaccounts", true),
        ("", "serviceaccounts/token", true),
        ("", "pods", true),
        ("", "services", true),
        ("", "nodes", false),
        ("", "users", false),
        ("", "groups", false),
        ("events.k8s.io", "events", true),
        ("apps", "deployments", true),
        ("apps", "deployments/scale", true),
        ("batch", "jobs", true),
        ("coordination.k8s.io", "leases", true),
        ("certificates.k8s.io", "certificatesigningrequests", false),
        (
            "certificates.k8s.io",
            "certificatesigningrequests/approval",
            false,
        ),
        (
            "certificates.k8s.io",
            "certificatesigningrequests/status",
            false,
        ),
        ("certificates.k8s.io", "signers", false),
        ("rbac.authorization.k8s.io", "roles", true),
        ("rbac.authorization.k8s.io", "clusterroles", false),
        ("rbac.authorization.k8s.io", "clusterrolebindings", false),
        ("authorization.k8s.io", "selfsubjectaccessreviews", false),
        ("authorization.k8s.io", "selfsubjectrulesreviews", false),
        ("authorization.k8s.io", "subjectaccessreviews", false),
        ("authentication.k8s.io", "selfsubjectreviews", false),
        ("authentication.k8s.io", "tokenreviews", false),
        ("apiextensions.k8s.io", "customresourcedefinitions", false),
    ];

    const NAMESPACES: &[&str] = &[
        "karmada-es-north",
        "karmada-es-south",
        "karmada-es-north2",
        "karmada-es-",
        "karmada-cluster",
        "karmada-system",
        "default",
        "kube-system",
        "kube-public",
        "north",
    ];

    const NAMES: &[&str] = &[
        "evenkeel-holdings",
        "",
        "north",
        "south",
        "north2",
        "north-impersonator",
        "south-impersonator",
        "karmada-agent-north",
        "karmada-agent-south",
        "karmada-es-north",
        "karmada-es-south",
        "karmada-cluster",
        "karmada-system",
        "csr-of-north",
        "csr-of-south",
        "csr-of-nobody",
    ];

    /// An independent list of all that the agent of `north` may do, as `verbs group/resource namespace name`.
    const ALLOWED: &str = "
        get,list,watch,create,update,patch cluster.karmada.io/clusters - north
        create                             cluster.karmada.io/clusters - -
        get,update,patch                   cluster.karmada.io/clusters/status - north
        get,list,watch,create,update,patch topology.evenkeel.io/clustertopologies - north
        create                             topology.evenkeel.io/clustertopologies - -
        get,update,patch                   topology.evenkeel.io/clustertopologies/status - north
        get,list,watch,create,update,patch coordination.k8s.io/leases karmada-cluster north
        create                             coordination.k8s.io/leases karmada-cluster -
        get,list,watch,create,update,patch coordination.k8s.io/leases karmada-system karmada-agent-north
        create                             coordination.k8s.io/leases karmada-system -
        get,list,watch,update,patch        work.karmada.io/works karmada-es-north *
        get,update,patch                   work.karmada.io/works/status karmada-es-north *
        get,list,watch,create,update,patch,delete work.evenkeel.io/workrecords karmada-es-north *
        get,list,watch                     traffic.evenkeel.io/endpointreports karmada-es-north *
        update,patch                       traffic.evenkeel.io/endpointreports/status karmada-es-north *
        get,list,watch,create,update,patch /events karmada-es-north *
        create,update,patch                /events default *
        get,list,watch,create,update,patch events.k8s.io/events karmada-es-north *
        create,update,patch                events.k8s.io/events default *
        get                                /namespaces - karmada-es-north
        get                                /namespaces - karmada-cluster
        get                                /namespaces - karmada-system
        create /configmaps karmada-es-north -
        create,get,list,watch,update,patch /configmaps karmada-es-north evenkeel-holdings
        get,create,update,patch            /secrets karmada-cluster north
        get,create,update,patch            /secrets karmada-cluster north-impersonator
        create                             /secrets karmada-cluster -
        create                             certificates.k8s.io/certificatesigningrequests - *
        get,list,watch                     certificates.k8s.io/certificatesigningrequests - csr-of-north
        get,list                           certificates.k8s.io/certificatesigningrequests - csr-of-nobody
        get,list,watch                     config.karmada.io/resourceinterpretercustomizations - *
        create                             authorization.k8s.io/selfsubjectaccessreviews - *
        create                             authorization.k8s.io/selfsubjectrulesreviews - *
        create                             authentication.k8s.io/selfsubjectreviews - *
    ";

    fn user(name: &str, groups: &[&str]) -> UserInfo {
        UserInfo {
            name: name.into(),
            groups: groups.iter().map(|&group| group.to_owned()).collect(),
            ..UserInfo::default()
        }
    }

    fn authorizer() -> AgentAuthorizer {
        AgentAuthorizer::new(Arc::new(|name| match name {
            "csr-of-north" => Some("system:karmada:agent:north".into()),
            "csr-of-nobody" => None,
            _ => Some("system:karmada:agent:south".into()),
        }))
    }

    #[test]
    fn an_agent_accesses_only_its_own_clusters_objects() {
        let expected = |verb: &str, kind: &str, namespace: &str, name: &str| {
            ALLOWED.lines().any(|line| {
                let words: Vec<_> = line.split_whitespace().collect();
                let [verbs, k, ns, n] = words[..] else {
                    return false;
                };
                let is = |pattern: &str, value: &str| {
                    pattern == "*" || pattern == value || pattern == "-" && value.is_empty()
                };
                verbs.split(',').any(|v| v == verb) && k == kind && is(ns, namespace) && is(n, name)
            })
        };
        let agent = user("system:karmada:agent:north", &[AGENTS_GROUP]);
        let authorizer = authorizer();
        let (mut checked, mut allowed) = (0, BTreeSet::new());
        for &(group, resource, namespaced) in RESOURCES {
            let (plural, subresource) = resource.split_once('/').unwrap_or((resource, ""));
            // A list across all namespaces has an empty namespace.
            let namespaces = if namespaced {
                [NAMESPACES, &[""]].concat()
            } else {
                vec![""]
            };
            for namespace in namespaces {
                for name in NAMES {
                    for verb in VERBS {
                        let request = Attributes {
                            verb: verb.into(),
                            group: group.into(),
                            version: "v1".into(),
                            resource: plural.into(),
                            subresource: subresource.into(),
                            namespace: namespace.into(),
                            name: (*name).into(),
                            ..Attributes::default()
                        };
                        let decision = authorizer.authorize(&agent, &request);
                        let kind = format!("{group}/{resource}");
                        let expected = expected(verb, &kind, namespace, name);
                        assert_eq!(
                            decision == Decision::Allow,
                            expected,
                            "{verb} {kind} in \"{namespace}\" named \"{name}\": {decision:?}"
                        );
                        assert!(
                            expected || matches!(decision, Decision::Deny(_)),
                            "a denial must be final, so that RBAC cannot override it"
                        );
                        checked += 1;
                        if expected {
                            allowed.insert((verb, kind, namespace, *name));
                        }
                    }
                }
            }
        }
        assert!(
            checked > 20_000 && allowed.len() > 100,
            "{checked} {}",
            allowed.len()
        );
        for (_, kind, namespace, name) in allowed {
            assert!(
                ![namespace, name].iter().any(|part| part.contains("north2"))
                    || kind.ends_with("events")
                    || name == "north2" && namespace == "karmada-es-north"
                    || ["certificatesigningrequests", "reviews", "customizations"]
                        .iter()
                        .any(|end| kind.ends_with(end)),
                "{kind} {namespace} {name}"
            );
        }
    }

    #[test]
    fn paths_are_discovery_and_health_only() {
        let agent = user("system:karmada:agent:north", &[AGENTS_GROUP]);
        for (verb, path, expected) in [
            ("get", "/api", true),
            ("get", "/apis/apps/v1", true),
            ("get", "/openapi/v3", true),
            ("get", "/version", true),
            ("get", "/readyz", true),
            ("post", "/api", false),
            ("get", "/metrics", false),
            ("get", "/apiserver", false),
            ("get", "/", false),
            ("get", "/debug/pprof", false),
        ] {
            let request = Attributes {
                verb: verb.into(),
                path: path.into(),
                ..Attributes::default()
            };
            let decision = authorizer().authorize(&agent, &request);
            assert_eq!(decision == Decision::Allow, expected, "{verb} {path}");
        }
    }

    #[test]
    fn only_members_of_the_agents_group_with_an_agents_name_are_agents() {
        let request = Attributes {
            verb: "get".into(),
            group: "cluster.karmada.io".into(),
            resource: "clusters".into(),
            name: "north".into(),
            ..Attributes::default()
        };
        for (name, group, expected) in [
            ("system:karmada:agent:north", AGENTS_GROUP, Some(true)),
            ("system:karmada:agent:south", AGENTS_GROUP, Some(false)),
            ("system:karmada:agent:", AGENTS_GROUP, Some(false)),
            ("north", AGENTS_GROUP, Some(false)),
            ("system:karmada:agent:north", "devs", None),
        ] {
            let expected_decision = authorizer().authorize(&user(name, &[group]), &request);
            let outcome = match expected_decision {
                Decision::Allow => Some(true),
                Decision::Deny(_) => Some(false),
                Decision::NoOpinion => None,
            };
            assert_eq!(outcome, expected, "{name} in {group}");
        }
    }

    #[test]
    fn a_cluster_named_like_an_impersonator_secret_cannot_read_it() {
        let request = |name: &str| Attributes {
            verb: "get".into(),
            resource: "secrets".into(),
            namespace: "karmada-cluster".into(),
            name: name.into(),
            ..Attributes::default()
        };
        let agent = user("system:karmada:agent:north-impersonator", &[AGENTS_GROUP]);
        let may = |name| authorizer().authorize(&agent, &request(name)) == Decision::Allow;
        assert!(!may("north-impersonator"));
        assert!(may("north-impersonator-impersonator"));
    }
}
