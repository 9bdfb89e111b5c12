//! Asks the member by dry runs whether it would take a manifest, and what its controllers would create for that. Nothing is stored.

use evenkeel_interpreter::builtin::{self, retention};
use evenkeel_shared::{
    gates::preflight::{Finding, PreflightResult},
    well_known::{AGENT_MANAGER, WORK_NAME_ANNOTATION, WORK_NAMESPACE_ANNOTATION},
    work::Work,
};
use serde_json::Value;

use super::{
    member::rest::{self, RestMapping},
    object::{
        manifest::{ObjectKey, with_tracking_metadata},
        ownership::{Ownership, classify_ownership},
    },
    offspring,
    report::{namespace, redact::redact_secret_error},
};
use crate::{
    client::{ApiClient, RequestError},
    status::apis::DiscoveredApis,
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
    for offspring in offspring::of(&key, &sent) {
        let Err(failure) = offspring.try_in(member).await else {
            continue;
        };
        let subject = format!("{}: ", offspring.title);
        // Neither would keep the member's own controller from creating it.
        let is_inconclusive = [
            "cannot create resource",
            "serviceaccount \"default\" not found",
        ]
        .iter()
        .any(|text| failure.to_string().contains(text));
        if is_inconclusive {
            return unchecked(&format!("{subject}{failure}"));
        }
        return judge(&key, &subject, failure);
    }
    Finding::new(PreflightResult::Accepted, "")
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
