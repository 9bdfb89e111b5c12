//! JSON for readers of YAML.

use std::fmt::Write as _;

/// Escapes the characters that JSON allows in a string, and that YAML refuses or takes for line breaks.
pub fn escape(json: String) -> String {
    let is_special = |letter: char| {
        matches!(
            letter,
            '\u{7f}'..='\u{9f}' | '\u{2028}' | '\u{2029}' | '\u{feff}' | '\u{fffe}' | '\u{ffff}'
        )
    };
    if !json.contains(is_special) {
        return json;
    }
    let mut escaped = String::with_capacity(json.len());
    for letter in json.chars() {
        if is_special(letter) {
            write!(escaped, "\\u{:04x}", u32::from(letter)).expect("a String takes any text");
        } else {
            escaped.push(letter);
        }
    }
    escaped
}
