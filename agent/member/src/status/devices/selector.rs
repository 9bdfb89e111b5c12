//! Decides which devices belong to a DeviceClass, by its CEL selectors.

use std::collections::HashMap;

use kube_cel::{
    KubeCelExt as _,
    cel::{self, Context, Program},
};
use serde_json::Value;

/// The selectors of some classes, ready to be evaluated.
pub(super) struct Selectors {
    /// The expressions by the name of their class.
    classes: Vec<(String, Vec<Program>)>,
    functions: Context<'static>,
    /// Turn the variable `text` into a quantity and into a version.
    parsers: Option<[Program; 2]>,
}

impl Selectors {
    /// Compiles the selectors in the specs of some classes. One with an expression that cannot be read has no devices.
    pub(super) fn new<'a>(specs: impl Iterator<Item = (&'a String, &'a Value)>) -> Self {
        let mut classes = Vec::new();
        for (name, spec) in specs {
            let selectors = spec["selectors"].as_array().into_iter().flatten();
            let programs = selectors
                .filter_map(|selector| selector["cel"]["expression"].as_str())
                .map(Program::compile);
            match programs.collect() {
                Ok(programs) => classes.push((name.clone(), programs)),
                Err(error) => {
                    tracing::warn!(class = name, %error, "failed to compile the selector of a DeviceClass");
                }
            }
        }
        let quantity = Program::compile("quantity(text)").ok();
        let version = Program::compile("semver(text)").ok();
        Self {
            classes,
            functions: Context::default().with_all(),
            parsers: quantity.zip(version).map(Into::into),
        }
    }

    fn parse(&self, is_version: bool, text: &Value) -> Option<cel::Value> {
        let mut scope = self.functions.new_inner_scope();
        scope.add_variable_from_value("text", text.as_str()?);
        let parser = &self.parsers.as_ref()?[usize::from(is_version)];
        parser.execute(&scope).ok()
    }

    /// Converts the attributes or the capacities of a device. A name without a domain has that of the driver.
    fn by_domain(&self, driver: &str, named: &Value) -> cel::Value {
        let mut domains = HashMap::<&str, HashMap<&str, cel::Value>>::new();
        domains.insert(driver, HashMap::new());
        for (name, typed) in named.as_object().into_iter().flatten() {
            let Some((type_, value)) = ["string", "int", "bool", "version", "value"]
                .into_iter()
                .find_map(|type_| Some((type_, typed.get(type_)?)))
            else {
                continue;
            };
            let value = match type_ {
                "version" => self.parse(true, value),
                "value" => self.parse(false, value),
                "int" => value.as_i64().map(Into::into),
                _ => cel::to_value(value).ok(),
            };
            let (domain, name) = name.split_once('/').unwrap_or((driver, name));
            let fields = domains.entry(domain).or_default();
            fields.extend(value.map(|value| (name, value)));
        }
        domains.into()
    }

    /// Returns the classes that select a device.
    pub(super) fn classes_of(&self, driver: &str, device: &Value) -> Vec<String> {
        let fields = HashMap::from([
            ("driver", cel::Value::from(driver)),
            ("attributes", self.by_domain(driver, &device["attributes"])),
            ("capacity", self.by_domain(driver, &device["capacity"])),
        ]);
        let mut scope = self.functions.new_inner_scope();
        scope.add_variable_from_value("device", fields);
        let holds =
            |program: &Program| matches!(program.execute(&scope), Ok(cel::Value::Bool(true)));
        self.classes
            .iter()
            .filter(|(_, programs)| programs.iter().all(holds))
            .map(|(name, _)| name.clone())
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_selector_reads_the_driver_the_attributes_and_the_capacities() {
        let device = json!({
            "attributes": {"type": {"string": "gpu"}, "x.io/index": {"int": 3}, "cuda": {"version": "12.4.0"}},
            "capacity": {"memory": {"value": "80Gi"}},
        });
        for (expression, is_selected) in [
            (
                "device.driver == 'gpu.io' && device.attributes['gpu.io'].type == 'gpu'",
                true,
            ),
            ("device.attributes['gpu.io'].type == 'mig'", false),
            ("device.attributes['x.io'].index > 2", true),
            ("device.attributes['other.io'].type == 'gpu'", false),
            (
                "device.attributes['gpu.io'].cuda.isGreaterThan(semver('12.0.0'))",
                true,
            ),
            (
                "device.capacity['gpu.io'].memory.compareTo(quantity('40Gi')) >= 0",
                true,
            ),
            (
                "device.capacity['gpu.io'].memory.compareTo(quantity('90Gi')) >= 0",
                false,
            ),
            ("not CEL", false),
        ] {
            let spec = json!({"selectors": [{"cel": {"expression": expression}}]});
            let selectors = Selectors::new([(&"class".to_owned(), &spec)].into_iter());
            let classes = selectors.classes_of("gpu.io", &device);
            assert_eq!(!classes.is_empty(), is_selected, "{expression}");
        }
    }
}
