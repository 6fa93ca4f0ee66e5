"""Parses YAML or JSON with Kubernetes objects. It accepts what kubectl or the configuration loader accepts."""

import json
import re
from collections.abc import Iterator
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final

import yaml
from yaml.composer import Composer

if TYPE_CHECKING or yaml.__with_libyaml__:
    from yaml import CSafeLoader as SafeLoader
else:
    from yaml import SafeLoader

RENDER_HINT: Final = "it looks like a Helm template; render it first, for example with `helm template CHART`"

_MIN_VALUES: Final = 100_000
_TAG: Final = "tag:yaml.org,2002:"
_TEMPLATE: Final = re.compile(r"\{\{-?\s*(\(*\$?\.(Values|Release|Chart|Capabilities|Files)\b|(include|template|tpl) )")
_HINTS: Final = {
    r"(^\s*|[:-] )\{\{": RENDER_HINT,
    r"^ *\t": "indent with spaces, not tabs",
    r"^\s*```": "remove the ``` lines of the Markdown code block",
}
_SPACES: Final = "\xa0\u2000-\u200a\u202f\u205f\u3000"
"""A character class of the Unicode spaces in text copied from web pages. YAML does not treat them as spaces."""
_LAYOUT: Final = re.compile(rf"(?<![^\r\n])[- {_SPACES}]*(?:[\w./-]+:[ {_SPACES}]*)?")
_NUMBER_KEY: Final = re.compile(r"\w+(Seconds|Limit|Port|Finished)|runAs(User|Group)|fsGroup|completions|parallelism")
_FLAG_KEY: Final = re.compile(
    r"suspend|optional|privileged|allowPrivilegeEscalation|readOnly(RootFilesystem)?|runAsNonRoot|stdin(Once)?|tty"
    r"|host(Network|PID|IPC|Users)|automountServiceAccountToken|enableServiceLinks|shareProcessNamespace"
)


class _PythonComposer(Composer):
    """Overrides the composer in C, which would crash on deep nesting. Unlike its base, it can precede either loader."""


class _Loader(_PythonComposer, SafeLoader):
    """Parses with libyaml if PyYAML has it, because kubectl's parser derives from libyaml."""

    def __init__(self, text: str) -> None:
        SafeLoader.__init__(self, text)
        Composer.__init__(self)

    def compose_node(self, parent: yaml.Node | None, index: Any) -> yaml.Node:
        event = self.peek_event()
        if isinstance(event, yaml.ScalarEvent | yaml.CollectionStartEvent) and event.anchor:
            # An anchor may be defined again.
            self.anchors.pop(event.anchor, None)
        node = super().compose_node(parent, index)
        if isinstance(node, yaml.ScalarNode) and isinstance(index, yaml.ScalarNode) and not node.style:
            return _fit_to_key(node, index.value)
        return node

    def resolve(self, kind: type[Any], value: Any, implicit: Any) -> str:
        tag = super().resolve(kind, value, implicit)
        # Kubernetes has no dates, and no numbers to the base 60 such as 12:30.
        has_colon = ":" in (value or "")
        if tag.endswith((":timestamp", ":value")) or has_colon:
            return f"{_TAG}str"
        return tag

    def construct_untagged(self, node: yaml.Node) -> Any:
        """Ignore a tag that JSON has no type for, as kubectl does."""
        if isinstance(node, yaml.MappingNode):
            return self.construct_mapping(node)
        return self.construct_sequence(node) if isinstance(node, yaml.SequenceNode) else node.value

    def construct_decoded(self, node: yaml.ScalarNode) -> str:
        """Read ``!!binary`` as text, as kubectl does."""
        return self.construct_yaml_binary(node).decode(errors="replace")


_Loader.add_constructor(f"{_TAG}binary", _Loader.construct_decoded)
for _tag in (None, *(_TAG + name for name in ("timestamp", "set", "omap", "pairs"))):
    _Loader.add_constructor(_tag, _Loader.construct_untagged)


def _fit_to_key(node: yaml.ScalarNode, key: str) -> yaml.ScalarNode:
    """Read ``y``, ``n`` and Helm's ``1e+06`` as kubectl does where a key needs it. Elsewhere they stay text."""
    if node.value in ("y", "Y", "n", "N") and _FLAG_KEY.fullmatch(key):
        return yaml.ScalarNode(f"{_TAG}bool", str(node.value in "yY"))
    is_float = re.fullmatch(r"\d+(\.\d*|(\.\d*)?[eE]\+?\d\d?)", node.value)
    if is_float and _NUMBER_KEY.fullmatch(key) and float(node.value).is_integer():
        return yaml.ScalarNode(f"{_TAG}int", str(int(float(node.value))))
    return node


def is_template(text: str) -> bool:
    """Return True if a text has placeholders of Helm."""
    return _TEMPLATE.search(text) is not None


def parse_objects(text: str) -> list[dict[str, Any]]:
    """Return the objects of all documents and Lists. Raise ``ValueError`` with a text that quotes no value."""
    # Joining files with cat leaves byte order marks at the start of lines.
    text = re.sub("(?<![^\r\n])\ufeff+", "", text)
    try:
        return list(_flatten(_parse_json(text) or _parse_yaml(text), ""))
    except yaml.MarkedYAMLError as error:
        # libyaml puts the end of a file behind its last line.
        lines = text.splitlines()
        line = min(error.problem_mark.line if error.problem_mark else 0, len(lines) - 1)
        hints = (f"; {hint}" for pattern, hint in _HINTS.items() if re.search(pattern, lines[line]))
        hint = f"; {RENDER_HINT}" if is_template(text) else next(hints, "")
        raise ValueError(f"line {line + 1} is not valid YAML or JSON: {error.problem}{hint}") from None
    except yaml.YAMLError:
        raise ValueError("it is not text; save it as UTF-8") from None
    except LookupError, AttributeError:
        # PyYAML raises these for values such as `!!bool x`.
        raise ValueError("it has a value that does not fit its YAML tag") from None
    except RecursionError:
        raise ValueError("it is nested too deeply") from None


def _parse_json(text: str) -> list[Any]:
    """Return the values of a JSON stream, such as jq prints. Return none if the text is something else."""
    decoder, blank = json.JSONDecoder(object_hook=_fit_numbers), re.compile(r"[\s\ufeff]*")
    documents, at = [], 0
    try:
        while (found := blank.match(text, at)) and found.end() < len(text):
            document, at = decoder.raw_decode(text, found.end())
            documents.append(document)
    except ValueError:
        return []
    return documents


def _fit_numbers(mapping: dict[str, Any]) -> dict[str, Any]:
    """Read ``2.0`` as 2 where a key needs a whole number, as kubectl does."""
    fitted = dict(mapping)
    for key, value in mapping.items():
        if isinstance(value, float) and value.is_integer() and _NUMBER_KEY.fullmatch(key):
            fitted[key] = int(value)
    return fitted


def _parse_yaml(text: str) -> list[Any]:
    """Parse all documents. If Unicode spaces have broken the structure, read them as plain spaces."""
    if re.search(f"[{_SPACES}]", text):
        with suppress(yaml.MarkedYAMLError):
            if not _has_broken_layout(documents := _load(text)):
                return documents
        text = _LAYOUT.sub(lambda layout: re.sub(f"[{_SPACES}]", " ", layout[0]), text)
    return _load(text)


def _load(text: str) -> list[Any]:
    documents = list(yaml.load_all(text, _Loader))
    return list(_to_json(documents, iter(range(_MIN_VALUES + len(text)))))


def _has_broken_layout(value: Any, depth: int = 0) -> bool:
    """Return True if a Unicode space is in a key, or has turned a document or its section into text."""
    if isinstance(value, dict):
        return any(_has_broken_layout(key) or _has_broken_layout(item, depth + 1) for key, item in value.items())
    if isinstance(value, list):
        return any(_has_broken_layout(item, depth + 1) for item in value)
    return depth <= 2 and re.search(f"[{_SPACES}]", str(value)) is not None


def _to_json(value: Any, budget: Iterator[int]) -> Any:
    """Copy a value, so that aliases share nothing and all keys are text."""
    if next(budget, None) is None:
        raise ValueError("its aliases expand to too many values")
    if isinstance(value, dict):
        return {key if isinstance(key, str) else json.dumps(key): _to_json(item, budget) for key, item in value.items()}
    return [_to_json(item, budget) for item in value] if isinstance(value, list) else value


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
