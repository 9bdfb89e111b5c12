//! kube-apiserver's `AuthenticationConfiguration`, and its validation.

use serde::Deserialize;

use super::expression::Expression;

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct File {
    api_version: String,
    kind: String,
    #[serde(default)]
    jwt: Vec<Jwt>,
    anonymous: Option<serde::de::IgnoredAny>,
}

/// One issuer with its rules.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct Jwt {
    pub issuer: Issuer,
    #[serde(default)]
    pub claim_validation_rules: Vec<Rule>,
    pub claim_mappings: Mappings,
    #[serde(default)]
    pub user_validation_rules: Vec<Rule>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct Issuer {
    pub url: String,
    #[serde(rename = "discoveryURL")]
    pub discovery_url: Option<String>,
    pub certificate_authority: Option<String>,
    pub audiences: Vec<String>,
    audience_match_policy: Option<String>,
}

impl Issuer {
    pub(crate) fn has_keys_of(&self, other: &Self) -> bool {
        (&self.url, &self.discovery_url, &self.certificate_authority)
            == (
                &other.url,
                &other.discovery_url,
                &other.certificate_authority,
            )
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct Rule {
    pub claim: Option<String>,
    pub required_value: Option<String>,
    pub expression: Option<Expression>,
    pub message: Option<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Mappings {
    pub username: Mapping,
    #[serde(default)]
    pub groups: Mapping,
    #[serde(default)]
    pub uid: Mapping,
    #[serde(default)]
    pub extra: Vec<Extra>,
}

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Mapping {
    pub claim: Option<String>,
    pub prefix: Option<String>,
    pub expression: Option<Expression>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct Extra {
    pub key: String,
    pub value_expression: Expression,
}

fn require(holds: bool, field: &str, why: &str) -> Result<(), String> {
    holds.then_some(()).ok_or_else(|| format!("{field}: {why}"))
}

pub(crate) fn is_https(url: &str) -> bool {
    url.parse::<http::Uri>()
        .is_ok_and(|url| url.scheme_str() == Some("https"))
}

/// Parses and validates the file.
pub(super) fn parse(text: &str) -> Result<Vec<Jwt>, String> {
    let file: File = evenkeel_program::yaml::parse(text)?.ok_or("the file is empty")?;
    let version = file.api_version.strip_prefix("apiserver.config.k8s.io/");
    require(
        matches!(version, Some("v1" | "v1beta1" | "v1alpha1")),
        "apiVersion",
        "must be apiserver.config.k8s.io/v1",
    )?;
    require(
        file.kind == "AuthenticationConfiguration",
        "kind",
        "must be AuthenticationConfiguration",
    )?;
    require(
        file.anonymous.is_none(),
        "anonymous",
        "is not supported, because agents read cluster-info anonymously when they join",
    )?;
    for (index, jwt) in file.jwt.iter().enumerate() {
        let is_first = file.jwt[..index]
            .iter()
            .all(|other| other.issuer.url != jwt.issuer.url);
        require(is_first, "issuer.url", "is that of an earlier issuer")
            .and_then(|()| jwt.validate())
            .and_then(|()| jwt.validate_expressions())
            .map_err(|error| format!("jwt[{index}].{error}"))?;
    }
    Ok(file.jwt)
}

impl Jwt {
    /// Returns whether the user name is an address that the issuer lets people choose, and marks as neither verified nor unverified.
    pub(crate) fn trusts_unverified_email(&self) -> bool {
        let is_entra = (["https://login.microsoftonline.", "https://sts.windows.net/"].iter())
            .any(|start| self.issuer.url.starts_with(start));
        is_entra && self.claim_mappings.username.claim.as_deref() == Some("email")
    }

    /// Rejects the expressions that would fail for every token.
    fn validate_expressions(&self) -> Result<(), String> {
        let check = |field: String, expression: Option<&Expression>, variable, is_rule| {
            let checked = expression.map_or(Ok(()), |one| one.check(variable, is_rule));
            checked.map_err(|why| format!("{field}: {why}"))
        };
        let mappings = &self.claim_mappings;
        for (name, mapping) in [
            ("username", &mappings.username),
            ("groups", &mappings.groups),
            ("uid", &mappings.uid),
        ] {
            check(
                format!("claimMappings.{name}.expression"),
                mapping.expression.as_ref(),
                "claims",
                false,
            )?;
        }
        for (index, extra) in mappings.extra.iter().enumerate() {
            let field = format!("claimMappings.extra[{index}].valueExpression");
            check(field, Some(&extra.value_expression), "claims", false)?;
        }
        for (name, rules, variable) in [
            (
                "claimValidationRules",
                &self.claim_validation_rules,
                "claims",
            ),
            ("userValidationRules", &self.user_validation_rules, "user"),
        ] {
            for (index, rule) in rules.iter().enumerate() {
                check(
                    format!("{name}[{index}].expression"),
                    rule.expression.as_ref(),
                    variable,
                    true,
                )?;
            }
        }
        Ok(())
    }

    fn validate(&self) -> Result<(), String> {
        let Self {
            issuer,
            claim_mappings: mappings,
            ..
        } = self;
        require(is_https(&issuer.url), "issuer.url", "must be an https URL")?;
        require(
            issuer.url != evenkeel_api::auth::ISSUER,
            "issuer.url",
            "is the issuer of service account tokens",
        )?;
        require(
            issuer.discovery_url.as_deref().is_none_or(is_https),
            "issuer.discoveryURL",
            "must be an https URL",
        )?;
        require(
            !issuer.audiences.is_empty() && !issuer.audiences.contains(&String::new()),
            "issuer.audiences",
            "needs at least one, and none may be empty",
        )?;
        let is_valid_policy = issuer
            .audience_match_policy
            .as_ref()
            .map_or(issuer.audiences.len() == 1, |policy| policy == "MatchAny");
        require(
            is_valid_policy,
            "issuer.audienceMatchPolicy",
            "must be MatchAny, and is required with several audiences",
        )?;
        for (
            name,
            Mapping {
                claim,
                prefix,
                expression,
            },
        ) in [
            ("username", &mappings.username),
            ("groups", &mappings.groups),
            ("uid", &mappings.uid),
        ] {
            let field = format!("claimMappings.{name}");
            require(
                claim.is_none() || expression.is_none(),
                &field,
                "takes a claim or an expression, not both",
            )?;
            require(
                name != "username" || claim.is_some() || expression.is_some(),
                &field,
                "needs a claim or an expression",
            )?;
            let takes_prefix = name != "uid" && claim.is_some();
            let why = if takes_prefix {
                "is required with a claim, and may be \"\""
            } else {
                "is not allowed here"
            };
            require(
                prefix.is_some() == takes_prefix,
                &format!("{field}.prefix"),
                why,
            )?;
        }
        for (index, Extra { key, .. }) in mappings.extra.iter().enumerate() {
            let is_reserved = |domain: &str| {
                ["k8s.io", "kubernetes.io", "evenkeel.io"]
                    .iter()
                    .any(|reserved| format!(".{domain}").ends_with(&format!(".{reserved}")))
            };
            let is_valid = *key == key.to_lowercase()
                && key
                    .split_once('/')
                    .is_some_and(|(domain, _)| !is_reserved(domain));
            require(
                is_valid,
                &format!("claimMappings.extra[{index}].key"),
                "must be a lower-case path with your own domain, such as example.com/team",
            )?;
        }
        for (index, rule) in self.claim_validation_rules.iter().enumerate() {
            let is_valid = if rule.expression.is_some() {
                rule.claim.is_none() && rule.required_value.is_none()
            } else {
                rule.claim.is_some()
            };
            require(
                is_valid,
                &format!("claimValidationRules[{index}]"),
                "takes a claim with a requiredValue, or an expression",
            )?;
        }
        for (index, rule) in self.user_validation_rules.iter().enumerate() {
            let is_valid =
                rule.expression.is_some() && rule.claim.is_none() && rule.required_value.is_none();
            require(
                is_valid,
                &format!("userValidationRules[{index}]"),
                "takes only an expression and a message",
            )?;
        }
        let rules = self
            .claim_validation_rules
            .iter()
            .filter_map(|rule| rule.expression.as_ref());
        let mut expressions = rules
            .chain(&mappings.username.expression)
            .chain(mappings.extra.iter().map(|extra| &extra.value_expression));
        let uses_email = mappings
            .username
            .expression
            .as_ref()
            .is_some_and(|name| name.text.contains("claims.email"));
        require(
            !uses_email || expressions.any(|expression| expression.text.contains("email_verified")),
            "claimMappings.username.expression",
            "uses claims.email, so an expression must check claims.email_verified",
        )
    }
}
