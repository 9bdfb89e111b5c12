//! The lifecycle of a hosted cluster from creation to deletion, in each cloud.

use evenkeel_hosted::operation::Operation;
use evenkeel_shared::hosted::Provider;
use serde_json::{Value, json};

use super::{
    clouds::{Ground, config, pool},
    fixture::{Desk, Office, condition, is_settled},
};

/// One provider's names for the fields that all clouds have.
pub struct Words {
    /// The field for tags or labels in the config, followed by its path in the cloud's document.
    pub tags: &'static str,
    tags_there: &'static str,
    /// The field for a node pool's size.
    pub size: &'static str,
    size_there: &'static str,
    /// The field for a node pool's version.
    pub version: &'static str,
    /// The requests of an upgrade of control plane and pools, in order.
    upgrade: [&'static str; 3],
}

pub const fn words(provider: Provider) -> Words {
    match provider {
        Provider::Eks => Words {
            tags: "tags",
            tags_there: "/tags",
            size: "maxSize",
            size_there: "/scalingConfig/maxSize",
            version: "version",
            upgrade: [
                "POST /clusters/c/updates",
                "POST /clusters/c/node-groups/blue/update-version",
                "POST /clusters/c/node-groups/red/update-version",
            ],
        },
        Provider::Aks => Words {
            tags: "tags",
            tags_there: "/tags",
            size: "count",
            size_there: "/count",
            version: "orchestratorVersion",
            upgrade: ["PUT /c", "PUT /c/agentPools/blue", "PUT /c/agentPools/red"],
        },
        Provider::Gke => Words {
            tags: "labels",
            tags_there: "/resourceLabels",
            size: "initialNodeCount",
            size_there: "/initialNodeCount",
            version: "version",
            upgrade: [
                "PUT /europe-west1/clusters/c",
                "PUT /europe-west1/clusters/c/nodePools/blue",
                "PUT /europe-west1/clusters/c/nodePools/red",
            ],
        },
    }
}

impl Words {
    /// Sets a tag in the cloud's console.
    pub fn tag_there(&self, ground: &Ground, key: &str, value: &str) {
        let at = format!("{}/{key}", self.tags_there);
        ground.console("c", None, &[(&at, json!(value))]);
    }

    /// Resizes a node pool in the cloud's console.
    pub fn size_there(&self, ground: &Ground, pool: &str, size: i64) {
        ground.console("c", Some(pool), &[(self.size_there, json!(size))]);
    }
}

/// Returns the named node pool of a config.
pub fn of_pool<'a>(config: &'a mut Value, provider: Provider, name: &str) -> &'a mut Value {
    let pools = config[provider.pools_field()].as_array_mut();
    let mut pools = pools.expect("pools").iter_mut();
    let pool = pools.find(|pool| pool[provider.pool_name_field()] == name);
    pool.expect("the pool")
}

/// Returns the cluster's state in the cloud, or null if it does not exist.
pub async fn there(ground: &Ground, provider: Provider) -> Value {
    let client = ground.client(provider, &config(provider, "c"));
    let seen = client.seen().await.map(|seen| seen.upstream);
    seen.unwrap_or_default()
}

/// Also covers gke-operator#190 (sizes set in the cloud persist), rancher#40983 and upjet-aws#676 (upgrading all in one edit).
async fn live(provider: Provider) {
    let words = words(provider);
    let (ground, office) = (Ground::new().await, Office::new());
    let mut desk = Desk::new(&office, &ground, provider, config(provider, "c")).await;
    let made = desk.settle("created").await;
    let shown = &made["status"][provider.status_field()]["upstreamSpec"];
    for field in provider
        .fields()
        .iter()
        .filter(|field| field.is_merged() && field.reported)
    {
        let is_managed = !made["spec"][provider.config_field()][field.name].is_null();
        assert_eq!(
            is_managed,
            !shown[field.name].is_null(),
            "{} is in the spec if the cloud reports it",
            field.name
        );
    }

    // An edit in the cloud is adopted into the spec.
    words.tag_there(&ground, "console", "yes");
    words.size_there(&ground, "blue", 4);
    let sent = ground.writes().len();
    let object = desk.settle("adopted").await;
    let mut here = object["spec"][provider.config_field()].clone();
    assert_eq!(here[words.tags], json!({"a": "1", "console": "yes"}));
    assert_eq!(of_pool(&mut here, provider, "blue")[words.size], 4);
    assert_eq!(ground.writes().len(), sent, "adoption sends nothing");

    // An edit of the spec is pushed to the cloud, and nothing else changes.
    desk.edit(|config| {
        config[words.tags]["ours"] = json!("1");
        of_pool(config, provider, "blue")[words.size] = json!(5);
    })
    .await;
    desk.settle("pushed").await;
    let mut cloud = there(&ground, provider).await;
    assert_eq!(
        cloud[words.tags],
        json!({"a": "1", "console": "yes", "ours": "1"})
    );
    assert_eq!(of_pool(&mut cloud, provider, "blue")[words.size], 5);
    assert_eq!(ground.writes().len(), sent + 2, "{:#?}", ground.writes());

    conflict(&mut desk, &ground, &words).await;
    pools(&mut desk, &ground).await;

    // One edit upgrades everything: first the control plane, then the node pools.
    let sent = ground.accepted().len();
    desk.edit(|config| {
        config["kubernetesVersion"] = json!("1.34");
        for name in ["blue", "red"] {
            of_pool(config, provider, name)[words.version] = json!("1.34");
        }
    })
    .await;
    desk.settle("upgraded").await;
    assert_eq!(ground.accepted()[sent..], words.upgrade);
    let mut cloud = there(&ground, provider).await;
    for version in [
        cloud["kubernetesVersion"].clone(),
        of_pool(&mut cloud, provider, "red")[words.version].clone(),
    ] {
        assert!(
            version
                .as_str()
                .is_some_and(|version| version.starts_with("1.34")),
            "{version}"
        );
    }

    desk.delete().await;
    let deleting = desk
        .until("deletion begins", |object| {
            object["status"]["phase"] == "Deleting"
        })
        .await;
    assert!(
        deleting["metadata"]["finalizers"][0].is_string(),
        "the finalizer stays until the cloud cluster is deleted"
    );
    desk.until("gone", Value::is_null).await;
    assert_eq!(there(&ground, provider).await, Value::Null);
}

async fn conflict(desk: &mut Desk<'_>, ground: &Ground, words: &Words) {
    let provider = desk.provider;
    words.tag_there(ground, "a", "theirs");
    desk.edit(|config| {
        config[words.tags]["a"] = json!("ours");
        config[words.tags]["b"] = json!("1");
    })
    .await;
    let is_held = |object: &Value| {
        condition(object, "Conflicted")["status"] == "True"
            && object["status"]["drift"]
                .as_array()
                .is_none_or(Vec::is_empty)
            && object["status"]["phase"] == "Active"
    };
    let object = desk
        .until("only the conflict is left unsynced", is_held)
        .await;
    let want = json!([{
        "path": format!("{}[a]", words.tags), "desired": "ours", "upstream": "theirs", "synced": "1",
        "reason": "changed in both the spec and the cloud",
    }]);
    assert_eq!(object["status"]["conflicts"], want);
    let cloud = there(ground, provider).await;
    assert_eq!(
        (&cloud[words.tags]["a"], &cloud[words.tags]["b"]),
        (&json!("theirs"), &json!("1"))
    );
    assert_eq!(desk.config().await[words.tags]["a"], "ours");
    let told = desk.told.iter().filter(|told| told.reason == "Conflict");
    assert_eq!(told.count(), 1, "one event per conflict");

    // The user resolves the conflict.
    desk.patch(&json!({"spec": {"conflictPolicy": "PreferDesired"}}))
        .await;
    desk.settle("resolved").await;
    assert_eq!(there(ground, provider).await[words.tags]["a"], "ours");
    desk.patch(&json!({"spec": {"conflictPolicy": null}})).await;
}

async fn pools(desk: &mut Desk<'_>, ground: &Ground) {
    let provider = desk.provider;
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
    desk.edit(|config| {
        let pools = config[provider.pools_field()].as_array_mut();
        pools.expect("pools").push(pool(provider, "ours"));
    })
    .await;
    desk.settle("a pool is added").await;
    let create = Operation::CreatePool {
        name: "theirs".into(),
        config: pool(provider, "theirs"),
    };
    let console = ground.client(provider, &config(provider, "c"));
    console.through(&create).await.expect("created");
    desk.settle("the console's pool is adopted").await;
    let all = ["blue", "ours", "red", "theirs"];
    assert_eq!(names(&desk.config().await), all);
    assert_eq!(names(&there(ground, provider).await), all);
    // Both can be deleted through the spec, wherever they were created.
    desk.edit(|config| {
        let pools = config[provider.pools_field()].as_array_mut();
        pools.expect("pools").truncate(2);
    })
    .await;
    desk.settle("two pools are removed").await;
    assert_eq!(names(&there(ground, provider).await), ["blue", "red"]);
}

#[tokio::test]
async fn in_aks() {
    live(Provider::Aks).await;
}

#[tokio::test]
async fn in_eks() {
    live(Provider::Eks).await;
}

#[tokio::test]
async fn in_gke() {
    live(Provider::Gke).await;
}

/// An imported cluster's unset fields stay unmanaged (KCC#142), a single field can be managed, and the cluster is never deleted.
#[tokio::test]
async fn imported_ones_are_only_forgotten() {
    for provider in Provider::ALL {
        let words = words(provider);
        let (ground, office) = (Ground::new().await, Office::new());
        ground.make(provider).await;
        let before = there(&ground, provider).await;
        let sent = ground.writes().len();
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
        let mut desk = Desk::new(&office, &ground, provider, identity.clone()).await;
        let object = desk.settle("imported").await;
        assert_eq!(
            desk.config().await,
            identity,
            "{provider:?}: nothing becomes managed by itself"
        );
        assert_eq!(object["status"]["managedFields"], Value::Null);
        let shown = &object["status"]["effectiveSpec"];
        assert_eq!(shown[words.tags], json!({"a": "1"}), "the status shows it");

        let one = json!([{provider.pool_name_field(): "blue", words.size: 4}]);
        desk.edit(|config| config[provider.pools_field()] = one.clone())
            .await;
        desk.settle("one field").await;
        let mut after = there(&ground, provider).await;
        assert_eq!(ground.writes().len(), sent + 1, "{:#?}", ground.writes());
        assert_eq!(of_pool(&mut after, provider, "blue")[words.size], 4);
        of_pool(&mut after, provider, "blue")[words.size] = json!(1);
        let mut before = before;
        of_pool(&mut before, provider, "blue")[words.size] = json!(1);
        assert_eq!(after, before, "{provider:?}: nothing else changed");

        desk.delete().await;
        desk.until("deleted", Value::is_null).await;
        assert!(
            ground.cloud.state("c").is_some(),
            "{provider:?}: the cloud cluster must remain"
        );
        assert_eq!(ground.writes().len(), sent + 1);
    }
}

#[tokio::test]
async fn a_retained_one_stays() {
    for provider in Provider::ALL {
        let (ground, office) = (Ground::new().await, Office::new());
        let spec =
            json!({provider.config_field(): config(provider, "c"), "deletionPolicy": "Retain"});
        let mut desk = Desk::with(&office, &ground, provider, spec).await;
        let object = desk.settle("created").await;
        assert!(is_settled(&object));
        let sent = ground.writes().len();
        desk.delete().await;
        desk.until("deleted", Value::is_null).await;
        assert!(
            ground.cloud.state("c").is_some(),
            "{provider:?}: the cloud cluster must remain"
        );
        assert_eq!(ground.writes().len(), sent);
    }
}
