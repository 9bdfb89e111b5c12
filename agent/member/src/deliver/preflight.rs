//! Asks the member by dry runs whether it would take a manifest and its pods. Nothing is stored.

use evenkeel_interpreter::builtin::{self, retention};
use evenkeel_shared::{
    gates::preflight::{Finding, PreflightResult},
    well_known::{AGENT_MANAGER, WORK_NAME_ANNOTATION, WORK_NAMESPACE_ANNOTATION},
    work::Work,
};
use serde_json::{Value, json};

use super::{
    member::rest::{self, RestMapping},
    object::{
        manifest::{ObjectKey, with_tracking_metadata},
        ownership::{Ownership, classify_ownership},
    },
    report::{namespace, redact::redact_secret_error},
};
use crate::{
    client::{ApiClient, RequestError},
    status::apis::DiscoveredApis,
    watcher::escape,
};

/// Returns what the member says to a manifest.
pub(crate) async fn check(
    member: &ApiClient,
    catalogue: &DiscoveredApis,
    manifest: &Value,
) -> Finding {
    let unchecked = |why: &str| Finding::new(PreflightResult::Unchecked, why);
    let key = match ObjectKey::of(manifest) {
        Ok(key) => key,
        Err(why) => return Finding::new(PreflightResult::Rejected, why),
    };
    let Some(mapping) = RestMapping::find(catalogue, &key) else {
        return unchecked(&format!(
            "the member does not serve {} in {} yet",
            key.kind, key.api_version
        ));
    };
    let key = mapping.normalize_key(&key);
    let live = match rest::read(member, &mapping, &key).await {
        Ok(live) => live,
        Err(failure) => return judge(&key, "", failure),
    };
    let mut work = Work::default();
    let annotation = |name: &str| {
        Some(
            manifest["metadata"]["annotations"][name]
                .as_str()?
                .to_owned(),
        )
    };
    work.metadata.name = annotation(WORK_NAME_ANNOTATION);
    work.metadata.namespace = annotation(WORK_NAMESPACE_ANNOTATION);
    let sent = with_tracking_metadata(manifest, &work);
    match classify_ownership(live.as_ref(), &sent) {
        Ownership::Terminating => return unchecked("the object is being deleted"),
        Ownership::Unmanaged => {
            let why = "the object already exists and is not managed by Evenkeel; to adopt it, set conflictResolution: Overwrite";
            return Finding::new(PreflightResult::Rejected, why);
        }
        _ => {}
    }
    if let Err(failure) = try_object(member, &mapping, &key, sent.clone(), live).await {
        return judge(&key, "", failure);
    }
    match try_pod(member, &key, &sent).await {
        Ok(()) => Finding::new(PreflightResult::Accepted, ""),
        // The member's controllers create the pods, and not the agent.
        Err(failure)
            if [
                "cannot create resource",
                "serviceaccount \"default\" not found",
            ]
            .iter()
            .any(|text| failure.to_string().contains(text)) =>
        {
            unchecked(&format!("its pods: {failure}"))
        }
        Err(failure) => judge(&key, "its pods: ", failure),
    }
}

/// Tells a rejection from a dry run that the member could not make.
fn judge(key: &ObjectKey, subject: &str, failure: RequestError) -> Finding {
    if namespace::is_missing(&failure, &key.namespace) {
        return Finding::new(
            PreflightResult::Unchecked,
            &format!("the namespace {} does not exist yet", key.namespace),
        );
    }
    let is_rejected = matches!(failure.code(), Some(400..500))
        && !matches!(failure.code(), Some(401 | 404 | 409 | 429))
        && !failure.to_string().contains("does not support dry run");
    let result = if is_rejected {
        PreflightResult::Rejected
    } else {
        PreflightResult::Unchecked
    };
    let why = match redact_secret_error(key, failure) {
        RequestError::Refused(status) => status.message,
        failure => failure.to_string(),
    };
    Finding::new(result, &format!("{subject}{why}"))
}

/// Tries the apply. Delivery gets past some rejections of that, such as of a list with duplicate keys, so the whole object is tried next.
async fn try_object(
    member: &ApiClient,
    mapping: &RestMapping,
    key: &ObjectKey,
    mut sent: Value,
    live: Option<Value>,
) -> Result<(), RequestError> {
    let path = mapping.path(key);
    // An immutable ConfigMap or Secret is deleted and created again.
    let Some(live) = live.filter(|live| live["immutable"] != true) else {
        let collection = format!(
            "{}?dryRun=All&fieldValidation=Strict&fieldManager={AGENT_MANAGER}",
            mapping.collection(&key.namespace)
        );
        return match member.create::<_, Value>(&collection, &sent).await {
            Err(failure) if !failure.is_conflict() => Err(failure),
            _ => Ok(()),
        };
    };
    retention::retain_job_selector(&mut sent, &live);
    retention::retain(&mut sent, &live);
    let Err(failure) = member.dry_run_apply::<_, Value>(&path, &sent, true).await else {
        return Ok(());
    };
    if !matches!(failure.code(), Some(422 | 500)) {
        return Err(failure);
    }
    // Without a version, a built-in kind is replaced whatever its status has become since the read.
    if builtin::kind(&sent).is_none() {
        sent["metadata"]["resourceVersion"] = live["metadata"]["resourceVersion"].clone();
    }
    match member.dry_run_replace(&path, &sent).await {
        Err(_) if failure.code() == Some(422) => Err(failure),
        replaced => replaced,
    }
}

/// Returns a pod as a built-in workload's controller would create it. Policies may treat pods without an owner otherwise.
fn pod_of(key: &ObjectKey, workload: &Value) -> Option<Value> {
    let (spec, (api_version, kind)) = match builtin::kind(workload)? {
        "CronJob" => (
            &workload["spec"]["jobTemplate"]["spec"],
            ("batch/v1", "Job"),
        ),
        "Deployment" => (&workload["spec"], ("apps/v1", "ReplicaSet")),
        kind => (&workload["spec"], (key.api_version.as_str(), kind)),
    };
    let template = spec
        .get("template")
        .filter(|template| template["spec"]["containers"].is_array())?;
    let name = key.name[..key.name.floor_char_boundary(52)].trim_end_matches(['.', '-']);
    let owner = json!({"apiVersion": api_version, "kind": kind, "name": key.name, "controller": true, "uid": "00000000-0000-0000-0000-000000000000"});
    let mut pod = json!({"apiVersion": "v1", "kind": "Pod", "spec": template["spec"], "metadata": {
        "name": format!("{name}-preflight"), "ownerReferences": [owner],
        "labels": template["metadata"]["labels"], "annotations": template["metadata"]["annotations"]}});
    let mut volumes = pod["spec"]["volumes"]
        .as_array()
        .cloned()
        .unwrap_or_default();
    for claim in spec["volumeClaimTemplates"]
        .as_array()
        .into_iter()
        .flatten()
    {
        let name = &claim["metadata"]["name"];
        volumes.retain(|volume| volume["name"] != *name);
        volumes.push(json!({"name": name, "persistentVolumeClaim": {"claimName": name}}));
    }
    pod["spec"]["volumes"] = volumes.into();
    Some(pod)
}

/// Tries one pod of a workload. It replaces another, so a quota that is used up does not count.
async fn try_pod(
    member: &ApiClient,
    key: &ObjectKey,
    workload: &Value,
) -> Result<(), RequestError> {
    let Some(mut pod) = pod_of(key, workload) else {
        return Ok(());
    };
    let path = format!(
        "/api/v1/namespaces/{}/pods?dryRun=All",
        escape(&key.namespace)
    );
    let create = async |pod: &Value| match member.create::<_, Value>(&path, pod).await {
        Err(failure)
            if !failure.is_conflict() && !failure.to_string().contains("exceeded quota") =>
        {
            Err(failure)
        }
        _ => Ok(()),
    };
    let created = create(&pod).await;
    // The ServiceAccount may come with the revision, and its admission precedes Pod Security. So any other rejection counts first.
    if created.as_ref().is_err_and(|failure| {
        failure
            .to_string()
            .contains("error looking up service account")
    }) {
        pod["spec"]["serviceAccountName"] = "default".into();
        pod["spec"]["serviceAccount"] = "default".into();
        create(&pod).await?;
    }
    created
}
