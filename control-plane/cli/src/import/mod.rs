//! The `import karmada` command. It only reads from Karmada, and never changes an object that exists here.
//!
//! `server` lists Karmada's objects, `plan` chooses, cleans and orders them, `earlier` converts what only
//! Karmada takes, and this file creates them and reports.

mod earlier;
mod plan;
mod server;

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Write as _,
    path::PathBuf,
    time::Duration,
};

use clap::{Args, Subcommand};
use evenkeel_interpreter::builtin::default_account;
use evenkeel_member::client::RequestError;
use futures::StreamExt as _;
use serde_json::{Value, json};

use self::{
    plan::{Item, Plan, Stage},
    server::{Resource, Server},
};
use super::DataDir;

/// The number of objects that are created at once.
const CONCURRENCY: usize = 8;
/// How often a create is tried while the server is busy or does not serve a new CRD yet.
const MAX_ATTEMPTS: usize = 20;
const RETRY_DELAY: Duration = Duration::from_millis(250);

#[derive(Debug, Subcommand)]
pub enum ImportCommand {
    /// Copy Karmada's clusters, templates, policies, customizations and bindings, and keep every placement
    Karmada(KarmadaFlags),
}

#[derive(Debug, Args)]
pub struct KarmadaFlags {
    #[command(flatten)]
    pub data: DataDir,
    /// A kubeconfig for Karmada's API server that may list everything
    #[arg(long, env = "EVENKEEL_IMPORT_KUBECONFIG", value_name = "FILE")]
    pub kubeconfig: PathBuf,
    /// The context in that kubeconfig [default: its current context]
    #[arg(long, env = "EVENKEEL_IMPORT_CONTEXT", value_name = "NAME")]
    pub context: Option<String>,
    /// Validate the objects and print the report, but create nothing
    #[arg(long, env = "EVENKEEL_IMPORT_DRY_RUN")]
    pub dry_run: bool,
}

/// An error of `import`.
#[derive(Debug, thiserror::Error)]
pub enum ImportError {
    #[error("{0}")]
    Server(String),
    #[error("the import is incomplete:\n{0}")]
    Incomplete(String),
    #[error(
        "nothing is imported, because these rules would stop protecting the fleet. Replace them in Karmada, and import again:\n  {0}"
    )]
    LostGuards(String),
}

/// The outcome of an import.
#[derive(Default)]
struct Report {
    /// The numbers of created and of existing objects, by kind.
    counts: BTreeMap<String, (usize, usize)>,
    notes: Vec<String>,
    left_behind: Vec<String>,
    failures: Vec<String>,
}

impl Report {
    fn render(&self, dry_run: bool) -> String {
        let titles = [
            "KIND",
            if dry_run { "TO CREATE" } else { "CREATED" },
            "EXISTING",
        ];
        let rows = self.counts.iter().map(|(kind, (created, existing))| {
            [kind.clone(), created.to_string(), existing.to_string()]
        });
        let mut text = crate::terminal::table(titles, rows).join("\n") + "\n";
        for (title, lines) in [
            ("Notes", &self.notes),
            ("Cannot be imported", &self.left_behind),
            ("Failed", &self.failures),
        ] {
            if !lines.is_empty() {
                let _ = writeln!(text, "\n{title}:\n  {}", lines.join("\n  "));
            }
        }
        text.trim_end().to_owned()
    }
}

/// Runs the import, and returns the text for standard output.
pub(crate) async fn run(
    ImportCommand::Karmada(flags): &ImportCommand,
) -> Result<String, ImportError> {
    let source = Server::connect("--kubeconfig", &flags.kubeconfig, flags.context.as_deref())?;
    let target = Server::connect(
        "--data-dir",
        &flags.data.data_dir.join("admin.kubeconfig"),
        None,
    )?;
    let (served, _) = target.resources().await?;
    let (objects, unread) = source.objects().await?;
    let Plan {
        items,
        notes,
        left_behind,
        unplaceable,
        lost_guards,
    } = plan::plan(objects, &served);
    if !lost_guards.is_empty() {
        return Err(ImportError::LostGuards(lost_guards.join("\n  ")));
    }
    let mut report = Report {
        notes,
        left_behind,
        ..Report::default()
    };
    report.left_behind.extend(unread);

    let mut failed_bindings = BTreeSet::from_iter(unplaceable);
    let mut lacks_rules = false;
    for stage in items.chunk_by(|a, b| a.stage == b.stage) {
        // Members would get manifests without the override, or workloads in other clusters than their own.
        if lacks_rules && stage[0].stage >= Stage::Bindings && !flags.dry_run {
            report.failures.push("No binding, template or propagation policy was imported. Fix the above, and run the command again.".into());
            break;
        }
        let (blocked, ready): (Vec<_>, Vec<_>) = stage
            .iter()
            .partition(|item| failed_bindings.contains(&item.template));
        report.failures.extend(blocked.iter().map(|item| {
            format!("{item}: its binding is not imported, so it would be placed anew")
        }));
        let created = ready
            .into_iter()
            .map(async |item| (item, create(&target, item, flags.dry_run).await));
        for (item, outcome) in futures::stream::iter(created)
            .buffered(CONCURRENCY)
            .collect::<Vec<_>>()
            .await
        {
            match outcome {
                Ok(is_new) => {
                    let (created, existing) =
                        report.counts.entry(item.resource.to_string()).or_default();
                    *(if is_new { created } else { existing }) += 1;
                }
                Err(failure) => {
                    failed_bindings
                        .extend((item.stage == Stage::Bindings).then(|| item.template.clone()));
                    lacks_rules |= matches!(item.stage, Stage::Clusters | Stage::Rules);
                    report.failures.push(format!("{item}: {failure}"));
                }
            }
        }
    }
    let text = report.render(flags.dry_run);
    if report.failures.is_empty() {
        Ok(text)
    } else {
        Err(ImportError::Incomplete(text))
    }
}

/// Creates an object. Returns false if it exists.
async fn create(target: &Server, item: &Item, dry_run: bool) -> Result<bool, RequestError> {
    let (resource, metadata) = (&item.resource, &item.object["metadata"]);
    let (namespace, name) = (
        metadata["namespace"].as_str(),
        metadata["name"].as_str().unwrap_or_default(),
    );
    let path = resource.object_path(namespace, name);
    if dry_run {
        return match target.client.find::<Value>(&path).await? {
            Some(_) => Ok(false),
            None => validate(target, resource, &item.object)
                .await
                .map(|()| true),
        };
    }
    let mut attempts = MAX_ATTEMPTS;
    loop {
        attempts -= 1;
        match target
            .client
            .create::<_, Value>(&resource.path(namespace), &item.object)
            .await
        {
            Ok(_) => break,
            Err(failure) if failure.is_conflict() => {
                return fill_default_account(target, &path, &item.object).await;
            }
            Err(failure) if attempts > 0 && (failure.is_passing() || failure.is_not_found()) => {
                tokio::time::sleep(RETRY_DELAY).await;
            }
            Err(failure) => return Err(failure),
        }
    }
    // A create makes its client the owner of all fields, and a later server-side apply could then remove none.
    if !item.managed_fields.is_empty() {
        target
            .client
            .merge::<_, Value>(
                &path,
                &json!({"metadata": {"managedFields": item.managed_fields}}),
            )
            .await?;
    }
    Ok(true)
}

/// Gives the account `default`, which has come with its namespace, what it has in Karmada. Returns false for any other object that exists.
async fn fill_default_account(
    target: &Server,
    path: &str,
    object: &Value,
) -> Result<bool, RequestError> {
    if !default_account::is(object) || !default_account::is_blank(&target.client.get(path).await?) {
        return Ok(false);
    }
    target.client.merge::<_, Value>(path, object).await?;
    Ok(true)
}

/// Validates an object by a dry run. Its own namespace may not exist yet, and a kind whose CRD does not cannot be validated.
async fn validate(
    target: &Server,
    resource: &Resource,
    object: &Value,
) -> Result<(), RequestError> {
    let mut object = object.clone();
    let namespace = object["metadata"]["namespace"].as_str().map(str::to_owned);
    if let Some(namespace) = &namespace {
        object["metadata"]["namespace"] = "default".into();
        let selectors = object
            .pointer_mut("/spec/resourceSelectors")
            .and_then(Value::as_array_mut)
            .into_iter()
            .flatten();
        selectors
            .filter(|selector| selector["namespace"] == **namespace)
            .for_each(|selector| selector["namespace"] = "default".into());
    }
    let path = format!("{}?dryRun=All", resource.path(namespace.map(|_| "default")));
    match target.client.create::<_, Value>(&path, &object).await {
        Err(failure) if !failure.is_conflict() && !failure.is_not_found() => Err(failure),
        _ => Ok(()),
    }
}
