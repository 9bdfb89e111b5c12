//! Derives topology cells from a hosted cluster's config: one per zone of each node pool, including pools scaled to zero.
//!
//! Placement counts these cells as eligible, empty topology domains. The member's kube-scheduler cannot, because it only
//! sees existing nodes.

use std::collections::BTreeMap;

use evenkeel_shared::{
    hosted::Provider,
    well_known::{NO_EXECUTE, NO_SCHEDULE},
};
use k8s_openapi::api::core::v1::Taint;
use serde_json::Value;

const ZONE: &str = "topology.kubernetes.io/zone";
const REGION: &str = "topology.kubernetes.io/region";
const INSTANCE_TYPE: &str = "node.kubernetes.io/instance-type";

/// One zone of one pool.
#[derive(Clone, Debug, PartialEq)]
pub struct Cell {
    /// The name of the node pool or node group.
    pub pool: String,
    /// The value of the nodes' zone label. It is empty if the pool is not bound to a zone.
    pub zone: String,
    /// The labels of every node in the cell, from both the config and the cloud.
    pub labels: BTreeMap<String, String>,
    /// The `NoSchedule` and `NoExecute` taints of every node in the cell.
    pub taints: Vec<Taint>,
    /// The autoscaling maximum of the whole pool, in nodes. `None` if the pool does not autoscale or has no maximum.
    pub most: Option<u64>,
    /// The desired node count of the whole pool, if the config has one.
    pub wanted: Option<u64>,
}

/// JSON pointers to the settings of a node pool in one provider's config. A pointer is empty if there is no such setting.
struct PoolPointers {
    labels: &'static str,
    zones: &'static str,
    taints: &'static str,
    instance_type: &'static str,
    /// The autoscaling switch. If it is empty, the pool autoscales whenever an autoscaler runs.
    scaling: &'static str,
    max_nodes: &'static str,
    desired_nodes: &'static str,
    /// The key of the node label that holds the pool's name.
    pool_label: &'static str,
}

const fn pool_pointers(provider: Provider) -> PoolPointers {
    match provider {
        Provider::Aks => PoolPointers {
            labels: "/nodeLabels",
            zones: "/availabilityZones",
            taints: "/nodeTaints",
            instance_type: "/vmSize",
            scaling: "/enableAutoScaling",
            max_nodes: "/maxCount",
            desired_nodes: "/count",
            pool_label: "kubernetes.azure.com/agentpool",
        },
        Provider::Eks => PoolPointers {
            labels: "/labels",
            zones: "",
            taints: "/taints",
            instance_type: "/instanceType",
            scaling: "",
            max_nodes: "/maxSize",
            desired_nodes: "/desiredSize",
            pool_label: "eks.amazonaws.com/nodegroup",
        },
        Provider::Gke => PoolPointers {
            labels: "/config/labels",
            zones: "/locations",
            taints: "/config/taints",
            instance_type: "/config/machineType",
            scaling: "/autoscaling/enabled",
            max_nodes: "/autoscaling/maxNodeCount",
            // GKE's config only has the pool's initial size.
            desired_nodes: "",
            pool_label: "cloud.google.com/gke-nodepool",
        },
    }
}

/// Returns the key of the node label that holds the name of a node's pool.
pub const fn pool_label(provider: Provider) -> &'static str {
    pool_pointers(provider).pool_label
}

/// Returns the cells of a cluster, sorted by pool and zone. `upstream` is the config as the cloud reports it, and `zones`
/// has the observed zones of pools whose config names none.
pub fn cells(
    provider: Provider,
    upstream: &Value,
    zones: &BTreeMap<String, Vec<String>>,
) -> Vec<Cell> {
    let pointers = pool_pointers(provider);
    let location = provider.location(upstream).to_lowercase();
    let mut cells = Vec::new();
    let pools = upstream[provider.pools_field()].as_array();
    for pool in pools.into_iter().flatten() {
        let Some(name) = pool[provider.pool_name_field()].as_str() else {
            continue;
        };
        let named = pool.pointer(pointers.zones).and_then(Value::as_array);
        let named = named.into_iter().flatten().filter_map(Value::as_str);
        let mut pool_zones = named.map(str::to_owned).collect::<Vec<_>>();
        if pool_zones.is_empty() {
            pool_zones = zones.get(name).cloned().unwrap_or_default();
        }
        if pool_zones.is_empty() {
            pool_zones.push(String::new());
        }
        pool_zones.sort();
        pool_zones.dedup();
        let labels = pool.pointer(pointers.labels).and_then(Value::as_object);
        let labels = labels
            .into_iter()
            .flatten()
            .filter_map(|(key, value)| Some((key.clone(), value.as_str()?.to_owned())));
        let mut labels = labels.collect::<BTreeMap<_, _>>();
        labels.insert(pointers.pool_label.to_owned(), name.to_owned());
        let machine = pool.pointer(pointers.instance_type).and_then(Value::as_str);
        if let Some(machine) = machine.filter(|machine| !machine.is_empty()) {
            labels.insert(INSTANCE_TYPE.to_owned(), machine.to_owned());
        }
        let taints = pool.pointer(pointers.taints).and_then(Value::as_array);
        let taints = taints.into_iter().flatten().filter_map(taint);
        let taints = taints.collect::<Vec<_>>();
        // The maximum only applies to pools that autoscale.
        let bounded = pointers.scaling.is_empty()
            || pool.pointer(pointers.scaling) == Some(&Value::Bool(true));
        let per_zone = if provider == Provider::Gke {
            pool_zones.len() as u64
        } else {
            1
        };
        let most = pool
            .pointer(pointers.max_nodes)
            .and_then(Value::as_u64)
            .filter(|_| bounded);
        let total = pool["autoscaling"]["totalMaxNodeCount"]
            .as_u64()
            .filter(|total| bounded && *total > 0);
        let wanted = pool.pointer(pointers.desired_nodes).and_then(Value::as_u64);
        cells.extend(pool_zones.into_iter().map(|pool_zone| {
            let zone = zone_label(provider, &location, &pool_zone);
            let mut labels = labels.clone();
            for (key, value) in [(ZONE, &*zone), (REGION, region(provider, &location))] {
                if !value.is_empty() {
                    labels.insert(key.to_owned(), value.to_owned());
                }
            }
            Cell {
                pool: name.to_owned(),
                zone,
                labels,
                taints: taints.clone(),
                most: total.or(most.map(|most| most.saturating_mul(per_zone))),
                wanted,
            }
        }));
    }
    cells.sort_by(|a, b| (&a.pool, &a.zone).cmp(&(&b.pool, &b.zone)));
    cells
}

/// Returns the value of the zone label. AKS configs only have the zone's number, so the location is prepended.
fn zone_label(provider: Provider, location: &str, zone: &str) -> String {
    if provider == Provider::Aks && !zone.is_empty() && !location.is_empty() {
        format!("{location}-{zone}")
    } else {
        zone.to_owned()
    }
}

/// Returns the region of a location. A GKE location may be a zone (`us-central1-a`).
fn region(provider: Provider, location: &str) -> &str {
    match location.rsplit_once('-') {
        Some((region, zone)) if provider == Provider::Gke && zone.len() == 1 => region,
        _ => location,
    }
}

/// Parses a taint given as `key=value:NoSchedule`, or as an object with the cloud's spelling of the effect.
fn taint(raw: &Value) -> Option<Taint> {
    let (key, value, effect) = if let Some(text) = raw.as_str() {
        let (taint, effect) = text.rsplit_once(':')?;
        let (key, value) = taint.split_once('=').unwrap_or((taint, ""));
        (key, value, effect)
    } else {
        let text = |field: &str| raw[field].as_str();
        (
            text("key")?,
            text("value").unwrap_or_default(),
            text("effect")?,
        )
    };
    let effect = match effect {
        "NO_SCHEDULE" | NO_SCHEDULE => NO_SCHEDULE,
        "NO_EXECUTE" | NO_EXECUTE => NO_EXECUTE,
        // Other effects do not prevent scheduling.
        _ => return None,
    };
    Some(Taint {
        key: key.to_owned(),
        value: (!value.is_empty()).then(|| value.to_owned()),
        effect: effect.to_owned(),
        time_added: None,
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn empty_pools_have_cells() {
        let none = BTreeMap::new();
        let found = BTreeMap::from([("g".to_owned(), vec!["b".to_owned(), "a".to_owned()])]);
        let table = [
            (
                Provider::Eks,
                json!({"nodeGroups": [{"nodegroupName": "g", "desiredSize": 0, "maxSize": 4, "labels": {"l": "1"}}]}),
                &found,
                vec![("g", "a", Some(4)), ("g", "b", Some(4))],
            ),
            (
                Provider::Aks,
                json!({"nodePools": [{"name": "p", "count": 0, "availabilityZones": ["2", "1"], "maxCount": 3, "nodeLabels": {"l": "1"}}]}),
                &none,
                vec![("p", "1", None), ("p", "2", None)],
            ),
            (
                Provider::Aks,
                json!({"resourceLocation": "WestEurope", "nodePools": [{"name": "p", "availabilityZones": ["1"],
                    "enableAutoScaling": true, "maxCount": 3, "nodeLabels": {"l": "1"}}]}),
                &none,
                vec![("p", "westeurope-1", Some(3))],
            ),
            (
                Provider::Gke,
                json!({"nodePools": [{"name": "p", "locations": ["x", "y"], "config": {"labels": {"l": "1"}},
                    "autoscaling": {"enabled": true, "minNodeCount": 0, "maxNodeCount": 3}}]}),
                &none,
                vec![("p", "x", Some(6)), ("p", "y", Some(6))],
            ),
            (
                Provider::Eks,
                json!({"nodeGroups": [{"nodegroupName": "h", "labels": {"l": "1"}}]}),
                &none,
                vec![("h", "", None)],
            ),
            (Provider::Gke, json!({}), &none, vec![]),
        ];
        for (provider, upstream, zones, want) in table {
            let got = cells(provider, &upstream, zones);
            assert!(got.iter().all(|cell| cell.labels["l"] == "1"), "{upstream}");
            let got = got
                .iter()
                .map(|cell| (cell.pool.as_str(), cell.zone.as_str(), cell.most))
                .collect::<Vec<_>>();
            assert_eq!(got, want, "{upstream}");
        }
    }
    #[test]
    fn cells_have_the_labels_and_taints_of_future_nodes() {
        let none = BTreeMap::new();
        let gke = json!({"zone": "us-central1-a", "nodePools": [{"name": "p", "locations": ["us-central1-a"],
            "config": {"machineType": "n2-standard-4", "labels": {"team": "a"}, "taints": [
                {"key": "gpu", "value": "yes", "effect": "NO_SCHEDULE"},
                {"key": "soft", "effect": "PREFER_NO_SCHEDULE"}]}}]});
        let found = cells(Provider::Gke, &gke, &none).remove(0);
        let labels = [
            ("cloud.google.com/gke-nodepool", "p"),
            ("node.kubernetes.io/instance-type", "n2-standard-4"),
            ("team", "a"),
            ("topology.kubernetes.io/region", "us-central1"),
            ("topology.kubernetes.io/zone", "us-central1-a"),
        ];
        let labels = labels.map(|(key, value)| (key.to_owned(), value.to_owned()));
        assert_eq!(found.labels, BTreeMap::from(labels));
        let shown = |cell: &Cell| -> Vec<String> {
            let taints = cell.taints.iter();
            let value = |taint: &Taint| taint.value.clone().unwrap_or_default();
            taints
                .map(|taint| format!("{}={}:{}", taint.key, value(taint), taint.effect))
                .collect()
        };
        assert_eq!(shown(&found), ["gpu=yes:NoSchedule"]);
        let aks = json!({"nodePools": [{"name": "p", "nodeTaints": ["gpu=yes:NoExecute", "a:NoSchedule"]}]});
        let found = cells(Provider::Aks, &aks, &none).remove(0);
        assert_eq!(shown(&found), ["gpu=yes:NoExecute", "a=:NoSchedule"]);
    }
}
