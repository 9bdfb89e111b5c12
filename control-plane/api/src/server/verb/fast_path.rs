//! The fast path for the most frequent writes: server-side apply, merge patch and a controller's status. Fields that the write cannot affect remain
//! raw JSON from the store.
//!
//! - The field sets in `managedFields`, which are half the size of a workload, are kept as strings.
//! - For a status write, the kind's [independent fields](crate::kind::Strategy::independent_fields) are removed from the old
//!   and new object and restored at the end, unless the patch has different values for them.
//!
//! Clients must never see such a partly decoded object. So a dry run, a write to a terminating object, one that an admission policy
//! reads and any rejected write take the slow path, [`update::change`], which gives the same result in all other cases too.

use evenkeel_shared::json::parse::{EACH, Path, parse};
use serde_json::{Map, Value};

use super::{
    ObjectResponse, ResourceRequest,
    update::{self, Candidate, UpdateSource, WriteTarget},
    write::{self, AttemptResult, ObjectUpdate},
};
use crate::{
    admission_policy::enforcer::Review,
    kind::Kind,
    object::{encode, meta},
    request::query::WriteOptions,
    server::Server,
    status::StatusError,
};

const OWNED_FIELDS: Path = &["metadata", "managedFields", EACH, "fieldsV1"];

/// Larger objects and patches of clients take the slow path: they may approach the size limits, which apply to the whole object.
const MAX_BYTES: usize = 256 << 10;

/// The fields that the fast path does not decode.
#[derive(Default)]
pub(super) struct SkippedFields {
    paths: &'static [Path],
    /// For each path, the raw JSON that the request has there.
    sent: Vec<Option<Value>>,
}

impl SkippedFields {
    /// Returns the fields that a replacement of the whole status leaves as they are.
    pub(crate) fn beside_status(kind: &Kind) -> Self {
        let all = kind.strategy.independent_fields();
        let count = all.iter().take_while(|path| path[0] != "status").count();
        Self {
            paths: &all[..count],
            sent: vec![None; count],
        }
    }
}

/// Parses a merge patch and splits off the values at `paths`. Returns `None` if the patch needs the slow path.
pub(super) fn merge_patch(text: &[u8], paths: &'static [Path]) -> Option<(Value, SkippedFields)> {
    if text.len() > MAX_BYTES {
        return None;
    }
    let mut patch = parse(text, paths)
        .ok()
        .filter(|parsed| !parsed.repeats)?
        .value;
    if !patch.is_object() || patch["metadata"].get("managedFields").is_some() {
        return None;
    }
    let sent: Vec<_> = paths.iter().map(|path| take(&mut patch, path)).collect();
    // A null in a merge patch removes a field, even if the stored object has the same JSON.
    let mut texts = sent.iter().flatten().filter_map(Value::as_str);
    if texts.any(|text| text.contains("null")) {
        return None;
    }
    Some((patch, SkippedFields { paths, sent }))
}

/// Makes one attempt to update an object. Returns `None` if nothing was written and the slow path is needed.
pub(super) async fn change(
    server: &Server,
    request: &ResourceRequest,
    options: &WriteOptions,
    part: WriteTarget,
    skipped: SkippedFields,
    next: impl FnOnce(&Value) -> Result<Candidate, StatusError>,
) -> Option<Result<ObjectResponse, StatusError>> {
    let current = server.store().get(&request.key(&request.name))?;
    if options.dry_run || (request.is_external && current.json.len() > MAX_BYTES) {
        return None;
    }
    if Review::of(server, request, "UPDATE", &request.name).is_some() {
        return None;
    }
    let mut verbatim = [&[OWNED_FIELDS], skipped.paths].concat();
    let mut old = encode::decode_sparse(&current, &request.kind, &verbatim);
    let mut taken = Vec::new();
    for (path, sent) in std::iter::zip(skipped.paths, skipped.sent) {
        match take(&mut old, path) {
            stored if sent.is_some() && sent != stored => return None,
            Some(stored) => taken.push((*path, stored)),
            None => verbatim.retain(|other| other != path),
        }
    }
    if meta::is_terminating(&old) {
        return None;
    }
    let mut candidate = next(&old).ok()?;
    update::check_preconditions(
        request,
        part,
        UpdateSource::Patch,
        &candidate.object,
        &old,
        current.revision,
    )
    .ok()?;
    let warnings = update::prepare(server, request, options, part, &mut candidate, &old).ok()?;
    let mut new = candidate.object;
    for (path, text) in taken {
        // A patch that removes the field's parent affects the field too, and needs the slow path.
        put(&mut new, path, text.clone())?;
        put(&mut old, path, text)?;
    }
    let states = ObjectUpdate {
        old,
        new,
        verbatim,
        sent: candidate.sent,
    };
    match write::store(server, request, options, &current, states).await {
        Ok(AttemptResult::Done(response)) => Some(Ok(ObjectResponse {
            warnings: [candidate.warnings, warnings].concat(),
            ..response
        })),
        Ok(AttemptResult::Conflict) => None,
        Err(status_error) => Some(Err(status_error)),
    }
}

/// Returns the map that contains the last segment of `path`, and that segment.
fn parent_and_key(
    object: &mut Value,
    path: Path,
) -> Option<(&mut Map<String, Value>, &'static str)> {
    let (name, above) = path.split_last()?;
    let parent = above.iter().try_fold(object, |at, name| at.get_mut(name))?;
    Some((parent.as_object_mut()?, name))
}

fn take(object: &mut Value, path: Path) -> Option<Value> {
    let (fields, name) = parent_and_key(object, path)?;
    fields.remove(name)
}

fn put(object: &mut Value, path: Path, value: Value) -> Option<()> {
    let (fields, name) = parent_and_key(object, path)?;
    fields.insert(name.into(), value);
    Some(())
}
