//! Classifies an operation as safe, disruptive or exposing, by comparing the configs before and after it.

use std::{collections::BTreeMap, fmt, net::IpAddr};

use evenkeel_shared::hosted::Provider;
use serde_json::Value;

use crate::{equality::non_null, merge, operation::Operation};

/// The harm that an operation can do, in ascending order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Risk {
    /// The operation takes nothing away.
    #[default]
    Safe,
    /// The operation replaces or removes nodes, removes an add-on, or cannot be undone.
    Disruptive,
    /// The operation lets more addresses reach the API server.
    Exposing,
}

impl fmt::Display for Risk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

/// One notable consequence of an operation.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Effect {
    /// The class of the consequence. It is `Safe` only for adding nodes to a pool that an autoscaler may be sizing.
    pub risk: Risk,
    /// The path of the leaf that causes it.
    pub path: String,
    /// What happens, as a verb phrase.
    pub what: String,
    /// Whether the leaf is a node count that an autoscaler may change without the cloud saying so.
    pub is_autoscalable: bool,
}

/// Which changes of a field do harm.
#[derive(Clone, Copy)]
enum Rule {
    /// The version of the control plane.
    Upgrade,
    /// Any change does this.
    Change(&'static str),
    /// A number of nodes that the cloud may not report as it is now.
    UncertainCount,
    /// Any change of a key of this map replaces the nodes.
    NodeMap,
    /// Turning the field off does this.
    Off(Risk, &'static str),
    /// Turning the field on opens the API server.
    Opens,
    /// CIDR blocks that may reach the API server. An empty list admits all addresses.
    Sources,
    /// The authorized networks of GKE, which are keyed and apply only while they are enabled.
    Networks,
    /// The number of nodes.
    Count,
    /// The maximum number of nodes. The pointer leads to the current number, if the cloud reports one.
    Maximum(&'static str),
    Zones,
    Taints,
}

type Rules = &'static [(&'static str, Rule)];

const REPLACES: Rule = Rule::Change("replace the nodes");
const ADD_ON: Rule = Rule::Off(Risk::Disruptive, "remove an add-on");

/// Returns the rules for the fields of a cluster and for those of a pool.
const fn rules(provider: Provider) -> (Rules, Rules) {
    match provider {
        Provider::Eks => (
            &[
                ("/kubernetesVersion", Rule::Upgrade),
                ("/ebsCSIDriver", ADD_ON),
                ("/publicAccess", Rule::Opens),
                ("/publicAccessSources", Rule::Sources),
                (
                    "/privateAccess",
                    Rule::Off(Risk::Disruptive, "close the endpoint that the nodes use"),
                ),
                (
                    "/authenticationMode",
                    Rule::Change("change how users are admitted, which cannot be undone"),
                ),
            ],
            &[
                ("/version", REPLACES),
                ("/diskSize", REPLACES),
                ("/instanceType", REPLACES),
                ("/imageId", REPLACES),
                ("/ec2SshKey", REPLACES),
                ("/userData", REPLACES),
                ("/launchTemplate", REPLACES),
                ("/resourceTags", Rule::NodeMap),
                ("/desiredSize", Rule::Count),
                ("/maxSize", Rule::Maximum("/desiredSize")),
                ("/taints", Rule::Taints),
            ],
        ),
        Provider::Aks => (
            &[
                ("/kubernetesVersion", Rule::Upgrade),
                ("/httpApplicationRouting", ADD_ON),
                ("/monitoring", ADD_ON),
                ("/authorizedIpRanges", Rule::Sources),
            ],
            &[
                ("/orchestratorVersion", REPLACES),
                ("/count", Rule::Count),
                ("/maxCount", Rule::Maximum("/count")),
                ("/nodeTaints", Rule::Taints),
            ],
        ),
        Provider::Gke => (
            &[
                ("/kubernetesVersion", Rule::Upgrade),
                ("/clusterAddons/httpLoadBalancing", ADD_ON),
                ("/clusterAddons/horizontalPodAutoscaling", ADD_ON),
                ("/clusterAddons/networkPolicyConfig", ADD_ON),
                ("/loggingService", ADD_ON),
                ("/monitoringService", ADD_ON),
                ("/networkPolicyEnabled", REPLACES),
                (
                    "/masterAuthorizedNetworks/enabled",
                    Rule::Off(Risk::Exposing, "open the API server to all addresses"),
                ),
                ("/masterAuthorizedNetworks/cidrBlocks", Rule::Networks),
                ("/locations", Rule::Zones),
            ],
            &[
                ("/version", REPLACES),
                ("/config/imageType", REPLACES),
                // GKE may report the size at creation and not the current one, so any new size can be a smaller one.
                ("/initialNodeCount", Rule::UncertainCount),
                ("/autoscaling/maxNodeCount", Rule::Maximum("")),
                ("/autoscaling/totalMaxNodeCount", Rule::Maximum("")),
                ("/locations", Rule::Zones),
                ("/config/taints", Rule::Taints),
            ],
        ),
    }
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

/// Returns the cluster and each pool of a config by their paths, with their rules. The path of the cluster is empty.
fn scopes(provider: Provider, config: &Value) -> BTreeMap<String, (&Value, Rules)> {
    let (of_cluster, of_pool) = rules(provider);
    let pools = items(&config[provider.pools_field()]).map(|pool| {
        let name = pool[provider.pool_name_field()]
            .as_str()
            .unwrap_or_default();
        (
            format!("{}[{name}]", provider.pools_field()),
            (pool, of_pool),
        )
    });
    pools
        .chain([(String::new(), (config, of_cluster))])
        .collect()
}

fn field_path(scope: &str, pointer: &str) -> String {
    let path = format!("{scope}{}", pointer.replace('/', "."));
    path.trim_start_matches('.').to_owned()
}

/// Returns the leaves of a field. A map or a keyed list has one for each key, and one for itself that says that it is managed.
fn field_leaves(path: String, rule: Rule, value: &Value) -> BTreeMap<String, Value> {
    let keys: Vec<_> = match (rule, value) {
        (Rule::NodeMap, Value::Object(map)) => map
            .iter()
            .map(|(key, value)| (key.as_str(), value.clone()))
            .collect(),
        (Rule::Networks, _) => items(value)
            .filter_map(|block| Some((block["cidrBlock"].as_str()?, true.into())))
            .collect(),
        _ => return [(path, value.clone())].into(),
    };
    let keys = keys
        .into_iter()
        .map(|(key, value)| (format!("{path}[{key}]"), value));
    keys.chain([(path.clone(), true.into())]).collect()
}

/// Returns the leaves of a config whose change can do harm, by path. A pool's own leaf is `true`.
pub(crate) fn leaves(provider: Provider, config: &Value) -> BTreeMap<String, Value> {
    let mut leaves = BTreeMap::new();
    if config[provider.pools_field()].is_array() {
        leaves.insert(provider.pools_field().to_owned(), true.into());
    }
    for (scope, (fields, rules)) in scopes(provider, config) {
        for (pointer, rule) in rules {
            if let Some(value) = non_null(fields.pointer(pointer)) {
                leaves.extend(field_leaves(field_path(&scope, pointer), *rule, value));
            }
        }
        if !scope.is_empty() {
            leaves.insert(scope, true.into());
        }
    }
    leaves
}

/// Returns the notable consequences of running an operation on a cluster whose config is `upstream`.
pub(crate) fn effects(provider: Provider, upstream: &Value, operation: &Operation) -> Vec<Effect> {
    let effect = |risk, path: &str, what: String| Effect {
        risk,
        path: path.to_owned(),
        what,
        is_autoscalable: false,
    };
    if *operation == Operation::DeleteCluster {
        return vec![effect(
            Risk::Disruptive,
            "",
            "delete the cluster with its nodes".into(),
        )];
    }
    let after = merge::apply_to_base(provider, upstream, operation);
    let (after, mut effects) = (scopes(provider, &after), Vec::new());
    for (scope, (old, rules)) in scopes(provider, upstream) {
        let Some((new, _)) = after.get(&scope) else {
            effects.push(effect(
                Risk::Disruptive,
                &scope,
                "delete the pool with its nodes".into(),
            ));
            continue;
        };
        for (pointer, rule) in rules {
            let of = |fields: &Value| {
                non_null(fields.pointer(pointer))
                    .map_or_default(|value| field_leaves(field_path(&scope, pointer), *rule, value))
            };
            let (from, to) = (of(old), of(new));
            for path in to
                .keys()
                .chain(from.keys().filter(|path| !to.contains_key(*path)))
            {
                let [from, to] =
                    [&from, &to].map(|leaves| leaves.get(path).unwrap_or(&Value::Null));
                if let Some((risk, what)) = (from != to)
                    .then(|| rule.judge([old, new], from, to))
                    .flatten()
                {
                    let is_autoscalable = matches!(rule, Rule::Count) && has_size_range(old);
                    effects.push(Effect {
                        is_autoscalable,
                        ..effect(risk, path, what)
                    });
                }
            }
        }
    }
    effects
}

/// Returns whether a pool is an EKS node group whose size can vary. EKS does not say whether an autoscaler runs.
fn has_size_range(pool: &Value) -> bool {
    pool["minSize"].as_i64() < pool["maxSize"].as_i64()
}

impl Rule {
    /// Judges a change of a field. `scope` and `after` are its cluster or pool before and after the change.
    fn judge(
        self,
        [scope, after]: [&Value; 2],
        from: &Value,
        to: &Value,
    ) -> Option<(Risk, String)> {
        let is_off = |value: &Value| *value == false || *value == "none";
        let disruptive = |what: &str| (Risk::Disruptive, what.to_owned());
        let exposing = |what: &str| (Risk::Exposing, what.to_owned());
        match self {
            Self::Upgrade if merge::is_switch_on(&scope["upgradeChannel"]) => Some(disruptive(
                "upgrade the control plane and replace the nodes of all pools",
            )),
            Self::Upgrade => Some(disruptive(
                "upgrade the control plane, which cannot be undone",
            )),
            Self::Change(what) => Some(disruptive(what)),
            Self::UncertainCount => Some(disruptive(&format!(
                "resize the pool to {to}, which removes nodes if it has more now"
            ))),
            Self::NodeMap => REPLACES.judge([scope, after], from, to),
            Self::Off(risk, what) => (is_off(to) && !is_off(from)).then(|| (risk, what.to_owned())),
            Self::Opens => (*to == true).then(|| exposing("open the API server's public endpoint")),
            Self::Sources => (after["publicAccess"] != false && admits_more(from, to))
                .then(|| exposing("let more addresses reach the API server")),
            Self::Networks => (*to == true && scope["masterAuthorizedNetworks"]["enabled"] == true)
                .then(|| exposing("let more addresses reach the API server")),
            Self::Count if to.as_i64() < from.as_i64() => {
                Some(disruptive(&format!("remove nodes, from {from} to {to}")))
            }
            Self::Count => has_size_range(scope)
                .then(|| (Risk::Safe, format!("add nodes, from {from} to {to}"))),
            Self::Maximum(count) => {
                let current = scope
                    .pointer(count)
                    .and_then(Value::as_i64)
                    .or(from.as_i64());
                (to.as_i64()? < current?)
                    .then(|| disruptive(&format!("remove the nodes above {to}")))
            }
            // The zones of a GKE cluster replace those of all its pools.
            Self::Zones => items(from)
                .chain(items(&scope["nodePools"]).flat_map(|pool| items(&pool["locations"])))
                .any(|zone| items(to).all(|kept| kept != zone))
                .then(|| disruptive("remove the nodes of a zone")),
            Self::Taints => {
                let evicts = |taint: &&Value| {
                    taint["effect"] == "NO_EXECUTE"
                        || taint
                            .as_str()
                            .is_some_and(|text| text.ends_with(":NoExecute"))
                };
                items(to)
                    .filter(evicts)
                    .any(|taint| items(from).all(|old| old != taint))
                    .then(|| disruptive("evict the pods of the nodes"))
            }
        }
    }
}

/// Returns whether the CIDR blocks `to` admit an address that `from` does not.
fn admits_more(from: &Value, to: &Value) -> bool {
    if items(from).next().is_none() || items(from).any(|block| *block == "0.0.0.0/0") {
        return false;
    }
    let is_within = |block: &Value| {
        items(from).any(|outer| outer == block || contains(outer, block) == Some(true))
    };
    items(to).next().is_none() || !items(to).all(is_within)
}

/// Returns whether one CIDR block contains another, or `None` if either is malformed.
fn contains(outer: &Value, inner: &Value) -> Option<bool> {
    let parse = |block: &Value| {
        let (address, length) = block.as_str()?.split_once('/')?;
        let length = length.parse::<u32>().ok()?;
        Some(match address.parse().ok()? {
            IpAddr::V4(address) => (
                address.to_ipv6_mapped().to_bits(),
                length.saturating_add(96),
            ),
            IpAddr::V6(address) => (address.to_bits(), length),
        })
    };
    let ((outer, outer_length), (inner, inner_length)) = (parse(outer)?, parse(inner)?);
    Some(outer_length <= inner_length && (outer ^ inner).leading_zeros() >= outer_length)
}
