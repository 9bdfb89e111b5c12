//! Words what a rollout says about one cluster.

use std::fmt;

use evenkeel_render::text::join_truncated;
use evenkeel_shared::well_known;
use evenkeel_stages::sequence::describe_window;

use super::problem::Cause;
use crate::{
    memory::TrackedWork,
    objects::restriction,
    observe::reports::reported_status,
    revise::rollout::notes::{Awaited, Gate, Remark},
};

impl fmt::Display for Remark<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let unhealthy = |work| why_unhealthy(work, "the revision");
        let text = match self {
            Self::NotReady => "the cluster is not Ready",
            Self::Suspended => "dispatching is suspended",
            Self::NotReadyOrSuspended => "it is not Ready, or is suspended",
            Self::Untrusted => "the cluster's reports may be out of date",
            Self::Downloading => "the agent is still downloading its Works",
            Self::Quota => "a quota blocks the revision",
            Self::EarlierCopy => "its earlier pods have to end first",
            Self::ScaledToZero => "the workload was scaled to zero before the revision was proven",
            Self::IdleStage => "no cluster of its stage has a pod that could prove the revision",
            Self::Paused => "the Deployment is paused",
            Self::NoNode => "the DaemonSet matches no node with this revision",
            Self::Forbidden(name) => &restriction::forbidden_message(name),
            Self::Prerequisite(one) => &format!("it {one}"),
            Self::Unhealthy(work) => &unhealthy(*work),
            Self::AilingBefore(work) => &format!(
                "its pods did not run before this revision either: {}",
                unhealthy(Some(work))
            ),
            Self::Dependency(object, why) => {
                &why.clause(&format!("{} {}", object.kind, object.name))
            }
            Self::Unapproved(stage, stable) => {
                &format!("stage {stage} has no approval of revision {stable}")
            }
            Self::Approve(stage, stable) => &format!("approve revision {stable} for stage {stage}"),
            Self::Window(stage, now) => &format!("it waits for {}", describe_window(stage, *now)),
            Self::Leaving(gate) => {
                &format!("the workload is leaving, and waits for {}", gate.clause())
            }
        };
        f.write_str(text)
    }
}

impl Gate<'_> {
    fn clause(&self) -> String {
        match self {
            Self::Cluster => "its cluster to be Ready and not suspended".to_owned(),
            Self::Proof => "a revision that has passed a stage".to_owned(),
            Self::Approval(stage) => format!("the approval of stage {stage}"),
            Self::Window(stage, now) => describe_window(stage, *now),
        }
    }
}

impl Awaited<'_> {
    fn clause(&self, object: &str) -> String {
        let describe = |(workload, stage): &(String, Option<&str>)| match stage {
            Some(stage) => {
                format!("{workload}, which waits for the approval or the window of stage {stage}")
            }
            None => workload.clone(),
        };
        match self {
            Self::Suspended => format!("dispatching of {object} is suspended"),
            Self::Terminating => format!("an earlier {object} has to end first"),
            Self::Shared(others) if others.is_empty() => {
                format!("{object} follows the rollout of another workload too")
            }
            Self::Shared(others) => format!(
                "{object} also follows the rollout of {}",
                join_truncated(others.iter().map(describe).collect())
            ),
            Self::Unhealthy(work) => format!("{object}: {}", Remark::Unhealthy(*work)),
        }
    }
}

/// Returns why a Work is not healthy, in the member's words if it has any. `work` is `None` if it lacks the `content`.
pub fn why_unhealthy(work: Option<&TrackedWork>, content: &str) -> String {
    let Some((work, applied)) =
        work.and_then(|work| Some((work, work.current_condition(well_known::APPLIED)?)))
    else {
        return format!("the agent has not applied {content}");
    };
    let degraded = work
        .current_condition(well_known::DEGRADED)
        .filter(|degraded| degraded.status == "True");
    let failed = (applied.status != "True").then(|| Cause::of_apply(&applied.message).clause());
    let script = || {
        Some(
            work.current_condition(well_known::INTERPRETED)?
                .message
                .clone(),
        )
    };
    failed
        .or_else(script)
        .or_else(|| Some(Cause::of_pods(degraded?).clause()))
        .unwrap_or_else(
            || match reported_status(work).and_then(evenkeel_interpreter::rejection) {
                Some(why) => format!("{content} is applied, but not healthy: {why}"),
                None => format!("{content} is applied, but not healthy"),
            },
        )
}
