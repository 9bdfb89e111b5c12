//! Bad input, and who may write what.

use evenkeel_tests::harness::ControlPlane;

use super::{NAME, endpoint};
use crate::e2e::{delivery::fixture::ApiServer, operations::assert_has};

const UPDATES: &str =
    "rfc2136: {server: '127.0.0.1:1', keyName: k, secretRef: {namespace: default, name: tsig}}";

fn zone(spec: &str) -> String {
    format!(
        "{{apiVersion: traffic.evenkeel.io/v1alpha1, kind: DNSZone, metadata: {{name: z}}, spec: {{{spec}}}}}"
    )
}

#[tokio::test(flavor = "multi_thread")]
async fn bad_input_is_refused_with_its_field_and_teams_write_only_their_endpoints() {
    let control_plane = ControlPlane::start().await;
    let hub = ApiServer::for_control_plane(&control_plane, "default").await;
    let (web, valid) = (
        |hostname, spec| endpoint("web", hostname, "Service", spec),
        format!("zone: example.com, namespaces: [shop], {UPDATES}"),
    );
    assert_has(
        &hub.apply(&web(NAME, "weighting: {clusters: [nowhere]}"))
            .await,
        &["No DNSZone contains", "no cluster is named"],
    );
    hub.apply(&zone(&valid)).await;
    hub.wait_for_text(
        "/traffic.evenkeel.io/v1alpha1/dnszones/z",
        "the Secret default/tsig does not exist",
    )
    .await;
    hub.run("create secret generic tsig --from-literal=secret=a2V5")
        .await;
    hub.wait_for_text(
        "/traffic.evenkeel.io/v1alpha1/dnszones/z",
        "127.0.0.1:1 cannot be reached",
    )
    .await;
    assert_has(
        &hub.apply(&web(NAME, "")).await,
        &["does not list the namespace default"],
    );
    for (manifest, field) in [
        (web("Shop.example.com", ""), "spec.hostname"),
        (web("a.*.example.com", ""), "spec.hostname"),
        (web("192.0.2.1", ""), "spec.hostname"),
        (web(NAME, "").replace("2s", "0s"), "spec.ttl"),
        (web(NAME, "").replace("2s", "30"), "spec.ttl"),
        (endpoint("web", NAME, "Pod", ""), "spec.source.kind"),
        (
            web(NAME, "weighting: {type: Ordered}"),
            "spec.weighting.clusters",
        ),
        (
            web(NAME, "weighting: {type: Equal, clusters: [a]}"),
            "spec.weighting.clusters",
        ),
        (
            web(NAME, "weighting: {clusters: [a, a]}"),
            "spec.weighting.clusters[1]",
        ),
        (zone(&valid.replace("[shop]", "[]")), "spec.namespaces"),
        (
            zone(&format!("{valid}, nameServers: ['ns1:dns']")),
            "spec.nameServers[0]",
        ),
        (zone(&valid.replace(":1'", ":x'")), "spec.rfc2136.server"),
        (
            zone(&format!("{valid}, allowedAddresses: [192.0.2.1]")),
            "spec.allowedAddresses[0]",
        ),
        (
            zone(&format!(
                "{valid}, externalDNS: {{provider: AWS, namespace: dns}}"
            )),
            "spec.",
        ),
        (
            zone(&valid.replace("example.com", "example.org")),
            "spec.zone: Invalid value: \"example.org\": field is immutable",
        ),
    ] {
        let printed = hub.try_with("apply -f -", &manifest).await;
        assert!(
            printed.stderr.contains(field) && printed.stdout.is_empty(),
            "{manifest}: {}",
            printed.stderr
        );
    }

    hub.run("create rolebinding team --clusterrole=edit --user=team")
        .await;
    hub.run("create clusterrole zones --verb=* --resource=dnszones")
        .await;
    hub.run("create clusterrolebinding zones --clusterrole=zones --user=dns")
        .await;
    hub.run_with("--as=team apply -f -", &web("team.example.com", ""))
        .await;
    let redirected = zone(&valid.replace(":1'", ":2'"));
    for (user, text) in [
        ("team", "dnszones"),
        ("dns", "spec.rfc2136.secretRef is set or redirected"),
    ] {
        assert_has(
            &hub.try_with(&format!("--as={user} apply -f -"), &redirected)
                .await
                .stderr,
            &["orbidden", text],
        );
    }
    hub.assert_rejects(
        "--as=team patch globalendpoint web --subresource=status --type=merge -p {}",
        "orbidden",
    )
    .await;
}
