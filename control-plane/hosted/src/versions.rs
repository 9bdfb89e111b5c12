//! The clouds' rules for Kubernetes versions, which the sync and FleetUpgrades share.

use evenkeel_shared::hosted::{Provider, safety::UnfinishedPart};
use serde_json::Value;

use crate::{
    change::{Change, Path},
    equality::{is_older, minor_version},
    operation::Operation,
    plan::pool_version_field,
    provider::{Activity, Cloud, Observation},
};

/// Returns the number of minor versions that a node pool may be behind its control plane. GKE allows one fewer than Kubernetes.
pub const fn max_skew(provider: Provider) -> u64 {
    match provider {
        Provider::Aks | Provider::Eks => 3,
        Provider::Gke => 2,
    }
}

/// Returns whether a cloud takes a pool to no other version than that of its control plane.
pub const fn pools_match_control_plane(provider: Provider) -> bool {
    matches!(provider, Provider::Eks)
}

/// Returns how a user takes a pool or a control plane back to its last version, as a clause, if the cloud can.
pub const fn rollback(provider: Provider, is_pool: bool) -> Option<&'static str> {
    match (provider, is_pool) {
        (Provider::Eks, _) | (Provider::Aks, true) => Some(
            "within seven days of an upgrade, roll back in the cloud's console, and the spec follows",
        ),
        (Provider::Gke, true) => Some(
            "to roll back, give the pool its earlier version in the cloud's console, and the spec follows",
        ),
        (Provider::Aks | Provider::Gke, false) => None,
    }
}

/// Returns the path of a pool's version, or of the control plane's if the name is empty.
pub(crate) fn path(provider: Provider, pool: &str) -> Path {
    match pool {
        "" => Path::default().field("kubernetesVersion"),
        _ => Path::default()
            .field(provider.pools_field())
            .key(pool)
            .field(pool_version_field(provider)),
    }
}

/// Returns the operation that gives a version to a pool, or to the control plane if the name is empty.
pub fn upgrade(provider: Provider, pool: &str, version: &str) -> Operation {
    if pool.is_empty() {
        return Operation::Upgrade {
            version: version.to_owned(),
        };
    }

    Operation::UpdatePool {
        name: pool.to_owned(),
        call: "poolVersion".to_owned(),
        changes: vec![Change {
            path: path(provider, pool),
            to: Some(version.into()),
        }],
    }
}

/// Returns the names and the versions of the pools in a config.
fn pools(provider: Provider, config: &Value) -> impl Iterator<Item = (&str, &str)> {
    (config[provider.pools_field()]
        .as_array()
        .into_iter()
        .flatten())
    .filter_map(move |pool| {
        Some((
            pool[provider.pool_name_field()].as_str()?,
            pool[pool_version_field(provider)].as_str()?,
        ))
    })
}

/// Returns the parts of a cluster that have failed, or that do not run the minor version which was requested.
pub(crate) fn unfinished(
    provider: Provider,
    cloud: &dyn Cloud,
    seen: &Observation,
) -> Vec<UnfinishedPart> {
    let control_plane = seen.upstream["kubernetesVersion"]
        .as_str()
        .map(|version| ("", version));
    let part = |(pool, requested): (&str, &str)| UnfinishedPart {
        pool: pool.to_owned(),
        requested: requested.to_owned(),
        running: cloud
            .running_version(seen, pool)
            .unwrap_or_else(|| requested.to_owned()),
        failed: match pool {
            "" => matches!(seen.activity, Activity::Failed(_)),
            _ => seen.failed_pools.iter().any(|name| name == pool),
        },
    };
    (control_plane
        .into_iter()
        .chain(pools(provider, &seen.upstream)))
    .map(part)
    .filter(|one| one.failed || minor_version(&one.running) < minor_version(&one.requested))
    .collect()
}

/// Returns why a pool cannot get a version while its control plane is at `current`. Patch versions count only if both have one.
pub(crate) fn pool_violation(provider: Provider, version: &str, current: &str) -> Option<String> {
    if current.is_empty() || version.is_empty() {
        None
    } else if !version.starts_with(current) && is_older(current, version) {
        Some(format!(
            "the control plane is at {current} and must be upgraded first"
        ))
    } else {
        (pools_match_control_plane(provider) && minor_version(version) < minor_version(current))
            .then(|| {
                format!(
                    "{} gives a node group only the version of its control plane, {current}",
                    provider.name()
                )
            })
    }
}

/// Returns why the control plane cannot be upgraded to `version` yet, if a pool would fall too far behind.
pub(crate) fn skew_violation(
    provider: Provider,
    upstream: &Value,
    version: &str,
) -> Option<String> {
    let (target, skew) = (minor_version(version)?, max_skew(provider));
    let (name, current) = pools(provider, upstream)
        .find(|(_, own)| minor_version(own).is_some_and(|own| own + skew < target))?;
    Some(format!(
        "upgrade pool {name} first: it is at {current}, and may be at most {skew} minor versions behind"
    ))
}
