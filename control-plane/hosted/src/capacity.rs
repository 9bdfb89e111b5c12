//! Says which node pools an operation shrinks or grows.

use evenkeel_shared::hosted::Provider;
use serde_json::Value;

use crate::{merge, operation::Operation};

/// The size of a pool in all its zones, as far as its config has it.
#[derive(Clone, Copy)]
struct Size {
    nodes: Option<u64>,
    /// The autoscaling maximum.
    most: Option<u64>,
}

/// What an operation does to the nodes of its pool.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Resize {
    Grows,
    /// The pool keeps at most so many nodes.
    Shrinks(u64),
}

pub(crate) fn pools(provider: Provider, config: &Value) -> impl Iterator<Item = (&str, &Value)> {
    let pools = config[provider.pools_field()]
        .as_array()
        .into_iter()
        .flatten();
    pools.filter_map(move |pool| Some((pool[provider.pool_name_field()].as_str()?, pool)))
}

fn size(provider: Provider, config: &Value, name: &str) -> Option<Size> {
    let (_, pool) = pools(provider, config).find(|(other, _)| *other == name)?;
    let scaling = &pool["autoscaling"];
    let zones = pool["locations"].as_array().map_or(1, Vec::len).max(1) as u64;
    let in_all_zones = |count: &Value| Some(count.as_u64()?.saturating_mul(zones));
    let (nodes, most) = match provider {
        Provider::Eks => (pool["desiredSize"].as_u64(), pool["maxSize"].as_u64()),
        Provider::Aks => (
            pool["count"].as_u64(),
            (pool["maxCount"].as_u64()).filter(|_| pool["enableAutoScaling"] == true),
        ),
        Provider::Gke if scaling["enabled"] == true => {
            let total = scaling["totalMaxNodeCount"].as_u64().filter(|all| *all > 0);
            (None, total.or(in_all_zones(&scaling["maxNodeCount"])))
        }
        Provider::Gke => (in_all_zones(&pool["initialNodeCount"]), None),
    };
    Some(Size { nodes, most })
}

/// Returns how an operation resizes its pool in a cluster whose config is `upstream`, if it does.
pub(crate) fn resize(
    provider: Provider,
    upstream: &Value,
    operation: &Operation,
) -> Option<Resize> {
    let (name, after) = match operation {
        Operation::CreatePool { .. } => return Some(Resize::Grows),
        Operation::DeletePool { .. } => return Some(Resize::Shrinks(0)),
        Operation::UpdatePool { name, .. } => {
            (name, merge::apply_to_base(provider, upstream, operation))
        }
        _ => return None,
    };
    let (before, after) = (
        size(provider, upstream, name)?,
        size(provider, &after, name)?,
    );
    let current = before.nodes.or(before.most)?;
    let bounds = [(after.nodes, before.nodes), (after.most, before.most)];
    let changed = || bounds.into_iter().filter(|(after, before)| after != before);
    match changed().filter_map(|(after, _)| after).min()? {
        least if least < current => Some(Resize::Shrinks(least)),
        _ => changed()
            .any(|(after, before)| after > before)
            .then_some(Resize::Grows),
    }
}
