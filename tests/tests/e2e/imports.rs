//! The folders of a crate import each other in one direction only.

use std::{fs, path::Path};

use super::introspection::{files_below, repository};

/// The crates that have several folders. A folder may import those that come after it. Cargo keeps the order of the crates.
const LAYERS: [(&str, &[&str]); 7] = [
    (
        "planner",
        &[
            "hook_runs",
            "relations",
            "affected",
            "clock_step",
            "eviction_limiter",
            "gates",
            "reservation",
            "steady",
            "plan",
            "quiet",
            "report",
            "deliver",
            "pace",
            "revise",
            "place",
            "causes",
            "output",
            "permit",
            "observe",
            "wait",
            "input",
            "objects",
            "memory",
        ],
    ),
    (
        "render",
        &[
            "renderer",
            "content",
            "suspension",
            "overrides",
            "work",
            "binding_marks",
            "template",
            "claim_marks",
            "text",
        ],
    ),
    (
        "explain",
        &[
            "simulation",
            "explanation",
            "copies",
            "history",
            "pending",
            "standing",
        ],
    ),
    (
        "identity",
        &["auth", "registration", "token_secrets", "pki"],
    ),
    (
        "controllers/workloads",
        &[
            "autoscaling",
            "gates",
            "traffic",
            "propagation",
            "default_accounts",
            "templates",
            "history",
            "policy_metadata",
            "quota",
            "rebalancer",
            "cluster_requests",
        ],
    ),
    (
        "controllers/clusters",
        &[
            "upgrade",
            "hosted",
            "drain",
            "cluster",
            "cluster_health",
            "inventory",
            "push",
            "restore",
            "stops",
        ],
    ),
    ("server", &["server", "ui", "config", "admission"]),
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
    for (name, layers) in LAYERS {
        assert_layers(
            &repository().join("control-plane").join(name).join("src"),
            layers,
        );
    }
}

#[test]
fn the_folders_of_the_agents_delivery_import_each_other_in_one_direction() {
    let layers = [
        "controller",
        "preflight",
        "reconcile",
        "report",
        "member",
        "object",
    ];
    let root = repository().join("agent/member/src/deliver");
    for (position, folder) in layers
        .iter()
        .enumerate()
        .filter(|(_, name)| root.join(name).is_dir())
    {
        for path in files_below(&root.join(folder))
            .into_iter()
            .filter(|path| !path.ends_with("tests.rs"))
        {
            let text = fs::read_to_string(&path).unwrap();
            let imports = imported(&text.replace("crate::", "").replace("deliver::", "crate::"));
            let upwards = imports
                .iter()
                .find(|module| layers[..position].contains(&module.as_str()));
            assert_eq!(upwards, None, "{}", path.display());
        }
    }
}

fn assert_layers(root: &Path, layers: &[&str]) {
    let layer = |name: &str| {
        layers
            .iter()
            .position(|layer| *layer == name)
            .unwrap_or_else(|| panic!("LAYERS lacks {name}"))
    };
    for path in files_below(root) {
        let relative = path.strip_prefix(root).unwrap().with_extension("");
        let own = relative.iter().next().unwrap().to_str().unwrap();
        if own == "lib" || relative.ends_with("tests") {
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
