//! Compiles a schema's `pattern`. Kubernetes uses Go's regular expressions, whose syntax is nearly that of the `regex` crate.

use regex::{Regex, RegexBuilder};
use regex_syntax::ast::{ErrorKind, parse::Parser};

/// The maximum size of a compiled pattern in bytes.
const MAX_SIZE: usize = 1 << 20;

/// Compiles a pattern. Errors use the wording of Go's `regexp` package, as kube-apiserver's do.
pub(crate) fn compile(text: &str) -> Result<Regex, String> {
    RegexBuilder::new(text)
        .size_limit(MAX_SIZE)
        .build()
        .map_err(|error| format!("error parsing regexp: {}", error_message(text, &error)))
}

fn error_message(text: &str, error: &regex::Error) -> String {
    if matches!(error, regex::Error::CompiledTooBig(_)) {
        return format!("expression too large: `{text}`");
    }
    let Err(error) = Parser::new().parse(text) else {
        return error.to_string();
    };
    let offset = error.span().start.offset;
    let rest = text.get(offset..).unwrap_or_default();
    let part = match text.get(offset..error.span().end.offset) {
        None | Some("") => rest.get(..1).unwrap_or_default(),
        Some(part) => part,
    };
    match error.kind() {
        ErrorKind::GroupUnclosed => format!("missing closing ): `{text}`"),
        ErrorKind::GroupUnopened => format!("unexpected ): `{text}`"),
        ErrorKind::ClassUnclosed => format!("missing closing ]: `{rest}`"),
        ErrorKind::ClassRangeInvalid => format!("invalid character class range: `{part}`"),
        ErrorKind::RepetitionMissing => {
            format!("missing argument to repetition operator: `{part}`")
        }
        ErrorKind::RepetitionCountInvalid => format!("invalid repeat count: `{part}`"),
        ErrorKind::EscapeUnexpectedEof => "trailing backslash at end of expression: ``".to_owned(),
        ErrorKind::EscapeUnrecognized => format!("invalid escape sequence: `{part}`"),
        ErrorKind::UnsupportedLookAround => {
            format!("invalid or unsupported Perl syntax: `{part}`")
        }
        ErrorKind::GroupNameInvalid | ErrorKind::GroupNameEmpty => {
            format!("invalid named capture: `{rest}`")
        }
        other => format!("{other}: `{part}`"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_have_go_regexp_messages() {
        for (pattern, want) in [
            ("(", "error parsing regexp: missing closing ): `(`"),
            ("a)", "error parsing regexp: unexpected ): `a)`"),
            ("x[a", "error parsing regexp: missing closing ]: `[a`"),
            (
                "*",
                "error parsing regexp: missing argument to repetition operator: `*`",
            ),
            (
                "\\y",
                "error parsing regexp: invalid escape sequence: `\\y`",
            ),
            (
                "(?=a)",
                "error parsing regexp: invalid or unsupported Perl syntax: `(?=`",
            ),
        ] {
            assert_eq!(compile(pattern).unwrap_err(), want);
        }
        assert!(compile("^[a-z]+$").is_ok());
        assert!(compile(&format!("({}){{900}}", "\\w".repeat(50))).is_err());
    }
}
