//! Every kind reaches the member as `kubectl apply` would have created it, and is not written again afterwards.

use std::{collections::BTreeSet, time::Duration};

use base64::prelude::{BASE64_STANDARD, Engine};
use evenkeel_render::template::{group_of, is_template_kind};
use evenkeel_tests::harness::{Target, eventually};
use serde_json::{Value, json};

use super::fixture::{
    ApiServer, Fleet, SETTLE_TIMEOUT, WEB, binding, condition, deployment, policy,
};

#[derive(Clone, Copy, Debug, PartialEq)]
enum Stage {
    Delivered,
    Edited,
    FieldsRemoved,
}

fn objects(stage: Stage) -> Vec<Value> {
    let is_in = |line: &&str| {
        !(line.ends_with("# added") && stage == Stage::Delivered
            || line.ends_with("# removed") && stage == Stage::FieldsRemoved)
    };
    let text = include_str!("kinds.yaml")
        .lines()
        .filter(is_in)
        .collect::<Vec<_>>()
        .join("\n");
    let documents = text.split("\n---\n").map(|document| {
        let mut object: Value = serde_saphyr::from_str(document).unwrap();
        let labels = &mut object["metadata"]["labels"];
        labels["round"] = json!("trip");
        for (label, absent_in) in [
            ("added", Stage::Delivered),
            ("removed", Stage::FieldsRemoved),
        ] {
            if stage != absent_in {
                labels[label] = json!("yes");
            }
        }
        object
    });
    documents.collect()
}

fn manifests(objects: &[Value]) -> String {
    objects
        .iter()
        .map(Value::to_string)
        .collect::<Vec<_>>()
        .join("\n---\n")
}

/// Returns `API_VERSION/KIND`, the plural and the scope of each built-in kind that a server stores and that can be propagated.
async fn template_kinds(client: kube::Client) -> Vec<(String, String, bool)> {
    let discovery = kube::Discovery::new(client).run_aggregated().await.unwrap();
    let kinds = discovery
        .groups()
        .flat_map(kube::discovery::ApiGroup::recommended_resources);
    kinds
        .filter(|(kind, capabilities)| {
            let is_built_in = !kind.group.contains('.') || kind.group.ends_with(".k8s.io");
            is_built_in
                && capabilities.supports_operation("patch")
                && is_template_kind(group_of(&kind.api_version), &kind.kind)
        })
        .map(|(kind, capabilities)| {
            (
                format!("{}/{}", kind.api_version, kind.kind),
                kind.plural,
                capabilities.scope == kube::discovery::Scope::Namespaced,
            )
        })
        .collect()
}

/// Strips the fields that differ between two clusters, and the labels and annotations of kubectl and the agent.
fn comparable(mut object: Value) -> Value {
    fn strip(value: &mut Value) {
        const LOCAL: [&str; 12] = [
            "status",
            "uid",
            "resourceVersion",
            "generation",
            "creationTimestamp",
            "managedFields",
            "clusterIP",
            "clusterIPs",
            "nodePort",
            "nodeName",
            "deployment.kubernetes.io/revision",
            "kubectl.kubernetes.io/last-applied-configuration",
        ];
        match value {
            Value::Object(fields) => {
                let is_mark = |key: &str| {
                    ["karmada.io/", "evenkeel.io/", "controller-uid"]
                        .iter()
                        .any(|mark| key.contains(mark))
                };
                fields.retain(|key, value| {
                    strip(value);
                    !LOCAL.contains(&key.as_str()) && !is_mark(key) && *value != json!({})
                });
            }
            Value::Array(items) => items.iter_mut().for_each(strip),
            _ => {}
        }
    }
    strip(&mut object);
    object
}

async fn read(server: &ApiServer, addresses: &[String]) -> Vec<Value> {
    futures::future::join_all(addresses.iter().map(|address| server.get(address))).await
}

/// Waits until no object changes for two seconds, and returns their resourceVersions.
async fn wait_until_stable(server: &ApiServer, addresses: &[String]) -> Vec<Value> {
    let versions = async || -> Vec<Value> {
        let objects = read(server, addresses).await;
        objects
            .iter()
            .map(|object| object["metadata"]["resourceVersion"].clone())
            .collect()
    };
    eventually("writes stop", SETTLE_TIMEOUT, async || {
        let before = versions().await;
        tokio::time::sleep(Duration::from_secs(2)).await;
        let after = versions().await;
        let written = addresses
            .iter()
            .zip(before.iter().zip(&after))
            .filter(|(_, (before, after))| before != after);
        let written: Vec<_> = written.map(|(address, _)| address).collect();
        written
            .is_empty()
            .then_some(after)
            .ok_or(format!("{written:?}"))
    })
    .await
}

/// The second member has no agent, and gets the same manifests from kubectl.
#[tokio::test(flavor = "multi_thread")]
async fn every_built_in_kind_makes_the_round_trip() {
    let mut fleet = Fleet::start(1).await;
    let other = Target::real("twin", 1).await;
    let twin = ApiServer::for_member(&other, &fleet.members[0].namespace);
    other.delete_namespace_on_drop(&fleet.members[0].namespace);
    twin.run("create namespace $NS").await;

    let served = template_kinds(fleet.members[0].client.clone()).await;
    let mut kinds = template_kinds(fleet.control_plane.client().await).await;
    kinds.retain(|kind| served.contains(kind));
    let kind_of = |object: &Value| {
        format!(
            "{}/{}",
            object["apiVersion"].as_str().unwrap(),
            object["kind"].as_str().unwrap()
        )
    };
    let covered: BTreeSet<_> = objects(Stage::Delivered).iter().map(kind_of).collect();
    assert_eq!(
        covered,
        kinds.iter().map(|(kind, ..)| kind.clone()).collect()
    );
    let address = |object: &Value| {
        let (_, plural, namespaced) = kinds
            .iter()
            .find(|(kind, ..)| *kind == kind_of(object))
            .unwrap();
        let [version, name] =
            [&object["apiVersion"], &object["metadata"]["name"]].map(|text| text.as_str().unwrap());
        format!(
            "{}{version}/{plural}/{name}",
            if *namespaced { "" } else { "/" }
        )
    };
    let addresses: Vec<String> = objects(Stage::Delivered).iter().map(address).collect();
    for address in addresses.iter().filter(|address| address.starts_with('/')) {
        fleet.members[0].delete_on_drop(&twin.path(address));
        other.delete_on_drop(&twin.path(address));
    }
    let kinds = covered.into_iter().collect::<Vec<_>>().join(" ");
    let everything = policy("ClusterPropagationPolicy", "p", &kinds, "m1", "", "");
    fleet
        .hub
        .apply(&everything.replace("'}", "', labelSelector: {matchLabels: {round: trip}}}"))
        .await;

    for stage in [Stage::Delivered, Stage::Edited, Stage::FieldsRemoved] {
        let manifests = manifests(&objects(stage));
        twin.wait_until("v1/serviceaccounts/default", "it exists", |account| {
            !account.is_null()
        })
        .await;
        tokio::join!(
            fleet.hub.apply_with_kubectl(&manifests),
            twin.apply_with_kubectl(&manifests)
        );
        eventually(
            &format!("{stage:?}: the members are equal"),
            SETTLE_TIMEOUT,
            async || {
                let (placed, applied) =
                    tokio::join!(read(&fleet.m[0], &addresses), read(&twin, &addresses));
                let pairs = placed
                    .into_iter()
                    .map(comparable)
                    .zip(applied.into_iter().map(comparable));
                let differences = pairs.filter(|(placed, applied)| placed != applied);
                let differences: Vec<_> = differences
                    .map(|(placed, applied)| format!("\nplaced  {placed}\napplied {applied}"))
                    .collect();
                differences
                    .is_empty()
                    .then_some(())
                    .ok_or(differences.concat())
            },
        )
        .await;
        wait_until_applied(&fleet).await;
        // The member's controller may take 15 s to bind the claim, and its writes would look like the agent's.
        fleet.m[0]
            .wait_for_value("v1/persistentvolumeclaims/x", "/status/phase", "Bound")
            .await;
        let checked = "/admissionregistration.k8s.io/v1/validatingadmissionpolicies/$NS";
        fleet.m[0]
            .wait_until(checked, "its types are checked", |policy| {
                policy["status"]["observedGeneration"].is_number()
            })
            .await;
        let before = wait_until_stable(&fleet.m[0], &addresses).await;
        if stage == Stage::Delivered {
            fleet.hub.apply_with_kubectl(&manifests).await;
            fleet.agents[0].restart();
            eventually(
                "the agent has applied everything again",
                SETTLE_TIMEOUT,
                async || {
                    let (_, metrics) = fleet.agents[0].health("/metrics").await?;
                    let placed = metrics
                        .lines()
                        .find(|line| !line.starts_with('#') && line.contains("placed_objects"));
                    // The namespace is placed too.
                    let is_done = placed
                        .is_some_and(|line| line.ends_with(&format!(" {}", addresses.len() + 1)));
                    is_done.then_some(()).ok_or(format!("{placed:?}"))
                },
            )
            .await;
            wait_until_applied(&fleet).await;
            assert_eq!(
                wait_until_stable(&fleet.m[0], &addresses).await,
                before,
                "a restart of the agent writes nothing"
            );
        }
    }

    // Kubernetes' aggregation controller recreates a role that is deleted while a role that it aggregates changes.
    fleet.hub.run("delete clusterrole $NS-aggregated").await;
    fleet.m[0]
        .wait_for_deletion("/rbac.authorization.k8s.io/v1/clusterroles/$NS-aggregated")
        .await;
    fleet
        .hub
        .run_with(
            "delete --wait=false --ignore-not-found -f -",
            &manifests(&objects(Stage::FieldsRemoved)),
        )
        .await;
    for address in &addresses {
        fleet.m[0].wait_for_deletion(address).await;
    }
}

async fn wait_until_applied(fleet: &Fleet) {
    for bindings in [
        "work.karmada.io/v1alpha2/resourcebindings",
        "/work.karmada.io/v1alpha2/clusterresourcebindings",
    ] {
        eventually(
            "all bindings are fully applied",
            SETTLE_TIMEOUT,
            async || {
                let list = fleet.hub.get(bindings).await;
                let conditions = list["items"]
                    .as_array()
                    .unwrap()
                    .iter()
                    .map(|one| condition(one, "FullyApplied"));
                let failed: Vec<_> = conditions.filter(|one| one["status"] != "True").collect();
                failed.is_empty().then_some(()).ok_or(format!("{failed:?}"))
            },
        )
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn duplicate_keys_arrive_and_can_be_edited() {
    let mut fleet = Fleet::start(1).await;
    fleet.apply_policy("apps/v1/Deployment", "m1", "", "").await;
    let variables = |values: &[&str]| {
        json!(
            values
                .iter()
                .map(|value| json!({"name": "LEVEL", "value": value}))
                .collect::<Vec<_>>()
        )
    };
    let ports = "ports: [{name: http, containerPort: 80}, {name: metrics, containerPort: 80}]";
    let steps = [
        (&["a", "b"][..], ports),
        (&["a", "c", "d"], ports),
        (&["a", "c"], ""),
        (&["e"], ""),
        (&["e", "f"], ""),
    ];
    for (generation, (values, ports)) in (1..).zip(steps) {
        let pod = format!(
            "containers: [{{name: app, image: app, env: {}, {ports}}}]",
            variables(values)
        );
        let spec = if ports.is_empty() {
            ""
        } else {
            "minReadySeconds: 1"
        };
        let verb = if generation == 1 { "create" } else { "replace" };
        fleet
            .hub
            .run_with(&format!("{verb} -f -"), &deployment(spec, &pod))
            .await;
        fleet.m[0]
            .wait_for_value(
                WEB,
                "/spec/template/spec/containers/0/env",
                variables(values),
            )
            .await;
        let placed = fleet.m[0].get(WEB).await;
        let container = &placed["spec"]["template"]["spec"]["containers"][0];
        assert_eq!(
            container["ports"].as_array().map(Vec::len),
            (!ports.is_empty()).then_some(2)
        );
        assert_eq!(placed["spec"]["minReadySeconds"].is_null(), spec.is_empty());
        assert_eq!(
            placed["metadata"]["generation"], generation,
            "each edit is one write"
        );
    }
    fleet
        .hub
        .wait_for_value(WEB, "/status/observedGeneration", 5)
        .await;
    fleet.agents[0].restart();
    fleet.m[0]
        .assert_stays(WEB, "/metadata/generation", 5)
        .await;
    fleet
        .hub
        .wait_for_condition(&binding("web-deployment"), "FullyApplied", "True")
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_largest_objects_that_kubernetes_accepts_arrive() {
    let fleet = Fleet::start(1).await;
    fleet.apply_policy("v1/ConfigMap", "m1", "", "").await;
    let map = |name: &str, field: &str, value: &str| {
        json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}, field: {"d": value}}).to_string()
    };
    let blob = BASE64_STANDARD.encode(vec![7; 1 << 20]);
    fleet
        .hub
        .run_with("create -f -", &map("binary", "binaryData", &blob))
        .await;
    let over = map(
        "over",
        "binaryData",
        &BASE64_STANDARD.encode(vec![7; (1 << 20) + 1]),
    );
    assert!(
        fleet
            .hub
            .try_with("create -f -", &over)
            .await
            .stderr
            .contains("1048576")
    );
    // kubectl's annotation only just fits.
    fleet
        .hub
        .apply(&map("applied", "data", &"x".repeat(261_700)))
        .await;
    assert_eq!(
        fleet.m[0].wait_for_object("v1/configmaps/binary").await["binaryData"]["d"],
        blob
    );
    fleet.m[0].wait_for_object("v1/configmaps/applied").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cel_cost_is_estimated_as_in_kubernetes() {
    let fleet = Fleet::start(1).await;
    let rule = |rule: &str| format!("x-kubernetes-validations: [{{rule: \"{rule}\"}}]");
    let pair = "type: object, properties: {a: {type: string, maxLength: 253}, b: {type: string}}";
    let list = |bound: &str, items: &str| format!("type: array, {bound} items: {{{items}}}");
    let unique = rule("self.all(x, self.exists_one(y, x.a == y.a))");
    let pattern = rule("self.b.matches('^[a-z]+$')");
    for (schema, is_accepted) in [
        (
            list(
                "",
                &list(
                    "",
                    &format!("{pair}, {}", rule("!has(self.a) || has(self.b)")),
                ),
            ),
            true,
        ),
        (format!("{}, {unique}", list("maxItems: 64,", pair)), true),
        (format!("{}, {unique}", list("maxItems: 290,", pair)), true),
        (format!("{}, {unique}", list("maxItems: 310,", pair)), false),
        (format!("{}, {unique}", list("", pair)), false),
        (list("maxItems: 15,", &format!("{pair}, {pattern}")), true),
        (list("maxItems: 16,", &format!("{pair}, {pattern}")), false),
    ] {
        let crd = super::fixture::widget_crd(&format!("x: {{{schema}}}"));
        for server in [&fleet.m[0], &fleet.hub] {
            let printed = server
                .try_with("create --dry-run=server --validate=false -f -", &crd)
                .await;
            assert_eq!(
                printed.code == Some(0),
                is_accepted,
                "{schema}: {}",
                printed.stderr
            );
            assert_eq!(
                printed
                    .stderr
                    .contains("estimated rule cost exceeds budget"),
                !is_accepted
            );
        }
    }
}
