//! What is written into a zone, and what is left alone.

use evenkeel_tests::harness::bind::{Bind, resolve};
use serde_json::json;

use super::{KINDS, NAME, SERVICE, address, assign, endpoint};
use crate::e2e::{
    delivery::fixture::{APP, Fleet, deployment},
    operations::{assert_has, remote},
};

const ZONE: &str = "/traffic.evenkeel.io/v1alpha1/dnszones/example";
const WEB_SERVICE: &str = "v1/services/web";
const OTHERS: &str = r#"taken A 198.51.100.1
shop MX 10 mail.example.net.
rare SSHFP 1 1 0123456789abcdef0123456789abcdef01234567
private TYPE65280 \# 1 00
same A 192.0.2.1
theirs A 198.51.100.2
_evenkeel.theirs TXT "owner=another endpoint=shop/theirs"
sub NS ns.example.net.
* A 198.51.100.9"#;

#[tokio::test(flavor = "multi_thread")]
async fn own_records_follow_the_addresses_and_no_other_record_is_touched() {
    let (mut fleet, bind) = tokio::join!(Fleet::start(2), Bind::start(OTHERS));
    let zone = bind.zone(
        "$NS",
        "allowedAddresses: [192.0.2.0/24, '2001:db8::/32', elb.example.net]",
    );
    let names = [
        ("web", NAME),
        ("apex", "example.com"),
        ("any", "*.app.example.com"),
        ("cname", "www.example.com"),
        ("rare", "rare.example.com"),
        ("private", "private.example.com"),
    ];
    let refused = [
        ("taken", "ForeignRecords"),
        ("same", "ForeignRecords"),
        ("theirs", "an owner's mark"),
        ("below.sub", "is delegated"),
        ("locked", "check the zone's update-policy"),
    ];
    let mut manifests = vec![zone, SERVICE.to_owned(), deployment("replicas: 1", APP)];
    manifests.extend(names.map(|(name, hostname)| endpoint(name, hostname, "Service", "")));
    manifests.extend(
        refused.map(|(name, _)| endpoint(name, &format!("{name}.example.com"), "Service", "")),
    );
    let (hub, manifests) = (&fleet.hub, manifests.join("\n---\n"));
    hub.apply(&manifests).await;
    fleet.apply_policy(KINDS, "m1, m2", "", "").await;
    assign(
        &fleet.m[0],
        WEB_SERVICE,
        json!([{"ip": "192.0.2.1"}, {"ip": "2001:db8::1"}, {"ip": "203.0.113.1"}]),
    )
    .await;
    assign(
        &fleet.m[1],
        WEB_SERVICE,
        json!([{"hostname": "b.elb.example.net"}]),
    )
    .await;
    for name in [NAME, "example.com", "x.app.example.com", "www.example.com"] {
        bind.wait_for(name, "A", &["192.0.2.1"]).await;
        bind.wait_for(name, "AAAA", &["2001:db8::1"]).await;
    }
    for (name, text) in refused {
        hub.wait_for_text(&address(name), text).await;
    }
    assert!(
        hub.apply(&endpoint("second", NAME, "Service", ""))
            .await
            .contains("Another GlobalEndpoint owns")
    );
    hub.wait_for_text(&address("second"), "HostnameTaken").await;
    hub.wait_for_text(&address("web"), "WarmingUp").await;
    assert_has(
        &remote(&fleet.control_plane, "status -A").await.unwrap_err(),
        &[
            "taken: ForeignRecords",
            "second: HostnameTaken",
            "The pods in m2 get no requests",
            "the apex of a zone cannot have a CNAME",
        ],
    );
    let foreign = format!(
        r#"evenkeel_global_endpoints{{workload_namespace="{}",state="ForeignRecords"}}"#,
        hub.namespace
    );
    assert!(fleet.control_plane.metric(&foreign).await > 1.5);
    hub.run("delete globalendpoint second").await;

    // Only host names are left. Records of other types keep three names from becoming aliases, and those keep their address.
    assign(
        &fleet.m[0],
        WEB_SERVICE,
        json!([{"hostname": "a.elb.example.net"}]),
    )
    .await;
    bind.wait_for("www.example.com", "CNAME", &["a.elb.example.net."])
        .await;
    for (name, hostname) in [("web", NAME), names[4], names[5]] {
        hub.wait_for_text(&address(name), "needs a CNAME record")
            .await;
        bind.wait_for(hostname, "A", &["192.0.2.1"]).await;
    }
    // They lose it with the load balancer.
    assign(&fleet.m[0], WEB_SERVICE, json!([{"ip": "192.0.2.1"}])).await;
    hub.wait_for_condition(&address("web"), "Published", "True")
        .await;
    assign(&fleet.m[0], WEB_SERVICE, json!(null)).await;
    bind.wait_for(NAME, "A", &[]).await;
    assign(&fleet.m[0], WEB_SERVICE, json!([{"ip": "192.0.2.1"}])).await;
    hub.run(
        "patch globalendpoint cname --type=merge -p {\"spec\":{\"hostname\":\"new.example.com\"}}",
    )
    .await;
    bind.wait_for("new.example.com", "A", &["192.0.2.1"]).await;
    bind.wait_for("www.example.com", "A", &["198.51.100.9"])
        .await;
    for (name, _) in names {
        hub.wait_until(&address(name), "it is published", |one| {
            one["status"]["targets"][0]["state"] == "Published"
                && one["status"]["targets"][0]["addresses"] == json!(["192.0.2.1"])
        })
        .await;
    }

    // The old name stays with its namespace, until an administrator hands it over.
    hub.run("create namespace other").await;
    hub.patch(ZONE, json!({"spec": {"namespaces": ["*"]}}))
        .await;
    let rival = "/traffic.evenkeel.io/v1alpha1/namespaces/other/globalendpoints/rival";
    hub.put(rival, &endpoint("rival", "www.example.com", "Service", ""))
        .await;
    hub.wait_for_text(rival, "has just given up www.example.com")
        .await;
    hub.run("delete lease hostname.www.example.com --namespace karmada-system")
        .await;
    hub.wait_for_value(rival, "/status/hostname", "www.example.com")
        .await;

    // An edit of the zone has the records compared, as happens every 30 s. Records that have lost their mark are no longer ours.
    bind.replace(NAME, "A", 3600, &["192.0.2.1"]).await;
    bind.replace("new.example.com", "A", 0, &[]).await;
    bind.replace("_evenkeel.rare.example.com", "TXT", 0, &[])
        .await;
    hub.patch(ZONE, json!({"spec": {"propagationDelay": "1s"}}))
        .await;
    for name in [NAME, "new.example.com"] {
        hub.wait_for_event("GlobalEndpoint", "RecordsRepaired", name)
            .await;
        assert_eq!(
            resolve(bind.port, name, "A").await.unwrap(),
            (["192.0.2.1".to_owned()].into(), 2)
        );
    }
    let until = hub.field(&address("web"), "/status/earlierTtlUntil").await;
    let until: jiff::Timestamp = until.as_str().unwrap().parse().unwrap();
    assert!(until.as_second() > evenkeel_tests::clock::now().as_second() + 3000);
    hub.wait_for_text(&address("rare"), "an owner's mark").await;

    // The marks have the ID of the store, and follow a zone that names an owner.
    let id = hub
        .field("/v1/namespaces/kube-system", "/metadata/uid")
        .await;
    let mark = |owner: &str| format!("owner={owner} endpoint={}/web", hub.namespace);
    bind.wait_for(
        "_evenkeel.shop.example.com",
        "TXT",
        &[&mark(id.as_str().unwrap())],
    )
    .await;
    hub.patch(
        ZONE,
        json!({"spec": {"rfc2136": {"ownerID": "production"}}}),
    )
    .await;
    bind.wait_for("_evenkeel.shop.example.com", "TXT", &[&mark("production")])
        .await;
    for name in ["web", "apex", "any", "cname", "private"] {
        hub.wait_for_value(&address(name), "/status/ownerID", "production")
            .await;
    }

    // Records that a GlobalEndpoint leaves behind are listed.
    remote(&fleet.control_plane, "pause").await.unwrap();
    hub.wait_for_text(&address("any"), "Paused").await;
    hub.run("delete globalendpoint any --wait=false").await;
    assert_has(
        &remote(&fleet.control_plane, "resume --dry-run")
            .await
            .unwrap(),
        &["withdrawn from *.app.example.com"],
    );
    hub.patch(&address("any"), json!({"metadata": {"finalizers": null}}))
        .await;
    hub.wait_for_value(ZONE, "/status/leftovers/0/hostname", "*.app.example.com")
        .await;
    assert_has(
        &remote(&fleet.control_plane, "status").await.unwrap_err(),
        &["example: Leftovers"],
    );
    remote(&fleet.control_plane, "resume").await.unwrap();

    // A restart compares, and writes nothing. A wrong key is reported.
    let serial = bind.serial().await;
    fleet.control_plane.restart().await;
    let hub = &fleet.hub;
    hub.apply(
        "{apiVersion: v1, kind: Secret, metadata: {name: tsig}, stringData: {secret: d3Jvbmc=}}",
    )
    .await;
    for object in [&address("locked"), ZONE] {
        hub.patch(ZONE, json!({"metadata": {"labels": {"checked": "now"}}}))
            .await;
        hub.wait_for_text(object, "rejects the TSIG key").await;
    }
    hub.apply(&bind.zone("$NS", "allowedAddresses: [192.0.2.0/24]"))
        .await;
    hub.wait_for_text(&address("locked"), "update-policy").await;
    assert_eq!(bind.serial().await, serial);

    // The zone and its key go in the same command as the GlobalEndpoints.
    hub.run_with("delete --ignore-not-found -f -", &manifests)
        .await;
    for (name, type_, left) in [
        (NAME, "A", None),
        ("example.com", "A", None),
        ("_evenkeel.shop.example.com", "TXT", None),
        (NAME, "MX", Some("10 mail.example.net.")),
        ("same.example.com", "A", Some("192.0.2.1")),
        ("rare.example.com", "A", Some("192.0.2.1")),
        ("taken.example.com", "A", Some("198.51.100.1")),
        ("theirs.example.com", "A", Some("198.51.100.2")),
    ] {
        let (found, _) = resolve(bind.port, name, type_).await.unwrap();
        assert!(found.iter().eq(left), "{name} {type_}: {found:?}");
    }
}
