//! Decides which templates a reader may see, and whether those are all.

use std::collections::HashMap;

use evenkeel_api::status::StatusError;
use evenkeel_control_plane_common::cache::{fleet, upgrades};
use evenkeel_control_plane_workloads::traffic;
use evenkeel_shared::{rollout, state::WorkloadState as State};
use evenkeel_store::{Key, ListQuery, Resource, Scope};
use http::StatusCode;
use jiff::Timestamp;

use super::{
    Reader,
    census::{Summary, WORKLOAD_KINDS, bindings},
};

/// Returns the templates of a namespace, or of all, that a user may read or whose bindings the user may read.
pub(super) fn visible(
    reader: &Reader<'_>,
    namespace: &str,
    now: Timestamp,
) -> Vec<std::sync::Arc<Summary>> {
    let census = &reader.reports.census;
    let (table, mut all) = (census.registry.table(), census.all(now));
    let mut granted = HashMap::new();
    all.retain(|one| {
        let may_get = |name: &str, binding: &str| {
            let template = table
                .find_kind(&one.group, &one.kind)
                .map(|kind| kind.resource());
            template.is_some_and(|resource| reader.may("get", &resource, &one.namespace, name))
                || (!one.binding.is_empty()
                    && reader.may("get", &bindings(&one.namespace), &one.namespace, binding))
        };
        if !namespace.is_empty() && one.namespace != namespace {
            return false;
        }
        let class = (
            one.namespace.clone(),
            one.group.clone(),
            one.kind.clone(),
            one.binding.is_empty(),
        );
        *granted.entry(class).or_insert_with(|| may_get("", ""))
            || (one.state != State::Healthy
                && (may_get(&one.name, &one.binding) || super::workload::is_approver(reader, one)))
    });
    all
}

/// Returns whether the [`visible`] templates of a namespace, or of all, are all that have a binding.
pub(super) fn may_read_all(reader: &Reader<'_>, namespace: &str) -> bool {
    let may_read_cluster_scoped = !namespace.is_empty() || reader.may("get", &bindings(""), "", "");
    may_read_cluster_scoped && reader.may("get", &bindings("any"), namespace, "")
}

/// Returns whether a user may read all the objects whose problems a status lists.
pub(super) fn may_read_every_problem(reader: &Reader<'_>, namespace: &str) -> bool {
    let namespaced = [
        traffic::endpoints(),
        Resource::new("autoscaling.karmada.io", "federatedhpas"),
        Resource::new("autoscaling.karmada.io", "cronfederatedhpas"),
    ];
    if !may_read_all(reader, namespace)
        || !namespaced
            .iter()
            .all(|resource| reader.may("get", resource, namespace, ""))
    {
        return false;
    }
    // A question about a namespace is about its objects. Their states tell of their clusters.
    let of_fleet = [
        super::hosted::resource(),
        upgrades::resource(),
        upgrades::agent_resource(),
        traffic::zones(),
    ];
    !namespace.is_empty()
        || (reader.may("list", &fleet::resource(), "", "")
            && of_fleet
                .iter()
                .all(|resource| reader.may("get", resource, "", "")))
}

/// Fails unless an empty answer about a namespace, or about all, means that there is nothing. A lack of rights must not look healthy.
pub(super) fn require_scope(reader: &Reader<'_>, namespace: &str) -> Result<(), StatusError> {
    let may_read = |namespace: &str| {
        let workloads = WORKLOAD_KINDS
            .iter()
            .map(|(group, kind)| Resource::new(group, &format!("{}s", kind.to_lowercase())));
        let others = [
            bindings("any"),
            Resource::new(rollout::GROUP, "stagedrollouts"),
        ];
        workloads
            .chain(others)
            .any(|resource| reader.may("get", &resource, namespace, ""))
    };
    let (store, namespaces) = (
        &reader.reports.census.store,
        Resource::new("", "namespaces"),
    );
    let forbidden = |place: &str| {
        let message = format!(
            "the user {:?} may not read the workloads of {place}",
            reader.user.name
        );
        Err(StatusError::new(
            StatusCode::FORBIDDEN,
            "Forbidden",
            message,
        ))
    };
    if namespace.is_empty() {
        let all = store.list(&Scope::all(namespaces), &ListQuery::default(), &|_| true);
        let mut names = all
            .iter()
            .flat_map(|all| &all.objects)
            .map(|one| one.key.name());
        return if names.any(may_read) {
            Ok(())
        } else {
            forbidden("any namespace")
        };
    }
    if !may_read(namespace) {
        return forbidden(&format!("the namespace {namespace:?}"));
    }
    let missing = || super::workload::not_found(format!("namespaces {namespace:?} not found"));
    store
        .get(&Key::new(namespaces, None, namespace))
        .map(drop)
        .ok_or_else(missing)
}
