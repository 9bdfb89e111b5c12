//! The short way of the two changes that are most of all writes, applies and merge patches: what they cannot touch stays
//! the text that the store has.
//!
//! - The sets of fields in `managedFields`, which are half of a workload, are strings on the way.
//! - For a write of the status, the kind's [independent fields](crate::kind::Strategy::independent_fields) are taken out
//!   of both states and put back at the end, unless the patch has something else for them.
//!
//! Nobody outside may see such a state. So a dry run, the write that ends a deletion and whatever is refused go the whole
//! way of [`update::change`], which has the same outcome in every other case too.

use evenkeel_shared::json::parse::{EACH, Path, parse};
use serde_json::{Map, Value};

use super::{
    Answer, Call,
    update::{self, Candidate, Part, Source},
    write::{self, Attempt, States},
};
use crate::{
    object::{encode, meta},
    request::query::WriteOptions,
    server::Server,
    status::Failure,
};

const OWNED_FIELDS: Path = &["metadata", "managedFields", EACH, "fieldsV1"];

/// Objects and patches of more bytes may come near the [bounds](crate::object::bounds), which are those of the whole.
const LARGEST: usize = 256 << 10;

/// The fields that a write leaves out.
#[derive(Default)]
pub(super) struct Aside {
    paths: &'static [Path],
    /// For each, the text that the request has there.
    sent: Vec<Option<Value>>,
}

/// Reads a merge patch, without what is at these paths. `None`: it is not one for the short way.
pub(super) fn merge_patch(text: &[u8], paths: &'static [Path]) -> Option<(Value, Aside)> {
    if text.len() > LARGEST {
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
    // In a patch a null removes something, also where the stored object has the same text.
    let mut texts = sent.iter().flatten().filter_map(Value::as_str);
    if texts.any(|text| text.contains("null")) {
        return None;
    }
    Some((patch, Aside { paths, sent }))
}

/// One attempt to change an object. `None`: nothing was written, and it has to go the whole way.
pub(super) async fn change(
    server: &Server,
    call: &Call,
    options: &WriteOptions,
    part: Part,
    aside: Aside,
    next: impl FnOnce(&Value) -> Result<Candidate, Failure>,
) -> Option<Result<Answer, Failure>> {
    let current = server.store().get(&call.key(&call.name))?;
    if options.dry_run || current.json.len() > LARGEST {
        return None;
    }
    let mut verbatim = [&[OWNED_FIELDS], aside.paths].concat();
    let mut old = encode::decode_sparse(&current, &call.kind, &verbatim);
    let mut taken = Vec::new();
    for (path, sent) in std::iter::zip(aside.paths, aside.sent) {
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
    update::precondition(
        call,
        part,
        Source::Patch,
        &candidate.object,
        &old,
        current.revision,
    )
    .ok()?;
    let warnings = update::prepare(server, call, options, part, &mut candidate, &old).ok()?;
    let mut new = candidate.object;
    for (path, text) in taken {
        // A patch that removes what a field is in touches the field too.
        put(&mut new, path, text.clone())?;
        put(&mut old, path, text)?;
    }
    let states = States { old, new, verbatim };
    match write::store(server, call, options, &current, states).await {
        Ok(Attempt::Done(answer)) => Some(Ok(Answer {
            warnings: [candidate.warnings, warnings].concat(),
            ..answer
        })),
        Ok(Attempt::Again) => None,
        Err(failure) => Some(Err(failure)),
    }
}

/// The fields among which a path ends, and its name there.
fn place(object: &mut Value, path: Path) -> Option<(&mut Map<String, Value>, &'static str)> {
    let (name, above) = path.split_last()?;
    let parent = above.iter().try_fold(object, |at, name| at.get_mut(name))?;
    Some((parent.as_object_mut()?, name))
}

fn take(object: &mut Value, path: Path) -> Option<Value> {
    let (fields, name) = place(object, path)?;
    fields.remove(name)
}

fn put(object: &mut Value, path: Path, value: Value) -> Option<()> {
    let (fields, name) = place(object, path)?;
    fields.insert(name.into(), value);
    Some(())
}
