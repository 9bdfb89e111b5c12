//! The `kubeconfig` command.

use std::{error::Error, time::Duration};

use base64::{Engine as _, prelude::BASE64_STANDARD};
use clap::{Args, builder::NonEmptyStringValueParser};
use evenkeel_control_plane_identity::{
    pki::kubeconfig::ADMIN, registration::cluster_info::ClusterInfo,
};
use evenkeel_control_plane_proxy::FLEET_PATH;
use evenkeel_control_plane_server::{
    config::value::Span,
    server::user_certificate::{CertificateOrder, UserCertificates},
};
use evenkeel_shared::names::cluster_proxy_path;
use http::Method;
use serde_json::{Value, json};

use super::{
    remote::{AdminClient, Connection, REQUEST_TIMEOUT, https_url},
    token::{CLUSTER_INFO, public_url},
};

const DEFAULT_TTL: Duration = Duration::from_hours(365 * 24);
/// The contexts of the control plane and of the fleet.
const CONTEXTS: [&str; 2] = ["evenkeel", "fleet"];

#[derive(Debug, Args)]
pub struct KubeconfigFlags {
    #[command(flatten)]
    pub data: Connection,

    /// Issue a certificate to this user, who has only the rights that RBAC grants [default: the administrator, or the user of --kubeconfig]
    #[arg(long, env = "EVENKEEL_KUBECONFIG_USER", value_name = "NAME")]
    pub user: Option<String>,

    /// A group of --user. May be repeated
    #[arg(
        long,
        env = "EVENKEEL_KUBECONFIG_GROUP",
        value_name = "NAME",
        value_delimiter = ',',
 value_parser = evenkeel_program::list::entry,
        requires = "user"
    )]
    pub group: Vec<String>,

    /// How long the certificate of --user is valid [default: 365d]
    #[arg(
        long,
        env = "EVENKEEL_KUBECONFIG_TTL",
        value_name = "DURATION",
        requires = "user"
    )]
    pub ttl: Option<Span>,

    /// Log in at this OpenID Connect issuer, with the kubectl plugin oidc-login. The kubeconfig then holds no credential
    #[arg(long, env = "EVENKEEL_KUBECONFIG_OIDC_ISSUER", value_name = "URL", conflicts_with = "user", requires = "oidc_client_id", value_parser = https_url)]
    pub oidc_issuer: Option<String>,

    /// The client ID at --oidc-issuer, which must be one of the audiences in --authentication-config
    #[arg(long, env = "EVENKEEL_KUBECONFIG_OIDC_CLIENT_ID", value_name = "ID", requires = "oidc_issuer", value_parser = NonEmptyStringValueParser::new())]
    pub oidc_client_id: Option<String>,

    /// The client secret at --oidc-issuer, for an issuer such as Google that gives one to desktop clients. All users can read it
    #[arg(long, env = "EVENKEEL_KUBECONFIG_OIDC_CLIENT_SECRET", value_name = "SECRET", hide_env_values = true, requires = "oidc_issuer", value_parser = NonEmptyStringValueParser::new())]
    pub oidc_client_secret: Option<String>,

    /// A further scope to ask --oidc-issuer for, such as email or groups. May be repeated
    #[arg(
        long,
        env = "EVENKEEL_KUBECONFIG_OIDC_SCOPE",
        value_name = "SCOPE",
        value_delimiter = ',',
 value_parser = evenkeel_program::list::entry,
        requires = "oidc_issuer"
    )]
    pub oidc_scope: Vec<String>,

    /// Add a context for this member cluster, through the cluster proxy. May be repeated
    #[arg(
        long,
        env = "EVENKEEL_KUBECONFIG_CLUSTER",
        value_name = "NAME",
        value_delimiter = ',',
 value_parser = evenkeel_program::list::entry
    )]
    pub cluster: Vec<String>,

    /// The default namespace of all contexts
    #[arg(long, env = "EVENKEEL_KUBECONFIG_NAMESPACE", value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    pub namespace: Option<String>,

    /// The control plane's URL [default: its first --advertise name, or its local address]
    #[arg(long, env = "EVENKEEL_KUBECONFIG_SERVER", value_name = "URL", value_parser = https_url)]
    pub server: Option<String>,
}

/// Returns the name and the entry of the kubeconfig's user.
async fn user(
    flags: &KubeconfigFlags,
    client: &AdminClient,
) -> Result<(String, Value), Box<dyn Error>> {
    if let Some((issuer, id)) = flags
        .oidc_issuer
        .as_ref()
        .zip(flags.oidc_client_id.as_ref())
    {
        let mut arguments = vec![
            "oidc-login".to_owned(),
            "get-token".to_owned(),
            format!("--oidc-issuer-url={issuer}"),
            format!("--oidc-client-id={id}"),
        ];
        let secret = flags.oidc_client_secret.as_ref();
        arguments.extend(secret.map(|secret| format!("--oidc-client-secret={secret}")));
        arguments.extend(
            flags
                .oidc_scope
                .iter()
                .map(|scope| format!("--oidc-extra-scope={scope}")),
        );
        let exec = json!({"apiVersion": "client.authentication.k8s.io/v1", "command": "kubectl", "args": arguments, "interactiveMode": "IfAvailable"});
        return Ok(("evenkeel-oidc".to_owned(), json!({"exec": exec})));
    }
    let Some(name) = flags.user.clone() else {
        return Ok((
            ADMIN.to_owned(),
            serde_json::to_value(&client.config().auth_info)?,
        ));
    };
    let key = rcgen::KeyPair::generate()?;
    let order = CertificateOrder {
        user: name,
        groups: flags.group.clone(),
        public_key: key.public_key_pem(),
        seconds: flags.ttl.map_or(DEFAULT_TTL, |ttl| ttl.0).as_secs(),
    };
    let issued: Value = client.run::<UserCertificates, _>(&order).await?;
    let certificate = BASE64_STANDARD.encode(issued["certificate"].as_str().unwrap_or_default());
    Ok((
        order.user,
        json!({"client-certificate-data": certificate, "client-key-data": BASE64_STANDARD.encode(key.serialize_pem())}),
    ))
}

/// Returns the kubeconfig.
pub(crate) async fn run(flags: &KubeconfigFlags) -> Result<String, Box<dyn Error>> {
    let client = flags.data.open().await?;
    let info = client.get(CLUSTER_INFO).await?;
    let advertised = ClusterInfo::read(&info)?;
    let server = flags
        .server
        .as_deref()
        .unwrap_or_else(|| public_url(&advertised, &client))
        .trim_end_matches('/');
    let mut paths = vec![
        (CONTEXTS[0].to_owned(), String::new()),
        (CONTEXTS[1].to_owned(), FLEET_PATH.to_owned()),
    ];
    for cluster in std::collections::BTreeSet::from_iter(&flags.cluster) {
        if let Some(why) = evenkeel_shared::validate::names::dns_label(cluster).first() {
            return Err(format!("--cluster: {cluster:?}: {why}").into());
        }
        let path = format!("/apis/cluster.karmada.io/v1alpha1/clusters/{cluster}");
        client
            .call(Method::GET, &path, None, REQUEST_TIMEOUT)
            .await
            .map_err(|error| format!("--cluster: {error}"))?;
        // No cluster has a dot in its name.
        let suffix = if CONTEXTS.contains(&cluster.as_str()) {
            ".cluster"
        } else {
            ""
        };
        paths.push((format!("{cluster}{suffix}"), cluster_proxy_path(cluster)));
    }
    let (name, user) = user(flags, &client).await?;
    let ca = match &client.config().root_cert_file {
        Some(path) => std::fs::read_to_string(path)?,
        None => client
            .config()
            .root_cert
            .iter()
            .flatten()
            .map(|der| evenkeel_control_plane_identity::pki::certificate_pem(der))
            .collect(),
    };
    let ca = BASE64_STANDARD.encode(ca);
    let (mut clusters, mut contexts) = (Vec::new(), Vec::new());
    for (context, path) in paths {
        clusters.push(json!({"name": context, "cluster": {"server": format!("{server}{path}"), "certificate-authority-data": ca}}));
        let mut entry = json!({"cluster": context, "user": name});
        if let Some(namespace) = &flags.namespace {
            entry["namespace"] = namespace.as_str().into();
        }
        contexts.push(json!({"name": context, "context": entry}));
    }
    // JSON is valid YAML, and keeps a name such as `no` or `007` a string.
    Ok(serde_json::to_string_pretty(
        &json!({"apiVersion": "v1", "kind": "Config", "clusters": clusters, "contexts": contexts,
        "users": [{"name": name, "user": user}], "current-context": CONTEXTS[0]}),
    )?)
}
