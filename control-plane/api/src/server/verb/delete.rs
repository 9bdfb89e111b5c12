//! The delete and deletecollection verbs.

use std::sync::Arc;

use evenkeel_shared::field::FieldError;
use evenkeel_store::{Change, CommitError, Object, Precondition};
use http::StatusCode;
use serde_json::{Value, json};

use super::{Answer, Call, list, update, write};
use crate::{
    builtin, clock,
    object::{encode, meta},
    protobuf,
    protobuf::Decoder,
    render::response::Page,
    request::{
        body,
        body::Media,
        query,
        query::{ListOptions, Query},
    },
    server::Server,
    status::Failure,
};

/// The finalizer that makes an owner wait for its dependents.
pub(crate) const FOREGROUND: &str = "foregroundDeletion";
/// The finalizer that orphans the dependents of an owner.
pub(crate) const ORPHAN: &str = "orphan";

/// The propagation policy of a deletion.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Propagation {
    Background,
    Foreground,
    Orphan,
}

/// The options of a delete.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct DeleteOptions {
    pub dry_run: bool,
    pub propagation: Option<Propagation>,
    /// The precondition on the object's UID.
    pub uid: Option<String>,
    /// The precondition on the object's resourceVersion.
    pub resource_version: Option<String>,
}

impl DeleteOptions {
    /// Parses the options from the body, or from the query if there is no body.
    pub fn parse(query: &Query, media: Media, text: &[u8]) -> Result<Self, Failure> {
        if text.is_empty() {
            return Self::from_query(query);
        }
        let mut value = match media {
            Media::Json => body::json(text).map_err(|why| body::no_version(&why)),
            Media::Yaml => body::yaml(text),
            Media::Protobuf => protobuf::delete_options(text),
            _ => return Err(body::unsupported_media()),
        }
        .map_err(Failure::bad_request)?;
        let mut options = Self::from_value(&mut value)?;
        // If there is a body, `dryRun` is the only query parameter that applies.
        options.dry_run |= query.all("dryRun").any(|value| value == "All");
        Ok(options)
    }

    fn from_query(query: &Query) -> Result<Self, Failure> {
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

    pub fn from_value(value: &mut Value) -> Result<Self, Failure> {
        if !value.is_object() {
            return Err(Failure::bad_request(body::no_object(value)));
        }
        let text = |field: &str| value[field].as_str().unwrap_or_default();
        if !matches!(text("kind"), "" | "DeleteOptions") {
            let version = match text("apiVersion") {
                "" => "meta.k8s.io/v1",
                version => version,
            };
            let why = body::not_registered(text("kind"), version);
            return Err(Failure::bad_request(why));
        }
        if let Some(message) = Decoder::of("meta/v1", "DeleteOptions").and_then(Decoder::message) {
            builtin::read(message, value)
                .map_err(|mismatch| Failure::bad_request(mismatch.to_string()))?;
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
    ) -> Result<Self, Failure> {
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
                    Propagation::Orphan
                } else {
                    Propagation::Background
                }
            }),
            Some("Background") => Some(Propagation::Background),
            Some("Foreground") => Some(Propagation::Foreground),
            Some("Orphan") => Some(Propagation::Orphan),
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
            Err(Failure::options("DeleteOptions", &errors))
        }
    }
}

/// Deletes an object, or sets its deletionTimestamp if it has finalizers.
pub(crate) async fn delete(
    server: &Server,
    call: &Call,
    options: &DeleteOptions,
) -> Result<Answer, Failure> {
    let key = call.key(&call.name);
    for _ in 0..write::ATTEMPTS {
        let Some(current) = server.store().get(&key) else {
            return Err(call.not_found(&call.name));
        };
        if let Some(answer) = attempt(server, call, options, &current).await? {
            return Ok(answer);
        }
    }
    Err(call.modified(&call.name))
}

/// Makes one attempt to delete an object. Returns `None` on a write conflict.
async fn attempt(
    server: &Server,
    call: &Call,
    options: &DeleteOptions,
    current: &Arc<Object>,
) -> Result<Option<Answer>, Failure> {
    let kind = &call.kind;
    let old = encode::decode(current, kind);
    preconditions(call, options, &old)?;
    kind.strategy
        .validate_delete(&call.context(options.dry_run), &old)?;
    write::admit(server, call, "delete", Some(&old), None)?;
    let unsaid = kind
        .strategy
        .orphans_by_default()
        .filter(|_| options.propagation.is_none());
    let propagation = options.propagation.or(unsaid.map(|_| Propagation::Orphan));
    let warning = unsaid.filter(|text| !text.is_empty());
    let warnings = warning.map(str::to_owned).into_iter().collect();
    let mut new = old.clone();
    meta::set_finalizers(&mut new, finalizers(&old, propagation));
    let held = !meta::finalizers(&new).is_empty();
    let again = meta::is_terminating(&old);
    if again && meta::finalizers(&new) == meta::finalizers(&old) {
        return Ok(Some(Answer::stored(Arc::clone(current))));
    }
    if held || kind.strategy.holds_deletion(&old) {
        if !again {
            meta::set(&mut new, "deletionTimestamp", clock::seconds(call.now));
            if held {
                meta::set(&mut new, "deletionGracePeriodSeconds", 0);
            }
            if kind.generation && kind.strategy.deletion_bumps_generation() {
                meta::set(&mut new, "generation", update::generation(&old) + 1);
            }
            kind.strategy.begin_delete(&mut new);
        }
        if options.dry_run {
            return Ok(Some(Answer {
                warnings,
                ..Answer::value(new)
            }));
        }
        let change = Change::Put(encode::encode(&new, kind));
        let precondition = Precondition::At(current.revision);
        return match write::commit(server, call, current.key.clone(), precondition, change).await {
            Ok(object) => Ok(Some(Answer {
                warnings,
                ..Answer::stored(object)
            })),
            Err(CommitError::Conflict { .. }) => Ok(None),
            Err(error) => Err(write::not_committed(error)),
        };
    }
    let mut last = old;
    if kind.strategy.is_stopped_first() {
        meta::set(&mut last, "deletionTimestamp", clock::seconds(call.now));
        meta::set(&mut last, "deletionGracePeriodSeconds", 0);
        let generation = update::generation(&last) + 1;
        meta::set(&mut last, "generation", generation);
    }
    if !options.dry_run {
        let precondition = Precondition::At(current.revision);
        match write::commit(
            server,
            call,
            current.key.clone(),
            precondition,
            Change::Delete,
        )
        .await
        {
            Ok(gone) => meta::set(&mut last, "resourceVersion", gone.revision.to_string()),
            Err(CommitError::Conflict { .. }) => return Ok(None),
            Err(error) => return Err(write::not_committed(error)),
        }
    }
    if !kind.delete_answers_object {
        last = deleted(call, &last);
    }
    Ok(Some(Answer {
        warnings,
        ..Answer::value(last)
    }))
}

fn preconditions(call: &Call, options: &DeleteOptions, old: &Value) -> Result<(), Failure> {
    let kind = &call.kind;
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
        Some(why) => Err(Failure::conflict(kind.group, kind.kind, &call.name, &why)),
        None => Ok(()),
    }
}

/// Returns an object's finalizers, adjusted for the propagation policy.
fn finalizers(old: &Value, propagation: Option<Propagation>) -> Vec<Value> {
    let mut finalizers = meta::finalizers(old);
    match propagation {
        None => {}
        Some(propagation) => {
            let wanted = match propagation {
                Propagation::Background => None,
                Propagation::Foreground => Some(FOREGROUND),
                Propagation::Orphan => Some(ORPHAN),
            };
            finalizers.retain(|finalizer| {
                Some(*finalizer) == wanted || !matches!(*finalizer, FOREGROUND | ORPHAN)
            });
            if let Some(wanted) = wanted.filter(|wanted| !finalizers.contains(wanted)) {
                finalizers.push(wanted);
            }
        }
    }
    finalizers.into_iter().map(Value::from).collect()
}

/// Returns the Status of a completed deletion.
fn deleted(call: &Call, old: &Value) -> Value {
    let mut details = json!({
        "name": call.name,
        "kind": call.kind.plural,
        "uid": meta::uid(old),
    });
    if !call.kind.group.is_empty() {
        details["group"] = call.kind.group.into();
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
    call: &Call,
    selection: &ListOptions,
    options: &DeleteOptions,
) -> Result<(Page, Vec<String>), Failure> {
    let page = list::list(server, call, selection).await?;
    let mut warnings = Vec::new();
    for object in &page.objects {
        let mut one = call.clone();
        object.key.name().clone_into(&mut one.name);
        one.namespace = object.key.namespace().map(str::to_owned);
        match delete(server, &one, options).await {
            Ok(answer) => {
                for warning in answer.warnings {
                    if !warnings.contains(&warning) {
                        warnings.push(warning);
                    }
                }
            }
            Err(failure) if failure.code == StatusCode::NOT_FOUND => {}
            Err(failure) => return Err(failure),
        }
    }
    Ok((page, warnings))
}
