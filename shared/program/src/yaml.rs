//! Parses configuration files.

use serde::de::DeserializeOwned;

/// Parses the one document of a file, or returns `None` if the file has only comments and separators.
pub fn parse<T: DeserializeOwned>(text: &str) -> Result<Option<T>, String> {
    // Templates, such as Helm's, quote numbers and booleans.
    let options = serde_saphyr::options! { coerce_quoted_scalars: true };
    let mut documents = serde_saphyr::from_multiple_with_options::<T>(text, options)
        .map_err(|error| describe(&error) + &odd_space(text).unwrap_or_default())?;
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

/// Names the first character outside a comment that looks like a space or like nothing, and is neither to YAML.
fn odd_space(text: &str) -> Option<String> {
    let is_odd = |one: &char| {
        (one.is_whitespace() && !one.is_ascii())
            || matches!(one, '\u{200b}'..='\u{200f}' | '\u{2060}')
    };
    (1..).zip(text.lines()).find_map(|(number, line)| {
        let odd = line.split('#').next()?.chars().find(is_odd)?;
        let name = if odd == '\u{a0}' {
            "a no-break space"
        } else {
            "an invisible character"
        };
        Some(format!(
            "; line {number} has {name} (U+{:04X})",
            u32::from(odd)
        ))
    })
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

#[cfg(test)]
mod tests {
    #[test]
    fn a_quoted_number_or_boolean_is_one() {
        let parsed = super::parse::<(u16, bool)>("['8080', \"true\"]");
        assert_eq!(parsed, Ok(Some((8080, true))));
    }

    #[test]
    fn an_error_names_a_no_break_space() {
        let error = super::parse::<std::collections::BTreeMap<String, bool>>(
            "#\u{a0}\na:\u{a0}true\nb: true\n",
        )
        .unwrap_err();
        assert!(
            error.ends_with("line 2 has a no-break space (U+00A0)"),
            "{error}"
        );
    }
}
