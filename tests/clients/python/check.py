"""The official Python client against the API server of KUBECONFIG, in the namespace NS, which is there and empty.

Each function is a check; the first that fails ends the run with its trace. What is expected holds of any Kubernetes.
"""
import json
import os
import threading

from kubernetes import client, config, dynamic, watch
from kubernetes.client.rest import ApiException
from kubernetes.dynamic.exceptions import ConflictError, NotFoundError
from kubernetes.leaderelection import electionconfig, leaderelection
from kubernetes.leaderelection.resourcelock.configmaplock import ConfigMapLock

NS = os.environ["NS"]
IMAGE = "registry.example/web:1"


def config_map(name, data=None, **metadata):
    return client.V1ConfigMap(metadata=client.V1ObjectMeta(name=name, **metadata), data=data)


def deployment(name, replicas=1):
    labels = {"app": name}
    container = client.V1Container(name="main", image=IMAGE, resources=client.V1ResourceRequirements(requests={"cpu": "100m"}))
    template = client.V1PodTemplateSpec(
        metadata=client.V1ObjectMeta(labels=labels), spec=client.V1PodSpec(containers=[container]))
    spec = client.V1DeploymentSpec(
        replicas=replicas, paused=True, selector=client.V1LabelSelector(match_labels=labels), template=template)
    return client.V1Deployment(metadata=client.V1ObjectMeta(name=name, labels=labels), spec=spec)


def refused(code, reason, call, *arguments, **options):
    """The Status with which a call is refused."""
    try:
        call(*arguments, **options)
    except ApiException as error:
        status = json.loads(error.body)
        assert (error.status, status["kind"], status["reason"]) == (code, "Status", reason), error
        return status
    raise AssertionError("not refused")


def replaced(read, replace, name, change):
    """Reads, changes and replaces an object; again when somebody wrote in between, as a cluster's controllers do."""
    for _ in range(50):
        found = read(name, NS)
        change(found)
        try:
            return replace(name, NS, found)
        except ApiException as error:
            if error.status != 409:
                raise
    raise AssertionError(name + " is always changed by others")


def typed_objects_are_made_read_changed_and_deleted(core, apps):
    made = apps.create_namespaced_deployment(NS, deployment("typed", 2))
    assert made.metadata.uid and made.spec.strategy.type == "RollingUpdate", made

    def noted(found):
        found.spec.replicas = 3
        found.metadata.annotations = {"note": "here"}

    changed = replaced(apps.read_namespaced_deployment, apps.replace_namespaced_deployment, "typed", noted)
    assert changed.spec.replicas == 3 and changed.metadata.generation == 2, changed
    replaced(apps.read_namespaced_deployment_scale, apps.replace_namespaced_deployment_scale, "typed",
             lambda scale: setattr(scale.spec, "replicas", 4))
    patched = apps.patch_namespaced_deployment("typed", NS, {"metadata": {"annotations": {"note": None}}})
    assert patched.spec.replicas == 4 and "note" not in (patched.metadata.annotations or {}), patched
    found = apps.list_deployment_for_all_namespaces(label_selector="app=typed", field_selector="metadata.namespace=" + NS)
    assert [item.metadata.name for item in found.items] == ["typed"], found
    gone = apps.delete_namespaced_deployment("typed", NS, propagation_policy="Background")
    assert gone["status"] == "Success" and gone["details"]["name"] == "typed", gone
    secret = core.create_namespaced_secret(NS, client.V1Secret(metadata=client.V1ObjectMeta(name="s"), string_data={"k": "v"}))
    assert secret.data == {"k": "dg=="} and secret.string_data is None, secret


def errors_have_a_status(core, apps):
    status = refused(404, "NotFound", core.read_namespaced_config_map, "none", NS)
    assert status["details"] == {"name": "none", "kind": "configmaps"}, status
    core.create_namespaced_config_map(NS, config_map("here"))
    refused(409, "AlreadyExists", core.create_namespaced_config_map, NS, config_map("here"))
    refused(422, "Invalid", core.create_namespaced_config_map, NS, config_map("UPPER"))
    stale = config_map("here", resource_version="1")
    refused(409, "Conflict", core.replace_namespaced_config_map, "here", NS, stale)
    wrong = deployment("wrong", -1)
    status = refused(422, "Invalid", apps.create_namespaced_deployment, NS, wrong)
    assert status["details"]["causes"][0]["field"] == "spec.replicas", status
    refused(404, "NotFound", core.create_namespaced_config_map, "none-" + NS, config_map("x"))
    body = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "typo"}, "dada": {}}
    # The typed client refuses an unknown field of a built-in kind itself, so the body goes through the dynamic one.
    maps = dynamic.DynamicClient(client.ApiClient()).resources.get(api_version="v1", kind="ConfigMap")
    status = refused(400, "BadRequest", maps.create, body=body, namespace=NS, query_params=[("fieldValidation", "Strict")])
    assert 'unknown field "dada"' in status["message"], status
    dry = core.create_namespaced_config_map(NS, config_map("dry"), dry_run="All")
    assert dry.metadata.uid, dry
    refused(404, "NotFound", core.read_namespaced_config_map, "dry", NS)


def patches_of_four_types(core, apps):
    apps.create_namespaced_deployment(NS, deployment("patched"))

    def patch(kind, body, **options):
        api = client.AppsV1Api(client.ApiClient())
        api.api_client.set_default_header("Content-Type", kind)
        return api.patch_namespaced_deployment("patched", NS, body, _content_type=kind, **options)

    side = {"spec": {"template": {"spec": {"containers": [{"name": "side", "image": IMAGE}]}}}}
    found = patch("application/strategic-merge-patch+json", side)
    assert sorted(c.name for c in found.spec.template.spec.containers) == ["main", "side"], found
    found = patch("application/merge-patch+json", side)
    assert [c.name for c in found.spec.template.spec.containers] == ["side"], found
    found = patch("application/json-patch+json", [{"op": "replace", "path": "/spec/replicas", "value": 5}])
    assert found.spec.replicas == 5, found
    applied = {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "patched"}, "spec": {"replicas": 6}}
    refused(409, "Conflict", patch, "application/apply-patch+yaml", applied, field_manager="python")
    found = patch("application/apply-patch+yaml", applied, field_manager="python", force=True)
    assert found.spec.replicas == 6, found
    managers = [(entry.manager, entry.operation) for entry in found.metadata.managed_fields]
    assert ("python", "Apply") in managers, managers


def lists_come_in_pages(core, _):
    for number in range(7):
        core.create_namespaced_config_map(NS, config_map("page-%d" % number, labels={"set": "pages"}))
    names, token, pages = [], None, 0
    while True:
        page = core.list_namespaced_config_map(NS, label_selector="set=pages", limit=3, _continue=token)
        names += [item.metadata.name for item in page.items]
        pages, token = pages + 1, page.metadata._continue
        if not token:
            break
    assert pages == 3 and names == ["page-%d" % number for number in range(7)], names
    refused(400, "BadRequest", core.list_namespaced_config_map, NS, limit=3, _continue="nonsense")
    core.delete_collection_namespaced_config_map(NS, label_selector="set=pages")
    assert not core.list_namespaced_config_map(NS, label_selector="set=pages").items


def watches_go_on_where_they_were(core, _):
    start = core.list_namespaced_config_map(NS).metadata.resource_version
    for name in ("w-0", "w-1", "w-2"):
        core.create_namespaced_config_map(NS, config_map(name, labels={"set": "watch"}))
    seen, version = [], start
    # The second watch begins behind the first event of the first.
    for wanted in (1, 2):
        looking = watch.Watch()
        options = {"label_selector": "set=watch", "resource_version": version, "timeout_seconds": 30}
        for event in looking.stream(core.list_namespaced_config_map, NS, **options):
            seen.append((event["type"], event["object"].metadata.name))
            version = event["object"].metadata.resource_version
            wanted -= 1
            if wanted == 0:
                looking.stop()
    assert seen == [("ADDED", "w-0"), ("ADDED", "w-1"), ("ADDED", "w-2")], seen
    core.delete_namespaced_config_map("w-1", NS)
    core.patch_namespaced_config_map("w-2", NS, {"metadata": {"labels": {"set": None}}})
    left = list(watch.Watch().stream(
        core.list_namespaced_config_map, NS, label_selector="set=watch", resource_version=version, timeout_seconds=1))
    assert [(e["type"], e["object"].metadata.name) for e in left] == [("DELETED", "w-1"), ("DELETED", "w-2")], left
    # A watch from no version lists first, and ends when its time is over.
    listed = list(watch.Watch().stream(core.list_namespaced_config_map, NS, label_selector="set=watch", timeout_seconds=1))
    assert [e["object"].metadata.name for e in listed] == ["w-0"], listed
    marks = watch.Watch().stream(
        core.list_namespaced_config_map, NS, resource_version=version, timeout_seconds=2, allow_watch_bookmarks=True)
    assert all(e["type"] in ("ADDED", "MODIFIED", "DELETED", "BOOKMARK") for e in marks)


def the_dynamic_client_knows_every_kind(core, _):
    found = dynamic.DynamicClient(client.ApiClient())
    maps = found.resources.get(api_version="v1", kind="ConfigMap")
    body = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "dynamic"}, "data": {"a": "1"}}
    assert maps.create(body=body, namespace=NS).data.a == "1"
    try:
        maps.create(body=body, namespace=NS)
        raise AssertionError("made twice")
    except ConflictError as error:
        assert error.status == 409
    merged = maps.patch(name="dynamic", namespace=NS, body={"data": {"b": "2"}}, content_type="application/merge-patch+json")
    assert merged.data.to_dict() == {"a": "1", "b": "2"}, merged
    applied = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "dynamic"}, "data": {"c": "3"}}
    served = maps.server_side_apply(name="dynamic", namespace=NS, body=applied, field_manager="dynamic")
    assert served.data.c == "3", served
    seen = [e["object"].metadata.name for e in maps.watch(namespace=NS, name="dynamic", timeout=1)]
    assert seen == ["dynamic"], seen
    maps.delete(name="dynamic", namespace=NS)
    try:
        maps.get(name="dynamic", namespace=NS)
        raise AssertionError("still there")
    except NotFoundError as error:
        assert error.status == 404
    kinds = {(kind.group_version, kind.kind) for kind in found.resources.search()}
    for wanted in (("apps/v1", "Deployment"), ("v1", "Secret"), ("rbac.authorization.k8s.io/v1", "ClusterRole")):
        assert wanted in kinds, wanted


def definitions_are_served_when_they_are_established(_, __):
    group = NS + ".example.org"
    extensions, custom = client.ApiextensionsV1Api(), client.CustomObjectsApi()
    schema = {"type": "object", "properties": {"spec": {"type": "object", "properties": {
        "color": {"type": "string", "enum": ["red", "blue"]}, "size": {"type": "integer", "default": 1}}}}}
    extensions.create_custom_resource_definition({
        "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": {"name": "things." + group},
        "spec": {"group": group, "scope": "Namespaced", "names": {"plural": "things", "singular": "thing", "kind": "Thing"},
                 "versions": [{"name": "v1", "served": True, "storage": True, "schema": {"openAPIV3Schema": schema}}]}})
    try:
        looking = watch.Watch()
        options = {"field_selector": "metadata.name=things." + group, "timeout_seconds": 30}
        for event in looking.stream(extensions.list_custom_resource_definition, **options):
            conditions = (event["object"].status and event["object"].status.conditions) or []
            if any(c.type == "Established" and c.status == "True" for c in conditions):
                looking.stop()
        place = (group, "v1", NS, "things")
        thing = {"apiVersion": group + "/v1", "kind": "Thing", "metadata": {"name": "t"}, "spec": {"color": "red"}}
        assert custom.create_namespaced_custom_object(*place, thing)["spec"] == {"color": "red", "size": 1}
        thing["spec"]["color"], thing["metadata"]["name"] = "green", "u"
        refused(422, "Invalid", custom.create_namespaced_custom_object, *place, thing)
        assert len(custom.list_namespaced_custom_object(*place)["items"]) == 1
    finally:
        extensions.delete_custom_resource_definition("things." + group)


def one_of_two_candidates_leads(core, _):
    led, done = [], threading.Event()

    def candidate(name):
        settings = electionconfig.Config(
            ConfigMapLock("lock", NS, name), lease_duration=3, renew_deadline=2, retry_period=1,
            onstarted_leading=lambda: (led.append(name), done.set()), onstopped_leading=lambda: None)
        threading.Thread(target=leaderelection.LeaderElection(settings).run, daemon=True).start()

    candidate("first")
    assert done.wait(30), "nobody leads"
    candidate("second")
    record = core.read_namespaced_config_map("lock", NS).metadata.annotations["control-plane.alpha.kubernetes.io/leader"]
    assert led == ["first"] and json.loads(record)["holderIdentity"] == "first", (led, record)


def main():
    config.load_kube_config(os.environ["KUBECONFIG"])
    core, apps = client.CoreV1Api(), client.AppsV1Api()
    assert client.VersionApi().get_code().git_version.startswith("v")
    for check in (
        typed_objects_are_made_read_changed_and_deleted,
        errors_have_a_status,
        patches_of_four_types,
        lists_come_in_pages,
        watches_go_on_where_they_were,
        the_dynamic_client_knows_every_kind,
        definitions_are_served_when_they_are_established,
        one_of_two_candidates_leads,
    ):
        check(core, apps)
        print("ok", check.__name__, flush=True)


main()
# The candidates' threads cannot be stopped, and abort an orderly exit if one is in the client's native code.
os._exit(0)
