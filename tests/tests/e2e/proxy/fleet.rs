//! The pods of the `fleet` context.

use super::{streams::use_streams, wait_for_metric};
use crate::e2e::{
    delivery::fixture::{APP, Fleet, deployment, workload},
    trust::assert_contains,
};

#[tokio::test(flavor = "multi_thread")]
async fn a_team_reaches_the_pods_of_its_workloads_and_no_others() {
    let fleet = Fleet::start(2).await;
    fleet.hub.grant("ann", "edit").await;
    fleet.hub.grant("bob", "view").await;
    let (ann, bob) = (fleet.person("--user=ann"), fleet.person("--user=bob"));
    ann.sees("--context=fleet get pods", "No resources found")
        .await;
    let mut watching = ann.start("--context=fleet get pods --watch --output-watch-events");
    fleet.run_web("m1").await;
    watching.line_with(&["web-", " m1 ", "Running"]).await;

    // The member has pods of its own in the namespace, one of them with the workload's labels.
    fleet.m[0]
        .apply(&deployment("", APP).replace("web", "local"))
        .await;
    fleet.m[0]
        .run("run stray --image=app --labels=app=web,karmada.io/managed=true")
        .await;
    fleet
        .person("")
        .sees("--context=m1 get pods", "local-")
        .await;
    let listed = ann.ok("--context=fleet get pods").await;
    assert_eq!(
        listed.split_whitespace().take(2).collect::<Vec<_>>(),
        ["NAME", "CLUSTER"]
    );
    assert_eq!(listed.lines().count(), 2, "{listed}");
    use_streams(&ann, "fleet", &fleet.control_plane.folder).await;
    wait_for_metric(&fleet.control_plane, "evenkeel_proxy_tunnels", 1).await;
    let raw = format!(
        "get --raw /apis/search.karmada.io/v1alpha1/proxying/karmada/proxy/api/v1/namespaces/{}/pods/stray/log",
        fleet.members[0].namespace
    );
    for (person, command, expected) in [
        (&ann, "--context=fleet delete pod stray", "not found"),
        (&ann, &raw, "not found"),
        (
            &ann,
            "--context=fleet get pods -A",
            "cannot list resource \"pods\"",
        ),
        (&ann, "--context=fleet get pods -l a=b=c", "BadRequest"),
        (&ann, "--context=fleet get deployments", "web "),
        (
            &ann,
            "--context=fleet describe pods",
            "cached-from-cluster: m1",
        ),
        (&ann, "get pods", "No resources found"),
        (&ann, "logs deploy/web", "--context fleet"),
        (&bob, "--context=fleet logs deploy/web", "/web-"),
        (
            &bob,
            "--context=fleet exec deploy/web -- id",
            "cannot create resource \"pods/exec\"",
        ),
    ] {
        person.sees(command, expected).await;
    }

    // Without a resourceVersion, as stern does it, a watch begins with the existing pods.
    let pods = raw.replace("/stray/log", "?watch=true");
    ann.start(&pods).line_with(&["ADDED", "web-"]).await;
    let upgraded = http::Request::get(raw.trim_start_matches("get --raw ").replace("/log", ""))
        .header("upgrade", "x");
    let response = fleet
        .control_plane
        .client()
        .await
        .send(upgraded.body(Vec::new().into()).unwrap())
        .await
        .unwrap();
    assert_eq!(response.status(), 400);

    fleet.run_web("m1, m2").await;
    watching.line_with(&["ADDED", "web-", " m2 "]).await;
    let mut resumed = ann.start("--context=fleet get pods --watch --output-watch-events");
    resumed.line_with(&["web-", " m2 "]).await;
    fleet
        .hub
        .apply(&workload("StatefulSet", "db", "serviceName: db,", APP))
        .await;
    resumed.line_with(&["ADDED", "db-0"]).await;
    ann.sees("--context=fleet logs db-0", "name one as in db-0@m1")
        .await;
    ann.sees("--context=fleet logs db-0@m2", "/db-0").await;
    ann.ok("--context=fleet delete deployment web").await;
    resumed.line_with(&["DELETED", "web-", " m1 "]).await;
    drop((watching, resumed));
    wait_for_metric(&fleet.control_plane, "evenkeel_proxy_streams", 0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_that_does_not_answer_is_named_in_a_warning() {
    let mut fleet = Fleet::start(2).await;
    fleet.run_web("m1, m2").await;
    let admin = fleet.person("");
    fleet.agents[1].kill();
    let printed = admin
        .sees(
            "--context=fleet get pods -A",
            "Warning: cluster m2 did not answer: the agent of cluster m2 is unreachable",
        )
        .await;
    assert_contains(&printed, " m1 ");
    let pod = printed
        .split_whitespace()
        .find(|word| word.starts_with("web-"))
        .unwrap();
    admin
        .sees(
            &format!("--context=fleet delete pod {pod}"),
            &format!("name it as {pod}@m1"),
        )
        .await;
    fleet.agents[0].kill();
    admin
        .sees("--context=fleet get pods", "(ServiceUnavailable)")
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_resumed_watch_misses_no_deletion() {
    let fleet = Fleet::start(1).await;
    fleet.run_web("m1").await;
    // The StatefulSet keeps the cluster among those that are asked.
    fleet
        .hub
        .apply(&workload("StatefulSet", "db", "serviceName: db,", APP))
        .await;
    let admin = fleet.person("");
    admin.sees("--context=fleet get pod db-0", "Running").await;
    let pods = format!(
        "get --raw /apis/search.karmada.io/v1alpha1/proxying/karmada/proxy/api/v1/namespaces/{}/pods",
        fleet.members[0].namespace
    );
    for (deleted, expected) in [
        ("pod db-0", ["\"DELETED\"", "db-0"]),
        // Without its workload, nothing shows that the client knew a pod. The client must list again.
        ("deployment web", ["\"ERROR\"", "Expired"]),
    ] {
        let list: serde_json::Value = serde_json::from_str(&admin.ok(&pods).await).unwrap();
        let version = list["metadata"]["resourceVersion"].as_str().unwrap();
        admin
            .ok(&format!("--context=fleet delete {deleted} --wait=false"))
            .await;
        if deleted == "deployment web" {
            admin
                .sees("--context=m1 get pods -l app=web", "No resources found")
                .await;
        }
        admin
            .start(&format!("{pods}?watch=true&resourceVersion={version}"))
            .line_with(&expected)
            .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn everyday_commands_reach_jobs_events_metrics_and_pods_of_one_name() {
    let fleet = Fleet::start(2).await;
    fleet.hub.grant("ann", "edit").await;
    fleet
        .apply_policy("apps/v1/StatefulSet batch/v1/Job", "m1, m2", "", "")
        .await;
    fleet
        .hub
        .apply(&workload("StatefulSet", "db", "serviceName: db,", APP))
        .await;
    fleet.hub.run("create job task --image=app").await;
    fleet.wait_for_each("apps/v1/statefulsets/db", 1).await;
    let (ann, member) = (fleet.person("--user=ann"), &fleet.m[0]);
    member.run("run stray --image=app").await;
    member.wait_for_text("v1/events", "stray").await;
    // A CRD stands in for metrics-server.
    fleet.members[0].delete_on_drop(
        "/apis/apiextensions.k8s.io/v1/customresourcedefinitions/pods.metrics.k8s.io",
    );
    member.apply("{apiVersion: apiextensions.k8s.io/v1, kind: CustomResourceDefinition,
        metadata: {name: pods.metrics.k8s.io, annotations: {api-approved.kubernetes.io: unapproved}},
        spec: {group: metrics.k8s.io, scope: Namespaced, names: {kind: PodMetrics, plural: pods}, versions: [{name: v1beta1,
          served: true, storage: true, schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}}]}}").await;
    member
        .run("wait --for=condition=Established crd/pods.metrics.k8s.io")
        .await;
    for name in ["db-0", "stray"] {
        member.apply(&format!("{{apiVersion: metrics.k8s.io/v1beta1, kind: PodMetrics, metadata: {{name: {name}}},
            containers: [{{name: app, usage: {{cpu: 123m, memory: 1Mi}}}}]}}")).await;
    }
    for (command, expected) in [
        ("wait --for=condition=Ready pod/db-0@m1", "condition met"),
        (
            "wait --for=condition=Ready pods -l app=db",
            "db-0@m2 condition met",
        ),
        ("logs -l app=db", "/db-0"),
        ("describe pods -l app=db", "Successfully assigned"),
        ("events --for pod/db-0@m2", "Successfully assigned"),
        ("get events", "Successfully assigned"),
        ("get events", "ScheduleBindingSucceed"),
        ("logs job/task", "/task-"),
        ("top pods", "123m"),
        ("top pods", "install metrics-server"),
        ("top pod db-0@m1", "123m"),
    ] {
        let printed = ann
            .sees(&format!("--context=fleet {command}"), expected)
            .await;
        assert!(!printed.contains("stray"), "{printed}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_and_the_claims_and_jobs_of_workloads_are_listed_with_their_clusters() {
    let fleet = Fleet::start(2).await;
    fleet.hub.grant("ann", "edit").await;
    let (admin, ann) = (fleet.person(""), fleet.person("--user=ann"));
    let claims = "serviceName: db, volumeClaimTemplates: [{metadata: {name: data}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}]";
    fleet
        .hub
        .apply(&workload("StatefulSet", "db", claims, APP))
        .await;
    fleet
        .hub
        .run("create cronjob backup --image=app --schedule=@yearly")
        .await;
    fleet.hub.run("create job once --image=app").await;
    fleet
        .apply_policy(
            "apps/v1/StatefulSet batch/v1/CronJob batch/v1/Job",
            "m1, m2",
            "",
            "",
        )
        .await;
    let member = &fleet.m[0];
    member.wait_for_object("batch/v1/cronjobs/backup").await;
    member.wait_for_object("batch/v1/jobs/once").await;
    member
        .run("create job backup-1 --from=cronjob/backup")
        .await;
    // The member's own objects have the names that those of the workloads would have.
    member.run("create job backup-2 --image=app").await;
    member.apply("{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: data-db-7, labels: {app: db}},
        spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}").await;

    let jobs = ann
        .sees("--context=fleet get jobs -o name", "backup-1@m1")
        .await;
    assert_eq!(jobs, "job.batch/once\njob.batch/backup-1@m1\n");
    ann.sees("--context=fleet get pvc", "data-db-0@m1").await;
    let claims = ann.sees("--context=fleet get pvc", "data-db-0@m2").await;
    assert_eq!(claims.lines().count(), 3, "{claims}");
    let on_node =
        "--context=fleet get pods -l job-name=backup-1 -o jsonpath={.items[*].spec.nodeName}@m1";
    let job_node = admin.sees(on_node, "node").await;
    let nodes = admin.sees("--context=fleet get nodes", "@m2 ").await;
    let node = nodes
        .split_whitespace()
        .find(|word| word.ends_with("@m1"))
        .unwrap();
    for (person, command, expected) in [
        (&ann, "logs job/backup-1@m1", "/backup-1-"),
        (&ann, "get job backup-1@m1", "backup-1@m1 "),
        (&ann, "describe pvc data-db-0@m2", "cached-from-cluster: m2"),
        (&ann, "describe job backup-1@m1", "SuccessfulCreate"),
        (
            &admin,
            &format!(
                "get pods --field-selector=spec.nodeName={}",
                job_node.trim()
            ),
            "backup-1-",
        ),
        (&ann, "get job backup-2@m1", "not found"),
        (&ann, "get pvc data-db-7@m1", "not found"),
        (
            &ann,
            "delete pvc data-db-0@m1",
            "use the context of their cluster",
        ),
        (&ann, "get nodes", "cannot list resource \"nodes\""),
        (
            &admin,
            &format!("get node {node} -o yaml"),
            "kubeletVersion",
        ),
    ] {
        person
            .sees(&format!("--context=fleet {command}"), expected)
            .await;
    }
}
