#!/usr/bin/env python3
"""Writes messages.txt: the protobuf fields of Kubernetes' own kinds, read from the tags in their Go types.

    make-table.py API_CHECKOUT APIMACHINERY_CHECKOUT [REVISION] > control-plane/api/src/messages.txt

The checkouts are those of k8s.io/api and k8s.io/apimachinery, work trees or bare; REVISION is a branch of theirs,
`release-1.37`. The folders `apiregistration` of k8s.io/kube-aggregator and `apiextensions` of
k8s.io/apiextensions-apiserver stand among those of the first.
"""
import re
import subprocess
import sys

ROOTS = """
core/v1: Namespace ConfigMap Secret ServiceAccount Event Pod PodTemplate Service PersistentVolumeClaim PersistentVolume
    Node Endpoints LimitRange ResourceQuota ReplicationController Binding ComponentStatus
apps/v1: Deployment ReplicaSet StatefulSet DaemonSet ControllerRevision
batch/v1: Job CronJob
networking/v1: Ingress IngressClass NetworkPolicy IPAddress ServiceCIDR
autoscaling/v1: Scale HorizontalPodAutoscaler
autoscaling/v2: HorizontalPodAutoscaler
policy/v1: PodDisruptionBudget Eviction
storage/v1: StorageClass CSIDriver CSINode CSIStorageCapacity VolumeAttachment VolumeAttributesClass
scheduling/v1: PriorityClass
discovery/v1: EndpointSlice
events/v1: Event
coordination/v1: Lease
certificates/v1: CertificateSigningRequest ClusterTrustBundle PodCertificateRequest
node/v1: RuntimeClass
resource/v1: DeviceClass ResourceClaim ResourceClaimTemplate ResourceSlice DeviceTaintRule
storagemigration/v1: StorageVersionMigration
flowcontrol/v1: FlowSchema PriorityLevelConfiguration
admissionregistration/v1: ValidatingWebhookConfiguration MutatingWebhookConfiguration ValidatingAdmissionPolicy
    ValidatingAdmissionPolicyBinding MutatingAdmissionPolicy MutatingAdmissionPolicyBinding
apiregistration/v1: APIService
apiextensions/v1: CustomResourceDefinition
rbac/v1: Role ClusterRole RoleBinding ClusterRoleBinding
authorization/v1: SelfSubjectAccessReview SelfSubjectRulesReview SubjectAccessReview LocalSubjectAccessReview
authentication/v1: TokenReview TokenRequest SelfSubjectReview
meta/v1: DeleteOptions
"""
# The types that Kubernetes writes in a form of their own, and plain ones.
FORMS = {
    "string": "s", "bool": "b", "int32": "i", "int64": "l", "int": "l", "uint8": "i", "[]byte": "y",
    "types.UID": "s", "types.NodeName": "s", "meta.v1.Time": "T", "meta.v1.MicroTime": "M",
    "meta.v1.FieldsV1": "R", "runtime.RawExtension": "R", "resource.Quantity": "Q", "intstr.IntOrString": "I",
    "float64": "d", "apiextensions.v1.JSON": "R", "meta.v1.TypeMeta": None,
}
# Types that JSON has as one of their fields.
UNIONS = {"JSONSchemaPropsOrArray", "JSONSchemaPropsOrBool", "JSONSchemaPropsOrStringArray"}


class Package:
    def __init__(self, name, text):
        self.name = name
        self.structs, self.aliases, self.imports = {}, {}, {}
        for alias, path in re.findall(r'^(?:import)?\s+(?:(\w+) )?"(k8s\.io/[^"]+)"', text, re.M):
            parts = path.split("/")
            end = {"types": "types", "runtime": "runtime", "resource": "resource", "intstr": "intstr"}.get(parts[-1])
            self.imports[alias or parts[-1]] = end or ".".join(parts[-2:])
        for name, body in re.findall(r"^type (\w+) struct \{\n(.*?)^\}", text, re.M | re.S):
            self.structs[name] = re.findall(r"^\s*(?:(\w+)\s+)?([^\s/`]+)\s+`([^`]+)`", body, re.M)
        for name in re.findall(r"^type (\w+) struct\{\}", text, re.M):
            self.structs[name] = []
        for name, of in re.findall(r"^type (\w+) ([\w\[\].*]+)\s*$", text, re.M):
            self.aliases[name] = of


def read(checkout, path):
    return subprocess.run(["git", "-C", checkout, "show", f"{revision}:{path}"], check=True, capture_output=True, text=True).stdout


api, machinery = sys.argv[1:3]
revision = sys.argv[3] if len(sys.argv) > 3 else "HEAD"
packages, lines = {}, {}


def package(name):
    if name not in packages:
        path = name.replace(".", "/")
        text = read(machinery, f"pkg/apis/{path}/types.go") if name == "meta.v1" else read(api, f"{path}/types.go")
        if name == "meta.v1":
            text += read(machinery, f"pkg/apis/{path}/group_version.go")
        if name == "apiextensions.v1":
            text += read(api, f"{path}/types_jsonschema.go")
        packages[name] = Package(name, text)
    return packages[name]


def form(at, go):
    """The form of a Go type seen from a package: a letter, a message's name, or a list or map of one."""
    if go in FORMS:
        return FORMS[go]
    if go.startswith("[]"):
        return "[]" + form(at, go[2:])
    if go.startswith("map["):
        return "{}" + form(at, go.split("]", 1)[1])
    if "." in go:
        alias, name = go.split(".")
        where = at.imports[alias]
        if f"{where}.{name}" in FORMS:
            return FORMS[f"{where}.{name}"]
        return form(package(where), name)
    full = f"{at.name}.{go}"
    if full in FORMS:
        return FORMS[full]
    if go in at.aliases:
        of = at.aliases[go]
        # A named list is a message of its own around its items.
        return "L" if of == "[]string" else form(at, of)
    message(at, go)
    return full


def message(at, name):
    full = f"{at.name}.{name}"
    if full in lines:
        return
    lines[full] = ""
    fields = []
    for _, go, tags in at.structs[name]:
        json = re.search(r'json:"([^",]*)', tags)
        tag = re.search(r'protobuf:"\w+,(\d+),', tags)
        if name in UNIONS:
            kind = form(at, go.lstrip("*"))
            fields.append((int(tag[1]), f"{tag[1]}:|:{kind if kind[0] == '[' else '*' + kind}"))
            continue
        if not json or not tag:
            continue
        kind = form(at, go.lstrip("*"))
        if not kind:
            continue
        many = kind[0] in "[{"
        structure = kind[0] in "TMQIR" or "." in kind
        if go.startswith("*") and not many:
            # The other ones that are always written are required, or have defaults.
            mark = "?" if ",omit" not in tags and json[1] == "apiGroup" else "*"
        elif ",omit" not in tags:
            mark = "!"
        elif ",omitempty" in tags and ",omitzero" not in tags and structure and not many:
            mark = "+"
        else:
            mark = ""
        fields.append((int(tag[1]), f"{tag[1]}:{json[1] or '~'}:{mark}{kind}"))
    lines[full] = " ".join(text for _, text in fields)


for where, names in re.findall(r"(\w+/v\d): ([^:]*)(?=\n\w+/|\Z)", ROOTS.strip()):
    for name in names.split():
        message(package(where.replace("/", ".")), name)
print("""# The messages of Kubernetes' own kinds, one a line: its name, then number:name:form of its fields, in the order in which
# JSON has them.
# Forms: s string, b boolean, i integer of 32 bits, l of 64, d double, y bytes, T time, M time with microseconds, Q quantity,
# I integer or string, R JSON, L a named list of strings, else a message's name; before it: [] list, {} map with string
# keys; before that: * may be absent (so that zero is a value), ? the same and null in JSON then, ! is there also when it
# is zero, + the same in JSON only.
# The field name ~ means that the message's
# fields are in place, | that the field is the whole of its message in JSON.
# Derived from k8s.io/api and k8s.io/apimachinery (Apache-2.0) by make-table.py.""")
for name in sorted(lines):
    print(f"{name} {lines[name]}".rstrip())
