//! Operations for what is to change, in the order in which clouds accept them.

use evenkeel_shared::hosted::Provider;
use serde_json::Value;

use crate::{
    change::{Change, Step},
    equality::{is_older, minor},
    merge::{Outcome, Push},
    operation::Operation,
};

/// How many minors a pool may be behind its control plane.
const SKEW: u64 = 3;

/// Operations, and what has to wait.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Plan {
    /// In order: the first is the next one.
    pub operations: Vec<Operation>,
    /// Paths that wait, and why.
    pub waiting: Vec<(String, String)>,
}

/// The plan for a merge's outcome: the control plane's version before all, its other calls in the order of the table,
/// then pools: new ones, changes, and deletions last. A pool's version waits for the control plane's.
pub fn plan(provider: Provider, upstream: &Value, outcome: &Outcome) -> Plan {
    let mut plan = Plan::default();
    let standing = upstream["kubernetesVersion"].as_str().unwrap_or_default();
    let mut calls = Vec::<(Option<&str>, &'static str, Vec<Change>)>::new();
    let mut upgrade = None;
    for Push {
        change,
        call,
        version,
    } in &outcome.pushes
    {
        let pool = match &change.path.0[..] {
            [Step::Field(field), Step::Key(name), ..] if field == provider.pools_field() => {
                Some(name.as_str())
            }
            _ => None,
        };
        let to = change.to.as_ref().and_then(Value::as_str);
        match (pool, version, to) {
            (None, true, Some(to)) => match skewed(provider, upstream, to) {
                Some(why) => plan.waiting.push((change.path.to_string(), why)),
                None => upgrade = Some(to.to_owned()),
            },
            (Some(_), true, Some(to)) if is_ahead(to, standing) => {
                let why = format!("the control plane is at {standing}");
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
    }
    let operations = &mut plan.operations;
    operations.extend(upgrade.map(|version| Operation::Upgrade { version }));
    let (of_pools, mut of_cluster): (Vec<_>, Vec<_>) =
        calls.into_iter().partition(|(pool, ..)| pool.is_some());
    // GKE's controller of network policies comes before them, and goes after them.
    of_cluster.sort_by_key(|(_, _, changes)| {
        let mut changes = changes.iter();
        !changes.any(|change| {
            change.path.to_string() == "networkPolicyEnabled" && change.to == Some(false.into())
        })
    });
    for (_, call, changes) in of_cluster {
        let call = call.to_owned();
        operations.push(Operation::UpdateCluster { call, changes });
    }
    for (name, config) in &outcome.create {
        let version = ["version", "orchestratorVersion"]
            .iter()
            .find_map(|field| config[*field].as_str());
        if let Some(version) = version.filter(|version| is_ahead(version, standing)) {
            let why = format!("version {version}: the control plane is at {standing}");
            let path = format!("{}[{name}]", provider.pools_field());
            plan.waiting.push((path, why));
            continue;
        }
        operations.push(Operation::CreatePool {
            name: name.clone(),
            config: config.clone(),
        });
    }
    for (pool, call, changes) in of_pools {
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

/// Whether a pool's version is ahead of the control plane's: by a minor, or by a patch where both say one.
fn is_ahead(pool: &str, standing: &str) -> bool {
    !standing.is_empty() && !pool.starts_with(standing) && is_older(standing, pool)
}

/// Why the control plane may not have this version yet.
fn skewed(provider: Provider, upstream: &Value, version: &str) -> Option<String> {
    let wanted = minor(version)?;
    let pools = upstream[provider.pools_field()].as_array()?;
    pools.iter().find_map(|pool| {
        let field = match provider {
            Provider::Aks => "orchestratorVersion",
            Provider::Eks | Provider::Gke => "version",
        };
        let standing = pool[field].as_str()?;
        (minor(standing)? + SKEW < wanted).then(|| {
            let name = pool[provider.pool_name_field()]
                .as_str()
                .unwrap_or_default();
            format!("pool {name} is at {standing}, and may be at most {SKEW} minors behind")
        })
    })
}
