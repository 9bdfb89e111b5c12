//! Every flag, variable, config key, route, kind, field, metric and reason that the manual shows is still there.
//!
//! A fixture has lines of the form `name: property property`. Each recorded name must still have all its recorded
//! properties. New names and new properties are compatible.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Write as _,
    fs,
    path::Path,
};

use evenkeel_tests::harness::{Agent, ControlPlane, Folder, Target, Timings};
use http::Method;
use serde_json::Value;

use crate::e2e::{
    JOINS,
    introspection::{api, flags, metrics, product_source, repository},
};

/// With this variable, the tests write what they find into the folder that it names, and compare nothing.
const RECORD: &str = "EVENKEEL_RECORD_NAMES";

type Names = BTreeMap<String, BTreeSet<String>>;

/// Returns the lines of a list, without comments.
fn recorded_lines(file: &str) -> Vec<String> {
    let text = fs::read_to_string(repository().join("tests/data/names").join(file)).unwrap();
    let lines = text
        .lines()
        .filter(|line| !line.is_empty() && !line.starts_with('#'));
    let lines: Vec<_> = lines.map(str::to_owned).collect();
    assert!(!lines.is_empty(), "{file} is empty");
    lines
}

fn assert_still_present(file: &str, current: &Names) {
    if let Some(folder) = std::env::var_os(RECORD) {
        let mut text = String::new();
        for (name, properties) in current {
            let properties: Vec<_> = properties.iter().map(String::as_str).collect();
            let line = format!("{name}: {}", properties.join(" "));
            writeln!(text, "{}", line.trim_end()).unwrap();
        }
        return fs::write(Path::new(&folder).join(file), text).unwrap();
    }
    let mut missing = Vec::new();
    for line in recorded_lines(file) {
        let (name, properties) = line.split_once(':').unwrap();
        let Some(found) = current.get(name) else {
            missing.push(format!("{name} is gone"));
            continue;
        };
        let lost = properties
            .split_whitespace()
            .filter(|property| !found.contains(*property));
        missing.extend(lost.map(|property| format!("{name} has lost {property}")));
    }
    assert!(missing.is_empty(), "{file}:\n{}", missing.join("\n"));
}

#[test]
fn flags_keep_their_variables_and_defaults() {
    let mut names = Names::new();
    for command in flags::commands() {
        names.insert(command.name.clone(), BTreeSet::new());
        for flag in command.flags {
            let mut properties = BTreeSet::new();
            properties.extend(flag.variable.map(|variable| format!("env={variable}")));
            // A default with spaces is a description, whose wording may change.
            let default = flag.default.filter(|default| !default.contains(' '));
            properties.extend(default.map(|default| format!("default={default}")));
            properties.extend(flag.values.iter().map(|value| format!("value={value}")));
            // An argument that was required may have become optional.
            let name = flag.name.replace('[', "<").replace(']', ">");
            names.insert(format!("{} {name}", command.name), properties.clone());
            names.insert(format!("{} {}", command.name, flag.name), properties);
        }
    }
    assert_still_present("flags.txt", &names);
}

/// Both programs reject a config file with an unknown key, so they start only if they know every recorded key.
#[tokio::test(flavor = "multi_thread")]
async fn config_files_keep_their_keys() {
    let folder = Folder::new();
    let config = |name: &str| {
        let path = folder.write(name, &recorded_lines(name).join("\n"));
        format!("--config={}", path.display())
    };
    let flag = config("control-plane-config.yaml");
    let control_plane = ControlPlane::start_with(Timings::SHORT, &[&flag]).await;
    let member = Target::simulated("alpha", "eu-west-1").await;
    let agent = Agent::join_with(&control_plane, &member, &[&config("agent-config.yaml")]);
    agent.wait_for_readyz(200, JOINS).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn routes_are_still_served() {
    let control_plane = ControlPlane::start().await;
    let member = Target::simulated("alpha", "eu-west-1").await;
    let agent = Agent::join(&control_plane, &member);
    agent.wait_for_readyz(200, JOINS).await;
    let admin = control_plane.admin_endpoint();
    for line in recorded_lines("routes.txt") {
        let words: Vec<_> = line.split(' ').collect();
        let code = match words[..] {
            ["agent", "GET", path, _] => agent.health(path).await.unwrap().0,
            ["control-plane", method, path, _] => {
                let method: Method = method.parse().unwrap();
                admin.once(method, path, None).await.unwrap().code.as_u16()
            }
            _ => panic!("routes.txt has a malformed line: {line}"),
        };
        assert_eq!(code.to_string(), words[3], "{line}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn resources_and_their_fields_are_still_served() {
    let control_plane = ControlPlane::start().await;
    let (mut resources, mut fields) = (Names::new(), Names::new());
    for resource in api::resources(&control_plane).await {
        let mut properties = BTreeSet::from([
            format!("kind={}", resource.kind),
            format!("namespaced={}", resource.namespaced),
        ]);
        properties.extend(resource.verbs.iter().cloned());
        properties.extend(
            resource
                .short_names
                .iter()
                .map(|name| format!("short={name}")),
        );
        properties.extend(
            resource
                .categories
                .iter()
                .map(|name| format!("category={name}")),
        );
        resources.insert(
            format!("{} {}", resource.api_version, resource.name),
            properties,
        );
        if let Some(schema) = &resource.fleet_schema {
            let prefix = format!("{} {} ", resource.api_version, resource.kind);
            collect_fields(&prefix, schema, &mut fields);
        }
    }
    assert_still_present("resources.txt", &resources);
    assert_still_present("fields.txt", &fields);
}

/// Adds a name for each object in a schema. Its properties are its fields with their types and allowed values.
fn collect_fields(path: &str, schema: &Value, names: &mut Names) {
    for field in api::fields(schema) {
        let properties = names.entry(path.trim_end().to_owned()).or_default();
        properties.insert(format!("{}({})", field.name, field.type_name));
        let values = field.values.iter();
        properties.extend(values.map(|value| format!("{}={value}", field.name)));
        collect_fields(&format!("{path}.{}", field.name), field.element, names);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn metrics_keep_their_types_and_labels() {
    let mut names = Names::new();
    for (program, families) in metrics::scrape_all().await {
        for family in families {
            let mut properties = family.labels;
            properties.insert(format!("type={}", family.metric_type));
            names.insert(format!("{program} {}", family.name), properties);
        }
    }
    assert_still_present("metrics.txt", &names);
}

/// A test cannot provoke every reason, annotation or cloud variable, so this one searches the source for them.
#[test]
fn reasons_and_other_literals_are_still_in_the_source() {
    let source = product_source();
    for file in ["reasons.txt", "literals.txt"] {
        let mut missing = recorded_lines(file);
        missing.retain(|literal| !source.contains(&format!("\"{literal}\"")));
        assert!(missing.is_empty(), "{file}: these are gone: {missing:?}");
    }
}
