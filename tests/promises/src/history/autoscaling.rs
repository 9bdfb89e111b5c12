//! Hands the replicas of some applications of a history over to FederatedHPAs and their schedules.

use std::collections::BTreeSet;

use super::{Action, Setup, Step, app::Edit};

/// Autoscales two of three applications that serve. Their users change the load where they would have scaled, and every third time
/// schedule a minimum instead.
pub(super) fn hand_over(setup: &mut Setup, steps: Vec<Step>) -> Vec<Step> {
    // A simulation does not foresee what an autoscaler decides.
    setup.rehearsal = None;
    let (mut autoscaled, mut created, mut scaled) = (BTreeSet::new(), 0, 0);
    let mut all = Vec::new();
    for mut step in steps {
        let mut first_load = None;
        match &mut step.action {
            Action::Create(app) if app.kind.serves() => {
                created += 1;
                if created % 3 != 0 {
                    let load = std::mem::replace(&mut app.replicas, 1);
                    app.is_fleet_autoscaled = autoscaled.insert(app.name.clone());
                    first_load = Some(Action::Load(app.name.clone(), load));
                }
            }
            Action::Edit(name, Edit::Replicas(count)) if autoscaled.contains(name) => {
                scaled += 1;
                step.action = match scaled % 3 {
                    0 => Action::ScheduleMinimum(name.clone(), (*count).max(1)),
                    _ => Action::Load(name.clone(), *count),
                };
            }
            _ => {}
        }
        all.push(step);
        all.extend(first_load.map(|action| Step { wait: 0, action }));
    }
    all
}
