//! The rows of the table, in the order in which they are measured. Questions come first, while the whole fleet is healthy.

mod changes;
mod kinds;
mod questions;

use std::{ops::Range, time::Duration};

use serde_json::Value;

/// The cluster that has a real agent, for the proxy.
pub const MEMBER: &str = "member";
/// The team whose objects change.
const TEAM: &str = "team-0";
const ROLLOUT_API: &str = "rollout.evenkeel.io/v1alpha1";
/// The row that [`Growth::Survey`] is compared with.
pub const PLAN_ALL: &str = "Plan every workload once";

/// How the cost of a row may grow with the fleet.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Growth {
    /// It concerns as much in each fleet.
    OneObject,
    /// It concerns ten times as much in the larger one.
    Fleet,
    /// Like `Fleet`, and a user waits for it.
    Question,
    /// Like `Fleet`, and it may cost ten times as much as [`PLAN_ALL`].
    Survey,
}

pub enum Step {
    Create(Vec<Value>),
    Join(Value),
    Patch(String, Value),
    Delete(String),
    Get(String),
    /// Watches a collection until its first event.
    Watch(String),
    /// Runs a command in the folder that has the files of the other steps.
    Command(String),
    /// Saves objects as `manifest.json`.
    Save(Vec<Value>),
    /// Imports the clusters with these numbers from the cloud.
    Import(Range<usize>),
    /// Waits until an object contains a text.
    Await(String, &'static str),
    Restore,
    /// Reports the Works in the clusters of [`TEAM`] as healthy, until no more change.
    ReportTeam,
    Settle,
    /// Waits until evictions may start, and reports of health count.
    EndWarmUp,
    StartMember,
}

pub struct Row {
    pub name: String,
    pub growth: Growth,
    /// What is done before the measurement.
    pub preparation: Vec<Step>,
    /// What starts the bulk work that runs beside the measurement.
    pub bulk: Option<Step>,
    pub steps: Vec<Step>,
    /// How long the control plane has to be at rest after a change.
    pub settles_after: Option<Duration>,
}

fn read(name: &str, growth: Growth, steps: Vec<Step>) -> Row {
    Row {
        name: name.to_owned(),
        growth,
        preparation: Vec::new(),
        bulk: None,
        steps,
        settles_after: None,
    }
}

fn change(name: &str, growth: Growth, step: Step) -> Row {
    Row {
        settles_after: Some(Duration::from_millis(700)),
        ..read(name, growth, vec![step])
    }
}

fn get(paths: &[&str]) -> Vec<Step> {
    paths
        .iter()
        .map(|path| Step::Get((*path).to_owned()))
        .collect()
}

pub fn all(teams: usize) -> Vec<Row> {
    let groups = [
        questions::commands(),
        questions::pages(),
        questions::lists(),
        kinds::all(),
        changes::bulk(teams),
        changes::rollouts(teams),
        changes::clusters(teams),
        changes::hosted(teams),
        changes::operations(),
    ];
    groups.into_iter().flatten().collect()
}
