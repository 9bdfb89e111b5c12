//! The lifecycle of a hosted cluster from creation to deletion, in each cloud.

use evenkeel_hosted::operation::Operation;
use evenkeel_shared::hosted::Provider;
use serde_json::{Value, json};

use super::{
    clouds::{CloudFixture, config, pool},
    fixture::{ApiFixture, HostedFixture, condition, is_synced},
};

/// One provider's names for the fields that all clouds have.
pub struct FieldNames {
    /// The field for tags or labels in the config, followed by its path in the cloud's document.
    pub tags: &'static str,
    cloud_tags_path: &'static str,
    /// The field for a node pool's size.
    pub size: &'static str,
    size_in_cloud: &'static str,
    /// The field for a node pool's version.
    pub version: &'static str,
    /// The requests of an upgrade of control plane and pools, in order.
    upgrade: [&'static str; 3],
}

pub const fn field_names(provider: Provider) -> FieldNames {
    match provider {
        Provider::Eks => FieldNames {
            tags: "tags",
            cloud_tags_path: "/tags",
            size: "maxSize",
            size_in_cloud: "/scalingConfig/maxSize",
            version: "version",
            upgrade: [
                "POST /clusters/c/updates",
                "POST /clusters/c/node-groups/blue/update-version",
                "POST /clusters/c/node-groups/red/update-version",
            ],
        },
        Provider::Aks => FieldNames {
            tags: "tags",
            cloud_tags_path: "/tags",
            size: "count",
            size_in_cloud: "/count",
            version: "orchestratorVersion",
            upgrade: ["PUT /c", "PUT /c/agentPools/blue", "PUT /c/agentPools/red"],
        },
        Provider::Gke => FieldNames {
            tags: "labels",
            cloud_tags_path: "/resourceLabels",
            size: "initialNodeCount",
            size_in_cloud: "/initialNodeCount",
            version: "version",
            upgrade: [
                "PUT /europe-west1/clusters/c",
                "PUT /europe-west1/clusters/c/nodePools/blue",
                "PUT /europe-west1/clusters/c/nodePools/red",
            ],
        },
    }
}

impl FieldNames {
    /// Sets a tag in the cloud's console.
    pub fn set_tag_in_cloud(&self, env: &CloudFixture, key: &str, value: &str) {
        let at = format!("{}/{key}", self.cloud_tags_path);
        env.edit_in_console("c", None, &[(&at, json!(value))]);
    }

    /// Resizes a node pool in the cloud's console.
    pub fn size_in_cloud(&self, env: &CloudFixture, pool: &str, size: i64) {
        env.edit_in_console("c", Some(pool), &[(self.size_in_cloud, json!(size))]);
    }
}

/// Returns the named node pool of a config.
pub fn pool_mut<'a>(config: &'a mut Value, provider: Provider, name: &str) -> &'a mut Value {
    let pools = config[provider.pools_field()].as_array_mut();
    let mut pools = pools.expect("pools").iter_mut();
    let pool = pools.find(|pool| pool[provider.pool_name_field()] == name);
    pool.expect("the pool")
}

/// Returns the cluster's state in the cloud, or null if it does not exist.
pub async fn cloud_state(env: &CloudFixture, provider: Provider) -> Value {
    let client = env.client(provider, &config(provider, "c"));
    let seen = client.observe().await.map(|seen| seen.upstream);
    seen.unwrap_or_default()
}

/// Also covers gke-operator#190 (sizes set in the cloud persist), rancher#40983 and upjet-aws#676 (upgrading all in one edit).
async fn run_lifecycle(provider: Provider) {
    let words = field_names(provider);
    let (env, api) = (CloudFixture::new().await, ApiFixture::new());
    let mut hosted = HostedFixture::new(&api, &env, provider, config(provider, "c")).await;
    let created = hosted.sync("created").await;
    let shown = &created["status"][provider.status_field()]["upstreamSpec"];
    for field in provider
        .fields()
        .iter()
        .filter(|field| field.is_merged() && field.reported)
    {
        let is_managed = !created["spec"][provider.config_field()][field.name].is_null();
        assert_eq!(
            is_managed,
            !shown[field.name].is_null(),
            "{} is in the spec if the cloud reports it",
            field.name
        );
    }

    // An edit in the cloud is adopted into the spec.
    words.set_tag_in_cloud(&env, "console", "yes");
    words.size_in_cloud(&env, "blue", 4);
    let sent = env.writes().len();
    let object = hosted.sync("adopted").await;
    let mut spec = object["spec"][provider.config_field()].clone();
    assert_eq!(spec[words.tags], json!({"a": "1", "console": "yes"}));
    assert_eq!(pool_mut(&mut spec, provider, "blue")[words.size], 4);
    assert_eq!(env.writes().len(), sent, "adoption sends nothing");

    // An edit of the spec is pushed to the cloud, and nothing else changes.
    hosted
        .edit(|config| {
            config[words.tags]["ours"] = json!("1");
            pool_mut(config, provider, "blue")[words.size] = json!(5);
        })
        .await;
    hosted.sync("pushed").await;
    let mut cloud = cloud_state(&env, provider).await;
    assert_eq!(
        cloud[words.tags],
        json!({"a": "1", "console": "yes", "ours": "1"})
    );
    assert_eq!(pool_mut(&mut cloud, provider, "blue")[words.size], 5);
    assert_eq!(env.writes().len(), sent + 2, "{:#?}", env.writes());

    conflict(&mut hosted, &env, &words).await;
    pools(&mut hosted, &env).await;

    // One edit upgrades everything: first the control plane, then the node pools.
    let sent = env.accepted_writes().len();
    hosted
        .edit(|config| {
            config["kubernetesVersion"] = json!("1.34");
            for name in ["blue", "red"] {
                pool_mut(config, provider, name)[words.version] = json!("1.34");
            }
        })
        .await;
    hosted.sync("upgraded").await;
    assert_eq!(env.accepted_writes()[sent..], words.upgrade);
    let mut cloud = cloud_state(&env, provider).await;
    for version in [
        cloud["kubernetesVersion"].clone(),
        pool_mut(&mut cloud, provider, "red")[words.version].clone(),
    ] {
        assert!(
            version
                .as_str()
                .is_some_and(|version| version.starts_with("1.34")),
            "{version}"
        );
    }

    hosted.delete().await;
    let deleting = hosted
        .reconcile_until("deletion begins", |object| {
            object["status"]["phase"] == "Deleting"
        })
        .await;
    assert!(
        deleting["metadata"]["finalizers"][0].is_string(),
        "the finalizer stays until the cloud cluster is deleted"
    );
    hosted.reconcile_until("gone", Value::is_null).await;
    assert_eq!(cloud_state(&env, provider).await, Value::Null);
}

async fn conflict(hosted: &mut HostedFixture<'_>, env: &CloudFixture, field_names: &FieldNames) {
    let provider = hosted.provider;
    field_names.set_tag_in_cloud(env, "a", "theirs");
    hosted
        .edit(|config| {
            config[field_names.tags]["a"] = json!("ours");
            config[field_names.tags]["b"] = json!("1");
        })
        .await;
    let is_only_conflict_left = |object: &Value| {
        condition(object, "Conflicted")["status"] == "True"
            && object["status"]["drift"]
                .as_array()
                .is_none_or(Vec::is_empty)
            && object["status"]["phase"] == "Active"
    };
    let object = hosted
        .reconcile_until("only the conflict is left unsynced", is_only_conflict_left)
        .await;
    let want = json!([{
        "path": format!("{}[a]", field_names.tags), "desired": "ours", "upstream": "theirs", "synced": "1",
        "reason": "changed in both the spec and the cloud",
    }]);
    assert_eq!(object["status"]["conflicts"], want);
    let cloud = cloud_state(env, provider).await;
    assert_eq!(
        (&cloud[field_names.tags]["a"], &cloud[field_names.tags]["b"]),
        (&json!("theirs"), &json!("1"))
    );
    assert_eq!(hosted.config().await[field_names.tags]["a"], "ours");
    let events = hosted
        .events
        .iter()
        .filter(|events| events.reason == "Conflict");
    assert_eq!(events.count(), 1, "one event per conflict");

    // The user resolves the conflict.
    hosted
        .patch(&json!({"spec": {"conflictPolicy": "PreferDesired"}}))
        .await;
    hosted.sync("resolved").await;
    assert_eq!(
        cloud_state(env, provider).await[field_names.tags]["a"],
        "ours"
    );
    hosted
        .patch(&json!({"spec": {"conflictPolicy": null}}))
        .await;
}

async fn pools(hosted: &mut HostedFixture<'_>, env: &CloudFixture) {
    let provider = hosted.provider;
    let names = |config: &Value| {
        let pools = config[provider.pools_field()]
            .as_array()
            .into_iter()
            .flatten();
        let names = pools.map(|pool| {
            pool[provider.pool_name_field()]
                .as_str()
                .unwrap_or_default()
                .to_owned()
        });
        let mut names = names.collect::<Vec<_>>();
        names.sort();
        names
    };
    // One node pool is added in the spec, and another in the console.
    hosted
        .edit(|config| {
            let pools = config[provider.pools_field()].as_array_mut();
            pools.expect("pools").push(pool(provider, "ours"));
        })
        .await;
    hosted.sync("a pool is added").await;
    let create = Operation::CreatePool {
        name: "theirs".into(),
        config: pool(provider, "theirs"),
    };
    let console = env.client(provider, &config(provider, "c"));
    console.run_to_completion(&create).await.expect("created");
    hosted.sync("the console's pool is adopted").await;
    let all = ["blue", "ours", "red", "theirs"];
    assert_eq!(names(&hosted.config().await), all);
    assert_eq!(names(&cloud_state(env, provider).await), all);
    // Both can be deleted through the spec. The console's pool needs a confirmation.
    hosted
        .edit(|config| {
            let pools = config[provider.pools_field()].as_array_mut();
            pools.expect("pools").truncate(2);
        })
        .await;
    let held = hosted.held().await;
    assert_eq!(
        names(&cloud_state(env, provider).await),
        ["blue", "red", "theirs"]
    );
    hosted.confirm(&held[0]["id"]).await;
    hosted.sync("two pools are removed").await;
    assert_eq!(names(&cloud_state(env, provider).await), ["blue", "red"]);
}

#[tokio::test]
async fn in_aks() {
    run_lifecycle(Provider::Aks).await;
}

#[tokio::test]
async fn in_eks() {
    run_lifecycle(Provider::Eks).await;
}

#[tokio::test]
async fn in_gke() {
    run_lifecycle(Provider::Gke).await;
}

/// An imported cluster's unset fields stay unmanaged (KCC#142), a single field can be managed, and the cluster is never deleted.
#[tokio::test]
async fn an_imported_cluster_is_never_deleted_in_the_cloud() {
    for provider in Provider::ALL {
        let words = field_names(provider);
        let (env, api) = (CloudFixture::new().await, ApiFixture::new());
        env.create_cluster(provider).await;
        let before = cloud_state(&env, provider).await;
        let sent = env.writes().len();
        let mut identity = config(provider, "c");
        for field in [
            "kubernetesVersion",
            "releaseChannel",
            "subnets",
            "serviceRole",
            words.tags,
            provider.pools_field(),
        ] {
            identity.as_object_mut().expect("fields").remove(field);
        }
        identity["imported"] = json!(true);
        let mut hosted = HostedFixture::new(&api, &env, provider, identity.clone()).await;
        let object = hosted.sync("imported").await;
        assert_eq!(
            hosted.config().await,
            identity,
            "{provider:?}: nothing becomes managed by itself"
        );
        assert_eq!(object["status"]["managedFields"], Value::Null);
        let shown = &object["status"]["effectiveSpec"];
        assert_eq!(shown[words.tags], json!({"a": "1"}), "the status shows it");

        let one = json!([{provider.pool_name_field(): "blue", words.size: 4}]);
        hosted
            .edit(|config| config[provider.pools_field()] = one.clone())
            .await;
        hosted.sync("one field").await;
        let mut after = cloud_state(&env, provider).await;
        assert_eq!(env.writes().len(), sent + 1, "{:#?}", env.writes());
        assert_eq!(pool_mut(&mut after, provider, "blue")[words.size], 4);
        pool_mut(&mut after, provider, "blue")[words.size] = json!(1);
        let mut before = before;
        pool_mut(&mut before, provider, "blue")[words.size] = json!(1);
        assert_eq!(after, before, "{provider:?}: nothing else changed");

        hosted.delete().await;
        hosted.reconcile_until("deleted", Value::is_null).await;
        assert!(
            env.cloud.state("c").is_some(),
            "{provider:?}: the cloud cluster must remain"
        );
        assert_eq!(env.writes().len(), sent + 1);
    }
}

#[tokio::test]
async fn a_retained_cluster_stays_in_the_cloud() {
    for provider in Provider::ALL {
        let (env, api) = (CloudFixture::new().await, ApiFixture::new());
        let spec =
            json!({provider.config_field(): config(provider, "c"), "deletionPolicy": "Retain"});
        let mut hosted = HostedFixture::with_spec(&api, &env, provider, spec).await;
        let object = hosted.sync("created").await;
        assert!(is_synced(&object));
        let sent = env.writes().len();
        hosted.delete().await;
        hosted.reconcile_until("deleted", Value::is_null).await;
        assert!(
            env.cloud.state("c").is_some(),
            "{provider:?}: the cloud cluster must remain"
        );
        assert_eq!(env.writes().len(), sent);
    }
}
