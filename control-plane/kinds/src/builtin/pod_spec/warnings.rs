//! kube-apiserver's warnings for pods and pod templates.

use std::collections::{BTreeMap, BTreeSet};

use evenkeel_shared::validate::names;
use serde_json::Value;

use super::paths;
use crate::{
    builtin::{address::unusual, warnings::claimed},
    field_errors::{Place, each},
    json::{list, number, quantity, word},
};

/// Deprecated node labels, each with its warning.
const OLD_LABELS: [(&str, &str); 8] = [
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
const OLD_VOLUMES: [(&str, &str, &str); 9] = [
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
const OLD_ANNOTATIONS: [(&str, &str); 3] = [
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
pub fn of_name(object: &Value, used_in: &str) -> Option<String> {
    let wrong = names::dns_label(word(&object["metadata"]["name"]));
    (!wrong.is_empty()).then(|| {
        let wrong = wrong.join(" ");
        format!("metadata.name: this is used in {used_in}, which can result in surprising behavior; a DNS label is recommended: [{wrong}]")
    })
}

/// Returns the warnings for the pod or pod template at `at`.
pub fn warnings(pod: &Value, at: Place<'_>) -> Vec<String> {
    let mut texts = Vec::new();
    let (spec, place) = (&pod["spec"], at.field("spec"));
    let is_template = !matches!(at, Place::Root(""));
    nodes(spec, place, &mut texts);
    for (key, why) in OLD_ANNOTATIONS {
        if !pod["metadata"]["annotations"][key].is_null() {
            texts.push(format!(
                "{}: {why}",
                at.field("metadata.annotations").key(key)
            ));
        }
    }
    each(&spec["volumes"], place.field("volumes"), |volume, at| {
        for (field, shown, why) in OLD_VOLUMES {
            if !volume[field].is_null() {
                texts.push(format!("{}: {why}", at.field(shown)));
            }
        }
        let claim = &volume["ephemeral"]["volumeClaimTemplate"]["spec"];
        let at = at.field("ephemeral.volumeClaimTemplate.spec");
        texts.extend(claimed(claim, at));
    });
    for volume in list(&spec["volumes"]) {
        paths::overlaps(volume, &mut texts);
    }
    for (field, part, what) in [
        ("hostAliases", "ip", "duplicate ip"),
        ("imagePullSecrets", "name", "duplicate name"),
    ] {
        let mut seen = BTreeSet::new();
        each(&spec[field], place.field(field), |item, at| {
            let value = word(&item[part]);
            if !seen.insert(value) {
                texts.push(format!("{}: {what} {value:?}", at.field(part)));
            }
        });
    }
    let secrets = place.field("imagePullSecrets");
    each(&spec["imagePullSecrets"], secrets, |secret, at| {
        if word(&secret["name"]).is_empty() {
            texts.push(format!("{}: invalid empty name \"\"", at.field("name")));
        }
    });
    for name in ["memory", "ephemeral-storage"] {
        let at = place.field("overhead");
        texts.extend(fraction(&spec["overhead"][name], at.key(name)));
    }
    let annotations = &pod["metadata"]["annotations"];
    let marks = at.field("metadata.annotations");
    let seccomp = spec["securityContext"]["seccompProfile"].is_null();
    if seccomp && !annotations[SECCOMP_POD].is_null() {
        texts.push(profile(marks.key(SECCOMP_POD)));
    }
    every_container(spec, place, |container, at| {
        let name = word(&container["name"]);
        let (context, seccomp) = (
            &container["securityContext"],
            [SECCOMP_CONTAINER, name].concat(),
        );
        if context["seccompProfile"].is_null() && !annotations[&seccomp].is_null() {
            texts.push(profile(marks.key(&seccomp)));
        }
        let armor = [APP_ARMOR, name].concat();
        if let Some(value) = annotations[&armor].as_str()
            && is_template
            && context["appArmorProfile"].is_null()
            && !is_profile(&spec["securityContext"]["appArmorProfile"], value)
        {
            let why = "deprecated since v1.30; use the \"appArmorProfile\" field instead";
            texts.push(format!("{}: {why}", marks.key(&armor)));
        }
        fractions(container, at, &mut texts);
        hidden(&container["env"], at.field("env"), &mut texts);
    });
    ports(spec, place, &mut texts);
    if number(spec, "/terminationGracePeriodSeconds") < 0 {
        let at = place.field("terminationGracePeriodSeconds");
        texts.push(format!(
            "{at}: must be >= 0; negative values are invalid and will be treated as 1"
        ));
    }
    peers(&spec["affinity"], place.field("affinity"), &mut texts);
    let servers = place.field("dnsConfig.nameservers");
    each(&spec["dnsConfig"]["nameservers"], servers, |server, at| {
        texts.extend(unusual(at, word(server)));
    });
    let aliases = place.field("hostAliases");
    each(&spec["hostAliases"], aliases, |alias, at| {
        texts.extend(unusual(at.field("ip"), word(&alias["ip"])));
    });
    texts
}

fn profile(at: Place<'_>) -> String {
    format!("{at}: non-functional in v1.27+; use the \"seccompProfile\" field instead")
}

/// Returns whether an AppArmor profile equals the one that an annotation names.
fn is_profile(profile: &Value, annotation: &str) -> bool {
    let (type_, local) = (word(&profile["type"]), &profile["localhostProfile"]);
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
    at: Place<'_>,
    mut check: impl FnMut(&'v Value, Place<'_>),
) {
    for field in ["initContainers", "containers", "ephemeralContainers"] {
        each(&spec[field], at.field(field), &mut check);
    }
}

/// Returns the warning for a deprecated node label.
pub fn replaced(label: &str) -> Option<&'static str> {
    let found = OLD_LABELS.iter().find(|(old, _)| *old == label);
    found.map(|(_, why)| *why)
}

/// Warns about the node selector, node affinity and topology spread constraints.
fn nodes(spec: &Value, at: Place<'_>, texts: &mut Vec<String>) {
    const REQUIRED: &str = "requiredDuringSchedulingIgnoredDuringExecution";
    const PREFERRED: &str = "preferredDuringSchedulingIgnoredDuringExecution";
    let selector = at.field("nodeSelector");
    for key in spec["nodeSelector"]
        .as_object()
        .into_iter()
        .flat_map(serde_json::Map::keys)
    {
        if let Some(why) = replaced(key) {
            texts.push(format!("{}: {why}", selector.key(key)));
        }
    }
    let mut term = |term: &Value, at: Place<'_>, are_values_told: bool| {
        each(
            &term["matchExpressions"],
            at.field("matchExpressions"),
            |part, at| {
                let key = word(&part["key"]);
                if let Some(why) = replaced(key) {
                    texts.push(format!("{}: {key} is {why}", at.field("key")));
                }
                let values = list(&part["values"]).iter().map(word).enumerate();
                for (index, value) in values.filter(|_| are_values_told) {
                    let at = at.field("values");
                    for why in names::label_value(value) {
                        texts.push(format!("{}: {value} is invalid, {why}", at.index(index)));
                    }
                }
            },
        );
    };
    let (affinity, place) = (
        &spec["affinity"]["nodeAffinity"],
        at.field("affinity.nodeAffinity"),
    );
    let required = place.field(REQUIRED);
    let terms = required.field("nodeSelectorTerms");
    each(
        &affinity[REQUIRED]["nodeSelectorTerms"],
        terms,
        |required, at| term(required, at, false),
    );
    each(
        &affinity[PREFERRED],
        place.field(PREFERRED),
        |preference, at| {
            term(&preference["preference"], at.field("preference"), true);
        },
    );
    let constraints = at.field("topologySpreadConstraints");
    each(
        &spec["topologySpreadConstraints"],
        constraints,
        |constraint, at| {
            let key = word(&constraint["topologyKey"]);
            if let Some(why) = replaced(key) {
                texts.push(format!("{}: {key} is {why}", at.field("topologyKey")));
            }
            if constraint["labelSelector"].is_null() {
                texts.push(nobody(at.field("labelSelector")));
            }
        },
    );
}

fn nobody(at: Place<'_>) -> String {
    format!("{at}: a null labelSelector results in matching no pod")
}

/// Warns about pod affinity and anti-affinity terms without a label selector.
fn peers(affinity: &Value, at: Place<'_>, texts: &mut Vec<String>) {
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
                    texts.push(nobody(at.field("labelSelector")));
                }
                Some(inner) if term[inner]["labelSelector"].is_null() => {
                    texts.push(nobody(at.field(inner).field("labelSelector")));
                }
                _ => {}
            });
        }
    }
}

/// Warns about fractional byte values in a container's resources.
fn fractions(container: &Value, at: Place<'_>, texts: &mut Vec<String>) {
    let at = at.field("resources");
    for name in ["memory", "ephemeral-storage"] {
        for field in ["limits", "requests"] {
            let at = at.field(field);
            let amount = &container["resources"][field][name];
            texts.extend(fraction(amount, at.key(name)));
        }
    }
}

/// Returns a warning if a quantity of bytes is not an integer.
pub fn fraction(amount: &Value, at: Place<'_>) -> Option<String> {
    let amount = quantity(amount)?;
    (amount.milli_value() % 1000 != 0)
        .then(|| format!("{at}: fractional byte value \"{amount}\" is invalid, must be an integer"))
}

/// Warns about environment variables that hide an earlier one of the same name.
fn hidden(variables: &Value, at: Place<'_>, texts: &mut Vec<String>) {
    let mut seen = BTreeSet::new();
    each(variables, at, |variable, at| {
        let (name, value) = (word(&variable["name"]), word(&variable["value"]));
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
struct Port<'v> {
    on_host: i64,
    address: &'v str,
    at: String,
}

/// Returns whether all port numbers and names are unique and no port has a `hostIP`. This is the fast path for most pods.
fn are_distinct(spec: &Value, at: Place<'_>) -> bool {
    let (mut numbers, mut names, mut distinct) = (BTreeSet::new(), BTreeSet::new(), true);
    every_container(spec, at, |container, _| {
        distinct &= list(&container["ports"]).iter().all(|port| {
            let name = word(&port["name"]);
            numbers.insert(port["containerPort"].as_i64())
                && (name.is_empty() || names.insert(name))
                && port["hostIP"].is_null()
        });
    });
    distinct
}

/// Warns about duplicate or overlapping ports and port names, within and across containers.
fn ports(spec: &Value, at: Place<'_>, texts: &mut Vec<String>) {
    if are_distinct(spec, at) {
        return;
    }
    let mut seen: BTreeMap<(i64, &str), Vec<Port<'_>>> = BTreeMap::new();
    every_container(spec, at, |container, at| {
        each(&container["ports"], at.field("ports"), |port, at| {
            let key = (number(port, "/containerPort"), word(&port["protocol"]));
            let (on_host, address) = (number(port, "/hostPort"), word(&port["hostIP"]));
            if on_host == 0 && !address.is_empty() {
                let (name, (number, protocol)) = (word(&port["name"]), key);
                texts.push(format!(
                    "{at}: hostIP set without hostPort: {{Name:{name} HostPort:0 ContainerPort:{number} Protocol:{protocol} HostIP:{address}}}"
                ));
            }
            let others = seen.entry(key).or_default();
            for other in others.iter().take(COMPARED_PORTS) {
                let relation = if other.on_host == on_host && other.address == address {
                    "duplicate"
                } else if other.on_host == 0 || on_host == 0 {
                    "overlapping"
                } else if other.on_host == on_host && other.address.is_empty() != address.is_empty()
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
            others.push(Port {
                on_host,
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
            let name = word(&port["name"]);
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
            warnings(&pod, Place::Root("")).len()
        };
        assert_eq!([1, 2, 3].map(count), [0, 1, 3]);
        assert!(count(500) < 500 * COMPARED_PORTS);
    }
}
