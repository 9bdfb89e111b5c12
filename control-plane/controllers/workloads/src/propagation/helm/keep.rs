//! Takes the install hooks that Helm has written into the record of their release.

use evenkeel_planner::objects::hooks::{Hook, KeptHooks};
use evenkeel_render::template::TemplateInfo;
use evenkeel_store::{Key, Revision};
use serde_json::Value;

use super::{
    index::Sighting,
    records::{HelmRecord, ListedHook},
};

/// The room for the hooks of earlier revisions. The record is a Secret, which holds a megabyte.
const MAX_FORMER_BYTES: usize = 256 << 10;

/// Returns whether a template is the hook that Helm lists.
fn is_listed_as(listed: &ListedHook, release_namespace: &str, template: &Value) -> bool {
    let info = TemplateInfo::of(template);
    if info.kind != listed.kind || info.name != listed.name {
        return false;
    }
    info.namespace.is_empty()
        || info.namespace == listed.namespace().as_deref().unwrap_or(release_namespace)
}

/// Brings the hooks up to date with a revision of the release. Returns the sightings that are no longer needed.
///
/// Only the first revision counts before it is deployed. A later one may yet fail, and so may its hooks.
pub(super) fn keep_hooks(
    kept: &mut KeptHooks,
    record: &HelmRecord,
    author: Option<&str>,
    sightings: &[(Key, Sighting)],
) -> Vec<(Key, Revision)> {
    let is_deployed = record.status() == "deployed";
    if !is_deployed && record.status() != "pending-install" {
        return Vec::new();
    }
    let Some(listed_hooks) = record.install_hooks() else {
        return Vec::new();
    };
    let namespace = kept.release.namespace.clone();
    let earlier = std::mem::take(&mut kept.hooks);
    let mut taken = Vec::new();
    for listed in &listed_hooks {
        let is_listed = |hook: &&Hook| is_listed_as(listed, &namespace, &hook.template);
        let current = earlier.iter().find(is_listed);
        // A team writes its own records, and could list the hook of an administrator in one.
        let sighted = sightings.iter().find(|(key, sighting)| {
            let is_own = key.namespace() == Some(&namespace)
                || (author.is_some() && sighting.author.as_deref() == author);
            is_own && is_listed_as(listed, &namespace, &sighting.template)
        });
        if let Some((key, sighting)) = sighted {
            kept.hooks.push(sighted_hook(listed, sighting, current));
            if is_deployed {
                taken.push((key.clone(), sighting.created));
            }
            continue;
        }
        let mut versions = earlier.iter().chain(&kept.former).filter(is_listed);
        let exact = versions.find(|hook| hook.digest == listed.digest());
        let mut hook = exact.or(current).cloned();
        // A rollback runs no install hook.
        if let Some((hook, current)) = hook.as_mut().zip(current) {
            hook.ran_in.clone_from(&current.ran_in);
        }
        kept.hooks.extend(hook);
    }
    keep_former(kept, earlier);
    taken
}

fn sighted_hook(listed: &ListedHook, sighting: &Sighting, current: Option<&Hook>) -> Hook {
    let mut hook = Hook {
        template: sighting.template.clone(),
        digest: listed.digest(),
        ran_in: listed.phases().map(|phase| (phase, [].into())).collect(),
    };
    // A cluster that has missed a further run, because it was away, catches up on it.
    let uid = &sighting.template["metadata"]["uid"];
    if let Some(same_run) = current.filter(|current| current.template["metadata"]["uid"] == *uid) {
        hook.ran_in.clone_from(&same_run.ran_in);
    }
    if hook.runs() {
        for clusters in hook.ran_in.values_mut() {
            clusters.extend(sighting.clusters.iter().cloned());
        }
    }
    hook
}

/// Remembers the hooks that have been replaced, as far as there is room.
fn keep_former(kept: &mut KeptHooks, earlier: Vec<Hook>) {
    kept.former.extend(earlier);
    let hooks = &kept.hooks;
    kept.former
        .retain(|former| hooks.iter().all(|hook| hook.digest != former.digest));
    let mut bytes = 0;
    let last_dropped = kept.former.iter().rposition(|hook| {
        bytes += hook.template.to_string().len();
        bytes > MAX_FORMER_BYTES
    });
    if let Some(last) = last_dropped {
        kept.former.drain(..=last);
    }
}
