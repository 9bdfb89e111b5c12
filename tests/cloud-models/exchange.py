"""A recorded request with its response, and the check of JSON against a schema."""

import json
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from typing import Any
from urllib.parse import parse_qsl, urlsplit

# Tests use this word for a field or a value that a provider might add later.
UNKNOWN = "nobodyModels"


@dataclass
class Schema:
    """A JSON type. Nested schemas are resolved on demand, because the models have cycles."""

    types: tuple[type, ...]
    fields: dict[str, Callable[[], "Schema"]] | None = None
    element: Callable[[], "Schema"] | None = None
    required: list[str] = field(default_factory=list)
    values: list[str] = field(default_factory=list)

    def check(self, value: Any, path: str, is_accepted: bool) -> Iterator[str]:
        """Yields the violations. A rejected request may hold a value that a test made invalid."""
        if value in (None, UNKNOWN):
            return
        if self.types and type(value) not in self.types:
            yield f"{path}: is a {type(value).__name__}, not a {self.types[0].__name__}"
        elif self.values and is_accepted and value not in self.values:
            yield f"{path}: {value!r} is not one of its values"
        elif self.fields is not None:
            for name in self.required:
                if value.get(name) is None:
                    yield f"{path}.{name}: is required"
            for name, member in value.items():
                if name in self.fields:
                    schema = self.fields[name]()
                    yield from schema.check(member, f"{path}.{name}", is_accepted)
                elif name != UNKNOWN:
                    yield f"{path}.{name}: is not in the model"
        elif self.element:
            for item in value.values() if isinstance(value, dict) else value:
                yield from self.element().check(item, f"{path}[]", is_accepted)


@dataclass
class Exchange:
    method: str
    target: str
    request: str
    status: int
    response: str

    @property
    def path(self) -> str:
        return urlsplit(self.target).path

    @property
    def query(self) -> list[str]:
        return [name for name, _ in parse_qsl(urlsplit(self.target).query)]

    @property
    def is_accepted(self) -> bool:
        return self.status < 300

    def check_json(self, name: str, request: Schema, response: Schema) -> Iterator[str]:
        if self.request:
            body = json.loads(self.request)
            yield from request.check(body, f"{name} request", self.is_accepted)
        if self.response and self.is_accepted:
            yield from response.check(
                json.loads(self.response), f"{name} response", True
            )
