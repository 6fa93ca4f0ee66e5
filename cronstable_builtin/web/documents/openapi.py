"""Builds the OpenAPI 3.1 document from the routes and the schemas in ``components.json``."""

from __future__ import annotations

import json
from collections.abc import Iterable, Iterator
from http import HTTPStatus
from pathlib import Path

from cronstable.api import Json
from cronstable_builtin.web.server.routes import JSON, Route


def build_document(routes: Iterable[Route], version: str, *, tokens: bool) -> dict[str, Json]:
    """Return the OpenAPI document. ``tokens`` is True if the service requires bearer tokens."""
    paths: dict[str, dict[str, Json]] = {}
    for route in routes:
        paths.setdefault(route.path, {})[route.method.lower()] = _describe_operation(route)
    security: list[Json] = [{"token": []}] if tokens else [{}]
    return {
        "openapi": "3.1.0",
        "info": {
            "title": "cronstable",
            "version": version,
            "description": "Inspect and control one cronstable node.",
        },
        "security": security,
        "paths": {path: {**operations} for path, operations in paths.items()},
        "components": {
            "schemas": json.loads(Path(__file__).parents[1].joinpath("components.json").read_text("utf-8")),
            "responses": {
                "Error": {"description": "The request failed.", "content": _describe_content((JSON,), "Error")}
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
    if route.body:
        operation["requestBody"] = {"required": False, "content": _describe_content((JSON,), route.body)}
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


def _describe_content(media: tuple[str, ...], schema_name: str) -> dict[str, Json]:
    reference: Json = {"$ref": f"#/components/schemas/{schema_name}"}
    text: Json = {"type": "string"}
    return {kind: {"schema": reference if kind == JSON else text} for kind in media}
