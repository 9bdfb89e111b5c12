//! Argo CD itself syncs a Git repository to the control plane. Its controller and its repository server keep their objects in `m1`.

use std::process::Command;

use evenkeel_tests::harness::{Folder, free_port, process::Process, programs};
use serde_json::{Value, json};

use crate::e2e::{
    delivery::fixture::{ApiServer, Fleet, WEB, deployment, workload},
    rollouts::{IMAGE, ROLLOUT, strategy},
};

const APPLICATION: &str = "argoproj.io/v1alpha1/applications/shop";
const HOOK: &str = "batch/v1/jobs/migrate";

/// Argo CD's programs, and the repository that they sync.
struct ArgoCd {
    _processes: Vec<Process>,
    /// The namespace `argocd` of `m1`.
    home: ApiServer,
    repository: Folder,
    _files: Folder,
}

impl ArgoCd {
    async fn start(fleet: &Fleet) -> Self {
        let home = ApiServer::for_member(&fleet.members[0], "argocd");
        configure(&home, fleet).await;
        let (repository, files) = (Folder::new(), Folder::new());
        let [redis, repo_server, repo_metrics, metrics] = [(); 4].map(|()| free_port());
        let start = |name: &str, program: &str, flags: &str| {
            programs::require(program);
            let mut command = Command::new(program);
            let folders = [
                "TMPDIR",
                "ARGOCD_SSH_DATA_PATH",
                "ARGOCD_TLS_DATA_PATH",
                "ARGOCD_PLUGINSOCKFILEPATH",
            ];
            command
                .args(flags.split_whitespace())
                .current_dir(files.path())
                .envs(folders.map(|variable| (variable, files.path())))
                .envs([
                    ("ARGOCD_BINARY_NAME", name),
                    ("ARGOCD_GPG_ENABLED", "false"),
                ]);
            Process::start(
                name,
                &mut command,
                &files.path().join(format!("{name}.log")),
            )
            .unwrap()
        };
        let processes = vec![
            start("redis", "redis-server", &format!("--bind 127.0.0.1 --port {redis}")),
            start("argocd-repo-server", "argocd", &format!(
                "--address=127.0.0.1 --port={repo_server} --metrics-address=127.0.0.1 --metrics-port={repo_metrics}
                 --redis=127.0.0.1:{redis} --disable-tls"
            )),
            start("argocd-application-controller", "argocd", &format!(
                "--kubeconfig={} --namespace=argocd --redis=127.0.0.1:{redis} --repo-server=127.0.0.1:{repo_server}
                 --repo-server-plaintext --metrics-port={metrics}",
                fleet.members[0].admin_kubeconfig.display()
            )),
        ];
        let argo = Self {
            _processes: processes,
            home,
            repository,
            _files: files,
        };
        argo.git("init --initial-branch=main");
        argo.git("commit --allow-empty --message=start");
        argo.home.apply(&format!(
            "{{apiVersion: argoproj.io/v1alpha1, kind: Application,
              metadata: {{name: shop, finalizers: [resources-finalizer.argocd.argoproj.io]}},
              spec: {{project: default, source: {{repoURL: 'file://{}', path: ., targetRevision: main}},
                destination: {{name: fleet, namespace: {}}}, syncPolicy: {{automated: {{prune: true, selfHeal: true}}}}}}}}",
            argo.repository.path().display(),
            fleet.members[0].namespace
        )).await;
        argo
    }

    fn git(&self, arguments: &str) -> String {
        let output = Command::new("git")
            .args(["-c", "user.name=test", "-c", "user.email=test@example.com"])
            .args(arguments.split(' '))
            .current_dir(self.repository.path())
            .output()
            .unwrap();
        assert!(output.status.success(), "git {arguments}: {output:?}");
        String::from_utf8(output.stdout).unwrap().trim().to_owned()
    }

    /// Commits files by their names. An empty file removes its objects.
    async fn commit(&self, files: &[(&str, &str)]) {
        for (name, manifests) in files {
            self.repository
                .write(&format!("{name}.yaml"), &format!("---\n{manifests}"));
        }
        self.git("add --all");
        self.git("commit --message=change");
        let refresh =
            json!({"metadata": {"annotations": {"argocd.argoproj.io/refresh": "normal"}}});
        self.home.patch(APPLICATION, refresh).await;
    }

    /// Waits until the last commit is synced, and the Application has this health.
    async fn wait_for(&self, health: &str) {
        let revision = self.git("rev-parse HEAD");
        let has_health = |application: &Value| {
            let status = &application["status"];
            status["sync"]["revision"] == revision
                && status["sync"]["status"] == "Synced"
                && status["health"]["status"] == health
        };
        self.home.wait_until(APPLICATION, health, has_health).await;
    }
}

/// Gives Argo CD its kinds and settings, and the control plane as the cluster `fleet`.
async fn configure(home: &ApiServer, fleet: &Fleet) {
    for kind in ["Application", "ApplicationSet", "AppProject"] {
        let plural = format!("{}s", kind.to_lowercase());
        home.apply(&format!(
            "{{apiVersion: apiextensions.k8s.io/v1, kind: CustomResourceDefinition, metadata: {{name: {plural}.argoproj.io}},
              spec: {{group: argoproj.io, scope: Namespaced, names: {{kind: {kind}, plural: {plural}}}, versions: [{{name: v1alpha1,
                served: true, storage: true, schema: {{openAPIV3Schema: {{type: object, x-kubernetes-preserve-unknown-fields: true}}}}}}]}}}}"
        )).await;
    }
    home.run("wait crd --all --for=condition=Established").await;
    home.run("create namespace $NS").await;
    let hub = &fleet.hub;
    hub.run("create serviceaccount argocd").await;
    hub.run(
        "create clusterrolebinding argocd --clusterrole=cluster-admin --serviceaccount=$NS:argocd",
    )
    .await;
    let token = hub.try_with("create token argocd", "").await.stdout;
    let ca = hub
        .try_with(
            "config view --minify --raw -o jsonpath={..certificate-authority-data}",
            "",
        )
        .await
        .stdout;
    let config = json!({"bearerToken": token.trim(), "tlsClientConfig": {"caData": ca}});
    let part = "labels: {app.kubernetes.io/part-of: argocd}";
    home.apply(&format!(
        "{{apiVersion: v1, kind: ConfigMap, metadata: {{name: argocd-cm, {part}}}, data: {{cluster.inClusterEnabled: 'false'}}}}\n---
        {{apiVersion: v1, kind: Secret, metadata: {{name: argocd-secret, {part}}}, stringData: {{server.secretkey: test}}}}\n---
        {{apiVersion: v1, kind: Secret, metadata: {{name: fleet, labels: {{argocd.argoproj.io/secret-type: cluster}}}},
          stringData: {{name: fleet, server: 'https://{}', config: '{config}'}}}}\n---
        {{apiVersion: argoproj.io/v1alpha1, kind: AppProject, metadata: {{name: default}}, spec: {{sourceRepos: ['*'],
          destinations: [{{name: '*', namespace: '*'}}], clusterResourceWhitelist: [{{group: '*', kind: '*'}}]}}}}",
        fleet.control_plane.address
    )).await;
}

/// Returns the policy of docs/guides/gitops.md, with further fields of its spec.
fn policy(spec: &str) -> String {
    format!(
        "{{apiVersion: policy.karmada.io/v1alpha1, kind: PropagationPolicy,
          metadata: {{name: everything, annotations: {{argocd.argoproj.io/sync-wave: '-1'}}}},
          spec: {{resourceSelectors: [{{apiVersion: '*', kind: '*'}}], statusAggregation: WorstReady, placement: {{}}, {spec}}}}}"
    )
}

fn web(image: &str) -> String {
    deployment(
        "replicas: 2, progressDeadlineSeconds: 20",
        &format!("containers: [{{name: app, image: {image}}}]"),
    )
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Argo CD: ./tests/run.sh argo-cd"]
async fn argo_cd_shows_the_sync_state_and_the_health_that_a_single_cluster_would() {
    const SETTINGS: &str = "v1/configmaps/settings";
    const DB: &str = "apps/v1/statefulsets/db";
    let fleet = Fleet::start(2).await;
    let (argo, hub, member) = (ArgoCd::start(&fleet).await, &fleet.hub, &fleet.m[1]);
    argo.commit(&[
        ("policy", &policy("")),
        ("web", &web("first")),
        ("db", &workload("StatefulSet", "db", "", "containers: [{name: db, image: db}]")),
        ("service", "{apiVersion: v1, kind: Service, metadata: {name: web}, spec: {selector: {app: web}, ports: [{port: 80}]}}"),
        ("settings", "{apiVersion: v1, kind: ConfigMap, metadata: {name: settings}}"),
    ]).await;
    argo.wait_for("Healthy").await;
    assert_eq!(member.field(WEB, "/status/readyReplicas").await, 2);
    member.wait_for_object(SETTINGS).await;

    // A hook runs in the members before each sync.
    let hook = "{apiVersion: batch/v1, kind: Job, metadata: {name: migrate, annotations: {argocd.argoproj.io/hook: PreSync}},
        spec: {template: {spec: {restartPolicy: Never, containers: [{name: migrate, image: migrate}]}}}}";
    let mut last_run = Value::Null;
    for image in ["second", "third"] {
        argo.commit(&[("hook", hook), ("web", &web(image))]).await;
        argo.wait_for("Healthy").await;
        assert_eq!(member.field(WEB, IMAGE).await, image);
        let job = member.get(HOOK).await;
        assert_eq!(job["status"]["succeeded"], 1);
        assert_ne!(job["metadata"]["uid"], last_run);
        last_run = job["metadata"]["uid"].clone();
    }

    argo.commit(&[("hook", ""), ("web", &web("crash"))]).await;
    argo.wait_for("Degraded").await;
    argo.commit(&[("settings", ""), ("web", &web("third"))])
        .await;
    argo.wait_for("Healthy").await;
    member.wait_for_deletion(SETTINGS).await;

    hub.run("set image deployment/web app=by-hand").await;
    hub.wait_for_value(WEB, IMAGE, "third").await;
    member.wait_for_value(WEB, IMAGE, "third").await;

    let server_side = json!({
        "metadata": {"annotations": {"argocd.argoproj.io/compare-options": "ServerSideDiff=true"}},
        "spec": {"syncPolicy": {"syncOptions": ["ServerSideApply=true"]}},
    });
    argo.home.patch(APPLICATION, server_side).await;
    argo.commit(&[("web", &web("fourth"))]).await;
    argo.wait_for("Healthy").await;
    assert_eq!(member.field(WEB, IMAGE).await, "fourth");

    // A rollout that waits for an approval is not Healthy.
    hub.run("label cluster m1 ring=canary").await;
    hub.apply(&strategy("", "requireApproval: true", "")).await;
    argo.commit(&[("policy", &policy("rolloutStrategyName: staged"))])
        .await;
    hub.wait_for_value(ROLLOUT, "/status/phase", "Succeeded")
        .await;
    argo.wait_for("Healthy").await;
    argo.commit(&[("web", &web("fifth"))]).await;
    hub.wait_for_text(ROLLOUT, "Waiting for the approval").await;
    argo.wait_for("Progressing").await;
    argo.home
        .assert_stays(APPLICATION, "/status/health/status", "Progressing")
        .await;
    assert_eq!(member.field(WEB, IMAGE).await, "fourth");

    argo.home.run("delete application shop --wait=false").await;
    argo.home.wait_for_deletion(APPLICATION).await;
    for address in [WEB, DB, "v1/services/web"] {
        member.wait_for_deletion(address).await;
    }
}
