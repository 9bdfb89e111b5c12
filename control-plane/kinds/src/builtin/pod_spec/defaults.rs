//! kube-apiserver's defaults for pod specs.

use serde_json::{Value, json};

use crate::json::{as_str, child, each_mut, fill, nested_mut, quantity, text};

/// Defaults the pod template in the `template` field of a workload's spec.
pub(crate) fn template(spec: &mut Value) {
    let Some(template) = child(spec, "template") else {
        return;
    };
    fill(template, "metadata", json!({}));
    if let Some(spec) = child(template, "spec") {
        pod_spec(spec);
    }
}

/// Defaults a Pod, which gets more defaults than a pod template.
pub(crate) fn pod(object: &mut Value) {
    let Some(spec) = child(object, "spec") else {
        return;
    };
    fill(spec, "enableServiceLinks", true);
    let on_host = spec["hostNetwork"] == true;
    for list in ["containers", "initContainers"] {
        for container in each_mut(spec, list) {
            requests_from_limits(container);
            if on_host {
                for port in each_mut(container, "ports") {
                    let number = port["containerPort"].clone();
                    fill(port, "hostPort", number);
                }
            }
        }
    }
    pod_spec(spec);
}

fn requests_from_limits(container: &mut Value) {
    let limits = container.pointer("/resources/limits").cloned();
    let Some(Value::Object(limits)) = limits else {
        return;
    };
    if let Some(requests) =
        child(container, "resources").and_then(|resources| child(resources, "requests"))
    {
        for (name, amount) in limits {
            fill(requests, &name, amount);
        }
    }
}

fn pod_spec(spec: &mut Value) {
    fill(spec, "restartPolicy", "Always");
    fill(spec, "terminationGracePeriodSeconds", 30);
    fill(spec, "dnsPolicy", "ClusterFirst");
    fill(spec, "securityContext", json!({}));
    fill(spec, "schedulerName", "default-scheduler");
    // The deprecated `serviceAccount` field mirrors `serviceAccountName`.
    for (from, to) in [
        ("serviceAccountName", "serviceAccount"),
        ("serviceAccount", "serviceAccountName"),
    ] {
        if !as_str(&spec[from]).is_empty() {
            let name = spec[from].clone();
            fill(spec, to, name);
        }
    }
    for list in ["containers", "initContainers", "ephemeralContainers"] {
        each_mut(spec, list).for_each(container);
    }
    each_mut(spec, "volumes").for_each(volume);
}

fn container(container: &mut Value) {
    fill(container, "resources", json!({}));
    fill(container, "terminationMessagePath", "/dev/termination-log");
    fill(container, "terminationMessagePolicy", "File");
    let policy = pull_policy(text(container, "/image"));
    fill(container, "imagePullPolicy", policy);
    for port in each_mut(container, "ports") {
        fill(port, "protocol", "TCP");
    }
    for variable in each_mut(container, "env") {
        if let Some(field) = nested_mut(variable, &["valueFrom", "fieldRef"]) {
            fill(field, "apiVersion", "v1");
        }
    }
    for probe in ["livenessProbe", "readinessProbe", "startupProbe"] {
        if let Some(probe) = container.get_mut(probe).filter(|probe| probe.is_object()) {
            fill(probe, "timeoutSeconds", 1);
            fill(probe, "periodSeconds", 10);
            fill(probe, "successThreshold", 1);
            fill(probe, "failureThreshold", 3);
            handler(probe);
            if let Some(grpc) = probe.get_mut("grpc") {
                fill(grpc, "service", "");
            }
        }
    }
    for hook in ["postStart", "preStop"] {
        if let Some(hook) = nested_mut(container, &["lifecycle", hook]) {
            handler(hook);
        }
    }
    for list in ["limits", "requests"] {
        if let Some(amounts) = nested_mut(container, &["resources", list]) {
            canonicalize(amounts);
        }
    }
}

fn handler(handler: &mut Value) {
    if let Some(get) = handler.get_mut("httpGet") {
        fill(get, "path", "/");
        fill(get, "scheme", "HTTP");
    }
}

/// Returns whether an image reference is well-formed.
fn is_valid_reference(image: &str) -> bool {
    let path = image.split('@').next().unwrap_or_default();
    let last = path.rsplit('/').next().unwrap_or_default();
    let name = last.split(':').next().unwrap_or_default();
    !name.is_empty()
        && image
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || b"._-/:@+".contains(&byte))
        && !name.bytes().any(|byte| byte.is_ascii_uppercase())
}

/// Returns the default pull policy: `Always` for an image that has no tag or the tag `latest`, and no digest.
fn pull_policy(image: &str) -> &'static str {
    if !is_valid_reference(image) {
        return "IfNotPresent";
    }
    let last = image.rsplit('/').next().unwrap_or_default();
    let is_latest = match last.split_once('@') {
        Some(_) => false,
        None => last.split_once(':').is_none_or(|(_, tag)| tag == "latest"),
    };
    if is_latest { "Always" } else { "IfNotPresent" }
}

/// Rewrites the quantities of a resource list in canonical form. Invalid values are left for validation to report.
pub(crate) fn canonicalize(amounts: &mut Value) {
    for amount in amounts
        .as_object_mut()
        .into_iter()
        .flat_map(|amounts| amounts.values_mut())
    {
        if let Some(quantity) = quantity(amount) {
            *amount = quantity.to_string().into();
        }
    }
}

fn volume(volume: &mut Value) {
    let no_source = volume
        .as_object()
        .is_some_and(|fields| fields.keys().all(|key| key == "name"));
    if no_source {
        fill(volume, "emptyDir", json!({}));
    }
    for source in ["secret", "configMap", "downwardAPI", "projected"] {
        if let Some(source) = volume.get_mut(source) {
            fill(source, "defaultMode", 420);
        }
    }
    if let Some(source) = volume.get_mut("hostPath") {
        fill(source, "type", "");
    }
    if let Some(image) = volume.get_mut("image") {
        let policy = pull_policy(text(image, "/reference"));
        fill(image, "pullPolicy", policy);
    }
    if let Some(source) = volume.get_mut("downwardAPI") {
        downward(source);
    }
    if let Some(projected) = volume.get_mut("projected") {
        for source in each_mut(projected, "sources") {
            if let Some(token) = source.get_mut("serviceAccountToken") {
                fill(token, "expirationSeconds", 3600);
            }
            if let Some(source) = source.get_mut("downwardAPI") {
                downward(source);
            }
        }
    }
    if let Some(claim) = nested_mut(volume, &["ephemeral", "volumeClaimTemplate", "spec"]) {
        fill(claim, "volumeMode", "Filesystem");
    }
}

fn downward(source: &mut Value) {
    for item in each_mut(source, "items") {
        if let Some(field) = item.get_mut("fieldRef") {
            fill(field, "apiVersion", "v1");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn latest_images_are_always_pulled() {
        for (image, policy) in [
            ("i", "Always"),
            ("i:latest", "Always"),
            ("i:1", "IfNotPresent"),
            ("h:5000/i", "Always"),
            ("h:5000/i:1", "IfNotPresent"),
            ("i@sha256:00", "IfNotPresent"),
            ("i:latest@sha256:00", "IfNotPresent"),
            ("", "IfNotPresent"),
            (" spaced ", "IfNotPresent"),
            ("Image", "IfNotPresent"),
        ] {
            assert_eq!(pull_policy(image), policy, "{image}");
        }
    }

    #[test]
    fn requests_default_to_limits() {
        let mut pod_object = json!({"spec": {"containers": [
            {"name": "c", "image": "i:1", "resources": {"limits": {"cpu": "0.5", "memory": "1024Mi"}, "requests": {"cpu": 0.1}}},
        ]}});
        pod(&mut pod_object);
        assert_eq!(
            pod_object["spec"]["containers"][0]["resources"],
            json!({"limits": {"cpu": "500m", "memory": "1Gi"}, "requests": {"cpu": "100m", "memory": "1Gi"}})
        );
    }
}
