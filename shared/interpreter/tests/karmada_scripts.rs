//! Runs the scripts that Karmada bundles against the cases beside them. They are Karmada's code, and are not in this repository.

use std::path::{Path, PathBuf};

use evenkeel_interpreter::{Aggregation, Interpreter, Report, script, script::Script};
use evenkeel_shared::{
    customization::ResourceInterpreterCustomization, quantity::Quantity, work::Health,
};
use serde_json::{Value, json};

fn files(folder: &Path) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(folder)
        .into_iter()
        .flatten()
        .map(|entry| entry.unwrap().path());
    entries
        .flat_map(|path| {
            if path.is_dir() {
                files(&path)
            } else {
                vec![path]
            }
        })
        .collect()
}

fn documents(path: &Path) -> Vec<Value> {
    let text = format!("\n{}", std::fs::read_to_string(path).unwrap());
    let parsed = text.split("\n---").map(|document| {
        serde_saphyr::from_str::<Value>(document)
            .unwrap_or_else(|error| panic!("{}: {error}", path.display()))
    });
    parsed.filter(Value::is_object).collect()
}

fn is_empty(value: &Value) -> bool {
    match value {
        Value::Array(items) => items.is_empty(),
        Value::Object(fields) => fields.values().all(is_empty),
        other => other.is_null() || other == "",
    }
}

/// Compares as Karmada's test does: without regard to empty values, excluded fields and the spelling of quantities.
fn is_equal(expected: &Value, found: &Value) -> bool {
    let quantity = |value: &Value| serde_json::from_value::<Quantity>(value.clone()).ok();
    match (expected, found) {
        (Value::Object(a), Value::Object(b)) => a
            .keys()
            .chain(b.keys())
            .all(|field| is_equal(&expected[field], &found[field])),
        (Value::Array(a), Value::Array(b)) => {
            a.len() == b.len() && a.iter().zip(b).all(|(a, b)| is_equal(a, b))
        }
        _ if expected == found
            || expected == "{{EXCLUDE}}"
            || (is_empty(expected) && is_empty(found)) =>
        {
            true
        }
        _ => quantity(expected).is_some_and(|amount| Some(amount) == quantity(found)),
    }
}

fn sorted(list: &mut Value) {
    if let Some(items) = list.as_array_mut() {
        items.sort_by_key(|item| {
            ["apiVersion", "kind", "namespace", "name", "type"].map(|field| item[field].to_string())
        });
    }
}

fn matches(output: &mut Value, found: &mut Value) -> bool {
    found["error"].is_null()
        && output
            .as_object_mut()
            .into_iter()
            .flatten()
            .all(|(field, expected)| {
                sorted(expected);
                sorted(&mut found[field]);
                is_equal(expected, &found[field])
            })
}

fn run(interpreter: &Interpreter, case: &Value) -> Result<Value, Box<dyn std::error::Error>> {
    let (desired, observed) = (&case["desiredObj"], &case["observedObj"]);
    let mut object = if desired.is_null() { observed } else { desired }.clone();
    Ok(match case["operation"].as_str().unwrap() {
        "InterpretReplica" => {
            let replicas = interpreter.replicas(&object)?.ok_or("no replicas")?;
            json!({"replica": replicas.count, "requires": replicas.requirements})
        }
        "InterpretComponent" => json!({"components": interpreter.components(&object)?}),
        "ReviseReplica" => {
            interpreter.revise_replicas(
                &mut object,
                serde_json::from_value(case["inputReplicas"].clone()).unwrap_or(0),
            )?;
            json!({"revised": object})
        }
        "InterpretDependency" => json!({"dependencies": interpreter.dependencies(&object)?}),
        "Retain" => json!({"retained": interpreter.retained(desired, observed)?}),
        "InterpretStatus" => json!({"status": interpreter.reflect_status(&object)?}),
        "InterpretHealth" => json!({"healthy": interpreter.health(&object)? == Health::Healthy}),
        "AggregateStatus" => {
            let items = case["statusItems"].as_array().into_iter().flatten();
            let reports = items.map(|item| Report {
                item: serde_json::from_value(item.clone()).unwrap(),
                ..Report::default()
            });
            if let Some(status) =
                interpreter.aggregate_status(&object, reports.collect(), &Aggregation::default())?
            {
                object["status"] = status;
            }
            // Only the status of the returned object is written, in Karmada too.
            let mut expected = case["output"]["aggregatedStatus"].clone();
            expected["status"] = object["status"].take();
            json!({"aggregatedStatus": expected})
        }
        other => panic!("unknown operation {other}"),
    })
}

#[test]
#[ignore = "needs a checkout of Karmada in EVENKEEL_KARMADA_TREE"]
fn karmadas_bundled_scripts_give_the_results_that_its_cases_expect() {
    let tree =
        PathBuf::from(std::env::var_os("EVENKEEL_KARMADA_TREE").expect("EVENKEEL_KARMADA_TREE"));
    let (mut cases, mut reordered, mut failures) = (0, 0, Vec::new());
    let all =
        files(&tree.join("pkg/resourceinterpreter/default/thirdparty/resourcecustomizations"));
    for path in all
        .iter()
        .filter(|path| path.ends_with("customizations.yaml"))
    {
        let customization: ResourceInterpreterCustomization =
            serde_json::from_value(documents(path).remove(0)).unwrap();
        assert_eq!(
            script::validate(&customization.spec),
            [],
            "{}",
            path.display()
        );
        for mut case in files(&path.with_file_name("testdata"))
            .iter()
            .flat_map(|file| documents(file))
        {
            let interpreter = Interpreter::new(
                Script::all_of(&customization).collect(),
                None,
                true,
                crate::sandbox::now(),
            );
            let mut found = run(&interpreter, &case)
                .unwrap_or_else(|error| json!({"error": error.to_string()}));
            let mut is_right = matches(&mut case["output"], &mut found);
            // This script builds a list with `pairs`, whose order Lua leaves open. Karmada's Lua iterates in the order of insertion.
            if !is_right && customization.spec.target.kind == "MPIJob" {
                for result in [&mut case["output"], &mut found] {
                    result
                        .pointer_mut("/aggregatedStatus/status/conditions")
                        .into_iter()
                        .for_each(sorted);
                }
                is_right = matches(&mut case["output"], &mut found);
                reordered += usize::from(is_right);
            }
            cases += 1;
            failures.extend((!is_right).then(|| {
                format!(
                    "{}\n  expected {}\n  found    {found}",
                    case["name"], case["output"]
                )
            }));
        }
    }
    println!(
        "{} of {cases} cases pass, and {reordered} more apart from the order of a list",
        cases - reordered - failures.len()
    );
    assert!(cases > 0 && failures.is_empty(), "{}", failures.join("\n"));
}
