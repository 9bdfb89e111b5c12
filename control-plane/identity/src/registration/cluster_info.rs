//! The agent's image, and the control plane's address and CA pin that a joining agent needs.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use rustls::pki_types::{CertificateDer, pem::PemObject};
use serde::Deserialize;
use serde_json::Value;
use sha2::{Digest, Sha256};
use x509_parser::prelude::{FromDer, X509Certificate};

/// The default agent image. It has no registry, so it must be loaded onto the nodes.
pub const AGENT_IMAGE: &str = concat!("evenkeel-agent:", env!("CARGO_PKG_VERSION"));

/// The control plane's address and CA pin.
pub struct ClusterInfo {
    pub server: String,
    /// The hash of the CA's public key, as `sha256:<hex>`.
    pub pin: String,
}

impl ClusterInfo {
    /// Parses the ConfigMap `kube-public/cluster-info`.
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
            .ok_or("data.kubeconfig is missing")?;
        let config: Kubeconfig = serde_saphyr::from_str(text).map_err(|error| error.to_string())?;
        let entry = config
            .clusters
            .into_iter()
            .next()
            .ok_or("data.kubeconfig lists no cluster")?
            .cluster;
        let pem = STANDARD
            .decode(entry.certificate_authority_data.trim())
            .map_err(|error| error.to_string())?;
        let der = CertificateDer::from_pem_slice(&pem).map_err(|error| error.to_string())?;
        let (_, certificate) =
            X509Certificate::from_der(&der).map_err(|error| error.to_string())?;
        let pin = format!(
            "sha256:{}",
            hex::encode(Sha256::digest(certificate.public_key().raw))
        );
        Ok(Self {
            server: entry.server,
            pin,
        })
    }
}
