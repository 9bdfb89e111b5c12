//! Compatibility with kube-rs: reflectors, discovery, finalizers, controllers and watches.

use std::{sync::Arc, time::Duration};

use evenkeel_tests::harness::{Server, eventually};
use futures::{StreamExt, TryStreamExt};
use k8s_openapi::api::core::v1::ConfigMap;
use kube::{
    Client, Resource, ResourceExt,
    api::{
        Api, ApiResource, DeleteParams, DynamicObject, ListParams, Patch, PatchParams, PostParams,
    },
    discovery::{Discovery, Scope, verbs},
    runtime::{
        Controller, WatchStreamExt,
        controller::Action,
        finalizer::{Event, finalizer},
        reflector,
        wait::await_condition,
        watcher,
    },
};
use serde_json::{Value, json};
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::e2e::ARRIVES;

/// An API server, a client, and a namespace that only this test uses.
struct Fixture {
    server: Server,
    client: Client,
    namespace: String,
}

impl Fixture {
    async fn start() -> Self {
        let server = Server::start().await;
        let client = server.client().await;
        let namespace = server.namespace().await;
        Self {
            server,
            client,
            namespace,
        }
    }

    /// Returns whether the server supports streaming lists (`sendInitialEvents`). kube-apiserver needs an etcd with watch
    /// progress notifications for that (3.4.31, 3.5.13). Otherwise clients fall back to a list.
    async fn supports_streaming_lists(&self) -> bool {
        let path = format!(
            "/api/v1/namespaces/{}/configmaps?watch=true&sendInitialEvents=true&allowWatchBookmarks=true\
             &resourceVersionMatch=NotOlderThan&timeoutSeconds=1",
            self.namespace
        );
        let request = http::Request::get(path).body(Vec::new()).expect("a path");
        let response = self.client.request_text(request).await;
        let unsupported = response
            .unwrap_or_else(|error| error.to_string())
            .contains("RequestWatchProgress is disabled");
        if unsupported {
            eprintln!("skipping streaming lists: this server's etcd is too old for them");
        }
        !unsupported
    }

    fn config_maps(&self) -> Api<ConfigMap> {
        Api::namespaced(self.client.clone(), &self.namespace)
    }
}

fn config_map(name: &str, data: &Value) -> ConfigMap {
    serde_json::from_value(
        json!({"metadata": {"name": name, "labels": {"set": "x"}}, "data": data}),
    )
    .expect("a config map")
}

/// Starts a reflector that keeps the returned store up to date until the guard is dropped.
fn reflect(
    api: Api<ConfigMap>,
    config: watcher::Config,
) -> (reflector::Store<ConfigMap>, DropGuard) {
    let (store, writer) = reflector::store();
    let shutdown = CancellationToken::new();
    let until = shutdown.clone();
    let stream = watcher(api, config).default_backoff().reflect(writer);
    tokio::spawn(async move {
        until
            .run_until_cancelled(stream.for_each(|_| std::future::ready(())))
            .await;
    });
    (store, shutdown.drop_guard())
}

async fn wait_for_names(store: &reflector::Store<ConfigMap>, expected: &[&str]) {
    eventually(
        &format!("the store holds {expected:?}"),
        ARRIVES,
        async || {
            let mut names = store
                .state()
                .iter()
                .map(|object| object.name_any())
                .collect::<Vec<_>>();
            names.sort();
            if names == expected {
                Ok(())
            } else {
                Err(format!("{names:?}"))
            }
        },
    )
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn reflectors_sync_with_paged_and_streaming_lists_and_survive_a_restart() {
    let mut fixture = Fixture::start().await;
    let maps = fixture.config_maps();
    for name in ["r-0", "r-1", "r-2"] {
        maps.create(&PostParams::default(), &config_map(name, &json!({})))
            .await
            .expect(name);
    }
    let selected = || watcher::Config::default().labels("set=x");
    let (listed, _listing) = reflect(maps.clone(), selected().page_size(2));
    let mut stores = vec![listed];
    let mut _streaming = None;
    if fixture.supports_streaming_lists().await {
        let (streamed, guard) = reflect(maps.clone(), selected().streaming_lists());
        stores.push(streamed);
        _streaming = Some(guard);
    }
    for store in &stores {
        tokio::time::timeout(ARRIVES, store.wait_until_ready())
            .await
            .expect("the store syncs in time")
            .expect("the store syncs");
        wait_for_names(store, &["r-0", "r-1", "r-2"]).await;
    }
    maps.delete("r-1", &DeleteParams::default())
        .await
        .expect("deleted");
    let unlabelled = json!({"metadata": {"labels": null}});
    maps.patch("r-2", &PatchParams::default(), &Patch::Merge(&unlabelled))
        .await
        .expect("a patch");
    for store in &stores {
        wait_for_names(store, &["r-0"]).await;
    }
    if let Some(control_plane) = fixture.server.own() {
        control_plane.restart().await;
    }
    eventually("the server accepts writes", ARRIVES, async || {
        maps.create(&PostParams::default(), &config_map("r-3", &json!({})))
            .await
    })
    .await;
    for store in &stores {
        wait_for_names(store, &["r-0", "r-3"]).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn kinds_are_discovered_and_dynamic_objects_are_written() {
    let fixture = Fixture::start().await;
    let discovery = Discovery::new(fixture.client.clone())
        .run_aggregated()
        .await
        .expect("discovery");
    let (resource, capabilities) = discovery
        .groups()
        .flat_map(kube::discovery::ApiGroup::recommended_resources)
        .find(|(resource, _)| resource.kind == "Deployment" && resource.group == "apps")
        .expect("deployments are served");
    assert_eq!(
        (resource.version.as_str(), resource.plural.as_str()),
        ("v1", "deployments")
    );
    assert_eq!(capabilities.scope, Scope::Namespaced);
    assert!(capabilities.supports_operation(verbs::PATCH));
    assert!(
        capabilities
            .subresources
            .iter()
            .any(|(part, _)| part.plural.ends_with("scale"))
    );
    let older = Discovery::new(fixture.client.clone())
        .run()
        .await
        .expect("discovery, group by group");
    assert!(
        older
            .groups()
            .flat_map(kube::discovery::ApiGroup::recommended_resources)
            .any(|(found, _)| found == resource)
    );

    let deployments: Api<DynamicObject> =
        Api::namespaced_with(fixture.client.clone(), &fixture.namespace, &resource);
    let manifest = |replicas: u32, name: &str| {
        json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": name}, "spec": {
            "replicas": replicas, "paused": true, "selector": {"matchLabels": {"app": name}},
            "template": {"metadata": {"labels": {"app": name}}, "spec": {"containers": [{"name": "c", "image": "i:1"}]}}}})
    };
    let ours = PatchParams::apply("ours");
    let created = deployments
        .patch("web", &ours, &Patch::Apply(manifest(2, "web")))
        .await
        .expect("applied");
    assert_eq!(created.data["spec"]["replicas"], 2);
    let theirs = deployments
        .patch(
            "web",
            &PatchParams::apply("theirs"),
            &Patch::Apply(manifest(3, "web")),
        )
        .await;
    let Err(kube::Error::Api(status)) = theirs else {
        panic!("no conflict: {theirs:?}");
    };
    assert!(status.is_conflict(), "{status:?}");
    let causes = status.details.map_or_default(|details| details.causes);
    assert_eq!(causes[0].field, ".spec.replicas");
    let forced = PatchParams::apply("theirs").force();
    let changed = deployments
        .patch("web", &forced, &Patch::Apply(manifest(3, "web")))
        .await
        .expect("forced");
    assert_eq!(changed.data["spec"]["replicas"], 3);
    let scale = deployments
        .patch_scale(
            "web",
            &PatchParams::default(),
            &Patch::Merge(json!({"spec": {"replicas": 4}})),
        )
        .await
        .expect("scaled");
    assert_eq!(scale.spec.and_then(|spec| spec.replicas), Some(4));

    let page = deployments
        .list(&ListParams::default().limit(1))
        .await
        .expect("a list");
    assert_eq!(page.items.len(), 1);
    let metadata = deployments.get_metadata("web").await.expect("metadata");
    assert!(
        metadata
            .types
            .is_some_and(|types| types.kind == "PartialObjectMetadata")
    );
    let dry = PostParams {
        dry_run: true,
        ..PostParams::default()
    };
    let body = serde_json::from_value(manifest(1, "dry")).expect("an object");
    deployments.create(&dry, &body).await.expect("a dry run");
    assert!(
        deployments
            .get_opt("dry")
            .await
            .expect("a response")
            .is_none()
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_finalizer_holds_an_object_until_the_cleanup_is_done() {
    let fixture = Fixture::start().await;
    let maps = fixture.config_maps();
    let created = maps
        .create(&PostParams::default(), &config_map("held", &json!({})))
        .await
        .expect("created");
    let name = "example.org/held";
    let reconcile = async |object: ConfigMap| {
        finalizer(&maps, name, Arc::new(object), |event| async move {
            match event {
                Event::Apply(_) => Ok(Action::requeue(Duration::from_secs(1))),
                Event::Cleanup(_) => Ok::<_, std::convert::Infallible>(Action::await_change()),
            }
        })
        .await
        .expect("reconciled")
    };
    reconcile(created).await;
    let held = maps.get("held").await.expect("it exists");
    assert_eq!(held.finalizers(), [name]);
    maps.delete("held", &DeleteParams::foreground())
        .await
        .expect("deletion begins");
    let terminating = maps.get("held").await.expect("it still exists");
    assert!(terminating.metadata.deletion_timestamp.is_some());
    let uid = terminating.uid().unwrap_or_default();
    let gone = await_condition(
        maps.clone(),
        "held",
        kube::runtime::conditions::is_deleted(&uid),
    );
    let (_, waited) = tokio::join!(reconcile(terminating), tokio::time::timeout(ARRIVES, gone));
    waited.expect("it is deleted in time").expect("a watch");
}

/// Reconciles a ConfigMap by applying a copy that the original owns.
async fn copy(original: Arc<ConfigMap>, maps: Arc<Api<ConfigMap>>) -> kube::Result<Action> {
    let name = format!("{}-copy", original.name_any());
    let copy = json!({"apiVersion": "v1", "kind": "ConfigMap", "data": original.data, "metadata": {
        "name": name, "ownerReferences": [original.controller_owner_ref(&())],
    }});
    let ours = PatchParams::apply("copier").force();
    maps.patch(&name, &ours, &Patch::Apply(copy)).await?;
    Ok(Action::await_change())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_controller_reconciles_its_owned_objects() {
    let fixture = Fixture::start().await;
    let maps = fixture.config_maps();
    let shutdown = CancellationToken::new();
    let controller = Controller::new(maps.clone(), watcher::Config::default().labels("set=x"))
        .owns(maps.clone(), watcher::Config::default())
        .graceful_shutdown_on(shutdown.clone().cancelled_owned())
        .run(
            copy,
            |_, _, _| Action::requeue(Duration::from_secs(1)),
            Arc::new(maps.clone()),
        );
    let controller = tokio::spawn(controller.for_each(|_| std::future::ready(())));
    let copied = async |wanted: &str| {
        eventually(&format!("the copy has {wanted}"), ARRIVES, async || {
            let copy = maps
                .get("c-copy")
                .await
                .map_err(|error| error.to_string())?;
            let found = copy.data.as_ref().and_then(|data| data.get("a"));
            if found.is_some_and(|found| found == wanted) {
                Ok(copy)
            } else {
                Err(format!("{found:?}"))
            }
        })
        .await
    };
    maps.create(&PostParams::default(), &config_map("c", &json!({"a": "1"})))
        .await
        .expect("created");
    copied("1").await;
    let change = json!({"data": {"a": "2"}});
    maps.patch("c", &PatchParams::default(), &Patch::Merge(&change))
        .await
        .expect("changed");
    let first = copied("2").await;
    maps.delete("c-copy", &DeleteParams::default())
        .await
        .expect("the copy is deleted");
    eventually("the copy is recreated", ARRIVES, async || {
        let again = copied("2").await;
        if again.uid() == first.uid() {
            Err("the UID is unchanged")
        } else {
            Ok(())
        }
    })
    .await;
    maps.delete("c", &DeleteParams::background())
        .await
        .expect("the original is deleted");
    eventually("the copy is collected", ARRIVES, async || {
        match maps.get_opt("c-copy").await {
            Ok(None) => Ok(()),
            other => Err(format!("{other:?}")),
        }
    })
    .await;
    shutdown.cancel();
    tokio::time::timeout(ARRIVES, controller)
        .await
        .expect("the controller stops in time")
        .expect("the controller does not panic");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_watch_delivers_events_in_order_from_the_resource_version_of_a_list() {
    let fixture = Fixture::start().await;
    let maps = fixture.config_maps();
    let list = maps.list(&ListParams::default()).await.expect("a list");
    let version = list.metadata.resource_version.unwrap_or_default();
    for count in 0..5 {
        let data = json!({"count": count.to_string()});
        maps.patch(
            "e",
            &PatchParams::apply("e"),
            &Patch::Apply(json!({
            "apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "e"}, "data": data})),
        )
        .await
        .expect("applied");
    }
    let params = kube::api::WatchParams::default()
        .fields("metadata.name=e")
        .timeout(20);
    let events = maps.watch(&params, &version).await.expect("a watch");
    let seen = events
        .take(5)
        .try_filter_map(|event| async move {
            Ok(match event {
                kube::core::WatchEvent::Added(config_map) => Some(("added", config_map)),
                kube::core::WatchEvent::Modified(config_map) => Some(("modified", config_map)),
                _ => None,
            })
        })
        .map_ok(|(what, config_map)| {
            (
                what,
                config_map
                    .data
                    .unwrap_or_default()
                    .remove("count")
                    .unwrap_or_default(),
            )
        })
        .try_collect::<Vec<_>>();
    let seen = tokio::time::timeout(ARRIVES, seen)
        .await
        .expect("in time")
        .expect("events");
    let wanted = ["added", "modified", "modified", "modified", "modified"];
    let wanted = wanted
        .into_iter()
        .zip(["0", "1", "2", "3", "4"].map(String::from));
    assert_eq!(seen, wanted.collect::<Vec<_>>());
    let resource = ApiResource::erase::<ConfigMap>(&());
    let untyped: Api<DynamicObject> =
        Api::namespaced_with(fixture.client.clone(), &fixture.namespace, &resource);
    assert_eq!(
        untyped.get("e").await.expect("it exists").data["data"]["count"],
        "4"
    );
}
