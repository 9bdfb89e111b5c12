//! Reads a YAML document, and edits its text in time that grows with its length alone. All that the edits do not name is kept.

mod outline;
mod writer;

use evenkeel_shared::json::parse::Untrusted;
use serde_json::Value;

use self::outline::{Change, Entry};
use super::{
    in_place::{Edit, Segment},
    patch::Operation,
};

/// Returns the value of a document, or the reason why it has none.
pub(super) fn read(text: &str) -> Result<Value, String> {
    // The text is no larger than an object, so only what its aliases expand to needs a limit. The parser's own one stays.
    let options = serde_saphyr::options! {
        budget: serde_saphyr::budget! {
            max_aliases: usize::MAX,
            max_anchors: usize::MAX,
            max_merge_keys: usize::MAX,
            max_events: usize::MAX,
            max_nodes: usize::MAX,
            enforce_alias_anchor_ratio: false,
        },
    };
    match serde_saphyr::from_str_with_options(text, options) {
        Ok(Untrusted(value)) => Ok(value),
        Err(_) if serde_saphyr::from_multiple::<Untrusted>(text).is_ok_and(|all| all.len() > 1) => {
            Err("it has several documents, and an overrider edits one".to_owned())
        }
        Err(error) => Err(error.to_string()),
    }
}

/// Returns the edited text, or `None` if a path is not in the text. `result` is the document's value after the edits.
pub(super) fn edit(text: &str, edits: &[Edit], result: &Value) -> Option<String> {
    if edits.iter().any(|edit| edit.path.is_empty()) {
        return Some(format!("{result}\n"));
    }
    let mut root = outline::read(text)?;
    for edit in edits {
        mark(&mut root, &edit.path, &edit.operation)?;
    }
    if !text.ends_with('\n') {
        close_last_scalar(text, &mut root, false);
    }
    writer::write(text, &root, result)
}

/// Has a block scalar at the very end of a text written anew if something is added after it. The line break before that would become
/// a part of its value. Returns whether it has.
fn close_last_scalar(text: &str, entry: &mut Entry, mut is_followed: bool) -> bool {
    if entry.change != Change::None {
        return false;
    }
    let Some(collection) = entry.collection.as_mut() else {
        let mut tokens = text[entry.value_start..entry.end].split_whitespace();
        let header = tokens
            .find(|token| !token.starts_with(['&', '!']))
            .unwrap_or_default();
        let is_open = header.starts_with(['|', '>'])
            && !header.contains('-')
            && entry.end == text.trim_end_matches(' ').len();
        if is_followed && is_open {
            entry.change = Change::Replaced;
        }
        return entry.change == Change::Replaced;
    };
    for last in collection.entries.iter_mut().rev() {
        if last.change == Change::Added {
            is_followed = true;
            continue;
        }
        let is_closed = close_last_scalar(text, last, is_followed);
        collection.is_edited |= is_closed;
        return is_closed;
    }
    false
}

/// Records an operation at a path below an entry.
fn mark(parent: &mut Entry, path: &[Segment], operation: &Operation) -> Option<()> {
    // Such an entry is written from the result, with all edits in it.
    if parent.change != Change::None {
        return Some(());
    }
    let (segment, rest) = path.split_first()?;
    let collection = parent.collection.as_mut()?;
    collection.is_edited = true;
    let entries = &mut collection.entries;
    let mut present = entries
        .iter()
        .enumerate()
        .filter(|(_, entry)| entry.change != Change::Removed);
    let found = match segment {
        Segment::Key(key) => present.find(|(_, entry)| entry.key.as_ref() == Some(key)),
        Segment::Index(index) => present.nth(*index),
    };
    let position = found.map(|(position, _)| position);
    if !rest.is_empty() {
        return mark(&mut entries[position?], rest, operation);
    }
    match (operation, segment, position) {
        (Operation::Remove, ..) if entries[position?].change == Change::Added => {
            entries.remove(position?);
        }
        (Operation::Remove, ..) => entries[position?].change = Change::Removed,
        (Operation::Add(_), Segment::Index(_), _) => {
            entries.insert(position.unwrap_or(entries.len()), added(None));
        }
        // A key that is replaced is not in the text either if a merge key brings it.
        (_, Segment::Key(key), None) => entries.push(added(Some(key.clone()))),
        _ if entries[position?].change == Change::Added => {}
        _ => entries[position?].change = Change::Replaced,
    }
    Some(())
}

fn added(key: Option<String>) -> Entry {
    Entry {
        key,
        start: 0,
        value_start: 0,
        end: 0,
        collection: None,
        change: Change::Added,
    }
}
