//! `fieldOverrider`: patches a JSON or YAML document inside a string field, such as a file in a ConfigMap.

use evenkeel_shared::{
    json::parse::{Untrusted, untrusted},
    overrides::FieldOverrider,
};
use serde_json::Value;

use super::{
    OverriderError, operation,
    patch::{self, PatchError},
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
    let unreadable = |error: String| OverriderError::Document(path.clone(), error);
    let (mut document, operations): (Value, _) = if !overrider.json.is_empty() {
        let document = untrusted(text).map_err(|error| unreadable(error.to_string()))?;
        (document, &overrider.json)
    } else if !overrider.yaml.is_empty() {
        let Untrusted(document) =
            serde_saphyr::from_str(text).map_err(|error| unreadable(error.to_string()))?;
        (document, &overrider.yaml)
    } else {
        return Ok(());
    };
    for step in operations {
        let operation = operation(step.operator.as_ref(), step.value.as_ref())?;
        patch::apply(&mut document, &step.sub_path, operation)?;
    }
    let text = if overrider.json.is_empty() {
        serde_saphyr::to_string(&document).map_err(|error| unreadable(error.to_string()))?
    } else {
        document.to_string()
    };
    *field = text.into();
    Ok(())
}
