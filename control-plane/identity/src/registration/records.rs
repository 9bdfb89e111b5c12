//! The writes that accompany an agent's certificate: the use of its token, and the attributes and annotations of its Cluster.

use std::sync::Arc;

use base64::{Engine as _, prelude::BASE64_STANDARD};
use evenkeel_api::{auth::bootstrap, kind::Kind, status::StatusError};
use evenkeel_control_plane_common::clock;
use evenkeel_shared::{
    identity::{BOOTSTRAP_USER_PREFIX, agent_cluster, cluster_of_user},
    well_known::CONTROL_PLANE_MANAGER,
};
use jiff::Timestamp;
use serde_json::{Value, json};

use super::{
    CertificateRequest, Registration,
    cluster_record::{
        ATTRIBUTES_KEY, CA_ANNOTATION, ClusterAttributes, ClusterRecord, EXPIRY_ANNOTATION,
    },
    removals::Removal,
    token_uses::{TokenUse, TokenUses, USES_ANNOTATION},
};
use crate::pki;

impl Registration {
    fn kind(&self, group: &str, kind: &str) -> Result<Arc<Kind>, StatusError> {
        let served = self
            .client
            .server()
            .registry()
            .table()
            .find_kind(group, kind)
            .cloned();
        served.ok_or_else(|| StatusError::internal(format!("the kind {kind} is not served")))
    }

    async fn patch(
        &self,
        kind: &Arc<Kind>,
        namespace: Option<&str>,
        name: &str,
        patch: &Value,
    ) -> Result<(), StatusError> {
        self.client
            .patch_merge(kind, namespace, name, None, patch, CONTROL_PLANE_MANAGER)
            .await
            .map(drop)
    }

    /// Records that a request spends its token. This precedes the approval, so that a crash cannot leave a key unrecorded.
    pub(super) async fn record_token_use(
        &self,
        request: &CertificateRequest,
        cluster: &str,
    ) -> Result<(), StatusError> {
        let (Some(token), Ok(subject)) = (
            request.spec.username.strip_prefix(BOOTSTRAP_USER_PREFIX),
            request.subject(),
        ) else {
            return Ok(());
        };
        let (secrets, name) = (
            self.kind("", "Secret")?,
            format!("{}{token}", bootstrap::SECRET_PREFIX),
        );
        let secret = self
            .client
            .get(&secrets, Some(bootstrap::NAMESPACE), &name)
            .await?;
        let (key, now) = (subject.key_digest(), (self.clock)());
        let token = TokenUses::of(&secret).filter(|token| token.is_bound || token.max.is_some());
        let Some(mut token) = token.filter(|token| !token.has_admitted(cluster, &key)) else {
            return Ok(());
        };
        if token.is_bound && token.uses.pop().is_some() {
            // The earlier key has expired or never registered. It must not become a second identity later.
            let removal = Removal {
                asked: Timestamp::UNIX_EPOCH,
                done: clock::next_second(now),
            };
            let revoked = self
                .fleet
                .removals()
                .revocations()
                .update(now, |list| list.revoke_cluster(cluster, removal));
            revoked
                .await
                .map_err(|error| StatusError::internal(error.to_string()))?;
        }
        if token.is_bound {
            self.apply_token_attributes(request, true).await?;
        }
        token.uses.push(TokenUse {
            cluster: cluster.to_owned(),
            key,
            approved: now,
            expires: now + self.lifetimes.of(request),
        });
        let patch = json!({"metadata": {
            "resourceVersion": secret["metadata"]["resourceVersion"],
            "annotations": {USES_ANNOTATION: json!(token.uses).to_string()},
        }});
        self.patch(&secrets, Some(bootstrap::NAMESPACE), &name, &patch)
            .await
    }

    /// Gives a cluster the attributes of its token. This precedes the signing, so that the agent cannot set others first.
    /// A registered cluster changes only at the first use of a token, so that a repeated request reverts no later edit.
    pub(super) async fn apply_token_attributes(
        &self,
        request: &CertificateRequest,
        is_first_use: bool,
    ) -> Result<(), StatusError> {
        let is_of_token = request.spec.username.starts_with(BOOTSTRAP_USER_PREFIX);
        let text = request
            .spec
            .extra
            .get(ATTRIBUTES_KEY)
            .and_then(|values| values.first())
            .filter(|_| is_of_token);
        let (Some(text), Ok(subject)) = (text, request.subject()) else {
            return Ok(());
        };
        let attributes: ClusterAttributes = serde_json::from_str(text).map_err(|error| {
            StatusError::internal(format!(
                "the token's annotation {ATTRIBUTES_KEY} is invalid: {error}"
            ))
        })?;
        let name = cluster_of_user(&subject.common_name).unwrap_or_default();
        let record = ClusterRecord::read(self.client.server().store(), name);
        if !is_first_use && record.is_some_and(|record| record.is_registered) {
            return Ok(());
        }
        let (clusters, cluster) = (
            self.kind("cluster.karmada.io", "Cluster")?,
            attributes.cluster(name),
        );
        match self.client.add(&clusters, None, cluster.clone()).await {
            Err(failure) if failure.reason == "AlreadyExists" => {
                self.patch(&clusters, None, name, &cluster).await
            }
            outcome => outcome,
        }
    }

    /// Records an issued certificate on its Cluster if it is a renewal, or if the CA has been rotated.
    pub(super) async fn record_certificate(
        &self,
        request: &CertificateRequest,
    ) -> Result<(), StatusError> {
        let authority = self.pki.authority();
        if agent_cluster(&request.spec.username, &request.spec.groups).is_none()
            && !authority.is_rotated()
        {
            return Ok(());
        }
        let text = request
            .status
            .certificate
            .as_ref()
            .and_then(|text| BASE64_STANDARD.decode(text).ok());
        let (Some(Ok(certificate)), Ok(subject)) = (text.map(pem::parse), request.subject()) else {
            return Ok(());
        };
        let name = agent_cluster(&subject.common_name, &subject.organizations).unwrap_or_default();
        let Some((record, (_, expiry))) = ClusterRecord::read(self.client.server().store(), name)
            .zip(pki::certificate_id(certificate.contents()))
        else {
            return Ok(());
        };
        let mut annotations = serde_json::Map::new();
        if record.certificate_expiry < Some(expiry) {
            annotations.insert(EXPIRY_ANNOTATION.to_owned(), expiry.to_string().into());
        }
        if record.ca_pin.as_deref() != Some(authority.ca.pin())
            && pki::is_signed_by(certificate.contents(), authority.ca.certificate())
        {
            annotations.insert(CA_ANNOTATION.to_owned(), authority.ca.pin().into());
        }
        if annotations.is_empty() {
            return Ok(());
        }
        let patch = json!({"metadata": {"annotations": annotations}});
        self.patch(
            &self.kind("cluster.karmada.io", "Cluster")?,
            None,
            name,
            &patch,
        )
        .await
    }
}
