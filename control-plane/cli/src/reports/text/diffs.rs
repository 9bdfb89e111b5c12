//! How revisions differ from each other, and members from their manifests.

use evenkeel_control_plane_reports::live::LiveDiff;
use evenkeel_explain::copies::diff::Diff;
use evenkeel_interpreter::drift::fields::FieldChange;

use super::{join, some};
use crate::terminal::escape;

/// Returns the lines of a change, each after its sign and a space.
fn field_lines(field: &FieldChange) -> impl Iterator<Item = String> {
    let unified = field
        .lines
        .iter()
        .map(|line| match line.split_at_checked(1) {
            Some((sign, rest)) if sign != "@" => format!("{sign} {rest}"),
            _ => line.clone(),
        });
    let sides = [('-', &field.before), ('+', &field.after)]
        .into_iter()
        .filter(|_| field.lines.is_empty());
    let whole = sides.flat_map(|(sign, value)| {
        (value.iter().flat_map(|value| value.split('\n'))).map(move |line| format!("{sign} {line}"))
    });
    // A space at the end of a line could not be seen.
    unified
        .chain(whole)
        .map(|line| match line.strip_suffix(' ') {
            Some(rest) if rest.len() > 1 => format!("{rest}\\u0020"),
            _ => line,
        })
}

fn field(change: &FieldChange) -> impl Iterator<Item = String> {
    let lines =
        field_lines(change).map(|line| format!("    {}", escape(&line).replace('\t', "\\t")));
    [format!("    {}", change.path)].into_iter().chain(lines)
}

pub(crate) fn live(diff: &LiveDiff) -> String {
    let mut lines = Vec::new();
    for group in &diff.groups {
        let clusters = some(&group.clusters, group.clusters.len());
        lines.push(match (&*group.note, group.is_in_sync) {
            ("", true) => format!("{clusters}: In sync."),
            ("", _) => format!("{clusters}: The manifest (-) and the member (+) differ."),
            (note, _) => format!("{clusters}: {note}"),
        });
        lines.extend(group.difference.fields.iter().flat_map(field));
        for (manager, fields) in &group.difference.additions {
            lines.push(format!("  Set in the member by {manager}:"));
            lines.extend(fields.iter().flat_map(field));
        }
    }
    lines.extend((diff.omitted > 0).then(|| {
        format!(
            "{} more clusters were not asked. Name one with --cluster.",
            diff.omitted
        )
    }));
    lines.extend(
        lines
            .is_empty()
            .then(|| "No cluster has a manifest of it.".to_owned()),
    );
    join(lines)
}

pub(crate) fn diff(diff: &Diff) -> String {
    let mut lines = Vec::new();
    for group in &diff.groups {
        let (from, to) = (group.from, diff.revision);
        let change = if from == 0 {
            format!("Revision {to} is the first")
        } else {
            format!("Revision {from} → {to}")
        };
        lines.push(match &group.clusters[..] {
            _ if !diff.is_staged => format!(
                "No rollout is under way. The last change of the pod template was {from} → {to}:"
            ),
            [] => format!("{change}, before overrides:"),
            clusters => format!("{change} in {}:", some(clusters, clusters.len())),
        });
        lines.extend(
            group
                .objects
                .is_empty()
                .then(|| "  Nothing changes.".to_owned()),
        );
        for object in &group.objects {
            let by = if object.changed_by.is_empty() {
                String::new()
            } else {
                format!(", last edited by {}", object.changed_by)
            };
            lines.push(format!("  {} {}{by}", object.kind, object.name));
            lines.extend((!object.note.is_empty()).then(|| format!("    {}", object.note)));
            lines.extend(object.fields.iter().flat_map(field));
        }
    }
    lines.extend(
        lines
            .is_empty()
            .then(|| "No rollout is under way. Without one, only the pod templates of Deployments, StatefulSets and DaemonSets are compared, and this has no earlier one.".to_owned()),
    );
    join(lines)
}
