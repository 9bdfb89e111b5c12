//! The checks of each cluster and its agent.

use std::collections::{BTreeSet, HashMap};

use evenkeel_control_plane_common::clock;
use evenkeel_control_plane_identity::registration::cluster_record::EXPIRY_ANNOTATION;
use evenkeel_member::watcher::escape;
use evenkeel_shared::{
    identity::{
        AGENT_ROLES_ANNOTATION, AGENT_VERSION_ANNOTATION, IGNORED_SPEC_ANNOTATION, NARROWED_ROLES,
    },
    names::{CLUSTER_NAMESPACE, execution_namespace},
    proxy::{ENABLED, SUPPORT_ANNOTATION},
    well_known,
};
use jiff::{SignedDuration, Timestamp};
use serde_json::{Value, json};

use super::{MAX_CLOCK_SKEW, Report, control_plane::Server, roughly};
use crate::remote::{AdminClient, AdminClientError, CLUSTERS, condition, text};

/// In a larger fleet, only clusters that are named get the checks that need requests of their own.
const MAX_CHECKED_IN_DEPTH: usize = 50;
/// An agent renews its certificate more than two days before the expiry.
const RENEWAL_OVERDUE: SignedDuration = SignedDuration::from_hours(24);

#[derive(Debug, PartialEq, Eq)]
enum Problem {
    Warning(String),
    Failure(String),
}

fn annotation<'a>(cluster: &'a Value, key: &str) -> &'a str {
    cluster["metadata"]["annotations"][key]
        .as_str()
        .unwrap_or_default()
}

fn is_ready(cluster: &Value) -> bool {
    condition(cluster, well_known::READY)["status"] == "True"
}

fn numbers(version: &str) -> Vec<u64> {
    version
        .split('.')
        .map_while(|number| number.parse().ok())
        .collect()
}

fn readiness(cluster: &Value) -> Option<Problem> {
    let (ready, name) = (
        condition(cluster, well_known::READY),
        text(cluster, "/metadata/name"),
    );
    let advice = match text(ready, "/status") {
        "True" => return None,
        "" => {
            return Some(Problem::Warning(format!(
                "the cluster has not reported yet: apply the output of `token create --cluster-name {name} --manifest` in it"
            )));
        }
        "False" => "check the member's API server, and the credentials for it",
        _ => {
            "check that the agent runs and can reach the control plane, with `kubectl -n evenkeel-system logs deploy/evenkeel-agent` in the member"
        }
    };
    Some(Problem::Failure(format!(
        "Ready is {} ({}): {advice}",
        text(ready, "/status"),
        text(ready, "/message").trim_end_matches('.')
    )))
}

/// Returns the problems that a Cluster and its Lease show.
fn problems(cluster: &Value, lease: &Value, server: &Server, now: Timestamp) -> Vec<Problem> {
    let mut problems = Vec::from_iter(readiness(cluster));
    if cluster["spec"]["syncMode"] != "Pull" || cluster["spec"]["id"].is_null() {
        return problems;
    }
    match annotation(cluster, EXPIRY_ANNOTATION)
        .parse()
        .map(|expiry: Timestamp| expiry.duration_since(now))
    {
        Ok(left) if left.is_negative() => problems.push(Problem::Failure(format!(
            "the agent's certificate expired {} ago: give it a new token",
            roughly(left)
        ))),
        Ok(left) if left < RENEWAL_OVERDUE => problems.push(Problem::Warning(format!(
            "the agent's certificate expires in {}: its log says why it is not renewed",
            roughly(left)
        ))),
        _ => {}
    }
    let mut warn = |text: String| problems.push(Problem::Warning(text));
    if let Ok(ahead) = text(lease, "/renewTime")
        .parse()
        .map(|renewed: Timestamp| renewed.duration_since(now))
    {
        let duration = SignedDuration::from_secs(
            lease["leaseDurationSeconds"]
                .as_i64()
                .unwrap_or_default()
                .clamp(0, 86_400),
        );
        let is_behind =
            is_ready(cluster) && !server.is_replicated && -ahead > MAX_CLOCK_SKEW + duration;
        if ahead > MAX_CLOCK_SKEW || is_behind {
            warn(format!(
                "the agent's clock is about {} {} the control plane's: turn on NTP on its node",
                roughly(ahead),
                if is_behind { "behind" } else { "ahead of" }
            ));
        }
    }
    match annotation(cluster, AGENT_VERSION_ANNOTATION) {
        _ if server.version.is_empty() => {}
        "" => warn(format!(
            "the agent reports no version, so it is Karmada's or far behind: upgrade it to {}",
            server.version
        )),
        version if numbers(version) > numbers(&server.version) => warn(format!(
            "the agent ({version}) is newer than the control plane: upgrade the control plane"
        )),
        version if version != server.version => warn(format!(
            "the agent is {version}: upgrade it to {}",
            server.version
        )),
        _ => {}
    }
    if let ignored @ [_, ..] = annotation(cluster, IGNORED_SPEC_ANNOTATION).as_bytes() {
        warn(format!(
            "the agent's flags {} differ from the Cluster and are ignored: edit the Cluster, or the flags",
            String::from_utf8_lossy(ignored)
        ));
    }
    problems
}

/// Returns the problems with the agent's permissions, and with the cluster proxy.
async fn problems_in_depth(client: &AdminClient, cluster: &Value) -> Vec<Problem> {
    let (name, mut problems) = (text(cluster, "/metadata/name"), Vec::new());
    let forbidden = |work: &Value| {
        Some(text(condition(work, well_known::APPLIED), "/message").to_owned())
            .filter(|message| message.contains("is forbidden: User"))
    };
    match client.list(&format!("/apis/work.karmada.io/v1alpha1/namespaces/{}/works", execution_namespace(name)), forbidden).await.as_deref() {
        Ok([]) => {}
        Ok(all @ [first, ..]) => problems.push(Problem::Failure(format!("the member's RBAC rejects {} Work(s), so add rules to its ClusterRole evenkeel-agent-deliver: {first}", all.len()))),
        Err(error) => problems.push(Problem::Warning(format!("the Works cannot be checked: {error}"))),
    }
    if is_ready(cluster)
        && annotation(cluster, SUPPORT_ANNOTATION) == ENABLED
        && let Err(error) = client
            .get(&format!("{CLUSTERS}/{name}/proxy/version"))
            .await
    {
        let advice = if annotation(cluster, AGENT_ROLES_ANNOTATION) == NARROWED_ROLES {
            "which is expected if you narrowed the role evenkeel-agent-proxy on purpose"
        } else {
            "so check that no proxy on the agent's way blocks upgrades"
        };
        problems.push(Problem::Warning(format!(
            "the cluster proxy fails, {advice}: {error}"
        )));
    }
    problems
}

/// Reads the objects with some names, or all if there is none.
async fn read<T>(
    client: &AdminClient,
    collection: &str,
    names: &[String],
    reduce: impl Fn(&Value) -> T,
) -> Result<Vec<T>, AdminClientError> {
    if names.is_empty() {
        return client.list(collection, |object| Some(reduce(object))).await;
    }
    let mut found = Vec::new();
    for name in BTreeSet::from_iter(names) {
        let object = client
            .find(&format!("{collection}/{}", escape(name)))
            .await?;
        found.extend(object.as_ref().map(&reduce));
    }
    Ok(found)
}

pub(super) async fn check(
    client: &AdminClient,
    server: &Server,
    names: &[String],
    report: &mut Report,
) -> Result<(), AdminClientError> {
    let trimmed = |cluster: &Value| {
        let (metadata, spec) = (&cluster["metadata"], &cluster["spec"]);
        json!({"metadata": {"name": metadata["name"], "annotations": metadata["annotations"]}, "spec": {"syncMode": spec["syncMode"], "id": spec["id"]}, "status": {"conditions": cluster["status"]["conditions"]}})
    };
    let clusters = read(client, CLUSTERS, names, trimmed).await?;
    for name in names.iter().filter(|name| {
        !clusters
            .iter()
            .any(|cluster| cluster["metadata"]["name"] == ***name)
    }) {
        report.fail(
            name,
            "no Cluster has this name: `kubectl get clusters` lists them",
        );
    }
    let leases = format!("/apis/coordination.k8s.io/v1/namespaces/{CLUSTER_NAMESPACE}/leases");
    let by_name = |lease: &Value| {
        (
            text(lease, "/metadata/name").to_owned(),
            lease["spec"].clone(),
        )
    };
    let leases: HashMap<_, _> = read(client, &leases, names, by_name)
        .await?
        .into_iter()
        .collect();
    let (now, is_in_depth) = (
        clock::now() + server.clock_offset,
        !names.is_empty() || clusters.len() <= MAX_CHECKED_IN_DEPTH,
    );
    let mut healthy = 0;
    for cluster in &clusters {
        let name = text(cluster, "/metadata/name");
        let mut found = problems(
            cluster,
            leases.get(name).unwrap_or(&Value::Null),
            server,
            now,
        );
        if is_in_depth {
            found.extend(problems_in_depth(client, cluster).await);
        }
        healthy += usize::from(found.is_empty());
        for problem in found {
            match problem {
                Problem::Warning(text) => report.warn(name, &text),
                Problem::Failure(text) => report.fail(name, &text),
            }
        }
    }
    let unchecked = if is_in_depth {
        ""
    } else {
        "; name clusters to check their RBAC and proxy too"
    };
    // The others have their own lines.
    if healthy > 0 || clusters.is_empty() {
        Report::pass(
            "clusters",
            &format!("{healthy} of {} have no problem{unchecked}", clusters.len()),
        );
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn certificates_clocks_and_versions_are_judged() {
        let now: Timestamp = "2026-01-10T12:00:00Z".parse().unwrap();
        let server = Server {
            version: "0.9.0".into(),
            clock_offset: SignedDuration::ZERO,
            is_replicated: false,
        };
        let table = [
            ("0.9.0", "01-15T12:00", "11:59:30", "[]"),
            (
                "0.10.0",
                "01-15T12:00",
                "12:00:00",
                "newer than the control plane",
            ),
            ("0.2.0", "01-15T12:00", "12:00:00", "upgrade it to 0.9.0"),
            ("", "01-15T12:00", "12:00:00", "no version"),
            (
                "0.9.0",
                "01-10T15:00",
                "12:00:00",
                "Warning(\"the agent's certificate expires in 3h",
            ),
            (
                "0.9.0",
                "01-09T12:00",
                "12:00:00",
                "Failure(\"the agent's certificate expired 24h ago",
            ),
            ("0.9.0", "01-15T12:00", "12:10:00", "10m ahead of"),
            ("0.9.0", "01-15T12:00", "11:50:00", "10m behind"),
        ];
        for (version, expiry, renewed, expected) in table {
            let annotations = json!({AGENT_VERSION_ANNOTATION: version, EXPIRY_ANNOTATION: format!("2026-{expiry}:00Z")});
            let cluster = json!({"metadata": {"annotations": annotations}, "spec": {"syncMode": "Pull", "id": "a"}, "status": {"conditions": [{"type": "Ready", "status": "True"}]}});
            let lease =
                json!({"renewTime": format!("2026-01-10T{renewed}Z"), "leaseDurationSeconds": 40});
            let found = format!("{:?}", problems(&cluster, &lease, &server, now));
            assert!(found.contains(expected), "{found}");
        }
    }
}
