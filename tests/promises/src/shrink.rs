//! Shrinks a history to the steps and the options that a violation needs.

use futures::StreamExt as _;

use crate::{
    checker::Violation,
    history::{Action, History, Step, app::App, intent::Intent},
    play::Outcome,
    worker,
};

/// A way to simplify a history. It returns `false` if it changes nothing.
type Simplification = Box<dyn Fn(&mut History) -> bool>;

/// Returns a smaller history that has a violation which `is_wanted` accepts, with its outcome.
pub async fn shrink(
    mut history: History,
    mut outcome: Outcome,
    is_wanted: impl Fn(&Violation) -> bool,
) -> (History, Outcome) {
    for stage in [endings, applications, halves, steps, settings, options] {
        let mut pending = stage(&history);
        while !pending.is_empty() {
            let candidates = pending.iter().enumerate().filter_map(|(index, simplify)| {
                let mut candidate = history.clone();
                simplify(&mut candidate).then_some((index, candidate))
            });
            let tried = futures::stream::iter(candidates).map(async |(index, candidate)| {
                let outcome = worker::simulate(&candidate).await.ok()?;
                outcome
                    .violations
                    .iter()
                    .any(&is_wanted)
                    .then_some((index, candidate, outcome))
            });
            let found = Box::pin(
                tried
                    .buffered(worker::parallelism())
                    .filter_map(std::future::ready),
            )
            .next()
            .await;
            let Some((index, smaller, its_outcome)) = found else {
                break;
            };
            (history, outcome) = (smaller, its_outcome);
            pending.drain(..=index);
        }
    }
    (history, outcome)
}

fn endings(_: &History) -> Vec<Simplification> {
    vec![
        Box::new(|history| history.setup.accident.take().is_some()),
        Box::new(|history| history.setup.rehearsal.take().is_some()),
        Box::new(|history| std::mem::take(&mut history.setup.restart)),
    ]
}

/// Removes the last half of the steps, and then the last quarter of the rest, twice.
fn halves(_: &History) -> Vec<Simplification> {
    let removal = |part: usize| -> Simplification {
        Box::new(move |history| {
            let count = history.steps.len() / part;
            history.steps.truncate(history.steps.len() - count);
            count > 1
        })
    };
    [2, 4, 4].map(removal).into()
}

fn settings(history: &History) -> Vec<Simplification> {
    let removal = |setting| -> Simplification {
        Box::new(move |history| history.setup.settings.remove(&setting))
    };
    history
        .setup
        .settings
        .iter()
        .copied()
        .map(removal)
        .collect()
}

/// Removes a step. The later ones keep their times.
fn remove(history: &mut History, index: usize) {
    let removed = history.steps.remove(index);
    if let Some(next) = history.steps.get_mut(index) {
        next.wait += removed.wait;
    }
}

/// Removes the creation of each application, and with it its other steps.
fn applications(history: &History) -> Vec<Simplification> {
    let names = history.steps.iter().filter_map(|step| match &step.action {
        Action::Create(app) => Some(app.name.clone()),
        _ => None,
    });
    let removal = |name: String| -> Simplification {
        Box::new(move |history| {
            let mut intent = Intent::default();
            let is_void = |step: &Step| {
                matches!(&step.action, Action::Create(app) if app.name == name)
                    || !intent.apply(&step.action)
            };
            let void: Vec<_> = history.steps.iter().map(is_void).collect();
            for index in (0..void.len()).rev().filter(|index| void[*index]) {
                remove(history, index);
            }
            true
        })
    };
    names.map(removal).collect()
}

/// The last step comes first, so that a removal leaves the other indexes as they are.
fn steps(history: &History) -> Vec<Simplification> {
    let indexes = (0..history.steps.len()).rev();
    let removal = |index| -> Simplification {
        Box::new(move |history| {
            remove(history, index);
            true
        })
    };
    indexes.map(removal).collect()
}

fn options(history: &History) -> Vec<Simplification> {
    let resets: [fn(&mut App); 14] = [
        |app| app.has_service = false,
        |app| app.storage = false,
        |app| app.lazy = false,
        |app| app.override_in = None,
        |app| app.millicpus = app.millicpus.min(250),
        |app| app.image.start = App::default().image.start,
        |app| app.policy.terms.clear(),
        |app| (app.policy.spread, app.policy.grouped) = (None, false),
        |app| app.policy.strategy = None,
        |app| app.policy.selects_dependencies = false,
        |app| app.policy.high_priority = false,
        |app| app.policy.application_failover = false,
        |app| app.policy.directly = false,
        |app| {
            app.kind = if app.millicpus > 0 {
                App::default().kind
            } else {
                app.kind
            }
        },
    ];
    let reset = |index: usize, reset: fn(&mut App)| -> Simplification {
        Box::new(move |history| match &mut history.steps[index].action {
            Action::Create(app) => {
                let before = app.clone();
                reset(app);
                before != *app
            }
            _ => false,
        })
    };
    (0..history.steps.len())
        .flat_map(|index| resets.map(|one| reset(index, one)))
        .collect()
}
