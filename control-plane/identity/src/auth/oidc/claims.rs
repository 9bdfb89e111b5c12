//! Turns the verified claims of a token into a user.

use evenkeel_api::auth::UserInfo;
use serde_json::{Value, json};

use super::config::{Jwt, Mapping, Rule};

/// The prefix of the names that belong to the control plane and its agents.
const RESERVED_PREFIX: &str = "system:";

/// Reads nothing, a string or a list of strings, and leaves out empty ones.
fn strings(value: Value) -> Result<Vec<String>, String> {
    let items = match value {
        Value::Null => Vec::new(),
        Value::Array(items) => items,
        other => vec![other],
    };
    let texts = items
        .iter()
        .filter(|item| *item != "")
        .map(|item| item.as_str().map(str::to_owned));
    texts
        .collect::<Option<_>>()
        .ok_or_else(|| "a mapped claim is not a string".to_owned())
}

impl Mapping {
    fn all(&self, claims: &Value) -> Result<Vec<String>, String> {
        let elsewhere = claims["_claim_names"].as_object().into_iter().flatten();
        let is_used = |name: &&String| {
            self.claim.as_ref() == Some(*name)
                || (self.expression.as_ref())
                    .is_some_and(|expression| expression.text.contains(*name))
        };
        if let Some(name) = elsewhere.map(|(name, _)| name).find(is_used) {
            return Err(format!(
                "the claim {name} is not in the token but at another address, as Entra ID does above 200 groups: use app roles, or send only \
                 the groups that are assigned to the application"
            ));
        }
        let value = match (&self.claim, &self.expression) {
            (Some(claim), _) => claims[claim].clone(),
            (None, Some(expression)) => expression.evaluate("claims", claims)?,
            (None, None) => Value::Null,
        };
        let prefix = self.prefix.as_deref().unwrap_or_default();
        Ok(strings(value)?
            .iter()
            .map(|text| format!("{prefix}{text}"))
            .collect())
    }
}

impl Rule {
    fn check(&self, name: &str, value: &Value) -> Result<(), String> {
        let (holds, what) = match (&self.expression, self.claim.as_deref().unwrap_or_default()) {
            (Some(expression), _) => (
                expression.evaluate(name, value)? == true,
                expression.text.as_str(),
            ),
            (None, claim) => (
                value[claim] == self.required_value.as_deref().unwrap_or_default(),
                claim,
            ),
        };
        holds.then_some(()).ok_or_else(|| {
            self.message
                .clone()
                .unwrap_or_else(|| format!("the rule for {what} is not met"))
        })
    }
}

/// Returns the user, or why the claims are rejected.
pub(super) fn user(config: &Jwt, claims: &Value) -> Result<UserInfo, String> {
    let mappings = &config.claim_mappings;
    config
        .claim_validation_rules
        .iter()
        .try_for_each(|rule| rule.check("claims", claims))?;
    if mappings.username.claim.as_deref() == Some("email")
        && claims
            .get("email_verified")
            .is_some_and(|verified| *verified != true)
    {
        return Err("the email address is not verified".to_owned());
    }
    let [name] = <[String; 1]>::try_from(mappings.username.all(claims)?)
        .map_err(|_| "the token has no user name")?;
    let mut user = UserInfo {
        name,
        uid: mappings.uid.all(claims)?.concat(),
        groups: mappings.groups.all(claims)?,
        ..UserInfo::default()
    };
    for extra in &mappings.extra {
        let values = strings(extra.value_expression.evaluate("claims", claims)?)?;
        user.extra
            .extend((!values.is_empty()).then(|| (extra.key.clone(), values)));
    }
    if let Some(reserved) = user
        .groups
        .iter()
        .chain([&user.name])
        .find(|name| name.starts_with(RESERVED_PREFIX))
    {
        return Err(format!(
            "{reserved:?} begins with {RESERVED_PREFIX:?}, which is reserved"
        ));
    }
    let described =
        json!({"username": user.name, "uid": user.uid, "groups": user.groups, "extra": user.extra});
    config
        .user_validation_rules
        .iter()
        .try_for_each(|rule| rule.check("user", &described))?;
    Ok(user)
}

#[cfg(test)]
mod tests {
    use super::{super::config::parse, *};

    const EMAIL: &str = "claimMappings: {username: {claim: email, prefix: ''}, groups: {claim: groups, prefix: ''}}";

    fn config(rest: &str) -> Result<Jwt, String> {
        let issuer = "issuer: {url: 'https://id.example', audiences: [fleet]}";
        Ok(parse(&format!("{{apiVersion: apiserver.config.k8s.io/v1, kind: AuthenticationConfiguration, jwt: [{{{issuer}, {rest}}}]}}"))?.remove(0))
    }

    #[test]
    fn claims_become_a_user_or_a_reason() {
        let expressions = r#"claimMappings: {username: {expression: 'claims.sub + "@corp"'}, groups: {expression: 'claims.?roles.orValue("").split(",")'}},
            claimValidationRules: [{claim: hd, requiredValue: corp}, {expression: 'claims.exp - claims.nbf <= 60', message: too long}],
            userValidationRules: [{expression: '!user.groups.exists(g, g == "banned")', message: banned}]"#;
        for (rest, claims, expected) in [
            (
                EMAIL,
                json!({"email": "a@b", "groups": ["x", "y"]}),
                "a@b x,y",
            ),
            (
                EMAIL,
                json!({"email": "a@b", "groups": "x", "email_verified": true}),
                "a@b x",
            ),
            (
                EMAIL,
                json!({"email": "a@b", "email_verified": "true"}),
                "not verified",
            ),
            (EMAIL, json!({"email": ""}), "no user name"),
            (
                "claimMappings: {username: {expression: claims.sub}}, claimValidationRules: [{expression: 'claims.exp - claims.iat - 60.0 < 1.0'},
                    {expression: 'timestamp(int(claims.exp)) > timestamp(0)'}]",
                json!({"sub": "a@b", "exp": 61, "iat": 1}),
                "a@b",
            ),
            (
                EMAIL,
                json!({"email": "a@b", "_claim_names": {"groups": "src1"}}),
                "use app roles",
            ),
            (
                r#"claimMappings: {username: {expression: 'type(claims.sub) == string ? claims.sub : ""'},
                    groups: {expression: 'dyn(claims.groups).filter(g, g.startsWith("k8s-")).map(g, "oidc:" + g)'}}"#,
                json!({"sub": "a@b", "groups": ["k8s-x", "y"]}),
                "a@b oidc:k8s-x",
            ),
            (
                EMAIL,
                json!({"email": "a@b", "groups": [1]}),
                "not a string",
            ),
            (
                EMAIL,
                json!({"email": "a@b", "groups": ["system:masters"]}),
                "reserved",
            ),
            (
                EMAIL,
                json!({"email": "system:karmada:agent:m1"}),
                "reserved",
            ),
            (
                expressions,
                json!({"sub": "a", "hd": "corp", "exp": 9, "nbf": 1, "roles": "x,y"}),
                "a@corp x,y",
            ),
            (
                expressions,
                json!({"sub": "a", "hd": "corp", "exp": 9, "nbf": 1}),
                "a@corp ",
            ),
            (
                expressions,
                json!({"sub": "a", "exp": 9, "nbf": 1}),
                "the rule for hd",
            ),
            (
                expressions,
                json!({"sub": "a", "hd": "corp", "exp": 99, "nbf": 1}),
                "too long",
            ),
            (
                expressions,
                json!({"sub": "a", "hd": "corp", "exp": 9, "nbf": 1, "roles": "banned"}),
                "banned",
            ),
        ] {
            let outcome = user(&config(rest).unwrap(), &claims);
            assert_eq!(
                outcome.is_ok(),
                expected.starts_with("a@"),
                "{claims}: {outcome:?}"
            );
            let found = outcome.map_or_else(
                |why| why,
                |user| format!("{} {}", user.name, user.groups.join(",")),
            );
            assert!(found.contains(expected), "{claims}: {found}");
        }
    }

    #[test]
    fn an_invalid_file_names_its_field_or_line() {
        for (rest, expected) in [
            (
                "claimMappings: {username: {claim: sub}}",
                "jwt[0].claimMappings.username.prefix: is required",
            ),
            (
                "claimMappings: {username: {}}",
                "jwt[0].claimMappings.username: needs",
            ),
            (
                "claimMappings: {username: {expression: claims.email}}",
                "email_verified",
            ),
            (
                "claimMappings: {username: {expression: '1 +'}}",
                "not a CEL expression",
            ),
            ("claimMapping: {}", "line 1"),
            (
                "claimMappings: {username: {expression: 'claims.sub == 1'}}",
                "must give a string",
            ),
            (
                "claimMappings: {username: {expression: 'claims.?sub'}}",
                "needs orValue",
            ),
            (
                "claimMappings: {username: {expression: claims.sub}}, userValidationRules: [{expression: 'user.name != 1'}]",
                "user has no field name",
            ),
            (
                "claimMappings: {username: {expression: 'claims.sub.lowerAsci()'}}",
                "lowerAsci",
            ),
            (
                "claimMappings: {username: {expression: user.name}}",
                "username.expression: not a CEL expression",
            ),
            (
                "claimMappings: {username: {expression: claims.sub}}, userValidationRules: [{expression: '1'}]",
                "userValidationRules[0].expression: must give a boolean",
            ),
            (
                &format!(
                    "claimMappings: {{username: {{expression: '{}1{}'}}}}",
                    "(".repeat(2000),
                    ")".repeat(2000)
                ),
                "nested deeper",
            ),
            (
                "claimMappings: {username: {expression: claims.sub}, extra: [{key: bootstrap.evenkeel.io/a, valueExpression: claims.a}]}",
                "extra[0].key",
            ),
        ] {
            let error = config(rest).err().unwrap();
            assert!(error.contains(expected), "{error}");
        }
    }
}
