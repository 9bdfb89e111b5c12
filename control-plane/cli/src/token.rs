//! The `token` command, which manages the bootstrap tokens that clusters join with.

use std::fmt::Write as _;

use clap::{Args, Subcommand, builder::NonEmptyStringValueParser};
use evenkeel_control_plane_common::clock;
use evenkeel_control_plane_identity::registration::{
    agent_manifest::Narrowing,
    cluster_info::{AGENT_IMAGE, ClusterInfo},
    cluster_record::ClusterAttributes,
    token::{self, JoinConfig, NewToken, TokenError},
    token_uses::{MaxUses, TokenUses},
};
use evenkeel_control_plane_server::config::{
    advertise::is_loopback,
    value::{Image, Span},
};
use evenkeel_shared::names::CLUSTER_NAMESPACE;
use http::Method;
use serde_json::Value;

use super::remote::{
    AdminClient, AdminClientError, CLUSTERS, Connection, REQUEST_TIMEOUT, https_url,
};

const DRY_RUN_CLUSTER: &str = "/apis/cluster.karmada.io/v1alpha1/clusters?dryRun=All";
pub(super) const CLUSTER_INFO: &str = "/api/v1/namespaces/kube-public/configmaps/cluster-info";

/// Manage the bootstrap tokens that clusters join with. The control plane must be running
#[derive(Debug, Args)]
pub struct TokenCommand {
    #[command(subcommand)]
    pub command: TokenAction,
}

#[derive(Debug, Subcommand)]
pub enum TokenAction {
    /// Create a bootstrap token, and print the agent's command line or manifest for joining with it
    Create(Box<CreateFlags>),
    /// List the bootstrap tokens, without their secrets
    List(Connection),
    /// Delete a bootstrap token. Clusters that have joined with it are not affected
    Delete(DeleteFlags),
}

#[derive(Debug, Args)]
pub struct CreateFlags {
    #[command(flatten)]
    pub data: Connection,
    /// Restrict the token to the cluster with this name. By default, any name that is not taken may join
    #[arg(long, env = "EVENKEEL_TOKEN_CLUSTER_NAME", value_name = "NAME")]
    pub cluster_name: Option<String>,
    /// How many clusters may join with a token that has no --cluster-name, up to 1000, or `unlimited` [default: 1]
    #[arg(
        long,
        env = "EVENKEEL_TOKEN_USES",
        value_name = "COUNT",
        conflicts_with = "cluster_name"
    )]
    pub uses: Option<MaxUses>,

    /// The region of the joining cluster [default: the agent's --cluster-region, or that of its nodes]
    #[arg(long, env = "EVENKEEL_TOKEN_REGION", value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    pub region: Option<String>,

    /// The zones of the joining cluster, separated by commas [default: the agent's --cluster-zones, or those of its nodes]
    #[arg(long, env = "EVENKEEL_TOKEN_ZONES", value_name = "NAMES", value_delimiter = ',', value_parser = evenkeel_program::list::entry)]
    pub zones: Vec<String>,

    /// The cloud provider of the joining cluster [default: the agent's --cluster-provider]
    #[arg(long, env = "EVENKEEL_TOKEN_PROVIDER", value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    pub provider: Option<String>,

    /// A label for the joining cluster. May be repeated
    #[arg(long, env = "EVENKEEL_TOKEN_LABEL", value_name = "KEY=VALUE", value_delimiter = ',', value_parser = parse_label)]
    pub label: Vec<(String, String)>,

    /// Print a manifest to apply in the member cluster instead of a command line. Requires --cluster-name
    #[arg(long, env = "EVENKEEL_TOKEN_MANIFEST", requires = "cluster_name")]
    pub manifest: bool,
    /// Leave the cluster proxy out of the manifest or the command line, so that no user reaches the member's API, logs or exec
    #[arg(long, env = "EVENKEEL_TOKEN_NO_CLUSTER_PROXY")]
    pub no_cluster_proxy: bool,
    /// Give the agent the default roles and the cluster proxy, even if they were narrowed or left out for this cluster before
    #[arg(long, env = "EVENKEEL_TOKEN_RESET_ROLES", requires = "manifest")]
    pub reset_roles: bool,
    /// The agent image in the manifest [default: evenkeel-agent at this version, which must already be on the nodes]
    #[arg(long, env = "EVENKEEL_AGENT_IMAGE", value_name = "IMAGE")]
    pub image: Option<Image>,
    /// How long the token is valid [default: 24h]
    #[arg(long, env = "EVENKEEL_TOKEN_TTL", value_name = "DURATION")]
    pub ttl: Option<Span>,
    /// A description of the token, shown by `token list`
    #[arg(
        long,
        env = "EVENKEEL_TOKEN_DESCRIPTION",
        value_name = "TEXT",
        default_value = ""
    )]
    pub description: String,
    /// The control plane URL that the agent connects to [default: the server's first --advertise name, or its local address]
    #[arg(long, env = "EVENKEEL_TOKEN_SERVER", value_name = "URL", value_parser = server_urls)]
    pub server: Option<String>,
}

/// Parses the agent's `--server`, which may list replicas.
fn server_urls(text: &str) -> Result<String, &'static str> {
    Ok(text
        .split(',')
        .map(https_url)
        .collect::<Result<Vec<_>, _>>()?
        .join(","))
}

fn parse_label(text: &str) -> Result<(String, String), &'static str> {
    let (key, value) = text.split_once('=').ok_or("expected KEY=VALUE")?;
    Ok((key.trim().to_owned(), value.trim().to_owned()))
}

#[derive(Debug, Args)]
pub struct DeleteFlags {
    #[command(flatten)]
    pub data: Connection,
    /// The token ID, which is the part of the token before the dot
    #[arg(value_name = "ID")]
    pub id: String,
}

/// An error of `token`.
#[derive(Debug, thiserror::Error)]
pub enum TokenCommandError {
    #[error(transparent)]
    Remote(#[from] AdminClientError),
    #[error(transparent)]
    Token(#[from] TokenError),
    #[error("failed to read the ConfigMap kube-public/cluster-info: {0}")]
    ClusterInfo(String),
    #[error("--region, --zones, --provider or --label: {0}")]
    Attributes(AdminClientError),
    #[error("{0:?} is not a token ID: expected six lower-case letters or digits")]
    Id(String),
}

/// Runs a `token` subcommand, and returns the text for standard output.
pub(crate) async fn run(command: &TokenCommand) -> Result<String, TokenCommandError> {
    match &command.command {
        TokenAction::Create(flags) => create(flags).await,
        TokenAction::List(data) => list(data).await,
        TokenAction::Delete(flags) => delete(flags).await,
    }
}

async fn create(flags: &CreateFlags) -> Result<String, TokenCommandError> {
    let token = NewToken {
        description: flags.description.clone(),
        ttl: Some(flags.ttl.map_or(token::DEFAULT_TTL, |ttl| ttl.0)),
        cluster: flags.cluster_name.clone(),
        uses: flags.uses,
        attributes: ClusterAttributes {
            provider: flags.provider.clone(),
            region: flags.region.clone(),
            zones: flags.zones.clone(),
            labels: flags.label.iter().cloned().collect(),
        },
    };
    let issued = token.issue(clock::now())?;
    let client = flags.data.open().await?;
    let info = client
        .call(Method::GET, CLUSTER_INFO, None, REQUEST_TIMEOUT)
        .await?;
    let info = ClusterInfo::read(&info).map_err(TokenCommandError::ClusterInfo)?;
    if token.attributes != ClusterAttributes::default() {
        // A dry run finds an invalid value now, and not when the cluster joins.
        let cluster = token
            .attributes
            .cluster(&format!("token-{}", issued.token.id));
        let checked = client
            .call(
                Method::POST,
                DRY_RUN_CLUSTER,
                Some(&cluster),
                REQUEST_TIMEOUT,
            )
            .await;
        checked.map_err(TokenCommandError::Attributes)?;
    }
    let narrowing = narrowing(&client, flags).await?;
    let secret: Value = serde_json::from_str(issued.secret())
        .map_err(|error| TokenCommandError::ClusterInfo(error.to_string()))?;
    client
        .call(
            Method::POST,
            token::SECRETS_PATH,
            Some(&secret),
            REQUEST_TIMEOUT,
        )
        .await?;
    let joining = JoinConfig {
        server: flags
            .server
            .as_deref()
            .unwrap_or_else(|| public_url(&info, &client)),
        token: &issued,
        ca_pin: &info.pin,
        cluster: flags.cluster_name.as_deref(),
        image: flags.image.as_ref().map_or(AGENT_IMAGE, |image| &image.0),
    };
    let mut warnings = Vec::new();
    if flags.manifest && joining.server.split(',').any(is_loopback) {
        warnings.push(format!(
            "the agent will dial {}, which inside its pod is the pod itself. Start the control plane with --advertise NAME[:PORT], \
             an address that the member can reach, and create the manifest again.", joining.server));
    }
    if narrowing.keeps_roles {
        warnings.push(format!(
            "this manifest leaves out the roles evenkeel-agent-deliver and evenkeel-agent-proxy, because those of {} were narrowed or its \
             agent does not say. For the default roles, or for a member that has none, pass --reset-roles.", flags.cluster_name.as_deref().unwrap_or_default()));
    }
    if !flags.manifest {
        return Ok(joining.command()
            + if narrowing.is_without_proxy {
                " --cluster-proxy=false"
            } else {
                ""
            });
    }
    let mut manifest = String::new();
    for warning in warnings {
        eprintln!("\nWARNING: {warning}\n");
        let _ = writeln!(manifest, "# WARNING: {warning}");
    }
    Ok(manifest + joining.manifest(&narrowing.template()).trim_end())
}

/// Returns the URL for other machines: the advertised one, or the one that works for this command if none is advertised.
pub(super) fn public_url<'a>(info: &'a ClusterInfo, client: &'a AdminClient) -> &'a str {
    let is_usable = !is_loopback(client.server()) && client.config().tls_server_name.is_none();
    if is_loopback(&info.server) && is_usable {
        client
            .server()
            .trim_end_matches(evenkeel_control_plane_proxy::FLEET_PATH)
    } else {
        &info.server
    }
}

/// Returns what the output must leave out, so that it widens nothing for a cluster that has joined before.
async fn narrowing(
    client: &AdminClient,
    flags: &CreateFlags,
) -> Result<Narrowing, AdminClientError> {
    let mut narrowing = Narrowing::default();
    if let Some(name) = flags
        .cluster_name
        .as_ref()
        .filter(|_| flags.manifest && !flags.reset_roles)
    {
        let record = format!(
            "/api/v1/namespaces/{CLUSTER_NAMESPACE}/configmaps/{}",
            Narrowing::record_name(name)
        );
        narrowing = match client.find(&format!("{CLUSTERS}/{name}")).await? {
            Some(cluster) if cluster["spec"]["id"].is_string() => Narrowing::of_cluster(&cluster),
            _ => client
                .find(&record)
                .await?
                .map_or(narrowing, |record| Narrowing::of_record(&record)),
        };
    }
    narrowing.is_without_proxy |= flags.no_cluster_proxy;
    Ok(narrowing)
}

async fn list(data: &Connection) -> Result<String, TokenCommandError> {
    let client = data.open().await?;
    let secrets = client
        .call(Method::GET, token::SECRETS_PATH, None, REQUEST_TIMEOUT)
        .await?;
    let mut rows = Vec::new();
    for (record, secret) in token::tokens_in_list(&secrets) {
        let expires = record.expiration.map_or_else(
            || "never".to_owned(),
            |time| time.strftime("%Y-%m-%dT%H:%M:%SZ").to_string(),
        );
        let left = TokenUses::of(secret)
            .and_then(|token| Some(token.max?.saturating_sub(token.uses.len())));
        let unbound = left.map_or_else(|| "<any new>".to_owned(), |left| format!("<{left} more>"));
        let cluster = token::bound_cluster(&record).unwrap_or(&unbound);
        rows.push([
            record.id.clone(),
            cluster.to_owned(),
            expires,
            record.description.clone(),
        ]);
    }
    let titles = ["ID", "CLUSTER", "EXPIRES", "DESCRIPTION"];
    Ok(crate::terminal::table(titles, rows.into_iter()).join("\n"))
}

async fn delete(flags: &DeleteFlags) -> Result<String, TokenCommandError> {
    let is_id = flags.id.len() == 6
        && flags
            .id
            .bytes()
            .all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit());
    if !is_id {
        return Err(TokenCommandError::Id(flags.id.clone()));
    }
    let client = flags.data.open().await?;
    let path = token::secret_path(&flags.id);
    client
        .call(Method::DELETE, &path, None, REQUEST_TIMEOUT)
        .await?;
    Ok(format!("token {} deleted", flags.id))
}
