"""Leaves of an answer only the fields that its type marks for a stranger. ``http_api/strangers.py`` has the marks."""

import json
from collections.abc import Callable, Iterable, Iterator, Mapping
from functools import cache, partial
from typing import Any, cast

from msgspec import inspect

from cronstable_daemon.builtin.web.documents.encoding import dumps
from cronstable_daemon.http_api.strangers import MARK, StandIn

type _Filter = Callable[[Any], object]


def hide_details[T](value: T, kind: type) -> T:
    """Return a stranger's copy of a JSON value of the type ``kind``."""
    return cast("T", _get_filter(kind)(value))


def hide_encoded(body: bytes, kind: type) -> bytes:
    """Act like ``hide_details`` on encoded JSON."""
    return dumps(hide_details(json.loads(body), kind))


@cache
def has_details(kind: type) -> bool:
    """Return False if all fields of a type are public, so that a stranger can share the cached answer of others."""
    return not all(map(_is_public, _iter_fields(inspect.type_info(kind))))


def _is_public(field: inspect.Field) -> bool:
    marks = _get_marks(field.type)
    return MARK in marks and marks[MARK] is None


def _iter_fields(kind: inspect.Type) -> Iterator[inspect.Field]:
    """Yield the fields of all objects in a type."""
    match kind:
        case inspect.TypedDictType(fields=fields):
            for field in fields:
                yield field
                yield from _iter_fields(field.type)
        case (
            inspect.Metadata(type=inner) | inspect.CollectionType(item_type=inner) | inspect.DictType(value_type=inner)
        ):
            yield from _iter_fields(inner)
        case inspect.UnionType(types=members):
            for member in members:
                yield from _iter_fields(member)


def _get_marks(kind: inspect.Type) -> Mapping[str, Any]:
    return (kind.extra or {}) if isinstance(kind, inspect.Metadata) else {}


@cache
def _get_filter(kind: type) -> _Filter:
    """Read the marks once, because GET /jobs filters an entry for each job."""
    return _build_filter(inspect.type_info(kind)) or (lambda value: value)


def _build_filter(kind: inspect.Type) -> _Filter | None:
    """Return the filter of a type, or None if no object with declared fields is in it."""
    match kind:
        case inspect.TypedDictType():
            return _ObjectFilter(kind)
        case inspect.Metadata(type=inner):
            return _build_filter(inner)
        case inspect.CollectionType(item_type=inner) if each := _build_filter(inner):
            return partial(_filter_items, each)
        case inspect.DictType(value_type=inner) if each := _build_filter(inner):
            return partial(_filter_values, each)
        case inspect.UnionType(types=members) if found := [*filter(None, map(_build_filter, members))]:
            (only,) = found  # A value does not show which of two object types it has.
            return partial(_filter_optional, only)
    return None


def _filter_items(each: _Filter, items: Iterable[object]) -> list[object]:
    return [each(item) for item in items]


def _filter_values(each: _Filter, entries: Mapping[str, object]) -> dict[str, object]:
    return {key: each(entry) for key, entry in entries.items()}


def _filter_optional(inner: _Filter, value: object) -> object:
    return None if value is None else inner(value)


class _ObjectFilter:
    """Keeps the marked fields of an object."""

    def __init__(self, kind: inspect.TypedDictType) -> None:
        self._plain: set[str] = set()
        self._nested: dict[str, _Filter] = {}
        self._stand_ins: dict[str, StandIn] = {}
        for field in kind.fields:
            marks = _get_marks(field.type)
            if MARK not in marks:
                continue
            if marks[MARK] is not None:
                self._stand_ins[field.name] = marks[MARK]
            elif (nested := _build_filter(field.type)) is not None:
                self._nested[field.name] = nested
            else:
                self._plain.add(field.name)

    def __call__(self, whole: Mapping[str, Any]) -> dict[str, object]:
        shown = {}
        for name, value in whole.items():
            if name in self._plain:
                shown[name] = value
            elif name in self._nested:
                shown[name] = self._nested[name](value)
            elif name in self._stand_ins:
                if not value:
                    shown[name] = value
                elif (other := self._stand_ins[name](value, whole)) is not None:
                    shown[name] = other
        return shown
