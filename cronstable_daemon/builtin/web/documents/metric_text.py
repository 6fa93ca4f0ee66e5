"""Writes metric samples in Prometheus' text format and in OpenMetrics, whose sample lines are the same.

prometheus-client checks, sorts and escapes the names anew for each line, which takes seconds for 10,000 jobs. Here the
constant text of a family is rendered once. A test compares the result with the library's.
"""

import math
from collections.abc import Iterable, Mapping
from functools import cache, lru_cache
from itertools import accumulate
from typing import Final

from cronstable.api import Histogram
from cronstable_daemon.builtin.web.documents.metric_families import Family
from cronstable_daemon.builtin.web.documents.metric_samples import Sample

_EXPONENT_FROM: Final = 1e6
"""Go, and with it Prometheus, writes a positive number with an exponent from here on."""
_GAP: Final = "\r"
"""Marks the place of the first label's value. No escaped text has this character."""


def format_samples(samples: Iterable[Sample]) -> dict[Family, bytes]:
    """Return the lines of the samples by their family."""
    lines: dict[Family, list[bytes]] = {}
    for family, labels, value in samples:
        first = _encode_label(labels[0]) if labels else b""
        text = first.join(_format_around_first_label(family, labels[1:], value))
        lines.setdefault(family, []).append(text)
    return {family: b"".join(texts) for family, texts in lines.items()}


def join_families(groups: Iterable[Mapping[Family, bytes]], *, is_open_metrics: bool) -> bytes:
    """Join results of ``format_samples``. The formats want all lines of a family together, below its comments."""
    families: dict[Family, list[bytes]] = {}
    for group in groups:
        for family, lines in group.items():
            if (parts := families.get(family)) is None:
                parts = families[family] = [_format_comments(family, is_open_metrics)]
            parts.append(lines)
    return b"".join(b"".join(parts) for parts in families.values())


def _format_comments(family: Family, is_open_metrics: bool) -> bytes:
    name = family.query_name
    description = family.description.replace("\\", r"\\").replace("\n", r"\n")
    if is_open_metrics:
        name = family.name
        description = description.replace('"', r"\"")
    return f"# HELP {name} {description}\n# TYPE {name} {family.kind}\n".encode()


@lru_cache(maxsize=1024)
def _format_around_first_label(family: Family, others: tuple[str, ...], value: float | Histogram) -> list[bytes]:
    """Return the pieces of a sample's lines. Most jobs share them, because their first label is their name."""
    labels = [_GAP, *map(_escape_label, others)] if family.labels else []
    if isinstance(value, Histogram):
        counts = list(accumulate(value.counts))
        numbers = map(_format_number, (*counts, counts[-1], value.total))
        text = _make_histogram_template(family, value.bounds).format(*labels, *numbers)
    else:
        text = _make_sample_template(family).format(*labels, _format_number(value))
    return [_encode(piece) for piece in text.split(_GAP)]


@cache
def _make_sample_template(family: Family) -> str:
    """Return a template that takes the label values and then the number."""
    return _make_line_template(family.query_name, family, 0)


@lru_cache(maxsize=16)
def _make_histogram_template(family: Family, bounds: tuple[float, ...]) -> str:
    """Return a template that takes the label values, and then the numbers of the buckets, the count and the sum."""
    limits = [*(repr(float(bound)) for bound in bounds), "+Inf"]
    lines = [_make_line_template(f"{family.name}_bucket", family, n, le=limit) for n, limit in enumerate(limits)]
    lines.append(_make_line_template(f"{family.name}_count", family, len(limits)))
    lines.append(_make_line_template(f"{family.name}_sum", family, len(limits) + 1))
    return "".join(lines)


def _make_line_template(name: str, family: Family, number: int, **constants: str) -> str:
    """``number`` says which of the numbers after the label values this line shows."""
    labels = {label: f"{{{index}}}" for index, label in enumerate(family.labels)} | constants
    pairs = ",".join(f'{label}="{value}"' for label, value in sorted(labels.items()))
    braces = "{{" + pairs + "}}" if pairs else ""
    return f"{name}{braces} {{{len(family.labels) + number}}}\n"


@lru_cache(maxsize=1)
def _encode_label(value: str) -> bytes:
    return _encode(_escape_label(value))


def _encode(text: str) -> bytes:
    return text.encode("utf-8", "replace")  # A name from a file system can have lone surrogates.


def _escape_label(value: str) -> str:
    # The formats have no escape for a carriage return, so a backslash and an "r" stand for it.
    return value.replace("\r", r"\r").replace("\\", r"\\").replace("\n", r"\n").replace('"', r"\"")


def _format_number(value: float) -> str:
    number = float(value)
    if -math.inf < number < _EXPONENT_FROM:
        return repr(number)
    if math.isnan(number):
        return "NaN"
    if math.isinf(number):
        return "+Inf" if number > 0 else "-Inf"
    text = repr(number)
    if "e" in text:
        return text
    whole, _, fraction = text.partition(".")
    mantissa = f"{whole[0]}.{whole[1:]}{fraction}".rstrip("0.")
    return f"{mantissa}e+{len(whole) - 1:02d}"
