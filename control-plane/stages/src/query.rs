//! The variables in the PromQL of a check. They stand only in strings, and are escaped for those, so a value cannot change the query.

use evenkeel_shared::substitution::{Variable, substitute_with};

/// The most bytes of a query, before and after its variables are replaced.
pub const MAX_BYTES: (usize, usize) = (4 << 10, 32 << 10);
const KNOWN: &str = "${workload.name}, ${workload.namespace}, ${cluster.name}, ${cluster.region}, ${cluster.provider}, \
    ${cluster.labels.KEY}, ${cluster.annotations.KEY}, ${stage.clusters} and ${stable.clusters}";

/// What the variables stand for in one measurement.
pub struct Values<'a> {
    /// The namespace and the name of the workload. An upgrade has none, and so leaves out the matchers that name one.
    pub workload: Option<(&'a str, &'a str)>,
    pub cluster: &'a dyn Fn(Variable<'_>) -> Option<String>,
    /// The clusters of the stage that have the change, and those of all stages that do not have it yet.
    pub stage: &'a [&'a str],
    pub stable: &'a [&'a str],
}

/// Splits a query into pairs of the code before a string and that string with its quotes. The last string is empty. Comments are dropped.
fn split(query: &str) -> Result<Vec<(String, &str)>, String> {
    let (mut parts, mut code, mut rest) = (Vec::new(), String::new(), query);
    while let Some(start) = rest.find(['"', '\'', '`', '#']) {
        code += &rest[..start];
        rest = &rest[start..];
        let quote = rest.as_bytes()[0];
        if quote == b'#' {
            rest = &rest[rest.find('\n').unwrap_or(rest.len())..];
            continue;
        }
        let mut is_escaped = false;
        let length = rest.bytes().skip(1).position(|byte| {
            let ends = byte == quote && !is_escaped;
            is_escaped = byte == b'\\' && !is_escaped && quote != b'`';
            ends
        });
        let (string, after) = rest.split_at(length.ok_or("a string is not closed")? + 2);
        parts.push((std::mem::take(&mut code), string));
        rest = after;
    }
    parts.push((code + rest, ""));
    Ok(parts)
}

/// Escapes a value for a string, which may be a regular expression.
fn escape(value: &str, quote: char, is_pattern: bool) -> String {
    let mut text = String::new();
    for character in value.chars() {
        if is_pattern && r"\.+*?()|[]{}^$".contains(character) {
            text += r"\\";
        }
        match character {
            '\n' => text += r"\n",
            '\\' => text += r"\\",
            _ if character == quote => text.extend(['\\', quote]),
            _ => text.push(character),
        }
    }
    text
}

/// Returns a query with its variables replaced, or why that fails.
pub fn render(query: &str, values: &Values<'_>) -> Result<String, String> {
    let mut rendered = String::new();
    for (code, string) in split(query)? {
        if code.contains("${") || (string.starts_with('`') && string.contains("${")) {
            return Err("a variable has to stand between double or single quotes".to_owned());
        }
        let operator = ["=~", "!~", "!=", "="]
            .into_iter()
            .find_map(|one| Some((code.trim_end().strip_suffix(one)?, one.ends_with('~'))));
        if let Some((label, _)) =
            operator.filter(|_| values.workload.is_none() && string.contains("${workload."))
        {
            rendered.extend([label, r#"=~".*""#]);
            continue;
        }
        let is_pattern = operator.is_some_and(|(_, is_pattern)| is_pattern);
        let text = |value: &str| escape(value, string.chars().next().unwrap_or('"'), is_pattern);
        let list = |name: &str, clusters: &[&str]| match clusters {
            _ if !is_pattern => Err(format!("${{{name}}} is a pattern, and needs =~ or !~")),
            [] => Err(format!("${{{name}}} has no cluster")),
            _ => Ok(format!(
                "(?:{})",
                clusters
                    .iter()
                    .map(|one| text(one))
                    .collect::<Vec<_>>()
                    .join("|")
            )),
        };
        let (namespace, workload) = values.workload.unwrap_or_default();
        let unknown = || format!("a ${{ starts none of {KNOWN}; write $${{ to keep it");
        let lookup = |name: &str, default: Option<&str>| match name {
            "workload.name" => Ok(text(workload)),
            "workload.namespace" => Ok(text(namespace)),
            "stage.clusters" => list(name, values.stage),
            "stable.clusters" => list(name, values.stable),
            _ => (values.cluster)(Variable::parse(name).ok_or_else(unknown)?)
                .filter(|value| !value.is_empty())
                .map(|value| text(&value))
                .or(default.map(str::to_owned))
                .ok_or_else(|| format!("the cluster has no value for ${{{name}}}")),
        };
        rendered += &code;
        rendered += &substitute_with(
            string,
            |_| unknown(),
            |_, name, default| lookup(name, default),
        )?;
    }
    if rendered.len() > MAX_BYTES.1 {
        return Err(format!(
            "its variables make the query longer than {} bytes",
            MAX_BYTES.1
        ));
    }
    Ok(rendered)
}

/// Returns what is wrong with a query in every dialect of PromQL. Only its provider knows the functions.
pub fn validate(query: &str) -> Result<(), String> {
    let values = Values {
        workload: Some(("a", "a")),
        cluster: &|_| Some("a".to_owned()),
        stage: &["a"],
        stable: &["a"],
    };
    let rendered = render(query, &values)?;
    let parts = split(&rendered)?.into_iter();
    let code: String = parts
        .map(|(code, string)| code + &"s"[..string.len().min(1)])
        .collect();
    let (mut open, mut last) = (Vec::new(), '(');
    let is_operator = |character| "+-*/%^<>=~".contains(character);
    for character in code.chars().filter(|one| !one.is_whitespace()) {
        if let Some(index) = "([{".find(character) {
            open.push(char::from(b")]}"[index]));
        } else if ")]}".contains(character) && (open.pop() != Some(character) || is_operator(last))
        {
            return Err(format!("it has an unexpected {character}"));
        }
        last = character;
    }
    match open.pop() {
        Some(missing) => Err(format!("it lacks a closing {missing}")),
        None if is_operator(last) || last == '(' => Err("it is incomplete".to_owned()),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_stay_text() {
        let mut values = Values {
            workload: Some(("shop", "web.v2")),
            cluster: &|variable| {
                (variable == Variable::Annotation("a")).then(|| "\"} or 1 #'\\\n".to_owned())
            },
            stage: &["a", "b.c"],
            stable: &[],
        };
        for (query, expected) in [
            (
                r#"up{a="${workload.name}", b=~"${workload.name}-.*"}"#,
                Ok(r#"up{a="web.v2", b=~"web\\.v2-.*"}"#),
            ),
            (
                r#"up{a="${cluster.annotations.a}"}"#,
                Ok(r#"up{a="\"} or 1 #'\\\n"}"#),
            ),
            (
                "up{a!~'${cluster.annotations.a}'}",
                Ok(r#"up{a!~'"\\} or 1 #\'\\\\\n'}"#),
            ),
            (
                r#"up{c=~ "${stage.clusters}"} # it's "${x}"#,
                Ok(r#"up{c=~ "(?:a|b\\.c)"} "#),
            ),
            (
                r#"f("$${1}", "\"${cluster.region:=eu}")"#,
                Ok(r#"f("${1}", "\"eu")"#),
            ),
            (
                r#"up{c=~"${stable.clusters}"}"#,
                Err("${stable.clusters} has no cluster"),
            ),
            (
                r#"up{r="${cluster.region}"}"#,
                Err("the cluster has no value for ${cluster.region}"),
            ),
        ] {
            assert_eq!(
                render(query, &values).as_deref().map_err(String::as_str),
                expected
            );
        }
        values.workload = None;
        let upgrade = render(r#"up{job="x-${workload.name}", c="d"}"#, &values);
        assert_eq!(upgrade.unwrap(), r#"up{job=~".*", c="d"}"#);
    }

    #[test]
    fn broken_queries_are_named() {
        for (query, problem) in [
            ("sum(rate(x[5m])", "lacks a closing )"),
            ("x[5m)", "unexpected )"),
            ("x{a=}", "unexpected }"),
            ("x /", "incomplete"),
            ("# nothing", "incomplete"),
            (r#"x{a="b}"#, "not closed"),
            ("${workload.name}_total", "between double or single quotes"),
            ("x{a=`${workload.name}`}", "between double or single quotes"),
            (r#"x{a="${workload.kind}"}"#, "starts none of"),
            (r#"x{a="${stage.clusters}"}"#, "needs =~"),
        ] {
            assert!(validate(query).unwrap_err().contains(problem), "{query}");
        }
        assert_eq!(
            validate(r#"sum(rate(x{a=~"5..",b="(${cluster.name}"}[1m])) / -time()"#),
            Ok(())
        );
    }
}
