#!/usr/bin/env python3
"""Adds kinds, and the new fields of known types, to merge-schema.json.gz, from OpenAPI v3 documents of the reference server (`/openapi/v3/apis/GROUP/VERSION`).

    make-merge-schema.py DOCUMENT… -- KIND… > merge-schema.json.gz.new

What is known already stays as it is.
"""
import gzip
import json
import os
import sys

NAMES = {
    "x-kubernetes-list-type": "listType", "x-kubernetes-list-map-keys": "listKeys", "x-kubernetes-map-type": "mapType",
    "x-kubernetes-patch-merge-key": "patchMergeKey", "x-kubernetes-patch-strategy": "patchStrategy",
    "x-kubernetes-unions": "unions", "format": "format", "default": "default", "required": "required", "type": "type",
}


def convert(node):
    out = {to: node[name] for name, to in NAMES.items() if name in node}
    for part in node.get("allOf", [node] if "$ref" in node else []):
        out["ref"] = part["$ref"].rsplit("/", 1)[1]
    if "oneOf" in node:
        out = {"type": "int-or-string"}
    if "properties" in node:
        out["fields"] = {name: convert(field) for name, field in node["properties"].items()}
    if "items" in node:
        out["items"] = convert(node["items"])
        out.setdefault("listType", "atomic")
    if isinstance(node.get("additionalProperties"), dict):
        out["values"] = convert(node["additionalProperties"])
    return out


def references(node):
    if isinstance(node, dict):
        if isinstance(node.get("ref"), str):
            yield node["ref"]
        for value in node.values():
            yield from references(value)
    elif isinstance(node, list):
        for value in node:
            yield from references(value)


def main():
    cut = sys.argv.index("--")
    paths, kinds = sys.argv[1:cut], sys.argv[cut + 1:]
    here = os.path.dirname(os.path.abspath(__file__))
    known = json.load(gzip.open(os.path.join(here, "../../control-plane/kinds/src/merge-schema.json.gz")))
    schemas, todo = {}, []
    for path in paths:
        schemas.update(json.load(open(path))["components"]["schemas"])
    for name, schema in schemas.items():
        for of in schema.get("x-kubernetes-group-version-kind", []):
            if of["kind"] in kinds and name.endswith("." + of["kind"]):
                version = "/".join(filter(None, [of["group"], of["version"]]))
                known["roots"].setdefault("%s %s" % (version, of["kind"]), name)
                todo.append(name)
    for name, definition in known["definitions"].items():
        for field, node in schemas.get(name, {}).get("properties", {}).items():
            if "fields" in definition and field not in definition["fields"]:
                definition["fields"][field] = convert(node)
                todo += references(definition["fields"][field])
    while todo:
        name = todo.pop()
        if name not in known["definitions"]:
            known["definitions"][name] = convert(schemas[name])
            todo += references(known["definitions"][name])
    text = json.dumps(known, sort_keys=True, separators=(",", ":"))
    sys.stdout.buffer.write(gzip.compress(text.encode(), 9, mtime=0))


main()
