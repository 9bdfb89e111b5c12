//! The authorizer for bootstrap tokens. Their users may only request an agent certificate, review their own access, and read
//! discovery and the cluster-info ConfigMap.

use evenkeel_api::auth::{Attributes, Authorizer, Decision, Rules, UserInfo};
use evenkeel_shared::identity::{BOOTSTRAP_AGENTS_GROUP, BOOTSTRAP_GROUP};

use super::{
    CsrRequesterLookup,
    agent::{is_csr_request_allowed, is_discovery, is_self_review},
};

/// Allows or denies every request of a bootstrap token user. It has no opinion on other users.
pub(crate) struct BootstrapAuthorizer {
    requester: CsrRequesterLookup,
}

impl BootstrapAuthorizer {
    pub(crate) fn new(requester: CsrRequesterLookup) -> Self {
        Self { requester }
    }
}

impl Authorizer for BootstrapAuthorizer {
    fn authorize(&self, user: &UserInfo, request: &Attributes) -> Decision {
        if !user.is_in(BOOTSTRAP_GROUP) {
            return Decision::NoOpinion;
        }
        let allowed = if request.resource.is_empty() {
            request.verb == "get" && is_discovery(&request.path)
        } else {
            match (
                request.group.as_str(),
                request.resource.as_str(),
                request.subresource.as_str(),
            ) {
                ("certificates.k8s.io", "certificatesigningrequests", "") => {
                    user.is_in(BOOTSTRAP_AGENTS_GROUP)
                        && is_csr_request_allowed(&user.name, request, &*self.requester)
                }
                ("", "configmaps", "") => {
                    request.verb == "get"
                        && request.namespace == "kube-public"
                        && request.name == "cluster-info"
                }
                (group, resource, "") => {
                    request.verb == "create" && is_self_review(group, resource)
                }
                _ => false,
            }
        };
        if allowed {
            Decision::Allow
        } else {
            Decision::Deny("a bootstrap token may only request an agent certificate".into())
        }
    }

    fn rules(&self, user: &UserInfo, _namespace: &str) -> Rules {
        Rules {
            rules: Vec::new(),
            incomplete: user
                .is_in(BOOTSTRAP_GROUP)
                .then(|| "bootstrap tokens are authorized by built-in rules".to_owned()),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    const CSR: &str = "certificates.k8s.io/certificatesigningrequests";

    #[test]
    fn a_bootstrap_user_may_only_request_a_certificate() {
        let authorizer = BootstrapAuthorizer::new(Arc::new(|name| match name {
            "mine" => Some("system:bootstrap:abcdef".into()),
            "theirs" => Some("system:bootstrap:zzzzzz".into()),
            _ => None,
        }));
        let user = |groups: &[&str]| UserInfo {
            name: "system:bootstrap:abcdef".into(),
            groups: groups.iter().map(|&group| group.to_owned()).collect(),
            ..UserInfo::default()
        };
        let full = user(&[BOOTSTRAP_GROUP, BOOTSTRAP_AGENTS_GROUP]);
        for (verb, kind, namespace, name, expected) in [
            ("create", CSR, "", "", true),
            ("get", CSR, "", "mine", true),
            ("watch", CSR, "", "mine", true),
            ("get", CSR, "", "theirs", false),
            ("watch", CSR, "", "theirs", false),
            ("get", CSR, "", "gone", true),
            ("watch", CSR, "", "gone", false),
            ("list", CSR, "", "", false),
            ("delete", CSR, "", "mine", false),
            (
                "update",
                "certificates.k8s.io/certificatesigningrequests/approval",
                "",
                "mine",
                false,
            ),
            (
                "update",
                "certificates.k8s.io/certificatesigningrequests/status",
                "",
                "mine",
                false,
            ),
            ("get", "/configmaps", "kube-public", "cluster-info", true),
            ("get", "/configmaps", "kube-system", "cluster-info", false),
            ("list", "/configmaps", "kube-public", "", false),
            (
                "get",
                "/secrets",
                "kube-system",
                "bootstrap-token-abcdef",
                false,
            ),
            ("get", "cluster.karmada.io/clusters", "", "north", false),
            (
                "create",
                "authorization.k8s.io/selfsubjectaccessreviews",
                "",
                "",
                true,
            ),
            (
                "create",
                "authorization.k8s.io/subjectaccessreviews",
                "",
                "",
                false,
            ),
        ] {
            let mut parts = kind.splitn(3, '/');
            let mut part = || parts.next().unwrap_or_default().to_owned();
            let request = Attributes {
                verb: verb.into(),
                group: part(),
                resource: part(),
                subresource: part(),
                namespace: namespace.into(),
                name: name.into(),
                ..Attributes::default()
            };
            let decision = authorizer.authorize(&full, &request);
            assert_eq!(
                decision == Decision::Allow,
                expected,
                "{verb} {kind} {name}"
            );
            assert_ne!(decision, Decision::NoOpinion);
            if kind == CSR {
                let other = user(&[BOOTSTRAP_GROUP, "system:bootstrappers:others"]);
                assert_ne!(authorizer.authorize(&other, &request), Decision::Allow);
            }
            let ordinary_user = user(&["system:authenticated"]);
            assert_eq!(
                authorizer.authorize(&ordinary_user, &request),
                Decision::NoOpinion
            );
        }
    }
}
