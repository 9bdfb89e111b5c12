//! Omits each field in turn from the spec and from the cloud's state. Nothing may panic, and an omitted field is never sent.

use evenkeel_cloud::{aks, eks, gke};
use evenkeel_hosted::{
    change::{Path, PathSegment},
    merge::{MergeInput, MergeOutcome, merge},
    operation::Operation,
    plan::plan,
};
use evenkeel_shared::hosted::{
    ConflictPolicy, Provider,
    table::{Field, Form, Use},
};
use serde_json::{Value, json};

/// Returns a config with a value in every field. A different `number` gives different values.
fn full_config(fields: &[Field], number: usize) -> Value {
    let members = fields.iter().map(|field| {
        let value = value(field, field.form, number);
        (field.name.to_owned(), value)
    });
    Value::Object(members.collect())
}

fn value(field: &Field, form: Form, number: usize) -> Value {
    match form {
        Form::Text if field.usage == Use::Identity => "same".into(),
        Form::Text if field.version => format!("1.3{number}").into(),
        Form::Text => match field.words {
            [] => format!("v{number}").into(),
            words => words[number % words.len()].into(),
        },
        Form::Integer => number.into(),
        Form::Boolean => (field.usage != Use::Identity && number.is_multiple_of(2)).into(),
        Form::Set(element) => json!([value(field, *element, number)]),
        Form::Map => json!({"k": number.to_string()}),
        Form::Struct(fields) | Form::Whole(fields) => full_config(fields, number),
        Form::Keyed(key, fields) => {
            let mut item = full_config(fields, number);
            item[key] = "blue".into();
            json!([item])
        }
    }
}

/// Collects the path of every field that can be omitted.
fn paths(fields: &'static [Field], above: &Path, into: &mut Vec<Path>) {
    for field in fields.iter().filter(|field| field.is_merged()) {
        let path = above.field(field.name);
        match field.form {
            Form::Struct(fields) => paths(fields, &path, into),
            Form::Keyed(_, fields) => paths(fields, &path.key("blue"), into),
            _ => {}
        }
        into.push(path);
    }
}

fn without(config: &Value, path: &Path) -> Value {
    let mut config = config.clone();
    let mut at = &mut config;
    for step in &path.0 {
        at = match step {
            PathSegment::Field(name) => &mut at[name.as_str()],
            // Lists have one item.
            PathSegment::Key(_) => &mut at[0],
        };
    }
    *at = Value::Null;
    config
}

/// Returns whether `leaf` is the omitted field or is nested in it.
fn is_within(leaf: &Path, omitted: &Path) -> bool {
    let mut steps = leaf.0.iter().zip(&omitted.0);
    leaf.0.len() >= omitted.0.len()
        && steps.all(|steps| match steps {
            (PathSegment::Field(names), PathSegment::Field(name)) => {
                names.split('+').any(|one| one == name)
            }
            (one, other) => one == other,
        })
}

/// Returns whether the cloud client can build a request for an operation.
fn can_build_request(provider: Provider, upstream: &Value, operation: &Operation) -> bool {
    let pool = json!({"name": "blue"});
    match provider {
        Provider::Aks => {
            let from = aks::request::RequestContext {
                subscription: "/subscriptions/s",
                cluster: "/c",
                upstream,
                raw: &json!({"properties": {"agentPoolProfiles": [pool]}}),
            };
            aks::request::call(from, operation).is_ok()
        }
        Provider::Eks => {
            let from = eks::request::RequestContext {
                name: "c",
                upstream,
                known: &json!({"arn": "a", "groups": {"blue": "a"}, "templates": {"blue": {"id": "lt-1"}}}),
                token: "t",
            };
            eks::request::calls(from, operation).is_ok()
        }
        Provider::Gke => {
            let from = gke::request::RequestContext {
                parent: "/v1/projects/p/locations/l",
                name: "c",
                upstream,
                raw: &json!({"nodePools": [pool]}),
            };
            gke::request::call(from, operation).is_ok()
        }
    }
}

fn merged(provider: Provider, desired: &Value, upstream: &Value, synced: &Value) -> MergeOutcome {
    merge(
        &MergeInput {
            provider,
            desired,
            upstream,
            synced,
            policy: &ConflictPolicy::PreferDesired,
            allow_last_pool: true,
            is_current: true,
        },
        None,
        &[],
        &[],
    )
}

/// Covers the input that broke Rancher's operators: network policy settings without a network policy, node pools without
/// machine settings, and clusters without a network plugin or a key.
#[test]
fn omitted_fields_are_tolerated_and_never_sent() {
    for provider in Provider::ALL {
        let fields = provider.fields();
        let (upstream, config) = (full_config(fields, 3), full_config(fields, 4));
        let mut omitted = Vec::new();
        paths(fields, &Path::default(), &mut omitted);
        for path in omitted {
            let mut requests = 0;
            let mut count_requests = |upstream: &Value, outcome: &MergeOutcome| {
                let operations = plan(provider, upstream, outcome).operations;
                let buildable = operations
                    .iter()
                    .filter(|operation| can_build_request(provider, upstream, operation));
                requests += buildable.count();
            };
            let partial = without(&config, &path);
            for synced in [&Value::Null, &upstream] {
                let outcome = merged(provider, &partial, &upstream, synced);
                for push in &outcome.pushes {
                    let leaf = &push.change.path;
                    assert!(
                        !is_within(leaf, &path),
                        "{provider:?}: {leaf} without {path}"
                    );
                }
                count_requests(&upstream, &outcome);
            }
            let bare = without(&upstream, &path);
            count_requests(&bare, &merged(provider, &config, &bare, &upstream));
            assert!(requests > 0, "{provider:?}: {path}");
            let create = Operation::CreateCluster { config: partial };
            // The config may lack a required field, so an error is fine. Only a panic fails the test.
            can_build_request(provider, &Value::Null, &create);
        }
    }
}
