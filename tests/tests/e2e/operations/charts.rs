//! The Helm charts: they have the objects of the manifests, and install into a real kube-apiserver.

use std::{collections::BTreeMap, path::Path};

use clap::Parser as _;
use evenkeel_control_plane_cli::Cli;
use evenkeel_tests::harness::{ControlPlane, Folder, Target, Timings, process::program, programs};
use serde_json::{Value, json};
use tokio::process::Command;

use super::{assert_has, printed};
use crate::e2e::{delivery::fixture::ApiServer, introspection::repository};

const ON_ETCD: &str = "--set=advertise={fleet.example.com},replicas=3,etcd.endpoints={etcd-0.etcd:2379,etcd-1.etcd:2379,etcd-2.etcd:2379}";

/// Runs Helm 3 (`helm`) or 4 (`helm4`) in deploy/charts.
async fn helm(version: &str, kubeconfig: &Path, arguments: &str) -> Result<String, String> {
    let helm = program("simulate").with_file_name(format!("../clients/{version}/helm"));
    if !helm.exists() {
        programs::missing(version);
    }
    let (mut command, home) = (Command::new(helm), Folder::new());
    command
        .args(arguments.split_whitespace())
        .current_dir(repository().join("deploy/charts"))
        .env("KUBECONFIG", kubeconfig)
        .env("HOME", home.path());
    printed(&command.output().await.unwrap())
}

async fn offline(arguments: &str) -> Result<String, String> {
    helm("helm4", &Folder::new().path().join("none"), arguments).await
}

fn objects(manifest: &str) -> BTreeMap<String, Value> {
    let objects = serde_saphyr::from_multiple::<Value>(manifest)
        .unwrap()
        .into_iter()
        .filter(|object| object["kind"] != "Namespace");
    objects
        .map(|object| {
            (
                format!("{} {}", object["kind"], object["metadata"]["name"]),
                object,
            )
        })
        .collect()
}

fn arguments(workload: &Value) -> Vec<String> {
    serde_json::from_value(workload["spec"]["template"]["spec"]["containers"][0]["args"].clone())
        .unwrap()
}

/// Returns the values for joining that a generated manifest has.
fn join_values(manifest: &str) -> String {
    let value = |before: &str| {
        manifest
            .split(before)
            .nth(1)
            .unwrap()
            .lines()
            .next()
            .unwrap()
            .trim_matches('"')
    };
    format!(
        "--set=server={},caPin={},clusterName=m1,token={}",
        value("- --server="),
        value("- --ca-pin="),
        value("  token: ")
    )
}

#[tokio::test(flavor = "multi_thread")]
async fn the_charts_render_the_objects_of_the_manifests() {
    let control_plane = ControlPlane::start_with(Timings::SHORT, &[]).await;
    let create = |flags: &[&str]| {
        control_plane.command(
            &[
                &["token", "create", "--cluster-name=m1", "--manifest"],
                flags,
            ]
            .concat(),
        )
    };
    let (default, closed) = (create(&[]), create(&["--no-cluster-proxy"]));
    let agent = format!(
        "evenkeel-agent -n evenkeel-system {}",
        join_values(&default)
    );
    let table = [
        (agent.clone(), default),
        (
            format!(
                "evenkeel-agent -n evenkeel-system {},clusterProxy=false",
                join_values(&closed)
            ),
            closed,
        ),
        (
            format!("evenkeel-control-plane -n evenkeel {ON_ETCD}"),
            std::fs::read_to_string(repository().join("deploy/control-plane.yaml")).unwrap(),
        ),
    ];
    for (chart, manifest) in table {
        offline(&format!("lint --strict {chart}")).await.unwrap();
        let (rendered, expected) = (
            objects(&offline(&format!("template {chart}")).await.unwrap()),
            objects(&manifest),
        );
        assert!(rendered.keys().eq(expected.keys()), "{:?}", rendered.keys());
        for (name, object) in expected {
            assert_eq!(rendered[&name], object, "{name}");
        }
    }
    for (flags, confirms) in [
        ("--is-upgrade", true),
        ("--is-upgrade --set=confirmHostedDeletion=null", true),
        ("--set=confirmHostedDeletion=false", false),
    ] {
        let rendered = offline(&format!(
            "template evenkeel-control-plane {ON_ETCD} {flags}"
        ))
        .await
        .unwrap();
        assert_eq!(rendered.contains("CONFIRM_DELETION"), !confirms, "{flags}");
    }
    let plain = "evenkeel-control-plane --set=advertise={a}";
    for (flags, text, is_there) in [
        ("", "runAsUser: 65532", true),
        (
            "--set=podSecurityContext.fsGroup=0,nodeSelector=null",
            "fsGroup: 0",
            true,
        ),
        ("--set=podSecurityContext.fsGroup=", "fsGroup:", false),
        ("--api-versions=security.openshift.io/v1", "65532", false),
        (
            "--set=podSecurityContext.runAsUser=1000",
            "runAsUser: 1000",
            true,
        ),
        (
            "--set=service.type=NodePort",
            "externalTrafficPolicy: Cluster",
            true,
        ),
        (
            "--set=serviceAccount.annotations.role=fleet",
            "role: fleet",
            true,
        ),
        ("--set=sniSecretName=public", "--tls-sni-cert", true),
        ("--kube-version=v1.34.1-eks-1", "StatefulSet", true),
    ] {
        let rendered = offline(&format!("template {plain} {flags}")).await.unwrap();
        assert_eq!(rendered.contains(text), is_there, "{flags}");
    }
    let rejected = [
        (format!("{agent},regoin=eu"), "regoin"),
        (format!("{agent},caPin=abc"), "caPin"),
        (
            "evenkeel-agent --set=existingTokenSecret=a".to_owned(),
            "server is required",
        ),
        ("evenkeel-control-plane".to_owned(), "advertise is required"),
        (
            "evenkeel-control-plane --set=advertise={a},replicas=2".to_owned(),
            "needs etcd.endpoints",
        ),
    ];
    for (chart, cause) in rejected {
        assert_has(
            &offline(&format!("template {chart}")).await.unwrap_err(),
            &[cause],
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_charts_install_and_an_upgrade_keeps_narrowed_roles() {
    let (control_plane, member) = tokio::join!(
        ControlPlane::start_with(Timings::SHORT, &[]),
        Target::dedicated("m1")
    );
    let join = join_values(&control_plane.command(&[
        "token",
        "create",
        "--cluster-name=m1",
        "--manifest",
    ]));
    let cluster = ApiServer::for_member(&member, "evenkeel-system");
    cluster.run("create namespace evenkeel-system").await;
    cluster
        .run("label namespace evenkeel-system pod-security.kubernetes.io/warn=restricted")
        .await;
    let roles = async || {
        let role = async |name| {
            cluster
                .field(
                    &format!("/rbac.authorization.k8s.io/v1/clusterroles/evenkeel-agent-{name}"),
                    "/rules/0/resources/0",
                )
                .await
        };
        json!([role("deliver").await, role("proxy").await])
    };
    for version in ["helm", "helm4"] {
        let run = async |arguments: &str| {
            let output = helm(
                version,
                &member.admin_kubeconfig,
                &format!("{arguments} -n evenkeel-system"),
            )
            .await
            .unwrap();
            assert!(
                !output.contains("would violate PodSecurity") && !output.contains("unknown field"),
                "{output}"
            );
        };
        let upgrade = async |values: &str| {
            run(&format!(
                "upgrade --install agent evenkeel-agent --reset-values {join} {values}"
            ))
            .await;
            roles().await
        };
        let values = "--set=region=eu,zones={a,b},labels.ring=canary,proxy.url=http://proxy:3128,proxy.noProxy=.internal,tolerations[0].operator=Exists,imagePullSecrets[0].name=pull";
        assert_eq!(upgrade(values).await, json!(["*", "users"]));
        let deployment = cluster.get("apps/v1/deployments/evenkeel-agent").await;
        let flags = evenkeel_agent::config::Command::parse_from(
            ["agent".to_owned()]
                .into_iter()
                .chain(arguments(&deployment)),
        )
        .flags;
        assert_eq!(
            json!([
                flags.cluster_region,
                flags.cluster_zones,
                flags.cluster_labels
            ]),
            json!(["eu", ["a", "b"], ["ring=canary"]])
        );
        assert_has(
            &deployment["spec"].to_string(),
            &["HTTPS_PROXY", "NO_PROXY", "\"pull\"", "\"Exists\""],
        );
        cluster
            .patch(
                "v1/secrets/evenkeel-agent-identity",
                json!({"data": {"key": "YQ=="}}),
            )
            .await;
        let narrow = r#"--set-json=rbac.deliverRules=[{"apiGroups":[""],"resources":["configmaps"],"verbs":["get"]}]"#;
        assert_eq!(upgrade(narrow).await, json!(["configmaps", null]));
        assert_eq!(upgrade("").await, json!(["configmaps", null]));
        cluster
            .run("delete clusterrolebinding evenkeel-agent-deliver")
            .await;
        upgrade("").await;
        assert_eq!(
            cluster
                .get("/rbac.authorization.k8s.io/v1/clusterrolebindings/evenkeel-agent-deliver")
                .await,
            Value::Null
        );
        cluster
            .run("delete clusterrole evenkeel-agent-deliver evenkeel-agent-proxy")
            .await;
        assert_eq!(upgrade("").await, json!(["*", "users"]));
        cluster
            .apply(
                &std::fs::read_to_string(
                    repository().join("deploy/examples/agent-narrow-role.yaml"),
                )
                .unwrap(),
            )
            .await;
        assert_eq!(upgrade("").await, json!(["namespaces", null]));
        assert_eq!(
            cluster
                .field("v1/secrets/evenkeel-agent-identity", "/data/key")
                .await,
            "YQ=="
        );
        run("uninstall agent").await;
        assert_eq!(roles().await, json!([null, null]));

        for (values, workload) in [
            (ON_ETCD, "deployments"),
            (
                "--set=advertise={fleet.example.com},service.port=443,caSecretName=ca",
                "statefulsets",
            ),
        ] {
            run(&format!(
                "install fleet evenkeel-control-plane {values} --set=service.type=ClusterIP"
            ))
            .await;
            let object = cluster
                .get(&format!("apps/v1/{workload}/evenkeel-control-plane"))
                .await;
            let flags = Cli::parse_from(
                ["control-plane".to_owned()]
                    .into_iter()
                    .chain(arguments(&object)),
            )
            .serve;
            assert_eq!(
                (flags.store.is_some(), flags.advertise[0].ends_with(":443")),
                (values == ON_ETCD, values != ON_ETCD)
            );
            run(&format!(
                "upgrade fleet evenkeel-control-plane {values} --set=service.type=ClusterIP"
            ))
            .await;
            let upgraded = cluster
                .get(&format!("apps/v1/{workload}/evenkeel-control-plane"))
                .await;
            assert!(!upgraded["spec"].to_string().contains("CONFIRM_DELETION"));
            run("uninstall fleet").await;
        }
    }
}
