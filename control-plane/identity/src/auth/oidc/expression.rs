//! The CEL expressions of the authentication configuration. They have the functions and the limits of a CRD's rules.

use serde::Deserialize;
use serde_json::Value;

/// A compiled expression.
#[derive(Deserialize)]
#[serde(try_from = "String")]
pub(super) struct Expression {
    pub text: String,
    compiled: evenkeel_api::Expression,
}

fn compile(text: &str, variables: &[&str]) -> Result<evenkeel_api::Expression, String> {
    evenkeel_api::Expression::compile(text, variables)
        .map_err(|error| format!("not a CEL expression: {error:.500}"))
}

impl TryFrom<String> for Expression {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        let compiled = compile(&text, &["claims", "user"])?;
        Ok(Self { text, compiled })
    }
}

impl Expression {
    /// Checks that the expression uses no other variable than the one of its place in the file, and can give what that place needs.
    pub(super) fn check(&self, variable: &str, is_rule: bool) -> Result<(), String> {
        if is_rule && !self.compiled.may_be_boolean() {
            return Err("must give a boolean".to_owned());
        }
        if !is_rule && !self.compiled.may_be_strings() {
            return Err(
                "must give a string or a list of strings; an optional value needs orValue()"
                    .to_owned(),
            );
        }
        let mut fields = self
            .compiled
            .fields_of("user")
            .into_iter()
            .filter(|_| variable == "user");
        if let Some(field) =
            fields.find(|field| !["username", "uid", "groups", "extra"].contains(field))
        {
            return Err(format!(
                "user has no field {field}, only username, uid, groups and extra"
            ));
        }
        compile(&self.text, &[variable]).map(drop)
    }

    /// Evaluates the expression with one variable.
    pub(super) fn evaluate(&self, name: &str, value: &Value) -> Result<Value, String> {
        (self.compiled.evaluate(name, value)).map_err(|error| format!("{}: {error}", self.text))
    }
}
