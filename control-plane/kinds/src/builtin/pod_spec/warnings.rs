//! kube-apiserver's warnings for pods and pod templates.

use std::collections::{BTreeMap, BTreeSet};

use evenkeel_shared::validate::names;
use serde_json::Value;

use super::paths;
use crate::{
    builtin::{address::ip_warning, warnings::claim_spec},
    field_errors::{FieldPath, each},
    json::{as_str, list, number, quantity},
};

/// Deprecated node labels, each with its warning.
const DEPRECATED_LABELS: [(&str, &str); 8] = [
    (
        "beta.kubernetes.io/arch",
        "deprecated since v1.14; use \"kubernetes.io/arch\" instead",
    ),
    (
        "beta.kubernetes.io/os",
        "deprecated since v1.14; use \"kubernetes.io/os\" instead",
    ),
    (
        "failure-domain.beta.kubernetes.io/region",
        "deprecated since v1.17; use \"topology.kubernetes.io/region\" instead",
    ),
    (
        "failure-domain.beta.kubernetes.io/zone",
        "deprecated since v1.17; use \"topology.kubernetes.io/zone\" instead",
    ),
    (
        "beta.kubernetes.io/instance-type",
        "deprecated since v1.17; use \"node.kubernetes.io/instance-type\" instead",
    ),
    ("app.kubernetes.io/created-by", "deprecated since v1.9"),
    (
        "scheduler.alpha.kubernetes.io/preferAvoidPods",
        "deprecated since v1.22; use Taints and Tolerations instead",
    ),
    (
        "node-role.kubernetes.io/master",
        "use \"node-role.kubernetes.io/control-plane\" instead",
    ),
];

/// Deprecated volume sources: the field, its name in the warning, and the warning.
const DEPRECATED_VOLUMES: [(&str, &str, &str); 9] = [
    (
        "photonPersistentDisk",
        "photonPersistentDisk",
        "deprecated in v1.11, non-functional in v1.16+",
    ),
    (
        "gitRepo",
        "gitRepo",
        "deprecated in v1.11, and disabled by default in v1.33+",
    ),
    (
        "scaleIO",
        "scaleIO",
        "deprecated in v1.16, non-functional in v1.22+",
    ),
    (
        "flocker",
        "flocker",
        "deprecated in v1.22, non-functional in v1.25+",
    ),
    (
        "storageos",
        "storageOS",
        "deprecated in v1.22, non-functional in v1.25+",
    ),
    (
        "quobyte",
        "quobyte",
        "deprecated in v1.22, non-functional in v1.25+",
    ),
    (
        "glusterfs",
        "glusterfs",
        "deprecated in v1.25, non-functional in v1.26+",
    ),
    (
        "cephfs",
        "cephfs",
        "deprecated in v1.28, non-functional in v1.31+",
    ),
    (
        "rbd",
        "rbd",
        "deprecated in v1.28, non-functional in v1.31+",
    ),
];

/// Annotations that were replaced by fields.
const DEPRECATED_ANNOTATIONS: [(&str, &str); 3] = [
    (
        "scheduler.alpha.kubernetes.io/critical-pod",
        "non-functional in v1.16+; use the \"priorityClassName\" field instead",
    ),
    (
        "security.alpha.kubernetes.io/sysctls",
        "non-functional in v1.11+; use the \"sysctls\" field instead",
    ),
    (
        "security.alpha.kubernetes.io/unsafe-sysctls",
        "non-functional in v1.11+; use the \"sysctls\" field instead",
    ),
];

/// The legacy seccomp and AppArmor profile annotations.
const SECCOMP_POD: &str = "seccomp.security.alpha.kubernetes.io/pod";
const SECCOMP_CONTAINER: &str = "container.seccomp.security.alpha.kubernetes.io/";
const APP_ARMOR: &str = "container.apparmor.security.beta.kubernetes.io/";

/// Returns a warning if a name from which pod names or hostnames derive is not a DNS label.
pub(crate) fn name_warning(object: &Value, used_in: &str) -> Option<String> {
    let wrong = names::dns_label(as_str(&object["metadata"]["name"]));
    (!wrong.is_empty()).then(|| {
        let wrong = wrong.join(" ");
        format!("metadata.name: this is used in {used_in}, which can result in surprising behavior; a DNS label is recommended: [{wrong}]")
    })
}

/// Returns the warnings for the pod or pod template at `at`.
pub(crate) fn warnings(pod: &Value, at: FieldPath<'_>) -> Vec<String> {
    let mut texts = Vec::new();
    let (spec, field_path) = (&pod["spec"], at.field("spec"));
    let is_template = !matches!(at, FieldPath::Root(""));
    node_warnings(spec, field_path, &mut texts);
    for (key, why) in DEPRECATED_ANNOTATIONS {
        if !pod["metadata"]["annotations"][key].is_null() {
            texts.push(format!(
                "{}: {why}",
                at.field("metadata.annotations").key(key)
            ));
        }
    }
    each(
        &spec["volumes"],
        field_path.field("volumes"),
        |volume, at| {
            for (field, shown, why) in DEPRECATED_VOLUMES {
                if !volume[field].is_null() {
                    texts.push(format!("{}: {why}", at.field(shown)));
                }
            }
            let claim = &volume["ephemeral"]["volumeClaimTemplate"]["spec"];
            let at = at.field("ephemeral.volumeClaimTemplate.spec");
            texts.extend(claim_spec(claim, at));
        },
    );
    for volume in list(&spec["volumes"]) {
        paths::overlaps(volume, &mut texts);
    }
    for (field, part, what) in [
        ("hostAliases", "ip", "duplicate ip"),
        ("imagePullSecrets", "name", "duplicate name"),
    ] {
        let mut seen = BTreeSet::new();
        each(&spec[field], field_path.field(field), |item, at| {
            let value = as_str(&item[part]);
            if !seen.insert(value) {
                texts.push(format!("{}: {what} {value:?}", at.field(part)));
            }
        });
    }
    let secrets = field_path.field("imagePullSecrets");
    each(&spec["imagePullSecrets"], secrets, |secret, at| {
        if as_str(&secret["name"]).is_empty() {
            texts.push(format!("{}: invalid empty name \"\"", at.field("name")));
        }
    });
    for name in ["memory", "ephemeral-storage"] {
        let at = field_path.field("overhead");
        texts.extend(fractional_bytes(&spec["overhead"][name], at.key(name)));
    }
    let annotations = &pod["metadata"]["annotations"];
    let annotations_at = at.field("metadata.annotations");
    let seccomp = spec["securityContext"]["seccompProfile"].is_null();
    if seccomp && !annotations[SECCOMP_POD].is_null() {
        texts.push(profile(annotations_at.key(SECCOMP_POD)));
    }
    every_container(spec, field_path, |container, at| {
        let name = as_str(&container["name"]);
        let (context, seccomp) = (
            &container["securityContext"],
            [SECCOMP_CONTAINER, name].concat(),
        );
        if context["seccompProfile"].is_null() && !annotations[&seccomp].is_null() {
            texts.push(profile(annotations_at.key(&seccomp)));
        }
        let armor = [APP_ARMOR, name].concat();
        if let Some(value) = annotations[&armor].as_str()
            && is_template
            && context["appArmorProfile"].is_null()
            && !is_profile(&spec["securityContext"]["appArmorProfile"], value)
        {
            let why = "deprecated since v1.30; use the \"appArmorProfile\" field instead";
            texts.push(format!("{}: {why}", annotations_at.key(&armor)));
        }
        fractions(container, at, &mut texts);
        hidden_variables(&container["env"], at.field("env"), &mut texts);
    });
    ports(spec, field_path, &mut texts);
    if number(spec, "/terminationGracePeriodSeconds") < 0 {
        let at = field_path.field("terminationGracePeriodSeconds");
        texts.push(format!(
            "{at}: must be >= 0; negative values are invalid and will be treated as 1"
        ));
    }
    pod_affinity_warnings(&spec["affinity"], field_path.field("affinity"), &mut texts);
    let servers = field_path.field("dnsConfig.nameservers");
    each(&spec["dnsConfig"]["nameservers"], servers, |server, at| {
        texts.extend(ip_warning(at, as_str(server)));
    });
    let aliases = field_path.field("hostAliases");
    each(&spec["hostAliases"], aliases, |alias, at| {
        texts.extend(ip_warning(at.field("ip"), as_str(&alias["ip"])));
    });
    texts
}

fn profile(at: FieldPath<'_>) -> String {
    format!("{at}: non-functional in v1.27+; use the \"seccompProfile\" field instead")
}

/// Returns whether an AppArmor profile equals the one that an annotation names.
fn is_profile(profile: &Value, annotation: &str) -> bool {
    let (type_, local) = (as_str(&profile["type"]), &profile["localhostProfile"]);
    match annotation {
        "runtime/default" => type_ == "RuntimeDefault",
        "unconfined" => type_ == "Unconfined",
        _ => {
            type_ == "Localhost"
                && annotation
                    .strip_prefix("localhost/")
                    .is_some_and(|name| local == name)
        }
    }
}

fn every_container<'v>(
    spec: &'v Value,
    at: FieldPath<'_>,
    mut check: impl FnMut(&'v Value, FieldPath<'_>),
) {
    for field in ["initContainers", "containers", "ephemeralContainers"] {
        each(&spec[field], at.field(field), &mut check);
    }
}

/// Returns the warning for a deprecated node label.
pub(crate) fn label_deprecation(label: &str) -> Option<&'static str> {
    let found = DEPRECATED_LABELS.iter().find(|(old, _)| *old == label);
    found.map(|(_, why)| *why)
}

/// Warns about the node selector, node affinity and topology spread constraints.
fn node_warnings(spec: &Value, at: FieldPath<'_>, texts: &mut Vec<String>) {
    const REQUIRED: &str = "requiredDuringSchedulingIgnoredDuringExecution";
    const PREFERRED: &str = "preferredDuringSchedulingIgnoredDuringExecution";
    let selector = at.field("nodeSelector");
    for key in spec["nodeSelector"]
        .as_object()
        .into_iter()
        .flat_map(serde_json::Map::keys)
    {
        if let Some(why) = label_deprecation(key) {
            texts.push(format!("{}: {why}", selector.key(key)));
        }
    }
    let mut term = |term: &Value, at: FieldPath<'_>, check_values: bool| {
        each(
            &term["matchExpressions"],
            at.field("matchExpressions"),
            |part, at| {
                let key = as_str(&part["key"]);
                if let Some(why) = label_deprecation(key) {
                    texts.push(format!("{}: {key} is {why}", at.field("key")));
                }
                let values = list(&part["values"]).iter().map(as_str).enumerate();
                for (index, value) in values.filter(|_| check_values) {
                    let at = at.field("values");
                    for why in names::label_value(value) {
                        texts.push(format!("{}: {value} is invalid, {why}", at.index(index)));
                    }
                }
            },
        );
    };
    let (affinity, field_path) = (
        &spec["affinity"]["nodeAffinity"],
        at.field("affinity.nodeAffinity"),
    );
    let required = field_path.field(REQUIRED);
    let terms = required.field("nodeSelectorTerms");
    each(
        &affinity[REQUIRED]["nodeSelectorTerms"],
        terms,
        |required, at| term(required, at, false),
    );
    each(
        &affinity[PREFERRED],
        field_path.field(PREFERRED),
        |preference, at| {
            term(&preference["preference"], at.field("preference"), true);
        },
    );
    let constraints = at.field("topologySpreadConstraints");
    each(
        &spec["topologySpreadConstraints"],
        constraints,
        |constraint, at| {
            let key = as_str(&constraint["topologyKey"]);
            if let Some(why) = label_deprecation(key) {
                texts.push(format!("{}: {key} is {why}", at.field("topologyKey")));
            }
            if constraint["labelSelector"].is_null() {
                texts.push(null_selector_warning(at.field("labelSelector")));
            }
        },
    );
}

fn null_selector_warning(at: FieldPath<'_>) -> String {
    format!("{at}: a null labelSelector results in matching no pod")
}

/// Warns about pod affinity and anti-affinity terms without a label selector.
fn pod_affinity_warnings(affinity: &Value, at: FieldPath<'_>, texts: &mut Vec<String>) {
    for kind in ["podAffinity", "podAntiAffinity"] {
        let (pods, at) = (&affinity[kind], at.field(kind));
        for (list, inner) in [
            ("requiredDuringSchedulingIgnoredDuringExecution", None),
            (
                "preferredDuringSchedulingIgnoredDuringExecution",
                Some("podAffinityTerm"),
            ),
        ] {
            each(&pods[list], at.field(list), |term, at| match inner {
                None if term["labelSelector"].is_null() => {
                    texts.push(null_selector_warning(at.field("labelSelector")));
                }
                Some(inner) if term[inner]["labelSelector"].is_null() => {
                    texts.push(null_selector_warning(
                        at.field(inner).field("labelSelector"),
                    ));
                }
                _ => {}
            });
        }
    }
}

/// Warns about fractional byte values in a container's resources.
fn fractions(container: &Value, at: FieldPath<'_>, texts: &mut Vec<String>) {
    let at = at.field("resources");
    for name in ["memory", "ephemeral-storage"] {
        for field in ["limits", "requests"] {
            let at = at.field(field);
            let amount = &container["resources"][field][name];
            texts.extend(fractional_bytes(amount, at.key(name)));
        }
    }
}

/// Returns a warning if a quantity of bytes is not an integer.
pub(crate) fn fractional_bytes(amount: &Value, at: FieldPath<'_>) -> Option<String> {
    let amount = quantity(amount)?;
    (amount.milli_value() % 1000 != 0)
        .then(|| format!("{at}: fractional byte value \"{amount}\" is invalid, must be an integer"))
}

/// Warns about environment variables that hide an earlier one of the same name.
fn hidden_variables(variables: &Value, at: FieldPath<'_>, texts: &mut Vec<String>) {
    let mut seen = BTreeSet::new();
    each(variables, at, |variable, at| {
        let (name, value) = (as_str(&variable["name"]), as_str(&variable["value"]));
        if seen.insert(name) {
            return;
        }
        // A variable that extends its previous definition is intentional.
        let before = format!("$({name})");
        let builds_on = value.contains(&before) && value != before;
        if !builds_on || !variable["valueFrom"].is_null() {
            texts.push(format!(
                "{at}: hides previous definition of {name:?}, which may be dropped when using apply"
            ));
        }
    });
}

/// The number of earlier ports with the same number that a port is compared with. Each pair can produce a warning.
const COMPARED_PORTS: usize = 8;

/// A container port and its field path.
struct PortUsage<'v> {
    host_port: i64,
    address: &'v str,
    at: String,
}

/// Returns whether all port numbers and names are unique and no port has a `hostIP`. This is the fast path for most pods.
fn are_distinct(spec: &Value, at: FieldPath<'_>) -> bool {
    let (mut numbers, mut names, mut distinct) = (BTreeSet::new(), BTreeSet::new(), true);
    every_container(spec, at, |container, _| {
        distinct &= list(&container["ports"]).iter().all(|port| {
            let name = as_str(&port["name"]);
            numbers.insert(port["containerPort"].as_i64())
                && (name.is_empty() || names.insert(name))
                && port["hostIP"].is_null()
        });
    });
    distinct
}

/// Warns about duplicate or overlapping ports and port names, within and across containers.
fn ports(spec: &Value, at: FieldPath<'_>, texts: &mut Vec<String>) {
    if are_distinct(spec, at) {
        return;
    }
    let mut seen: BTreeMap<(i64, &str), Vec<PortUsage<'_>>> = BTreeMap::new();
    every_container(spec, at, |container, at| {
        each(&container["ports"], at.field("ports"), |port, at| {
            let key = (number(port, "/containerPort"), as_str(&port["protocol"]));
            let (host_port, address) = (number(port, "/hostPort"), as_str(&port["hostIP"]));
            if host_port == 0 && !address.is_empty() {
                let (name, (number, protocol)) = (as_str(&port["name"]), key);
                texts.push(format!(
                    "{at}: hostIP set without hostPort: {{Name:{name} HostPort:0 ContainerPort:{number} Protocol:{protocol} HostIP:{address}}}"
                ));
            }
            let others = seen.entry(key).or_default();
            for other in others.iter().take(COMPARED_PORTS) {
                let relation = if other.host_port == host_port && other.address == address {
                    "duplicate"
                } else if other.host_port == 0 || host_port == 0 {
                    "overlapping"
                } else if other.host_port == host_port
                    && other.address.is_empty() != address.is_empty()
                {
                    "dangerously ambiguous"
                } else {
                    continue;
                };
                texts.push(format!(
                    "{at}: {relation} port definition with {}",
                    other.at
                ));
            }
            others.push(PortUsage {
                host_port,
                address,
                at: at.to_string(),
            });
        });
    });
    let mut names = BTreeMap::new();
    every_container(spec, at, |container, at| {
        if list(&container["ports"]).is_empty() {
            return;
        }
        each(&container["ports"], at.field("ports"), |port, at| {
            let name = as_str(&port["name"]);
            if name.is_empty() {
                return;
            }
            match names.get(name) {
                Some(first) => texts.push(format!(
                    "{at}: duplicate port name {name:?} with {first}, services and probes that select ports by name will use {first}"
                )),
                None => {
                    names.insert(name, at.to_string());
                }
            }
        });
    });
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn many_equal_ports_do_not_make_a_warning_for_every_pair() {
        let count = |ports| {
            let ports = vec![json!({"containerPort": 80}); ports];
            let pod = json!({"spec": {"containers": [{"ports": ports}]}});
            warnings(&pod, FieldPath::Root("")).len()
        };
        assert_eq!([1, 2, 3].map(count), [0, 1, 3]);
        assert!(count(500) < 500 * COMPARED_PORTS);
    }
}
