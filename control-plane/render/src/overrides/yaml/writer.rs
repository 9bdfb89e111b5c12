//! Copies a document's text, with the changes that its outline records.

use evenkeel_shared::json::as_yaml;
use serde_json::Value;

use super::outline::{Change, Collection, Entry, skip_blanks};

/// The words that YAML 1.1 or 1.2 does not read as strings, in lower case.
const KEYWORDS: [&str; 9] = ["y", "n", "yes", "no", "on", "off", "true", "false", "null"];

/// Returns the text with its changes. The new values come from `result`.
pub(super) fn write(text: &str, root: &Entry, result: &Value) -> Option<String> {
    let mut writer = Writer {
        text,
        copied: 0,
        output: String::with_capacity(text.len()),
        line_break: if text.contains("\r\n") { "\r\n" } else { "\n" },
    };
    writer.value(root, result)?;
    writer.copy_to(text.len());
    // A file that lacks its last line break gets none.
    if !text.ends_with('\n') && writer.output.ends_with(writer.line_break) {
        writer
            .output
            .truncate(writer.output.len() - writer.line_break.len());
    }
    Some(writer.output)
}

struct Writer<'a> {
    text: &'a str,
    /// The offset up to which the text has been copied or left out.
    copied: usize,
    output: String,
    line_break: &'static str,
}

impl<'a> Writer<'a> {
    fn copy_to(&mut self, offset: usize) {
        if offset > self.copied {
            self.output += &self.text[self.copied..offset];
            self.copied = offset;
        }
    }

    fn leave_out(&mut self, start: usize, end: usize) {
        self.copy_to(start);
        self.copied = self.copied.max(end);
    }

    fn line_start(&self, offset: usize) -> usize {
        let before = &self.text[..offset];
        let first = before.len() - before.trim_start_matches('\u{feff}').len();
        before
            .rfind('\n')
            .map_or(first, |line_break| line_break + 1)
    }

    fn next_line(&self, offset: usize) -> usize {
        let line_break = self.text[offset..].find('\n');
        line_break.map_or(self.text.len(), |length| offset + length + 1)
    }

    fn value(&mut self, entry: &Entry, result: &Value) -> Option<()> {
        if entry.change == Change::None {
            let Some(collection) = entry
                .collection
                .as_ref()
                .filter(|collection| collection.is_edited)
            else {
                return Some(());
            };
            if let Some(first_kept) = collection.entries.iter().find(|entry| is_kept(entry)) {
                // The mapping in `[a: 1]` needs brackets for a second key.
                if collection.is_flow
                    && first_kept.start == entry.start
                    && collection.entries.len() > 1
                {
                    self.copy_to(entry.start);
                    self.output.push('{');
                    self.collection(collection, first_kept, result)?;
                    self.output.push('}');
                    return Some(());
                }
                return self.collection(collection, first_kept, result);
            }
        }
        self.replace(entry, result);
        Some(())
    }

    fn replace(&mut self, entry: &Entry, result: &Value) {
        let old = self.text[entry.value_start..entry.end].trim_end_matches('\r');
        let unindented = old.trim_start_matches([' ', '\t']);
        let is_on_same_line = !unindented.is_empty() && !unindented.starts_with(['\r', '\n', '#']);
        let spaces = if is_on_same_line {
            old.len() - unindented.len()
        } else {
            0
        };
        self.leave_out(entry.value_start + spaces, entry.value_start + old.len());
        // In brackets, a key without a value needs no colon.
        if entry.key.is_some() && !self.text[..entry.value_start].ends_with(':') {
            self.output.push(':');
        }
        if spaces == 0 && entry.value_start > entry.start {
            self.output.push(' ');
        }
        self.output += &flow(result);
        // A comment may stand between the key and a value that starts in the next line.
        let first_line = unindented.lines().next().unwrap_or_default();
        if unindented.starts_with(['|', '>', '#'])
            && let Some(comment) = first_line.find('#')
        {
            self.output.extend([" ", &first_line[comment..]]);
        }
    }

    /// Returns the indentation of an entry that is the first thing in its line.
    fn own_indent(&self, entry: &Entry) -> Option<&'a str> {
        let before = self.text[..entry.start].trim_end_matches([' ', '\t']);
        let is_first = before.ends_with('\n') || before.trim_start_matches('\u{feff}').is_empty();
        is_first.then(|| &self.text[before.len()..entry.start])
    }

    fn collection(
        &mut self,
        collection: &Collection,
        first_kept: &Entry,
        result: &Value,
    ) -> Option<()> {
        let column = if collection.is_flow {
            0
        } else {
            first_kept.start - self.line_start(first_kept.start)
        };
        let indent = " ".repeat(column);
        let mut previous = None;
        // New entries at the front wait for the first one that stays, because they take its place in the line.
        let mut front = String::new();
        let mut index = 0;
        for entry in &collection.entries {
            if entry.change == Change::Removed {
                self.remove(entry, collection.is_flow);
                continue;
            }
            let value = match &entry.key {
                Some(key) => &result[key],
                None => &result[index],
            };
            index += 1;
            if is_kept(entry) {
                // It moves up to the dash, if the entry that stood there has been removed.
                if !collection.is_flow
                    && previous.is_none()
                    && collection
                        .entries
                        .iter()
                        .find(|entry| entry.change != Change::Added)?
                        .change
                        == Change::Removed
                    && self.output.ends_with(' ')
                    && self.text[self.copied..entry.start].trim_ascii().is_empty()
                {
                    self.copied = entry.start;
                }
                if !front.is_empty() {
                    self.copy_to(entry.start);
                    self.output += &std::mem::take(&mut front);
                }
                self.value(entry, value)?;
                previous = Some(entry);
                continue;
            }
            let new = match &entry.key {
                Some(key) => format!("{}: {}", flow(&key.as_str().into()), flow(value)),
                None if collection.is_flow => flow(value),
                None => format!("- {}", flow(value)),
            };
            match previous {
                None if collection.is_flow => front.extend([&new, ", "]),
                None => front.extend([&new, self.line_break, &indent]),
                Some(previous) if collection.is_flow => {
                    self.copy_to(previous.end);
                    self.drop_last_comma();
                    let has_comment = self.text[previous.end..]
                        .trim_start_matches([',', ' '])
                        .starts_with('#');
                    match self.own_indent(previous) {
                        Some(indent) if !has_comment => {
                            self.output.extend([",", self.line_break, indent, &new]);
                        }
                        _ => self.output.extend([", ", &new]),
                    }
                }
                Some(previous) => {
                    self.copy_to(self.next_line(previous.end));
                    if !self.output.ends_with('\n') {
                        self.output += self.line_break;
                    }
                    self.output.extend([&indent, &new, self.line_break]);
                }
            }
        }
        Some(())
    }

    fn remove(&mut self, entry: &Entry, is_flow: bool) {
        let own_indent = self.own_indent(entry);
        let rest_of_line = self.text[entry.end..].trim_start_matches([',', ' ']);
        if is_flow && (own_indent.is_none() || !rest_of_line.starts_with(['#', '\r', '\n'])) {
            self.leave_out(entry.start, entry.end);
            let next = &self.text[skip_blanks(self.text, entry.end)..];
            self.drop_last_comma();
            // If no comma came before the entry in its line, the one after it goes.
            if self.output.ends_with([' ', '\n', '[', '{'])
                && let Some(rest) = next.strip_prefix(',')
            {
                self.copied = self.text.len() - rest.trim_start_matches(' ').len();
            }
            return;
        }
        // Its lines go, with the comments that are indented below it.
        let column = entry.start - self.line_start(entry.start);
        let mut end = self.next_line(entry.end);
        while let line = &self.text[end..]
            && let comment = line.trim_start_matches(' ')
            && comment.starts_with('#')
            && line.len() - comment.len() > column
        {
            end = self.next_line(end);
        }
        self.leave_out(entry.start - own_indent.map_or(0, str::len), end);
    }

    fn drop_last_comma(&mut self) {
        if let Some(rest) = self.output.trim_end_matches(' ').strip_suffix(',') {
            self.output.truncate(rest.len());
        }
    }
}

fn is_kept(entry: &Entry) -> bool {
    matches!(entry.change, Change::None | Change::Replaced)
}

/// Writes a value as JSON, which every version of YAML reads alike. Only a plain word goes without quotes.
fn flow(value: &Value) -> String {
    if let Some(text) = value.as_str()
        && text.starts_with(|first: char| first.is_ascii_alphabetic())
        && text
            .chars()
            .all(|letter| letter.is_ascii_alphanumeric() || "-_./".contains(letter))
        && !KEYWORDS.contains(&text.to_lowercase().as_str())
    {
        return text.to_owned();
    }
    as_yaml::escape(value.to_string())
}
