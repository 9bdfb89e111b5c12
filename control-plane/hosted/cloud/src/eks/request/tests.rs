//! Checks the EKS requests that are built for each call in the config's field table.

use evenkeel_hosted::change::Path;

use super::*;

fn path(text: &str) -> Path {
    let mut path = Path::default();
    for part in text.split('/') {
        path = match part.strip_prefix('=') {
            Some(key) => path.key(key),
            None => path.field(part),
        };
    }
    path
}

fn change(at: &str, to: Value) -> Change {
    let to = Some(to).filter(|to| !to.is_null());
    Change { path: path(at), to }
}

fn update(call: &str, changes: Vec<Change>) -> Operation {
    let call = call.into();
    match changes[0].path.0.get(1) {
        Some(PathSegment::Key(name)) if changes[0].path.to_string().starts_with("nodeGroups") => {
            let name = name.clone();
            Operation::UpdatePool {
                name,
                call,
                changes,
            }
        }
        _ => Operation::UpdateCluster { call, changes },
    }
}

/// Formats a call as one line: action, method, path, and the body without its idempotency token.
fn line(call: &ApiCall) -> String {
    let mut body = call.body.clone().unwrap_or_default();
    if let Some(body) = body.as_object_mut() {
        body.remove("clientRequestToken");
    }
    let body = if body.is_null() {
        String::new()
    } else {
        format!(" {body}")
    };
    format!("{} {} {}{body}", call.action, call.method, call.path)
}

fn upstream() -> Value {
    json!({
        "publicAccess": true, "privateAccess": false, "ipFamily": "ipv4", "loggingTypes": ["api", "audit"],
        "kubernetesVersion": "1.35", "nodeGroups": [
            {"nodegroupName": "new", "version": "1.35", "gpu": false, "launchTemplate": {}},
            {"nodegroupName": "old", "version": "1.33", "gpu": false, "launchTemplate": {}},
            {"nodegroupName": "own", "version": "1.33", "launchTemplate": {"id": "lt-own"}},
            {"nodegroupName": "bare", "launchTemplate": {}},
            {"nodegroupName": "spot", "launchTemplate": {}, "requestSpotInstances": true},
            {"nodegroupName": "fixed", "minSize": 1, "desiredSize": 4, "maxSize": 9, "tags": {"k8s.io/cluster-autoscaler/enabled": "false"}},
            {"nodegroupName": "scaled", "minSize": 1, "desiredSize": 4, "maxSize": 9, "tags": {"k8s.io/cluster-autoscaler/enabled": "true"}}, {"nodegroupName": "a b",
            "updateConfig": {"maxUnavailablePercentage": 33, "updateStrategy": "MINIMAL"}, "taints": [
            {"key": "k", "value": "v", "effect": "NO_SCHEDULE"}, {"key": "gone", "effect": "NO_EXECUTE"}]}],
    })
}

fn known() -> Value {
    let kept = json!({"id": "lt-1", "version": "2"});
    json!({
        "arn": "arn:aws:eks:r:1:cluster/c", "ebs": {"role": "arn:ebs"}, "groups": {"a b": "arn:aws:eks:r:1:nodegroup/c/a b/x"},
        "repairs": {"a b": {"enabled": false, "nobodyModels": 1}}, "templates": {"a b": kept, "new": kept, "old": kept, "spot": kept},
    })
}

fn lines(operation: &Operation) -> Vec<String> {
    let upstream = upstream();
    let known = known();
    let from = RequestContext {
        name: "c",
        upstream: &upstream,
        known: &known,
        token: "t",
    };
    let calls = calls(from, operation).unwrap_or_else(|error| panic!("{error}"));
    for call in &calls {
        let has_token = call
            .body
            .as_ref()
            .is_some_and(|body| body["clientRequestToken"] == "t");
        let is_of_tags = call.action.ends_with("Resource");
        assert_eq!(
            has_token,
            call.method == Method::POST && !is_of_tags,
            "{call:?}"
        );
    }
    calls.iter().map(line).collect()
}

#[test]
fn changes_become_calls() {
    let group = "nodeGroups/=a b";
    let below = "POST /clusters/c/node-groups/a%20b";
    let config = "UpdateClusterConfig POST /clusters/c/update-config";
    let table = [
        (
            update("endpointAccess", vec![change("publicAccess+privateAccess", json!({"publicAccess": false, "privateAccess": true}))]),
            vec![format!(r#"{config} {{"resourcesVpcConfig":{{"endpointPrivateAccess":true,"endpointPublicAccess":false}}}}"#)],
        ),
        (
            update("endpointAccess", vec![change("publicAccess+privateAccess", json!({"privateAccess": true}))]),
            vec![format!(r#"{config} {{"resourcesVpcConfig":{{"endpointPrivateAccess":true,"endpointPublicAccess":true}}}}"#)],
        ),
        (
            update("endpointAccess", vec![change("publicAccessSources", json!(["10.0.0.0/8"]))]),
            vec![format!(r#"{config} {{"resourcesVpcConfig":{{"endpointPrivateAccess":false,"endpointPublicAccess":true,"publicAccessCidrs":["10.0.0.0/8"]}}}}"#)],
        ),
        (
            update("endpointAccess", vec![change("publicAccessSources", json!([]))]),
            vec![format!(r#"{config} {{"resourcesVpcConfig":{{"endpointPrivateAccess":false,"endpointPublicAccess":true,"publicAccessCidrs":["0.0.0.0/0"]}}}}"#)],
        ),
        (
            update("logging", vec![change("loggingTypes", json!(["audit", "scheduler"]))]),
            vec![format!(r#"{config} {{"logging":{{"clusterLogging":[{{"enabled":true,"types":["audit","scheduler"]}},{{"enabled":false,"types":["api"]}}]}}}}"#)],
        ),
        (
            update("logging", vec![change("loggingTypes", json!([]))]),
            vec![format!(r#"{config} {{"logging":{{"clusterLogging":[{{"enabled":false,"types":["api","audit"]}}]}}}}"#)],
        ),
        (
            update("upgradePolicy", vec![change("supportType", json!("STANDARD"))]),
            vec![format!(r#"{config} {{"upgradePolicy":{{"supportType":"STANDARD"}}}}"#)],
        ),
        (
            update("tags", vec![change("tags/=a", json!("1")), change("tags/=b c", Value::Null), change("tags/=d&", Value::Null)]),
            vec![
                r#"TagResource POST /tags/arn%3Aaws%3Aeks%3Ar%3A1%3Acluster%2Fc {"tags":{"a":"1"}}"#.into(),
                "UntagResource DELETE /tags/arn%3Aaws%3Aeks%3Ar%3A1%3Acluster%2Fc?tagKeys=b%20c&tagKeys=d%26".into(),
            ],
        ),
        (
            update("ebsCSIDriver", vec![change("ebsCSIDriver", json!(true))]),
            vec![r#"CreateAddon POST /clusters/c/addons {"addonName":"aws-ebs-csi-driver","serviceAccountRoleArn":"arn:ebs","tags":{"evenkeel-made-by":"t"}}"#.into()],
        ),
        (
            update("ebsCSIDriver", vec![change("ebsCSIDriver", json!(false))]),
            vec!["DeleteAddon DELETE /clusters/c/addons/aws-ebs-csi-driver?preserve=true".into()],
        ),
        (
            Operation::Upgrade { version: "1.35".into() },
            vec![r#"UpdateClusterVersion POST /clusters/c/updates {"version":"1.35"}"#.into()],
        ),
        (
            update("scaling", vec![change(&format!("{group}/maxSize"), json!(5))]),
            vec![format!(r#"UpdateNodegroupConfig {below}/update-config {{"scalingConfig":{{"maxSize":5}}}}"#)],
        ),
        (
            update("scaling", vec![change("nodeGroups/=scaled/minSize", json!(3))]),
            vec![r#"UpdateNodegroupConfig POST /clusters/c/node-groups/scaled/update-config {"scalingConfig":{"minSize":3}}"#.into()],
        ),
        (
            update("scaling", vec![change("nodeGroups/=scaled/maxSize", json!(2))]),
            vec![r#"UpdateNodegroupConfig POST /clusters/c/node-groups/scaled/update-config {"scalingConfig":{"desiredSize":2,"maxSize":2}}"#.into()],
        ),
        (
            // An autoscaler may size a group that lacks the tag too.
            update("scaling", vec![change("nodeGroups/=fixed/maxSize", json!(2))]),
            vec![r#"UpdateNodegroupConfig POST /clusters/c/node-groups/fixed/update-config {"scalingConfig":{"desiredSize":2,"maxSize":2}}"#.into()],
        ),
        (
            update("labels", vec![change(&format!("{group}/labels/=x"), json!("1")), change(&format!("{group}/labels/=y"), Value::Null)]),
            vec![format!(r#"UpdateNodegroupConfig {below}/update-config {{"labels":{{"addOrUpdateLabels":{{"x":"1"}},"removeLabels":["y"]}}}}"#)],
        ),
        (
            update("taints", vec![change(&format!("{group}/taints"), json!([{"key": "k", "value": "w", "effect": "NO_SCHEDULE"}]))]),
            vec![format!(r#"UpdateNodegroupConfig {below}/update-config {{"taints":{{"addOrUpdateTaints":[{{"effect":"NO_SCHEDULE","key":"k","value":"w"}}],"removeTaints":[{{"effect":"NO_EXECUTE","key":"gone"}}]}}}}"#)],
        ),
        (
            update("updateConfig", vec![change(&format!("{group}/updateConfig"), json!({"maxUnavailable": 2}))]),
            vec![format!(r#"UpdateNodegroupConfig {below}/update-config {{"updateConfig":{{"maxUnavailable":2,"updateStrategy":"MINIMAL"}}}}"#)],
        ),
        (
            update("nodeRepair", vec![change(&format!("{group}/nodeRepair"), json!(true))]),
            vec![format!(r#"UpdateNodegroupConfig {below}/update-config {{"nodeRepairConfig":{{"enabled":true,"nobodyModels":1}}}}"#)],
        ),
        (
            update("poolTags", vec![change(&format!("{group}/tags/=t"), json!("1"))]),
            vec![r#"TagResource POST /tags/arn%3Aaws%3Aeks%3Ar%3A1%3Anodegroup%2Fc%2Fa%20b%2Fx {"tags":{"t":"1"}}"#.into()],
        ),
        (
            update("poolVersion", vec![
                change(&format!("{group}/version"), json!("1.35")),
                change(&format!("{group}/launchTemplate"), json!({"id": "lt-1", "name": "n", "version": 8})),
            ]),
            vec![format!(r#"UpdateNodegroupVersion {below}/update-version {{"launchTemplate":{{"id":"lt-1","version":"8"}},"version":"1.35"}}"#)],
        ),
        // The new launch template version is added to the request later, after it has been created.
        (
            update("launchTemplate", vec![change("nodeGroups/=new/diskSize", json!(50))]),
            vec!["UpdateNodegroupVersion POST /clusters/c/node-groups/new/update-version {}".into()],
        ),
        // Without the pinned version, EKS would also upgrade the group.
        (
            update("launchTemplate", vec![change("nodeGroups/=old/diskSize", json!(50))]),
            vec![r#"UpdateNodegroupVersion POST /clusters/c/node-groups/old/update-version {"version":"1.33"}"#.into()],
        ),
        (
            update("poolVersion", vec![change("nodeGroups/=own/launchTemplate", json!({"id": "lt-own", "version": 2}))]),
            vec![r#"UpdateNodegroupVersion POST /clusters/c/node-groups/own/update-version {"launchTemplate":{"id":"lt-own","version":"2"}}"#.into()],
        ),
        (
            Operation::DeletePool { name: "a b".into() },
            vec!["DeleteNodegroup DELETE /clusters/c/node-groups/a%20b".into()],
        ),
        (Operation::DeleteCluster, vec!["DeleteCluster DELETE /clusters/c".into()]),
    ];
    for (operation, want) in table {
        assert_eq!(lines(&operation), want, "{operation:?}");
    }
}

#[test]
fn every_call_in_the_field_table_is_supported() {
    use evenkeel_shared::hosted::{
        eks::{EksConfig, NodeGroup},
        table::Use,
    };
    let known_elsewhere = ["version", "nodeGroups"];
    let upstream = upstream();
    let known = known();
    let from = RequestContext {
        name: "c",
        upstream: &upstream,
        known: &known,
        token: "t",
    };
    for field in EksConfig::FIELDS {
        let Use::Call(call) = field.usage else {
            continue;
        };
        if known_elsewhere.contains(&call) {
            continue;
        }
        let operation = update(call, vec![change(field.name, json!(true))]);
        assert!(calls(from, &operation).is_ok(), "{call}");
    }
    for field in NodeGroup::FIELDS {
        let Use::Call(call) = field.usage else {
            continue;
        };
        let at = format!("nodeGroups/=a b/{}", field.name);
        let got = calls(from, &update(call, vec![change(&at, json!(1))]));
        assert!(got.is_ok(), "{call}");
    }
}

#[test]
fn builds_create_requests() {
    let cluster = json!({
        "displayName": "c", "region": "r", "kubernetesVersion": "1.35", "subnets": ["s1", "s2"], "serviceRole": "role",
        "publicAccess": true, "privateAccess": true, "publicAccessSources": ["10.0.0.0/8"], "tags": {"t": "1"},
        "loggingTypes": ["api"], "secretsEncryption": true, "kmsKey": "arn:k", "ipFamily": "ipv4",
        "securityGroups": [], "supportType": "STANDARD", "nodeGroups": [{"nodegroupName": "g"}],
    });
    let want = "CreateCluster POST /clusters {\"accessConfig\":{\"authenticationMode\":\"API_AND_CONFIG_MAP\"},\
        \"encryptionConfig\":[{\"provider\":{\"keyArn\":\"arn:k\"},\"resources\":[\"secrets\"]}],\
        \"kubernetesNetworkConfig\":{\"ipFamily\":\"ipv4\"},\"logging\":{\"clusterLogging\":[{\"enabled\":true,\"types\":[\"api\"]}]},\
        \"name\":\"c\",\"resourcesVpcConfig\":{\"endpointPrivateAccess\":true,\"endpointPublicAccess\":true,\
        \"publicAccessCidrs\":[\"10.0.0.0/8\"],\"subnetIds\":[\"s1\",\"s2\"]},\"roleArn\":\"role\",\"tags\":{\"t\":\"1\"},\
        \"upgradePolicy\":{\"supportType\":\"STANDARD\"},\"version\":\"1.35\"}";
    assert_eq!(lines(&Operation::CreateCluster { config: cluster }), [want]);
    let pool = |config: Value| Operation::CreatePool {
        name: "g".into(),
        config,
    };
    let group = json!({
        "nodegroupName": "g", "subnets": ["s"], "nodeRole": "arn:r", "minSize": 0, "maxSize": 3, "desiredSize": 0,
        "instanceType": "m5.large", "diskSize": 50, "gpu": false, "arm": true, "ec2SshKey": "k", "labels": {"l": "1"},
        "imageId": "", "userData": "", "resourceTags": {}, "launchTemplate": {}, "nodeRepair": true, "tags": {},
    });
    let want = "CreateNodegroup POST /clusters/c/node-groups {\"amiType\":\"AL2023_ARM_64_STANDARD\",\
        \"labels\":{\"l\":\"1\"},\"nodeRepairConfig\":{\"enabled\":true},\"nodeRole\":\"arn:r\",\
        \"nodegroupName\":\"g\",\"scalingConfig\":{\"desiredSize\":0,\"maxSize\":3,\
        \"minSize\":0},\"subnets\":[\"s\"]}";
    assert_eq!(lines(&pool(group)), [want]);
    let spot = json!({
        "subnets": ["s"], "nodeRole": "arn:r", "requestSpotInstances": true, "spotInstanceTypes": ["a", "b"],
        "launchTemplate": {"name": "n", "version": 3},
    });
    let want = "CreateNodegroup POST /clusters/c/node-groups {\"capacityType\":\"SPOT\",\"instanceTypes\":[\"a\",\"b\"],\
        \"launchTemplate\":{\"name\":\"n\",\"version\":\"3\"},\"nodeRole\":\"arn:r\",\"nodegroupName\":\"g\",\"subnets\":[\"s\"]}";
    assert_eq!(lines(&pool(spot)), [want]);
    let own_image = json!({
        "subnets": ["s"], "nodeRole": "arn:r", "imageId": "ami-1", "version": "1.35", "gpu": false, "instanceType": "a",
    });
    let want = "CreateNodegroup POST /clusters/c/node-groups {\"nodeRole\":\"arn:r\",\"nodegroupName\":\"g\",\"subnets\":[\"s\"]}";
    assert_eq!(
        lines(&pool(own_image)),
        [want],
        "a custom AMI determines the version and AMI type"
    );
    let own_template = json!({
        "subnets": ["s"], "nodeRole": "arn:r", "instanceType": "a", "launchTemplate": {"id": "lt-1"}, "gpu": false,
    });
    let want = "CreateNodegroup POST /clusters/c/node-groups {\"instanceTypes\":[\"a\"],\"launchTemplate\":{\"id\":\"lt-1\"},\
        \"nodeRole\":\"arn:r\",\"nodegroupName\":\"g\",\"subnets\":[\"s\"]}";
    assert_eq!(lines(&pool(own_template)), [want]);
}

#[test]
fn node_group_subnets_default_to_the_clusters() {
    let upstream = json!({"subnets": ["a", "b"]});
    let from = RequestContext {
        name: "c",
        upstream: &upstream,
        known: &Value::Null,
        token: "t",
    };
    for (own, want) in [(json!([]), json!(["a", "b"])), (json!(["c"]), json!(["c"]))] {
        let operation = Operation::CreatePool {
            name: "g".into(),
            config: json!({"nodeRole": "r", "subnets": own}),
        };
        let calls = calls(from, &operation).expect("a call");
        let body = calls[0].body.as_ref().expect("a body");
        assert_eq!(body["subnets"], want);
    }
}

#[test]
fn invalid_configs_are_rejected_with_the_field_name() {
    let cluster = |extra: Value| {
        let mut config = json!({"subnets": ["s"], "serviceRole": "r"});
        config
            .as_object_mut()
            .unwrap()
            .extend(extra.as_object().unwrap().clone());
        Operation::CreateCluster { config }
    };
    let pool = |extra: Value| {
        let mut config = json!({"subnets": ["s"], "nodeRole": "r"});
        config
            .as_object_mut()
            .unwrap()
            .extend(extra.as_object().unwrap().clone());
        Operation::CreatePool {
            name: "g".into(),
            config,
        }
    };
    let off = json!({"publicAccess": false, "privateAccess": false});
    let table = [
        (cluster(json!({"subnets": []})), "subnets: "),
        (cluster(json!({"serviceRole": ""})), "serviceRole: "),
        (cluster(off.clone()), "publicAccess: "),
        (cluster(json!({"secretsEncryption": true})), "kmsKey: "),
        (cluster(json!({"kmsKey": "k"})), "secretsEncryption: "),
        (pool(json!({"subnets": null})), "nodeGroups[g].subnets: "),
        (pool(json!({"nodeRole": null})), "nodeGroups[g].nodeRole: "),
        (
            pool(json!({"launchTemplate": {"id": "lt"}, "imageId": "ami-1"})),
            "nodeGroups[g].imageId: ",
        ),
        (
            update(
                "launchTemplate",
                vec![change("nodeGroups/=bare/diskSize", json!(50))],
            ),
            "nodeGroups[bare].diskSize: the node group was created without a launch template",
        ),
        (
            update(
                "launchTemplate",
                vec![change("nodeGroups/=own/imageId", json!("ami-1"))],
            ),
            "nodeGroups[own].imageId: is set by a launch template that Evenkeel does not manage",
        ),
        (
            update(
                "launchTemplate",
                vec![change("nodeGroups/=spot/instanceType", json!("a"))],
            ),
            "nodeGroups[spot].instanceType: cannot be set for a Spot node group",
        ),
        (
            pool(json!({"launchTemplate": {"id": "lt"}, "ec2SshKey": "k"})),
            "nodeGroups[g].ec2SshKey: ",
        ),
        (
            update(
                "endpointAccess",
                vec![change("publicAccess+privateAccess", off)],
            ),
            "publicAccess: ",
        ),
    ];
    let upstream = upstream();
    let from = RequestContext {
        name: "c",
        upstream: &upstream,
        known: &known(),
        token: "t",
    };
    for (operation, want) in table {
        let error = calls(from, &operation).expect_err(want);
        assert!(error.message.starts_with(want), "{want} {error}");
        assert_eq!(error.class, evenkeel_hosted::provider::Class::Invalid);
    }
}
