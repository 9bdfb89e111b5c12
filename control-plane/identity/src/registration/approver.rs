//! Decides which CertificateSigningRequests for an agent's identity are approved automatically.

use evenkeel_api::auth::MASTERS;
use evenkeel_shared::{
    identity::{
        AGENT_SIGNER, AGENTS_GROUP, BOOTSTRAP_AGENTS_GROUP, BOOTSTRAP_GROUP, BOOTSTRAP_USER_PREFIX,
        REMOVED, agent_cluster, cluster_of_user,
    },
    validate::names,
};

use super::csr::{CertificateRequest, Subject};

/// The key that binds a bootstrap token to one cluster, both in its Secret's annotations and in its user's `extra`.
pub(crate) const BOUND_CLUSTER: &str = "bootstrap.evenkeel.io/cluster-name";

/// The result of reviewing a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Approval {
    /// The request is for this cluster's agent, and the requester is entitled to that identity. The cluster is empty for a
    /// registrar.
    Approve { cluster: String, why: String },
    /// An administrator must approve or deny the request.
    Manual,
    /// The request is malformed or the requester is not entitled to it, so it is never approved automatically.
    Reject(String),
    /// No user may make this request.
    Forbid(String),
}

/// The lookups of clusters and name claims that approval and admission need.
pub trait ClusterLookup {
    fn has_cluster(&self, name: &str) -> bool;
    /// Returns the name of the Cluster with this `spec.id`.
    fn cluster_with_id(&self, id: &str) -> Option<String>;
    /// Returns the name of another approved request that claims the same cluster with a different key.
    fn other_claim(&self, cluster: &str, subject: &Subject) -> Option<String>;
    /// Returns whether the cluster was removed after the token with this ID was created.
    fn was_removed_since(&self, cluster: &str, token: &str) -> bool;
    fn is_terminating(&self, cluster: &str) -> bool;
    /// Returns whether an approved request has this key, and claims the cluster.
    fn has_own_claim(&self, cluster: &str, subject: &Subject) -> bool;
    /// Checks that the token with this ID is not spent.
    fn check_token_use(&self, token: &str, cluster: &str, subject: &Subject) -> Result<(), String>;
}

/// Reviews a request's requester and content.
pub(crate) fn review_request(request: &CertificateRequest, fleet: &dyn ClusterLookup) -> Approval {
    let spec = &request.spec;
    let is_in = |group: &str| spec.groups.iter().any(|member| member == group);
    let is_bootstrap_user = is_in(BOOTSTRAP_GROUP);
    let agent = is_in(AGENTS_GROUP);
    let subject = match request.subject() {
        Ok(subject) => subject,
        Err(why) => return Approval::Reject(why),
    };
    if spec.signer_name == AGENT_SIGNER && subject.organizations.iter().any(|o| o == MASTERS) {
        return Approval::Forbid(format!(
            "use of {AGENT_SIGNER} signer with {MASTERS} group is not allowed"
        ));
    }
    if !is_bootstrap_user && !agent {
        return Approval::Manual;
    }
    if subject.is_registrar() && is_in(BOOTSTRAP_AGENTS_GROUP) {
        if let Err(why) = check_client_certificate(request, &subject) {
            return Approval::Reject(why);
        }
        return Approval::Approve {
            cluster: String::new(),
            why: "the first step of karmadactl register, which grants nothing".into(),
        };
    }
    let cluster = match requested_cluster(request, &subject) {
        Ok(cluster) => cluster,
        Err(why) => return Approval::Reject(why),
    };
    let outcome = if agent {
        review_renewal(request, &cluster, fleet)
    } else {
        review_registration(request, &subject, &cluster, fleet)
    };
    match outcome {
        Ok(why) => Approval::Approve { cluster, why },
        Err(why) => Approval::Reject(why),
    }
}

/// Returns the cluster that a request is for, if it asks for an agent's certificate and nothing more.
fn requested_cluster(request: &CertificateRequest, subject: &Subject) -> Result<String, String> {
    check_client_certificate(request, subject)?;
    if subject.organizations != [AGENTS_GROUP] || subject.has_other_attributes {
        return Err(format!(
            "an agent's subject must have the organization {AGENTS_GROUP}, a common name, and nothing else"
        ));
    }
    let cluster = cluster_of_user(&subject.common_name)
        .ok_or("an agent's common name must be system:karmada:agent:<cluster>")?;
    if let Some(reason) = bad_cluster_name(cluster) {
        return Err(format!(
            "\"{cluster}\" is not a valid cluster name: {reason}"
        ));
    }
    Ok(cluster.to_owned())
}

/// Checks that a request asks the agents' signer for a plain client certificate.
fn check_client_certificate(request: &CertificateRequest, subject: &Subject) -> Result<(), String> {
    let spec = &request.spec;
    if spec.signer_name != AGENT_SIGNER {
        return Err(format!("an agent's signerName must be {AGENT_SIGNER}"));
    }
    if let Some(extension) = subject.forbidden_extension {
        return Err(format!("an agent's request must not contain {extension}"));
    }
    let mut usages: Vec<_> = spec.usages.iter().map(String::as_str).collect();
    usages.sort_unstable();
    if !matches!(
        usages[..],
        ["client auth", "digital signature"]
            | ["client auth", "digital signature", "key encipherment"]
    ) {
        return Err(
            "an agent's usages must be \"digital signature\", \"client auth\" and optionally \"key encipherment\""
                .into(),
        );
    }
    Ok(())
}

/// Returns why `name` is not a valid cluster name, or `None` if it is valid.
pub(crate) fn bad_cluster_name(name: &str) -> Option<String> {
    if name.len() > 48 {
        return Some("must be no more than 48 bytes".into());
    }
    names::dns_label(name).into_iter().next()
}

fn review_renewal(
    request: &CertificateRequest,
    cluster: &str,
    fleet: &dyn ClusterLookup,
) -> Result<String, String> {
    let spec = &request.spec;
    if agent_cluster(&spec.username, &spec.groups) != Some(cluster) {
        return Err("an agent may request its own certificate only".into());
    }
    if !fleet.has_cluster(cluster) {
        return Err(format!(
            "Cluster \"{cluster}\" does not exist: join again with a bootstrap token"
        ));
    }
    if fleet.is_terminating(cluster) {
        return Err(format!(
            "Cluster \"{cluster}\" is being deleted, so its certificate is not renewed"
        ));
    }
    Ok("renewal by the agent itself".into())
}

fn review_registration(
    request: &CertificateRequest,
    subject: &Subject,
    cluster: &str,
    fleet: &dyn ClusterLookup,
) -> Result<String, String> {
    let spec = &request.spec;
    let is_in = |group: &str| spec.groups.iter().any(|member| member == group);
    let token = spec
        .username
        .strip_prefix(BOOTSTRAP_USER_PREFIX)
        .filter(|_| is_in(BOOTSTRAP_AGENTS_GROUP))
        .ok_or("this bootstrap token is not allowed to register clusters")?;
    if fleet.was_removed_since(cluster, token) {
        return Err(format!(
            "the cluster \"{cluster}\" {REMOVED} after this token was created: create a new token"
        ));
    }
    let why = match spec.extra.get(BOUND_CLUSTER).map(Vec::as_slice) {
        Some([bound]) if bound == cluster => Ok(format!(
            "registration with token {token}, which is bound to this cluster"
        )),
        Some(_) => Err(format!(
            "the token is bound to a cluster other than \"{cluster}\""
        )),
        None if fleet.has_cluster(cluster) && !fleet.has_own_claim(cluster, subject) => {
            Err(format!(
                "the name \"{cluster}\" is taken: choose another, or use a token created with --cluster-name {cluster}"
            ))
        }
        None => match fleet.other_claim(cluster, subject) {
            Some(other) => Err(format!(
                "the name \"{cluster}\" is claimed by {other}: choose another, or use a token created with --cluster-name {cluster}"
            )),
            None => Ok(format!("registration of a new cluster with token {token}")),
        },
    }?;
    fleet.check_token_use(token, cluster, subject)?;
    Ok(why)
}

#[cfg(test)]
mod tests {
    use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, SanType};
    use serde_json::Value;

    use super::*;
    use crate::registration::fixture::{OneCluster, agent_request, request, with_requester};

    const TOKEN: &str = "system:bootstrap:abcdef";
    const TOKEN_GROUPS: &[&str] = &[BOOTSTRAP_GROUP, BOOTSTRAP_AGENTS_GROUP];

    fn review(request: &Value) -> Approval {
        review_request(&CertificateRequest::read(request).unwrap(), &OneCluster)
    }

    fn newcomer(request: Value, bound: Option<&str>) -> Value {
        with_requester(request, TOKEN, TOKEN_GROUPS, bound)
    }

    #[test]
    fn approval_depends_on_requester_and_cluster() {
        let agent = |requester: &str, cluster: &str| {
            with_requester(
                agent_request(cluster),
                &format!("system:karmada:agent:{requester}"),
                &[AGENTS_GROUP],
                None,
            )
        };
        for (what, request, expected) in [
            (
                "a token for its cluster, new",
                newcomer(agent_request("south"), Some("south")),
                Ok("south"),
            ),
            (
                "a token for its cluster, known",
                newcomer(agent_request("north"), Some("north")),
                Ok("north"),
            ),
            (
                "a token for its cluster, claimed",
                newcomer(agent_request("claimed"), Some("claimed")),
                Ok("claimed"),
            ),
            (
                "a token for another cluster",
                newcomer(agent_request("south"), Some("west")),
                Err("bound to a cluster other than \"south\""),
            ),
            (
                "a token for any, new",
                newcomer(agent_request("south"), None),
                Ok("south"),
            ),
            (
                "a token for any, known",
                newcomer(agent_request("north"), None),
                Err("the name \"north\" is taken"),
            ),
            (
                "a token for any, claimed",
                newcomer(agent_request("claimed"), None),
                Err("the name \"claimed\" is claimed by claimed-x7k2p"),
            ),
            (
                "a token for something else",
                with_requester(agent_request("south"), TOKEN, &[BOOTSTRAP_GROUP], None),
                Err("not allowed to register"),
            ),
            ("an agent for itself", agent("north", "north"), Ok("north")),
            (
                "an agent for another",
                agent("north", "south"),
                Err("its own certificate only"),
            ),
            (
                "an agent whose cluster is gone",
                agent("south", "south"),
                Err("Cluster \"south\" does not exist"),
            ),
            (
                "a token from before the removal, bound",
                newcomer(agent_request("removed"), Some("removed")),
                Err("was removed from the fleet after this token was created"),
            ),
            (
                "a token from before the removal, for any",
                newcomer(agent_request("removed"), None),
                Err("was removed from the fleet after this token was created"),
            ),
            (
                "Karmada's helper with all rights",
                newcomer(agent_request("rbac-generator"), Some("north")),
                Err("other than \"rbac-generator\""),
            ),
        ] {
            match (review(&request), expected) {
                (Approval::Approve { cluster, .. }, Ok(name)) => {
                    assert_eq!(cluster, name, "{what}");
                }
                (Approval::Reject(why), Err(part)) => assert!(why.contains(part), "{what}: {why}"),
                (result, _) => panic!("{what}: {result:?}"),
            }
        }
        let other = with_requester(agent_request("south"), "alice", &["devs"], None);
        assert_eq!(review(&other), Approval::Manual);
        let superuser = with_requester(
            request("alice", &[MASTERS], |_| {}),
            "alice",
            &["devs"],
            None,
        );
        assert!(matches!(review(&superuser), Approval::Forbid(_)));
    }

    #[test]
    fn malformed_agent_requests_are_rejected() {
        let good = || agent_request("south");
        let subject = |change: fn(&mut CertificateParams)| {
            request("system:karmada:agent:south", &[AGENTS_GROUP], change)
        };
        let spec = |field: &str, value: Value| {
            let mut request = good();
            request["spec"][field] = value;
            request
        };
        for (what, request, expected) in [
            (
                "no organization",
                request("system:karmada:agent:south", &[], |_| {}),
                "have the organization",
            ),
            (
                "two organizations",
                request(
                    "system:karmada:agent:south",
                    &[AGENTS_GROUP, "devs"],
                    |_| {},
                ),
                "have the organization",
            ),
            (
                "another organization",
                request("system:karmada:agent:south", &["devs"], |_| {}),
                "have the organization",
            ),
            (
                "no prefix",
                request("south", &[AGENTS_GROUP], |_| {}),
                "common name must be",
            ),
            (
                "no name",
                request("system:karmada:agent:", &[AGENTS_GROUP], |_| {}),
                "common name must be",
            ),
            ("a slash", agent_request("a/b"), "not a valid cluster name"),
            (
                "a capital",
                agent_request("South"),
                "not a valid cluster name",
            ),
            (
                "a long name",
                agent_request(&"a".repeat(49)),
                "more than 48 bytes",
            ),
            (
                "a country",
                subject(|params| params.distinguished_name.push(DnType::CountryName, "CH")),
                "nothing else",
            ),
            (
                "a DNS name",
                subject(|params| {
                    params.subject_alt_names = vec![SanType::DnsName("x".try_into().unwrap())];
                }),
                "subject alternative names",
            ),
            (
                "a CA",
                subject(|params| params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained)),
                "CA basic constraints",
            ),
            (
                "another signer",
                spec("signerName", "kubernetes.io/kubelet-serving".into()),
                "signerName must be",
            ),
            (
                "server auth usage",
                spec(
                    "usages",
                    ["server auth", "client auth", "digital signature"][..].into(),
                ),
                "usages",
            ),
            ("no usage", spec("usages", Value::Array(vec![])), "usages"),
            ("noise", spec("request", "%%%".into()), "not base64"),
            ("no PEM", spec("request", "AAAA".into()), "no PEM block"),
        ] {
            match review(&newcomer(request, Some("south"))) {
                Approval::Reject(why) => assert!(why.contains(expected), "{what}: {why}"),
                result => panic!("{what}: {result:?}"),
            }
        }
        let encipherment = spec(
            "usages",
            ["key encipherment", "client auth", "digital signature"][..].into(),
        );
        assert!(matches!(
            review(&newcomer(encipherment, Some("south"))),
            Approval::Approve { .. }
        ));
    }

    #[test]
    fn a_request_with_a_bad_signature_is_rejected() {
        use base64::{Engine as _, prelude::BASE64_STANDARD};
        let mut request = newcomer(agent_request("south"), None);
        let pem = BASE64_STANDARD
            .decode(request["spec"]["request"].as_str().unwrap())
            .unwrap();
        let mut der = pem::parse(pem).unwrap().into_contents();
        let last = der.len() - 1;
        der[last] ^= 1;
        let pem = pem::encode(&pem::Pem::new("CERTIFICATE REQUEST", der));
        request["spec"]["request"] = BASE64_STANDARD.encode(pem).into();
        assert_eq!(
            review(&request),
            Approval::Reject("the request's signature does not match its public key".into())
        );
    }
}
