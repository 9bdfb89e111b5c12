//! An object of a Helm release starts in a cluster only after the release's pre-install hooks have run there, and a workload is not
//! complete there without the others.

use super::subject::Subject;
use crate::{
    input::{AwaitedDependency, DependencyState, Lacking, Snapshot},
    objects::{
        binding,
        hooks::{Phase, ReleaseId, next_due},
    },
};

pub(super) fn add_waits(subject: Subject<'_>, snapshot: &mut Snapshot<'_>) {
    let source = subject.source;
    let Some(own) = &snapshot.binding else {
        return;
    };
    let release = snapshot.template.and_then(ReleaseId::of);
    let Some(kept) = release.and_then(|release| source.kept_hooks(&release)) else {
        return;
    };
    let hooks = kept.claimed(|info| source.policies_for(info));
    for name in binding::desired_clusters(&own.spec) {
        let Some(cluster) = source.cluster(name) else {
            continue;
        };
        let has_failed = kept.failed.contains_key(name);
        let pre_install = next_due(&hooks, Phase::PreInstall, &cluster);
        if !snapshot.works.contains_key(name) {
            if let Some(hook) = pre_install {
                let awaited = AwaitedDependency {
                    object: hook.title(),
                    state: DependencyState::Hook { has_failed },
                };
                snapshot
                    .awaited_dependencies
                    .insert(name.to_owned(), awaited);
            }
        } else if binding::runs_pods(&own.spec)
            && cluster.ready
            && let Some(hook) =
                pre_install.or_else(|| next_due(&hooks, Phase::PostInstall, &cluster))
        {
            snapshot.lacking.push(Lacking {
                cluster: name.to_owned(),
                object: hook.title(),
                is_on_its_way: !has_failed,
                is_hook: true,
            });
        }
    }
}
