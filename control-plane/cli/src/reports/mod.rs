//! The commands `status`, `where`, `why`, `diff` and `history`. The server computes each answer, and `text` lays it out.

pub(super) mod text;

use std::{error::Error, process::ExitCode};

use clap::{Args, ValueEnum};
use evenkeel_control_plane_reports::{
    PATH,
    live::LiveDiff,
    status::Status,
    workload::{Reasons, WorkloadReport},
};
use evenkeel_explain::copies::diff::Diff;
use evenkeel_member::watcher::escape;
use evenkeel_planner::memory::binding::Entry;
use evenkeel_shared::state::WorkloadState;
use http::StatusCode;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::{
    remote::{AdminClient, AdminClientError, Connection, cluster_name},
    terminal,
};

/// The exit code of a command that has found what its help names. An error is 1, and a wrong command line 2.
const FOUND: u8 = 3;

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Format {
    Text,
    Json,
    Yaml,
}

#[derive(Debug, Args)]
pub struct ReportFlags {
    /// The namespace [default: that of the context]
    #[arg(long, short, env = "EVENKEEL_REPORT_NAMESPACE", value_name = "NAME", value_parser = cluster_name)]
    pub namespace: Option<String>,
    /// The format of the output
    #[arg(
        long,
        short,
        env = "EVENKEEL_REPORT_OUTPUT",
        value_name = "FORMAT",
        default_value = "text"
    )]
    pub output: Format,
    #[command(flatten)]
    pub data: Connection,
}

#[derive(Debug, Args)]
pub struct StatusFlags {
    /// Cover all namespaces that you may read. This is the default if the context has no namespace
    #[arg(long, short = 'A', env = "EVENKEEL_REPORT_ALL_NAMESPACES")]
    pub all_namespaces: bool,
    #[command(flatten)]
    pub report: ReportFlags,
}

#[derive(Debug, Args)]
pub struct TemplateFlags {
    /// The resource template, such as deploy/web, or its type
    #[arg(value_name = "TYPE/NAME")]
    pub template: String,
    /// Its name, after a type alone
    #[arg(value_name = "NAME")]
    pub name: Option<String>,
    #[command(flatten)]
    pub report: ReportFlags,
}

#[derive(Debug, Args)]
pub struct WhereFlags {
    /// Print the manifest that this cluster is sent, as JSON unless -o says yaml
    #[arg(long, env = "EVENKEEL_REPORT_MANIFEST", value_name = "CLUSTER", value_parser = cluster_name)]
    pub manifest: Option<String>,
    #[command(flatten)]
    pub target: TemplateFlags,
}

#[derive(Debug, Args)]
pub struct WhyFlags {
    /// The cluster to explain [default: all]
    #[arg(long, env = "EVENKEEL_REPORT_CLUSTER", value_name = "NAME", value_parser = cluster_name)]
    pub cluster: Option<String>,
    #[command(flatten)]
    pub target: TemplateFlags,
}

#[derive(Debug, Args)]
pub struct DiffFlags {
    /// Compare the object in each member with its manifest
    #[arg(long, env = "EVENKEEL_REPORT_LIVE")]
    pub live: bool,
    /// The only cluster to ask, with --live
    #[arg(long, env = "EVENKEEL_REPORT_LIVE_CLUSTER", value_name = "NAME", value_parser = cluster_name, requires = "live")]
    pub cluster: Option<String>,
    #[command(flatten)]
    pub target: TemplateFlags,
}

/// What a command prints, and whether it has found what its help names.
pub struct Answer {
    text: String,
    has_found: bool,
    is_paged: bool,
}

impl Answer {
    pub(crate) fn print(self) -> std::io::Result<ExitCode> {
        if self.is_paged {
            terminal::page(&self.text)?;
        } else {
            terminal::write(&self.text)?;
        }
        Ok(ExitCode::from(if self.has_found { FOUND } else { 0 }))
    }
}

/// Reads a report, as the server sent it and decoded.
pub(super) async fn fetch<T: DeserializeOwned>(
    client: &AdminClient,
    route: &str,
    parameters: &[(&str, &str)],
) -> Result<(Value, T), Box<dyn Error>> {
    let query = parameters
        .iter()
        .map(|(name, value)| format!("{name}={}", escape(value)));
    let path = format!("{PATH}/{route}?{}", query.collect::<Vec<_>>().join("&"));
    match client.get(&path).await {
        // Without the route, RBAC answers everyone but an administrator.
        Err(AdminClientError::Rejected { code, message })
            if message.contains(PATH)
                || (code == StatusCode::NOT_FOUND
                    && message.contains("could not find the requested resource")) =>
        {
            Err("the control plane is too old for this command".into())
        }
        Err(error) => Err(text::plain(&error.to_string()).into()),
        Ok(value) => Ok((value.clone(), serde_json::from_value(value)?)),
    }
}

impl ReportFlags {
    pub(super) fn answer(
        &self,
        json: &Value,
        has_found: bool,
        text: impl FnOnce() -> String,
    ) -> Result<Answer, Box<dyn Error>> {
        let text = match self.output {
            Format::Text => text(),
            Format::Json => terminal::escape(&format!("{json:#}")),
            Format::Yaml => serde_saphyr::to_string(json)?
                .trim_end_matches('\n')
                .to_owned(),
        };
        Ok(Answer {
            text,
            has_found,
            is_paged: false,
        })
    }
}

/// Returns `deploy/web` for both of kubectl's forms.
pub(super) fn with_name(first: &str, name: Option<&str>) -> String {
    name.map_or_else(|| first.to_owned(), |name| format!("{first}/{name}"))
}

impl TemplateFlags {
    async fn fetch<T: DeserializeOwned>(
        &self,
        route: &str,
        cluster: Option<&String>,
    ) -> Result<(Value, T), Box<dyn Error>> {
        let client = self.report.data.open().await?;
        let namespace = self
            .report
            .namespace
            .as_ref()
            .unwrap_or(&client.config().default_namespace);
        let name = with_name(&self.template, self.name.as_deref());
        let parameters = [
            ("namespace", &**namespace),
            ("name", &name),
            ("cluster", cluster.map_or("", String::as_str)),
        ];
        fetch(&client, route, &parameters).await
    }
}

/// Returns the namespace of the context, or the empty string if that is `default`, as for a context without one.
pub(super) fn chosen_namespace(client: &AdminClient) -> &str {
    Some(&*client.config().default_namespace)
        .filter(|name| *name != "default")
        .unwrap_or_default()
}

pub(crate) async fn status(
    StatusFlags {
        all_namespaces,
        report,
    }: &StatusFlags,
) -> Result<Answer, Box<dyn Error>> {
    let client = report.data.open().await?;
    let namespace = report
        .namespace
        .as_deref()
        .unwrap_or(chosen_namespace(&client));
    let namespace = if *all_namespaces { "" } else { namespace };
    let (json, status): (_, Status) = fetch(&client, "status", &[("namespace", namespace)]).await?;
    report.answer(&json, status.problem_count > 0, || {
        text::status(&status, namespace)
    })
}

pub(crate) async fn locate(
    WhereFlags { manifest, target }: &WhereFlags,
) -> Result<Answer, Box<dyn Error>> {
    if manifest.is_some() {
        let (json, _): (_, Value) = target.fetch("manifest", manifest.as_ref()).await?;
        return target
            .report
            .answer(&json, false, || terminal::escape(&format!("{json:#}")));
    }
    let (json, report): (_, WorkloadReport) = target.fetch("where", None).await?;
    target.report.answer(
        &json,
        report.summary.state != WorkloadState::Healthy,
        || text::workload(&report),
    )
}

pub(crate) async fn why(WhyFlags { cluster, target }: &WhyFlags) -> Result<Answer, Box<dyn Error>> {
    let (json, reasons): (_, Reasons) = target.fetch("why", cluster.as_ref()).await?;
    let is_absent = cluster.is_some() && !reasons.groups.iter().any(|group| group.is_placed);
    target
        .report
        .answer(&json, is_absent, || text::reasons(&reasons))
}

pub(crate) async fn diff(
    DiffFlags {
        live,
        cluster,
        target,
    }: &DiffFlags,
) -> Result<Answer, Box<dyn Error>> {
    let answer = if *live {
        let (json, diff): (_, LiveDiff) = target.fetch("live", cluster.as_ref()).await?;
        let differs = diff.omitted > 0 || (diff.groups.iter()).any(|one| !one.is_in_sync);
        target.report.answer(&json, differs, || text::live(&diff))?
    } else {
        let (json, diff): (_, Diff) = target.fetch("diff", None).await?;
        target
            .report
            .answer(&json, diff.is_staged, || text::diff(&diff))?
    };
    Ok(Answer {
        is_paged: true,
        ..answer
    })
}

pub(crate) async fn history(flags: &TemplateFlags) -> Result<Answer, Box<dyn Error>> {
    let (json, entries): (_, Vec<Entry>) = flags.fetch("history", None).await?;
    flags
        .report
        .answer(&json, false, || text::history(&entries))
}
