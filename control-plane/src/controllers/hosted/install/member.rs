//! The inside of a hosted cluster, by the cloud's way in.

use std::{future::Future, time::Duration};

use evenkeel_hosted::provider::Access;
use evenkeel_shared::well_known;
use kube::{
    Api, Client, Config,
    api::{ApiResource, DynamicObject, GroupVersionKind, Patch, PatchParams},
    config::AuthInfo,
};
use rustls::pki_types::{CertificateDer, pem::PemObject};
use serde::Deserialize;
use serde_json::Value;

/// For one request.
const DEADLINE: Duration = Duration::from_secs(20);

/// Why nothing can be done in there.
#[derive(Debug, thiserror::Error)]
pub enum MemberError {
    #[error("the cloud's way in cannot be used: {0}")]
    Access(String),
    #[error("{what}: {error}")]
    Refused { what: String, error: String },
    #[error("{0}: no answer in time")]
    Late(String),
    #[error("the agent's manifest: {0}")]
    Manifest(String),
}

/// A client of a hosted cluster.
pub struct Member(Client);

impl Member {
    pub fn new(access: &Access) -> Result<Self, MemberError> {
        let wrong = |why: String| MemberError::Access(why);
        let url = access
            .server
            .parse::<http::Uri>()
            .map_err(|error| wrong(error.to_string()))?;
        let authorities = CertificateDer::pem_slice_iter(&access.ca)
            .map(|certificate| certificate.map(|certificate| certificate.to_vec()))
            .collect::<Result<Vec<_>, _>>()
            .map_err(|_| wrong("its authority is no PEM".into()))?;
        if authorities.is_empty() {
            return Err(wrong("it names no authority".into()));
        }
        let mut config = Config::new(url);
        config.root_cert = Some(authorities);
        config.connect_timeout = Some(DEADLINE);
        config.read_timeout = Some(DEADLINE);
        config.write_timeout = Some(DEADLINE);
        config.default_retry = false;
        config.auth_info = AuthInfo {
            token: Some(access.token.clone().into()),
            ..AuthInfo::default()
        };
        let client = Client::try_from(config).map_err(|error| wrong(error.to_string()))?;
        Ok(Self(client))
    }

    /// The cluster's id: the uid of its namespace kube-system.
    pub async fn id(&self) -> Result<String, MemberError> {
        let kind = ApiResource::from_gvk(&GroupVersionKind::gvk("", "v1", "Namespace"));
        let namespaces = Api::<DynamicObject>::all_with(self.0.clone(), &kind);
        let what = "the namespace kube-system";
        let namespace = in_time(what, false, namespaces.get("kube-system")).await?;
        namespace.metadata.uid.ok_or_else(|| MemberError::Refused {
            what: what.into(),
            error: "it has no uid".into(),
        })
    }

    /// Applies the objects of a manifest, in its order. What somebody else has set is taken over.
    pub async fn apply(&self, manifest: &str) -> Result<(), MemberError> {
        let parameters = PatchParams::apply(well_known::CONTROL_PLANE_MANAGER).force();
        for document in manifest.split("\n---\n") {
            // The parser's words may quote the document, which may hold a token.
            let broken = || MemberError::Manifest("a document is no object".into());
            // By way of JSON, in which whole numbers stay whole.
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
            in_time(&what, kind.kind == "Secret", applied).await?;
        }
        Ok(())
    }
}

/// A request with its deadline. Of a `secret` nothing that was answered is told but the code.
async fn in_time<T>(
    what: &str,
    secret: bool,
    request: impl Future<Output = kube::Result<T>>,
) -> Result<T, MemberError> {
    match tokio::time::timeout(DEADLINE, request).await {
        Err(_) => Err(MemberError::Late(what.to_owned())),
        Ok(Ok(answer)) => Ok(answer),
        Ok(Err(error)) => Err(MemberError::Refused {
            what: what.to_owned(),
            error: match error {
                kube::Error::Api(status) if secret => format!("refused with {}", status.code),
                kube::Error::Api(status) => status.message,
                error => error.to_string(),
            },
        }),
    }
}
