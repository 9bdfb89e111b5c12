//! Spells out the fields that kube-apiserver fills in from another one. An apply removes only what it has named, so a value that came
//! through an alias would outlive its manifest. The control plane does this for templates, but an override may add an alias later.

use evenkeel_interpreter::builtin;
use k8s_openapi::ByteString;
use serde_json::{Value, json};

pub(crate) fn resolve(manifest: &mut Value) {
    let pod = match builtin::kind(manifest) {
        Some("Secret") => return encode_string_data(manifest),
        Some("Pod") => "/spec",
        Some("CronJob") => "/spec/jobTemplate/spec/template/spec",
        Some(_) => "/spec/template/spec",
        None => return,
    };
    let names = ["serviceAccountName", "serviceAccount"];
    if let Some(Value::Object(pod)) = manifest.pointer_mut(pod)
        && let Some(account) = names
            .iter()
            .find_map(|name| pod.get(*name).filter(|account| **account != ""))
            .cloned()
    {
        pod.extend(names.map(|name| (name.to_owned(), account.clone())));
    }
}

/// Moves `stringData` into `data`. A malformed Secret stays as it is, so that the member says what is wrong.
fn encode_string_data(secret: &mut Value) {
    let encode = |(key, text): (&String, &Value)| {
        Some((key.clone(), json!(ByteString(text.as_str()?.into()))))
    };
    let encoded: Option<Vec<_>> = secret["stringData"]
        .as_object()
        .and_then(|texts| texts.iter().map(encode).collect());
    if let Some(encoded) = encoded
        && let Some(fields) = secret.as_object_mut()
        && let Value::Object(data) = fields.entry("data").or_insert_with(|| json!({}))
    {
        data.extend(encoded);
        fields.remove("stringData");
    }
}
