//! Opens and passes the stages of a strategy in order.
//!
//! 1. A stage opens when all before it have passed, it has its approval, and its window is open. One without a change is left out.
//! 2. A cluster starts only inside a window of its stage. That holds for one that catches up in a stage that has passed, too.
//! 3. A stage passes when it waits for no cluster any longer.
//! 4. Nothing starts while a cluster of an earlier stage is unhealthy with the change.
//! 5. The first cluster of a stage starts only on fresh evidence from the earlier stages.

use evenkeel_shared::rollout::StageStatus;
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

use crate::strategy::{Stage, Strategy};

/// What a change has to do in a stage that has not passed.
pub enum Demand<Why> {
    /// Nothing changes there, so the stage is left out.
    Nothing,
    /// Nothing changes there now, but the stage needs its approval.
    Approval,
    /// The stage cannot be judged, for this reason.
    Wait(Why),
    Clusters,
}

/// What a stage waits for.
pub enum Wait<Why> {
    Approval,
    Window,
    Clusters(Why),
}

/// A change that passes stages: a revision of a workload, or a Kubernetes upgrade.
pub trait Staged {
    /// What the clusters of a stage wait for.
    type Why;

    /// Returns the record of the stages that have opened.
    fn opened(&mut self) -> &mut Vec<StageStatus>;

    fn demand(&mut self, stage: &Stage, is_open: bool) -> Demand<Self::Why>;

    fn lacks_approval(&self, stage: &Stage) -> bool;

    /// Returns whether a cluster of the stage has something to start.
    fn has_pending(&self, stage: &Stage) -> bool;

    /// Starts as many clusters as the stage's concurrency allows.
    fn start_clusters(&mut self, stage: &Stage);

    /// Returns what an open stage waits for, or `None` if it passes.
    fn unfinished(&self, stage: &Stage) -> Option<Self::Why>;

    /// Returns the clusters of a stage that have the change, and are not healthy with it.
    fn unhealthy(&self, stage: &Stage) -> Option<Self::Why>;

    /// Returns what the stages before this one have yet to show, now that its first cluster could start.
    fn awaited_evidence(&mut self, _stage: &Stage) -> Option<Self::Why> {
        None
    }

    /// Is called before the stage is recorded as open.
    fn on_open(&mut self, _stage: &Stage) {}

    fn on_pass(&mut self, _stage: &Stage) {}

    /// Is called for a stage whose closed window keeps a cluster waiting.
    fn on_closed_window(&mut self, _stage: &Stage) {}
}

/// Says when a stage's window opens, as a clause.
pub fn describe_window(stage: &Stage, now: Timestamp) -> String {
    let opens = stage
        .windows()
        .next_opening(now)
        .map(|at| format!("opens at {at}"));
    format!(
        "the window of stage {}, which {}",
        stage.name,
        opens.as_deref().unwrap_or("never opens")
    )
}

/// Advances a change as far as its clusters allow. Returns the stage that it waits in, or `None` once all have passed.
pub fn advance<'a, S: Staged>(
    change: &mut S,
    strategy: &'a Strategy,
    now: Timestamp,
) -> Option<(&'a Stage, Wait<S::Why>)> {
    let mut unhealthy = None;
    for stage in &strategy.stages {
        let record = change.opened().iter().find(|one| one.name == stage.name);
        match record.map(|record| record.end_time.is_some()) {
            Some(true) if unhealthy.is_none() => {
                // The strategy may have got its gate after the stage had passed.
                if change.lacks_approval(stage) && change.has_pending(stage) {
                    return Some((stage, Wait::Approval));
                }
                start_in_window(change, stage, now);
            }
            Some(true) => {}
            _ if unhealthy.is_some() => break,
            record => {
                if let Some(wait) = run_stage(change, stage, record.is_some(), now) {
                    return Some((stage, wait));
                }
            }
        }
        unhealthy = unhealthy.or_else(|| Some((stage, change.unhealthy(stage)?)));
    }
    unhealthy.map(|(stage, clusters)| (stage, Wait::Clusters(clusters)))
}

/// Starts the clusters of a stage, and returns false if its window keeps one waiting.
pub fn start_in_window(change: &mut impl Staged, stage: &Stage, now: Timestamp) -> bool {
    if stage.windows().is_open(now) {
        change.start_clusters(stage);
    }
    !awaits_window(change, stage, now)
}

fn awaits_window(change: &mut impl Staged, stage: &Stage, now: Timestamp) -> bool {
    let awaits = !stage.windows().is_open(now) && change.has_pending(stage);
    if awaits {
        change.on_closed_window(stage);
    }
    awaits
}

/// Advances a stage that has not passed yet. Returns what it waits for, or `None` if the next stage may open.
fn run_stage<S: Staged>(
    change: &mut S,
    stage: &Stage,
    is_open: bool,
    now: Timestamp,
) -> Option<Wait<S::Why>> {
    match change.demand(stage, is_open) {
        Demand::Nothing => return None,
        Demand::Approval => return change.lacks_approval(stage).then_some(Wait::Approval),
        Demand::Wait(why) => return Some(Wait::Clusters(why)),
        Demand::Clusters => {}
    }
    // The strategy may have got its gate after the stage had opened.
    if change.lacks_approval(stage) && (!is_open || change.has_pending(stage)) {
        return Some(Wait::Approval);
    }
    if !is_open && awaits_window(change, stage, now) {
        return Some(Wait::Window);
    }
    if change.has_pending(stage)
        && let Some(why) = change.awaited_evidence(stage)
    {
        return Some(Wait::Clusters(why));
    }
    if !is_open {
        change.on_open(stage);
        change.opened().push(StageStatus {
            name: stage.name.clone(),
            start_time: Some(Time(now)),
            end_time: None,
        });
    }
    if !start_in_window(change, stage, now) {
        return Some(Wait::Window);
    }
    if let Some(why) = change.unfinished(stage) {
        return Some(Wait::Clusters(why));
    }
    for record in change
        .opened()
        .iter_mut()
        .filter(|one| one.name == stage.name)
    {
        record.end_time = Some(Time(now));
    }
    change.on_pass(stage);
    None
}
