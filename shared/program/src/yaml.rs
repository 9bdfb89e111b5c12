//! Parses configuration files.

use serde::de::DeserializeOwned;

/// Parses the one document of a file, or returns `None` if the file has only comments and separators.
pub fn parse<T: DeserializeOwned>(text: &str) -> Result<Option<T>, String> {
    let mut documents = serde_saphyr::from_multiple::<T>(text).map_err(|error| describe(&error))?;
    match documents.len() {
        0 | 1 => Ok(documents.pop()),
        count => {
            let is_blank = |line: &str| {
                line.starts_with("---") || line.trim().is_empty() || line.trim().starts_with('#')
            };
            let mut lines = (1..)
                .zip(text.lines())
                .skip_while(|(_, line)| is_blank(line));
            let (line, marker) = lines
                .find_map(|(number, line)| {
                    Some((
                        number,
                        line.get(..3)
                            .filter(|start| ["---", "..."].contains(start))?,
                    ))
                })
                .unwrap_or((1, "---"));
            Err(format!(
                "the file has {count} YAML documents; remove the {marker} in line {line}"
            ))
        }
    }
}

/// Describes an error in the words of the file's author, with its line.
fn describe(error: &serde_saphyr::Error) -> String {
    let message = error.render_with_formatter(&serde_saphyr::UserMessageFormatter);
    message
        .replace("expected sequence start", "expected a list, such as [a, b]")
        .replace(
            "expected mapping start",
            "expected keys with values, such as `key: value`",
        )
        .replace(
            "expected string scalar",
            "expected one value, and no list or keys",
        )
}
