"""Reads the body of a request by its type in ``http_api.requests``."""

import json
from collections.abc import Mapping
from functools import cache
from typing import Any, NotRequired, cast, get_args, get_origin, get_type_hints, is_typeddict

import msgspec
from aiohttp import web
from msgspec import Struct

from cronstable.api import Json
from cronstable_daemon.builtin.web.server.responses import fail, fail_with
from cronstable_daemon.http_api.field_refusals import IfWrong
from cronstable_daemon.http_api.refusal_codes import Code


class _Field(Struct, frozen=True):
    """``item_kind`` is the type of the items of a list of objects."""

    annotation: Any
    is_required: bool
    if_wrong: IfWrong
    item_kind: type | None


async def read_body[T](request: web.Request, kind: type[T]) -> T:
    """Return the body of a request, or fail with 400. An empty body counts as ``{}``."""
    raw = await request.read()
    return cast("T", _check_object("the body", decode_body(raw) if raw.strip() else {}, kind))


def decode_body(raw: bytes) -> Json | ValueError | RecursionError:
    """Return the JSON value of a body, or the error that keeps it from being one."""
    try:
        # msgspec would refuse the lone surrogates that stand for undecodable bytes in a name.
        return cast("Json", json.loads(raw))
    except (ValueError, RecursionError) as error:
        return error


def find_field(raw: bytes, kind: type, name: str, example: str) -> Any:
    """Return one field of a body, or None. Other content is ignored, because webhooks send their own payloads."""
    body = decode_body(raw)
    if isinstance(body, Exception) and name.encode() in raw:
        fail(400, f'a body with {name} must be JSON, such as {{"{name}": {example}}}')
    if not isinstance(body, dict) or name not in body:
        return None
    _check_field(name, body[name], _list_fields(kind)[name])
    return body[name]


def _check_object(subject: str, body: object, kind: type) -> object:
    if not isinstance(body, dict):
        fail(400, f"{subject} must be a JSON object")
    fields = _list_fields(kind)
    # A misspelt key must not repeat the wrong time, or turn a dry run into a real one.
    if unknown := body.keys() - fields.keys():
        key = min(unknown)[:80]
        known = sorted(fields, key=lambda name: name == "reason")
        fail(400, f"unknown key {key!r}; known: {', '.join(known)}", Code.UNKNOWN_KEY, key=key)
    for name, field in fields.items():
        if name in body or field.is_required:
            _check_field(name, body.get(name), field)
    return body


def _check_field(name: str, value: object, field: _Field) -> None:
    if field.item_kind is not None and isinstance(value, list):
        for item in value:
            _check_object(f"each item of {name}", item, field.item_kind)
    try:
        msgspec.convert(value, field.annotation)
    except msgspec.ValidationError:
        fail_with(400, field.if_wrong.refuse(name))


@cache
def _list_fields(kind: type) -> Mapping[str, _Field]:
    required = cast("Any", kind).__required_keys__
    hints = get_type_hints(kind, include_extras=True)
    return {name: _describe_field(hint, name in required) for name, hint in hints.items()}


def _describe_field(hint: Any, is_required: bool) -> _Field:
    if get_origin(hint) is NotRequired:
        (hint,) = get_args(hint)
    plain, *marks = get_args(hint)
    (if_wrong,) = (mark for mark in marks if isinstance(mark, IfWrong))
    item_kind = next((each for each in get_args(plain) if is_typeddict(each)), None)
    return _Field(hint, is_required, if_wrong, item_kind)
