//! The manual's examples for the three clouds, with the real kubectl: creation, GitOps, the preview and discovery.

use std::{collections::BTreeMap, process::Command, sync::Arc, time::Duration};

use evenkeel_tests::{
    cloud::{Cloud, Edit, Settings, variables},
    harness::{ControlPlane, Timings, process::program},
};
use serde_json::json;
use tokio_util::sync::CancellationToken;

use super::{delivery::fixture::ApiServer, introspection::repository};

fn hosted(name: &str) -> String {
    format!("/hosted.evenkeel.io/v1alpha1/hostedclusters/{name}")
}

#[tokio::test(flavor = "multi_thread")]
async fn the_examples_work_and_can_be_applied_again_and_again() {
    let secrets = BTreeMap::from([("AKIATESTCLOUD".to_owned(), "secret".to_owned())]);
    let cloud = Cloud::new(Settings {
        cluster: Duration::ZERO,
        group: Duration::ZERO,
        page: 100,
        keys: secrets.clone(),
        applications: secrets,
        clock: Arc::new(evenkeel_tests::clock::now),
    });
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let variables = variables(listener.local_addr().unwrap());
    tokio::spawn(cloud.clone().serve(listener, CancellationToken::new()));
    let control_plane = ControlPlane::start_with_env(
        variables.clone(),
        Timings::SHORT,
        &[
            "--hosted-refresh-interval=1s",
            "--hosted-confirm-deletion=false",
        ],
    )
    .await;
    let hub = ApiServer::for_control_plane(&control_plane, "clouds").await;
    let key = control_plane.folder.write(
        "key.json",
        &cloud.google_key("robot@example.com").unwrap().to_string(),
    );
    let example = |provider: &str| {
        std::fs::read_to_string(
            repository().join(format!("deploy/examples/hosted-{provider}.yaml")),
        )
        .unwrap()
    };
    let literals = |pairs: &str| {
        pairs
            .split(' ')
            .map(|pair| format!("--from-literal={pair}"))
            .collect::<Vec<_>>()
            .join(" ")
    };
    hub.run("create namespace clouds").await;
    let examples = [
        (
            "eks",
            "blue",
            "aws",
            literals("AWS_ACCESS_KEY_ID=AKIATESTCLOUD AWS_SECRET_ACCESS_KEY=secret"),
            &["--regions=eu-west-1"][..],
        ),
        (
            "aks",
            "green",
            "azure",
            literals(
                "AZURE_SUBSCRIPTION_ID=s AZURE_TENANT_ID=t AZURE_CLIENT_ID=AKIATESTCLOUD AZURE_CLIENT_SECRET=secret",
            ),
            &[],
        ),
        (
            "gke",
            "lisbon",
            "google",
            format!(
                "--from-file=googlecredentialConfig-authEncodedJson={}",
                key.display()
            ),
            &["--project=my-project"],
        ),
    ];
    for (provider, name, secret, data, place) in &examples {
        hub.run(&format!("create secret generic {secret} {data}"))
            .await;
        assert!(
            hub.run_with("apply --dry-run=server -f -", &example(provider))
                .await
                .contains("would create the cluster")
        );
        // The first example is applied client-side, and the others server-side.
        let apply = if *provider == "eks" {
            "apply -f -"
        } else {
            "apply --server-side -f -"
        };
        for _ in 0..2 {
            hub.run_with(apply, &example(provider)).await;
            hub.wait_for_condition(&hosted(name), "Synced", "True")
                .await;
        }
        let mut discover = Command::new(program("evenkeel-control-plane"));
        discover
            .args([
                "discover",
                "--provider",
                provider,
                "--secret",
                &format!("clouds:{secret}"),
                "--data-dir",
            ])
            .arg(control_plane.data_dir())
            .args(*place)
            .envs(variables.clone());
        let output = tokio::process::Command::from(discover)
            .output()
            .await
            .unwrap();
        assert!(output.status.success(), "{output:?}");
        let manifest = String::from_utf8(output.stdout).unwrap().replacen(
            "\n  name: \"",
            "\n  name: \"imported-",
            1,
        );
        hub.run_with("create -f -", &manifest).await;
        hub.wait_for_text(&hosted(&format!("imported-{name}")), "AlreadyManaged")
            .await;
    }

    // The console narrows who may reach the API server, and the unchanged file must not undo that.
    let narrow = json!(["203.0.113.0/25"]);
    for (name, pointer, provider, apply, field) in [
        (
            "blue",
            "/resourcesVpcConfig/publicAccessCidrs",
            "eks",
            "apply",
            "/spec/eksConfig/publicAccessSources",
        ),
        (
            "green",
            "/properties/apiServerAccessProfile/authorizedIPRanges",
            "aks",
            "apply --server-side --force-conflicts",
            "/spec/aksConfig/authorizedIpRanges",
        ),
    ] {
        cloud
            .edit(
                name,
                &Edit {
                    set: [(pointer.to_owned(), narrow.clone())].into(),
                    ..Edit::default()
                },
            )
            .unwrap();
        hub.wait_for_value(&hosted(name), field, narrow.clone())
            .await;
        let preview = hub
            .run_with(
                &format!("{apply} --dry-run=server -f -"),
                &example(provider),
            )
            .await;
        assert!(
            preview.contains("Warning: Needs confirmation: ")
                && preview.contains("let more addresses reach"),
            "{preview}"
        );
        hub.run_with(&format!("{apply} -f -"), &example(provider))
            .await;
        hub.wait_for_condition(&hosted(name), "Held", "True").await;
        hub.wait_for_event("HostedCluster", "Held", "let more addresses reach")
            .await;
        assert!(
            cloud
                .state(name)
                .unwrap()
                .to_string()
                .contains("203.0.113.0/25")
        );
        let confirm = |id: &str| {
            format!("annotate --overwrite hostedcluster {name} hosted.evenkeel.io/confirm={id}")
        };
        assert!(
            hub.run_with(&confirm("typo"), "")
                .await
                .contains("no operation that awaits confirmation has the ID")
        );
        let id = hub
            .field(&hosted(name), "/status/heldOperations/0/id")
            .await;
        hub.run(&confirm(id.as_str().unwrap())).await;
        hub.wait_for_condition(&hosted(name), "Synced", "True")
            .await;
        assert!(
            cloud
                .state(name)
                .unwrap()
                .to_string()
                .contains("203.0.113.0/24")
        );
    }

    // Deleting an example leaves the credentials, and its orphaned cluster goes to the import.
    for (provider, name, ..) in &examples {
        hub.run_with("delete --cascade=orphan -f -", &example(provider))
            .await;
        hub.wait_for_condition(&hosted(&format!("imported-{name}")), "Synced", "True")
            .await;
    }
}
