//! `approve --all` and `reject --all`: one diff and one question for all rollouts of a release.

use std::{collections::BTreeSet, error::Error};

use evenkeel_control_plane_reports::release::Undecided;
use evenkeel_shared::rollout::RolloutApprovalSpec;
use futures::{StreamExt as _, stream};

use crate::{
    approve::{ApproveFlags, confirm, decide, words},
    remote::AdminClient,
    reports::{chosen_namespace, fetch, text},
};

/// The decisions that are sent at a time.
const CONCURRENCY: usize = 16;

fn title(rollout: &Undecided) -> String {
    text::plain(&rollout.summary.arguments())
}

fn layout(release: &[Undecided]) -> String {
    let sections: Vec<_> = release
        .iter()
        .map(|rollout| {
            format!(
                "{}, stage {}\n{}\n",
                title(rollout),
                text::plain(&rollout.stage),
                text::diff(&rollout.diff)
            )
        })
        .collect();
    sections.join("\n")
}

pub(super) async fn run(
    client: &AdminClient,
    flags: &ApproveFlags,
    rejects: bool,
) -> Result<String, Box<dyn Error>> {
    let selector = flags.selector.as_deref().unwrap_or_default();
    // Without a selector, "all" never reaches beyond one namespace, as in kubectl.
    let implied = if selector.is_empty() {
        &client.config().default_namespace
    } else {
        chosen_namespace(client)
    };
    let namespace = flags.namespace.as_deref().unwrap_or(implied);
    let parameters = [
        ("namespace", namespace),
        ("labelSelector", selector),
        ("stage", flags.stage.as_deref().unwrap_or_default()),
        ("reject", if rejects { "true" } else { "false" }),
    ];
    let (_, release): (_, Vec<Undecided>) = fetch(client, "release", &parameters).await?;
    if release.is_empty() {
        let place = if namespace.is_empty() {
            String::new()
        } else {
            format!(" in {namespace}")
        };
        let state = if rejects {
            "is under way"
        } else {
            "waits for an approval"
        };
        return Err(format!("no selected rollout{place} {state}").into());
    }
    crate::terminal::page(&layout(&release))?;
    if !flags.yes {
        let stages = Vec::from_iter(
            release
                .iter()
                .map(|rollout| rollout.stage.as_str())
                .collect::<BTreeSet<_>>(),
        );
        let question = format!(
            "{} {} rollout(s) for stage {}?",
            words(rejects).0,
            release.len(),
            stages.join(", ")
        );
        confirm(&text::plain(&question), "confirm this diff at a terminal")?;
    }
    let decisions = release.iter().map(|rollout| async move {
        let spec = RolloutApprovalSpec {
            rollout_name: rollout.summary.binding.clone(),
            revision: rollout.revision,
            stage: rollout.stage.clone(),
            ..RolloutApprovalSpec::default()
        };
        let decided = decide(client, &rollout.summary.namespace, spec, rejects).await;
        decided.map_err(|error| format!("{}: {}", title(rollout), text::plain(&error.to_string())))
    });
    let results: Vec<_> = stream::iter(Vec::from_iter(decisions))
        .buffered(CONCURRENCY)
        .collect()
        .await;
    let decided: Vec<_> = results.iter().flatten().map(String::as_str).collect();
    let refused: Vec<_> = results
        .iter()
        .filter_map(|result| result.as_ref().err())
        .map(String::as_str)
        .collect();
    if refused.is_empty() {
        return Ok(decided.join("\n"));
    }
    Err(format!(
        "{} of {} rollouts are {}, and these are not:\n{}",
        decided.len(),
        results.len(),
        words(rejects).1,
        refused.join("\n")
    )
    .into())
}
