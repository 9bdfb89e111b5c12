//! Omits each field in turn from the spec and from the cloud's state. Nothing may panic, and an omitted field is never sent.

use evenkeel_cloud::{aks, eks, gke};
use evenkeel_hosted::{
    change::{Path, Step},
    merge::{Input, Outcome, merge},
    operation::Operation,
    plan::plan,
};
use evenkeel_shared::hosted::{
    ConflictPolicy, Provider,
    table::{Field, Form, Use},
};
use serde_json::{Value, json};

/// Returns a config with a value in every field. A different `number` gives different values.
fn whole(fields: &[Field], number: usize) -> Value {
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
        Form::Struct(fields) | Form::Whole(fields) => whole(fields, number),
        Form::Keyed(key, fields) => {
            let mut item = whole(fields, number);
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
            Step::Field(name) => &mut at[name.as_str()],
            // Lists have one item.
            Step::Key(_) => &mut at[0],
        };
    }
    *at = Value::Null;
    config
}

/// Returns whether `leaf` is the omitted field or is nested in it.
fn is_in(leaf: &Path, left_out: &Path) -> bool {
    let mut steps = leaf.0.iter().zip(&left_out.0);
    leaf.0.len() >= left_out.0.len()
        && steps.all(|steps| match steps {
            (Step::Field(names), Step::Field(name)) => names.split('+').any(|one| one == name),
            (one, other) => one == other,
        })
}

/// Returns whether the cloud client can build a request for an operation.
fn can_be_asked(provider: Provider, upstream: &Value, operation: &Operation) -> bool {
    let pool = json!({"name": "blue"});
    match provider {
        Provider::Aks => {
            let from = aks::request::From {
                subscription: "/subscriptions/s",
                cluster: "/c",
                upstream,
                raw: &json!({"properties": {"agentPoolProfiles": [pool]}}),
            };
            aks::request::call(from, operation).is_ok()
        }
        Provider::Eks => {
            let from = eks::request::From {
                name: "c",
                upstream,
                known: &json!({"arn": "a", "groups": {"blue": "a"}, "templates": {"blue": {"id": "lt-1"}}}),
                token: "t",
            };
            eks::request::calls(from, operation).is_ok()
        }
        Provider::Gke => {
            let from = gke::request::From {
                parent: "/v1/projects/p/locations/l",
                name: "c",
                upstream,
                raw: &json!({"nodePools": [pool]}),
            };
            gke::request::call(from, operation).is_ok()
        }
    }
}

fn merged(provider: Provider, desired: &Value, upstream: &Value, synced: &Value) -> Outcome {
    merge(&Input {
        provider,
        desired,
        upstream,
        synced,
        policy: &ConflictPolicy::PreferDesired,
        allow_last_pool: true,
        is_current: true,
    })
}

/// Covers the input that broke Rancher's operators: network policy settings without a network policy, node pools without
/// machine settings, and clusters without a network plugin or a key.
#[test]
fn what_is_left_out_breaks_nothing_and_is_not_sent() {
    for provider in Provider::ALL {
        let fields = provider.fields();
        let (upstream, config) = (whole(fields, 3), whole(fields, 4));
        let mut left_out = Vec::new();
        paths(fields, &Path::default(), &mut left_out);
        for path in left_out {
            let mut asked = 0;
            let mut ask = |upstream: &Value, outcome: &Outcome| {
                let operations = plan(provider, upstream, outcome).operations;
                let asked_for = operations
                    .iter()
                    .filter(|operation| can_be_asked(provider, upstream, operation));
                asked += asked_for.count();
            };
            let less = without(&config, &path);
            for synced in [&Value::Null, &upstream] {
                let outcome = merged(provider, &less, &upstream, synced);
                for push in &outcome.pushes {
                    let leaf = &push.change.path;
                    assert!(!is_in(leaf, &path), "{provider:?}: {leaf} without {path}");
                }
                ask(&upstream, &outcome);
            }
            let bare = without(&upstream, &path);
            ask(&bare, &merged(provider, &config, &bare, &upstream));
            assert!(asked > 0, "{provider:?}: {path}");
            let create = Operation::CreateCluster { config: less };
            // The config may lack a required field, so an error is fine. Only a panic fails the test.
            can_be_asked(provider, &Value::Null, &create);
        }
    }
}
