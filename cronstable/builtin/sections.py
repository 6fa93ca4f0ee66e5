"""Pieces of JSON Schema that the built-in plugins share."""

from collections.abc import Iterable
from functools import partial

from cronstable.api import JsonSchema


def define(kind: str | list[str], description: str, example: object, **rules: object) -> JsonSchema:
    """Return the schema of a value with one example."""
    return {"type": kind, "description": description, "examples": [example], **rules}


def flag(description: str, default: bool) -> JsonSchema:
    """Return the schema of a boolean."""
    return {"type": "boolean", "description": description, "default": default}


def choice(description: str, *values: str) -> JsonSchema:
    """Return the schema of an enumeration whose first value is the default."""
    return {"type": "string", "enum": list(values), "default": values[0], "description": description}


def mapping(description: str, example: object, required: Iterable[str] = (), **keys: JsonSchema) -> JsonSchema:
    """Return the schema of a mapping that allows only ``keys``."""
    rules = {"required": list(required)} if required else {}
    return define("object", description, example, properties=keys, additionalProperties=False, **rules)


string = partial(define, "string")
seconds = partial(define, "number", format="seconds")
integer = partial(define, "integer")


def text(description: str) -> JsonSchema:
    """Return the schema of an optional string."""
    return {"type": ["string", "null"], "description": description}


def template(description: str) -> JsonSchema:
    """Return the schema of a Jinja2 template."""
    return {"type": "string", "description": f"{description}, as a Jinja2 template."}


def secret(description: str) -> JsonSchema:
    """Return the schema of a secret that comes from a value, a file or an environment variable."""
    return {
        "type": "object",
        "description": f"{description}.",
        "properties": {
            "value": {"type": ["string", "null"], "writeOnly": True, "description": "The secret itself."},
            "fromFile": {"type": ["string", "null"], "description": "A file that holds the secret."},
            "fromEnvVar": {"type": ["string", "null"], "description": "The daemon's environment variable to read."},
        },
        "additionalProperties": False,
        "examples": [{"fromFile": "/run/secrets/name"}],
    }


def reporter(name: str, description: str, examples: Iterable[object], **keys: JsonSchema) -> JsonSchema:
    """Return the schema of a reporter's section. No key is required, because ``defaults`` may supply some."""
    return {
        "$id": f"https://cronstable.dev/schema/report-{name}",
        "type": "object",
        "description": description,
        "properties": keys,
        "additionalProperties": False,
        "examples": list(examples),
    }
