//! The annotation `hosted.evenkeel.io/resolve` settles one conflict, once, and only at the values that the user saw.

use evenkeel_shared::hosted::{Provider, intent::RESOLVE};
use serde_json::{Value, json};

use super::{
    clouds::{CloudFixture, config},
    fixture::HostedFixture,
    lifecycle::{cloud_state, field_names},
};

/// Reconciles until these tags are in conflict and nothing else is left to do, and returns the conflicts.
async fn conflicts(hosted: &mut HostedFixture<'_>, count: usize) -> Value {
    let is_settled = |object: &Value| {
        let status = &object["status"];
        let length = |field: &str| status[field].as_array().map_or(0, Vec::len);
        let is_current = status["observedGeneration"] == object["metadata"]["generation"]
            && status["lastResolveRequest"] == object["metadata"]["annotations"][RESOLVE];
        is_current
            && (length("conflicts"), length("drift")) == (count, 0)
            && status["phase"] == "Active"
    };
    hosted
        .reconcile_until("the conflicts are left", is_settled)
        .await["status"]["conflicts"]
        .take()
}

async fn choose(hosted: &mut HostedFixture<'_>, choices: &[(&Value, &str)]) {
    let choices: Vec<_> = choices
        .iter()
        .map(|(conflict, keep)| json!({"path": conflict["path"], "desired": conflict["desired"], "upstream": conflict["upstream"], "keep": keep}))
        .collect();
    hosted
        .patch(&json!({"metadata": {"annotations": {RESOLVE: json!(choices).to_string()}}}))
        .await;
}

#[tokio::test]
async fn a_choice_settles_its_own_conflict_once() {
    for provider in Provider::ALL {
        let (env, names) = (CloudFixture::new().await, field_names(provider));
        let mut hosted = HostedFixture::synced(&env, provider, config(provider, "c")).await;
        let keys = ["w", "x", "y", "z"];
        for key in keys {
            names.set_tag_in_cloud(&env, key, "theirs");
        }
        hosted
            .edit(|config| {
                for key in keys {
                    config[names.tags][key] = json!("ours");
                }
            })
            .await;
        let shown = conflicts(&mut hosted, 4).await;
        // The user has not seen this value, so their choice must not overwrite it.
        names.set_tag_in_cloud(&env, "y", "newer");
        choose(
            &mut hosted,
            &[
                (&shown[0], "Desired"),
                (&shown[1], "Upstream"),
                (&shown[2], "Desired"),
            ],
        )
        .await;
        conflicts(&mut hosted, 2).await;
        let (spec, cloud) = (hosted.config().await, cloud_state(&env, provider).await);
        let found = keys.map(|key| json!([spec[names.tags][key], cloud[names.tags][key]]));
        assert_eq!(
            json!(found),
            json!([
                ["ours", "ours"],
                ["theirs", "theirs"],
                ["ours", "newer"],
                ["ours", "theirs"]
            ]),
            "{provider:?}"
        );

        // The same conflict again finds the annotation spent.
        hosted
            .edit(|config| config[names.tags]["w"] = json!("between"))
            .await;
        conflicts(&mut hosted, 2).await;
        names.set_tag_in_cloud(&env, "w", "theirs");
        hosted
            .edit(|config| config[names.tags]["w"] = json!("ours"))
            .await;
        conflicts(&mut hosted, 3).await;
        assert_eq!(cloud_state(&env, provider).await[names.tags]["w"], "theirs");
    }
}

#[tokio::test]
async fn a_choice_deletes_a_changed_pool_only_as_the_user_saw_it() {
    for provider in Provider::ALL {
        let (env, names) = (CloudFixture::new().await, field_names(provider));
        let mut hosted = HostedFixture::synced(&env, provider, config(provider, "c")).await;
        env.cloud.take_log();
        names.size_in_cloud(&env, "red", 4);
        hosted
            .edit(|config| {
                let pools = config[provider.pools_field()].as_array_mut().unwrap();
                pools.retain(|pool| pool[provider.pool_name_field()] != "red");
            })
            .await;
        let outdated = conflicts(&mut hosted, 1).await;
        names.size_in_cloud(&env, "red", 5);
        choose(&mut hosted, &[(&outdated[0], "Desired")]).await;
        let shown = conflicts(&mut hosted, 1).await;
        assert_eq!(env.writes(), [""; 0], "{provider:?}: {outdated} {shown}");

        choose(&mut hosted, &[(&shown[0], "Desired")]).await;
        hosted.sync("the pool is deleted").await;
        let writes = env.writes();
        assert!(
            matches!(&writes[..], [only] if only.starts_with("DELETE") && only.contains("/red")),
            "{provider:?}: {writes:?}"
        );
    }
}
