//! `fieldOverrider`: patches a JSON or YAML document inside a string field, such as a file in a ConfigMap.
//!
//! The operations are applied twice: to the document's value, and in place to its text. The text is delivered if it has that value.

use evenkeel_shared::{costly, json::parse::untrusted, overrides::FieldOverrider};
use serde_json::Value;

use super::{
    OverriderError,
    in_place::{self, Edit},
    operation,
    patch::{self, PatchError},
    remembered, yaml,
};

/// Patches the document in a string field. An overrider with neither JSON nor YAML operations changes nothing.
pub fn apply(object: &mut Value, overrider: &FieldOverrider) -> Result<(), OverriderError> {
    let path = &overrider.field_path;
    patch::check_pointer(path)?;
    let field = object.pointer_mut(path);
    let field = field.ok_or_else(|| PatchError::Missing(path.clone()))?;
    let text = field
        .as_str()
        .ok_or_else(|| OverriderError::NotString(path.clone()))?;
    if overrider.json.is_empty() && overrider.yaml.is_empty() {
        return Ok(());
    }
    let edited = remembered::edited(text, overrider, || costly::run(|| edit(text, overrider)))?;
    *field = edited.into();
    Ok(())
}

fn edit(text: &str, overrider: &FieldOverrider) -> Result<String, OverriderError> {
    let path = &overrider.field_path;
    let is_json = !overrider.json.is_empty();
    let steps = if is_json {
        &overrider.json
    } else {
        &overrider.yaml
    };
    let read = |text: &str| {
        if is_json {
            untrusted(text).map_err(|error| error.to_string())
        } else {
            yaml::read(text)
        }
    };
    let mut expected = read(text).map_err(|error| OverriderError::Document(path.clone(), error))?;
    let mut edits = Vec::new();
    for step in steps {
        let operation = operation(step.operator.as_ref(), step.value.as_ref())?;
        edits.push(Edit::new(&expected, &step.sub_path, operation.clone()));
        patch::apply(&mut expected, &step.sub_path, operation)?;
    }
    let edited = if is_json {
        in_place::json(text, &edits)
    } else {
        yaml::edit(text, &edits, &expected)
    };
    let Some(edited) = edited.filter(|text| read(text).is_ok_and(|value| value == expected)) else {
        let named: Vec<_> = steps.iter().map(|step| step.sub_path.as_str()).collect();
        return Err(OverriderError::NotEditable(format!(
            "{:.200} cannot be changed alone in the document at {path:?}, as when an alias, a merge key or a duplicate key shares a value",
            named.join(", ")
        )));
    };
    Ok(edited)
}
