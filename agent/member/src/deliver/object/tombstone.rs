//! Guards against stale deletions: only a Work that is at least as new as an object may remove it.
//!
//! Every object is annotated with its Work's uid and resourceVersion at the first apply. A control plane that was restored
//! from a backup may hold a deletion or a manifest list from before that apply, and such a Work removes nothing.

use evenkeel_shared::{well_known::PLACED_BY_ANNOTATION, work::Work};
use serde_json::{Value, json};

use super::versions::work_version;

/// Adds the annotation to a manifest. An object that this Work applied before keeps its value, so that an otherwise unchanged
/// apply stays a no-op.
pub(crate) fn annotate(manifest: &mut Value, work: &Work, live: Option<&Value>) {
    let uid = work.metadata.uid.as_deref().unwrap_or_default();
    let existing = live.and_then(read).filter(|(by, _)| *by == uid);
    let revision = existing.map_or_else(|| work_version(work), |(_, revision)| revision);
    manifest["metadata"]["annotations"][PLACED_BY_ANNOTATION] = json!(format!("{uid}/{revision}"));
}

fn read(live: &Value) -> Option<(&str, u64)> {
    let text = live["metadata"]["annotations"][PLACED_BY_ANNOTATION].as_str()?;
    let (uid, revision) = text.rsplit_once('/')?;
    Some((uid, revision.parse().ok()?))
}

/// Returns whether a Work is at least as new as the object's annotation. Objects of older agents have none, and always pass.
pub(crate) fn is_newer(work: &Work, live: &Value) -> bool {
    read(live).is_none_or(|(_, applied)| work_version(work) >= applied)
}

/// Returns the revision of the Work that first applied an object, or 0.
pub(crate) fn revision(live: &Value) -> u64 {
    read(live).map_or(0, |(_, revision)| revision)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn work(uid: &str, revision: u64) -> Work {
        let mut work = Work::default();
        work.metadata.uid = Some(uid.into());
        work.metadata.resource_version = Some(revision.to_string());
        work
    }

    #[test]
    fn an_older_work_removes_nothing() {
        let mut applied = json!({"metadata": {"annotations": {}}});
        annotate(&mut applied, &work("two", 400), None);
        for (name, remover, expected) in [
            ("deletion of the same Work", work("two", 500), true),
            ("deletion of an earlier Work", work("one", 290), false),
            ("an older manifest list", work("two", 300), false),
            ("a later Work", work("three", 600), true),
        ] {
            assert_eq!(is_newer(&remover, &applied), expected, "{name}");
        }
        assert!(is_newer(&work("one", 1), &json!({"metadata": {}})));
    }

    #[test]
    fn the_annotation_changes_only_with_the_work_uid() {
        let text = |object: &Value| object["metadata"]["annotations"][PLACED_BY_ANNOTATION].clone();
        let mut first = json!({"metadata": {"annotations": {}}});
        annotate(&mut first, &work("one", 7), None);
        assert_eq!(text(&first), "one/7");
        let mut again = json!({"metadata": {"annotations": {}}});
        annotate(&mut again, &work("one", 9), Some(&first));
        assert_eq!(text(&again), "one/7");
        annotate(&mut again, &work("two", 9), Some(&first));
        assert_eq!(text(&again), "two/9");
    }
}
