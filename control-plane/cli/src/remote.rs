//! A client for a running control plane, and the flags that name one.

use std::{
    path::{Path, PathBuf},
    time::Duration,
};

use bytes::Bytes;
use clap::Args;
use evenkeel_control_plane_common::admin_route::Operation;
use evenkeel_control_plane_identity::pki::kubeconfig::FLEET_PATH;
use evenkeel_control_plane_server::config::advertise::is_loopback;
use evenkeel_member::client::error_chain;
use evenkeel_program::dial::{ProxyError, proxy_url};
use http::{Method, Request, Response, StatusCode, header};
use http_body_util::{BodyExt, Limited};
use hyper_util::client::proxy::matcher::Matcher;
use kube::{
    client::Body,
    config::{Config, Kubeconfig},
};
use serde::{Serialize, de::DeserializeOwned};
use serde_json::Value;

/// The timeout of one request to the control plane.
pub(crate) const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
pub(crate) const CLUSTERS: &str = "/apis/cluster.karmada.io/v1alpha1/clusters";
/// The timeout for the TCP connection and the TLS handshake.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// The maximum size of a response body, in bytes.
const MAX_RESPONSE_BYTES: usize = 64 << 20;
const KUBECTLS: &str = "the kubeconfig of kubectl";
const PAGE_SIZE: usize = 250;

/// The control plane that a command is for. Without a flag it is that of kubectl's current context.
#[derive(Clone, Debug, Args)]
pub struct Connection {
    /// The data directory of a control plane on this machine
    #[arg(long, env = "EVENKEEL_DATA_DIR", value_name = "DIR")]
    pub data_dir: Option<PathBuf>,
    /// A kubeconfig of the control plane, in place of --data-dir [default: that of kubectl]
    #[arg(long, env = "EVENKEEL_KUBECONFIG", value_name = "FILE")]
    pub kubeconfig: Option<PathBuf>,
    /// The context in the kubeconfig [default: its current context]
    #[arg(long, env = "EVENKEEL_CONTEXT", value_name = "NAME")]
    pub context: Option<String>,
}

impl Connection {
    /// Returns the data directory, unless the kubeconfig counts. If both are set, a flag overrides the other's variable.
    pub(crate) fn local(&self) -> Result<Option<&Path>, AdminClientError> {
        let (Some(directory), Some(_)) = (&self.data_dir, &self.kubeconfig) else {
            return Ok(self.data_dir.as_deref());
        };
        let is_typed = |flag: &str| {
            std::env::args_os().any(|word| word.to_string_lossy().split('=').next() == Some(flag))
        };
        match (is_typed("--data-dir"), is_typed("--kubeconfig")) {
            (false, true) => Ok(None),
            (true, false) => Ok(Some(directory)),
            _ => Err(AdminClientError::Config(
                "--data-dir and --kubeconfig both name a control plane: set only one".to_owned(),
            )),
        }
    }

    pub(crate) async fn open(&self) -> Result<AdminClient, AdminClientError> {
        if let Some(directory) = self.local()? {
            if self.context.is_some() {
                let why = "--context needs a kubeconfig, and --data-dir is set";
                return Err(AdminClientError::Config(why.to_owned()));
            }
            return AdminClient::open(directory);
        }
        let context = self.context.as_deref();
        let (source, mut client) = match &self.kubeconfig {
            Some(path) => (
                "--kubeconfig",
                AdminClient::from_kubeconfig("--kubeconfig", path, context)?,
            ),
            None => (KUBECTLS, AdminClient::from_kubectl(context)?),
        };
        if let Some(server) = client.server.strip_suffix(FLEET_PATH) {
            let mut config = client.config.clone();
            config.cluster_url = server.parse().unwrap_or(config.cluster_url);
            client = AdminClient::new(config)
                .map_err(|error| AdminClientError::Config(error.to_string()))?;
        }
        // A member cluster would accept a bootstrap token too.
        match client.find("/apis/topology.evenkeel.io").await? {
            Some(_) => Ok(client),
            None => Err(AdminClientError::Config(format!(
                "{source}: {} is not an Evenkeel control plane: check the file and --context",
                client.server
            ))),
        }
    }
}

/// An error of a request to the running control plane.
#[derive(Debug, thiserror::Error)]
pub enum AdminClientError {
    #[error("{0}")]
    Config(String),
    #[error("cannot reach {server}: {error}; {advice}", advice = advice(error))]
    Unreachable { server: String, error: String },
    #[error("request to {server} failed: {error}")]
    Transport { server: String, error: String },
    #[error("{message} ({code})")]
    Rejected { code: StatusCode, message: String },
}

fn advice(error: &str) -> &'static str {
    let causes = [
        (
            "not valid for name",
            "add that name to the control plane's --advertise",
        ),
        (
            "UnknownIssuer",
            "the kubeconfig has another CA than the server, or a proxy ends TLS",
        ),
        (
            "BadSignature",
            "the kubeconfig has another CA than the server, so get a new one",
        ),
        (
            "xpired",
            "a certificate has expired or a clock is wrong; if it is yours, get a new kubeconfig",
        ),
        (
            "not valid yet",
            "the clock of this machine or of the server is wrong",
        ),
        (
            "alert",
            "the server does not accept the kubeconfig's certificate, so get a new one",
        ),
    ];
    causes
        .iter()
        .find(|(cause, _)| error.contains(cause))
        .map_or("is it running?", |(_, advice)| advice)
}

/// As for kubectl, `HTTPS_PROXY` serves unless the kubeconfig has a proxy, the server is on loopback, or `NO_PROXY` lists it.
pub(crate) fn use_proxy_of_environment(config: &mut Config) -> Result<(), ProxyError> {
    let server = config.cluster_url.to_string();
    let is_direct = is_loopback(server.trim_end_matches('/'))
        || Matcher::from_env().intercept(&config.cluster_url).is_none();
    if config.proxy_url.is_some() || is_direct {
        return Ok(());
    }
    let variable = |name| std::env::var(name).ok().filter(|url| !url.is_empty());
    if let Some(url) = variable("HTTPS_PROXY").or_else(|| variable("https_proxy")) {
        config.proxy_url = Some(proxy_url(&url)?);
    }
    Ok(())
}

/// A client of an API server.
pub struct AdminClient {
    server: String,
    client: kube::Client,
    config: Config,
}

impl AdminClient {
    /// Reads `admin.kubeconfig` of a data directory.
    pub(crate) fn open(data_dir: &Path) -> Result<Self, AdminClientError> {
        let path = data_dir.join("admin.kubeconfig");
        if let Err(error) = std::fs::File::open(&path) {
            let advice = match error.kind() {
                std::io::ErrorKind::PermissionDenied => {
                    "run this as the owner of the data directory, or use --kubeconfig"
                }
                _ => "is this the data directory of a control plane that was started?",
            };
            return Err(AdminClientError::Config(format!(
                "failed to read {}: {error}; {advice}",
                path.display()
            )));
        }
        Self::read("--data-dir", &path, None, false)
    }

    /// Reads the kubeconfig that `flag` names.
    pub(crate) fn from_kubeconfig(
        flag: &str,
        path: &Path,
        context: Option<&str>,
    ) -> Result<Self, AdminClientError> {
        Self::read(flag, path, context, true)
    }

    /// Reads the files of `$KUBECONFIG`, or else `~/.kube/config`.
    fn from_kubectl(context: Option<&str>) -> Result<Self, AdminClientError> {
        let listed = std::env::var_os("KUBECONFIG").unwrap_or_default();
        let mut paths: Vec<_> = std::env::split_paths(&listed).collect();
        if listed.is_empty() {
            paths = vec![
                std::env::home_dir()
                    .unwrap_or_default()
                    .join(".kube/config"),
            ];
        }
        // kubectl ignores the files that do not exist.
        if paths.iter().any(|path| path.exists()) {
            paths.retain(|path| path.exists());
        }
        let mut file = Kubeconfig::default();
        for path in paths {
            let invalid = |error: &(dyn std::error::Error + 'static)| {
                AdminClientError::Config(format!(
                    "name the control plane with --data-dir or --kubeconfig; {KUBECTLS}: {}: {}",
                    path.display(),
                    error_chain(error)
                ))
            };
            evenkeel_program::text::check(&path).map_err(|error| invalid(&error))?;
            file = Kubeconfig::read_from(&path)
                .and_then(|next| file.merge(next))
                .map_err(|error| invalid(&error))?;
        }
        Self::load(KUBECTLS, &file, context, true)
    }

    fn read(
        flag: &str,
        path: &Path,
        context: Option<&str>,
        is_remote: bool,
    ) -> Result<Self, AdminClientError> {
        let source = format!("{flag}: {}", path.display());
        let invalid = |error: &(dyn std::error::Error + 'static)| {
            AdminClientError::Config(format!("{source}: {}", error_chain(error)))
        };
        evenkeel_program::text::check(path).map_err(|error| invalid(&error))?;
        let file = Kubeconfig::read_from(path).map_err(|error| invalid(&error))?;
        Self::load(&source, &file, context, is_remote)
    }

    fn load(
        source: &str,
        file: &Kubeconfig,
        context: Option<&str>,
        is_remote: bool,
    ) -> Result<Self, AdminClientError> {
        let invalid = |error: &(dyn std::error::Error + 'static)| {
            AdminClientError::Config(format!("{source}: {}", error_chain(error)))
        };
        let contexts: Vec<_> = file
            .contexts
            .iter()
            .map(|named| named.name.as_str())
            .collect();
        let chosen = context
            .or(file.current_context.as_deref())
            .unwrap_or_default();
        if !contexts.contains(&chosen) {
            let missing = if chosen.is_empty() {
                "no current context".to_owned()
            } else {
                format!("no context {chosen:?}")
            };
            return Err(invalid(&std::io::Error::other(format!(
                "the file has {missing}; its contexts are {contexts:?}"
            ))));
        }
        let mut config = evenkeel_member::kubeconfig::settings(file, context)
            .map_err(|error| invalid(&error))?;
        if is_remote {
            use_proxy_of_environment(&mut config).map_err(|error| invalid(&error))?;
        }
        (
            config.connect_timeout,
            config.read_timeout,
            config.default_retry,
        ) = (Some(CONNECT_TIMEOUT), None, false);
        Self::new(config).map_err(|error| invalid(&error))
    }

    fn new(config: Config) -> Result<Self, kube::Error> {
        Ok(Self {
            server: config
                .cluster_url
                .to_string()
                .trim_end_matches('/')
                .to_owned(),
            client: kube::Client::try_from(config.clone())?,
            config,
        })
    }

    /// Returns a client with the same credentials for another URL of the server.
    pub(crate) fn at(&self, server: &str) -> Result<Self, AdminClientError> {
        let invalid = |error: String| AdminClientError::Config(format!("{server}: {error}"));
        let cluster_url = server
            .parse()
            .map_err(|error: http::uri::InvalidUri| invalid(error.to_string()))?;
        let mut config = self.config.clone();
        (config.cluster_url, config.tls_server_name) = (cluster_url, None);
        Self::new(config).map_err(|error| invalid(error.to_string()))
    }

    /// Returns the URL of the server.
    pub(crate) fn server(&self) -> &str {
        &self.server
    }

    /// Returns what the kubeconfig says about the server and the user.
    pub(crate) fn config(&self) -> &Config {
        &self.config
    }

    /// Runs an administrative operation.
    pub(crate) async fn run<O: Operation, T: DeserializeOwned>(
        &self,
        request: &O::Request,
    ) -> Result<T, AdminClientError>
    where
        O::Request: Serialize,
    {
        let response = self
            .call(
                Method::POST,
                O::PATH,
                Some(&serde_json::json!(request)),
                REQUEST_TIMEOUT,
            )
            .await?;
        serde_json::from_value(response).map_err(|error| self.failed(&error))
    }

    pub(crate) async fn get(&self, path: &str) -> Result<Value, AdminClientError> {
        self.call(Method::GET, path, None, REQUEST_TIMEOUT).await
    }

    /// Gets an object, or returns `None` if it does not exist.
    pub(crate) async fn find(&self, path: &str) -> Result<Option<Value>, AdminClientError> {
        match self.get(path).await {
            Err(AdminClientError::Rejected {
                code: StatusCode::NOT_FOUND,
                ..
            }) => Ok(None),
            found => found.map(Some),
        }
    }

    /// Deletes an object if it exists.
    pub(crate) async fn delete(&self, path: &str) -> Result<(), AdminClientError> {
        match self.call(Method::DELETE, path, None, REQUEST_TIMEOUT).await {
            Ok(_)
            | Err(AdminClientError::Rejected {
                code: StatusCode::NOT_FOUND,
                ..
            }) => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// Lists a collection in pages, and returns what `keep` makes of its objects.
    pub(crate) async fn list<T>(
        &self,
        path: &str,
        mut keep: impl FnMut(&Value) -> Option<T>,
    ) -> Result<Vec<T>, AdminClientError> {
        let (mut kept, mut next) = (Vec::new(), String::new());
        loop {
            let page = self
                .get(&format!(
                    "{path}{}limit={PAGE_SIZE}&continue={next}",
                    if path.contains('?') { '&' } else { '?' }
                ))
                .await?;
            kept.extend(
                page["items"]
                    .as_array()
                    .into_iter()
                    .flatten()
                    .filter_map(&mut keep),
            );
            next = evenkeel_member::watcher::escape(
                page["metadata"]["continue"].as_str().unwrap_or_default(),
            );
            if next.is_empty() {
                return Ok(kept);
            }
        }
    }

    /// Sends one request of JSON, which for PATCH is a merge patch.
    pub(crate) async fn call(
        &self,
        method: Method,
        path: &str,
        body: Option<&Value>,
        timeout: Duration,
    ) -> Result<Value, AdminClientError> {
        let response = self.fetch(method, path, body, timeout).await?;
        Ok(serde_json::from_slice(response.body()).unwrap_or(Value::Null))
    }

    /// Sends one request, and reads the whole response.
    pub(crate) async fn fetch(
        &self,
        method: Method,
        path: &str,
        body: Option<&Value>,
        timeout: Duration,
    ) -> Result<Response<Bytes>, AdminClientError> {
        let fetching = async {
            let (head, body) = self.send(method, path, body).await?.into_parts();
            Ok(Response::from_parts(head, self.collect(body).await?))
        };
        let late = |_| {
            self.failed(&format!(
                "no response within {}",
                humantime::format_duration(timeout)
            ))
        };
        tokio::time::timeout(timeout, fetching)
            .await
            .map_err(late)?
    }

    /// Sends one request without a timeout. An unsuccessful response becomes an error with the message of its Status.
    pub(crate) async fn send(
        &self,
        method: Method,
        path: &str,
        body: Option<&Value>,
    ) -> Result<Response<Body>, AdminClientError> {
        let content_type = if method == Method::PATCH {
            "application/merge-patch+json"
        } else {
            "application/json"
        };
        let request = Request::builder()
            .method(method)
            .uri(path)
            .header(header::ACCEPT, "application/json, */*")
            .header(header::CONTENT_TYPE, content_type)
            .header(
                header::USER_AGENT,
                concat!("evenkeel-control-plane/", env!("CARGO_PKG_VERSION")),
            )
            .body(Body::from(
                body.map_or_default(Value::to_string).into_bytes(),
            ))
            .map_err(|error| self.failed(&error))?;
        let response = self.client.send(request).await.map_err(|error| {
            let root = std::iter::successors(Some(&error as &dyn std::error::Error), |error| {
                error.source()
            })
            .last();
            AdminClientError::Unreachable {
                server: self.server.clone(),
                error: root.map_or_default(ToString::to_string),
            }
        })?;
        let code = response.status();
        if code.is_success() {
            return Ok(response);
        }
        let bytes = self.collect(response.into_body()).await?;
        let status: Value = serde_json::from_slice(&bytes).unwrap_or_default();
        let message = status["message"].as_str().map_or_else(
            || String::from_utf8_lossy(&bytes).trim().to_owned(),
            str::to_owned,
        );
        Err(AdminClientError::Rejected { code, message })
    }

    async fn collect(&self, body: Body) -> Result<Bytes, AdminClientError> {
        let collected = Limited::new(body, MAX_RESPONSE_BYTES).collect().await;
        Ok(collected.map_err(|error| self.failed(&error))?.to_bytes())
    }

    fn failed(&self, error: &impl ToString) -> AdminClientError {
        AdminClientError::Transport {
            server: self.server.clone(),
            error: error.to_string(),
        }
    }
}

/// Parses the name of a cluster, which becomes part of paths.
pub(crate) fn cluster_name(text: &str) -> Result<String, String> {
    evenkeel_shared::validate::names::dns_label(text)
        .into_iter()
        .next()
        .map_or_else(|| Ok(text.to_owned()), Err)
}

/// Parses the URL of a server, which becomes part of manifests and command lines.
pub(crate) fn https_url(text: &str) -> Result<String, &'static str> {
    let text = text.trim();
    let is_plain = text
        .bytes()
        .all(|byte| byte.is_ascii_alphanumeric() || b"-._~%:/[]".contains(&byte));
    let is_valid = is_plain
        && text
            .parse::<http::Uri>()
            .is_ok_and(|url| url.scheme_str() == Some("https"));
    is_valid
        .then(|| text.to_owned())
        .ok_or("expected an https URL without a query, such as https://fleet.example.com:6443")
}

/// Returns a string in an object, or the empty string.
pub(crate) fn text<'a>(object: &'a Value, pointer: &str) -> &'a str {
    object
        .pointer(pointer)
        .and_then(Value::as_str)
        .unwrap_or_default()
}

/// Returns a condition of an object, or null.
pub(crate) fn condition<'a>(object: &'a Value, type_: &str) -> &'a Value {
    let mut conditions = object["status"]["conditions"]
        .as_array()
        .into_iter()
        .flatten();
    conditions
        .find(|condition| condition["type"] == type_)
        .unwrap_or(&Value::Null)
}
