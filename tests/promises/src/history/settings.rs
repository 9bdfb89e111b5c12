//! Adapts the steps of a generated history to its settings.

use rand::{RngExt as _, rngs::StdRng};

use super::{Action, Cluster, Crash, MemberField, Program, Setting, Setup, Step, Team, app::Kind};

/// Has all members set the policy on the first StatefulSets, once those have arrived.
pub(super) fn let_members_delete_claims(setup: &Setup, steps: &mut Vec<Step>) {
    let first = steps.iter().take_while(|step| step.wait == 0).count();
    let sets = steps[..first].iter().filter_map(|step| match &step.action {
        Action::Create(app) if app.kind == Kind::StatefulSet => Some(&app.name),
        _ => None,
    });
    let mut added: Vec<_> = (sets
        .flat_map(|name| setup.clusters().map(move |cluster| (name, cluster))))
    .map(|(name, cluster)| Step {
        wait: 0,
        action: Action::SetInMember(name.clone(), cluster, MemberField::WhenScaled),
    })
    .collect();
    if let Some(step) = added.first_mut() {
        step.wait = 20;
    }
    steps.splice(first..first, added);
}

pub(super) fn reject_every_other_revision(steps: &mut [Step]) {
    let approvals = (steps.iter_mut()).filter(|step| matches!(step.action, Action::Approve(_)));
    for step in approvals.step_by(2) {
        if let Action::Approve(name) = &mut step.action {
            step.action = Action::Reject(std::mem::take(name));
        }
    }
}

/// Gives applications the GPUs and the priorities of the settings.
pub(super) fn make_scarce(setup: &Setup, steps: &mut [Step]) {
    let created = steps.iter_mut().filter_map(|step| match &mut step.action {
        Action::Create(app) => Some(app),
        _ => None,
    });
    for (index, app) in created.enumerate() {
        app.gpu = setup.has(Setting::Gpus) && index % 3 != 2 && app.millicpus > 0;
        app.policy.high_priority |= setup.has(Setting::Preemption) && index % 2 == 1;
    }
}

/// Adds a step after each outage that goes on for long enough to be noticed.
pub(super) fn declare_out_of_service(steps: &mut Vec<Step>) {
    const DELAY: u32 = 55;
    for index in (1..steps.len()).rev() {
        if let Action::CutOff(cluster) = steps[index - 1].action
            && steps[index].wait >= DELAY
        {
            steps[index].wait -= DELAY;
            steps.insert(
                index,
                Step {
                    wait: DELAY,
                    action: Action::OutOfService(cluster),
                },
            );
        }
    }
}

/// Adds a crash of its agent to each outage of a cluster.
pub(super) fn restart_agents_while_cut_off(steps: &mut Vec<Step>) {
    let crash = Crash {
        after_writes: 0,
        downtime: 1,
    };
    for index in (0..steps.len()).rev() {
        if let Action::CutOff(cluster) = steps[index].action {
            let action = Action::Crash(Program::Agent(cluster), crash);
            steps.insert(index + 1, Step { wait: 0, action });
        }
    }
}

pub(super) fn give_all_services(steps: &mut [Step]) {
    for step in steps {
        if let Action::Create(app) = &mut step.action {
            app.has_service = app.kind.serves();
        }
    }
}

/// Has a cluster drained only while the first application is created, so that one batch of fleet changes can hold both ends of the drain.
pub(super) fn drain_for_a_moment(cluster: Cluster, steps: &mut Vec<Step>) {
    let is_creation = |step: &Step| matches!(step.action, Action::Create(_));
    if let Some(index) = steps.iter().position(is_creation) {
        let step = |wait, action| Step { wait, action };
        steps.insert(index + 1, step(0, Action::Uncordon(cluster)));
        steps.insert(index, step(10, Action::Drain(cluster)));
    }
}

/// Adds up to two edits of the Secrets that the teams' applications share.
pub(super) fn rotate_secrets(random: &mut StdRng, steps: &mut Vec<Step>) {
    for _ in 0..random.random_range(0..3) {
        let action = Action::RotateSecret(Team(random.random_range(0..3) / 2));
        let index = random.random_range(steps.len() / 3..=steps.len());
        steps.insert(index, Step { wait: 10, action });
    }
}

pub(super) fn prune_all(steps: &mut [Step]) {
    for step in steps {
        if let Action::Create(app) = &mut step.action {
            app.prunes = true;
        }
    }
}

/// Adds an edit in one member for each of the first applications that has a Service.
pub(super) fn edit_ports(random: &mut StdRng, setup: &Setup, steps: &mut Vec<Step>) {
    let first = steps.iter().take_while(|step| step.wait == 0).count();
    for index in 0..first {
        if let Action::Create(app) = &steps[index].action
            && app.has_service
        {
            let action = Action::EditPort(
                app.name.clone(),
                Cluster(random.random_range(0..setup.clusters.len())),
            );
            steps.insert(
                random.random_range(first..=steps.len()),
                Step { wait: 10, action },
            );
        }
    }
}
