//! Turns a context of a kubeconfig into a client's settings.
//!
//! kube's own loader mixes in the environment's proxy. It fails on a `NO_PROXY` with an empty entry, and compares that list with the
//! proxy's host instead of the server's.

use kube::config::{Config, ExecAuthCluster, Kubeconfig, KubeconfigError};
use rustls::pki_types::{CertificateDer, pem::PemObject as _};

/// A reason why a kubeconfig names no usable server.
#[derive(Debug, thiserror::Error)]
pub enum ContextError {
    #[error(transparent)]
    Kubeconfig(#[from] KubeconfigError),
    #[error("the certificate authority is not valid PEM")]
    Authority,
}

/// Returns the settings of a context, by default of the current one. Only the file's `proxy-url` gives them a proxy.
pub fn settings(file: &Kubeconfig, context: Option<&str>) -> Result<Config, ContextError> {
    let name = context
        .or(file.current_context.as_deref())
        .ok_or(KubeconfigError::CurrentContextNotSet)?;
    let context = (file.contexts.iter())
        .find(|named| named.name == name)
        .and_then(|named| named.context.as_ref())
        .ok_or_else(|| KubeconfigError::LoadContext(name.to_owned()))?;
    let cluster = (file.clusters.iter())
        .find(|named| named.name == context.cluster)
        .and_then(|named| named.cluster.as_ref())
        .ok_or_else(|| KubeconfigError::LoadClusterOfContext(context.cluster.clone()))?;
    let user = (file.auth_infos.iter())
        .find(|named| Some(&named.name) == context.user.as_ref())
        .and_then(|named| named.auth_info.clone());
    // This reads the certificate authority, from the kubeconfig or from its file.
    let loaded = ExecAuthCluster::try_from(cluster)?;
    let server = (cluster.server.as_ref()).ok_or(KubeconfigError::MissingClusterUrl)?;

    let mut config = Config::new(server.parse().map_err(KubeconfigError::ParseClusterUrl)?);
    config.accept_invalid_certs = cluster.insecure_skip_tls_verify == Some(true);
    config.disable_compression = cluster.disable_compression == Some(true);
    config.tls_server_name.clone_from(&cluster.tls_server_name);
    config.auth_info = user.unwrap_or_default();
    if let Some(namespace) = &context.namespace {
        config.default_namespace.clone_from(namespace);
    }
    if let Some(proxy) = cluster.proxy_url.as_ref().filter(|url| !url.is_empty()) {
        config.proxy_url = Some(proxy.parse().map_err(KubeconfigError::ParseProxyUrl)?);
    }
    if let Some(bundle) = &loaded.certificate_authority_data {
        let certificates = CertificateDer::pem_slice_iter(bundle)
            .map(|certificate| certificate.map(|certificate| certificate.to_vec()))
            .collect::<Result<_, _>>();
        config.root_cert = Some(certificates.map_err(|_| ContextError::Authority)?);
    }
    if let Some(plugin) = &mut config.auth_info.exec
        && plugin.provide_cluster_info
    {
        plugin.cluster = Some(loaded);
    }
    Ok(config)
}
