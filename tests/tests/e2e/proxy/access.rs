//! Who is rejected where.

use evenkeel_tests::harness::{Folder, Target, eventually};
use serde_json::Value;

use super::{PROXY, Person};
use crate::e2e::{
    ARRIVES,
    delivery::fixture::Fleet,
    trust::{assert_contains, start_alone},
};

#[tokio::test(flavor = "multi_thread")]
async fn the_control_plane_admits_and_the_member_decides() {
    let folder = Folder::new();
    let audit = folder.path().join("audit.log");
    let members = vec![Target::real("m1", 0).await.with_own_account().await];
    let fleet = Fleet::with_members(members, &[&format!("--audit-log={}", audit.display())]).await;
    fleet.run_web("m1").await;
    let (hub, member, namespace) = (&fleet.hub, &fleet.m[0], &fleet.members[0].namespace);
    for (group, verbs) in [("readers", "get"), ("operators", "get, create")] {
        hub.apply(&format!("{{apiVersion: rbac.authorization.k8s.io/v1, kind: ClusterRole, metadata: {{name: {group}}},
            rules: [{{apiGroups: [cluster.karmada.io], resources: [clusters/proxy], resourceNames: [m1], verbs: [{verbs}]}}]}}")).await;
        hub.run(&format!(
            "create clusterrolebinding {group} --clusterrole={group} --group={group}"
        ))
        .await;
    }
    hub.run("create rolebinding owner --clusterrole=cluster-admin --user=owner")
        .await;
    member
        .run("create rolebinding shop --clusterrole=edit --group=shop")
        .await;
    let admin = fleet.person("");
    let pod = admin
        .ok("--context=m1 get pods -o jsonpath={.items[0].metadata.name}")
        .await;
    let (get, exec) = (
        format!("get --raw {PROXY}/api/v1/namespaces/{namespace}/pods"),
        format!("--context=m1 exec {pod} -- echo hello"),
    );
    let scoped =
        "get --raw /apis/cluster.karmada.io/v1alpha1/namespaces/$NS/clusters/m1/proxy/version"
            .replace("$NS", namespace);
    let tunnel = format!("get --raw {}", PROXY.replace("proxy", "tunnel"));
    let (other, whoami) = (get.replace("/m1/", "/m2/"), "--context=m1 auth whoami");
    for (who, command, expected) in [
        ("", &*exec, "echo hello"),
        ("", &other, "\"m2\" not found"),
        ("", &tunnel, "only the cluster's agent"),
        (
            "--user=ann --group=shop",
            &get,
            "cannot get resource \"clusters/proxy\"",
        ),
        (
            "--user=bob --group=readers",
            &get,
            "User \"bob\" cannot list resource \"pods\"",
        ),
        ("--user=cat --group=readers,shop", &get, &pod),
        (
            "--user=cat --group=readers,shop",
            &exec,
            "cannot create resource \"clusters/proxy\"",
        ),
        (
            "--user=cat --group=readers,shop",
            &other,
            "cannot get resource \"clusters/proxy\"",
        ),
        ("--user=dan --group=operators,shop", &exec, "echo hello"),
        (
            "--user=dan --group=operators,shop",
            &format!("{get} --as=admin"),
            "cannot impersonate",
        ),
        (
            "--user=dan --group=operators,shop",
            whoami,
            "[operators shop system:authenticated]",
        ),
        (
            "",
            &format!("{whoami} --as=eve --as-group=operators"),
            "[operators system:authenticated]",
        ),
        (
            "--user=owner",
            &scoped,
            "could not find the requested resource",
        ),
    ] {
        fleet.person(who).sees(command, expected).await;
    }
    eventually("the audit log has the inner request", ARRIVES, async || {
        let log = std::fs::read_to_string(&audit).unwrap();
        let mut events = log
            .lines()
            .filter_map(|line| serde_json::from_str::<Value>(line).ok());
        let is_exec = |event: Value| {
            let inner = |key: &str| &event["annotations"][format!("proxy.evenkeel.io/{key}")];
            event["user"]["username"] == "dan"
                && event["verb"] == "create"
                && event["stage"] == "ResponseComplete"
                && inner("resource") == "pods"
                && inner("subresource") == "exec"
                && inner("cluster") == "m1"
                && inner("verb").is_string()
        };
        events
            .any(is_exec)
            .then_some(())
            .ok_or_else(|| "it has not".to_owned())
    })
    .await;

    // A stream ends with the permission that opened it.
    let mut logs = fleet
        .person("--user=cat --group=readers,shop")
        .start(&format!("--context=m1 logs -f {pod}"));
    logs.line_with(&["tick"]).await;
    let mut watch = fleet
        .person("--user=cat --group=readers,shop")
        .start(&format!(
            "get --raw {PROXY}/api/v1/watch/namespaces/{namespace}/pods?resourceVersion=0"
        ));
    watch.line_with(&["ADDED"]).await;
    hub.run("delete clusterrolebinding readers").await;
    assert!(!watch.ends().await);
    assert!(!logs.ends().await);

    // The member limits whom the agent may impersonate.
    let account = agent_account(&fleet).await;
    let rules = serde_json::json!({"rules": [{"apiGroups": [""], "resources": ["users", "groups"], "verbs": ["impersonate"], "resourceNames": ["dan", "shop"]}]});
    member
        .patch(
            &format!("/rbac.authorization.k8s.io/v1/clusterroles/{account}-proxy"),
            rules,
        )
        .await;
    admin
        .sees(
            &get,
            "the proxy is not allowed to impersonate \"evenkeel-admin\" in cluster m1",
        )
        .await;
    fleet
        .person("--user=dan --group=operators,shop")
        .sees(whoami, "[shop system:authenticated]")
        .await;
}

/// Returns the name of the agent's service account.
async fn agent_account(fleet: &Fleet) -> String {
    let agent = fleet
        .control_plane
        .kubectl_with(&fleet.members[0].kubeconfig);
    let user = agent
        .ok(&[
            "auth",
            "whoami",
            "-o",
            "jsonpath={.status.userInfo.username}",
        ])
        .await;
    user.rsplit(':').next().unwrap().to_owned()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_commands_print_kubeconfigs_and_a_manifest_without_the_proxy() {
    let (control_plane, _hub) = start_alone(&[]).await;
    let person = Person::new(&control_plane, "--user=007 --group=a,b,c --ttl=1h");
    assert_contains(
        &person.ok("--context=fleet auth whoami").await,
        "[a b c system:authenticated]",
    );
    control_plane.command(&[
        "revoke",
        "--certificate",
        person.kubeconfig.to_str().unwrap(),
    ]);
    person.sees("get namespaces", "must be logged in").await;
    for (flags, expected) in [
        ("--user=system:karmada:agent:m1", "--user: "),
        ("--user=a --group=system:karmada:agents", "--group: "),
        ("--user=a --ttl=2y", "--ttl: "),
        ("--cluster=absent", "--cluster: "),
        (
            "--oidc-issuer=http://id.example --oidc-client-id=a",
            "https URL",
        ),
    ] {
        let arguments: Vec<_> = ["kubeconfig"].into_iter().chain(flags.split(' ')).collect();
        assert_contains(
            &control_plane.try_command(&arguments).unwrap_err(),
            expected,
        );
    }
    let login = control_plane.command(&[
        "kubeconfig",
        "--oidc-issuer=https://id.example",
        "--oidc-client-id=fleet",
    ]);
    assert!(
        login.contains("--oidc-client-id=fleet") && !login.contains("client-key"),
        "{login}"
    );

    let manifest = control_plane.command(&[
        "token",
        "create",
        "--cluster-name=m1",
        "--manifest",
        "--no-cluster-proxy",
    ]);
    assert!(
        manifest.contains("- --cluster-proxy=false")
            && !manifest.contains("impersonate")
            && manifest.contains("evenkeel-agent-deliver"),
        "{manifest}"
    );
}
