//! Takes the install hooks that Helm has written into the record of their release.

use evenkeel_planner::objects::hooks::{Hook, KeptHooks};
use evenkeel_render::template::TemplateInfo;
use evenkeel_store::{Key, Revision};
use serde_json::Value;

use super::{
    index::Sighting,
    records::{HelmRecord, ListedHook},
};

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
/// Until that revision is deployed, the hooks that are kept stay as they are, because it may yet fail.
pub(super) fn keep_hooks(
    kept: &mut KeptHooks,
    record: &HelmRecord,
    author: Option<&str>,
    sightings: &[(Key, Sighting)],
) -> Vec<(Key, Revision)> {
    let Some(listed_hooks) = record.install_hooks() else {
        return Vec::new();
    };
    let is_deployed = record.status() == "deployed";
    let namespace = kept.release.namespace.clone();
    let mut earlier = std::mem::take(&mut kept.hooks);
    let mut taken = Vec::new();
    for listed in &listed_hooks {
        let position = earlier
            .iter()
            .position(|hook| is_listed_as(listed, &namespace, &hook.template));
        let mut hook = position.map(|position| earlier.remove(position));
        // A team writes its own records, and could list the hook of an administrator in one.
        let sighted = sightings.iter().find(|(key, sighting)| {
            let is_own = key.namespace() == Some(&namespace)
                || (author.is_some() && sighting.author.as_deref() == author);
            is_own && is_listed_as(listed, &namespace, &sighting.template)
        });
        if let Some((key, sighting)) = sighted {
            let hook = hook.get_or_insert_with(|| Hook {
                template: sighting.template.clone(),
                ran_in: listed.phases().map(|phase| (phase, [].into())).collect(),
            });
            if is_deployed {
                hook.template.clone_from(&sighting.template);
                taken.push((key.clone(), sighting.created));
            }
            if hook.runs() {
                for clusters in hook.ran_in.values_mut() {
                    clusters.extend(sighting.clusters.iter().cloned());
                }
            }
        }
        kept.hooks.extend(hook);
    }
    if !is_deployed {
        kept.hooks.append(&mut earlier);
    }
    taken
}
