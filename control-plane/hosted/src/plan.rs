//! Turns a merge result into cloud operations, in an order that the clouds accept.

use evenkeel_shared::hosted::Provider;
use serde_json::Value;

use crate::{
    change::{Change, PathSegment},
    merge::{MergeOutcome, Push},
    operation::Operation,
    versions::{pool_violation, pools_match_control_plane, skew_violation},
};

/// Returns the name of the field that holds a node pool's Kubernetes version.
pub const fn pool_version_field(provider: Provider) -> &'static str {
    match provider {
        Provider::Aks => "orchestratorVersion",
        Provider::Eks | Provider::Gke => "version",
    }
}

/// The operations to run, and the changes that are blocked.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Plan {
    /// The operations in execution order.
    pub operations: Vec<Operation>,
    /// The path of each blocked change, with the reason.
    pub waiting: Vec<(String, String)>,
}

/// Orders the operations: the control plane upgrade, other cluster updates in field table order, then pool creations,
/// updates and deletions. Version changes that the cloud would reject wait.
pub fn plan(provider: Provider, upstream: &Value, outcome: &MergeOutcome) -> Plan {
    let mut plan = Plan::default();
    let current = upstream["kubernetesVersion"].as_str().unwrap_or_default();
    let mut calls = Vec::<(Option<&str>, &'static str, Vec<Change>)>::new();
    let mut upgrade = None;
    // A pool that is to get the present version of the control plane.
    let mut catching_up = None;
    for Push {
        change,
        call,
        version,
    } in &outcome.pushes
    {
        let pool = match &change.path.0[..] {
            [PathSegment::Field(field), PathSegment::Key(name), ..]
                if field == provider.pools_field() =>
            {
                Some(name.as_str())
            }
            _ => None,
        };
        let to = change.to.as_ref().and_then(Value::as_str);
        match (pool, version, to) {
            (None, true, Some(to)) => match skew_violation(provider, upstream, to) {
                Some(why) => plan.waiting.push((change.path.to_string(), why)),
                None => upgrade = Some(to.to_owned()),
            },
            (Some(_), true, Some(to)) if let Some(why) = pool_violation(provider, to, current) => {
                plan.waiting.push((change.path.to_string(), why));
            }
            _ => match calls
                .iter_mut()
                .find(|(of, name, _)| *of == pool && name == call)
            {
                Some((_, _, changes)) => changes.push(change.clone()),
                None => calls.push((pool, call, vec![change.clone()])),
            },
        }
        catching_up = catching_up.or(pool.filter(|_| *version && to == Some(current)));
    }
    let mut created = outcome.create.iter();
    catching_up = catching_up.or(created
        .find(|(_, config)| config["version"] == current)
        .map(|(name, _)| name.as_str()));
    if let Some(pool) =
        catching_up.filter(|_| pools_match_control_plane(provider) && upgrade.take().is_some())
    {
        let why = format!(
            "node group {pool} goes first, because it can get {current} only while the control plane has that"
        );
        plan.waiting.push(("kubernetesVersion".to_owned(), why));
    }
    let operations = &mut plan.operations;
    operations.extend(upgrade.map(|version| Operation::Upgrade { version }));
    let (pool_calls, mut cluster_calls): (Vec<_>, Vec<_>) =
        calls.into_iter().partition(|(pool, ..)| pool.is_some());
    // GKE's network policy add-on must be enabled before network policies, and disabled after them.
    cluster_calls.sort_by_key(|(_, _, changes)| {
        let mut changes = changes.iter();
        !changes.any(|change| {
            change.path.to_string() == "networkPolicyEnabled" && change.to == Some(false.into())
        })
    });
    let is_poolless = upstream[provider.pools_field()]
        .as_array()
        .is_none_or(Vec::is_empty);
    for (_, call, changes) in cluster_calls {
        if call == "ebsCSIDriver" && is_poolless && !outcome.create.is_empty() {
            plan.waiting.push((
                call.to_owned(),
                "the add-on needs nodes, so a node group is created first".into(),
            ));
            continue;
        }
        let call = call.to_owned();
        operations.push(Operation::UpdateCluster { call, changes });
    }
    for (name, config) in &outcome.create {
        let version = ["version", "orchestratorVersion"]
            .iter()
            .find_map(|field| config[*field].as_str());
        if let Some(version) = version
            && let Some(why) = pool_violation(provider, version, current)
        {
            let why = format!("version {version}: {why}");
            let path = format!("{}[{name}]", provider.pools_field());
            plan.waiting.push((path, why));
            continue;
        }
        operations.push(Operation::CreatePool {
            name: name.clone(),
            config: config.clone(),
        });
    }
    for (pool, call, changes) in pool_calls {
        operations.push(Operation::UpdatePool {
            name: pool.unwrap_or_default().to_owned(),
            call: call.to_owned(),
            changes,
        });
    }
    let delete = outcome.delete.iter().cloned();
    operations.extend(delete.map(|name| Operation::DeletePool { name }));
    plan
}
