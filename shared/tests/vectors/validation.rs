use evenkeel_shared::{
    cluster::Cluster,
    field::{FieldError, FieldErrorKind},
    overrides::OverrideSpec,
    policy::{ClusterTaintPolicySpec, PropagationSpec},
    quantity::Quantity,
    validate,
};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

/// Maps a field path in Karmada's errors to the path that Evenkeel deliberately reports instead.
fn field(karmada_path: &str) -> &str {
    match karmada_path {
        // Karmada misspells these paths.
        "spec.spec" => "spec",
        "spec.Zone" => "spec.zone",
        "spec.Zones" => "spec.zones",
        "spec.suspension.suspension" => "spec.suspension",
        other => other,
    }
}

/// Returns whether only Evenkeel's validation reports an error, because Karmada leaves the check to its CRD schema or misses
/// it: unknown enum values, required fields, and errors in the deprecated `spec.overriders`.
fn is_extra_error((kind, path): &(FieldErrorKind, String)) -> bool {
    path.starts_with("spec.overriders")
        || match kind {
            FieldErrorKind::NotSupported => true,
            FieldErrorKind::Required => {
                path.starts_with("spec.resourceSelectors") || path.contains(".fieldOverrider[")
            }
            _ => false,
        }
}

/// Returns whether Karmada reports an error that Evenkeel's API server normalizes away before validation.
fn is_normalized_away(error: &Value, object: &Value) -> bool {
    let path = error["field"].as_str().unwrap_or_default();
    let detail = error["detail"].as_str().unwrap_or_default();
    let field_pointer = format!(
        "/{}",
        path.replace('[', ".").replace(']', "").replace('.', "/")
    );
    let value_at = |pointer: &str| object.pointer(pointer).cloned().unwrap_or_default();
    // A selector's namespace defaults to the policy's.
    let own_namespace = path.ends_with("].namespace")
        && matches!(value_at(&field_pointer).as_str(), None | Some(""));
    // An empty list equals an absent one.
    let empty = |pointer: &str| value_at(pointer) == json!([]);
    let co_exist = (path == "spec.placement" && empty("/spec/placement/clusterAffinities"))
        || (detail.starts_with("overrideRules and") && empty("/spec/overrideRules"))
        || (path.ends_with(".overflowAffinities") && empty(&field_pointer));
    // Bounds are compared by value, regardless of their unit.
    let models = value_at("/spec/resourceModels");
    let touch = detail.contains("must be contiguous") && are_contiguous(&models);
    own_namespace || co_exist || touch
}

fn are_contiguous(models: &Value) -> bool {
    let bounds = |model: &Value, field: &str| -> Vec<Option<Quantity>> {
        let ranges = model["ranges"].as_array().into_iter().flatten();
        let bound = |range: &Value| serde_json::from_value(range[field].clone()).ok();
        ranges.map(bound).collect()
    };
    let models = models.as_array().map_or(&[][..], Vec::as_slice);
    models
        .windows(2)
        .all(|pair| bounds(&pair[0], "max") == bounds(&pair[1], "min"))
}

/// The checked-in cases for which Evenkeel reports additional errors.
const CASES_WITH_EXTRA_ERRORS: [&str; 4] = [
    "policy-validation-p-0016",
    "policy-validation-p-0024",
    "policy-validation-p-0042",
    "policy-validation-p-0043",
];

fn read<T: DeserializeOwned>(value: &Value) -> T {
    serde_json::from_value(value.clone()).expect("it decodes")
}

fn validate_case(input: &Value) -> Vec<FieldError> {
    let object = &input["object"];
    let spec = &object["spec"];
    let namespace = input["namespace"].as_str().unwrap_or_default();
    match input["kind"].as_str().unwrap_or_default() {
        "PropagationPolicy" | "ClusterPropagationPolicy" => {
            validate::propagation_policy(&read::<PropagationSpec>(spec), namespace)
        }
        "OverridePolicy" | "ClusterOverridePolicy" => {
            validate::override_policy(&read::<OverrideSpec>(spec), namespace)
        }
        "ClusterTaintPolicy" => validate::taint_policy(
            &read::<ClusterTaintPolicySpec>(spec),
            input["allowNoExecuteTaint"].as_bool().unwrap_or_default(),
        ),
        "Cluster" => {
            let cluster = read::<Cluster>(object);
            validate::cluster(cluster.name(), &cluster.spec)
        }
        other => panic!("unknown kind {other}"),
    }
}

#[test]
fn validation_errors_match_karmada() {
    let (mut mismatches, mut with_extra_errors) = (Vec::new(), Vec::new());
    for case in super::cases("policy-validation") {
        // Karmada panics on a missing tolerationSeconds, which defaulting fills in before validation.
        if case["expect"].get("panic").is_some() {
            continue;
        }
        // The API server checks the metadata of an update for every kind alike, and the conformance tests cover that.
        if case["input"]["kind"] == "Cluster" && case["input"]["oldObject"].is_object() {
            continue;
        }
        let kinds = [
            FieldErrorKind::Required,
            FieldErrorKind::Invalid,
            FieldErrorKind::NotSupported,
            FieldErrorKind::Duplicate,
            FieldErrorKind::Forbidden,
            FieldErrorKind::TypeInvalid,
        ];
        let mut expected = Vec::new();
        let object = &case["input"]["object"];
        let errors = case["expect"]["errors"].as_array().into_iter().flatten();
        for error in errors.filter(|error| !is_normalized_away(error, object)) {
            let kind = kinds
                .into_iter()
                .find(|kind| error["type"] == kind.as_str());
            let path = field(error["field"].as_str().unwrap_or_default());
            expected.push((kind.expect("a known kind"), path.to_owned()));
        }
        let mut got = validate_case(&case["input"])
            .into_iter()
            .map(|error| (error.kind, error.path))
            .collect::<Vec<_>>();
        let order = |list: &mut Vec<(FieldErrorKind, String)>| {
            for (_, path) in list.iter_mut() {
                // Karmada reports one error for all zones, and Evenkeel one per zone.
                if path.starts_with("spec.zones[") {
                    "spec.zones".clone_into(path);
                }
            }
            list.sort_by_key(|(kind, path)| (path.clone(), kind.as_str()));
        };
        order(&mut got);
        order(&mut expected);
        let before = got.len();
        got.retain(|error| expected.contains(error) || !is_extra_error(error));
        if got.len() < before {
            with_extra_errors.push(case["id"].as_str().unwrap_or_default().to_owned());
        }
        if got != expected {
            mismatches.push(format!(
                "{}: expected {expected:?}, got {got:?}; {}",
                case["id"], case["input"]
            ));
        }
    }
    assert!(
        mismatches.is_empty(),
        "{} differ:\n{}",
        mismatches.len(),
        mismatches.join("\n")
    );
    if std::env::var_os("EVENKEEL_KARMADA_VECTORS").is_none() {
        assert_eq!(with_extra_errors, CASES_WITH_EXTRA_ERRORS);
    }
}
