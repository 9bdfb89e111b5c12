"""The models of EKS, EC2 and STS, from botocore."""

import gzip
import json
import re
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from typing import Any
from urllib.parse import parse_qsl
from xml.etree import ElementTree

from exchange import Exchange, Schema

TYPES: dict[str, tuple[type, ...]] = {
    "structure": (dict,),
    "map": (dict,),
    "list": (list,),
    "boolean": (bool,),
    "integer": (int,),
    "long": (int,),
    "timestamp": (float, int),
}
Model = dict[str, Any]


def load(packages: Path, service: str) -> Model:
    newest = max(packages.glob(f"botocore/data/{service}/*/service-2.json.gz"))
    model: Model = json.loads(gzip.decompress(newest.read_bytes()))
    return model


class Aws:
    def __init__(self, packages: Path) -> None:
        self.eks = load(packages, "eks")
        self.query_models = [load(packages, "ec2"), load(packages, "sts")]

    def handles(self, exchange: Exchange) -> bool:
        roots = ("", "cluster-versions", "clusters", "tags")
        return exchange.path.split("/")[1] in roots

    def check(self, exchange: Exchange) -> Iterator[str]:
        if exchange.path == "/":
            yield from self.check_query(exchange)
            return
        for name, operation in self.eks["operations"].items():
            pattern = re.sub(r"\{\w+\}", "[^/]+", operation["http"]["requestUri"])
            if operation["http"]["method"] == exchange.method and re.fullmatch(
                pattern, exchange.path
            ):
                members = self.eks["shapes"][operation["input"]["shape"]]["members"]
                known = [member.get("locationName") for member in members.values()]
                yield from (
                    f"{name}: has no parameter {one}"
                    for one in exchange.query
                    if one not in known
                )
                yield from exchange.check_json(
                    name,
                    self.schema(operation["input"]),
                    self.schema(operation["output"]),
                )
                return
        yield f"{exchange.method} {exchange.path}: is not in the model"

    def schema(self, reference: Model) -> Schema:
        shape = self.eks["shapes"][reference["shape"]]
        schema = Schema(TYPES.get(shape["type"], (str,)), values=shape.get("enum", []))
        if shape["type"] == "structure":
            in_body = {
                name: one
                for name, one in shape["members"].items()
                if "location" not in one
            }
            schema.fields = {
                name: partial(self.schema, one) for name, one in in_body.items()
            }
            schema.required = [
                name for name in shape.get("required", []) if name in in_body
            ]
        elif element := shape.get("member") or shape.get("value"):
            schema.element = partial(self.schema, element)
        return schema

    def check_query(self, exchange: Exchange) -> Iterator[str]:
        form = dict(parse_qsl(exchange.request, keep_blank_values=True))
        action, version = form.pop("Action", ""), form.pop("Version", "")
        model = next(
            (one for one in self.query_models if action in one["operations"]), None
        )
        if not model or model["metadata"]["apiVersion"] != version:
            yield f"{action} {version}: is not in the model"
            return
        operation = model["operations"][action]
        for name in form:
            if not has_parameter(model, operation["input"], name.split(".")):
                yield f"{action}: has no parameter {name}"
        if exchange.is_accepted:
            root = ElementTree.fromstring(exchange.response)
            wrapper = operation["output"].get("resultWrapper")
            result = root.find(f"{{*}}{wrapper}") if wrapper else root
            if result is None:
                yield f"{action} response: has no {wrapper}"
                return
            yield from check_xml(
                model, operation["output"], result, f"{action} response"
            )


def has_parameter(model: Model, reference: Model, parts: list[str]) -> bool:
    shape = model["shapes"][reference["shape"]]
    if not parts:
        return shape["type"] not in ("structure", "list")
    if shape["type"] == "list":
        return parts[0].isdigit() and has_parameter(model, shape["member"], parts[1:])
    for name, member in shape.get("members", {}).items():
        on_wire = member.get("queryName") or member.get("locationName", name)
        if on_wire[0].upper() + on_wire[1:] == parts[0]:
            return has_parameter(model, member, parts[1:])
    return False


def check_xml(model: Model, reference: Model, element: Any, path: str) -> Iterator[str]:
    shape = model["shapes"][reference["shape"]]
    members = (
        {"item": shape["member"]}
        if shape["type"] == "list"
        else shape.get("members", {})
    )
    known = {
        member.get("locationName", name): member for name, member in members.items()
    }
    for child in element:
        tag = child.tag.rpartition("}")[2]
        if tag in known:
            yield from check_xml(model, known[tag], child, f"{path}.{tag}")
        elif tag != "requestId":
            yield f"{path}.{tag}: is not in the model"
