//! Tests the reconcile of one Work against in-memory API servers.

use std::sync::Arc;

use evenkeel_shared::{condition, well_known::APPLIED, work::Work};
use serde_json::{Value, json};

use super::reconcile::{Objects, Pass, Reconciler};
use crate::{fake::Fake, status::apis::Catalogue};

const WORK: &str = "/apis/work.karmada.io/v1alpha1/namespaces/karmada-es-m1/works/w";
const MAP: &str = "/api/v1/namespaces/n/configmaps/a";
const OTHER: &str = "/api/v1/namespaces/n/configmaps/b";
const NAMESPACE: &str = "/api/v1/namespaces/n";

struct Fleet {
    control: Fake,
    member: Fake,
    known: Objects,
    /// Whether the list of Works is complete.
    synced: bool,
    catalogue: Arc<Catalogue>,
}

fn catalogue() -> Arc<Catalogue> {
    Arc::new(Catalogue::with(&[
        ("v1", "namespaces", "Namespace", false),
        ("v1", "configmaps", "ConfigMap", true),
        ("v1", "secrets", "Secret", true),
    ]))
}

fn map(name: &str, value: &str) -> Value {
    json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name, "namespace": "n"}, "data": {"k": value}})
}

fn work(manifests: &[Value]) -> Value {
    json!({
        "apiVersion": "work.karmada.io/v1alpha1", "kind": "Work",
        "metadata": {"name": "w", "namespace": "karmada-es-m1"},
        "spec": {"workload": {"manifests": manifests}},
    })
}

impl Fleet {
    fn new(manifests: &[Value]) -> Self {
        let control = Fake::default();
        control.put(WORK, work(manifests));
        let member = Fake::default();
        member.put(NAMESPACE, json!({"metadata": {"name": "n"}}));
        Self {
            control,
            member,
            known: Objects::new(),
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

    async fn pass(&mut self) -> Pass {
        let reconciler = Reconciler {
            control: self.control.caller(),
            member: self.member.caller(),
            catalogue: Arc::clone(&self.catalogue),
            may_remove: self.synced,
            diagnose: false,
        };
        let pass = reconciler
            .run(Arc::new(self.work()), self.known.clone())
            .await;
        self.known = pass.objects.clone();
        pass
    }

    fn applied(&self) -> (String, String) {
        let status = self.work().status.unwrap_or_default();
        let applied = condition::find(&status.conditions, APPLIED).unwrap();
        (applied.status.clone(), applied.message.clone())
    }
}

#[tokio::test]
async fn a_new_work_is_marked_applied_and_reported() {
    let mut fleet = Fleet::new(&[map("a", "1")]);
    let pass = fleet.pass().await;
    assert_eq!(pass.unfinished, None);
    let placed = fleet.member.get(MAP).unwrap();
    assert_eq!(placed["metadata"]["labels"]["karmada.io/managed"], "true");
    assert_eq!(placed["data"]["k"], "1");
    let work = fleet.work();
    let finalizers = work.metadata.finalizers.unwrap();
    assert_eq!(finalizers, ["karmada.io/execution-controller"]);
    assert_eq!(fleet.applied().0, "True");
    assert_eq!(work.status.unwrap().manifest_statuses.len(), 1);
}

#[tokio::test]
async fn a_second_pass_writes_nothing_and_a_restart_writes_nothing_new() {
    let mut fleet = Fleet::new(&[map("a", "1")]);
    fleet.pass().await;
    fleet.member.writes();
    fleet.control.writes();
    fleet.pass().await;
    assert_eq!(fleet.member.writes(), Vec::<String>::new());
    fleet.known.clear();
    fleet.pass().await;
    assert_eq!(fleet.member.writes(), [format!("PATCH {MAP}")]);
    assert_eq!(fleet.control.writes(), Vec::<String>::new());
}

/// Karmada issue 4999: a policy with conflictResolution Overwrite must adopt an existing object.
#[tokio::test]
async fn what_somebody_else_made_is_left_alone_unless_told_otherwise() {
    let mut fleet = Fleet::new(&[map("a", "1")]);
    fleet.member.put(MAP, map("a", "theirs"));
    let pass = fleet.pass().await;
    assert!(pass.unfinished.is_some());
    assert_eq!(fleet.member.get(MAP).unwrap()["data"]["k"], "theirs");
    let (status, message) = fleet.applied();
    assert_eq!(status, "False");
    assert!(
        message.starts_with("Failed to apply all manifests (0/1): ConfigMap n/a: "),
        "{message}"
    );
    fleet.edit(|work| {
        work["metadata"]["annotations"] =
            json!({"work.karmada.io/conflict-resolution": "overwrite"});
    });
    fleet.pass().await;
    assert_eq!(fleet.member.get(MAP).unwrap()["data"]["k"], "1");
    assert_eq!(fleet.applied().0, "True");
}

#[tokio::test]
async fn a_field_that_others_apply_is_named_and_one_that_they_changed_is_set_right() {
    let mut fleet = Fleet::new(&[map("a", "1")]);
    fleet.pass().await;
    let change = |fleet: &Fleet, value: &str| {
        fleet.edit(|work| work["spec"]["workload"]["manifests"] = json!([map("a", value)]));
    };
    fleet.member.hold(
        MAP,
        ".data.k",
        "conflict with \"kubectl-edit\" using v1 at 2026-01-02T03:04:05Z",
    );
    change(&fleet, "2");
    assert_eq!(fleet.pass().await.unfinished, None);
    assert_eq!(fleet.member.get(MAP).unwrap()["data"]["k"], "2");

    fleet
        .member
        .hold(MAP, ".data.k", "conflict with \"argocd\"");
    change(&fleet, "3");
    assert!(fleet.pass().await.unfinished.is_some());
    assert_eq!(fleet.member.get(MAP).unwrap()["data"]["k"], "2");
    let (status, message) = fleet.applied();
    assert_eq!(status, "False");
    assert!(
        message.contains("another field manager owns .data.k (conflict with \"argocd\")"),
        "{message}"
    );
    fleet.edit(|work| {
        work["metadata"]["annotations"] =
            json!({"work.karmada.io/conflict-resolution": "overwrite"});
    });
    assert_eq!(fleet.pass().await.unfinished, None);
    assert_eq!(fleet.member.get(MAP).unwrap()["data"]["k"], "3");
}

/// A control plane that lost its data or was restored from a backup must not empty the member.
#[tokio::test]
async fn an_empty_or_an_older_list_takes_nothing_away() {
    let mut fleet = Fleet::new(&[map("a", "1")]);
    fleet.pass().await;
    let before = fleet.control.get(WORK).unwrap();
    fleet.edit(|work| work["spec"]["workload"]["manifests"] = json!([]));
    fleet.pass().await;
    assert!(fleet.member.get(MAP).is_some());
    assert!(
        fleet.applied().1.contains("no manifests"),
        "{:?}",
        fleet.applied()
    );

    // The second manifest is added after the backup.
    fleet
        .edit(|work| work["spec"]["workload"]["manifests"] = json!([map("a", "1"), map("b", "1")]));
    fleet.pass().await;
    assert!(fleet.member.get(OTHER).is_some());
    fleet.control.restore(WORK, before);
    assert_eq!(fleet.pass().await.unfinished, None);
    assert!(fleet.member.get(OTHER).is_some());
}

/// A deletion that a backup brings back must not remove an object that was applied after that deletion.
#[tokio::test]
async fn the_end_of_a_work_before_it_takes_nothing_away() {
    let mut fleet = Fleet::new(&[map("a", "1")]);
    fleet.edit(|work| work["metadata"]["uid"] = json!("first"));
    fleet.pass().await;
    let mut ended = fleet.control.get(WORK).unwrap();
    ended["metadata"]["deletionTimestamp"] = json!("2026-01-01T00:00:00Z");
    // The Work is deleted and recreated.
    fleet.edit(|work| work["metadata"]["uid"] = json!("second"));
    fleet.known.clear();
    fleet.pass().await;
    fleet.control.restore(WORK, ended);
    fleet.known.clear();
    assert!(fleet.pass().await.retired);
    assert!(fleet.member.get(MAP).is_some());
}

/// Karmada issue 6433: a restart must not remove objects before the list of Works is complete.
#[tokio::test]
async fn nothing_is_taken_away_before_all_works_are_known() {
    let mut fleet = Fleet::new(&[map("a", "1"), map("b", "1")]);
    fleet.pass().await;
    fleet.synced = false;
    fleet.edit(|work| work["spec"]["workload"]["manifests"] = json!([map("a", "2")]));
    let pass = fleet.pass().await;
    assert!(pass.held && pass.unfinished.is_none());
    assert_eq!(fleet.member.get(MAP).unwrap()["data"]["k"], "2");
    assert!(fleet.member.get(OTHER).is_some());
    fleet.edit(|work| work["metadata"]["deletionTimestamp"] = json!("2026-01-01T00:00:00Z"));
    let pass = fleet.pass().await;
    assert!(pass.held && !pass.retired);
    assert!(fleet.member.get(MAP).is_some());
    fleet.synced = true;
    assert!(fleet.pass().await.retired);
    assert_eq!(
        (fleet.member.get(MAP), fleet.member.get(OTHER)),
        (None, None)
    );
}

/// Karmada issues 6362 and 6811: a pre-existing namespace must not block the objects in it.
#[tokio::test]
async fn a_namespace_that_was_there_outlives_its_work() {
    let namespace = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "n", "labels": {"karmada.io/managed": "true"}}});
    let mut fleet = Fleet::new(&[map("a", "1"), namespace.clone()]);
    fleet
        .member
        .put(NAMESPACE, json!({"metadata": {"name": "n"}}));
    fleet.pass().await;
    // The namespace is applied before its contents.
    assert_eq!(
        fleet.member.writes(),
        [format!("PATCH {NAMESPACE}"), format!("PATCH {MAP}")]
    );
    fleet.edit(|work| work["metadata"]["deletionTimestamp"] = json!("2026-01-01T00:00:00Z"));
    let pass = fleet.pass().await;
    assert!(pass.retired);
    assert!(fleet.member.get(NAMESPACE).is_some());
    assert_eq!(fleet.member.get(MAP), None);
}

#[tokio::test]
async fn what_left_the_work_goes_after_a_restart_too() {
    let mut fleet = Fleet::new(&[map("a", "1"), map("b", "1")]);
    fleet.pass().await;
    assert!(fleet.member.get(OTHER).is_some());
    fleet.known.clear();
    fleet.edit(|work| work["spec"]["workload"]["manifests"] = json!([map("a", "1")]));
    fleet.pass().await;
    assert_eq!(fleet.member.get(OTHER), None);
    assert!(fleet.member.get(MAP).is_some());
    assert_eq!(fleet.work().status.unwrap().manifest_statuses.len(), 1);
}

#[tokio::test]
async fn a_deleted_work_takes_only_its_own_with_it() {
    let mut fleet = Fleet::new(&[map("a", "1"), map("b", "1")]);
    fleet.pass().await;
    let mut taken = fleet.member.get(OTHER).unwrap();
    taken["metadata"]["annotations"]["work.karmada.io/name"] = json!("another");
    fleet.member.put(OTHER, taken);
    fleet.edit(|work| work["metadata"]["deletionTimestamp"] = json!("2026-01-01T00:00:00Z"));
    fleet.member.break_down(Some(503));
    let pass = fleet.pass().await;
    assert!(!pass.retired && pass.unfinished.is_some());
    assert!(
        fleet
            .work()
            .metadata
            .finalizers
            .is_some_and(|names| !names.is_empty())
    );
    fleet.member.break_down(None);
    assert!(fleet.pass().await.retired);
    assert_eq!(fleet.member.get(MAP), None);
    assert!(fleet.member.get(OTHER).is_some());
    assert_eq!(
        fleet.work().metadata.finalizers.unwrap_or_default(),
        Vec::<String>::new()
    );
}

#[tokio::test]
async fn preserved_objects_stay_without_marks() {
    let mut fleet = Fleet::new(&[map("a", "1")]);
    fleet.edit(|work| work["spec"]["preserveResourcesOnDeletion"] = json!(true));
    fleet.pass().await;
    fleet.edit(|work| work["metadata"]["deletionTimestamp"] = json!("2026-01-01T00:00:00Z"));
    assert!(fleet.pass().await.retired);
    let kept = fleet.member.get(MAP).unwrap();
    assert_eq!(kept["metadata"]["labels"], json!({}));
    assert_eq!(kept["data"]["k"], "1");
}

#[tokio::test]
async fn a_suspended_work_touches_nothing() {
    let mut fleet = Fleet::new(&[map("a", "1")]);
    fleet.edit(|work| work["spec"]["suspendDispatching"] = json!(true));
    assert_eq!(fleet.pass().await.unfinished, None);
    assert_eq!(fleet.member.writes(), Vec::<String>::new());
    let conditions = fleet.work().status.unwrap().conditions;
    assert_eq!(conditions[0].reason, "SuspendDispatching");
}

#[tokio::test]
async fn a_member_that_is_away_does_not_unsay_what_was_applied() {
    let mut fleet = Fleet::new(&[map("a", "1")]);
    fleet.pass().await;
    fleet.member.break_down(Some(503));
    fleet.edit(|work| work["spec"]["workload"]["manifests"] = json!([map("a", "2")]));
    assert!(fleet.pass().await.unfinished.is_some());
    assert_eq!(fleet.applied().0, "True");
    fleet.member.break_down(None);
    assert_eq!(fleet.pass().await.unfinished, None);
    assert_eq!(fleet.member.get(MAP).unwrap()["data"]["k"], "2");
}

#[tokio::test]
async fn a_kind_that_is_not_served_asks_for_discovery() {
    let mut fleet =
        Fleet::new(&[json!({"apiVersion": "x.io/v1", "kind": "Foo", "metadata": {"name": "f"}})]);
    let pass = fleet.pass().await;
    assert!(pass.catalogue_missed);
    assert!(fleet.applied().1.contains("does not serve x.io/v1 Foo"));
}

const WIDGET: &str = "/apis/x.io/v1/namespaces/n/widgets/a";
const NEWER: &str = "/apis/x.io/v2/namespaces/n/widgets/a";

fn widget(version: &str) -> Value {
    json!({"apiVersion": format!("x.io/{version}"), "kind": "Widget", "metadata": {"name": "a", "namespace": "n"}})
}

/// Returns the discovery data of a member that serves widgets in these versions.
fn widgets(versions: &[&str]) -> Catalogue {
    let served: Vec<_> = versions
        .iter()
        .map(|version| (*version, "widgets", "Widget", true))
        .collect();
    Catalogue::with(&served)
}

/// While discovery fails for a group, as with an unavailable aggregated API, its kinds must not count as removed. Otherwise the
/// Work would be finalized and leave its object behind.
#[tokio::test]
async fn an_object_of_a_group_that_is_not_read_is_waited_for() {
    let mut fleet = Fleet::new(&[widget("v1")]);
    fleet.catalogue = Arc::new(widgets(&["x.io/v1"]));
    fleet.pass().await;
    assert!(fleet.member.get(WIDGET).is_some());
    fleet.edit(|work| work["metadata"]["deletionTimestamp"] = json!("2026-01-01T00:00:00Z"));
    fleet.known.clear();
    fleet.catalogue = Arc::new(widgets(&["x.io/v1"]).without("x.io/v1"));
    let pass = fleet.pass().await;
    assert!(!pass.retired && pass.unfinished.is_some() && pass.catalogue_missed);
    fleet.catalogue = Arc::new(widgets(&["x.io/v1"]));
    assert!(fleet.pass().await.retired);
    assert_eq!(fleet.member.get(WIDGET), None);
}

/// An object must still be deleted after its CRD has dropped the version in which it was applied.
#[tokio::test]
async fn an_object_is_found_in_the_version_that_is_served_now() {
    let mut fleet = Fleet::new(&[widget("v1")]);
    fleet.catalogue = Arc::new(widgets(&["x.io/v1"]));
    fleet.pass().await;
    fleet.edit(|work| work["metadata"]["deletionTimestamp"] = json!("2026-01-01T00:00:00Z"));
    let placed = fleet.member.get(WIDGET).unwrap();
    fleet.member.put(NEWER, placed);
    fleet.member.withdraw("/apis/x.io/v1/");
    // Discovery has not been refreshed yet.
    let pass = fleet.pass().await;
    assert!(!pass.retired && pass.catalogue_missed);
    fleet.catalogue = Arc::new(widgets(&["x.io/v2"]));
    assert!(fleet.pass().await.retired);
    assert_eq!(fleet.member.get(NEWER), None);
}

/// A template that moves to a newer API version must not delete and recreate its object in the member.
#[tokio::test]
async fn another_version_of_a_manifest_is_the_same_object() {
    let mut fleet = Fleet::new(&[widget("v1")]);
    fleet.catalogue = Arc::new(widgets(&["x.io/v1", "x.io/v2"]));
    fleet.pass().await;
    fleet.edit(|work| work["spec"]["workload"]["manifests"] = json!([widget("v2")]));
    fleet.member.writes();
    assert_eq!(fleet.pass().await.unfinished, None);
    assert_eq!(fleet.member.writes(), [format!("PATCH {NEWER}")]);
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
        let mut fleet = Fleet::new(&[manifest]);
        let served = [("x.io/v1", "widgets", "Widget", namespaced)];
        fleet.catalogue = Arc::new(Catalogue::with(&served));
        assert_eq!(fleet.pass().await.unfinished, None);
        fleet.edit(|work| {
            work["spec"]["workload"]["manifests"][0]["apiVersion"] = json!("x.io/v2");
        });
        assert!(fleet.pass().await.catalogue_missed);
        assert!(fleet.member.get(path).is_some(), "{path}");
    }
}

#[tokio::test]
async fn a_namespace_that_is_missing_is_made_and_stays() {
    let mut elsewhere = map("a", "1");
    elsewhere["metadata"]["namespace"] = json!("new");
    let mut fleet = Fleet::new(&[elsewhere]);
    assert_eq!(fleet.pass().await.unfinished, None);
    let namespace = fleet.member.get("/api/v1/namespaces/new").unwrap();
    assert_eq!(namespace["metadata"].get("labels"), None);
    fleet.edit(|work| work["metadata"]["deletionTimestamp"] = json!("2026-01-01T00:00:00Z"));
    assert!(fleet.pass().await.retired);
    assert!(fleet.member.get("/api/v1/namespaces/new").is_some());
    assert_eq!(
        fleet.member.get("/api/v1/namespaces/new/configmaps/a"),
        None
    );
}

#[tokio::test]
async fn a_refusal_does_not_quote_a_secret() {
    for (kind, code) in [("Secret", 422), ("Secret", 500), ("ConfigMap", 422)] {
        let mut manifest = map("a", "aHVudGVyMg==");
        manifest["kind"] = json!(kind);
        let mut fleet = Fleet::new(&[manifest]);
        fleet.member.refuse_applies(code);
        let logged = fleet.pass().await.unfinished.unwrap();
        let status = fleet.control.get(WORK).unwrap()["status"].to_string();
        let quotes = [&logged, &status].map(|text| text.contains("aHVudGVyMg"));
        assert_eq!(quotes, [kind != "Secret"; 2], "{logged} {status}");
        assert!(kind != "Secret" || logged.contains("data[k]"), "{logged}");
    }
}
