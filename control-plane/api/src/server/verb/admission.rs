//! Judges the object of a write: the admission chain, validation, warnings and the admission policies.

use serde_json::{Value, json};

use super::{ResourceRequest, scale};
use crate::{
    admission_policy::enforcer::Review,
    object::{limits, meta, validate},
    request::query::WriteOptions,
    server::Server,
    status::StatusError,
};

/// Validates a whole object, and the update if `old` is given.
pub(crate) fn check(
    request: &ResourceRequest,
    new: &Value,
    old: Option<&Value>,
) -> Result<(), StatusError> {
    let kind = &request.kind;
    limits::check(new, old, request.is_external)?;
    let mut errors = validate::metadata(new, kind);
    if let Some(old) = old {
        errors.extend(validate::metadata_update(new, old, kind));
    }
    match (request.subresource.as_deref(), old) {
        (Some(part), Some(old)) => {
            kind.strategy.check_part(part, new, old, &mut errors);
            if part == "status" && request.is_external {
                kind.strategy.check_reported(new, old, &mut errors);
            }
        }
        _ => kind.strategy.check(new, old, &mut errors),
    }
    if errors.is_empty() {
        return Ok(());
    }
    // A kind that serves another group's objects reports errors under that group.
    let group = kind.home.map_or(kind.group, |(group, _)| group);
    Err(StatusError::invalid(
        group,
        kind.kind,
        meta::name(new),
        &errors,
    ))
}

/// Runs the admission chain. `new` is `None` for a deletion.
pub(crate) fn admit(
    server: &Server,
    request: &ResourceRequest,
    verb: &str,
    old: Option<&Value>,
    mut new: Option<&mut Value>,
) -> Result<(), StatusError> {
    if server.admissions().is_empty() {
        return Ok(());
    }
    let mut attributes = request.attributes.clone();
    verb.clone_into(&mut attributes.verb);
    if let Some(new) = new.as_deref() {
        meta::name(new).clone_into(&mut attributes.name);
    }
    for admission in server.admissions() {
        admission.admit(&request.user, &attributes, old, new.as_deref_mut())?;
    }
    Ok(())
}

/// Runs the admission policies on a valid object, and returns their warnings. `old` is `None` for a create.
pub(crate) fn review(
    server: &Server,
    request: &ResourceRequest,
    options: &WriteOptions,
    new: &Value,
    old: Option<&Value>,
) -> Result<Vec<String>, StatusError> {
    let operation = if old.is_some() { "UPDATE" } else { "CREATE" };
    let Some(review) = Review::of(server, request, operation, meta::name(new)) else {
        return Ok(Vec::new());
    };
    let mut sent_options = json!({"fieldManager": options.field_manager});
    if options.dry_run {
        sent_options["dryRun"] = json!(["All"]);
    }
    let old = old.unwrap_or(&Value::Null);
    if request.subresource.as_deref() == Some("scale") {
        let [new, old] = [new, old].map(|object| scale::of(object, &request.kind));
        return review.run(&new, &old, &sent_options);
    }
    review.run(new, old, &sent_options)
}

/// Returns the warnings of the kind and of the admission chain about an object that is written.
pub(crate) fn warnings(
    server: &Server,
    request: &ResourceRequest,
    new: &Value,
    old: Option<&Value>,
    is_dry_run: bool,
) -> Vec<String> {
    let mut warnings = request.kind.strategy.warnings(new, old);
    for admission in server.admissions() {
        warnings.extend(admission.warnings(&request.attributes, new));
        if is_dry_run && request.is_external {
            warnings.extend(admission.dry_run_warnings(&request.user, &request.attributes, new));
        }
    }
    warnings
}
