//! Tests the reconcile of one Work against in-memory API servers.

use std::sync::Arc;

use evenkeel_shared::{condition, well_known::APPLIED, work::Work};
use serde_json::{Value, json};

use super::reconciler::{ReconcileOutcome, Reconciler};
use crate::{
    deliver::report::applied::AppliedObjects, fake::FakeApiServer, status::apis::DiscoveredApis,
};

const WORK: &str = "/apis/work.karmada.io/v1alpha1/namespaces/karmada-es-m1/works/w";
const CONFIG_MAP: &str = "/api/v1/namespaces/n/configmaps/a";
const OTHER: &str = "/api/v1/namespaces/n/configmaps/b";
const NAMESPACE: &str = "/api/v1/namespaces/n";

struct Fixture {
    control: FakeApiServer,
    member: FakeApiServer,
    cached: AppliedObjects,
    /// Whether the list of Works is complete.
    synced: bool,
    catalogue: Arc<DiscoveredApis>,
}

fn catalogue() -> Arc<DiscoveredApis> {
    Arc::new(DiscoveredApis::with(&[
        ("v1", "namespaces", "Namespace", false),
        ("v1", "configmaps", "ConfigMap", true),
        ("v1", "secrets", "Secret", true),
    ]))
}

fn config_map(name: &str, value: &str) -> Value {
    json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name, "namespace": "n"}, "data": {"k": value}})
}

fn work(manifests: &[Value]) -> Value {
    json!({
        "apiVersion": "work.karmada.io/v1alpha1", "kind": "Work",
        "metadata": {"name": "w", "namespace": "karmada-es-m1"},
        "spec": {"workload": {"manifests": manifests}},
    })
}

impl Fixture {
    fn new(manifests: &[Value]) -> Self {
        let control = FakeApiServer::default();
        control.put(WORK, work(manifests));
        let member = FakeApiServer::default();
        member.put(NAMESPACE, json!({"metadata": {"name": "n"}}));
        Self {
            control,
            member,
            cached: AppliedObjects::new(),
            synced: true,
            catalogue: catalogue(),
        }
    }

    fn work(&self) -> Work {
        serde_json::from_value(self.control.get(WORK).unwrap()).unwrap()
    }

    /// Changes the Work as the control plane would.
    fn edit(&self, change: impl FnOnce(&mut Value)) {
        let mut object = self.control.get(WORK).unwrap();
        change(&mut object);
        self.control.put(WORK, object);
    }

    async fn reconcile(&mut self) -> ReconcileOutcome {
        let reconciler = Reconciler {
            unreported: Vec::new(),
            is_paused: false,
            control: self.control.client(),
            member: self.member.client(),
            catalogue: Arc::clone(&self.catalogue),
            may_remove: self.synced,
            may_prune: self.synced,
            diagnose: false,
            cluster_uid: String::new(),
            namespace: None,
            fight: None,
            awaited_workload: None,
            data_owners: None,
        };
        let reconcile = reconciler
            .run(Arc::new(self.work()), self.cached.clone())
            .await;
        self.cached = reconcile.objects.clone();
        reconcile
    }

    fn applied(&self) -> (String, String) {
        let status = self.work().status.unwrap_or_default();
        let applied = condition::find(&status.conditions, APPLIED).unwrap();
        (applied.status.clone(), applied.message.clone())
    }
}

#[tokio::test]
async fn a_new_work_is_applied_and_reported() {
    let mut fixture = Fixture::new(&[config_map("a", "1")]);
    let reconcile = fixture.reconcile().await;
    assert_eq!(reconcile.error, None);
    let placed = fixture.member.get(CONFIG_MAP).unwrap();
    assert_eq!(placed["metadata"]["labels"]["karmada.io/managed"], "true");
    assert_eq!(placed["data"]["k"], "1");
    let work = fixture.work();
    let finalizers = work.metadata.finalizers.unwrap();
    assert_eq!(finalizers, ["karmada.io/execution-controller"]);
    assert_eq!(fixture.applied().0, "True");
    assert_eq!(work.status.unwrap().manifest_statuses.len(), 1);
}

#[tokio::test]
async fn a_second_reconcile_writes_nothing_and_a_restart_only_reapplies() {
    let mut fixture = Fixture::new(&[config_map("a", "1")]);
    fixture.reconcile().await;
    fixture.member.writes();
    fixture.control.writes();
    fixture.reconcile().await;
    assert_eq!(fixture.member.writes(), Vec::<String>::new());
    fixture.cached.clear();
    fixture.reconcile().await;
    assert_eq!(fixture.member.writes(), [format!("PATCH {CONFIG_MAP}")]);
    assert_eq!(fixture.control.writes(), Vec::<String>::new());
}

/// Karmada issue 4999: a policy with conflictResolution Overwrite must adopt an existing object.
#[tokio::test]
async fn an_unmanaged_object_is_adopted_only_with_overwrite() {
    let mut fixture = Fixture::new(&[config_map("a", "1")]);
    fixture.member.put(CONFIG_MAP, config_map("a", "theirs"));
    let reconcile = fixture.reconcile().await;
    assert!(reconcile.error.is_some());
    assert_eq!(
        fixture.member.get(CONFIG_MAP).unwrap()["data"]["k"],
        "theirs"
    );
    let (status, message) = fixture.applied();
    assert_eq!(status, "False");
    assert!(
        message.starts_with("Failed to apply all manifests (0/1): ConfigMap n/a: "),
        "{message}"
    );
    fixture.edit(|work| {
        work["metadata"]["annotations"] =
            json!({"work.karmada.io/conflict-resolution": "overwrite"});
    });
    fixture.reconcile().await;
    assert_eq!(fixture.member.get(CONFIG_MAP).unwrap()["data"]["k"], "1");
    assert_eq!(fixture.applied().0, "True");
}

#[tokio::test]
async fn apply_conflicts_are_reported_and_updates_are_reverted() {
    let mut fixture = Fixture::new(&[config_map("a", "1")]);
    fixture.reconcile().await;
    let change = |fixture: &Fixture, value: &str| {
        fixture
            .edit(|work| work["spec"]["workload"]["manifests"] = json!([config_map("a", value)]));
    };
    fixture.member.set_field_owner(
        CONFIG_MAP,
        ".data.k",
        "conflict with \"kubectl-edit\" using v1 at 2026-01-02T03:04:05Z",
    );
    change(&fixture, "2");
    assert_eq!(fixture.reconcile().await.error, None);
    assert_eq!(fixture.member.get(CONFIG_MAP).unwrap()["data"]["k"], "2");

    fixture
        .member
        .set_field_owner(CONFIG_MAP, ".data.k", "conflict with \"argocd\"");
    change(&fixture, "3");
    assert!(fixture.reconcile().await.error.is_some());
    assert_eq!(fixture.member.get(CONFIG_MAP).unwrap()["data"]["k"], "2");
    let (status, message) = fixture.applied();
    assert_eq!(status, "False");
    assert!(
        message.contains("another field manager owns .data.k (conflict with \"argocd\")"),
        "{message}"
    );
    fixture.edit(|work| {
        work["metadata"]["annotations"] =
            json!({"work.karmada.io/conflict-resolution": "overwrite"});
    });
    assert_eq!(fixture.reconcile().await.error, None);
    assert_eq!(fixture.member.get(CONFIG_MAP).unwrap()["data"]["k"], "3");
}

/// A control plane that lost its data or was restored from a backup must not empty the member.
#[tokio::test]
async fn an_empty_or_older_manifest_list_removes_nothing() {
    let mut fixture = Fixture::new(&[config_map("a", "1")]);
    fixture.reconcile().await;
    let before = fixture.control.get(WORK).unwrap();
    fixture.edit(|work| work["spec"]["workload"]["manifests"] = json!([]));
    fixture.reconcile().await;
    assert!(fixture.member.get(CONFIG_MAP).is_some());
    assert!(
        fixture.applied().1.contains("no manifests"),
        "{:?}",
        fixture.applied()
    );

    // The second manifest is added after the backup.
    fixture.edit(|work| {
        work["spec"]["workload"]["manifests"] = json!([config_map("a", "1"), config_map("b", "1")]);
    });
    fixture.reconcile().await;
    assert!(fixture.member.get(OTHER).is_some());
    fixture.control.restore(WORK, before);
    assert_eq!(fixture.reconcile().await.error, None);
    assert!(fixture.member.get(OTHER).is_some());
}

/// A deletion that a backup brings back must not remove an object that was applied after that deletion.
#[tokio::test]
async fn the_deletion_of_an_earlier_work_removes_nothing() {
    let mut fixture = Fixture::new(&[config_map("a", "1")]);
    fixture.edit(|work| work["metadata"]["uid"] = json!("first"));
    fixture.reconcile().await;
    let mut ended = fixture.control.get(WORK).unwrap();
    ended["metadata"]["deletionTimestamp"] = json!("2026-01-01T00:00:00Z");
    // The Work is deleted and recreated.
    fixture.edit(|work| work["metadata"]["uid"] = json!("second"));
    fixture.cached.clear();
    fixture.reconcile().await;
    fixture.control.restore(WORK, ended);
    fixture.cached.clear();
    assert!(fixture.reconcile().await.finalized);
    assert!(fixture.member.get(CONFIG_MAP).is_some());
}

/// Karmada issue 6433: a restart must not remove objects before the list of Works is complete.
#[tokio::test]
async fn nothing_is_removed_before_works_are_synced() {
    let mut fixture = Fixture::new(&[config_map("a", "1"), config_map("b", "1")]);
    fixture.reconcile().await;
    fixture.synced = false;
    fixture.edit(|work| work["spec"]["workload"]["manifests"] = json!([config_map("a", "2")]));
    let reconcile = fixture.reconcile().await;
    assert!(reconcile.removal_deferred && reconcile.error.is_none());
    assert_eq!(fixture.member.get(CONFIG_MAP).unwrap()["data"]["k"], "2");
    assert!(fixture.member.get(OTHER).is_some());
    fixture.edit(|work| work["metadata"]["deletionTimestamp"] = json!("2026-01-01T00:00:00Z"));
    let reconcile = fixture.reconcile().await;
    assert!(reconcile.removal_deferred && !reconcile.finalized);
    assert!(fixture.member.get(CONFIG_MAP).is_some());
    fixture.synced = true;
    assert!(fixture.reconcile().await.finalized);
    assert_eq!(
        (fixture.member.get(CONFIG_MAP), fixture.member.get(OTHER)),
        (None, None)
    );
}

/// Karmada issues 6362 and 6811: a pre-existing namespace must not block the objects in it.
#[tokio::test]
async fn an_existing_namespace_outlives_its_work() {
    let namespace = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "n", "labels": {"karmada.io/managed": "true"}}});
    let mut fixture = Fixture::new(&[config_map("a", "1"), namespace.clone()]);
    fixture
        .member
        .put(NAMESPACE, json!({"metadata": {"name": "n"}}));
    fixture.reconcile().await;
    // The namespace is applied before its contents.
    assert_eq!(
        fixture.member.writes(),
        [format!("PATCH {NAMESPACE}"), format!("PATCH {CONFIG_MAP}")]
    );
    fixture.edit(|work| work["metadata"]["deletionTimestamp"] = json!("2026-01-01T00:00:00Z"));
    let reconcile = fixture.reconcile().await;
    assert!(reconcile.finalized);
    assert!(fixture.member.get(NAMESPACE).is_some());
    assert_eq!(fixture.member.get(CONFIG_MAP), None);
}

#[tokio::test]
async fn dropped_manifests_are_pruned_after_a_restart() {
    let mut fixture = Fixture::new(&[config_map("a", "1"), config_map("b", "1")]);
    fixture.reconcile().await;
    assert!(fixture.member.get(OTHER).is_some());
    fixture.cached.clear();
    fixture.edit(|work| work["spec"]["workload"]["manifests"] = json!([config_map("a", "1")]));
    fixture.reconcile().await;
    assert_eq!(fixture.member.get(OTHER), None);
    assert!(fixture.member.get(CONFIG_MAP).is_some());
    assert_eq!(fixture.work().status.unwrap().manifest_statuses.len(), 1);
}

#[tokio::test]
async fn a_deleted_work_removes_only_its_own_objects() {
    let mut fixture = Fixture::new(&[config_map("a", "1"), config_map("b", "1")]);
    fixture.reconcile().await;
    let mut taken = fixture.member.get(OTHER).unwrap();
    taken["metadata"]["annotations"]["work.karmada.io/name"] = json!("another");
    fixture.member.put(OTHER, taken);
    fixture.edit(|work| work["metadata"]["deletionTimestamp"] = json!("2026-01-01T00:00:00Z"));
    fixture.member.fail_requests(Some(503));
    let reconcile = fixture.reconcile().await;
    assert!(!reconcile.finalized && reconcile.error.is_some());
    assert!(
        fixture
            .work()
            .metadata
            .finalizers
            .is_some_and(|names| !names.is_empty())
    );
    fixture.member.fail_requests(None);
    assert!(fixture.reconcile().await.finalized);
    assert_eq!(fixture.member.get(CONFIG_MAP), None);
    assert!(fixture.member.get(OTHER).is_some());
    assert_eq!(
        fixture.work().metadata.finalizers.unwrap_or_default(),
        Vec::<String>::new()
    );
}

#[tokio::test]
async fn preserved_objects_lose_their_tracking_metadata() {
    let mut fixture = Fixture::new(&[config_map("a", "1")]);
    fixture.edit(|work| work["spec"]["preserveResourcesOnDeletion"] = json!(true));
    fixture.reconcile().await;
    fixture.edit(|work| work["metadata"]["deletionTimestamp"] = json!("2026-01-01T00:00:00Z"));
    assert!(fixture.reconcile().await.finalized);
    let kept = fixture.member.get(CONFIG_MAP).unwrap();
    assert_eq!(kept["metadata"]["labels"], json!({}));
    assert_eq!(kept["data"]["k"], "1");
}

#[tokio::test]
async fn a_suspended_work_touches_nothing() {
    let mut fixture = Fixture::new(&[config_map("a", "1")]);
    fixture.edit(|work| work["spec"]["suspendDispatching"] = json!(true));
    assert_eq!(fixture.reconcile().await.error, None);
    assert_eq!(fixture.member.writes(), Vec::<String>::new());
    let conditions = fixture.work().status.unwrap().conditions;
    assert_eq!(conditions[0].reason, "SuspendDispatching");
}

#[tokio::test]
async fn an_unavailable_member_keeps_the_applied_condition() {
    let mut fixture = Fixture::new(&[config_map("a", "1")]);
    fixture.reconcile().await;
    fixture.member.fail_requests(Some(503));
    fixture.edit(|work| work["spec"]["workload"]["manifests"] = json!([config_map("a", "2")]));
    assert!(fixture.reconcile().await.error.is_some());
    assert_eq!(fixture.applied().0, "True");
    fixture.member.fail_requests(None);
    assert_eq!(fixture.reconcile().await.error, None);
    assert_eq!(fixture.member.get(CONFIG_MAP).unwrap()["data"]["k"], "2");
}

#[tokio::test]
async fn an_unserved_kind_triggers_discovery() {
    let mut fixture =
        Fixture::new(&[json!({"apiVersion": "x.io/v1", "kind": "Foo", "metadata": {"name": "f"}})]);
    let reconcile = fixture.reconcile().await;
    assert!(reconcile.needs_discovery);
    assert!(fixture.applied().1.contains("does not serve x.io/v1 Foo"));
}

const WIDGET: &str = "/apis/x.io/v1/namespaces/n/widgets/a";
const NEWER: &str = "/apis/x.io/v2/namespaces/n/widgets/a";

fn widget(version: &str) -> Value {
    json!({"apiVersion": format!("x.io/{version}"), "kind": "Widget", "metadata": {"name": "a", "namespace": "n"}})
}

/// Returns the discovery data of a member that serves widgets in these versions.
fn widgets(versions: &[&str]) -> DiscoveredApis {
    let served: Vec<_> = versions
        .iter()
        .map(|version| (*version, "widgets", "Widget", true))
        .collect();
    DiscoveredApis::with(&served)
}

/// While discovery fails for a group, as with an unavailable aggregated API, its kinds must not count as removed. Otherwise the
/// Work would be finalized and leave its object behind.
#[tokio::test]
async fn finalization_waits_for_discovery_of_the_group() {
    let mut fixture = Fixture::new(&[widget("v1")]);
    fixture.catalogue = Arc::new(widgets(&["x.io/v1"]));
    fixture.reconcile().await;
    assert!(fixture.member.get(WIDGET).is_some());
    fixture.edit(|work| work["metadata"]["deletionTimestamp"] = json!("2026-01-01T00:00:00Z"));
    fixture.cached.clear();
    fixture.catalogue = Arc::new(widgets(&["x.io/v1"]).without("x.io/v1"));
    let reconcile = fixture.reconcile().await;
    assert!(!reconcile.finalized && reconcile.error.is_some() && reconcile.needs_discovery);
    fixture.catalogue = Arc::new(widgets(&["x.io/v1"]));
    assert!(fixture.reconcile().await.finalized);
    assert_eq!(fixture.member.get(WIDGET), None);
}

/// An object must still be deleted after its CRD has dropped the version in which it was applied.
#[tokio::test]
async fn an_object_is_found_in_the_version_that_is_served_now() {
    let mut fixture = Fixture::new(&[widget("v1")]);
    fixture.catalogue = Arc::new(widgets(&["x.io/v1"]));
    fixture.reconcile().await;
    fixture.edit(|work| work["metadata"]["deletionTimestamp"] = json!("2026-01-01T00:00:00Z"));
    let placed = fixture.member.get(WIDGET).unwrap();
    fixture.member.put(NEWER, placed);
    fixture.member.stop_serving("/apis/x.io/v1/");
    // Discovery has not been refreshed yet.
    let reconcile = fixture.reconcile().await;
    assert!(!reconcile.finalized && reconcile.needs_discovery);
    fixture.catalogue = Arc::new(widgets(&["x.io/v2"]));
    assert!(fixture.reconcile().await.finalized);
    assert_eq!(fixture.member.get(NEWER), None);
}

/// A template that moves to a newer API version must not delete and recreate its object in the member.
#[tokio::test]
async fn another_version_of_a_manifest_is_the_same_object() {
    let mut fixture = Fixture::new(&[widget("v1")]);
    fixture.catalogue = Arc::new(widgets(&["x.io/v1", "x.io/v2"]));
    fixture.reconcile().await;
    fixture.edit(|work| work["spec"]["workload"]["manifests"] = json!([widget("v2")]));
    fixture.member.writes();
    assert_eq!(fixture.reconcile().await.error, None);
    assert_eq!(fixture.member.writes(), [format!("PATCH {NEWER}")]);
}

/// An object whose effective namespace differs from its manifest's must not be pruned when the manifest's version is not served.
#[tokio::test(start_paused = true)]
async fn a_version_that_is_not_served_does_not_delete_the_object() {
    for (namespaced, namespace, path) in [
        (true, "", "/apis/x.io/v1/namespaces/default/widgets/a"),
        (false, "n", "/apis/x.io/v1/widgets/a"),
    ] {
        let mut manifest = widget("v1");
        manifest["metadata"]["namespace"] = json!(namespace);
        let mut fixture = Fixture::new(&[manifest]);
        let served = [("x.io/v1", "widgets", "Widget", namespaced)];
        fixture.catalogue = Arc::new(DiscoveredApis::with(&served));
        assert_eq!(fixture.reconcile().await.error, None);
        fixture.edit(|work| {
            work["spec"]["workload"]["manifests"][0]["apiVersion"] = json!("x.io/v2");
        });
        assert!(fixture.reconcile().await.needs_discovery);
        assert!(fixture.member.get(path).is_some(), "{path}");
    }
}

#[tokio::test]
async fn a_missing_namespace_is_created_and_kept() {
    let mut elsewhere = config_map("a", "1");
    elsewhere["metadata"]["namespace"] = json!("new");
    let mut fixture = Fixture::new(&[elsewhere]);
    assert_eq!(fixture.reconcile().await.error, None);
    let namespace = fixture.member.get("/api/v1/namespaces/new").unwrap();
    assert_eq!(namespace["metadata"].get("labels"), None);
    fixture.edit(|work| work["metadata"]["deletionTimestamp"] = json!("2026-01-01T00:00:00Z"));
    assert!(fixture.reconcile().await.finalized);
    assert!(fixture.member.get("/api/v1/namespaces/new").is_some());
    assert_eq!(
        fixture.member.get("/api/v1/namespaces/new/configmaps/a"),
        None
    );
}

#[tokio::test]
async fn an_error_does_not_quote_a_secret() {
    for (kind, code) in [("Secret", 422), ("Secret", 500), ("ConfigMap", 422)] {
        let mut manifest = config_map("a", "aHVudGVyMg==");
        manifest["kind"] = json!(kind);
        let mut fixture = Fixture::new(&[manifest]);
        fixture.member.reject_applies(code);
        let logged = fixture.reconcile().await.error.unwrap();
        let status = fixture.control.get(WORK).unwrap()["status"].to_string();
        let quotes = [&logged, &status].map(|text| text.contains("aHVudGVyMg"));
        assert_eq!(quotes, [kind != "Secret"; 2], "{logged} {status}");
        assert!(kind != "Secret" || logged.contains("data[k]"), "{logged}");
    }
}
