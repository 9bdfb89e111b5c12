//! Which taints evict a workload, and when.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use evenkeel_placement::fleet::ClusterView;
use evenkeel_shared::{binding::ResourceBindingSpec, well_known};
use k8s_openapi::{api::core::v1::Taint, apimachinery::pkg::apis::meta::v1::Time};
use serde_json::json;

use super::*;
use crate::input::failover::RecentlyReady;

#[test]
fn untolerated_taints_evict() {
    let now: jiff::Timestamp = "2026-01-02T03:10:00Z".parse().unwrap();
    let taint = |key: &str, ago: i64| Taint {
        key: key.into(),
        effect: well_known::NO_EXECUTE.into(),
        value: None,
        time_added: Some(Time(now - jiff::SignedDuration::from_secs(ago))),
    };
    let unreachable = well_known::TAINT_UNREACHABLE;
    let for_ = |seconds: i64| json!([{"key": unreachable, "operator": "Exists", "tolerationSeconds": seconds}]);
    let always = json!([{"key": unreachable, "operator": "Exists"}]);
    let table = [
        ("no taint", vec![], json!([]), (0, None), false),
        (
            "not Ready for a while",
            vec![taint(unreachable, 100)],
            json!([]),
            (0, Some(200)),
            false,
        ),
        (
            "not Ready for long",
            vec![taint(unreachable, 300)],
            json!([]),
            (1, None),
            false,
        ),
        (
            "for long, and tolerated for longer",
            vec![taint(unreachable, 300)],
            for_(600),
            (0, Some(300)),
            false,
        ),
        (
            "for a while, and not tolerated",
            vec![taint(unreachable, 1)],
            for_(0),
            (1, None),
            false,
        ),
        (
            "tolerated forever",
            vec![taint(unreachable, 9000)],
            always.clone(),
            (0, None),
            false,
        ),
        (
            "a drain taint",
            vec![taint("drain", 0)],
            json!([]),
            (1, None),
            true,
        ),
        (
            "both",
            vec![taint(unreachable, 0), taint("drain", 0)],
            always,
            (1, None),
            true,
        ),
        (
            "not Ready for long, and a tolerated drain taint",
            vec![taint(unreachable, 300), taint("drain", 0)],
            json!([{"key": "drain", "operator": "Exists"}]),
            (1, None),
            false,
        ),
    ];
    for (name, taints, tolerations, (count, requeue_after), is_forced) in table {
        let fleet = [Arc::new(ClusterView {
            name: "a".into(),
            taints,
            ..ClusterView::default()
        })];
        let spec: ResourceBindingSpec = serde_json::from_value(json!({
            "clusters": [{"name": "a", "replicas": 2}, {"name": "gone", "replicas": 2}],
            "placement": {"clusterTolerations": tolerations},
        }))
        .unwrap();
        let works = BTreeMap::new();
        let returned = RecentlyReady::default();
        let behind = BTreeSet::new();
        let observed = ObservedState {
            works: &works,
            fleet: &fleet,
            recently_ready: &returned,
            outdated: &behind,
            generation: 1,
            now,
        };
        let mut requeue = Requeue::default();
        let causes = due(
            &spec,
            observed,
            FailoverRules::default(),
            None,
            &mut requeue,
        );
        let evictions: Vec<_> = causes
            .iter()
            .filter_map(|due| due.eviction(&spec))
            .collect();
        assert_eq!(
            (evictions.len(), requeue.0),
            (count, requeue_after),
            "{name}"
        );
        assert!(
            evictions.iter().all(|due| due.is_forced == is_forced),
            "{name}"
        );
    }
}
