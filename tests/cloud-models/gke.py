"""The model of GKE, from Google's discovery document."""

import json
import re
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from typing import Any

from exchange import Exchange, Schema

TYPES: dict[str, tuple[type, ...]] = {
    "object": (dict,),
    "array": (list,),
    "string": (str,),
    "boolean": (bool,),
    "integer": (int,),
    "number": (float, int),
}


def methods(resource: dict[str, Any]) -> Iterator[dict[str, Any]]:
    yield from resource.get("methods", {}).values()
    for child in resource.get("resources", {}).values():
        yield from methods(child)


class Gke:
    def __init__(self, packages: Path) -> None:
        path = packages / "googleapiclient/discovery_cache/documents/container.v1.json"
        document = json.loads(path.read_text())
        self.schemas = document["schemas"]
        self.methods = list(methods(document))

    def handles(self, exchange: Exchange) -> bool:
        return exchange.path.startswith("/v1/projects/")

    def check(self, exchange: Exchange) -> Iterator[str]:
        for method in self.methods:
            pattern = re.sub(r"\{\w+\}", "[^/:]+", "/" + method["flatPath"])
            if method["httpMethod"] == exchange.method and re.fullmatch(
                pattern, exchange.path
            ):
                request = self.schema(
                    method.get("request", {"type": "object", "properties": {}})
                )
                yield from exchange.check_json(
                    method["id"], request, self.schema(method["response"])
                )
                return
        yield f"{exchange.method} {exchange.path}: is not in the model"

    def schema(self, shape: dict[str, Any]) -> Schema:
        shape = self.schemas[shape["$ref"]] if "$ref" in shape else shape
        schema = Schema(TYPES.get(shape["type"], ()), values=shape.get("enum", []))
        if "properties" in shape:
            schema.fields = {
                name: partial(self.schema, one)
                for name, one in shape["properties"].items()
            }
        elif element := shape.get("items") or shape.get("additionalProperties"):
            schema.element = partial(self.schema, element)
        return schema
