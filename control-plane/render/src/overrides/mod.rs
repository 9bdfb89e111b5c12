//! Applies OverridePolicies and ClusterOverridePolicies to the manifest for one cluster.
//!
//! - [`patch`]: JSON patch operations
//! - [`image`]: image references
//! - [`document`]: JSON and YAML documents inside string fields
//!
//! ClusterOverridePolicies apply first, then the policies of the template's namespace. Within each scope, policies without
//! selectors come first, then those that select by label, then those that select by name; ties are ordered by name. Each rule
//! that targets the cluster applies its overriders in this order: image, command, args, labels, annotations, fields, plaintext.

pub(crate) mod containers;
pub(crate) mod default_marks;
pub mod document;
pub mod image;
mod in_place;
pub mod patch;
mod remembered;
pub mod render_inputs;
pub mod secret_values;
pub(crate) mod variables;
mod yaml;

use std::{borrow::Borrow, collections::BTreeMap};

use evenkeel_placement::{
    affinity,
    claim::{ImplicitPriority, Template, selects},
    fleet::ClusterView,
};
use evenkeel_shared::{
    json::limits::MAX_WEIGHT,
    overrides::{
        LabelAnnotationOverrider, OverridePolicy, OverrideSpec, OverriderOperator, Overriders,
        PlaintextOverrider,
    },
    placement::ClusterAffinity,
    policy::ResourceSelector,
};
use serde_json::{Value, json};

use self::{
    containers::{images, max_growth, words},
    image::ImageError,
    patch::{Operation, PatchError},
    render_inputs::RenderInputs,
};
use crate::{template::group_of, text::full_name};

/// On a policy with wildcards or without selectors: the only kinds that those select, because its author may write no others. Each has the form
/// of [`qualified_kind`], and commas separate them. Only admission sets it.
pub const KINDS_ANNOTATION: &str = "policy.evenkeel.io/limited-to-kinds";

/// Returns a kind as `Deployment.apps`, or as `Secret` in the core group.
pub fn qualified_kind(group: &str, kind: &str) -> String {
    match group {
        "" => kind.to_owned(),
        group => format!("{kind}.{group}"),
    }
}

/// Returns whether a value of [`KINDS_ANNOTATION`] has the kind of a template.
pub fn lists_kind(kinds: &str, template: Template<'_>) -> bool {
    let kind = qualified_kind(group_of(template.api_version), template.kind);
    kinds.split(',').any(|text| text == kind)
}

/// An OverridePolicy or a ClusterOverridePolicy.
#[derive(Clone, Debug, PartialEq)]
pub struct Policy {
    /// The policy's namespace; empty for a ClusterOverridePolicy.
    pub namespace: String,
    pub name: String,
    /// The error if the policy could not be decoded. The Works that it may select are then not updated.
    pub decode_error: Option<String>,
    pub spec: OverrideSpec,
    /// The value of [`KINDS_ANNOTATION`], if the policy has it.
    pub limited_to: Option<String>,
}

fn targets(target: Option<&ClusterAffinity>, cluster: &ClusterView) -> bool {
    target.is_none_or(|target| affinity::matches(target, cluster))
}

impl Policy {
    /// Returns the target and the overriders of each rule. Without rules, the deprecated fields of the spec are one.
    fn rules(&self) -> impl Iterator<Item = (Option<&ClusterAffinity>, &Overriders)> {
        let spec = &self.spec;
        let deprecated = (spec.target_cluster.as_ref(), &spec.overriders);
        let rules = spec
            .override_rules
            .iter()
            .map(|rule| (rule.target_cluster.as_ref(), &rule.overriders));
        rules.chain(spec.override_rules.is_empty().then_some(deprecated))
    }

    /// Returns whether the policy may select Namespace objects.
    pub fn is_for_namespaces(&self) -> bool {
        let selectors = &self.spec.resource_selectors;
        let selects = selectors.is_empty()
            || selectors
                .iter()
                .any(|selector| selector.kind == "Namespace");
        self.namespace.is_empty() && selects
    }

    /// Decodes an OverridePolicy or a ClusterOverridePolicy. A failure is recorded in `decode_error`.
    pub fn decode(namespace: &str, name: &str, json: &[u8]) -> Self {
        let mut limited_to = None;
        let (spec, decode_error) = match serde_json::from_slice::<OverridePolicy>(json) {
            Ok(policy) => {
                limited_to = policy
                    .metadata
                    .annotations
                    .and_then(|mut annotations| annotations.remove(KINDS_ANNOTATION));
                (policy.spec, None)
            }
            Err(error) => {
                let spec = OverrideSpec {
                    resource_selectors: selectors(json),
                    ..OverrideSpec::default()
                };
                (spec, Some(error.to_string()))
            }
        };
        Self {
            namespace: namespace.to_owned(),
            name: name.to_owned(),
            decode_error,
            spec,
            limited_to,
        }
    }
}

/// Decodes only the selectors of a policy. If even that fails, the result is empty and selects everything.
fn selectors(json: &[u8]) -> Vec<ResourceSelector> {
    let policy = serde_json::from_slice::<Value>(json).unwrap_or_default();
    let selectors = policy["spec"]["resourceSelectors"].clone();
    serde_json::from_value(selectors).unwrap_or_default()
}

/// The failure of an override policy on one manifest.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("override policy {policy}: {cause}")]
pub struct OverrideError {
    /// The policy as `namespace/name`, or as `name` if it is cluster-wide.
    pub policy: String,
    #[source]
    pub cause: OverriderError,
}

/// The reason why an override policy cannot be applied to a manifest.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum OverriderError {
    #[error(transparent)]
    Patch(#[from] PatchError),
    #[error(transparent)]
    Image(#[from] ImageError),
    #[error("the value at {0:?} is not a string")]
    NotString(String),
    #[error("the value at {0:?} is not a valid image reference")]
    NotAnImage(String),
    #[error("the {field} field of container {container:?} is not a list")]
    NotList { container: String, field: String },
    #[error("an overrider has the unsupported operator {0:?}: use add, remove or replace")]
    Operator(String),
    #[error("the value at {0:?} is not a valid JSON or YAML document: {1}")]
    Document(String, String),
    #[error("failed to decode the policy: {0}")]
    Undecodable(String),
    /// The variables of a rule cannot be substituted.
    #[error("{0}")]
    Substitution(String),
    /// A document cannot be edited in place.
    #[error("{0}")]
    NotEditable(String),
    #[error("after the patch at {0:?}, the manifest or its metadata is not an object")]
    NotAnObject(String),
    #[error(
        "image, command and args overriders could add more than {MAX_WEIGHT} bytes to the containers"
    )]
    TooLarge,
    #[error(
        "its fieldOverriders read more than {MAX_WEIGHT} bytes of one manifest: put the operations on a field into one"
    )]
    TooManyDocuments,
    #[error("it changes the object's {0}, which only a ClusterOverridePolicy may do")]
    Identity(&'static str),
}

/// The applied overrides: the policy's name and the overriders, once for each rule.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct AppliedOverrides {
    pub cluster_wide: Vec<(String, Overriders)>,
    pub namespaced: Vec<(String, Overriders)>,
}

/// Returns how specifically a policy selects a template, if it does. A policy without selectors selects everything.
pub(crate) fn closeness(policy: &Policy, template: Template<'_>) -> Option<ImplicitPriority> {
    if !policy.namespace.is_empty() && policy.namespace != template.namespace {
        return None;
    }
    let selectors = &policy.spec.resource_selectors;
    let is_included = policy
        .limited_to
        .as_ref()
        .is_none_or(|kinds| lists_kind(kinds, template));
    if selectors.is_empty() {
        return is_included.then_some(ImplicitPriority::All);
    }
    selectors
        .iter()
        .filter(|selector| is_included || !evenkeel_placement::claim::is_wildcard(selector))
        .filter_map(|selector| selects(selector, template))
        .max()
}

/// Returns the policies that select a template, in the order in which they apply.
pub fn in_order<P: Borrow<Policy>>(
    policies: impl IntoIterator<Item = P>,
    template: Template<'_>,
) -> Vec<P> {
    let mut chosen: Vec<_> = policies
        .into_iter()
        .filter_map(|policy| Some((closeness(policy.borrow(), template)?, policy)))
        .collect();
    chosen.sort_by(|(a_closeness, a), (b_closeness, b)| {
        let a = a.borrow();
        let b = b.borrow();
        let namespaced = |policy: &Policy| !policy.namespace.is_empty();
        (namespaced(a), a_closeness, &a.name).cmp(&(namespaced(b), b_closeness, &b.name))
    });
    chosen.into_iter().map(|(_, policy)| policy).collect()
}

/// Applies policies in order to the manifest for a cluster. After an error the manifest must be discarded.
pub fn apply<'a>(
    object: &mut Value,
    policies: impl IntoIterator<Item = &'a Policy>,
    cluster: &ClusterView,
    inputs: &RenderInputs,
) -> Result<AppliedOverrides, OverrideError> {
    let mut applied = AppliedOverrides::default();
    let mut budget = MAX_WEIGHT;
    let mut document_budget = MAX_WEIGHT;
    let is_secret = object["kind"] == "Secret";
    for policy in policies {
        let failed = |cause| OverrideError {
            policy: full_name(&policy.namespace, &policy.name),
            cause,
        };
        if let Some(why) = &policy.decode_error {
            return Err(failed(OverriderError::Undecodable(why.clone())));
        }
        let options = &policy.spec;
        for (_, overriders) in policy
            .rules()
            .filter(|(target, _)| targets(*target, cluster))
        {
            let substituted = options
                .substitute
                .then(|| variables::substituted(overriders, inputs, cluster))
                .transpose()
                .map_err(failed)?;
            let overriders = substituted.as_ref().unwrap_or(overriders);
            budget = budget
                .checked_sub(max_growth(object, overriders, options.all_images))
                .ok_or_else(|| failed(OverriderError::TooLarge))?;
            let before = identity(object);
            apply_overriders(object, overriders, options.all_images, &mut document_budget)
                .map_err(|cause| match cause {
                    // A parser's message may quote the text, and the readers of a binding may not be allowed to read Secrets.
                    OverriderError::Document(path, _) if is_secret => {
                        failed(OverriderError::Document(
                            path,
                            "details are omitted for a Secret".to_owned(),
                        ))
                    }
                    cause => failed(cause),
                })?;
            let mut fields = before.into_iter().zip(identity(object));
            if !policy.namespace.is_empty()
                && let Some(((field, _), _)) = fields.find(|(before, after)| before != after)
            {
                return Err(failed(OverriderError::Identity(field)));
            }
            let applied_in_scope = if policy.namespace.is_empty() {
                &mut applied.cluster_wide
            } else {
                &mut applied.namespaced
            };
            applied_in_scope.push((policy.name.clone(), overriders.clone()));
        }
    }
    Ok(applied)
}

/// Returns the fields that say which object of a member a manifest writes to. The author of a namespaced policy has rights in
/// one namespace, and the agent has them in all.
fn identity(object: &Value) -> [(&'static str, Value); 4] {
    let group = object["apiVersion"].as_str().map(group_of);
    [
        ("API group", json!(group)),
        ("kind", object["kind"].clone()),
        ("namespace", object["metadata"]["namespace"].clone()),
        ("name", object["metadata"]["name"].clone()),
    ]
}

fn apply_overriders(
    object: &mut Value,
    overriders: &Overriders,
    all_images: bool,
    document_budget: &mut usize,
) -> Result<(), OverriderError> {
    for overrider in &overriders.image_overrider {
        images(object, overrider, all_images)?;
    }
    for overrider in &overriders.command_overrider {
        words(object, "command", overrider)?;
    }
    for overrider in &overriders.args_overrider {
        words(object, "args", overrider)?;
    }
    override_metadata_map(object, "labels", &overriders.labels_overrider)?;
    override_metadata_map(object, "annotations", &overriders.annotations_overrider)?;
    for overrider in &overriders.field_overrider {
        let text = object
            .pointer(&overrider.field_path)
            .and_then(Value::as_str);
        *document_budget = document_budget
            .checked_sub(text.map_or(0, str::len))
            .ok_or(OverriderError::TooManyDocuments)?;
        document::apply(object, overrider)?;
    }
    for overrider in &overriders.plaintext {
        plaintext(object, overrider)?;
    }
    Ok(())
}

/// Applies label or annotation overriders in order. `replace` and `remove` skip keys that do not exist.
fn override_metadata_map(
    object: &mut Value,
    field: &str,
    overriders: &[LabelAnnotationOverrider],
) -> Result<(), OverriderError> {
    for overrider in overriders {
        for (key, value) in &overrider.value {
            let exists = object["metadata"][field].get(key).is_some();
            let operation = match &overrider.operator {
                Some(OverriderOperator::Add) => {
                    let field_value = &mut object["metadata"][field];
                    if !field_value.is_object() {
                        *field_value = json!({});
                    }
                    Operation::Add(value.as_str().into())
                }
                Some(OverriderOperator::Replace | OverriderOperator::Remove) if !exists => {
                    continue;
                }
                Some(OverriderOperator::Replace) => Operation::Replace(value.as_str().into()),
                Some(OverriderOperator::Remove) => Operation::Remove,
                other => return Err(unsupported_operator(other.as_ref())),
            };
            let key = key.replace('~', "~0").replace('/', "~1");
            patch::apply(object, &format!("/metadata/{field}/{key}"), operation)?;
        }
    }
    // Indexing above may have inserted a null, which must not stay in the manifest.
    if let Some(metadata) = object["metadata"].as_object_mut()
        && metadata.get(field).is_some_and(Value::is_null)
    {
        metadata.remove(field);
    }
    Ok(())
}

fn plaintext(object: &mut Value, overrider: &PlaintextOverrider) -> Result<(), OverriderError> {
    let operation = operation(overrider.operator.as_ref(), overrider.value.as_ref())?;
    patch::apply(object, &overrider.path, operation)?;
    default_marks::remove(object, &overrider.path);
    let metadata = &object["metadata"];
    if !object.is_object() || !(metadata.is_object() || metadata.is_null()) {
        return Err(OverriderError::NotAnObject(overrider.path.clone()));
    }
    Ok(())
}

/// Converts an operator to a patch operation. A missing value counts as null.
fn operation(
    operator: Option<&OverriderOperator>,
    value: Option<&Value>,
) -> Result<Operation, OverriderError> {
    let value = value.cloned().unwrap_or_default();
    match operator {
        Some(OverriderOperator::Add) => Ok(Operation::Add(value)),
        Some(OverriderOperator::Replace) => Ok(Operation::Replace(value)),
        Some(OverriderOperator::Remove) => Ok(Operation::Remove),
        other => Err(unsupported_operator(other)),
    }
}

fn unsupported_operator(operator: Option<&OverriderOperator>) -> OverriderError {
    OverriderError::Operator(operator.map_or_default(ToString::to_string))
}

/// The keys of the Work annotations that list the applied overrides: cluster-wide first, then namespaced.
pub const APPLIED_ANNOTATIONS: [&str; 2] = [
    "policy.karmada.io/applied-cluster-overrides",
    "policy.karmada.io/applied-overrides",
];

/// Returns the Work annotations that list the applied overrides. Long ones name only the policies, because all annotations
/// of an object share 256 KiB.
pub fn applied_annotations(applied: &AppliedOverrides) -> BTreeMap<String, String> {
    const MAX_ANNOTATION_BYTES: usize = 64 << 10;
    let text = |items: &[(String, Overriders)]| {
        let whole = items.iter();
        let whole =
            whole.map(|(name, overriders)| json!({"policyName": name, "overriders": overriders}));
        let whole = json!({"appliedItems": whole.collect::<Vec<_>>()}).to_string();
        if whole.len() <= MAX_ANNOTATION_BYTES {
            return whole;
        }
        let mut names: Vec<_> = items
            .iter()
            .map(|(name, _)| json!({"policyName": name}))
            .collect();
        names.dedup();
        json!({"appliedItems": names}).to_string()
    };
    APPLIED_ANNOTATIONS
        .into_iter()
        .zip([&applied.cluster_wide, &applied.namespaced])
        .filter(|(_, items)| !items.is_empty())
        .map(|(key, items)| (key.to_owned(), text(items)))
        .collect()
}

/// Returns whether an override policy has changed a Work's manifest.
pub fn has_overrides(work: &evenkeel_shared::work::Work) -> bool {
    APPLIED_ANNOTATIONS
        .iter()
        .any(|key| crate::work::annotation(work, key).is_some())
}

#[cfg(test)]
mod tests {
    use evenkeel_shared::json::parse::RESERVED;

    use super::*;

    #[test]
    fn malformed_or_oversized_results_are_policy_errors() {
        let put =
            |path: &str| json!({"plaintext": [{"path": path, "operator": "add", "value": []}]});
        let args = json!({"containerName": "a", "operator": "add", "value": ["x".repeat(100_000)]});
        for (overriders, want) in [
            (put(""), OverriderError::NotAnObject(String::new())),
            (
                put("/metadata"),
                OverriderError::NotAnObject("/metadata".into()),
            ),
            (put(&"/a".repeat(111)), PatchError::TooDeep.into()),
            (put(&format!("/{RESERVED}")), PatchError::Reserved.into()),
            (json!({"argsOverrider": [args]}), OverriderError::TooLarge),
        ] {
            let label = json!({"labelsOverrider": [{"operator": "add", "value": {"a": "b"}}]});
            let rules =
                json!({"overrideRules": [{"overriders": overriders}, {"overriders": label}]});
            let policy = Policy {
                namespace: "a".into(),
                name: "p".into(),
                decode_error: None,
                limited_to: None,
                spec: serde_json::from_value(rules).unwrap(),
            };
            let mut pod =
                json!({"kind": "Pod", "spec": {"containers": vec![json!({"name": "a"}); 200]}});
            let error = apply(
                &mut pod,
                [&policy],
                &ClusterView::default(),
                &RenderInputs::default(),
            )
            .unwrap_err();
            assert_eq!(error.cause, want);
        }
    }
}
