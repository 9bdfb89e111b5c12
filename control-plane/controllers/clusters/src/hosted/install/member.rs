//! A client for a hosted cluster's API server, which uses the cluster credentials that the cloud issues.

use std::{future::Future, time::Duration};

use evenkeel_control_plane_identity::registration::agent_manifest::{NARROWABLE_ROLES, Narrowing};
use evenkeel_hosted::provider::ClusterAccess;
use evenkeel_program::dial::Proxy;
use evenkeel_shared::{names::AGENT_NAMESPACE, well_known};
use kube::{
    Api, Client, Config,
    api::{ApiResource, DynamicObject, GroupVersionKind, Patch, PatchParams},
    config::AuthInfo,
};
use rustls::pki_types::{CertificateDer, pem::PemObject};
use serde::Deserialize;
use serde_json::Value;

/// The timeout of one request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(20);

/// An error in accessing the hosted cluster's API server.
#[derive(Debug, thiserror::Error)]
pub(crate) enum MemberError {
    #[error("invalid cluster credentials from the cloud: {0}")]
    Access(String),
    #[error("{what}: {error}")]
    Request { what: String, error: String },
    #[error("{0}: the request to the hosted cluster timed out")]
    Timeout(String),
    #[error("invalid agent manifest: {0}")]
    Manifest(String),
}

/// A client of a hosted cluster.
pub(crate) struct MemberClient(Client);

impl MemberClient {
    pub(super) fn new(access: &ClusterAccess, proxy: Option<&Proxy>) -> Result<Self, MemberError> {
        let invalid = |why: String| MemberError::Access(why);
        let url = access
            .server
            .parse::<http::Uri>()
            .map_err(|error| invalid(error.to_string()))?;
        let ca_certs = CertificateDer::pem_slice_iter(&access.ca)
            .map(|certificate| certificate.map(|certificate| certificate.to_vec()))
            .collect::<Result<Vec<_>, _>>()
            .map_err(|_| invalid("the CA is not valid PEM".into()))?;
        if ca_certs.is_empty() && !access.ca.is_empty() {
            return Err(invalid("the CA is not valid PEM".into()));
        }
        let mut config = Config::new(url);
        config.proxy_url = proxy.and_then(|proxy| proxy.url_for(config.cluster_url.host()?));
        config.root_cert = (!ca_certs.is_empty()).then_some(ca_certs);
        config.connect_timeout = Some(REQUEST_TIMEOUT);
        config.read_timeout = Some(REQUEST_TIMEOUT);
        config.write_timeout = Some(REQUEST_TIMEOUT);
        config.default_retry = false;
        config.auth_info = AuthInfo {
            token: Some(access.token.clone().into()),
            ..AuthInfo::default()
        };
        let client = Client::try_from(config).map_err(|error| invalid(error.to_string()))?;
        Ok(Self(client))
    }

    /// Returns the cluster's ID, which is the UID of its `kube-system` namespace.
    pub(super) async fn id(&self) -> Result<String, MemberError> {
        let kind = ApiResource::from_gvk(&GroupVersionKind::gvk("", "v1", "Namespace"));
        let namespaces = Api::<DynamicObject>::all_with(self.0.clone(), &kind);
        let what = "Namespace kube-system";
        let namespace = with_timeout(what, false, namespaces.get("kube-system")).await?;
        namespace.metadata.uid.ok_or_else(|| MemberError::Request {
            what: what.into(),
            error: "UID is missing".into(),
        })
    }

    /// Returns what to leave out of the manifest. An agent that is installed keeps its roles, which may have been narrowed.
    pub(super) async fn narrowing(&self) -> Result<Narrowing, MemberError> {
        let kind = |group, kind| ApiResource::from_gvk(&GroupVersionKind::gvk(group, "v1", kind));
        let bindings = Api::<DynamicObject>::all_with(
            self.0.clone(),
            &kind("rbac.authorization.k8s.io", "ClusterRoleBinding"),
        );
        let deployments = Api::<DynamicObject>::namespaced_with(
            self.0.clone(),
            AGENT_NAMESPACE,
            &kind("apps", "Deployment"),
        );
        let [deliver, _] = NARROWABLE_ROLES;
        let binding = with_timeout(
            &format!("ClusterRoleBinding {deliver}"),
            false,
            bindings.get_opt(deliver),
        )
        .await?;
        let agent = with_timeout(
            "Deployment evenkeel-agent",
            false,
            deployments.get_opt("evenkeel-agent"),
        )
        .await?;
        let arguments = agent.as_ref().and_then(|agent| {
            agent
                .data
                .pointer("/spec/template/spec/containers/0/args")?
                .as_array()
        });
        Ok(Narrowing {
            keeps_roles: binding.is_some() || agent.is_some(),
            is_without_proxy: arguments
                .is_some_and(|all| all.contains(&"--cluster-proxy=false".into())),
        })
    }

    /// Applies the objects of a manifest in order, with server-side apply and forced field ownership.
    pub(super) async fn apply(&self, manifest: &str) -> Result<(), MemberError> {
        let parameters = PatchParams::apply(well_known::CONTROL_PLANE_MANAGER).force();
        for document in manifest.split("\n---\n") {
            // The parser's error is dropped, because it may quote the document, which may contain a token.
            let broken = || MemberError::Manifest("a document is not an object".into());
            // Converting through a JSON value keeps integers as integers.
            let object = serde_saphyr::from_str::<Value>(document).map_err(|_| broken())?;
            let object = DynamicObject::deserialize(object).map_err(|_| broken())?;
            let types = object.types.clone().unwrap_or_default();
            let kind = GroupVersionKind::try_from(&types)
                .map_err(|error| MemberError::Manifest(error.to_string()))?;
            let kind = ApiResource::from_gvk(&kind);
            let api = match &object.metadata.namespace {
                Some(namespace) => Api::namespaced_with(self.0.clone(), namespace, &kind),
                None => Api::<DynamicObject>::all_with(self.0.clone(), &kind),
            };
            let name = object.metadata.name.clone().unwrap_or_default();
            let what = format!("{} {name}", kind.kind);
            let applied = Patch::Apply(&object);
            let applied = api.patch(&name, &parameters, &applied);
            with_timeout(&what, kind.kind == "Secret", applied).await?;
        }
        Ok(())
    }
}

/// Runs a request with a timeout. If `secret` is set, an API error is reduced to its status code, so that no data leaks.
async fn with_timeout<T>(
    what: &str,
    secret: bool,
    request: impl Future<Output = kube::Result<T>>,
) -> Result<T, MemberError> {
    match tokio::time::timeout(REQUEST_TIMEOUT, request).await {
        Err(_) => Err(MemberError::Timeout(what.to_owned())),
        Ok(Ok(response)) => Ok(response),
        Ok(Err(error)) => Err(MemberError::Request {
            what: what.to_owned(),
            error: match error {
                kube::Error::Api(status) if secret => format!("rejected with HTTP {}", status.code),
                kube::Error::Api(status) => status.message,
                error => error.to_string(),
            },
        }),
    }
}

#[cfg(test)]
mod tests {
    use tokio::{
        io::{AsyncBufReadExt as _, BufReader},
        net::TcpListener,
    };

    use super::*;

    #[tokio::test]
    async fn the_cluster_is_reached_through_the_proxy() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let proxy = Proxy::new(&listener.local_addr().unwrap().to_string(), "").unwrap();
        let issued = rcgen::generate_simple_self_signed([]).unwrap();
        let access = ClusterAccess {
            server: "https://member.invalid".into(),
            ca: issued.cert.pem().into(),
            token: "token".into(),
        };
        let member = MemberClient::new(&access, Some(&proxy)).unwrap();
        let first_line = async {
            let mut lines = BufReader::new(listener.accept().await.unwrap().0).lines();
            lines.next_line().await.unwrap().unwrap()
        };
        tokio::select! {
            biased;
            line = first_line => assert_eq!(line, "CONNECT member.invalid:443 HTTP/1.1"),
            id = member.id() => panic!("the proxy was not asked: {id:?}"),
        }
    }
}
