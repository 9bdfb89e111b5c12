//! Mistakes in strategies, policies and approvals.

use super::{approval, strategy};
use crate::e2e::{delivery::fixture::policy, operations::assert_has, trust::start_alone};

#[tokio::test(flavor = "multi_thread")]
async fn mistakes_are_named_by_their_field() {
    let (_control_plane, hub) = start_alone(&[]).await;
    let named = |name: &str| {
        policy(
            "PropagationPolicy",
            "p",
            "v1/Pod",
            "",
            "",
            &format!("rolloutStrategyName: {name}"),
        )
    };
    let checked = |fields: &str| {
        strategy(
            &format!("checks: [{{name: errors, provider: p, {fields}}}]"),
            "",
            "",
        )
    };
    let provider = |spec: &str| {
        format!(
            "{{apiVersion: rollout.evenkeel.io/v1alpha1, kind: MetricProvider, metadata: {{name: p}}, spec: {{{spec}}}}}"
        )
    };
    for (manifest, expected) in [
        (
            checked("query: up"),
            "spec.stages[0].checks[0].max: Required value",
        ),
        (
            checked("query: 'sum(up', max: 1"),
            "spec.stages[0].checks[0].query: Invalid value",
        ),
        (
            checked("query: 'up{a=${workload.name}}', max: 1"),
            "spec.stages[0].checks[0].query: Invalid value",
        ),
        (
            checked("query: up, max: 1, interval: 0s"),
            "spec.stages[0].checks[0].interval",
        ),
        (
            checked("query: up, max: 1"),
            "Warning: spec.stages[0].checks[0].provider",
        ),
        (
            checked("query: 'up{a=\"{{args.a}}\"}', max: 1"),
            "stays as it is; a variable is written as",
        ),
        (
            provider("url: 'https://metrics.example/api/v1/query'"),
            "spec.url: Forbidden: must end before",
        ),
        (provider(""), "spec.url: Required value"),
        (
            provider("url: 'https://me:secret@metrics.example'"),
            "spec.url: Forbidden",
        ),
        (
            provider("service: {namespace: a, name: b, port: 1, path: /../secrets}"),
            "spec.service.path: Invalid value",
        ),
        (
            strategy("soak: 10", "", ""),
            "spec.stages[0].soak: Invalid value",
        ),
        (
            strategy("soak: 2d", "", ""),
            r#"spec.stages[0].soak: Invalid value: "2d": must be a duration in seconds, minutes or hours"#,
        ),
        (strategy("soak: -1m", "", ""), "spec.stages[0].soak"),
        (
            strategy("sook: 1m", "", ""),
            r#"unknown field "spec.stages[0].sook""#,
        ),
        (
            strategy("", "maxConcurrency: 0", ""),
            "spec.stages[1].maxConcurrency: Invalid value: 0",
        ),
        (
            strategy("", "maxConcurrency: 150%", ""),
            "a percentage from 1% to 100%",
        ),
        (
            strategy("", "", "progressDeadline: 0s"),
            "spec.progressDeadline",
        ),
        (strategy("", "", "maxFailures: -1"), "spec.maxFailures"),
        (
            strategy("", "", "onFailure: rollback"),
            r#"supported values: "Rollback", "Pause""#,
        ),
        (
            strategy("", "", "").replace("production", "canary"),
            "spec.stages[1].name: Duplicate value",
        ),
        (
            strategy("", "", "").replace("production", "remaining"),
            "is reserved",
        ),
        (
            strategy("", "", "").replace("labelSelector: {},", ""),
            "spec.stages[1].labelSelector: Required value: use {} to select all",
        ),
        (
            strategy("", "", "").replace("{matchLabels: {ring: canary}}", "{}"),
            "Warning: spec.stages[0] selects all clusters",
        ),
        (
            named("Not_A_Name"),
            "spec.rolloutStrategyName: Invalid value",
        ),
        (named("5"), "spec.rolloutStrategyName: Invalid value"),
        (
            named("other"),
            r#"Warning: spec.rolloutStrategyName: no RolloutStrategy is named "other""#,
        ),
        (approval(0, "''"), "spec.revision: Required value"),
        (approval(2, "production"), r#""web-deployment" not found"#),
    ] {
        assert_has(
            &hub.try_with("create --dry-run=server -f -", &manifest)
                .await
                .stderr,
            &[expected],
        );
    }
    let not_ascii = provider("url: 'https://metrics.example', headers: {X-Scope-OrgID: Zürich}");
    let created = hub
        .try_with("create --dry-run=server -f -", &not_ascii)
        .await;
    assert_eq!(created.stderr, "");
}
