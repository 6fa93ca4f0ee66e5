"""Builds the OpenAPI 3.1 document from the routes and the types that they name."""

import json
import re
from collections.abc import Iterator, Sequence
from http import HTTPStatus
from typing import Final

import msgspec

from cronstable.api import Json
from cronstable_daemon.builtin.web.server.routes import JSON, Route
from cronstable_daemon.http_api import requests
from cronstable_daemon.http_api.common import ErrorJson, JsonObject
from cronstable_daemon.http_api.node import OpenApiJson
from cronstable_daemon.http_api.summary import ConditionsJson

_SCHEMAS: Final = "#/components/schemas/"


def build_schemas(kinds: Sequence[type]) -> dict[str, Json]:
    """Return the schemas of these types and of their parts. The schema of ``JobJson`` is called ``Job``.

    An answer may have further fields, so that a generated client works with later releases.
    """
    roots, schemas = msgspec.json.schema_components(kinds, ref_template=_SCHEMAS + "{name}")
    for name, schema in schemas.items():
        del schema["title"]
        request_type = getattr(requests, name, None)
        if request_type is not None and request_type not in requests.LENIENT_BODIES:
            schema["additionalProperties"] = False
    # msgspec gives a list no name.
    schemas |= {kind.__name__: root for kind, root in zip(kinds, roots, strict=True) if "$ref" not in root}
    renamed = re.sub(r'\BJson"', '"', json.dumps(schemas))  # in the names, and in the references to them
    return dict(json.loads(renamed))


def build_document(routes: Sequence[Route], version: str, *, tokens: bool) -> OpenApiJson:
    """Return the OpenAPI document. ``tokens`` is True if the service requires bearer tokens."""
    paths: dict[str, dict[str, Json]] = {}
    kinds: list[type] = []
    for route in routes:
        paths.setdefault(route.path, {})[route.method.lower()] = _describe_operation(route)
        kinds += [kind for kind in (route.response, route.body) if kind is not None]
    security: list[JsonObject] = [{"token": []}] if tokens else [{}]
    return {
        "openapi": "3.1.0",
        "info": {
            "title": "cronstable",
            "version": version,
            "description": "Inspect and control one cronstable node. A later release may add fields to an answer, "
            "and values to those that `examples` lists.",
        },
        "security": security,
        "paths": {path: {**operations} for path, operations in paths.items()},
        "components": {
            "schemas": build_schemas([ErrorJson, ConditionsJson, *kinds]),
            "responses": {
                "Error": {"description": "The request failed.", "content": _describe_content((JSON,), ErrorJson)}
            },
            "securitySchemes": {"token": {"type": "http", "scheme": "bearer"}},
        },
    }


def _describe_operation(route: Route) -> dict[str, Json]:
    operation: dict[str, Json] = {
        "operationId": _build_operation_id(route),
        "summary": route.description,
        "responses": {**dict(_describe_responses(route)), "default": {"$ref": "#/components/responses/Error"}},
    }
    if parameters := list(_describe_parameters(route)):
        operation["parameters"] = parameters
    if route.body is not None:
        is_required = route.body in requests.REQUIRED_BODIES
        operation["requestBody"] = {"required": is_required, "content": _describe_content((JSON,), route.body)}
    if route.public:
        operation["security"] = [{}]
    return operation


def _build_operation_id(route: Route) -> str:
    """Return an operation id such as ``post-jobs-name-start``."""
    parts = [part.strip("{}").replace(".", "-") for part in route.path.split("/") if part]
    return "-".join([route.method.lower(), *parts])


def _describe_parameters(route: Route) -> Iterator[Json]:
    if "{name}" in route.path:
        name: Json = {"type": "string", "minLength": 1}
        yield {"name": "name", "in": "path", "required": True, "description": "A job name", "schema": name}
    for query in route.query:
        yield {
            "name": query.name,
            "in": query.location,
            "required": query.required,
            "description": query.description,
            "schema": dict(query.schema),
        }


def _describe_responses(route: Route) -> Iterator[tuple[str, Json]]:
    for code in route.codes:
        phrase = HTTPStatus(code).phrase
        if code == HTTPStatus.OK:
            yield str(code), {"description": phrase, "content": _describe_content(route.media, route.response)}
        elif code < HTTPStatus.BAD_REQUEST:
            yield str(code), {"description": phrase}
        else:
            yield str(code), {"$ref": "#/components/responses/Error"}


def _describe_content(media: tuple[str, ...], kind: type | None) -> dict[str, Json]:
    text: Json = {"type": "string"}
    reference: Json = text if kind is None else {"$ref": _SCHEMAS + kind.__name__.removesuffix("Json")}
    return {each: {"schema": reference if each == JSON else text} for each in media}
