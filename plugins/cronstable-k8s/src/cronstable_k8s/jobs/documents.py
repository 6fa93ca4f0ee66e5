"""Parses YAML or JSON with Kubernetes objects, with the scalar types that kubectl gives them."""

from __future__ import annotations

import json
from collections.abc import Iterator
from typing import Any, Final

import yaml

_MIN_VALUES: Final = 100_000


class _Loader(yaml.SafeLoader):
    def resolve(self, kind: type[yaml.Node], value: str | None, implicit: Any) -> str:
        tag: str = super().resolve(kind, value, implicit)  # type: ignore[no-untyped-call]  # the stubs lack its type
        # Kubernetes has no dates, and no numbers to the base 60 such as 12:30.
        return "tag:yaml.org,2002:str" if tag.endswith((":timestamp", ":value")) or ":" in (value or "") else tag


def parse_objects(content: str | bytes) -> list[dict[str, Any]]:
    """Return the objects of all documents and Lists. Raise ``ValueError`` with a text that quotes no value."""
    try:
        try:
            documents = [json.loads(content)]
        except ValueError:
            documents = _to_json(list(yaml.load_all(content, _Loader)), iter(range(_MIN_VALUES + len(content))))
        return list(_flatten(documents, ""))
    except yaml.MarkedYAMLError as error:
        line = error.problem_mark.line + 1 if error.problem_mark else 1
        raise ValueError(f"line {line} is not valid YAML or JSON: {error.problem}") from None
    except yaml.YAMLError:
        raise ValueError("it is not text; save it as UTF-8") from None
    except (LookupError, AttributeError):
        # PyYAML raises these for values such as `!!bool x`.
        raise ValueError("it has a value that does not fit its YAML tag") from None
    except RecursionError:
        raise ValueError("it is nested too deeply") from None


def _to_json(value: Any, budget: Iterator[int]) -> Any:
    """Copy a value, so that aliases share nothing and all keys are text."""
    if next(budget, None) is None:
        raise ValueError("its aliases expand to too many values")
    if isinstance(value, dict):
        return {str(key): _to_json(item, budget) for key, item in value.items()}
    if isinstance(value, list):
        return [_to_json(item, budget) for item in value]
    if not isinstance(value, str | int | float | None):
        raise ValueError("it has a YAML tag that Kubernetes objects do not use")
    return value


def _flatten(value: Any, kind: str) -> Iterator[dict[str, Any]]:
    if isinstance(value, list):
        for item in value:
            yield from _flatten(item, kind)
    elif isinstance(value, dict) and str(value.get("kind")).endswith("List"):
        # The items of a CronJobList have no kind of their own.
        yield from _flatten(value.get("items"), value["kind"].removesuffix("List"))
    elif isinstance(value, dict):
        yield {"kind": kind, **value} if kind else value
    elif value is not None:
        raise ValueError("it holds something that is not a Kubernetes object")
