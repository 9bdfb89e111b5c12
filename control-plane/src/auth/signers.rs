//! Who may approve and sign certificate requests for whom: as the reference server's admission, beyond the right to write
//! `certificatesigningrequests/approval` and `/status`.
//!
//! 1. Who approves or denies needs `approve` on the signer; who issues or fails a request needs `sign`.
//! 2. The right is given for the signer's name, or for all of its domain (`example.com/*`).
//! 3. Nobody asks the signer of clients of the API server for a certificate of `system:masters`.

use std::sync::Arc;

use evenkeel_api::{
    auth::{Admission, Attributes, Authorizer, MASTERS, UserInfo, chain},
    status::Failure,
};
use serde_json::Value;

use crate::controllers::registration::CertificateRequest;

const GROUP: &str = "certificates.k8s.io";
const RESOURCE: &str = "certificatesigningrequests";
/// Signs certificates that the API server takes for those of clients.
const CLIENTS: &str = "kubernetes.io/kube-apiserver-client";

/// See the [module](self).
pub struct SignerAdmission(Arc<[Arc<dyn Authorizer>]>);

impl SignerAdmission {
    /// `authorizers`: who is asked.
    pub fn new(authorizers: Arc<[Arc<dyn Authorizer>]>) -> Self {
        Self(authorizers)
    }

    fn may(&self, user: &UserInfo, verb: &str, signer: &str) -> bool {
        let domain = signer.split_once('/').map_or(signer, |(domain, _)| domain);
        [signer.to_owned(), format!("{domain}/*")]
            .into_iter()
            .any(|name| {
                let request = Attributes {
                    verb: verb.into(),
                    group: GROUP.into(),
                    version: "*".into(),
                    resource: "signers".into(),
                    name,
                    ..Attributes::default()
                };
                chain::authorize(&self.0, user, &request).allowed
            })
    }
}

impl Admission for SignerAdmission {
    fn admit(
        &self,
        user: &UserInfo,
        attributes: &Attributes,
        old: Option<&Value>,
        new: Option<&mut Value>,
    ) -> Result<(), Failure> {
        if (attributes.group.as_str(), attributes.resource.as_str()) != (GROUP, RESOURCE) {
            return Ok(());
        }
        let Some(new) = new else {
            return Ok(());
        };
        let refused = |why: &str| {
            let name = new["metadata"]["name"].as_str().unwrap_or_default();
            Err(Failure::forbidden(GROUP, RESOURCE, name, why))
        };
        let Some(old) = old else {
            let asks_for_all = new["spec"]["signerName"] == CLIENTS
                && CertificateRequest::read(new)
                    .ok()
                    .and_then(|request| request.subject().ok())
                    .is_some_and(|subject| {
                        subject.organizations.iter().any(|group| group == MASTERS)
                    });
            return if asks_for_all {
                refused(&format!(
                    "use of {CLIENTS} signer with {MASTERS} group is not allowed"
                ))
            } else {
                Ok(())
            };
        };
        // It cannot be changed, so the old one is as good as any.
        let signer = old["spec"]["signerName"].as_str().unwrap_or_default();
        let verb = match attributes.subresource.as_str() {
            "approval" => "approve",
            "status" if issues(old, new) => "sign",
            _ => return Ok(()),
        };
        if self.may(user, verb, signer) {
            return Ok(());
        }
        refused(&format!(
            "user not permitted to {verb} requests with signerName \"{signer}\""
        ))
    }
}

/// Whether a write to the status does what a signer does: it changes the certificate or a condition.
fn issues(old: &Value, new: &Value) -> bool {
    ["certificate", "conditions"]
        .iter()
        .any(|field| old["status"][field] != new["status"][field])
}

#[cfg(test)]
mod tests {
    use evenkeel_api::auth::Decision;
    use serde_json::json;

    use super::*;
    use crate::controllers::registration::fixture::request;

    /// May `verb resource/name`.
    struct May(&'static str);
    impl Authorizer for May {
        fn authorize(&self, _: &UserInfo, attributes: &Attributes) -> Decision {
            let Attributes {
                verb,
                resource,
                name,
                ..
            } = attributes;
            if format!("{verb} {resource} {name}") == self.0 {
                Decision::Allow
            } else {
                Decision::NoOpinion
            }
        }
    }

    fn admit(
        right: &'static str,
        subresource: &str,
        old: Option<&Value>,
        new: &Value,
    ) -> Result<(), String> {
        let attributes = Attributes {
            verb: "update".into(),
            group: GROUP.into(),
            resource: RESOURCE.into(),
            subresource: subresource.into(),
            ..Attributes::default()
        };
        let chain: Arc<[Arc<dyn Authorizer>]> = Arc::new([Arc::new(May(right)) as _]);
        SignerAdmission::new(chain)
            .admit(
                &UserInfo::default(),
                &attributes,
                old,
                Some(&mut new.clone()),
            )
            .map_err(|failure| {
                assert_eq!(failure.code, 403);
                failure.message
            })
    }

    #[test]
    fn approving_and_signing_need_the_right_to_the_signer() {
        let old = json!({"metadata": {"name": "r"}, "spec": {"signerName": "example.com/a"}, "status": {}});
        let with = |status: Value| {
            let mut new = old.clone();
            new["status"] = status;
            new
        };
        let approved = with(json!({"conditions": [{"type": "Approved"}]}));
        let issued = with(json!({"certificate": "c"}));
        let failed = with(json!({"conditions": [{"type": "Failed"}]}));
        for (right, subresource, new, allowed) in [
            ("approve signers example.com/a", "approval", &approved, true),
            ("approve signers example.com/*", "approval", &approved, true),
            (
                "approve signers example.com/b",
                "approval",
                &approved,
                false,
            ),
            (
                "approve signers example.org/*",
                "approval",
                &approved,
                false,
            ),
            ("sign signers example.com/a", "approval", &approved, false),
            ("sign signers example.com/a", "status", &issued, true),
            ("sign signers example.com/*", "status", &failed, true),
            ("approve signers example.com/a", "status", &issued, false),
            ("approve signers example.com/a", "status", &failed, false),
            ("nothing", "status", &old, true),
            ("nothing", "", &old, true),
        ] {
            let answer = admit(right, subresource, Some(&old), new);
            assert_eq!(answer.is_ok(), allowed, "{right} on {subresource} {new}");
        }
        assert_eq!(
            admit("nothing", "approval", Some(&old), &approved).unwrap_err(),
            "certificatesigningrequests.certificates.k8s.io \"r\" is forbidden: user not permitted to approve requests with signerName \"example.com/a\""
        );
    }

    #[test]
    fn nobody_becomes_a_master_by_a_certificate() {
        let wanted = |signer: &str, group: &str| {
            let mut request = request("alice", &[group], |_| {});
            request["spec"]["signerName"] = signer.into();
            admit("nothing", "", None, &request)
        };
        assert!(wanted(CLIENTS, "devs").is_ok());
        assert!(wanted("example.com/a", MASTERS).is_ok());
        let why = wanted(CLIENTS, MASTERS).unwrap_err();
        assert!(
            why.contains("with system:masters group is not allowed"),
            "{why}"
        );
    }
}
