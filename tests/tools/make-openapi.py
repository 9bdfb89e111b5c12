#!/usr/bin/env python3
"""Writes openapi.txt.gz: the OpenAPI schemas of Kubernetes' own kinds, one definition a line: its name, a space, its JSON.

    make-openapi.py K8S_OPENAPI_CRATE [VERSION] > openapi.txt.gz

Texts and structure are read from the source of the crate `k8s-openapi` (Apache-2.0), whose types are generated from the
OpenAPI document of Kubernetes; VERSION is one of its folders, `v1_36`. List types, keys and defaults are those of
merge-schema.json.gz beside this program.
"""
import gzip
import json
import os
import re
import sys

# Kinds by definition, and what every document needs.
ROOTS = """
api.core.v1: Namespace ConfigMap Secret ServiceAccount Event Pod PodTemplate Service PersistentVolumeClaim
    PersistentVolume Node Endpoints LimitRange ResourceQuota ReplicationController Binding ComponentStatus
api.apps.v1: Deployment ReplicaSet StatefulSet DaemonSet ControllerRevision
api.batch.v1: Job CronJob
api.networking.v1: Ingress IngressClass NetworkPolicy IPAddress ServiceCIDR
api.autoscaling.v1: Scale HorizontalPodAutoscaler
api.autoscaling.v2: HorizontalPodAutoscaler
api.policy.v1: PodDisruptionBudget Eviction
api.storage.v1: StorageClass CSIDriver CSINode CSIStorageCapacity VolumeAttachment VolumeAttributesClass
api.scheduling.v1: PriorityClass
api.discovery.v1: EndpointSlice
api.events.v1: Event
api.coordination.v1: Lease
api.certificates.v1: CertificateSigningRequest
api.node.v1: RuntimeClass
api.resource.v1: DeviceClass ResourceClaim ResourceClaimTemplate ResourceSlice
api.flowcontrol.v1: FlowSchema PriorityLevelConfiguration
api.admissionregistration.v1: ValidatingWebhookConfiguration MutatingWebhookConfiguration ValidatingAdmissionPolicy
    ValidatingAdmissionPolicyBinding MutatingAdmissionPolicy MutatingAdmissionPolicyBinding
kube-aggregator.pkg.apis.apiregistration.v1: APIService
api.rbac.v1: Role ClusterRole RoleBinding ClusterRoleBinding
api.authorization.v1: SelfSubjectAccessReview SelfSubjectRulesReview SubjectAccessReview LocalSubjectAccessReview
api.authentication.v1: TokenReview TokenRequest SelfSubjectReview
apiextensions-apiserver.pkg.apis.apiextensions.v1: CustomResourceDefinition
apimachinery.pkg.apis.meta.v1: DeleteOptions ObjectMeta ListMeta Status Patch
"""
REF = "#/components/schemas/"


def read(folder):
    """Every definition's schema, with `$ref`s to the names of Rust types; and the definition of each type."""
    schemas, names = {}, {}
    for at, _, files in os.walk(folder):
        for file in files:
            text = open(os.path.join(at, file), encoding="utf-8").read()
            for part in re.split(r"\nimpl crate::schemars::JsonSchema for ", text)[1:]:
                # List<T> is made of the kinds themselves.
                name = re.search(r'fn schema_name\(\).*?\{\s*"([^"]+)"\.into\(\)', part, re.S)
                body = re.search(r"json_schema!\((\{.*?\n        \})\)", part, re.S)
                if not name:
                    continue
                module = os.path.relpath(at, folder).replace(os.sep, "::")
                names["crate::%s::%s" % (module, part.split()[0])] = name.group(1)
                schemas[name.group(1)] = schema(body.group(1)) if body else {}
    return schemas, names


def schema(text):
    described = re.compile(
        r'\(\{\s*let mut schema_obj = __gen\.subschema_for::<([^>]+)>\(\);\s*'
        r'schema_obj\.ensure_object\(\)\.insert\("description"\.into\(\), ("(?:[^"\\]|\\.)*")\.into\(\)\);\s*schema_obj\s*\}\)')
    text = described.sub(lambda m: '{"description": %s, "allOf": [{"$ref": "%s"}]}' % (m.group(2), m.group(1)), text)
    text = re.sub(r"\(?__gen\.subschema_for::<([^>]+)>\(\)\)?", r'{"$ref": "\1"}', text)
    # Rust escapes what JSON escapes, and a few characters more.
    text = re.sub(r"\\u\{([0-9a-f]+)\}", lambda m: "\\u%04x" % int(m.group(1), 16), text).replace("\\'", "'")
    text = re.sub(r",(\s*[}\]])", r"\1", text)
    return json.loads(text, strict=False)


def resolve(node, names):
    if isinstance(node, dict):
        return {k: REF + names.get(v, v) if k == "$ref" and isinstance(v, str) else resolve(v, names) for k, v in node.items()}
    if isinstance(node, list):
        return [resolve(v, names) for v in node]
    return node


def merge(node, hints, key=None):
    """Adds what patches go by."""
    for name, to in (("listType", "x-kubernetes-list-type"), ("listKeys", "x-kubernetes-list-map-keys"),
                     ("mapType", "x-kubernetes-map-type"), ("patchMergeKey", "x-kubernetes-patch-merge-key"),
                     ("patchStrategy", "x-kubernetes-patch-strategy"), ("default", "default")):
        if name in hints:
            node[to] = hints[name]
    for name, below in hints.get("fields", {}).items():
        if name in node.get("properties", {}):
            merge(node["properties"][name], below)
    if "items" in hints and isinstance(node.get("items"), dict):
        merge(node["items"], hints["items"])


def not_required(name, node):
    """The crate's kinds always have metadata; the documents of Kubernetes ask for it in core events alone."""
    required = [field for field in node.get("required", []) if field != "metadata"]
    if name != "io.k8s.api.core.v1.Event" and "required" in node:
        node["required"] = required
        if not required:
            del node["required"]


def references(node):
    if isinstance(node, dict):
        for k, v in node.items():
            if k == "$ref" and isinstance(v, str):
                yield v[len(REF):]
            else:
                yield from references(v)
    elif isinstance(node, list):
        for v in node:
            yield from references(v)


def main():
    folder = os.path.join(sys.argv[1], "src", sys.argv[2] if len(sys.argv) > 2 else "v1_36")
    here = os.path.dirname(os.path.abspath(__file__))
    schemas, names = read(folder)
    hints = json.load(gzip.open(os.path.join(here, "merge-schema.json.gz")))["definitions"]
    roots = []
    for line in re.sub(r"\n +", " ", ROOTS.strip()).split("\n"):
        package, kinds = line.split(": ")
        roots += ["io.k8s.%s.%s" % (package, kind) for kind in kinds.split()]
    done, todo = {}, roots
    while todo:
        name = todo.pop()
        if name in done:
            continue
        node = resolve(schemas.get(name, {}), names)
        merge(node, hints.get(name, {}))
        not_required(name, node)
        done[name] = node
        todo += references(node)
    out = "".join("%s %s\n" % (name, json.dumps(done[name], sort_keys=True, separators=(",", ":"))) for name in sorted(done))
    sys.stdout.buffer.write(gzip.compress(out.encode(), 9, mtime=0))


main()
