//! `simulate cloud`: runs the simulated cloud, and sends commands to its console.
//!
//!   simulate cloud serve --listen 127.0.0.1:8970 --cluster-takes 30s --pool-takes 10s
//!   simulate cloud variables                              the environment that points a control plane at this cloud
//!   simulate cloud edit NAME /tags/team '"red"'
//!   simulate cloud edit NAME --pool blue /scalingConfig/maxSize 9 --takes 20s
//!   simulate cloud finish NAME                            completes the cluster's running operations
//!   simulate cloud fault '{"kind": "refused", "status": 429, "code": "ThrottlingException", "times": 5}'
//!   simulate cloud google-key robot@example.com           creates a service account key
//!   simulate cloud show NAME
//!   simulate cloud log

use std::{collections::BTreeMap, io::Write as _, net::SocketAddr, sync::Arc};

use bytes::Bytes;
use clap::{Args, Subcommand};
use evenkeel_cloud::transport::{HttpClient, Limits, TransportError, TrustError, TrustStore};
use evenkeel_simulate::{
    clock::now,
    cloud::{Cloud, Edit, Settings, variables},
};
use http::{Method, Request};
use humantime::Duration as Span;
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;

/// Simulate AKS, EKS and GKE in one process, with a console for out-of-band changes to clusters.
#[derive(Args)]
pub struct Flags {
    /// URL of the simulated cloud that the subcommands other than `serve` use.
    #[arg(long, global = true, default_value = "http://127.0.0.1:8970")]
    console: String,
    #[command(subcommand)]
    what: CloudCommand,
}

#[derive(Subcommand)]
enum CloudCommand {
    /// Serve the cloud APIs until interrupted.
    Serve {
        /// Address to listen on.
        #[arg(long, default_value = "127.0.0.1:8970")]
        listen: SocketAddr,
        /// Duration of a cluster operation.
        #[arg(long, default_value = "20s")]
        cluster_takes: Span,
        /// Duration of an operation on a node pool, node group or add-on.
        #[arg(long, default_value = "10s")]
        pool_takes: Span,
        /// Number of items per page of a list.
        #[arg(long, default_value_t = 100)]
        page: usize,
        /// An AWS access key that signatures are verified against, as ID:SECRET. May be repeated.
        #[arg(long = "key", value_parser = parse_credentials, default_value = "AKIATESTCLOUD:test-cloud-secret")]
        keys: Vec<(String, String)>,
        /// An Azure application's credentials, as ID:SECRET. May be repeated.
        #[arg(long = "application", value_parser = parse_credentials, default_value = "test-cloud:test-cloud-secret")]
        applications: Vec<(String, String)>,
    },
    /// Print the environment variables that point a control plane at this cloud.
    Variables,
    /// Set the field at a JSON pointer in a cluster or one of its node pools. The value `null` removes the field.
    Edit {
        cluster: String,
        pointer: String,
        /// The new value, as JSON.
        #[arg(value_parser = document)]
        value: Value,
        #[arg(long)]
        pool: Option<String>,
        /// Duration of the edit, during which clients see a running operation.
        #[arg(long, default_value = "0s")]
        takes: Span,
    },
    /// Complete the running operations of a cluster immediately.
    Finish { cluster: String },
    /// Inject a fault into the next matching requests.
    Fault {
        /// JSON: kind (refused, unheard, lost, late, fails), method, path, times, status, code, message, seconds.
        #[arg(value_parser = document)]
        fault: Value,
    },
    /// Create and print a Google service account key.
    GoogleKey { email: String },
    /// Print the full state of a cluster.
    Show { cluster: String },
    /// Print all requests so far.
    Log,
}

fn parse_credentials(text: &str) -> Result<(String, String), &'static str> {
    let (id, secret) = text.split_once(':').ok_or("expected ID:SECRET")?;
    Ok((id.to_owned(), secret.to_owned()))
}

fn document(text: &str) -> Result<Value, serde_json::Error> {
    serde_json::from_str(text)
}

#[derive(Debug, thiserror::Error)]
pub enum CloudCommandError {
    #[error("failed to listen: {0}")]
    Listen(#[from] std::io::Error),
    #[error(transparent)]
    Trust(#[from] TrustError),
    #[error("failed to reach the console: {0}")]
    Console(#[from] TransportError),
    #[error("invalid --console address: {0}")]
    Url(#[from] http::Error),
    #[error("invalid --console address: {0}")]
    Address(#[from] std::net::AddrParseError),
    #[error("the console returned {0}: {1}")]
    Rejected(u16, String),
}

pub async fn run(args: Flags) -> Result<(), CloudCommandError> {
    let ask =
        |method, path: String, body: Value| call_console(args.console.clone(), method, path, body);
    match args.what {
        CloudCommand::Serve {
            listen,
            cluster_takes,
            pool_takes,
            page,
            keys,
            applications,
        } => {
            let cloud = Cloud::new(Settings {
                cluster: *cluster_takes,
                group: *pool_takes,
                page,
                keys: BTreeMap::from_iter(keys),
                applications: BTreeMap::from_iter(applications),
                clock: Arc::new(now),
            });
            let listener = TcpListener::bind(listen).await?;
            println!("serving at http://{}", listener.local_addr()?);
            let stop = CancellationToken::new();
            let served = tokio::spawn(cloud.serve(listener, stop.clone()));
            tokio::signal::ctrl_c().await?;
            stop.cancel();
            // The server was asked to stop, so its result is irrelevant.
            let _ = served.await;
            Ok(())
        }
        CloudCommand::Variables => {
            let address = args.console.rsplit('/').next().unwrap_or_default();
            for (name, value) in variables(address.parse()?) {
                println!("{name}={value}");
            }
            Ok(())
        }
        CloudCommand::Edit {
            cluster,
            pointer,
            value,
            pool,
            takes,
        } => {
            let edit = Edit {
                pool,
                set: BTreeMap::from([(pointer, value)]),
                seconds: takes.as_secs(),
            };
            let path = format!("/console/clusters/{cluster}");
            ask(Method::POST, path, json!(edit)).await
        }
        CloudCommand::Finish { cluster } => {
            let path = format!("/console/clusters/{cluster}/finish");
            ask(Method::POST, path, Value::Null).await
        }
        CloudCommand::Fault { fault } => ask(Method::POST, "/console/faults".into(), fault).await,
        CloudCommand::GoogleKey { email } => {
            let path = format!("/console/google-keys/{email}");
            ask(Method::POST, path, Value::Null).await
        }
        CloudCommand::Show { cluster } => {
            let path = format!("/console/clusters/{cluster}");
            ask(Method::GET, path, Value::Null).await
        }
        CloudCommand::Log => ask(Method::GET, "/console/log".into(), Value::Null).await,
    }
}

/// Returns the full state of a cluster.
pub async fn state_of(console: &str, cluster: &str) -> Result<Value, CloudCommandError> {
    send(
        console,
        Method::GET,
        &format!("/console/clusters/{cluster}"),
        &Value::Null,
    )
    .await
}

/// Sends a request to the console, and prints the response unless it is empty.
async fn call_console(
    console: String,
    method: Method,
    path: String,
    body: Value,
) -> Result<(), CloudCommandError> {
    let document = send(&console, method, &path, &body).await?;
    if !document.is_null() && document != json!({}) {
        // The reader may have closed the pipe.
        let _ = writeln!(std::io::stdout(), "{document:#}");
    }
    Ok(())
}

async fn send(
    console: &str,
    method: Method,
    path: &str,
    body: &Value,
) -> Result<Value, CloudCommandError> {
    let http = HttpClient::new(&TrustStore::new(None)?, None, Limits::default());
    let request = Request::builder()
        .method(method)
        .uri(format!("{}{path}", console.trim_end_matches('/')))
        .body(Bytes::from(body.to_string()))?;
    let response = http.send(request).await?;
    let document = serde_json::from_slice::<Value>(&response.body).unwrap_or_default();
    if !response.status.is_success() {
        let message = document["message"].as_str().unwrap_or_default().to_owned();
        return Err(CloudCommandError::Rejected(
            response.status.as_u16(),
            message,
        ));
    }
    Ok(document)
}
