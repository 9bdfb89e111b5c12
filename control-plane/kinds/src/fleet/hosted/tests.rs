use serde_json::json;

use super::*;

fn eks(config: &Value) -> Value {
    let mut whole = json!({"displayName": "c", "region": "r", "imported": true});
    for (field, value) in config.as_object().unwrap() {
        whole[field] = value.clone();
    }
    json!({"metadata": {"name": "c"}, "spec": {"eksConfig": whole}})
}

fn paths(errors: &[FieldError]) -> Vec<&str> {
    errors.iter().map(|error| error.path.as_str()).collect()
}

#[test]
fn errors_name_the_invalid_field() {
    let gke = |location: &Value| {
        let mut config = json!({"imported": true, "projectID": "p", "clusterName": "c"});
        for (field, value) in location.as_object().unwrap() {
            config[field] = value.clone();
        }
        json!({"spec": {"gkeConfig": config}})
    };
    let table = [
        ("an import", eks(&json!({})), vec![]),
        ("no config", json!({"spec": {}}), vec!["spec"]),
        (
            "two configs",
            json!({"spec": {"eksConfig": {}, "gkeConfig": {}}}),
            vec!["spec.gkeConfig"],
        ),
        (
            "missing identity",
            json!({"spec": {"eksConfig": {}}}),
            vec![
                "spec.eksConfig.displayName",
                "spec.eksConfig.region",
                "spec.eksConfig.imported",
            ],
        ),
        (
            "a policy",
            json!({"spec": {"conflictPolicy": "Odd", "eksConfig": eks(&json!({}))["spec"]["eksConfig"]}}),
            vec!["spec.conflictPolicy"],
        ),
        (
            "two groups of one name",
            eks(&json!({"nodeGroups": [{"nodegroupName": "a"}, {"nodegroupName": "a"}]})),
            vec!["spec.eksConfig.nodeGroups[1].nodegroupName"],
        ),
        (
            "a group without a name",
            eks(&json!({"nodeGroups": [{}]})),
            vec!["spec.eksConfig.nodeGroups[0].nodegroupName"],
        ),
        (
            "bounds",
            eks(&json!({"nodeGroups": [{"nodegroupName": "a", "minSize": 3, "maxSize": 1}]})),
            vec!["spec.eksConfig.nodeGroups[0].minSize"],
        ),
        (
            "an enum value",
            eks(&json!({"loggingTypes": ["api", "odd"]})),
            vec!["spec.eksConfig.loggingTypes[1]"],
        ),
        (
            "a version",
            eks(&json!({"kubernetesVersion": "latest"})),
            vec!["spec.eksConfig.kubernetesVersion"],
        ),
        (
            "a type",
            eks(&json!({"tags": {"a": 1}})),
            vec!["spec.eksConfig.tags.a"],
        ),
        (
            "a secret",
            eks(&json!({"amazonCredentialSecret": "x"})),
            vec!["spec.eksConfig.amazonCredentialSecret"],
        ),
        (
            "no endpoint",
            eks(&json!({"publicAccess": false, "privateAccess": false})),
            vec!["spec.eksConfig.privateAccess"],
        ),
        ("no region", gke(&json!({})), vec!["spec.gkeConfig.region"]),
        (
            "region and zone",
            gke(&json!({"region": "r", "zone": "z"})),
            vec!["spec.gkeConfig.zone"],
        ),
        ("nothing", json!({}), vec!["spec"]),
    ];
    for (name, object, want) in table {
        assert_eq!(paths(&HostedStrategy.validate(&object)), want, "{name}");
    }
}

#[test]
fn create_only_fields_are_immutable() {
    let group = |role: &str| json!([{"nodegroupName": "a", "nodeRole": role}]);
    let table = [
        (
            "a region",
            json!({"region": "r"}),
            json!({"region": "s"}),
            vec!["spec.eksConfig.region"],
        ),
        (
            "imported",
            json!({"imported": true}),
            json!({"imported": false}),
            vec!["spec.eksConfig.imported"],
        ),
        (
            "a key",
            json!({"kmsKey": "a"}),
            json!({"kmsKey": "b"}),
            vec!["spec.eksConfig.kmsKey"],
        ),
        (
            "the cloud's key",
            json!({"kmsKey": "a"}),
            json!({"kmsKey": "upstream"}),
            vec![],
        ),
        (
            "becomes unmanaged",
            json!({"kmsKey": "a"}),
            json!({"kmsKey": null}),
            vec![],
        ),
        (
            "managed from now on",
            json!({}),
            json!({"kmsKey": "a"}),
            vec![],
        ),
        (
            "a role",
            json!({"nodeGroups": group("a")}),
            json!({"nodeGroups": group("b")}),
            vec!["spec.eksConfig.nodeGroups[0].nodeRole"],
        ),
        (
            "tags",
            json!({"tags": {"a": "1"}}),
            json!({"tags": {}}),
            vec![],
        ),
    ];
    for (name, old, new, want) in table {
        let mut old = eks(&old);
        old["status"] = json!({"eksStatus": {"upstreamSpec": {"kmsKey": "upstream"}}});
        assert_eq!(
            paths(&HostedStrategy.validate_update(&eks(&new), &old)),
            want,
            "{name}"
        );
    }
}

/// A cluster's location is immutable. After a change from a region to one of its zones the cluster would not be found, and its
/// object could be deleted while the cluster keeps running.
#[test]
fn location_is_immutable() {
    let gke = json!({"projectID": "p", "clusterName": "c", "region": "europe-west1"});
    let aks = json!({"resourceGroup": "g", "clusterName": "c", "resourceLocation": "westeurope"});
    let eks = json!({"displayName": "c", "region": "eu-west-1"});
    let of = |provider: Provider, config: &Value| {
        let mut config = config.clone();
        config["imported"] = json!(false);
        json!({"spec": {provider.config_field(): config}})
    };
    let table = [
        (
            Provider::Gke,
            &gke,
            json!({"region": null, "zone": "europe-west1-b"}),
            vec!["region", "zone"],
        ),
        (
            Provider::Gke,
            &gke,
            json!({"region": "", "zone": "europe-west1-b"}),
            vec!["region", "zone"],
        ),
        (
            Provider::Gke,
            &gke,
            json!({"region": "europe-west2"}),
            vec!["region"],
        ),
        (
            Provider::Gke,
            &gke,
            json!({"projectID": "q"}),
            vec!["projectID"],
        ),
        (Provider::Gke, &gke, json!({"zone": ""}), vec![]),
        (
            Provider::Aks,
            &aks,
            json!({"resourceLocation": "northeurope"}),
            vec!["resourceLocation"],
        ),
        (
            Provider::Aks,
            &aks,
            json!({"resourceGroup": "h"}),
            vec!["resourceGroup"],
        ),
        (
            Provider::Eks,
            &eks,
            json!({"region": "eu-west-2"}),
            vec!["region"],
        ),
    ];
    for (provider, old, changes, want) in table {
        let mut new = old.clone();
        for (field, value) in changes.as_object().unwrap() {
            new[field] = value.clone();
        }
        let errors = HostedStrategy.validate_update(&of(provider, &new), &of(provider, old));
        let want = want
            .iter()
            .map(|field| format!("spec.{}.{field}", provider.config_field()));
        assert_eq!(paths(&errors), want.collect::<Vec<_>>(), "{changes}");
    }
}

/// If a GKE cluster was created with part of `ipAllocationPolicy`, the remaining fields may be filled in later.
#[test]
fn unset_create_only_fields_may_be_filled_in() {
    let of = |policy: Value| {
        json!({"spec": {"gkeConfig": {"projectID": "p", "clusterName": "c", "region": "r", "imported": false,
            "ipAllocationPolicy": policy}}})
    };
    let mut old = of(json!({"clusterIpv4CidrBlock": "/14", "useIpAliases": true}));
    let upstream = json!({"ipAllocationPolicy": {"clusterIpv4CidrBlock": "10.4.0.0/14", "useIpAliases": true}});
    old["status"] = json!({"gkeStatus": {"upstreamSpec": upstream}});
    let table = [
        (
            json!({"clusterIpv4CidrBlock": "/14", "useIpAliases": true, "servicesIpv4CidrBlock": "10.0.0.0/20"}),
            vec![],
        ),
        (
            json!({"clusterIpv4CidrBlock": "10.4.0.0/14", "useIpAliases": true}),
            vec![],
        ),
        (
            json!({"clusterIpv4CidrBlock": "/15", "useIpAliases": true}),
            vec!["spec.gkeConfig.ipAllocationPolicy.clusterIpv4CidrBlock"],
        ),
    ];
    for (policy, want) in table {
        let errors = HostedStrategy.validate_update(&of(policy.clone()), &old);
        assert_eq!(paths(&errors), want, "{policy}");
    }
}

#[test]
fn imported_may_be_set_until_the_cluster_is_created() {
    let with_imported = |imported: bool| eks(&json!({"imported": imported}));
    let rejected = vec!["spec.eksConfig.imported"];
    let table = [
        (false, true, json!(null), vec![]),
        (false, true, json!({"phase": "Failed"}), vec![]),
        (false, true, json!({"created": "t"}), rejected.clone()),
        (
            false,
            true,
            json!({"eksStatus": {"syncedSpec": {}}}),
            rejected.clone(),
        ),
        (true, false, json!(null), rejected),
    ];
    for (before, after, status, want) in table {
        let mut old = with_imported(before);
        old["status"] = status.clone();
        let errors = HostedStrategy.validate_update(&with_imported(after), &old);
        assert_eq!(paths(&errors), want, "{before} {after} {status}");
    }
}

#[test]
fn absent_null_and_empty_stay_distinct() {
    let mut object = eks(&json!({"tags": null, "loggingTypes": [], "kmsKey": "", "odd": 1}));
    assert_eq!(HostedStrategy.prune(&mut object), ["spec.eksConfig.odd"]);
    let config = &object["spec"]["eksConfig"];
    assert_eq!(config.get("tags"), Some(&json!(null)));
    assert_eq!(config.get("loggingTypes"), Some(&json!([])));
    assert_eq!(config.get("kmsKey"), Some(&json!("")));
    assert_eq!(config.get("subnets"), None);
    assert!(HostedStrategy.validate(&object).is_empty());
}

#[test]
fn cells() {
    let mut object = eks(&json!({}));
    object["status"] = json!({
        "phase": "Active", "conflicts": [{"path": "tags[a]"}],
        "conditions": [{"type": "Synced", "status": "False", "reason": "Held"}],
        "eksStatus": {"upstreamSpec": {"kubernetesVersion": "1.34"}},
    });
    let cells = columns()
        .iter()
        .filter_map(|column| match &column.cell {
            Cell::Computed(print) => Some(print(&object, Timestamp::UNIX_EPOCH)),
            _ => None,
        })
        .collect::<Vec<_>>();
    assert_eq!(
        cells,
        ["EKS", "r", "1.34", "Active", "False", "1", "Held", ""]
    );
}

#[test]
fn a_replace_keeps_the_finalizer_and_the_adoption_token() {
    let request = RequestContext {
        user: Arc::default(),
        namespace: None,
        name: None,
        subresource: None,
        now: Timestamp::UNIX_EPOCH,
        dry_run: false,
        labelled: false,
    };
    let kept = json!({"name": "c", "finalizers": [FINALIZER], "annotations": {ADOPTION: "token"}});
    let (mut new, mut old) = (eks(&json!({})), eks(&json!({})));
    old["metadata"] = kept.clone();
    old["metadata"]["annotations"]["note"] = "dropped".into();
    (HostedStrategy.prepare_update(&request, &mut new, &old)).unwrap();
    assert_eq!(new["metadata"], kept);
}

#[test]
fn a_new_size_has_to_be_within_the_range_of_its_node_group() {
    let with = |group: Value| eks(&json!({"nodeGroups": [group]}));
    let mut old = with(json!({"nodegroupName": "a", "desiredSize": 9}));
    old["status"] = json!({"eksStatus": {"upstreamSpec": {"nodeGroups": [{"nodegroupName": "a", "minSize": 2, "maxSize": 5, "desiredSize": 3}]}}});
    let table = [
        (json!({"nodegroupName": "a", "desiredSize": 5}), true),
        (json!({"nodegroupName": "a", "desiredSize": 6}), false),
        (json!({"nodegroupName": "a", "desiredSize": 1}), false),
        (
            json!({"nodegroupName": "a", "desiredSize": 6, "maxSize": 6}),
            true,
        ),
        (json!({"nodegroupName": "a", "desiredSize": 9}), true),
        (
            json!({"nodegroupName": "a", "desiredSize": 3, "maxSize": 2}),
            true,
        ),
        (
            json!({"nodegroupName": "b", "desiredSize": 3, "maxSize": 2}),
            false,
        ),
    ];
    for (group, is_accepted) in table {
        let errors = HostedStrategy.validate_update(&with(group.clone()), &old);
        assert_eq!(errors.is_empty(), is_accepted, "{group}: {errors:?}");
    }
}
