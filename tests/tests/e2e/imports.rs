//! The folders of the control plane's binary import each other in one direction only.

use std::fs;

use super::introspection::{files_below, repository};

/// A module may import those that come after it.
const LAYERS: [&str; 14] = [
    "cli",
    "server",
    "ui",
    "config",
    "proxy",
    "auth",
    "admission",
    "reports",
    "controllers",
    "cache",
    "pki",
    "permission",
    "admin_route",
    "clock",
];

/// Returns the first segment of each path that follows `crate::`, also inside braces.
fn imported(source: &str) -> Vec<String> {
    let first_segment = |path: &str| {
        path.trim_start()
            .split(|c: char| !c.is_alphanumeric() && c != '_')
            .next()
            .unwrap()
            .to_owned()
    };
    let mut modules = Vec::new();
    for rest in source.split("crate::").skip(1) {
        modules.push(first_segment(rest));
        let mut depth = 0;
        for (at, character) in rest.char_indices() {
            depth += i32::from(character == '{') - i32::from(character == '}');
            match (depth, character) {
                (..=0, _) => break,
                (1, '{' | ',') => modules.push(first_segment(&rest[at + 1..])),
                _ => {}
            }
        }
    }
    modules.retain(|module| !module.is_empty());
    modules
}

#[test]
fn no_two_folders_import_each_other() {
    assert_eq!(
        imported("use crate::{a::{b, c}, d};\nlet e = crate::f::g();"),
        ["a", "d", "f"]
    );
    let root = repository().join("control-plane/src");
    let layer = |name: &str| {
        LAYERS
            .iter()
            .position(|layer| *layer == name)
            .unwrap_or_else(|| panic!("LAYERS lacks {name}"))
    };
    for path in files_below(&root) {
        let relative = path.strip_prefix(&root).unwrap().with_extension("");
        let own = relative.iter().next().unwrap().to_str().unwrap();
        if ["lib", "main"].contains(&own) || relative.ends_with("tests") {
            continue;
        }
        let text = fs::read_to_string(&path).unwrap();
        let lines = text.split("\nmod tests {").next().unwrap().lines();
        let code: String = lines
            .filter(|line| !line.trim_start().starts_with("//"))
            .collect();
        for module in imported(&code) {
            assert!(
                layer(&module) >= layer(own),
                "{} imports {module}",
                relative.display()
            );
        }
    }
}
