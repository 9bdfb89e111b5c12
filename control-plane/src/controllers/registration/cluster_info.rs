//! What a joining agent has to know of this control plane, and its manifest.

use std::fmt::Write as _;

use base64::{Engine as _, engine::general_purpose::STANDARD};
use rustls::pki_types::{CertificateDer, pem::PemObject};
use serde::Deserialize;
use serde_json::Value;
use sha2::{Digest, Sha256};
use x509_parser::prelude::{FromDer, X509Certificate};

/// The agent in a member cluster.
pub const AGENT_MANIFEST: &str = include_str!("../../../../deploy/agent.yaml");

/// The image that the manifest names where nobody says another: what deploy/Dockerfile is built as, on the nodes themselves.
pub const AGENT_IMAGE: &str = concat!("evenkeel-agent:", env!("CARGO_PKG_VERSION"));

/// What a joining agent has to know of the server.
pub struct ClusterInfo {
    pub server: String,
    /// `sha256:<hex>` of the authority's public key.
    pub pin: String,
}

impl ClusterInfo {
    /// Out of the ConfigMap `kube-public/cluster-info`.
    pub fn read(config_map: &Value) -> Result<Self, String> {
        #[derive(Deserialize)]
        struct Kubeconfig {
            clusters: Vec<Named>,
        }
        #[derive(Deserialize)]
        struct Named {
            cluster: Entry,
        }
        #[derive(Deserialize)]
        #[serde(rename_all = "kebab-case")]
        struct Entry {
            server: String,
            certificate_authority_data: String,
        }
        let text = config_map["data"]["kubeconfig"]
            .as_str()
            .ok_or("it holds no kubeconfig")?;
        let config: Kubeconfig = serde_saphyr::from_str(text).map_err(|error| error.to_string())?;
        let entry = config
            .clusters
            .into_iter()
            .next()
            .ok_or("its kubeconfig names no cluster")?
            .cluster;
        let pem = STANDARD
            .decode(entry.certificate_authority_data.trim())
            .map_err(|error| error.to_string())?;
        let der = CertificateDer::from_pem_slice(&pem).map_err(|error| error.to_string())?;
        let (_, certificate) =
            X509Certificate::from_der(&der).map_err(|error| error.to_string())?;
        let mut pin = "sha256:".to_owned();
        for byte in Sha256::digest(certificate.public_key().raw) {
            let _ = write!(pin, "{byte:02x}");
        }
        Ok(Self {
            server: entry.server,
            pin,
        })
    }
}
