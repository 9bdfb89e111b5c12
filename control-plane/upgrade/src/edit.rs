//! Puts one step at a time into the spec of a HostedCluster, from where the three-way merge takes it to the cloud.
//!
//! The spec manages no more after a step than before: a field or a pool that was added for it is taken out again. Otherwise the
//! owner's file would seem to delete that pool.

use evenkeel_hosted::{plan::pool_version_field, versions::pools_match_control_plane};
use evenkeel_shared::{
    hosted::Provider,
    upgrade::{EDIT_ANNOTATION, FleetUpgrade, SpecEdit, UPGRADED_ANNOTATION, minor},
};
use serde_json::{Value, json};

use crate::{
    gate,
    hosted::{Hosted, edit_of, failure_of, follows_from, items, text},
    steps::Step,
};

/// The version of a pool, or of the control plane if the name is empty, in a provider config.
#[derive(Clone, Copy)]
pub(crate) struct VersionField<'a>(pub Provider, pub &'a str);

impl VersionField<'_> {
    fn name(self) -> &'static str {
        if self.1.is_empty() {
            "kubernetesVersion"
        } else {
            pool_version_field(self.0)
        }
    }

    fn path(self) -> String {
        if self.1.is_empty() {
            self.name().to_owned()
        } else {
            format!("{}[{}].{}", self.0.pools_field(), self.1, self.name())
        }
    }

    fn is_pool(self, pool: &Value) -> bool {
        pool[self.0.pool_name_field()] == self.1
    }

    /// Returns the config or the pool that has the field.
    fn parent(self, config: &Value) -> Option<&Value> {
        if self.1.is_empty() {
            Some(config)
        } else {
            items(&config[self.0.pools_field()]).find(|pool| self.is_pool(pool))
        }
    }

    pub(crate) fn get(self, config: &Value) -> &str {
        self.parent(config)
            .map_or("", |parent| text(&parent[self.name()]))
    }

    /// Sets the field, or removes it for an empty version. A pool that the config lacks is left out.
    fn set(self, config: &mut Value, version: &str) {
        let parent = match self.1 {
            "" => Some(config),
            _ => (config
                .get_mut(self.0.pools_field())
                .and_then(Value::as_array_mut))
            .and_then(|pools| pools.iter_mut().find(|pool| self.is_pool(pool))),
        };
        match parent.and_then(Value::as_object_mut) {
            Some(parent) if version.is_empty() => drop(parent.remove(self.name())),
            Some(parent) => drop(parent.insert(self.name().to_owned(), version.into())),
            None => {}
        }
    }

    fn conflicts(self, status: &Value) -> bool {
        items(&status["conflicts"]).any(|one| one["path"] == self.path())
    }

    /// Returns whether the base of the merge has a version that the cloud has left.
    fn has_outdated_base(self, status: &Value) -> bool {
        let [base, upstream] = ["syncedSpec", "upstreamSpec"]
            .map(|config| self.get(&status[self.0.status_field()][config]));
        !upstream.starts_with(base) && !base.starts_with(upstream)
    }

    fn bare_pool(self, version: &str) -> Value {
        json!({self.0.pool_name_field(): self.1, self.name(): version})
    }

    fn add_pool(self, config: &mut Value, version: &str) {
        let list = &mut config[self.0.pools_field()];
        *list = items(list)
            .cloned()
            .chain([self.bare_pool(version)])
            .collect();
    }

    fn remove_pool(self, config: &mut Value, with_empty_list: bool) {
        if let Some(pools) = config
            .get_mut(self.0.pools_field())
            .and_then(Value::as_array_mut)
        {
            pools.retain(|pool| !self.is_pool(pool));
            if let Some(config) = (with_empty_list && pools.is_empty())
                .then(|| config.as_object_mut())
                .flatten()
            {
                config.remove(self.0.pools_field());
            }
        }
    }
}

/// Returns a HostedCluster with its spec and status as they are to be, if they are to change. `holder` is the upgrade that is
/// upgrading the cluster, with whether a step may start.
pub fn next(object: &Value, holder: Option<(&FleetUpgrade, bool)>) -> Option<Value> {
    let hosted = Hosted::of(object)?;
    let mut next = if let Some(edit) = &hosted.edit {
        // After a rollback or a new pool, another step may have to go first.
        // A failure stays with its step until it is confirmed, and no step may start before that.
        let may_start = holder.is_some_and(|(_, may_start)| may_start);
        let is_overtaken = |upgrade| {
            let next = gate::next_step(upgrade, text(&object["metadata"]["name"]), &hosted);
            next.is_some_and(|next| {
                (&next.pool, minor(&next.version)) != (&edit.pool, minor(&edit.version))
            }) && !hosted.has_reached(edit)
                && (may_start || hosted.failure(&edit.uid).is_none())
        };
        let is_held = holder.is_some_and(|(upgrade, _)| {
            upgrade.metadata.uid.as_ref() == Some(&edit.uid) && !is_overtaken(upgrade)
        });
        release(object, &hosted, edit, is_held)?
    } else {
        let (upgrade, _) =
            holder.filter(|(_, may_start)| *may_start && hosted.is_idle && !hosted.is_deleting)?;
        write(
            object,
            &hosted,
            gate::next_step(upgrade, text(&object["metadata"]["name"]), &hosted)?,
            upgrade,
        )?
    };
    // A step that repeats a request changes no value, but the hosted sync has to look at it.
    if next["spec"] != object["spec"] || hosted.edit.is_none() {
        next["metadata"]["generation"] = (object["metadata"]["generation"]
            .as_i64()
            .unwrap_or_default()
            + 1)
        .into();
    }
    Some(next)
}

fn write(
    object: &Value,
    hosted: &Hosted,
    Step {
        pool,
        version,
        repeats,
        ..
    }: Step,
    upgrade: &FleetUpgrade,
) -> Option<Value> {
    let (provider, mut next) = (hosted.provider, object.clone());
    let (field, config) = (
        VersionField(provider, &pool),
        &mut next["spec"][provider.config_field()],
    );
    let (previous, adds_pool) = (
        field.get(config).to_owned(),
        !repeats && field.parent(config).is_none(),
    );
    let is_removed = adds_pool
        && field
            .parent(&object["status"][provider.status_field()]["syncedSpec"])
            .is_some();
    // The user's own edit goes first.
    if is_removed || (!repeats && minor(&previous) >= minor(&version)) {
        return None;
    }
    // The merge confirms a version that both sides have set only some time after the last edit of the spec. A step before that
    // would conflict, and each further attempt would put the confirmation off again.
    if !repeats && field.has_outdated_base(&object["status"]) && !field.conflicts(&object["status"])
    {
        return None;
    }
    let adds_list = adds_pool && config[provider.pools_field()].is_null();
    if adds_pool {
        field.add_pool(config, &version);
    } else if !repeats {
        field.set(config, &version);
    }
    let edit = SpecEdit {
        upgrade: upgrade.name().to_owned(),
        uid: upgrade.metadata.uid.clone().unwrap_or_default(),
        earlier_failures: hosted
            .failures
            .iter()
            .map(|failure| failure.token.clone())
            .collect(),
        pool,
        version,
        previous,
        adds_pool,
        adds_list,
        repeats,
    };
    let annotations = &mut next["metadata"]["annotations"];
    annotations[EDIT_ANNOTATION] = json!(edit).to_string().into();
    annotations[UPGRADED_ANNOTATION] = upgrade.name().into();
    Some(next)
}

/// Ends an edit that has reached the cloud or cannot reach it, or whose upgrade is gone. What has not reached the cloud is taken back.
fn release(object: &Value, hosted: &Hosted, edit: &SpecEdit, is_held: bool) -> Option<Value> {
    let (provider, status) = (hosted.provider, &object["status"]);
    let (field, config) = (
        VersionField(provider, &edit.pool),
        &object["spec"][provider.config_field()],
    );
    let is_in_spec = !edit.repeats && field.get(config) == edit.version;
    let conflicts = !edit.repeats && hosted.is_idle && field.conflicts(status);
    let (upstream, has_reached) = (hosted.version_of(&edit.pool), hosted.has_reached(edit));
    let is_pending = is_held
        && (is_in_spec || (edit.repeats && upstream.and_then(minor) == minor(&edit.version)))
        && upstream.is_some()
        && !conflicts
        && !(has_reached && hosted.is_idle);
    if is_pending || hosted.is_operating || !status["pendingBase"].is_null() {
        return None;
    }
    let mut next = object.clone();
    next["metadata"]["annotations"]
        .as_object_mut()?
        .remove(EDIT_ANNOTATION);
    forget_failures(&mut next["status"], edit);
    // The merge may have adopted another version for the pool.
    let is_bare = field.parent(config) == Some(&field.bare_pool(field.get(config)));
    if edit.adds_pool && is_bare {
        field.remove_pool(&mut next["spec"][provider.config_field()], edit.adds_list);
        // With its base, the pool would count as removed from the spec.
        field.remove_pool(
            &mut next["status"][provider.status_field()]["syncedSpec"],
            edit.adds_list,
        );
    } else if is_in_spec {
        let version = match upstream {
            _ if edit.previous.is_empty() => "",
            Some(upstream) if conflicts => upstream,
            Some(upstream) if minor(upstream) == minor(&edit.version) => &edit.version,
            _ => &edit.previous,
        };
        field.set(&mut next["spec"][provider.config_field()], version);
    }
    Some(next)
}

/// Removes the failed attempts at a step from a status. The hosted sync would send one again that has left an AKS resource failed.
fn forget_failures(status: &mut Value, edit: &SpecEdit) {
    let is_own = |record: &Value| {
        failure_of(record).is_some_and(|failure| follows_from(&failure.operation, edit))
    };
    if let Some(failed) = status
        .get_mut("failedOperations")
        .and_then(Value::as_array_mut)
    {
        failed.retain(|record| !is_own(record));
    }
    if let Some(status) = status
        .as_object_mut()
        .filter(|status| status.get("operation").is_some_and(is_own))
    {
        status.remove("operation");
    }
}

/// Keeps a user's write from lowering the versions of a cluster that an upgrade has raised, as an outdated file would. Returns the
/// paths of the fields that keep their values.
pub fn keep_versions(old: &Value, new: &mut Value) -> Vec<String> {
    let Some(hosted) =
        Hosted::of(old).filter(|_| old["metadata"]["annotations"][UPGRADED_ANNOTATION].is_string())
    else {
        return Vec::new();
    };
    let (provider, edit) = (hosted.provider, edit_of(old).unwrap_or_default());
    let before = &old["spec"][provider.config_field()];
    let Some(config) = new["spec"]
        .get_mut(provider.config_field())
        .filter(|config| config.is_object())
    else {
        return Vec::new();
    };
    let mut kept = Vec::new();
    for pool in [""]
        .into_iter()
        .chain(hosted.pools.iter().map(|pool| pool.name.as_str()))
    {
        let field = VersionField(provider, pool);
        let (had, given) = (field.get(before), minor(field.get(config)));
        let is_step = !edit.uid.is_empty() && edit.pool == pool;
        let is_outdated = given.is_some() && given < hosted.version_of(pool).and_then(minor);
        if given >= minor(had) || !(is_step || is_outdated) {
            continue;
        }
        let list = &config[provider.pools_field()];
        if field.parent(config).is_none() && edit.adds_pool && (list.is_null() || list.is_array()) {
            field.add_pool(config, had);
        }
        field.set(config, had);
        kept.extend(given.map(|_| field.path()));
    }
    // The cloud would reject a new pool with the version that the rest of an outdated file has.
    let is_new = |name: &&str| hosted.part(name).is_none() && pools_match_control_plane(provider);
    let added: Vec<_> = (items(&config[provider.pools_field()])
        .map(|pool| text(&pool[provider.pool_name_field()])))
    .filter(is_new)
    .map(str::to_owned)
    .collect();
    for field in added.iter().map(|name| VersionField(provider, name)) {
        let current = &hosted.control_plane.requested;
        if minor(field.get(config)).is_some_and(|given| Some(given) < minor(current)) {
            field.set(config, current);
            kept.push(field.path());
        }
    }
    kept
}
