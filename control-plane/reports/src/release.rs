//! The rollouts of one release, which take one decision: those of a namespace, or of the templates with some labels.

use std::{collections::BTreeSet, sync::Arc};

use evenkeel_api::{request::query::Query, status::StatusError};
use evenkeel_control_plane_common::{cache::rollouts, clock};
use evenkeel_explain::copies::diff::Diff;
use evenkeel_planner::input::Snapshot;
use evenkeel_shared::{rollout::RolloutPhase, selector::LabelSelector};
use evenkeel_store::Key;
use serde::{Deserialize, Serialize};

use super::{Reader, revisions, rights, workload::Workload};
use crate::census::Summary;

/// The most rollouts of one decision.
const MAX_ROLLOUTS: usize = 500;

/// One rollout of a release, with the revision and the stage that a decision is about.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Undecided {
    #[serde(flatten)]
    pub summary: Summary,
    pub revision: i64,
    pub stage: String,
    pub diff: Diff,
}

/// A template whose rollout is under way, or waits.
struct Candidate<'a> {
    workload: Workload<'a>,
    summary: Summary,
    revision: i64,
    waiting_stage: Option<String>,
    running_stage: Option<String>,
    /// The stages whose approval it lacks, in their order.
    unapproved: Vec<String>,
}

fn unapproved_stages(snapshot: &Snapshot<'_>) -> Option<Vec<String>> {
    let own = &snapshot.rollout.own;
    let status = own
        .stored
        .as_ref()?
        .status
        .as_ref()
        .filter(|status| status.phase == Some(RolloutPhase::Progressing))?;
    let gated = own
        .strategy
        .as_ref()?
        .stages
        .iter()
        .filter(|stage| stage.requires_approval);
    let names = gated.map(|stage| stage.name.clone());
    Some(
        names
            .filter(|name| {
                status
                    .approvals
                    .iter()
                    .all(|approval| approval.stage != *name)
            })
            .collect(),
    )
}

/// Returns `None` for a template that the selector leaves out, that has no rollout, or that has just been deleted.
fn candidate<'a>(
    reader: &'a Reader<'a>,
    summary: &Summary,
    selector: &LabelSelector,
) -> Option<Candidate<'a>> {
    let census = &reader.reports.census;
    let kind = Arc::clone(
        census
            .registry
            .table()
            .find_kind(&summary.group, &summary.kind)?,
    );
    let key = Key::new(
        kind.resource(),
        Some(&*summary.namespace).filter(|name| !name.is_empty()),
        &summary.name,
    );
    census.store.get(&Key::new(
        rollouts::rollouts(key.namespace().is_some()),
        key.namespace(),
        &summary.binding,
    ))?;
    let labels = &census.store.get(&key)?.attributes.labels;
    if !selector.matches(|name| {
        labels
            .iter()
            .find(|(key, _)| **key == *name)
            .map(|(_, value)| &**value)
    }) {
        return None;
    }
    let workload = Workload::open(reader, key, kind).ok()?;
    let read = workload.inspect(|snapshot, summary| {
        (
            workload.report_of(snapshot, summary),
            unapproved_stages(snapshot),
        )
    });
    let (report, unapproved) = read.ok()?;
    Some(Candidate {
        workload,
        summary: report.summary,
        revision: report.revision?,
        waiting_stage: report.waiting_stage,
        running_stage: report.running_stage,
        unapproved: unapproved.unwrap_or_default(),
    })
}

/// Returns what an approval, or with `reject=true` a rejection, would decide.
///
/// A rejection concerns each rollout that is under way. An approval concerns the named `stage`, or else those that some rollout waits
/// for. It includes the rollouts that have yet to get there, or the slowest service of a release would ask again.
pub(super) fn report<'a>(
    reader: &'a Reader<'a>,
    query: &Query,
) -> Result<Vec<Undecided>, StatusError> {
    let namespace = query.text("namespace");
    let labels = query.text("labelSelector");
    let selector = LabelSelector::parse(labels).map_err(|error| {
        StatusError::bad_request(format!("invalid label selector {labels:?}: {}", error.0))
    })?;
    let visible = rights::visible(reader, namespace, clock::now());
    if visible.is_empty() {
        rights::require_scope(reader, namespace)?;
    }
    reader.scheduler()?;
    let candidates: Vec<_> = visible
        .iter()
        .filter_map(|summary| candidate(reader, summary, &selector))
        .collect();
    let stages: BTreeSet<String> = match query.text("stage") {
        "" => candidates
            .iter()
            .filter_map(|candidate| candidate.waiting_stage.clone())
            .collect(),
        named => [named.to_owned()].into(),
    };
    let mut undecided = Vec::new();
    for candidate in candidates {
        let stage = if query.text("reject") == "true" {
            candidate.running_stage
        } else {
            candidate
                .waiting_stage
                .into_iter()
                .chain(candidate.unapproved)
                .find(|stage| stages.contains(stage))
        };
        let Some(stage) = stage else { continue };
        if undecided.len() == MAX_ROLLOUTS {
            return Err(StatusError::bad_request(format!(
                "a decision may concern at most {MAX_ROLLOUTS} rollouts; narrow it with a label selector"
            )));
        }
        let diff = revisions::diff(&candidate.workload)?;
        // A decision names the revision that is shown, and is refused if another has come since.
        let revision = if diff.is_staged {
            diff.revision
        } else {
            candidate.revision
        };
        undecided.push(Undecided {
            summary: candidate.summary,
            revision,
            stage,
            diff,
        });
    }
    undecided.sort_by(|a, b| {
        (&a.summary.namespace, &a.summary.binding).cmp(&(&b.summary.namespace, &b.summary.binding))
    });
    Ok(undecided)
}
