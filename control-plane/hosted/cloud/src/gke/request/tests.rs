//! Checks the GKE request that is built for each call in the config's field table.

use evenkeel_hosted::change::{Change, Path};
use evenkeel_shared::hosted::{
    gke::{GkeConfig, GkeNodePool},
    table::{Field, Form, Use},
};

use super::*;

fn path(text: &str) -> Path {
    text.split('/')
        .fold(Path::default(), |path, part| match part.strip_prefix('=') {
            Some(key) => path.key(key),
            None => path.field(part),
        })
}

fn change(at: &str, to: Value) -> Change {
    let to = Some(to).filter(|to| !to.is_null());
    Change { path: path(at), to }
}

fn update(call: &str, changes: Vec<Change>) -> Operation {
    let call = call.into();
    if changes[0].path.to_string().starts_with("nodePools[blue]") {
        Operation::UpdatePool {
            name: "blue".into(),
            call,
            changes,
        }
    } else {
        Operation::UpdateCluster { call, changes }
    }
}

fn raw() -> Value {
    json!({
        "name": "c", "etag": "e1", "labelFingerprint": "f1", "resourceLabels": {"a": "1", "gone": "x"},
        "loggingService": "none", "monitoringService": "none",
        "masterAuthorizedNetworksConfig": {"gcpPublicCidrsAccessEnabled": true, "enabled": true, "cidrBlocks": [{"cidrBlock": "10.0.0.0/8", "displayName": "ours"}]},
        "maintenancePolicy": {"resourceVersion": "r1", "window": {"maintenanceExclusions": {"x": {}}}},
        "nodePools": [{"name": "blue", "etag": "e2", "initialNodeCount": 1, "version": "1.33.1-gke.1",
            "autoscaling": {"locationPolicy": "ANY", "totalMaxNodeCount": 9},
            "management": {"autoRepair": true, "autoUpgrade": true, "upgradeOptions": {"x": 1}},
            "upgradeSettings": {"maxSurge": 1, "maxUnavailable": 1, "strategy": "SURGE"}, "config": {"labels": {"l": "1", "k": "2"}, "tags": ["t"]}}],
    })
}

fn build_request(operation: &Operation) -> Result<ApiCall, CloudError> {
    let raw = raw();
    let upstream = super::super::decode::cluster(&Value::Null, &raw);
    call(
        RequestContext {
            parent: "/v1/projects/p/locations/l",
            name: "c",
            upstream: &upstream,
            raw: &raw,
        },
        operation,
    )
}

fn line(operation: &Operation) -> String {
    let call = build_request(operation).unwrap_or_else(|error| panic!("{error}"));
    let path = call
        .path
        .strip_prefix("/v1/projects/p/locations/l/clusters")
        .unwrap();
    let body = call.body.map_or_default(|body| format!(" {body}"));
    format!("{} {path}{body}", call.method)
}

#[test]
fn changes_become_calls() {
    let table = [
        (
            update(
                "labels",
                vec![
                    change("labels/=b", json!("2")),
                    change("labels/=gone", Value::Null),
                ],
            ),
            r#"POST /c:setResourceLabels {"labelFingerprint":"f1","resourceLabels":{"a":"1","b":"2"}}"#,
        ),
        (
            update(
                "addons",
                vec![change("clusterAddons/httpLoadBalancing", json!(false))],
            ),
            r#"PUT /c {"update":{"desiredAddonsConfig":{"httpLoadBalancing":{"disabled":true}},"etag":"e1"}}"#,
        ),
        (
            update(
                "observability",
                vec![change(
                    "loggingService+monitoringService",
                    json!({"loggingService": "", "monitoringService": "none"}),
                )],
            ),
            r#"PUT /c {"update":{"desiredLoggingService":"logging.googleapis.com/kubernetes","etag":"e1"}}"#,
        ),
        (
            update(
                "networkPolicy",
                vec![change("networkPolicyEnabled", json!(true))],
            ),
            r#"POST /c:setNetworkPolicy {"networkPolicy":{"enabled":true,"provider":"CALICO"}}"#,
        ),
        (
            update(
                "authorizedNetworks",
                vec![change(
                    "masterAuthorizedNetworks/cidrBlocks/=10.0.0.0/8"
                        .replace("10.0.0.0/8", "10.0.0.0")
                        .as_str(),
                    json!({"cidrBlock": "10.0.0.0", "displayName": "n"}),
                )],
            ),
            r#"PUT /c {"update":{"desiredMasterAuthorizedNetworksConfig":{"cidrBlocks":[{"cidrBlock":"10.0.0.0/8","displayName":"ours"},{"cidrBlock":"10.0.0.0","displayName":"n"}],"enabled":true,"gcpPublicCidrsAccessEnabled":true},"etag":"e1"}}"#,
        ),
        (
            update(
                "authorizedNetworks",
                vec![change("masterAuthorizedNetworks/enabled", json!(false))],
            ),
            r#"PUT /c {"update":{"desiredMasterAuthorizedNetworksConfig":{"cidrBlocks":[],"enabled":false,"gcpPublicCidrsAccessEnabled":true},"etag":"e1"}}"#,
        ),
        (
            update("locations", vec![change("locations", json!(["z1", "z2"]))]),
            r#"PUT /c {"update":{"desiredLocations":["z1","z2"],"etag":"e1"}}"#,
        ),
        (
            update(
                "releaseChannel",
                vec![change("releaseChannel", json!("STABLE"))],
            ),
            r#"PUT /c {"update":{"desiredReleaseChannel":{"channel":"STABLE"},"etag":"e1"}}"#,
        ),
        (
            update(
                "maintenance",
                vec![change("maintenanceWindow", json!("03:00"))],
            ),
            r#"POST /c:setMaintenancePolicy {"maintenancePolicy":{"resourceVersion":"r1","window":{"dailyMaintenanceWindow":{"startTime":"03:00"},"maintenanceExclusions":{"x":{}}}}}"#,
        ),
        (
            Operation::Upgrade {
                version: "1.34".into(),
            },
            r#"PUT /c {"update":{"desiredMasterVersion":"1.34","etag":"e1"}}"#,
        ),
        (
            update(
                "poolSize",
                vec![change("nodePools/=blue/initialNodeCount", json!(3))],
            ),
            r#"POST /c/nodePools/blue:setSize {"nodeCount":3}"#,
        ),
        (
            update(
                "poolAutoscaling",
                vec![change(
                    "nodePools/=blue/autoscaling/enabled+minNodeCount+maxNodeCount",
                    json!({"enabled": true, "minNodeCount": 1, "maxNodeCount": 3}),
                )],
            ),
            r#"POST /c/nodePools/blue:setAutoscaling {"autoscaling":{"enabled":true,"locationPolicy":"ANY","maxNodeCount":3,"minNodeCount":1}}"#,
        ),
        (
            update(
                "poolManagement",
                vec![change(
                    "nodePools/=blue/management/autoRepair",
                    json!(false),
                )],
            ),
            // A field that the config omits must keep its value instead of being sent as false.
            r#"POST /c/nodePools/blue:setManagement {"management":{"autoRepair":false,"autoUpgrade":true,"upgradeOptions":{"x":1}}}"#,
        ),
        (
            update(
                "poolLocations",
                vec![change("nodePools/=blue/locations", json!(["z1"]))],
            ),
            r#"PUT /c/nodePools/blue {"etag":"e2","locations":["z1"]}"#,
        ),
        (
            update(
                "poolUpgradeSettings",
                vec![change("nodePools/=blue/upgradeSettings/maxSurge", json!(2))],
            ),
            r#"PUT /c/nodePools/blue {"etag":"e2","upgradeSettings":{"maxSurge":2,"maxUnavailable":1,"strategy":"SURGE"}}"#,
        ),
        (
            update(
                "poolVersion",
                vec![change("nodePools/=blue/version", json!("1.34"))],
            ),
            r#"PUT /c/nodePools/blue {"etag":"e2","nodeVersion":"1.34"}"#,
        ),
        (
            update(
                "poolConfig",
                vec![change("nodePools/=blue/config/labels/=l", json!("9"))],
            ),
            r#"PUT /c/nodePools/blue {"etag":"e2","labels":{"labels":{"k":"2","l":"9"}}}"#,
        ),
        (
            Operation::DeletePool {
                name: "blue".into(),
            },
            "DELETE /c/nodePools/blue",
        ),
        (Operation::DeleteCluster, "DELETE /c"),
    ];
    for (operation, want) in table {
        assert_eq!(line(&operation), want, "{operation:?}");
    }
}

/// Errors must name `container.clusters.update`, because Google has no `container.nodePools.create` permission.
#[test]
fn pool_operations_name_the_cluster_update_permission() {
    let name = || "red".to_owned();
    let config = json!({});
    for operation in [
        Operation::CreatePool {
            name: name(),
            config,
        },
        Operation::DeletePool { name: name() },
    ] {
        let call = build_request(&operation).unwrap();
        assert_eq!(call.action, "clusters.update", "{operation:?}");
    }
}

/// The empty list of disabled authorized networks must not be adopted, or re-enabling them would lock all clients out.
#[test]
fn reenabled_authorized_networks_keep_their_list() {
    let blocks = json!([{"cidrBlock": "10.0.0.0/8", "displayName": "ours"}]);
    let config = |enabled: bool| json!({"masterAuthorizedNetworks": {"enabled": enabled, "cidrBlocks": blocks}});
    let raw = json!({"masterAuthorizedNetworksConfig": {}});
    for is_on in [false, true] {
        let upstream = super::super::decode::cluster(&config(is_on), &raw);
        let merged = merge::merge(
            &merge::MergeInput {
                provider: Provider::Gke,
                desired: &config(is_on),
                upstream: &upstream,
                synced: &config(false),
                policy: &evenkeel_shared::hosted::ConflictPolicy::Hold,
                allow_last_pool: false,
                is_current: true,
            },
            None,
            &[],
            &[],
        );
        assert_eq!(merged.config, config(is_on), "nothing is adopted");
        let changes = merged.pushes.into_iter().map(|push| push.change);
        let changes = changes.collect::<Vec<_>>();
        assert_eq!(changes.len(), usize::from(is_on));
        if is_on {
            let from = RequestContext {
                parent: "",
                name: "c",
                upstream: &upstream,
                raw: &raw,
            };
            let body = call(from, &update("authorizedNetworks", changes)).unwrap();
            let body = body.body.unwrap_or_default();
            let sent = &body["update"]["desiredMasterAuthorizedNetworksConfig"];
            assert_eq!(*sent, json!({"enabled": true, "cidrBlocks": blocks}));
        }
    }
}

/// Collects the path of each updatable field together with the call that updates it.
fn fields(at: &str, fields: &'static [Field], into: &mut Vec<(String, &'static str)>) {
    for field in fields {
        let at = format!("{at}{}", field.name);
        match (field.form, field.usage) {
            (Form::Struct(inner), _) => self::fields(&format!("{at}/"), inner, into),
            (_, Use::Call(call)) => into.push((at, call)),
            _ => {}
        }
    }
}

#[test]
fn every_call_in_the_field_table_is_supported() {
    let mut all = Vec::new();
    fields("", GkeConfig::FIELDS, &mut all);
    fields("nodePools/=blue/", GkeNodePool::FIELDS, &mut all);
    assert!(all.len() > 20);
    for (at, call) in all {
        if ["version", "nodePools"].contains(&call) {
            continue;
        }
        let got = build_request(&update(call, vec![change(&at, json!(1))]));
        assert!(got.is_ok(), "{call} for {at}: {got:?}");
    }
}

#[test]
fn builds_create_requests() {
    let config = json!({
        "projectID": "p", "zone": "europe-west1-b", "clusterName": "c", "kubernetesVersion": "1.34", "labels": {"l": "1"},
        "clusterAddons": {"httpLoadBalancing": false}, "networkPolicyEnabled": true, "loggingService": "",
        "customerManagedEncryptionKey": {"ringName": "r", "keyName": "k"}, "releaseChannel": "STABLE", "description": "",
        "nodePools": [{"name": "blue", "initialNodeCount": 2, "maxPodsConstraint": 32, "config": {"machineType": "e2", "tags": [], "oauthScopes": ["s"]}}],
    });
    let want = "POST  {\"cluster\":{\"addonsConfig\":{\"httpLoadBalancing\":{\"disabled\":true}},\
        \"initialClusterVersion\":\"1.34\",\"loggingService\":\"logging.googleapis.com/kubernetes\",\"name\":\"c\",\
        \"networkPolicy\":{\"enabled\":true,\"provider\":\"CALICO\"},\"nodePools\":[{\"config\":{\
        \"bootDiskKmsKey\":\"projects/p/locations/europe-west1/keyRings/r/cryptoKeys/k\",\"machineType\":\"e2\",\"oauthScopes\":[\"s\"]},\
        \"initialNodeCount\":2,\"maxPodsConstraint\":{\"maxPodsPerNode\":\"32\"},\"name\":\"blue\"}],\
        \"releaseChannel\":{\"channel\":\"STABLE\"},\"resourceLabels\":{\"l\":\"1\"}}}";
    assert_eq!(line(&Operation::CreateCluster { config }), want);
    let autopilot = json!({"autopilotConfig": {"enabled": true}, "clusterAddons": {"httpLoadBalancing": false}});
    let actual = line(&Operation::CreateCluster { config: autopilot });
    assert_eq!(
        actual,
        r#"POST  {"cluster":{"autopilot":{"enabled":true},"name":"c"}}"#
    );
    let table = [
        (json!({"nodePools": []}), "nodePools: "),
        (
            json!({"autopilotConfig": {"enabled": true}, "nodePools": [{"name": "p"}]}),
            "nodePools: ",
        ),
        (
            json!({"customerManagedEncryptionKey": {"keyName": "k"}}),
            "customerManagedEncryptionKey: ",
        ),
    ];
    for (config, want) in table {
        let error = self::build_request(&Operation::CreateCluster { config }).expect_err(want);
        assert!(error.message.starts_with(want), "{error}");
    }
}

#[test]
fn a_pool_gets_no_newer_patch_than_the_control_plane() {
    let cluster = json!({"currentMasterVersion": "1.35.2-gke.100"});
    for (version, sent) in [
        ("1.35", "1.35.2-gke.100"),
        ("1.3", "1.3"),
        ("1.34", "1.34"),
        ("1.35.1", "1.35.1"),
    ] {
        let mut body = json!({"nodeVersion": version});
        pin_pool_version(&mut body, &cluster);
        assert_eq!(body["nodeVersion"], sent);
    }
}

#[test]
fn authorized_networks_are_read_without_their_deprecated_field() {
    let networks = json!({"enabled": true});
    let cluster = json!({"controlPlaneEndpointsConfig": {"ipEndpointsConfig": {"authorizedNetworksConfig": networks}}});
    assert_eq!(*crate::gke::decode::authorized_networks(&cluster), networks);
}
