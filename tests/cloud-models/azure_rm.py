"""The model of AKS, read from the source of the Azure SDK's classes."""

import ast
import re
from collections.abc import Callable, Iterator
from functools import cache, partial
from pathlib import Path

from exchange import Exchange, Schema

TYPES: dict[str, tuple[type, ...]] = {
    "str": (str,),
    "bool": (bool,),
    "int": (int,),
    "float": (float, int),
}
CLUSTER = (
    r"/resourceGroups/[^/]+/providers/Microsoft.ContainerService/managedClusters/[^/]+"
)
# The path below the subscription, and the class of its resource.
RESOURCES = [
    (CLUSTER, "ManagedCluster"),
    (CLUSTER + r"/agentPools/[^/]+", "AgentPool"),
    (CLUSTER + r"/listCluster(Admin|User)Credential", "CredentialResults"),
    (
        r"/providers/Microsoft.ContainerService/locations/[^/]+/kubernetesVersions",
        "KubernetesVersionListResult",
    ),
]


class Azure:
    def __init__(self, packages: Path) -> None:
        folder = packages / "azure/mgmt/containerservice/models"
        modules = [
            ast.parse((folder / name).read_text())
            for name in ("_models.py", "_enums.py")
        ]
        self.classes = {
            one.name: one
            for module in modules
            for one in module.body
            if isinstance(one, ast.ClassDef)
        }
        self.of_class = cache(self.read_class)

    def handles(self, exchange: Exchange) -> bool:
        # Operations and resource groups belong to Resource Manager, and are not in this model.
        pattern = r"/Microsoft.ContainerService/(managedClusters|.*/kubernetesVersions)"
        return re.search(pattern, exchange.path) is not None

    def check(self, exchange: Exchange) -> Iterator[str]:
        path = "/" + exchange.path.split("/", 3)[3]
        if path == "/providers/Microsoft.ContainerService/managedClusters":
            clusters = Schema((list,), element=partial(self.of_class, "ManagedCluster"))
            page = Schema(
                (dict,),
                fields={"value": lambda: clusters, "nextLink": lambda: Schema((str,))},
            )
            yield from exchange.check_json("list", page, page)
            return
        name = next(
            (name for pattern, name in RESOURCES if re.fullmatch(pattern, path)), None
        )
        if not name:
            yield f"{exchange.method} {path}: is not in the model"
            return
        request = self.of_class("TagsObject" if exchange.method == "PATCH" else name)
        yield from exchange.check_json(name, request, self.of_class(name))

    def read_class(self, name: str) -> Schema:
        definition = self.classes[name]
        bases = [ast.unparse(base) for base in definition.bases]
        if "Enum" in bases:
            values = [
                ast.literal_eval(one.value)
                for one in definition.body
                if isinstance(one, ast.Assign)
            ]
            # Azure compares these values without regard to case.
            return Schema(
                (str,),
                values=values
                + [value.lower() for value in values]
                + [value.title() for value in values],
            )
        fields: dict[str, Callable[[], Schema]] = {}
        for base in filter(self.classes.__contains__, bases):
            fields.update(self.of_class(base).fields or {})
        for one in definition.body:
            if isinstance(one, ast.AnnAssign) and isinstance(one.value, ast.Call):
                renamed = [
                    ast.literal_eval(word.value)
                    for word in one.value.keywords
                    if word.arg == "name"
                ]
                fields[renamed[0] if renamed else ast.unparse(one.target)] = cache(
                    partial(self.of_annotation, one.annotation)
                )
        return Schema((dict,), fields=fields)

    def of_annotation(self, annotation: ast.expr) -> Schema:
        if isinstance(annotation, ast.Constant):
            return self.of_class(str(annotation.value).removeprefix("_models."))
        if not isinstance(annotation, ast.Subscript):
            return Schema(TYPES.get(ast.unparse(annotation), ()))
        inner = (
            annotation.slice.elts[-1]
            if isinstance(annotation.slice, ast.Tuple)
            else annotation.slice
        )
        container = {"list": list, "dict": dict}.get(
            ast.unparse(annotation.value).lower()
        )
        if container:
            return Schema((container,), element=partial(self.of_annotation, inner))
        return self.of_annotation(inner)
