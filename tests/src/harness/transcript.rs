//! Tests that are written as terminal transcripts: commands, their output and their exit codes.
//!
//! ```text
//! $ kubectl create configmap settings --from-literal=a=1
//! configmap/settings created
//! $ kubectl apply -f - <<END
//! > {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "settings"}}
//! > END
//! ...
//! configmap/settings configured
//! $ kubectl create configmap settings
//! ? 1
//! error: failed to create configmap: configmaps "settings" already exists
//! ```
//!
//! 1. `$` starts a bash command, and `>` continues it.
//! 2. `? N` gives the expected exit code. The default is 0.
//! 3. All other lines are the expected output, including standard error. `...` alone matches any number of lines, and
//!    `[..]` matches any text within a line. The number of spaces between words is ignored, but indentation is compared.
//! 4. `$NS` in an expectation is the namespace of the case, as it is in the command.

/// A command with its expected exit code and output.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ScriptStep {
    pub command: String,
    pub code: i32,
    pub output: Vec<String>,
}

/// Parses a script. Ignores empty lines before the first command, and the indentation that all lines share.
///
/// Panics on a malformed script, which is a bug in the test.
pub fn steps(script: &str) -> Vec<ScriptStep> {
    let mut steps = Vec::<ScriptStep>::new();
    for line in unindented(script) {
        if let Some(command) = line.strip_prefix("$ ") {
            steps.push(ScriptStep {
                command: command.to_owned(),
                code: 0,
                output: Vec::new(),
            });
            continue;
        }
        let Some(step) = steps.last_mut() else {
            assert!(line.is_empty(), "no command before {line:?}");
            continue;
        };
        if let Some(more) = line.strip_prefix('>')
            && step.output.is_empty()
        {
            step.command.push('\n');
            step.command
                .push_str(more.strip_prefix(' ').unwrap_or(more));
        } else if let Some(code) = line.strip_prefix("? ") {
            step.code = code
                .parse()
                .unwrap_or_else(|_| panic!("invalid exit code: {line:?}"));
        } else {
            step.output.push(line.to_owned());
        }
    }
    for step in &mut steps {
        while step.output.last().is_some_and(String::is_empty) {
            step.output.pop();
        }
    }
    steps
}

fn unindented(script: &str) -> Vec<&str> {
    let depth = |line: &str| line.len() - line.trim_start_matches(' ').len();
    let shared = script
        .lines()
        .filter(|line| !line.trim().is_empty())
        .map(depth)
        .min()
        .unwrap_or(0);
    script
        .lines()
        .map(|line| line.get(shared..).unwrap_or_default().trim_end())
        .collect()
}

/// Returns whether `text` matches the expected lines.
pub fn matches(expected: &[String], text: &str) -> bool {
    let lines = text
        .trim_end()
        .lines()
        .map(|line| collapse_spaces(line.trim_end()))
        .collect::<Vec<_>>();
    let expected = expected
        .iter()
        .map(|line| collapse_spaces(line))
        .collect::<Vec<_>>();
    all_match(
        &expected,
        &lines,
        |want| want == "...",
        |want, got| line_matches(want, got),
    )
}

/// Matches a sequence against a pattern, in which an element that satisfies `is_gap` matches any number of items.
fn all_match<W, G>(
    pattern: &[W],
    given: &[G],
    is_gap: impl Fn(&W) -> bool + Copy,
    same: impl Fn(&W, &G) -> bool + Copy,
) -> bool {
    match (pattern.split_first(), given.split_first()) {
        (None, rest) => rest.is_none(),
        (Some((want, others)), rest) if is_gap(want) => {
            all_match(others, given, is_gap, same)
                || rest.is_some_and(|(_, rest)| all_match(pattern, rest, is_gap, same))
        }
        (Some(_), None) => false,
        (Some((want, others)), Some((got, rest))) => {
            same(want, got) && all_match(others, rest, is_gap, same)
        }
    }
}

fn line_matches(want: &str, got: &str) -> bool {
    let mut pieces = want.split("[..]");
    let first = pieces.next().unwrap_or_default();
    let Some(mut rest) = got.strip_prefix(first) else {
        return false;
    };
    let mut pieces = pieces.peekable();
    if pieces.peek().is_none() {
        return rest.is_empty();
    }
    while let Some(piece) = pieces.next() {
        if pieces.peek().is_none() {
            return rest.ends_with(piece);
        }
        match rest.split_once(piece) {
            Some((_, after)) => rest = after,
            None => return false,
        }
    }
    true
}

/// Collapses the spaces between words, and keeps the indentation.
fn collapse_spaces(line: &str) -> String {
    let words = line.trim_start_matches(' ');
    let indentation = &line[..line.len() - words.len()];
    let words = words.split(' ').filter(|word| !word.is_empty());
    format!("{indentation}{}", words.collect::<Vec<_>>().join(" "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_script_parses_into_commands_exit_codes_and_output() {
        let read = steps(
            "
            $ one <<END
            > input
            > END
            printed
              indented

            $ two
            ? 3
            ",
        );
        let step = |command: &str, code: i32, output: &[&str]| ScriptStep {
            command: command.into(),
            code,
            output: output.iter().map(ToString::to_string).collect(),
        };
        assert_eq!(
            read,
            [
                step("one <<END\ninput\nEND", 0, &["printed", "  indented"]),
                step("two", 3, &[]),
            ]
        );
    }

    #[test]
    fn output_is_matched_against_the_expected_lines() {
        for (name, expected, text, matched) in [
            ("the same", "a b\nc", "a b\nc\n", true),
            ("spaces between words", "NAME AGE", "NAME    AGE  \n", true),
            ("spaces before them", "a", "  a", false),
            ("a line too many", "a", "a\nb", false),
            ("a line too few", "a\nb", "a", false),
            ("nothing", "", "", true),
            ("a part of a line", "a [..] c", "a b b c", true),
            ("a part of a line, all of it", "a[..]c", "abcd", false),
            ("several parts", "[..]b[..]d[..]", "abcde", true),
            ("parts in their order", "[..]d[..]b[..]", "abcde", false),
            ("lines between", "a\n...\nz", "a\nb\nc\nz", true),
            ("no line between", "a\n...\nz", "a\nz", true),
            ("lines between, and no end", "a\n...\nz", "a\nb", false),
            ("a start in the middle", "...\nb\n...", "a\nb\nc", true),
            ("not there at all", "...\nd\n...", "a\nb\nc", false),
        ] {
            let expected = expected.lines().map(Into::into).collect::<Vec<_>>();
            assert_eq!(matches(&expected, text), matched, "{name}");
        }
    }
}
