//! Copies a document's text, with the changes that its outline records.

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
    Some(writer.output)
}

struct Writer<'a> {
    text: &'a str,
    /// The offset up to which the text has been copied or left out.
    copied: usize,
    output: String,
    line_break: &'static str,
}

impl Writer<'_> {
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
                return self.collection(collection, first_kept, result);
            }
        }
        let old = self.text[entry.value_start..entry.end].trim_ascii_end();
        let unindented = old.trim_start_matches(' ');
        let is_on_same_line = !unindented.is_empty() && !unindented.starts_with(['\r', '\n', '#']);
        let spaces = if is_on_same_line {
            old.len() - unindented.len()
        } else {
            0
        };
        self.leave_out(entry.value_start + spaces, entry.value_start + old.len());
        if spaces == 0 && entry.value_start > entry.start {
            self.output.push(' ');
        }
        self.output += &flow(result);
        Some(())
    }

    fn collection(
        &mut self,
        collection: &Collection,
        first_kept: &Entry,
        result: &Value,
    ) -> Option<()> {
        let indent = " ".repeat(first_kept.start - self.line_start(first_kept.start));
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
                    self.output.extend([", ", &new]);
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
        if is_flow {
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
        let line_start = self.line_start(entry.start);
        let next_line = self.next_line(entry.end);
        if self.text[line_start..entry.start].trim_ascii().is_empty() {
            self.leave_out(line_start, next_line);
        } else {
            // The line begins with the dash of the item that holds this collection.
            self.leave_out(entry.start, next_line);
            self.output.truncate(self.output.trim_ascii_end().len());
            self.output += self.line_break;
        }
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
    value.to_string()
}
