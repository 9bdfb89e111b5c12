//! A history as a file: JSON with one line for each step, and without the fields that have their defaults.

use std::path::{Path, PathBuf};

use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::History;

/// Returns a path below this crate's folder.
pub fn stored(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(path)
}

/// Returns the files of a folder of this crate that have an extension, in order.
pub fn list(folder: &str, extension: &str) -> Result<Vec<PathBuf>, String> {
    let entries =
        std::fs::read_dir(stored(folder)).map_err(|error| format!("{folder}: {error}"))?;
    let mut paths: Vec<_> = (entries.flatten().map(|entry| entry.path()))
        .filter(|path| path.extension().is_some_and(|own| own == extension))
        .collect();
    paths.sort();
    Ok(paths)
}

pub fn read<T: DeserializeOwned>(path: &Path) -> Result<T, String> {
    let failed = |error: &dyn std::fmt::Display| format!("{}: {error}", path.display());
    let text = std::fs::read_to_string(path).map_err(|error| failed(&error))?;
    serde_json::from_str(&text).map_err(|error| failed(&error))
}

/// Removes the fields of `value` that equal those of `default`, at any depth.
fn omit(value: &mut Value, default: &Value) {
    if let Some(fields) = value.as_object_mut().filter(|_| default.is_object()) {
        fields.retain(|name, field| default.get(name) != Some(field));
        for (name, field) in fields {
            omit(field, &default[name]);
        }
    }
}

impl History {
    pub fn to_text(&self) -> String {
        let app = json!(super::App::default());
        let edit = json!({"Policy": app["policy"]});
        let steps = self.steps.iter().map(|step| {
            let mut action = json!(step.action);
            if let Some(created) = action.get_mut("Create") {
                omit(created, &app);
            }
            if let Some(policy) = action.pointer_mut("/Edit/1/Policy") {
                omit(policy, &edit["Policy"]);
            }
            format!("\n{{\"wait\":{},\"action\":{action}}}", step.wait)
        });
        let mut setup = json!(self.setup);
        omit(&mut setup, &json!(super::Setup::default()));
        format!(
            "{{\"seed\":{},\"setup\":{setup},\"steps\":[{}\n]}}\n",
            self.seed,
            steps.collect::<Vec<_>>().join(",")
        )
    }
}
