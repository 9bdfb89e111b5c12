//! Checks `--log-level`. `tracing` takes any unknown word for the name of a module, and would then log nothing.

/// The first words of the crates that log.
const CRATES: [&str; 11] = [
    "aws", "evenkeel", "h2", "hyper", "kube", "log", "redb", "rustls", "tokio", "tonic", "tower",
];

/// Returns the module for a name as people write it, if some crate has such a module.
fn module(name: &str) -> Option<String> {
    let name = name.trim().replace('-', "_");
    let name = if ["agent", "control_plane"]
        .iter()
        .any(|program| name.starts_with(program))
    {
        format!("evenkeel_{name}")
    } else {
        name
    };
    name.split(['_', ':'])
        .next()
        .is_some_and(|first| CRATES.contains(&first))
        .then_some(name)
}

fn level(word: &str) -> Option<&'static str> {
    Some(match word.trim().to_lowercase().as_str() {
        "off" | "0" => "off",
        "error" | "err" | "1" => "error",
        "warn" | "warning" | "2" => "warn",
        "info" | "information" | "3" => "info",
        "debug" | "4" => "debug",
        "trace" | "5" => "trace",
        _ => return None,
    })
}

/// Returns the filter in the syntax of `tracing`. A filter that names only modules still logs the errors of the others.
pub fn parse(text: &str) -> Result<String, String> {
    let unknown = |word: &str| {
        format!("{word:?} is not a level; use error, warn, info, debug or trace, or MODULE=LEVEL")
    };
    let (mut default, mut modules, mut foreign) = (None, Vec::new(), None);
    for directive in crate::list::normalize([text]) {
        match (level(&directive), directive.rsplit_once('=')) {
            (Some(level), _) => default = Some(level),
            // Filters of spans are passed on.
            _ if directive.contains('[') => modules.push(directive),
            (None, Some((name, word))) => {
                let known = module(name);
                foreign = foreign.or(known.is_none().then(|| name.to_owned()));
                modules.push(format!(
                    "{}={}",
                    known.as_deref().unwrap_or(name.trim()),
                    level(word).ok_or_else(|| unknown(word))?
                ));
            }
            (None, None) => modules.push(module(&directive).ok_or_else(|| unknown(&directive))?),
        }
    }
    if let Some(name) = foreign.filter(|_| default.is_none()) {
        return Err(format!(
            "{name:?} is not a module; write a level alone, or a filter such as info,evenkeel_member=debug"
        ));
    }
    let default = default.unwrap_or(if modules.is_empty() { "info" } else { "error" });
    modules.insert(0, default.to_owned());
    Ok(modules.join(","))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_filter_never_silences_errors_by_mistake() {
        let table = [
            ("warning", "warn"),
            ("", "info"),
            ("INFO, evenkeel-agent = Warning", "info,evenkeel_agent=warn"),
            ("hyper", "error,hyper"),
            ("control-plane=debug", "error,evenkeel_control_plane=debug"),
            ("info,other=off", "info,other=off"),
        ];
        for (text, filter) in table {
            assert_eq!(parse(text).unwrap(), filter);
        }
        assert!(
            parse("level=debug")
                .unwrap_err()
                .contains("is not a module")
        );
        for text in ["info:", "verbose", "fatal", "info,hyper=loud", "info debug"] {
            assert!(
                parse(text).unwrap_err().contains("is not a level"),
                "{text}"
            );
        }
    }
}
