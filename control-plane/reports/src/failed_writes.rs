//! Lists the writes of the control plane's own controllers that keep failing.

use evenkeel_api::failed_writes::FailedWrite;

use super::{Reader, status::Problem};

/// Returns a problem for each failing write to an object that a user may read.
pub(super) fn problems(
    reader: &Reader<'_>,
    namespace: &str,
    failed: Vec<FailedWrite>,
) -> Vec<Problem> {
    // That is one problem, which everyone is shown.
    if reader.reports.census.store.write_failure().is_some() {
        return Vec::new();
    }
    let mut problems = Vec::new();
    for write in failed {
        let own_namespace = write.key.namespace().unwrap_or_default();
        let is_in_scope = namespace.is_empty() || own_namespace == namespace;
        if is_in_scope
            && write.kind != "Event"
            && reader.may("get", &write.key.resource, own_namespace, write.key.name())
        {
            problems.push(Problem {
                kind: write.kind.to_owned(),
                namespace: own_namespace.to_owned(),
                name: write.key.name().to_owned(),
                state: "WriteFailed".to_owned(),
                message: format!(
                    "The control plane cannot write it, so what it shows may be out of date: {}",
                    write.message
                ),
                since: Some(write.since),
                next_step: "Remove the cause. The write is tried again".to_owned(),
                ..Problem::default()
            });
        }
    }
    problems
}
