//! Checks the AKS request that is built for each call in the config's field table.

use evenkeel_hosted::change::{Change, Path};

use super::*;

const CLUSTER: &str =
    "/subscriptions/s/resourceGroups/g/providers/Microsoft.ContainerService/managedClusters/c";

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
        "id": CLUSTER, "name": "c", "eTag": "e1", "location": "westeurope", "tags": {"a": "1", "gone": "x"}, "sku": {"tier": "Free"},
        "identity": {"type": "UserAssigned", "principalId": "p", "userAssignedIdentities": {"/i": {"clientId": "x"}}},
        "properties": {
            "provisioningState": "Succeeded", "kubernetesVersion": "1.33.1",
            "currentKubernetesVersion": "1.33.1", "unknown": {"kept": true},
            "addonProfiles": {"omsagent": {"enabled": false, "config": null}, "azurepolicy": {"enabled": true}},
            "apiServerAccessProfile": {"enableVnetIntegration": true},
            "autoScalerProfile": {"expander": "random", "nobody-models-it": true},
            "agentPoolProfiles": [
                {"name": "sys", "eTag": "e2", "count": 4, "enableAutoScaling": true, "minCount": 1, "maxCount": 9,
                 "mode": "System", "provisioningState": "Succeeded", "vnetSubnetID": "/v", "orchestratorVersion": "1.33.1"},
                {"name": "blue", "eTag": "e3", "count": 2, "enableAutoScaling": false, "mode": "User",
                 "kubeletConfig": {"kept": true}, "nodeLabels": {"l": "1", "k": "2"},
                 "upgradeSettings": {"maxSurge": "10%", "maxUnavailable": "0"}, "orchestratorVersion": "1.33.1",
                 "nodeImageVersion": "i"},
            ],
        },
    })
}

fn build_request(operation: &Operation) -> Result<(ApiCall, Precondition), CloudError> {
    let raw = raw();
    let upstream = super::super::decode::cluster(&Value::Null, &raw);
    call(
        RequestContext {
            subscription: "/subscriptions/s",
            cluster: CLUSTER,
            upstream: &upstream,
            raw: &raw,
        },
        operation,
    )
}

/// Formats the method, the path relative to the cluster, and the precondition.
fn head(call: &ApiCall, condition: &Precondition) -> String {
    let path = call.path.strip_prefix(CLUSTER).unwrap();
    let path = path.strip_suffix("?api-version=2026-05-01").unwrap();
    let condition = match condition {
        Precondition::None => "unconditional",
        Precondition::Match(etag) => etag,
        Precondition::Absent => "new",
    };
    format!("{} {path} {condition}", call.method)
}

/// Returns the body of a PUT that changes nothing. It is written out in full to show which fields are omitted.
fn unchanged() -> Value {
    json!({
        "location": "westeurope", "tags": {"a": "1", "gone": "x"}, "sku": {"tier": "Free"},
        "identity": {"type": "UserAssigned", "principalId": "p", "userAssignedIdentities": {"/i": {}}},
        "properties": {
            "kubernetesVersion": "1.33.1", "unknown": {"kept": true},
            "addonProfiles": {"omsagent": {"enabled": false, "config": null}, "azurepolicy": {"enabled": true}},
            "apiServerAccessProfile": {"enableVnetIntegration": true},
            "autoScalerProfile": {"expander": "random", "nobody-models-it": true},
            "agentPoolProfiles": [
                {"name": "sys", "count": 4, "enableAutoScaling": true, "minCount": 1, "maxCount": 9,
                 "mode": "System", "vnetSubnetID": "/v", "orchestratorVersion": "1.33.1"},
                {"name": "blue", "count": 2, "enableAutoScaling": false, "mode": "User",
                 "kubeletConfig": {"kept": true}, "nodeLabels": {"l": "1", "k": "2"},
                 "upgradeSettings": {"maxSurge": "10%", "maxUnavailable": "0"}, "orchestratorVersion": "1.33.1"},
            ],
        },
    })
}

#[test]
fn cluster_updates_preserve_all_other_fields() {
    let table = [
        (
            Operation::Upgrade {
                version: "1.34".into(),
            },
            vec![("/kubernetesVersion", json!("1.34"))],
        ),
        (
            update(
                "cluster",
                vec![change("authorizedIpRanges", json!(["10.0.0.0/8"]))],
            ),
            vec![(
                "/apiServerAccessProfile",
                json!({"enableVnetIntegration": true, "authorizedIPRanges": ["10.0.0.0/8"]}),
            )],
        ),
        (
            update(
                "cluster",
                vec![change("httpApplicationRouting", json!(true))],
            ),
            vec![(
                "/addonProfiles",
                json!({"omsagent": {"enabled": false, "config": null}, "azurepolicy": {"enabled": true}, "httpApplicationRouting": {"enabled": true}}),
            )],
        ),
        (
            update(
                "cluster",
                vec![
                    change("upgradeChannel", json!("patch")),
                    change("autoScalerProfile/=scan-interval", json!("20s")),
                    change(
                        "autoScalerProfile/=ignore-daemonsets-utilization",
                        json!("true"),
                    ),
                ],
            ),
            vec![
                ("/autoUpgradeProfile", json!({"upgradeChannel": "patch"})),
                (
                    "/autoScalerProfile",
                    json!({"expander": "random", "nobody-models-it": true, "scan-interval": "20s",
                        "ignore-daemonsets-utilization": true}),
                ),
            ],
        ),
    ];
    for (operation, changes) in table {
        let (call, condition) = build_request(&operation).unwrap();
        assert_eq!(head(&call, &condition), "PUT  e1", "{operation:?}");
        let mut want = unchanged();
        for (at, value) in changes {
            let (parent, last) = at.rsplit_once('/').unwrap();
            let parent = want["properties"].pointer_mut(parent).unwrap();
            parent[last] = value;
        }
        assert_eq!(call.body, Some(want), "{operation:?}");
    }
}

#[test]
fn builds_tag_and_pool_requests() {
    let config = json!({"name": "red", "count": 1, "vmSize": "Standard_B2s", "mode": "User", "nodeTaints": [], "maxSurge": "1",
        "availabilityZones": ["1"], "minCount": 1, "maxCount": null});
    let scaling = json!({"enableAutoScaling": true, "minCount": 1, "maxCount": 5});
    let group = "nodePools/=blue/enableAutoScaling+maxCount+minCount";
    let blue = json!({"count": 2, "enableAutoScaling": false, "mode": "User", "kubeletConfig": {"kept": true},
        "nodeLabels": {"l": "1", "k": "2"}, "upgradeSettings": {"maxSurge": "10%", "maxUnavailable": "0"}, "orchestratorVersion": "1.33.1"});
    let with = |changes: Value| {
        let mut blue = blue.clone();
        for (name, value) in changes.as_object().unwrap() {
            if value.is_null() {
                blue.as_object_mut().unwrap().remove(name);
            } else {
                blue[name] = value.clone();
            }
        }
        Some(json!({"properties": blue}))
    };
    let table = [
        (
            update(
                "tags",
                vec![
                    change("tags/=b", json!("2")),
                    change("tags/=gone", Value::Null),
                ],
            ),
            "PATCH  e1",
            Some(json!({"tags": {"a": "1", "b": "2"}})),
        ),
        (
            Operation::CreatePool {
                name: "red".into(),
                config,
            },
            "PUT /agentPools/red new",
            Some(
                json!({"properties": {"type": "VirtualMachineScaleSets", "count": 1, "vmSize": "Standard_B2s", "mode": "User",
                "availabilityZones": ["1"], "upgradeSettings": {"maxSurge": "1"}, "vnetSubnetID": "/v"}}),
            ),
        ),
        (
            Operation::DeletePool {
                name: "blue".into(),
            },
            "DELETE /agentPools/blue e3",
            None,
        ),
        (Operation::DeleteCluster, "DELETE  e1", None),
        (
            update(
                "pool",
                vec![
                    change("nodePools/=blue/count", json!(3)),
                    change("nodePools/=blue/nodeLabels/=k", Value::Null),
                    change("nodePools/=blue/maxSurge", json!("2")),
                ],
            ),
            "PUT /agentPools/blue e3",
            with(
                json!({"count": 3, "nodeLabels": {"l": "1"}, "upgradeSettings": {"maxSurge": "2", "maxUnavailable": "0"}}),
            ),
        ),
        (
            update("pool", vec![change(group, scaling)]),
            "PUT /agentPools/blue e3",
            with(json!({"enableAutoScaling": true, "minCount": 1, "maxCount": 5})),
        ),
        (
            update(
                "poolVersion",
                vec![change("nodePools/=blue/orchestratorVersion", json!("1.34"))],
            ),
            "PUT /agentPools/blue e3",
            with(json!({"orchestratorVersion": "1.34"})),
        ),
    ];
    for (operation, line, body) in table {
        let (call, condition) = build_request(&operation).unwrap();
        assert_eq!(head(&call, &condition), line, "{operation:?}");
        assert_eq!(call.body, body, "{operation:?}");
    }
}

#[test]
fn builds_create_requests() {
    let pools = json!([{"name": "sys", "count": 1}]);
    let subnet =
        "/subscriptions/s/resourceGroups/g/providers/Microsoft.Network/virtualNetworks/v/subnets/n";
    let base = json!({"resourceGroup": "g", "clusterName": "c", "resourceLocation": "westeurope", "nodePools": pools});
    let with = |more: Value| {
        let mut config = base.clone();
        for (name, value) in more.as_object().unwrap() {
            config[name] = value.clone();
        }
        config
    };
    let table = [
        (json!({}), "/properties/dnsPrefix", Ok(json!("c"))),
        (
            json!({}),
            "/identity",
            Ok(json!({"type": "SystemAssigned"})),
        ),
        (
            json!({"managedIdentity": false}),
            "/identity",
            Ok(Value::Null),
        ),
        (
            json!({"userAssignedIdentity": "/i"}),
            "/identity",
            Ok(json!({"type": "UserAssigned", "userAssignedIdentities": {"/i": {}}})),
        ),
        (
            json!({"virtualNetwork": "v", "subnet": "n"}),
            "/properties/agentPoolProfiles",
            Ok(
                json!([{"name": "sys", "count": 1, "mode": "System", "type": "VirtualMachineScaleSets", "vnetSubnetID": subnet}]),
            ),
        ),
        (
            json!({"sshPublicKey": "k"}),
            "/properties/linuxProfile",
            Ok(json!({"adminUsername": "azureuser", "ssh": {"publicKeys": [{"keyData": "k"}]}})),
        ),
        (
            json!({"networkPlugin": "azure", "networkPolicy": "", "podCidr": null}),
            "/properties/networkProfile",
            Ok(json!({"networkPlugin": "azure"})),
        ),
        (json!({}), "/properties/networkProfile", Ok(Value::Null)),
        (json!({"subnet": "n"}), "", Err("virtualNetwork: ")),
        (
            json!({"virtualNetwork": "../v", "subnet": "n"}),
            "",
            Err("virtualNetwork: "),
        ),
        (
            json!({"monitoring": true}),
            "/properties/addonProfiles",
            Ok(Value::Null),
        ),
        (json!({"nodePools": []}), "", Err("nodePools: ")),
        (
            json!({"nodePools": [{"name": "a", "mode": "User"}, {"name": "b"}]}),
            "",
            Err("nodePools: at least one node pool needs mode System"),
        ),
        (
            json!({"nodePools": [{"name": "a/b"}]}),
            "",
            Err("nodePools[a/b]: "),
        ),
        (
            json!({"autoScalerProfile": {"ignore-daemonsets-utilization": "maybe"}}),
            "",
            Err("autoScalerProfile[ignore-daemonsets-utilization]: "),
        ),
    ];
    for (more, at, want) in table {
        let config = with(more.clone());
        match (build_request(&Operation::CreateCluster { config }), want) {
            (Ok((call, condition)), Ok(want)) => {
                assert_eq!(head(&call, &condition), "PUT  new");
                let body = call.body.unwrap();
                assert_eq!(
                    body.pointer(at).cloned().unwrap_or_default(),
                    want,
                    "{more}"
                );
            }
            (Err(error), Err(want)) => assert!(error.message.starts_with(want), "{more}: {error}"),
            (got, _) => panic!("{more}: {got:?}"),
        }
    }
}

/// rancher-docs issue 903: the error must name the delete permission if a credential may write pools but not delete them.
#[test]
fn pool_operations_name_pool_permissions() {
    let pools = "Microsoft.ContainerService/managedClusters/agentPools";
    let table = [
        (
            update("pool", vec![change("nodePools/=blue/count", json!(3))]),
            "write",
        ),
        (
            Operation::DeletePool {
                name: "blue".into(),
            },
            "delete",
        ),
    ];
    for (operation, right) in table {
        let (call, _) = build_request(&operation).unwrap();
        assert_eq!(call.action, format!("{pools}/{right}"));
    }
}

#[test]
fn unsupported_operations_are_rejected() {
    let table = [
        update("other", vec![change("dnsPrefix", json!("x"))]),
        update("cluster", vec![change("dnsPrefix", json!("x"))]),
        update("pool", vec![change("nodePools/=blue/vmSize", json!("x"))]),
        Operation::DeletePool {
            name: "a/../b".into(),
        },
    ];
    for operation in table {
        let error = build_request(&operation).expect_err("the operation is invalid");
        assert_eq!(error.code, "InvalidConfig", "{operation:?}");
    }
}

#[test]
fn every_call_in_the_field_table_is_supported() {
    use evenkeel_shared::hosted::{
        aks::{AksConfig, AksNodePool},
        table::{Field, Use},
    };
    let calls = |fields: &'static [Field]| {
        fields.iter().filter_map(|field| match field.usage {
            Use::Call(call) if call != "nodePools" => Some((field, call)),
            _ => None,
        })
    };
    let sample = |field: &Field| match field.form {
        evenkeel_shared::hosted::table::Form::Boolean => json!(true),
        evenkeel_shared::hosted::table::Form::Integer => json!(7),
        evenkeel_shared::hosted::table::Form::Set(_) => json!(["x"]),
        evenkeel_shared::hosted::table::Form::Map => json!({"k": "v"}),
        _ => json!("1.34"),
    };
    for (field, call) in calls(AksConfig::FIELDS) {
        // A control plane's version has an operation of its own.
        if field.group.is_none() && !field.version {
            let operation = update(call, vec![change(field.name, sample(field))]);
            assert!(build_request(&operation).is_ok(), "{}", field.name);
        }
    }
    for (field, call) in calls(AksNodePool::FIELDS) {
        if field.group.is_none() {
            let at = format!("nodePools/=blue/{}", field.name);
            let operation = update(call, vec![change(&at, sample(field))]);
            assert!(build_request(&operation).is_ok(), "{}", field.name);
        }
    }
}
