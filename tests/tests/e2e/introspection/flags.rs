//! The commands and flags of both programs, parsed from `--help`.

use evenkeel_tests::harness::process::program;

use super::{AGENT, CONTROL_PLANE};

pub struct Command {
    /// The program and its subcommands, separated by spaces.
    pub name: String,
    pub description: String,
    pub flags: Vec<Flag>,
}

pub struct Flag {
    /// The heading under which the help lists the flag.
    pub section: String,
    /// The long name with its dashes, or the placeholder of a positional argument.
    pub name: String,
    pub placeholder: String,
    pub description: String,
    pub variable: Option<String>,
    pub default: Option<String>,
    pub values: Vec<String>,
}

/// Returns both programs, each followed by its subcommands.
pub fn commands() -> Vec<Command> {
    let mut commands = Vec::new();
    collect(CONTROL_PLANE, &mut commands);
    collect(AGENT, &mut commands);
    commands
}

fn collect(name: &str, commands: &mut Vec<Command>) {
    let mut words = name.split(' ');
    // The help shows the values of variables, and wraps at the width of the terminal.
    let output = std::process::Command::new(program(words.next().unwrap()))
        .args(words)
        .arg("--help")
        .env_clear()
        .output()
        .unwrap();
    assert!(output.status.success(), "{name} --help: {output:?}");
    let help = String::from_utf8(output.stdout).unwrap();
    let (description, rest) = help.split_once("Usage:").unwrap();

    let mut section = None;
    let mut entries: Vec<(&str, &str, Vec<&str>)> = Vec::new();
    for line in rest.lines().skip(1).filter(|line| !line.trim().is_empty()) {
        let text = line.trim_start();
        let indent = line.len() - text.len();
        if indent == 0 {
            section = line.strip_suffix(':');
        } else if let Some(section) = section {
            let starts_entry = match section {
                "Commands" | "Arguments" => indent == 2,
                _ => indent <= 6 && text.starts_with('-') && !section.starts_with("Example"),
            };
            if starts_entry {
                let (usage, first_line) = text.split_once("  ").unwrap_or((text, ""));
                entries.push((section, usage, vec![first_line.trim()]));
            } else if let Some(entry) = entries.last_mut().filter(|entry| entry.0 == section) {
                entry.2.push(text);
            }
        }
    }
    let (subcommands, flags): (Vec<_>, Vec<_>) =
        entries.into_iter().partition(|entry| entry.0 == "Commands");
    let flags = flags
        .iter()
        .map(|(section, usage, lines)| parse_flag(section, usage, lines));
    commands.push(Command {
        name: name.into(),
        description: single_line(description),
        flags: flags.collect(),
    });
    for (_, subcommand, _) in subcommands.iter().filter(|entry| entry.1 != "help") {
        collect(&format!("{name} {subcommand}"), commands);
    }
}

fn parse_flag(section: &str, usage: &str, lines: &[&str]) -> Flag {
    let usage = usage.find("--").map_or(usage, |start| &usage[start..]);
    let (name, placeholder) = usage.split_once(' ').unwrap_or((usage, ""));
    let mut description = single_line(&lines.join(" "));
    let mut take = |label: &str| {
        let (before, rest) = description.split_once(&format!("[{label}: "))?;
        let (value, after) = rest.split_once(']')?;
        let value = value.to_owned();
        description = single_line(&format!("{before} {after}"));
        Some(value)
    };
    let variable = take("env").map(|variable| variable.trim_end_matches('=').to_owned());
    let default = take("default");
    let inline_values = take("possible values").unwrap_or_default();
    let listed = lines.iter().skip_while(|line| **line != "Possible values:");
    let listed = listed.filter_map(|line| line.strip_prefix("- ")?.split(':').next());
    let values = listed.chain(inline_values.split_terminator(", "));
    Flag {
        section: section.into(),
        name: name.into(),
        placeholder: placeholder.into(),
        values: values.map(str::to_owned).collect(),
        description,
        variable,
        default,
    }
}

fn single_line(text: &str) -> String {
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}
