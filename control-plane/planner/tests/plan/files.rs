//! Compares the plans of each test with its file in `tests/plans`, so that a changed decision shows as a diff.
//!
//! `EVENKEEL_UPDATE_PLANS=1` writes the files instead. A write is shown as its difference from the object that it replaces.

use std::{cell::RefCell, fmt::Write as _, fs, path::PathBuf};

use evenkeel_planner::{
    input::Snapshot,
    output::{Action, Plan},
};
use evenkeel_shared::rollout::RolloutSnapshot;
use jiff::Timestamp;
use serde_json::{Map, Value, json};

const UPDATE: &str = "EVENKEEL_UPDATE_PLANS";
/// A file has the first plans of its test. The tests that go through hundreds would bury a diff.
const MAX_PLANS: usize = 25;
/// The tests whose names contain one of these draw their inputs at random.
const RANDOM_TESTS: [&str; 4] = ["schedules::", "no_schedule", "convergence::", "random"];

/// The plans that the test of this thread has made so far.
#[derive(Default)]
struct Recording {
    text: String,
    count: usize,
    last: String,
}

thread_local! {
    static RECORDING: RefCell<Recording> = RefCell::default();
}

/// Checks that a plan is the next one in the file of the running test.
pub fn check(snapshot: &Snapshot<'_>, plan: &Plan, now: Timestamp) {
    let thread = std::thread::current();
    let test = thread.name().unwrap();
    if is_routine(plan) || RANDOM_TESTS.iter().any(|part| test.contains(part)) {
        return;
    }
    RECORDING.with_borrow_mut(|recording| {
        if recording.count == MAX_PLANS {
            return;
        }
        let text = describe(snapshot, plan, now);
        if text == recording.last {
            return;
        }
        let offset = recording.text.len();
        recording.text += &text;
        recording.count += 1;
        let path = PathBuf::from(env!("CARGO_MANIFEST_DIR"))
            .join("tests/plans")
            .join(test.replace("::", "/"))
            .with_extension("txt");
        if std::env::var_os(UPDATE).is_some() {
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(&path, &recording.text).unwrap();
        } else {
            let stored = fs::read_to_string(&path).unwrap_or_default();
            assert!(
                stored.get(offset..).unwrap_or_default().starts_with(&text),
                "{} lacks this plan. Run the test with {UPDATE}=1, and review the diff.\n{text}",
                path.display()
            );
        }
        recording.last = text;
    });
}

/// Returns whether a plan only creates a binding or passes reports on. Every test begins with a dozen of those.
fn is_routine(plan: &Plan) -> bool {
    let has_events = !plan.evictions.is_empty() || !plan.problem_events.is_empty();
    let is_routine_action = |action: &Action| {
        matches!(
            action,
            Action::CreateBinding(_)
                | Action::MarkTemplate(_)
                | Action::UpdateBindingStatus(_)
                | Action::UpdateTemplateStatus(_)
        )
    };
    !has_events
        && plan
            .steps
            .iter()
            .all(|step| is_routine_action(&step.action))
}

fn describe(snapshot: &Snapshot<'_>, plan: &Plan, now: Timestamp) -> String {
    let mut text = format!("{now}");
    if let Some(seconds) = plan.requeue_after {
        write!(text, ", again after {seconds} s").unwrap();
    }
    text.push('\n');
    for step in &plan.steps {
        let action = &step.action;
        writeln!(text, "  {} {}", action.name(), change(snapshot, action)).unwrap();
    }
    for event in &plan.evictions {
        let reason = event.transition.event_reason();
        writeln!(
            text,
            "  event {reason} {}: {}",
            event.cluster, event.message
        )
        .unwrap();
    }
    if let Some(event) = &plan.scheduling_event {
        writeln!(text, "  event {}: {}", event.reason(), event.message).unwrap();
    }
    let of_rollout = plan.rollout_events.iter().map(|step| &step.event);
    for event in plan.problem_events.iter().chain(of_rollout) {
        writeln!(text, "  event {}: {}", event.reason, event.message).unwrap();
    }
    text
}

fn change(snapshot: &Snapshot<'_>, action: &Action) -> String {
    match action {
        Action::UpdateBindingStatus(binding) => {
            let conditions = binding.status.iter().flat_map(|status| &status.conditions);
            let problems: Vec<_> = conditions
                .filter(|condition| condition.status != "True" || condition.type_ == "Moving")
                .map(|condition| format!("{}: {}", condition.reason, condition.message))
                .collect();
            format!("{problems:?}")
        }
        Action::CreateBinding(binding) | Action::UpdateBinding(binding) => {
            difference(&json!(snapshot.binding), &json!(binding)).to_string()
        }
        Action::CreateWork { cluster, work } => {
            let manifest = work.spec.workload.manifests.first();
            // The tracking metadata is the same in all, and has its own tests.
            let annotations = work.metadata.annotations.iter().flatten();
            let own: Map<_, _> = annotations
                .filter(|(key, _)| key.contains("evenkeel.io/"))
                .map(|(key, value)| (key.clone(), json!(value)))
                .collect();
            let spec = manifest.map(|manifest| &manifest["spec"]);
            format!("{cluster} {} {}", json!(own), json!(spec))
        }
        Action::UpdateWork { cluster, work } => {
            let mut before = json!(snapshot.works.get(cluster));
            before["status"] = json!(work.status);
            format!("{cluster} {}", difference(&before, &json!(work)))
        }
        Action::DeleteWork { cluster, .. } => cluster.clone(),
        Action::UpdateTemplateStatus(template) => {
            difference(&json!(snapshot.template), template).to_string()
        }
        Action::MarkTemplate(patch) => patch.to_string(),
        Action::WriteRollout { rollout, snapshots } => {
            let names: Vec<_> = snapshots.iter().map(RolloutSnapshot::name).collect();
            let stored = json!(snapshot.rollout.own.stored);
            format!("{} {names:?}", difference(&stored, &json!(rollout)))
        }
        Action::DeleteSnapshot(name) => name.clone(),
        Action::DeleteBinding | Action::DeleteRollout => String::new(),
    }
}

/// Returns a merge patch, in which lists of the same length are patched by index.
fn difference(before: &Value, after: &Value) -> Value {
    let mut parts = Map::new();
    match (before, after) {
        (Value::Object(old), Value::Object(new)) => {
            for key in old.keys().chain(new.keys()) {
                if before[key] != after[key] {
                    parts.insert(key.clone(), difference(&before[key], &after[key]));
                }
            }
        }
        (Value::Array(old), Value::Array(new)) if old.len() == new.len() => {
            for (index, (old, new)) in old.iter().zip(new).enumerate() {
                if old != new {
                    parts.insert(index.to_string(), difference(old, new));
                }
            }
        }
        _ => return after.clone(),
    }
    Value::Object(parts)
}
