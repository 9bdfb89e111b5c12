//! Lists of names in messages.

/// The most names that a message lists.
const MAX_LISTED: usize = 5;

/// Lists the first few names as in a sentence, and counts the others.
pub fn listed<'a>(names: impl IntoIterator<Item = &'a str>) -> String {
    let names = Vec::from_iter(names);
    match names.split_last() {
        Some((last, first)) if (1..MAX_LISTED).contains(&first.len()) => {
            format!("{} and {last}", first.join(", "))
        }
        _ => join_truncated(names.into_iter().map(str::to_owned).collect()),
    }
}

/// Joins the first few items, and counts the others.
pub fn join_truncated(mut items: Vec<String>) -> String {
    let more = items.len().saturating_sub(MAX_LISTED);
    items.truncate(MAX_LISTED);
    match more {
        0 => items.join(", "),
        more => format!("{} and {more} more", items.join(", ")),
    }
}

/// Formats a policy's name as `namespace/name`, or as `name` for a cluster-wide policy.
pub fn full_name(namespace: &str, name: &str) -> String {
    match namespace {
        "" => name.to_owned(),
        namespace => format!("{namespace}/{name}"),
    }
}
