//! Admission for CertificateSigningRequests, as in kube-apiserver. Write access to `certificatesigningrequests/approval` or
//! `/status` is not enough:
//!
//! 1. Approving or denying a request needs `approve` on the signer. Issuing or failing it needs `sign`.
//! 2. The permission is granted for the signer's name, or for its whole domain (`example.com/*`).
//! 3. No user may request a `system:masters` certificate from the kube-apiserver-client signer.

use std::sync::Arc;

use evenkeel_api::{
    auth::{Admission, Attributes, Authorizer, MASTERS, UserInfo, chain},
    status::StatusError,
};
use serde_json::Value;

use crate::registration::CertificateRequest;

const GROUP: &str = "certificates.k8s.io";
const RESOURCE: &str = "certificatesigningrequests";
/// The signer of client certificates that the API server accepts.
const CLIENT_SIGNER: &str = "kubernetes.io/kube-apiserver-client";

/// Checks a user's permissions on the signer of a CertificateSigningRequest.
pub(crate) struct SignerAdmission(Arc<[Arc<dyn Authorizer>]>);

impl SignerAdmission {
    /// Creates the plugin, which checks permissions against `authorizers`.
    pub(crate) fn new(authorizers: Arc<[Arc<dyn Authorizer>]>) -> Self {
        Self(authorizers)
    }

    fn is_allowed(&self, user: &UserInfo, verb: &str, signer: &str) -> bool {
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
    ) -> Result<(), StatusError> {
        if (attributes.group.as_str(), attributes.resource.as_str()) != (GROUP, RESOURCE) {
            return Ok(());
        }
        let Some(new) = new else {
            return Ok(());
        };
        let forbidden = |why: &str| {
            let name = new["metadata"]["name"].as_str().unwrap_or_default();
            Err(StatusError::forbidden(GROUP, RESOURCE, name, why))
        };
        let Some(old) = old else {
            let requests_masters = new["spec"]["signerName"] == CLIENT_SIGNER
                && CertificateRequest::read(new)
                    .ok()
                    .and_then(|request| request.subject().ok())
                    .is_some_and(|subject| {
                        subject.organizations.iter().any(|group| group == MASTERS)
                    });
            return if requests_masters {
                forbidden(&format!(
                    "use of {CLIENT_SIGNER} signer with {MASTERS} group is not allowed"
                ))
            } else {
                Ok(())
            };
        };
        // The signer name is immutable, so it can be read from the old object.
        let signer = old["spec"]["signerName"].as_str().unwrap_or_default();
        let verb = match attributes.subresource.as_str() {
            "approval" => "approve",
            "status" if is_signing(old, new) => "sign",
            _ => return Ok(()),
        };
        if self.is_allowed(user, verb, signer) {
            return Ok(());
        }
        forbidden(&format!(
            "user not permitted to {verb} requests with signerName \"{signer}\""
        ))
    }
}

/// Returns whether a status update changes the certificate or a condition, which only a signer may do.
fn is_signing(old: &Value, new: &Value) -> bool {
    ["certificate", "conditions"]
        .iter()
        .any(|field| old["status"][field] != new["status"][field])
}

#[cfg(test)]
mod tests {
    use evenkeel_api::auth::Decision;
    use serde_json::json;

    use super::*;
    use crate::registration::fixture::request;

    /// Allows one permission, written as `verb resource name`.
    struct AllowOnly(&'static str);
    impl Authorizer for AllowOnly {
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
        permission: &'static str,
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
        let chain: Arc<[Arc<dyn Authorizer>]> = Arc::new([Arc::new(AllowOnly(permission)) as _]);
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
    fn approving_and_signing_need_permission_on_the_signer() {
        let old = json!({"metadata": {"name": "r"}, "spec": {"signerName": "example.com/a"}, "status": {}});
        let with = |status: Value| {
            let mut new = old.clone();
            new["status"] = status;
            new
        };
        let approved = with(json!({"conditions": [{"type": "Approved"}]}));
        let issued = with(json!({"certificate": "c"}));
        let failed = with(json!({"conditions": [{"type": "Failed"}]}));
        for (permission, subresource, new, allowed) in [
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
            let result = admit(permission, subresource, Some(&old), new);
            assert_eq!(
                result.is_ok(),
                allowed,
                "{permission} on {subresource} {new}"
            );
        }
        assert_eq!(
            admit("nothing", "approval", Some(&old), &approved).unwrap_err(),
            "certificatesigningrequests.certificates.k8s.io \"r\" is forbidden: user not permitted to approve requests with signerName \"example.com/a\""
        );
    }

    #[test]
    fn a_client_certificate_for_system_masters_is_rejected() {
        let admit_request = |signer: &str, group: &str| {
            let mut request = request("alice", &[group], |_| {});
            request["spec"]["signerName"] = signer.into();
            admit("nothing", "", None, &request)
        };
        assert!(admit_request(CLIENT_SIGNER, "devs").is_ok());
        assert!(admit_request("example.com/a", MASTERS).is_ok());
        let why = admit_request(CLIENT_SIGNER, MASTERS).unwrap_err();
        assert!(
            why.contains("with system:masters group is not allowed"),
            "{why}"
        );
    }
}
