//! `flowcontrol.apiserver.k8s.io/v1`: FlowSchema and PriorityLevelConfiguration, as resource templates. They do not affect the
//! control plane, which has its own priority levels.

mod requests;

use std::{collections::BTreeSet, sync::Arc};

use evenkeel_api::kind::{Column, Kind, KindScope, Strategy};
use evenkeel_shared::field::FieldError;
use serde_json::Value;

use crate::{
    builtin,
    column::{age, shown},
    field_errors::{FieldErrors, FieldPath, each},
    json::{as_str, at, child, condition, drop_empty, fill, number, text},
    print, status,
};

pub(crate) fn kinds() -> Vec<Kind> {
    let of = |kind, plural, singular| Kind {
        scope: KindScope::Cluster,
        subresources: vec![status()],
        generation: true,
        unconditional_update: true,
        rechecked: true,
        ..builtin("flowcontrol.apiserver.k8s.io", "v1", kind, plural, singular)
    };
    vec![
        Kind {
            columns: schema_columns(),
            strategy: Arc::new(FlowSchema),
            ..of("FlowSchema", "flowschemas", "flowschema")
        },
        Kind {
            columns: level_columns(),
            strategy: Arc::new(PriorityLevel),
            ..of(
                "PriorityLevelConfiguration",
                "prioritylevelconfigurations",
                "prioritylevelconfiguration",
            )
        },
    ]
}

fn schema_columns() -> Vec<Column> {
    vec![
        shown(
            "PriorityLevel",
            "string",
            "`name` is the name of the priority level configuration being referenced Required.",
            |object, _| text(object, "/spec/priorityLevelConfiguration/name").into(),
        ),
        shown(
            "MatchingPrecedence",
            "string",
            "`matchingPrecedence` is used to choose among the FlowSchemas that match a given request. The chosen FlowSchema is among those with the numerically lowest (which we take to be logically highest) MatchingPrecedence.  Each MatchingPrecedence value must be ranged in [1,10000]. Note that if the precedence is not specified, it will be set to 1000 as default.",
            |object, _| number(object, "/spec/matchingPrecedence").into(),
        ),
        shown(
            "DistinguisherMethod",
            "string",
            "`distinguisherMethod` defines how to compute the flow distinguisher for requests that match this schema. `nil` specifies that the distinguisher is disabled and thus will always be the empty string.",
            |object, _| {
                let method = text(object, "/spec/distinguisherMethod/type");
                print::or(method, print::NONE).into()
            },
        ),
        age(),
        shown(
            "MissingPL",
            "string",
            "references a broken or non-existent PriorityLevelConfiguration",
            |object, _| match condition(object, "Dangling") {
                Some(dangling) => text(dangling, "/status").into(),
                None => "?".into(),
            },
        ),
    ]
}

fn level_columns() -> Vec<Column> {
    fn count(object: &Value, pointer: &str) -> Value {
        match at(object, pointer) {
            Value::Null => print::NONE.into(),
            count => count.clone(),
        }
    }
    vec![
        shown(
            "Type",
            "string",
            "`type` indicates whether this priority level is subject to limitation on request execution.  A value of `\"Exempt\"` means that requests of this priority level are not subject to a limit (and thus are never queued) and do not detract from the capacity made available to other priority levels.  A value of `\"Limited\"` means that (a) requests of this priority level _are_ subject to limits and (b) some of the server's limited capacity is made available exclusively to this priority level. Required.",
            |object, _| text(object, "/spec/type").into(),
        ),
        shown(
            "NominalConcurrencyShares",
            "string",
            "`nominalConcurrencyShares` (NCS) contributes to the computation of the NominalConcurrencyLimit (NominalCL) of this level. This is the number of execution seats available at this priority level. This is used both for requests dispatched from this priority level as well as requests dispatched from other priority levels borrowing seats from this level. The server's concurrency limit (ServerCL) is divided among the Limited priority levels in proportion to their NCS values:\n\nNominalCL(i)  = ceil( ServerCL * NCS(i) / sum_ncs ) sum_ncs = sum[priority level k] NCS(k)\n\nBigger numbers mean a larger nominal concurrency limit, at the expense of every other priority level.\n\nIf not specified, this field defaults to a value of 30.\n\nSetting this field to zero supports the construction of a \"jail\" for this priority level that is used to hold some request(s)",
            |object, _| count(object, "/spec/limited/nominalConcurrencyShares"),
        ),
        shown(
            "Queues",
            "string",
            "`queues` is the number of queues for this priority level. The queues exist independently at each apiserver. The value must be positive.  Setting it to 1 effectively precludes shufflesharding and thus makes the distinguisher method of associated flow schemas irrelevant.  This field has a default value of 64.",
            |object, _| count(object, "/spec/limited/limitResponse/queuing/queues"),
        ),
        shown(
            "HandSize",
            "string",
            "`handSize` is a small positive number that configures the shuffle sharding of requests into queues.  When enqueuing a request at this priority level the request's flow identifier (a string pair) is hashed and the hash value is used to shuffle the list of queues and deal a hand of the size specified here.  The request is put into one of the shortest queues in that hand. `handSize` must be no larger than `queues`, and should be significantly smaller (so that a few heavy flows do not saturate most of the queues).  See the user-facing documentation for more extensive guidance on setting this field.  This field has a default value of 8.",
            |object, _| count(object, "/spec/limited/limitResponse/queuing/handSize"),
        ),
        shown(
            "QueueLengthLimit",
            "string",
            "`queueLengthLimit` is the maximum number of requests allowed to be waiting in a given queue of this priority level at a time; excess requests are rejected.  This value must be positive.  If not specified, it will be defaulted to 50.",
            |object, _| {
                count(
                    object,
                    "/spec/limited/limitResponse/queuing/queueLengthLimit",
                )
            },
        ),
        age(),
    ]
}

/// Defaults a number that is absent or 0.
fn fill_zero(of: &mut Value, field: &str, value: i64) {
    if number(of, &format!("/{field}")) == 0 {
        of[field] = value.into();
    }
}

/// Checks that each condition has a unique, non-empty type.
fn conditions(object: &Value, errors: &mut Vec<FieldError>) {
    let (mut faults, mut types) = (FieldErrors::default(), BTreeSet::new());
    let field_path = FieldPath::Root("status.conditions");
    each(
        &object["status"]["conditions"],
        field_path,
        |condition, at| {
            let (type_, at) = (as_str(&condition["type"]), at.field("type"));
            if !types.insert(type_) {
                faults.duplicate(at, type_);
            }
            if type_.is_empty() {
                faults.required(at, "");
            }
        },
    );
    errors.extend(faults.into_vec());
}

struct FlowSchema;

impl Strategy for FlowSchema {
    fn check_part(&self, _: &str, new: &Value, _: &Value, errors: &mut Vec<FieldError>) {
        conditions(new, errors);
    }

    fn default(&self, object: &mut Value) {
        drop_empty(object);
        if let Some(spec) = child(object, "spec") {
            fill_zero(spec, "matchingPrecedence", 1000);
        }
    }

    fn validate(&self, object: &Value) -> Vec<FieldError> {
        let (spec, at, mut errors) = (
            &object["spec"],
            FieldPath::Root("spec"),
            FieldErrors::default(),
        );
        let precedence = number(spec, "/matchingPrecedence");
        let field_path = at.field("matchingPrecedence");
        if precedence <= 0 {
            errors.invalid(field_path, precedence, "must be a positive value");
        } else if precedence > 10_000 {
            errors.invalid(field_path, precedence, "must not be greater than 10000");
        } else if precedence == 1 && text(object, "/metadata/name") != "exempt" {
            let why = "only the schema named 'exempt' may have matchingPrecedence 1";
            errors.invalid(field_path, precedence, why);
        }
        let (method, methods) = (&spec["distinguisherMethod"], ["ByNamespace", "ByUser"]);
        let type_ = as_str(&method["type"]);
        if !method.is_null() && !methods.contains(&type_) {
            let field_path = at.field("distinguisherMethod.type");
            errors.not_supported_as(field_path, &format!("{{\"Type\":{type_:?}}}"), &methods);
        }
        let field_path = at.field("priorityLevelConfiguration.name");
        match text(spec, "/priorityLevelConfiguration/name") {
            "" => errors.required(field_path, "must reference a priority level"),
            name => errors.subdomain(field_path, name),
        }
        each(&spec["rules"], at.field("rules"), |rule, at| {
            requests::rule(rule, at, &mut errors);
        });
        errors.into_vec()
    }
}

struct PriorityLevel;

impl Strategy for PriorityLevel {
    fn check_part(&self, _: &str, new: &Value, _: &Value, errors: &mut Vec<FieldError>) {
        conditions(new, errors);
    }

    fn default(&self, object: &mut Value) {
        drop_empty(object);
        let Some(spec) = child(object, "spec") else {
            return;
        };
        if spec["exempt"].is_object() {
            fill(&mut spec["exempt"], "nominalConcurrencyShares", 0);
            fill(&mut spec["exempt"], "lendablePercent", 0);
        }
        if !spec["limited"].is_object() {
            return;
        }
        fill(&mut spec["limited"], "nominalConcurrencyShares", 30);
        fill(&mut spec["limited"], "lendablePercent", 0);
        let queuing = spec.pointer_mut("/limited/limitResponse/queuing");
        if let Some(queuing) = queuing.filter(|queuing| queuing.is_object()) {
            fill_zero(queuing, "handSize", 8);
            fill_zero(queuing, "queues", 64);
            fill_zero(queuing, "queueLengthLimit", 50);
        }
    }

    fn validate(&self, object: &Value) -> Vec<FieldError> {
        let (spec, at, mut errors) = (
            &object["spec"],
            FieldPath::Root("spec"),
            FieldErrors::default(),
        );
        let type_ = as_str(&spec["type"]);
        if (text(object, "/metadata/name") == "exempt") != (type_ == "Exempt") {
            let why = "must be 'Exempt' if and only if `name` is 'exempt'";
            errors.invalid(at.field("type"), type_, why);
        }
        match type_ {
            "Exempt" if !spec["limited"].is_null() => {
                let why = "must be nil if the type is not Limited";
                errors.forbidden(at.field("limited"), why);
            }
            "Exempt" => {
                let (exempt, at) = (&spec["exempt"], at.field("exempt"));
                shares(exempt, at, &mut errors);
            }
            "Limited" => {
                if !spec["exempt"].is_null() {
                    let why = "must be nil if the type is Limited";
                    errors.forbidden(at.field("exempt"), why);
                }
                if spec["limited"].is_null() {
                    let why = "must not be empty when type is Limited";
                    errors.required(at.field("limited"), why);
                } else {
                    limited(&spec["limited"], at.field("limited"), &mut errors);
                }
            }
            _ => errors.not_supported(at.field("type"), type_, &["Exempt", "Limited"]),
        }
        errors.into_vec()
    }
}

/// Validates `nominalConcurrencyShares` and `lendablePercent`.
fn shares(level: &Value, at: FieldPath<'_>, errors: &mut FieldErrors) {
    let shares = number(level, "/nominalConcurrencyShares");
    if shares < 0 {
        let why = "must be a non-negative integer";
        errors.invalid(at.field("nominalConcurrencyShares"), shares, why);
    }
    let lent = &level["lendablePercent"];
    errors.in_range(at.field("lendablePercent"), lent, 0, 100);
}

/// The maximum number of hash bits that shuffle sharding may use.
const HASH_BITS: f64 = 60.0;

fn limited(limited: &Value, at: FieldPath<'_>, errors: &mut FieldErrors) {
    const MAX_QUEUES: i64 = 10_000_000;
    shares(limited, at, errors);
    let borrowed = number(limited, "/borrowingLimitPercent");
    if borrowed < 0 {
        let why = "if specified, must be a non-negative integer";
        errors.invalid(at.field("borrowingLimitPercent"), borrowed, why);
    }
    let (response, field_path) = (&limited["limitResponse"], at.field("limitResponse"));
    let queuing = &response["queuing"];
    match as_str(&response["type"]) {
        "Reject" if !queuing.is_null() => {
            let why = "must be nil if limited.limitResponse.type is not Limited";
            errors.forbidden(field_path.field("queuing"), why);
        }
        "Reject" => {}
        "Queue" if queuing.is_null() => {
            let why = "must not be empty if limited.limitResponse.type is Limited";
            errors.required(field_path.field("queuing"), why);
        }
        "Queue" => {
            let field_path = field_path.field("queuing");
            for field in ["queueLengthLimit", "queues", "handSize"] {
                if queuing[field].as_i64().is_some_and(|count| count <= 0) {
                    errors.invalid(
                        field_path.field(field),
                        queuing[field].clone(),
                        "must be positive",
                    );
                }
            }
            let (hand, queues) = (number(queuing, "/handSize"), number(queuing, "/queues"));
            if queues > MAX_QUEUES {
                let why = format!("must not be greater than {MAX_QUEUES}");
                errors.invalid(field_path.field("queues"), queues, &why);
            }
            if hand > queues && hand > 0 {
                let why = format!("should not be greater than queues ({queues})");
                errors.invalid(field_path.field("handSize"), hand, &why);
            } else if hand > 0 && ((queues as f64).log2() * hand as f64).ceil() > HASH_BITS {
                let why = format!(
                    "required entropy bits of deckSize {queues} and handSize {hand} should not be greater than {HASH_BITS}"
                );
                errors.invalid(field_path.field("handSize"), hand, &why);
            }
        }
        other => errors.not_supported(field_path.field("type"), other, &["Queue", "Reject"]),
    }
}
