//! kubectl's streams through the proxy.

use std::time::Duration;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use super::{Person, wait_for_metric};
use crate::e2e::{delivery::fixture::Fleet, trust::assert_contains};

/// Uses every kind of stream of the Deployment `web`, with WebSockets and with SPDY.
pub async fn use_streams(person: &Person, context: &str, folder: &evenkeel_tests::harness::Folder) {
    let pod = person
        .ok(&format!(
            "--context={context} get pods -l app=web -o jsonpath={{.items[0].metadata.name}}"
        ))
        .await;
    assert_contains(
        &person
            .ok(&format!("--context={context} logs deploy/web"))
            .await,
        &pod,
    );
    person
        .start(&format!("--context={context} logs -f deploy/web"))
        .line_with(&["tick"])
        .await;
    let input = "0123456789\n".repeat(100_000);
    assert_eq!(
        person
            .try_with(&format!("--context={context} exec -i {pod} -- cat"), &input)
            .await
            .stdout,
        input
    );
    assert_contains(
        &person
            .try_with(&format!("--context={context} attach {pod}"), "")
            .await
            .stdout,
        "member",
    );
    assert_eq!(
        person
            .try_with(&format!("--context={context} exec {pod} -- false"), "")
            .await
            .code,
        Some(1)
    );
    let copied = person
        .ok(&format!(
            "--context={context} cp {} {pod}:/tmp/file",
            folder.write("file", &input).display()
        ))
        .await;
    assert!(
        copied
            .trim_end_matches(" bytes\n")
            .parse::<usize>()
            .unwrap()
            > input.len(),
        "{copied}"
    );

    let mut spdy =
        person
            .kubectl
            .command(&["--context", context, "exec", &pod, "--", "echo", "hello"]);
    let printed = spdy
        .env("KUBECTL_REMOTE_COMMAND_WEBSOCKETS", "false")
        .output()
        .await
        .unwrap();
    assert!(printed.stdout.ends_with(b" echo hello\n"), "{printed:?}");

    let mut forwarding = person.start(&format!(
        "--context={context} port-forward --address=127.0.0.1 deploy/web :80"
    ));
    let line = forwarding.line_with(&["Forwarding from"]).await;
    let mut socket = tokio::net::TcpStream::connect(line.split(' ').nth(2).unwrap())
        .await
        .unwrap();
    socket.write_all(b"ping").await.unwrap();
    assert_eq!(socket.read_u32().await.unwrap().to_be_bytes(), *b"ping");
}

#[tokio::test(flavor = "multi_thread")]
async fn kubectl_works_in_a_member_through_its_agent() {
    let fleet = Fleet::start(1).await;
    fleet.run_web("m1").await;
    let (admin, control_plane) = (fleet.person(""), &fleet.control_plane);
    wait_for_metric(control_plane, "evenkeel_proxy_tunnels", 0).await;
    admin
        .ok("--context=m1 create configmap a --from-literal=k=1")
        .await;
    let mut watching = admin.start("--context=m1 get configmap a --watch --output-watch-events");
    watching.line_with(&["ADDED"]).await;
    admin.ok("--context=m1 label configmap a edited=yes").await;
    watching.line_with(&["MODIFIED"]).await;
    admin.ok("--context=m1 delete configmap a").await;
    watching.line_with(&["DELETED"]).await;
    drop(watching);
    use_streams(&admin, "m1", &control_plane.folder).await;
    wait_for_metric(control_plane, "evenkeel_proxy_streams", 0).await;
    wait_for_metric(control_plane, "evenkeel_proxy_tunnels", 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn kubectl_works_in_a_push_mode_member() {
    let mut fleet = Fleet::start(1).await;
    fleet.hub.run("delete cluster m1").await;
    fleet.agents.clear();
    fleet.join_in_push_mode("pushed").await;
    fleet.run_web("pushed").await;
    let admin = Person::new(
        &fleet.control_plane,
        &format!(
            "--cluster=pushed --namespace={}",
            fleet.members[0].namespace
        ),
    );
    use_streams(&admin, "pushed", &fleet.control_plane.folder).await;
    assert_contains(&admin.ok("--context=fleet get pods").await, " pushed ");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stalled_upgrade_ends_with_its_permission() {
    let fleet = Fleet::start(1).await;
    fleet.run_web("m1").await;
    fleet.hub.grant("ann", "edit").await;
    let ann = fleet.person("--user=ann");
    ann.sees("--context=fleet get pods", "Running").await;
    let mut forwarding =
        ann.start("--context=fleet port-forward --address=127.0.0.1 deploy/web :80");
    let line = forwarding.line_with(&["Forwarding from"]).await;
    let mut socket = tokio::net::TcpStream::connect(line.split(' ').nth(2).unwrap())
        .await
        .unwrap();
    // The port sends everything back and nothing is read, so the buffers of both directions fill up.
    let bytes = vec![0; 1 << 16];
    while let Ok(written) = tokio::time::timeout(Duration::from_secs(2), socket.write(&bytes)).await
    {
        written.unwrap();
    }
    wait_for_metric(&fleet.control_plane, "evenkeel_proxy_streams", 1).await;
    fleet.hub.run("delete rolebindings --all").await;
    wait_for_metric(&fleet.control_plane, "evenkeel_proxy_streams", 0).await;
}
