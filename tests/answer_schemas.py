"""Checks answers more strictly than the published schemas do, which leave room for later releases."""

import re

from jsonschema import Draft202012Validator, FormatChecker

OPEN = ("FleetNode", "Lease", "OpenApi", "Reason", "Start")
"""The objects that have other fields than those of their type."""
FORMATS = FormatChecker(())


@FORMATS.checks("date-time")
def _is_time(value):
    return not isinstance(value, str) or re.fullmatch(r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(\.\d+)?(Z|[+-]\d\d:\d\d)", value)


def _close_values(part):
    if isinstance(part, list):
        return [*map(_close_values, part)]
    if isinstance(part, dict):
        return {"enum" if key == "examples" else key: _close_values(value) for key, value in part.items()}
    return part


def close(schemas):
    """Return the schemas without room for further fields, or for other values than their ``examples``."""
    return {
        name: schema if name in OPEN else {"additionalProperties": False, **schema}
        for name, schema in _close_values(schemas).items()
    }


def make_validator(schema, schemas):
    """Return a validator of ``schema``, which refers to ``schemas``."""
    return Draft202012Validator({**schema, "components": {"schemas": schemas}}, format_checker=FORMATS)
