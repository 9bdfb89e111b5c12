//! The `approve` and `reject` commands.

use std::{
    error::Error,
    io::{IsTerminal as _, Write as _},
};

use clap::Args;
use evenkeel_control_plane_reports::{
    status::Status, upgrades::NEEDS_APPROVAL, workload::WorkloadReport,
};
use evenkeel_explain::copies::diff::Diff;
use evenkeel_shared::{
    rollout::{ClusterRolloutApproval, RolloutApproval, RolloutApprovalSpec},
    state::WorkloadState,
};
use http::Method;
use serde_json::json;

use crate::{
    approve_release, approve_upgrade,
    remote::{AdminClient, Connection, REQUEST_TIMEOUT, cluster_name},
    reports::{chosen_namespace, fetch, text},
};

#[derive(Debug, Args)]
pub struct ApproveFlags {
    /// The template, such as deploy/web, the name of its rollout, fleetupgrade/NAME or agentupgrade/NAME [default: the only one that waits]
    #[arg(value_name = "ROLLOUT")]
    pub rollout: Option<String>,
    /// The name, after a type alone
    #[arg(value_name = "NAME")]
    pub name: Option<String>,
    /// The namespace [default: that of the context]. With --revision and --stage, a rollout's name without it is a ClusterStagedRollout
    #[arg(long, short, env = "EVENKEEL_ROLLOUT_NAMESPACE", value_name = "NAME", value_parser = cluster_name)]
    pub namespace: Option<String>,
    /// The revision, which must be the latest. Without it, the diff is shown and has to be confirmed
    #[arg(long, env = "EVENKEEL_ROLLOUT_REVISION", value_name = "NUMBER")]
    pub revision: Option<i64>,
    /// The stage [default: the one that waits, or for a rejection the one that the revision is in]
    #[arg(long, env = "EVENKEEL_ROLLOUT_STAGE", value_name = "NAME")]
    pub stage: Option<String>,
    /// Decide on all rollouts of the namespace at once. With --selector and no namespace, on those of all namespaces
    #[arg(long, env = "EVENKEEL_ROLLOUT_ALL", conflicts_with_all = ["rollout", "revision"])]
    pub all: bool,
    /// Like --all, for the templates with these labels, such as app.kubernetes.io/instance=shop
    #[arg(long, short = 'l', env = "EVENKEEL_ROLLOUT_SELECTOR", value_name = "SELECTOR", conflicts_with_all = ["rollout", "revision"])]
    pub selector: Option<String>,
    /// Do not ask for a confirmation
    #[arg(long, short, env = "EVENKEEL_ROLLOUT_YES")]
    pub yes: bool,
    #[command(flatten)]
    pub data: Connection,
}

/// Returns the namespace and the name of the only rollout that waits for an approval. An upgrade has to be named.
async fn only_waiting(
    client: &AdminClient,
    namespace: &str,
) -> Result<(String, String), Box<dyn Error>> {
    let (_, status): (_, Status) = fetch(client, "status", &[("namespace", namespace)]).await?;
    let state = WorkloadState::NeedsApproval.to_string();
    let upgrade = (status
        .problems
        .iter()
        .find(|one| one.state == NEEDS_APPROVAL))
    .map(|one| text::plain(&one.next_step));
    let waiting: Vec<_> = status
        .problems
        .into_iter()
        .filter(|one| one.state == state)
        .collect();
    match &waiting[..] {
        [] => Err(upgrade.map_or_else(
            || "no rollout that you may read waits for an approval".into(),
            |next| format!("no rollout waits for an approval, but an upgrade does: {next}").into(),
        )),
        [only] if only.affected_count == 0 => Ok((only.namespace.clone(), only.binding.clone())),
        several => {
            let mut names = Vec::new();
            for problem in several {
                let title = |kind: &str, name: &str, namespace: &str| {
                    format!("{}/{name} in {namespace}", kind.to_lowercase())
                };
                names.extend(
                    problem
                        .affected
                        .iter()
                        .map(|one| title(&one.kind, &one.name, &one.namespace)),
                );
                names.extend(
                    (problem.affected_count == 0)
                        .then(|| title(&problem.kind, &problem.name, &problem.namespace)),
                );
            }
            Err(text::plain(&format!(
                "several rollouts wait, so name one, or pass --all: {}",
                names.join(", ")
            ))
            .into())
        }
    }
}

impl ApproveFlags {
    fn rollout(&self) -> Option<String> {
        Some(super::reports::with_name(
            self.rollout.as_ref()?,
            self.name.as_deref(),
        ))
    }
}

/// Asks at the terminal. Without one, the error says `otherwise`.
pub(super) fn confirm(question: &str, otherwise: &str) -> Result<(), Box<dyn Error>> {
    if !std::io::stdin().is_terminal() {
        return Err(format!("nothing was decided: {otherwise}, or any with --yes").into());
    }
    write!(std::io::stdout(), "{question} [y/N] ")?;
    std::io::stdout().flush()?;
    let mut answer = String::new();
    std::io::stdin().read_line(&mut answer)?;
    match answer.trim().to_lowercase().as_str() {
        "y" | "yes" => Ok(()),
        _ => Err("nothing was decided".into()),
    }
}

/// Finds the rollout, its revision and its stage, and shows the diff. Returns the namespace and the spec.
async fn resolve(
    client: &AdminClient,
    flags: &ApproveFlags,
    rejects: bool,
) -> Result<(String, RolloutApprovalSpec), Box<dyn Error>> {
    let (namespace, name) = match (&flags.rollout(), flags.namespace.as_deref()) {
        (Some(name), namespace) => (
            namespace
                .unwrap_or(&client.config().default_namespace)
                .to_owned(),
            name.clone(),
        ),
        (None, namespace) => {
            only_waiting(client, namespace.unwrap_or(chosen_namespace(client))).await?
        }
    };
    let parameters = [("namespace", &*namespace), ("name", &name)];
    let (_, report): (_, WorkloadReport) = fetch(client, "where", &parameters).await?;
    let (summary, subject) = (&report.summary, text::plain(&report.summary.arguments()));
    let latest = report
        .revision
        .ok_or_else(|| format!("{subject} has no staged rollout"))?;
    let verb = words(rejects).0;
    if rejects && report.running_stage.is_none() {
        return Err(format!(
            "no revision of {subject} is under way; it is {}",
            summary.state
        )
        .into());
    }
    let running_stage = report.running_stage.filter(|_| rejects);
    let stage = (flags.stage.clone().or(report.waiting_stage).or(running_stage))
        .ok_or_else(|| format!("no stage of {subject} waits for an approval; it is {}. Name a later stage with --stage", summary.state))?;
    let (_, diff): (_, Diff) = fetch(client, "diff", &parameters).await?;
    // The server rejects the decision if the revision that is shown has been superseded.
    let revision = flags.revision.unwrap_or(if diff.is_staged {
        diff.revision
    } else {
        latest
    });
    if !diff.is_staged || diff.revision == revision {
        crate::terminal::page(&format!("{}\n", text::diff(&diff)))?;
    }
    if flags.revision.is_none() && !flags.yes {
        confirm(
            &format!("{verb} revision {revision} of {subject} for stage {stage}?"),
            &format!("confirm this diff with --revision {revision}"),
        )?;
    }
    Ok((
        summary.namespace.clone(),
        RolloutApprovalSpec {
            rollout_name: summary.binding.clone(),
            revision,
            stage,
            ..RolloutApprovalSpec::default()
        },
    ))
}

pub(crate) async fn run(flags: &ApproveFlags, rejects: bool) -> Result<String, Box<dyn Error>> {
    let client = flags.data.open().await?;
    if let Some((kind, name)) = flags.rollout().as_deref().and_then(approve_upgrade::named) {
        return approve_upgrade::run(&client, kind, name, flags, rejects).await;
    }
    if flags.all || flags.selector.is_some() {
        return approve_release::run(&client, flags, rejects).await;
    }
    let (namespace, spec) = match (&flags.rollout(), flags.revision, &flags.stage) {
        (Some(rollout), Some(revision), Some(stage)) if !rollout.contains('/') => (
            flags.namespace.clone().unwrap_or_default(),
            RolloutApprovalSpec {
                rollout_name: rollout.clone(),
                revision,
                stage: stage.clone(),
                ..RolloutApprovalSpec::default()
            },
        ),
        _ => resolve(&client, flags, rejects).await?,
    };
    decide(&client, &namespace, spec, rejects).await
}

/// Returns the verb of a decision, and its participle.
pub(super) fn words(rejects: bool) -> (&'static str, &'static str) {
    if rejects {
        ("Reject", "rejected")
    } else {
        ("Approve", "approved")
    }
}

/// Sends one decision, and says what it was. The namespace of a ClusterStagedRollout is empty.
pub(super) async fn decide(
    client: &AdminClient,
    namespace: &str,
    spec: RolloutApprovalSpec,
    rejects: bool,
) -> Result<String, Box<dyn Error>> {
    let outcome = words(rejects).1;
    let RolloutApprovalSpec {
        rollout_name: rollout,
        revision,
        stage,
        ..
    } = spec.clone();
    let spec = RolloutApprovalSpec {
        reject: rejects,
        ..spec
    };
    let (path, approval) = match namespace {
        "" => (
            "clusterrolloutapprovals".to_owned(),
            json!(ClusterRolloutApproval::new(&rollout, spec)),
        ),
        namespace => (
            format!("namespaces/{namespace}/rolloutapprovals"),
            json!(RolloutApproval::new(&rollout, spec)),
        ),
    };
    let path = format!("/apis/{}/{path}", RolloutApproval::API_VERSION);
    match client
        .call(Method::POST, &path, Some(&approval), REQUEST_TIMEOUT)
        .await
    {
        Ok(_) => Ok(format!(
            "revision {revision} of {rollout} {outcome} for stage {stage}"
        )),
        Err(error) if namespace.is_empty() => {
            Err(format!("{error}; a StagedRollout needs --namespace").into())
        }
        Err(error) => Err(error.into()),
    }
}
