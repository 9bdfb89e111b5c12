//! Shrinks a history to the steps and the options that a violation needs.

use futures::StreamExt as _;

use crate::{
    checker::Violation,
    history::{Action, History, app::App},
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
    for stage in [endings, applications, steps, options, steps] {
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
        Box::new(|history| history.setup.rehearsal.take().is_some()),
        Box::new(|history| std::mem::take(&mut history.setup.restart)),
    ]
}

/// Removes a step. The later ones keep their times.
fn remove(history: &mut History, index: usize) {
    let removed = history.steps.remove(index);
    if let Some(next) = history.steps.get_mut(index) {
        next.wait += removed.wait;
    }
}

/// Removes the creation of each application, which leaves its other steps without effect.
fn applications(history: &History) -> Vec<Simplification> {
    removals(history, |action| matches!(action, Action::Create(_)))
}

fn steps(history: &History) -> Vec<Simplification> {
    removals(history, |_| true)
}

/// The last step comes first, so that a removal leaves the other indexes as they are.
fn removals(history: &History, matches: fn(&Action) -> bool) -> Vec<Simplification> {
    let indexes = (0..history.steps.len())
        .rev()
        .filter(|index| matches(&history.steps[*index].action));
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
        |app| app.kind = App::default().kind,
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
