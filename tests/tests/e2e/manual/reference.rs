//! Renders the pages in `docs/reference` from the running programs, and checks that the committed pages are current.

use std::{collections::VecDeque, fmt::Write as _, fs};

use evenkeel_tests::harness::ControlPlane;
use serde_json::Value;

use crate::e2e::introspection::{
    api::{self, Resource},
    flags, metrics, repository,
};

/// With this variable set to 1, the tests rewrite the pages.
const UPDATE: &str = "EVENKEEL_UPDATE_DOCS";

fn assert_current(name: &str, body: &str) {
    let command = format!("{UPDATE}=1 cargo test manual::reference");
    let page = format!("<!-- This page is generated. Update it with: {command} -->\n\n{body}");
    let path = repository().join("docs/reference").join(name);
    if std::env::var(UPDATE).is_ok_and(|value| value == "1") {
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(&path, &page).unwrap();
    }
    let committed = fs::read_to_string(&path).unwrap_or_default();
    let difference = committed
        .lines()
        .zip(page.lines())
        .find(|(old, new)| old != new);
    assert!(
        committed == page,
        "docs/reference/{name} is out of date. Run `{command}`. First changed line: {difference:#?}"
    );
}

/// Escapes the characters that Markdown would read as a cell boundary or as HTML.
fn escape(text: &str) -> String {
    let parts = text.split('`').enumerate().map(|(index, part)| {
        let is_code = index % 2 == 1;
        if is_code {
            part.to_owned()
        } else {
            part.replace('<', "&lt;")
        }
    });
    let text = parts.collect::<Vec<_>>().join("`");
    text.replace('|', "\\|").replace('\n', " ")
}

fn row(page: &mut String, cells: &[&str]) {
    let cells: Vec<_> = cells.iter().map(|cell| escape(cell)).collect();
    writeln!(page, "| {} |", cells.join(" | ")).unwrap();
}

fn table_header(page: &mut String, columns: &[&str]) {
    page.push('\n');
    row(page, columns);
    writeln!(page, "|{}", "---|".repeat(columns.len())).unwrap();
}

fn code_list(items: impl IntoIterator<Item = impl AsRef<str>>) -> String {
    let items = items.into_iter().map(|item| format!("`{}`", item.as_ref()));
    items.collect::<Vec<_>>().join(", ")
}

/// Appends the allowed values, if there are any, to a description.
fn with_values(description: &str, values: &[impl AsRef<str>]) -> String {
    if values.is_empty() {
        return description.into();
    }
    let description = description.trim_end_matches('.');
    format!("{description}. Values: {}.", code_list(values))
}

#[test]
fn flags_page_is_current() {
    let mut page = "# Flags\n\n\
        The command line takes precedence over the environment, and the environment over the file that `--config` names.\n\
        That file is YAML, and its keys are the flag names without the leading dashes.\n"
        .to_owned();
    let commands = flags::commands();
    for (index, command) in commands.iter().enumerate() {
        let listed = |command: &flags::Command| -> Vec<_> {
            let names = command.flags.iter().map(|flag| flag.name.clone());
            names
                .filter(|name| name != "--help" && name != "--version")
                .collect()
        };
        let names = listed(command);
        writeln!(
            page,
            "\n## {}\n\n{}",
            command.name,
            escape(&command.description)
        )
        .unwrap();
        let mut earlier = commands[..index].iter();
        let same = earlier.find(|other| names.len() > 2 && listed(other) == names);
        if let Some(same) = same {
            let anchor = same.name.replace(' ', "-");
            writeln!(page, "\nThe flags are those of [{}](#{anchor}).", same.name).unwrap();
            continue;
        }
        let mut section = "";
        for flag in command
            .flags
            .iter()
            .filter(|flag| names.contains(&flag.name))
        {
            let is_named = !["Options", "Arguments"].contains(&flag.section.as_str());
            if section != flag.section && is_named {
                writeln!(page, "\n### {}", flag.section).unwrap();
            }
            if section.is_empty() || section != flag.section && is_named {
                table_header(&mut page, &["Flag", "Variable", "Default", "Description"]);
            }
            section = &flag.section;
            let usage = format!("{} {}", flag.name, flag.placeholder);
            let default = match &flag.default {
                Some(description) if description.contains(' ') => description.clone(),
                value => code_list(value),
            };
            let description = match flag.description.split_once(" Possible values: - ") {
                Some((text, values)) => format!(
                    "{}. Values: {}",
                    text.trim_end_matches('.'),
                    values.replace(" - ", "; ")
                ),
                None => with_values(&flag.description, &flag.values),
            };
            let (usage, variable) = (code_list([usage.trim_end()]), code_list(&flag.variable));
            row(&mut page, &[&usage, &variable, &default, &description]);
        }
    }
    assert_current("flags.md", &page);
}

#[tokio::test(flavor = "multi_thread")]
async fn metrics_page_is_current() {
    let mut page = "# Metrics\n\n\
        Both programs serve `/metrics`, in the format that `Accept` asks for: the control plane on its API port, and the agent on\n\
        `--health-bind`. A metric with labels appears there once it has a sample.\n"
        .to_owned();
    for (program, families) in metrics::scrape_all().await {
        writeln!(page, "\n## {program}").unwrap();
        table_header(&mut page, &["Metric", "Type", "Labels", "Description"]);
        for family in families {
            let (name, labels) = (code_list([&family.name]), code_list(&family.labels));
            row(
                &mut page,
                &[&name, &family.metric_type, &labels, &family.help],
            );
        }
    }
    assert_current("metrics.md", &page);
}

#[tokio::test(flavor = "multi_thread")]
async fn api_page_is_current() {
    let mut page = "# API\n\n\
        This page describes the fleet's kinds. The control plane also serves Kubernetes' built-in kinds, which\n\
        `kubectl api-resources` lists. `kubectl explain` shows the descriptions below.\n\n\
        Every kind has `apiVersion`, `kind` and `metadata`. An object that occurs in several places is described once.\n"
        .to_owned();
    let resources = api::resources(&ControlPlane::start().await).await;
    let mut kinds: Vec<(&Resource, &Value)> = resources
        .iter()
        .filter_map(|resource| Some((resource, resource.fleet_schema.as_ref()?)))
        .collect();
    // Policies and other namespaced kinds come before the cluster-scoped kinds that share their fields.
    kinds.sort_by_key(|(resource, _)| {
        let name = resource
            .kind
            .strip_prefix("Cluster")
            .unwrap_or(&resource.kind);
        let is_policy = resource.api_version.starts_with("policy.");
        (
            !is_policy,
            &resource.api_version,
            name != "PropagationPolicy",
            name,
            !resource.namespaced,
        )
    });
    let title = |resource: &Resource| {
        let versions = kinds
            .iter()
            .filter(|(other, _)| other.kind == resource.kind);
        match versions.count() {
            1 => resource.kind.clone(),
            _ => format!("{} ({})", resource.kind, resource.api_version),
        }
    };

    let columns = [
        "Kind",
        "API version",
        "Resource",
        "Short names",
        "Scope",
        "Subresources",
    ];
    table_header(&mut page, &columns);
    for (resource, _) in &kinds {
        let prefix = format!("{}/", resource.name);
        let siblings = resources
            .iter()
            .filter(|other| other.api_version == resource.api_version);
        let subresources = siblings.filter_map(|other| other.name.strip_prefix(&prefix));
        let cells: [&str; 6] = [
            &link(&resource.kind, &title(resource)),
            &code_list([&resource.api_version]),
            &code_list([&resource.name]),
            &code_list(&resource.short_names),
            if resource.namespaced {
                "Namespaced"
            } else {
                "Cluster"
            },
            &code_list(subresources),
        ];
        row(&mut page, &cells);
    }
    let mut described = Vec::new();
    for (resource, schema) in &kinds {
        describe_kind(&mut page, &title(resource), schema, &mut described);
    }
    assert_current("api.md", &page);
}

/// Returns a link to a heading, with the anchor that GitHub derives from it.
fn link(text: &str, heading: &str) -> String {
    let mut anchor = heading.to_lowercase().replace(' ', "-");
    anchor.retain(|character| character.is_alphanumeric() || character == '-');
    format!("[{text}](#{anchor})")
}

/// Writes a table for a kind and for each object in it. `described` holds the objects that already have a heading.
fn describe_kind<'a>(
    page: &mut String,
    title: &str,
    schema: &'a Value,
    described: &mut Vec<(&'a Value, String)>,
) {
    let description = schema["description"].as_str().unwrap_or_default();
    writeln!(page, "\n## {title}\n\n{}", escape(description)).unwrap();
    let mut queue = VecDeque::from([(title.to_owned(), schema)]);
    while let Some((path, object)) = queue.pop_front() {
        let mut fields = api::fields(object);
        if path == title {
            fields.retain(|field| !["apiVersion", "kind", "metadata"].contains(&field.name));
        } else {
            writeln!(page, "\n### {path}").unwrap();
        }
        table_header(page, &["Field", "Type", "Description"]);
        for field in fields {
            let mut type_name = code_list([&field.type_name]);
            let properties = &field.element["properties"];
            if properties
                .as_object()
                .is_some_and(|fields| !fields.is_empty())
            {
                if !described.iter().any(|(other, _)| *other == properties) {
                    let heading = format!("{path}.{}", field.name);
                    queue.push_back((heading.clone(), field.element));
                    described.push((properties, heading));
                }
                let found = described.iter().find(|(other, _)| *other == properties);
                type_name = link(&type_name, &found.unwrap().1);
            }
            let required = if field.required { " (required)" } else { "" };
            let name = format!("`{}`{required}", field.name);
            let description = with_values(field.description, &field.values);
            row(page, &[&name, &type_name, &description]);
        }
    }
}
