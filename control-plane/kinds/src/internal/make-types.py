#!/usr/bin/env python3
"""Writes types.txt: the reference server's own types that it prints in errors.

    make-types.py KUBERNETES_CHECKOUT ../../../api/src/protobuf/messages.txt > types.txt

The checkout is a work tree of k8s.io/kubernetes. The names of the API's fields are those of the protobuf messages.
"""
import re
import sys

ROOTS = """
core.PodTemplateSpec core.PersistentVolumeClaimSpec core.ServicePort apps.DeploymentStrategy
apps.DaemonSetUpdateStrategy apps.StatefulSetUpdateStrategy batch.PodFailurePolicy batch.SuccessPolicy
policy.PodDisruptionBudgetSpec rbac.RoleRef core.PersistentVolumeSource core.VolumeNodeAffinity
batch.UncountedTerminatedPods core.Taint core.NodeAddress
"""
# Fields whose names in the API are others altogether.
RENAMED = {
    "core.RBDVolumeSource": {"CephMonitors": "monitors", "RBDImage": "image", "RBDPool": "pool", "RadosUser": "user"},
    "core.GlusterfsVolumeSource": {"EndpointsName": "endpoints"},
    "core.AzureDiskVolumeSource": {"DataDiskURI": "diskURI"},
    "core.ISCSIVolumeSource": {"DiscoveryCHAPAuth": "chapAuthDiscovery", "SessionCHAPAuth": "chapAuthSession"},
    # What the API has in the pod's spec.
    "core.PodSecurityContext": {
        name: "^" + name[0].lower() + name[1:]
        for name in ["HostNetwork", "HostPID", "HostIPC", "ShareProcessNamespace", "HostUsers"]
    },
}
PLAIN = {"string": "s", "int32": "i", "int64": "i", "int": "i", "bool": "b", "resource.Quantity": "Q", "intstr.IntOrString": "i"}

checkout, messages = sys.argv[1:3]
structs, aliases = {}, {}
for package in ["core", "apps", "batch", "policy", "rbac"]:
    with open(f"{checkout}/pkg/apis/{package}/types.go") as file:
        text = re.sub(r"/\*.*?\*/", "", file.read(), flags=re.S)
    for name, body in re.findall(r"^type (\w+) struct \{\n(.*?)^\}", text, re.S | re.M):
        lines = [line.split("//")[0].split() for line in body.split("\n")]
        structs[f"{package}.{name}"] = [("", line[0]) if len(line) == 1 else (line[0], line[1]) for line in lines if line]
    for name, of in re.findall(r"^type (\w+) (string|int32|int64|\[\]\w+|map\[\w+\][\w.]+)$", text, re.M):
        aliases[f"{package}.{name}"] = of
known = {}
with open(messages) as file:
    for line in file:
        if not line.startswith("#"):
            name, *fields = line.split()
            known[name] = {field.split(":")[1].lower(): field.split(":")[1] for field in fields}


def whole(package, name):
    name = name.replace("api.", "core.")
    return name if "." in name else f"{package}.{name}"


def form(package, name):
    """How a field is written, and the struct that it is, if any."""
    inner = whole(package, name.lstrip("*[]"))
    if name.startswith(("*", "[]")):
        return (("*" if name[0] == "*" else "[]") + inner, inner) if inner in structs else ("~", None)
    if name in PLAIN:
        return PLAIN[name], None
    if name.startswith("types."):
        return "s", None
    if inner in structs:
        return inner, inner
    return form(inner.split(".")[0], aliases[inner]) if inner in aliases else ("~", None)


def fields(type_):
    package, name = type_.split(".")
    in_api = known.get(f"{package}.v1.{name}", {})
    for field, of in structs[type_]:
        if not field and of == "metav1.ObjectMeta":
            yield "@", None
        elif not field and not of.startswith("metav1."):
            yield from fields(whole(package, of))
        elif field:
            plain = field[0].lower() + field[1:]
            called = RENAMED.get(type_, {}).get(field) or in_api.get(field.lower(), plain)
            how, inner = form(package, of)
            yield f"{field}:{'' if called == plain else called}:{how}", inner


found, waiting = {}, ROOTS.split()
while waiting:
    type_ = waiting.pop()
    if type_ not in found:
        found[type_] = list(fields(type_))
        waiting += [inner for _, inner in found[type_] if inner]
for type_, parts in sorted(found.items()):
    print(type_, *[text for text, _ in parts])
