//! The delete and deletecollection verbs.

use std::sync::Arc;

use evenkeel_shared::field::FieldError;
use evenkeel_store::{Change, CommitError, Object, Precondition};
use http::StatusCode;
use serde_json::{Value, json};

use super::{ObjectResponse, ResourceRequest, admission, list, update, write};
use crate::{
    admission_policy::enforcer::Review,
    builtin, clock,
    object::{encode, meta},
    protobuf,
    protobuf::Decoder,
    render::response::Page,
    request::{
        body,
        body::MediaType,
        query,
        query::{ListOptions, Query},
    },
    server::Server,
    status::StatusError,
};

/// The finalizer that makes an owner wait for its dependents.
pub(crate) const FOREGROUND: &str = "foregroundDeletion";
/// The finalizer that orphans the dependents of an owner.
pub(crate) const ORPHAN: &str = "orphan";

/// On an object whose kind orphans by default: the client has asked for that.
pub(crate) const ORPHAN_REQUESTED: &str = "api.evenkeel.io/orphan-requested";

/// The propagation policy of a deletion.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PropagationPolicy {
    Background,
    Foreground,
    Orphan,
}

/// The options of a delete.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct DeleteOptions {
    pub dry_run: bool,
    pub propagation: Option<PropagationPolicy>,
    /// The precondition on the object's UID.
    pub uid: Option<String>,
    /// The precondition on the object's resourceVersion.
    pub resource_version: Option<String>,
}

impl DeleteOptions {
    /// Parses the options from the body, or from the query if there is no body.
    pub(crate) fn parse(query: &Query, media: MediaType, text: &[u8]) -> Result<Self, StatusError> {
        if text.is_empty() {
            return Self::from_query(query);
        }
        let mut value = match media {
            MediaType::Json => body::json(text).map_err(|why| body::version_kind_message(&why)),
            MediaType::Yaml => body::yaml(text),
            MediaType::Protobuf => protobuf::delete_options(text),
            _ => return Err(body::unsupported_media()),
        }
        .map_err(StatusError::bad_request)?;
        let mut options = Self::from_value(&mut value)?;
        // If there is a body, `dryRun` is the only query parameter that applies.
        options.dry_run |= query.all("dryRun").any(|value| value == "All");
        Ok(options)
    }

    /// Returns the options as admission policies read them.
    fn as_sent(&self) -> Value {
        let propagation = self.propagation.map(|policy| format!("{policy:?}"));
        let mut options = json!({"propagationPolicy": propagation});
        if self.dry_run {
            options["dryRun"] = json!(["All"]);
        }
        options
    }

    fn from_query(query: &Query) -> Result<Self, StatusError> {
        query.number("gracePeriodSeconds")?;
        let orphan = query
            .get("orphanDependents")
            .map(|_| query.flag("orphanDependents"));
        let dry_run = query.all("dryRun").collect::<Vec<_>>();
        Self::checked(
            &dry_run,
            orphan,
            query
                .get("propagationPolicy")
                .filter(|policy| !policy.is_empty()),
        )
    }

    pub(crate) fn from_value(value: &mut Value) -> Result<Self, StatusError> {
        if !value.is_object() {
            return Err(StatusError::bad_request(body::not_an_object_message(value)));
        }
        let text = |field: &str| value[field].as_str().unwrap_or_default();
        if !matches!(text("kind"), "" | "DeleteOptions") {
            let version = match text("apiVersion") {
                "" => "meta.k8s.io/v1",
                version => version,
            };
            let why = body::not_registered(text("kind"), version);
            return Err(StatusError::bad_request(why));
        }
        if let Some(message) = Decoder::of("meta/v1", "DeleteOptions").and_then(Decoder::message) {
            builtin::read(message, value)
                .map_err(|mismatch| StatusError::bad_request(mismatch.to_string()))?;
        }
        let dry_run = value["dryRun"]
            .as_array()
            .into_iter()
            .flatten()
            .filter_map(Value::as_str)
            .collect::<Vec<_>>();
        let mut options = Self::checked(
            &dry_run,
            value["orphanDependents"].as_bool(),
            value["propagationPolicy"].as_str(),
        )?;
        let precondition = |field: &str| value["preconditions"][field].as_str().map(str::to_owned);
        options.uid = precondition("uid");
        options.resource_version = precondition("resourceVersion");
        Ok(options)
    }

    fn checked(
        dry_run: &[&str],
        orphan: Option<bool>,
        policy: Option<&str>,
    ) -> Result<Self, StatusError> {
        let mut errors = Vec::new();
        if let (Some(_), Some(policy)) = (orphan, policy) {
            errors.push(FieldError::invalid(
                "propagationPolicy",
                &json!(policy),
                "orphanDependents and deletionPropagation cannot be both set",
            ));
        }
        let propagation = match policy {
            None => orphan.map(|orphan| {
                if orphan {
                    PropagationPolicy::Orphan
                } else {
                    PropagationPolicy::Background
                }
            }),
            Some("Background") => Some(PropagationPolicy::Background),
            Some("Foreground") => Some(PropagationPolicy::Foreground),
            Some("Orphan") => Some(PropagationPolicy::Orphan),
            Some(other) => {
                errors.push(FieldError::not_supported(
                    "propagationPolicy",
                    &json!(other),
                    &["Foreground", "Background", "Orphan", "nil"],
                ));
                None
            }
        };
        let dry_run = query::dry_run(dry_run, &mut errors);
        if errors.is_empty() {
            Ok(Self {
                dry_run,
                propagation,
                ..Self::default()
            })
        } else {
            Err(StatusError::options("DeleteOptions", &errors))
        }
    }
}

/// Deletes an object, or sets its deletionTimestamp if it has finalizers.
pub(crate) async fn delete(
    server: &Server,
    request: &ResourceRequest,
    options: &DeleteOptions,
) -> Result<ObjectResponse, StatusError> {
    let key = request.key(&request.name);
    for _ in 0..write::MAX_ATTEMPTS {
        let Some(current) = server.store().get(&key) else {
            return Err(request.not_found(&request.name));
        };
        if let Some(response) = try_delete(server, request, options, &current).await? {
            return Ok(response);
        }
    }
    Err(request.conflict_error(&request.name))
}

/// Makes one attempt to delete an object. Returns `None` on a write conflict.
async fn try_delete(
    server: &Server,
    request: &ResourceRequest,
    options: &DeleteOptions,
    current: &Arc<Object>,
) -> Result<Option<ObjectResponse>, StatusError> {
    let kind = &request.kind;
    let old = encode::decode(current, kind);
    check_preconditions(request, options, &old)?;
    kind.strategy
        .validate_delete(&request.context(options.dry_run), &old)?;
    admission::admit(server, request, "delete", Some(&old), None)?;
    let default_orphan_warning = kind
        .strategy
        .orphans_by_default()
        .filter(|_| options.propagation.is_none());
    let propagation = options
        .propagation
        .or(default_orphan_warning.map(|_| PropagationPolicy::Orphan));
    let warning = default_orphan_warning.filter(|text| !text.is_empty());
    let mut warnings = Vec::from_iter(warning.map(str::to_owned));
    if let Some(review) = Review::of(server, request, "DELETE", meta::name(&old)) {
        warnings.extend(review.run(&Value::Null, &old, &options.as_sent())?);
    }
    let mut new = old.clone();
    meta::set_finalizers(&mut new, finalizers(&old, propagation));
    if propagation == Some(PropagationPolicy::Orphan) {
        kind.strategy.orphan(&mut new);
        if options.propagation.is_some() && kind.strategy.orphans_by_default().is_some() {
            new["metadata"]["annotations"][ORPHAN_REQUESTED] = "true".into();
        }
    } else if request.is_external {
        for admission in server.admissions() {
            warnings.extend(admission.deletion_warnings(&request.attributes, &old));
        }
    }
    let has_finalizers = !meta::finalizers(&new).is_empty();
    let was_terminating = meta::is_terminating(&old);
    if was_terminating && meta::finalizers(&new) == meta::finalizers(&old) {
        return Ok(Some(ObjectResponse {
            warnings,
            ..ObjectResponse::stored(Arc::clone(current))
        }));
    }
    if has_finalizers || kind.strategy.holds_deletion(&old) {
        if !was_terminating {
            meta::set(
                &mut new,
                "deletionTimestamp",
                clock::format_rfc3339(request.now),
            );
            if has_finalizers {
                meta::set(&mut new, "deletionGracePeriodSeconds", 0);
            }
            if kind.generation && kind.strategy.deletion_bumps_generation() {
                meta::set(&mut new, "generation", update::generation(&old) + 1);
            }
            kind.strategy.begin_delete(&mut new);
        }
        if options.dry_run {
            return Ok(Some(ObjectResponse {
                warnings,
                ..ObjectResponse::value(new)
            }));
        }
        let change = Change::Put(encode::encode(&new, kind));
        let precondition = Precondition::At(current.revision);
        return match write::commit(server, request, current.key.clone(), precondition, change).await
        {
            Ok(object) => Ok(Some(ObjectResponse {
                warnings,
                ..ObjectResponse::stored(object)
            })),
            Err(CommitError::Conflict { .. }) => Ok(None),
            Err(error) => Err(write::commit_error(error)),
        };
    }
    let mut last = old;
    if kind.strategy.is_stopped_first() {
        meta::set(
            &mut last,
            "deletionTimestamp",
            clock::format_rfc3339(request.now),
        );
        meta::set(&mut last, "deletionGracePeriodSeconds", 0);
        let generation = update::generation(&last) + 1;
        meta::set(&mut last, "generation", generation);
    }
    if !options.dry_run {
        let precondition = Precondition::At(current.revision);
        match write::commit(
            server,
            request,
            current.key.clone(),
            precondition,
            Change::Delete,
        )
        .await
        {
            Ok(gone) => meta::set(&mut last, "resourceVersion", gone.revision.to_string()),
            Err(CommitError::Conflict { .. }) => return Ok(None),
            Err(error) => return Err(write::commit_error(error)),
        }
    }
    if !kind.delete_answers_object {
        last = success_status(request, &last);
    }
    Ok(Some(ObjectResponse {
        warnings,
        ..ObjectResponse::value(last)
    }))
}

fn check_preconditions(
    request: &ResourceRequest,
    options: &DeleteOptions,
    old: &Value,
) -> Result<(), StatusError> {
    let kind = &request.kind;
    let mut why = None;
    if let Some(uid) = &options.uid
        && uid != meta::uid(old)
    {
        why = Some(format!(
            "the UID in the precondition ({uid}) does not match the UID in record ({}). The object might have been deleted and then recreated",
            meta::uid(old)
        ));
    } else if let Some(version) = &options.resource_version
        && version != meta::resource_version(old)
    {
        why = Some(format!(
            "the ResourceVersion in the precondition ({version}) does not match the ResourceVersion in record ({}). The object might have been modified",
            meta::resource_version(old)
        ));
    }
    match why {
        // kube-apiserver names the Kind here, not the plural.
        Some(why) => Err(StatusError::conflict(
            kind.group,
            kind.kind,
            &request.name,
            &why,
        )),
        None => Ok(()),
    }
}

/// Returns an object's finalizers, adjusted for the propagation policy.
fn finalizers(old: &Value, propagation: Option<PropagationPolicy>) -> Vec<Value> {
    let mut finalizers = meta::finalizers(old);
    match propagation {
        None => {}
        Some(propagation) => {
            let required = match propagation {
                PropagationPolicy::Background => None,
                PropagationPolicy::Foreground => Some(FOREGROUND),
                PropagationPolicy::Orphan => Some(ORPHAN),
            };
            finalizers.retain(|finalizer| {
                Some(*finalizer) == required || !matches!(*finalizer, FOREGROUND | ORPHAN)
            });
            if let Some(required) = required.filter(|required| !finalizers.contains(required)) {
                finalizers.push(required);
            }
        }
    }
    finalizers.into_iter().map(Value::from).collect()
}

/// Returns the Status of a completed deletion.
fn success_status(request: &ResourceRequest, old: &Value) -> Value {
    let mut details = json!({
        "name": request.name,
        "kind": request.kind.plural,
        "uid": meta::uid(old),
    });
    if !request.kind.group.is_empty() {
        details["group"] = request.kind.group.into();
    }
    json!({
        "kind": "Status",
        "apiVersion": "v1",
        "metadata": {},
        "status": "Success",
        "details": details,
    })
}

/// Deletes the selected objects one by one. Returns the list from before the deletions, and the warnings.
pub(crate) async fn collection(
    server: &Server,
    request: &ResourceRequest,
    selection: &ListOptions,
    options: &DeleteOptions,
) -> Result<(Page, Vec<String>), StatusError> {
    let page = list::list(server, request, selection).await?;
    let mut warnings = Vec::new();
    for object in &page.objects {
        let mut one = request.clone();
        object.key().name().clone_into(&mut one.name);
        one.namespace = object.key().namespace().map(str::to_owned);
        match delete(server, &one, options).await {
            Ok(response) => {
                for warning in response.warnings {
                    if !warnings.contains(&warning) {
                        warnings.push(warning);
                    }
                }
            }
            Err(status_error) if status_error.code == StatusCode::NOT_FOUND => {}
            Err(status_error) => return Err(status_error),
        }
    }
    Ok((page, warnings))
}
