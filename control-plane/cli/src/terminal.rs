//! Writes to the user's terminal. Names and messages may come from an agent or from another user, and must not control it.

use std::{
    io::{self, IsTerminal as _, Write as _},
    process::{Command, Stdio},
    sync::LazyLock,
};

use regex::{Captures, Regex};
use tabwriter::TabWriter;

/// The most lines that are printed without a pager.
const SCREEN_LINES: usize = 50;

/// What has no shape, changes the direction of the text, or looks like a space. Tabs and line breaks are left alone.
static INVISIBLE: LazyLock<Regex> = LazyLock::new(|| {
    Regex::new(r"[[\p{Cc}\p{Cf}\p{Z}\p{Default_Ignorable_Code_Point}]--[ \t\n]]")
        .expect("a valid pattern")
});

/// Writes invisible characters as JSON does, such as `\u202e`. So a JSON document keeps its meaning.
pub(crate) fn escape(text: &str) -> String {
    let units = |found: &Captures<'_>| {
        let units = found[0].encode_utf16().map(|unit| format!("\\u{unit:04x}"));
        units.collect::<Vec<_>>().concat()
    };
    INVISIBLE.replace_all(text, units).into_owned()
}

/// Returns a text as one line, in which every character can be seen.
pub(crate) fn plain(text: &str) -> String {
    escape(&text.replace(char::is_control, " "))
}

/// Returns the lines of a table, whose columns are as wide as their widest cell.
pub(crate) fn table<const N: usize>(
    titles: [&str; N],
    rows: impl Iterator<Item = [String; N]>,
) -> Vec<String> {
    let mut text = titles.join("\t");
    for row in rows {
        text.push('\n');
        text.push_str(&row.map(|cell| plain(&cell)).join("\t"));
    }
    let mut writer = TabWriter::new(Vec::new()).minwidth(0).padding(3);
    // Writing to memory cannot fail.
    let _ = writer.write_all(text.as_bytes());
    let aligned = writer.into_inner().unwrap_or_default();
    String::from_utf8_lossy(&aligned)
        .lines()
        .map(|line| line.trim_end().to_owned())
        .collect()
}

/// Writes a text and a line break. A reader that has ended, as `head` does, is no error.
pub(crate) fn write(text: &str) -> io::Result<()> {
    match writeln!(io::stdout(), "{text}") {
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(()),
        result => result,
    }
}

/// Writes one line about the progress of a command, which goes on without a reader.
pub(crate) fn print(line: &str) {
    drop(write(&plain(line)));
}

/// Writes a text, and at a terminal a long one through `PAGER`, or else `less`.
pub(crate) fn page(text: &str) -> io::Result<()> {
    let pager = std::env::var("PAGER").unwrap_or_else(|_| "less -FX".to_owned());
    if io::stdout().is_terminal()
        && text.lines().count() > SCREEN_LINES
        && !pager.is_empty()
        && let Ok(mut child) = Command::new("sh")
            .args(["-c", &pager])
            .stdin(Stdio::piped())
            .spawn()
    {
        // The user may quit before the end.
        drop(
            child
                .stdin
                .take()
                .map(|mut input| writeln!(input, "{text}")),
        );
        if child.wait()?.success() {
            return Ok(());
        }
    }
    write(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invisible_characters_are_escaped_as_in_json() {
        let text = "a\u{202e}b\u{a0}c\u{e0041} ü\t\r";
        assert_eq!(escape(text), "a\\u202eb\\u00a0c\\udb40\\udc41 ü\t\\u000d");
        let json = escape(&serde_json::to_string(text).unwrap());
        assert_eq!(serde_json::from_str::<String>(&json).unwrap(), text);
    }
}
