//! kube-apiserver's warnings for objects other than pods and pod templates: deprecated fields, labels and annotations, and
//! non-canonical IP addresses.

use serde_json::Value;

use super::{
    address::{cidr_warning, ip_warning},
    pod_spec::{fractional_bytes, label_deprecation},
};
use crate::{
    field_errors::{FieldPath, each},
    json::{as_str, at, list, text},
};

const CLASS: &str = "volume.beta.kubernetes.io/storage-class";
const CLASS_FIELD: &str = "deprecated since v1.8; use \"storageClassName\" attribute instead";

fn annotation<'a>(object: &'a Value, key: &str) -> &'a Value {
    &object["metadata"]["annotations"][key]
}

fn annotations(key: &str) -> String {
    format!("metadata.annotations[{key}]")
}

/// Warns about the deprecated class annotation, on create only.
pub(crate) fn ingress(new: &Value, old: Option<&Value>) -> Vec<String> {
    const KEY: &str = "kubernetes.io/ingress.class";
    let is_deprecated =
        !annotation(new, KEY).is_null() && new["spec"]["ingressClassName"].is_null();
    let text =
        format!("annotation {KEY:?} is deprecated, please use 'spec.ingressClassName' instead");
    Vec::from_iter((is_deprecated && old.is_none()).then_some(text))
}

/// Warns about non-canonical CIDRs in `ipBlock`s.
pub(crate) fn network_policy(policy: &Value) -> Vec<String> {
    let (spec, at, mut texts) = (&policy["spec"], FieldPath::Root("spec"), Vec::new());
    for (direction, peers) in [("ingress", "from"), ("egress", "to")] {
        each(&spec[direction], at.field(direction), |rule, at| {
            each(&rule[peers], at.field(peers), |peer, at| {
                let (block, at) = (&peer["ipBlock"], at.field("ipBlock"));
                texts.extend(cidr_warning(at.field("cidr"), as_str(&block["cidr"])));
                each(&block["except"], at.field("except"), |range, at| {
                    texts.extend(cidr_warning(at, as_str(range)));
                });
            });
        });
    }
    texts
}

/// Warns about deprecated Node fields and non-canonical pod CIDRs.
pub(crate) fn node(node: &Value) -> Vec<String> {
    let (spec, mut texts) = (&node["spec"], Vec::new());
    if !spec["configSource"].is_null() {
        texts.push("spec.configSource: the feature is removed".to_owned());
    }
    if !as_str(&spec["externalID"]).is_empty() {
        let why = "this field is deprecated, and is unused by Kubernetes";
        texts.push(format!("spec.externalID: {why}"));
    }
    each(
        &spec["podCIDRs"],
        FieldPath::Root("spec.podCIDRs"),
        |range, at| {
            texts.extend(cidr_warning(at, as_str(range)));
        },
    );
    texts
}

/// Warns about non-canonical addresses, unless the endpoints controller wrote the object.
pub(crate) fn endpoints(endpoints: &Value) -> Vec<String> {
    let mut texts = Vec::new();
    if endpoints["metadata"]["labels"]["endpoints.kubernetes.io/managed-by"]
        == "endpoint-controller"
    {
        return texts;
    }
    each(
        &endpoints["subsets"],
        FieldPath::Root("subsets"),
        |subset, at| {
            for field in ["addresses", "notReadyAddresses"] {
                each(&subset[field], at.field(field), |address, at| {
                    texts.extend(ip_warning(at.field("ip"), as_str(&address["ip"])));
                });
            }
        },
    );
    texts
}

/// Warns about FQDN EndpointSlices on create, and about non-canonical addresses unless a built-in controller wrote them.
pub(crate) fn endpoint_slice(new: &Value, old: Option<&Value>) -> Vec<String> {
    let mut texts = Vec::new();
    let is_fqdn = new["addressType"] == "FQDN";
    if is_fqdn && old.is_none() {
        texts.push("spec.addressType: FQDN endpoints are deprecated".to_owned());
    }
    let manager = &new["metadata"]["labels"]["endpointslice.kubernetes.io/managed-by"];
    let known = [
        "endpointslice-controller.k8s.io",
        "endpointslicemirroring-controller.k8s.io",
    ];
    if known.contains(&as_str(manager)) {
        return texts;
    }
    each(
        &new["endpoints"],
        FieldPath::Root("endpoints"),
        |endpoint, at| {
            each(
                &endpoint["addresses"],
                at.field("addresses"),
                |address, at| {
                    texts.extend(ip_warning(at, as_str(address)));
                },
            );
        },
    );
    texts
}

/// Warns when the deprecated `enforce-mountable-secrets` annotation is added.
pub(crate) fn service_account(new: &Value, old: Option<&Value>) -> Vec<String> {
    const KEY: &str = "kubernetes.io/enforce-mountable-secrets";
    let is_new = old.is_none_or(|old| annotation(old, KEY).is_null());
    let text = format!(
        "{}: deprecated in v1.32+; prefer separate namespaces to isolate access to mounted secrets",
        annotations(KEY)
    );
    Vec::from_iter((is_new && !annotation(new, KEY).is_null()).then_some(text))
}

/// Warns about deprecated annotations, labels, plugins and reclaim policies in a PersistentVolume.
pub(crate) fn volume(volume: &Value) -> Vec<String> {
    const OPTIONS: &str = "volume.beta.kubernetes.io/mount-options";
    const PLUGINS: [(&str, &str, &str); 6] = [
        ("cephfs", "cephfs", "v1.28, non-functional in v1.31+"),
        (
            "photonPersistentDisk",
            "photonPersistentDisk",
            "v1.11, non-functional in v1.16+",
        ),
        ("scaleIO", "scaleIO", "v1.16, non-functional in v1.22+"),
        ("storageos", "storageOS", "v1.22, non-functional in v1.25+"),
        ("glusterfs", "glusterfs", "v1.25, non-functional in v1.26+"),
        ("rbd", "rbd", "v1.28, non-functional in v1.31+"),
    ];
    let (spec, mut texts) = (&volume["spec"], Vec::new());
    let options = "deprecated since v1.31; use \"mountOptions\" attribute instead";
    for (key, why) in [(CLASS, CLASS_FIELD), (OPTIONS, options)] {
        if !annotation(volume, key).is_null() {
            texts.push(format!("{}: {why}", annotations(key)));
        }
    }
    if spec["persistentVolumeReclaimPolicy"] == "Recycle" {
        texts.push("spec.persistentVolumeReclaimPolicy: The Recycle reclaim policy is deprecated. Instead, the recommended approach is to use dynamic provisioning.".to_owned());
    }
    let terms = at(spec, "/nodeAffinity/required/nodeSelectorTerms");
    let field_path = FieldPath::Root("spec.nodeAffinity.required.nodeSelectorTerms");
    each(terms, field_path, |term, at| selector(term, at, &mut texts));
    for (field, shown, since) in PLUGINS {
        if !spec[field].is_null() {
            texts.push(format!("spec.{shown}: deprecated in {since}"));
        }
    }
    texts
}

/// Warns about match expressions that use deprecated node labels.
fn selector(selector: &Value, at: FieldPath<'_>, texts: &mut Vec<String>) {
    let (parts, field_path) = (&selector["matchExpressions"], at.field("matchExpressions"));
    each(parts, field_path, |part, at| {
        let key = as_str(&part["key"]);
        if let Some(why) = label_deprecation(key) {
            texts.push(format!("{}: {key} is {why}", at.field("key")));
        }
    });
}

/// Warns about the deprecated class annotation and fractional sizes in a PersistentVolumeClaim.
pub(crate) fn claim(claim: &Value) -> Vec<String> {
    let is_deprecated = !annotation(claim, CLASS).is_null();
    let class = is_deprecated.then(|| format!("{}: {CLASS_FIELD}", annotations(CLASS)));
    let amounts = claim_spec(&claim["spec"], FieldPath::Root("spec"));
    class.into_iter().chain(amounts).collect()
}

/// Warns about fractional byte values in a PersistentVolumeClaim spec.
pub(crate) fn claim_spec(spec: &Value, at: FieldPath<'_>) -> Vec<String> {
    let mut texts = Vec::new();
    let at = at.field("resources");
    for field in ["requests", "limits"] {
        let at = at.field(field);
        let amount = &spec["resources"][field]["storage"];
        texts.extend(fractional_bytes(amount, at.key("storage")));
    }
    texts
}

/// Warns about deprecated node labels in `allowedTopologies`.
pub(crate) fn storage_class(class: &Value) -> Vec<String> {
    let mut texts = Vec::new();
    let field_path = FieldPath::Root("allowedTopologies");
    each(&class["allowedTopologies"], field_path, |topology, at| {
        let field_path = at.field("matchLabelExpressions");
        each(
            &topology["matchLabelExpressions"],
            field_path,
            |part, at| {
                if let Some(why) = label_deprecation(as_str(&part["key"])) {
                    texts.push(format!("{}: {why}", at.field("key")));
                }
            },
        );
    });
    texts
}

/// Warns about deprecated node labels in a CSIStorageCapacity.
pub(crate) fn capacity(capacity: &Value) -> Vec<String> {
    let (nodes, mut texts) = (&capacity["nodeTopology"], Vec::new());
    selector(nodes, FieldPath::Root("nodeTopology"), &mut texts);
    let labels = nodes["matchLabels"].as_object().into_iter();
    for key in labels.flat_map(serde_json::Map::keys) {
        if let Some(why) = label_deprecation(key) {
            texts.push(format!("nodeTopology.matchLabels.{key}: {why}"));
        }
    }
    texts
}

/// Warns about deprecated node labels in the node selector.
pub(crate) fn runtime_class(class: &Value) -> Vec<String> {
    let labels = at(class, "/scheduling/nodeSelector").as_object();
    let labels = labels.into_iter().flat_map(serde_json::Map::keys);
    let old = labels.filter_map(|key| label_deprecation(key));
    old.map(|why| format!("scheduling.nodeSelector: {why}"))
        .collect()
}

/// Warns about reserved names of webhook configurations and admission policies.
pub(crate) fn admission(object: &Value) -> Vec<String> {
    const STATIC: &str = ".static.k8s.io";
    let is_static = text(object, "/metadata/name").ends_with(STATIC);
    let text = format!(
        "metadata.name: names ending with {STATIC:?} are reserved for static manifest-based configurations and cannot be managed via the API"
    );
    Vec::from_iter(is_static.then_some(text))
}

/// Warns about non-canonical addresses or CIDRs in one list field of a Service spec.
pub(crate) fn addresses(spec: &Value, field: &str) -> Vec<String> {
    let at = FieldPath::Root("spec");
    let field_path = at.field(field);
    let all = list(&spec[field]).iter().enumerate();
    all.filter_map(|(index, address)| match field {
        "loadBalancerSourceRanges" => cidr_warning(field_path.index(index), as_str(address)),
        _ => ip_warning(field_path.index(index), as_str(address)),
    })
    .collect()
}
