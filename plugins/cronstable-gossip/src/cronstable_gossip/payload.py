"""Encodes and decodes the bodies of ``GET /peer`` and ``POST /reboot-ran``, within fixed size limits.

An invalid election field rejects the whole report, which makes the peer unreachable. Invalid list entries and
display-only values are dropped individually. Unknown keys are ignored.
"""

import hashlib
import json
import sys
import zlib
from collections.abc import Callable, Iterable, Mapping
from types import MappingProxyType
from typing import Annotated, Any, Final, Literal

import msgspec
from msgspec import Meta, Struct

from cronstable.api import Json, is_printable
from cronstable_gossip.model import Claim, Member, Report

MAX_BODY_BYTES: Final = 262_144
"""Maximum size of a body, both before and after decompression."""
MAX_NAME_BYTES: Final = 256
MAX_SET_ENTRIES: Final = 4096
MAX_REBOOT_NAME_BYTES: Final = 128
MAX_REBOOT_NAMES: Final = 512
MAX_SUMMARIES: Final = 512
MAX_SUMMARY_NAME_BYTES: Final = 128
MAX_TIMESTAMP_BYTES: Final = 64
MAX_ETAG_BYTES: Final = 128
MAX_STATS_BYTES: Final = 1024
NODE_STATS: Final = (
    "cpu_percent",
    "cpu_count",
    "mem_percent",
    "mem_used_bytes",
    "mem_total_bytes",
    "proc_rss_bytes",
    "proc_cpu_percent",
)

_Integer = Annotated[int, Meta(ge=-(2**63), le=2**63 - 1)]
_Number = _Integer | Annotated[float, Meta(ge=-sys.float_info.max, le=sys.float_info.max)]


class BadReport(ValueError):
    """A peer sent an invalid body. The message is shown as its ``last_error``."""


class _ElectionFields(Struct):
    """The fields of a report that must all be valid."""

    node_name: str
    job_set_id: str
    scheme_version: str
    instance_id: str | None = None
    cluster_size: Annotated[int, Meta(ge=1, le=MAX_SET_ENTRIES)] | None = None
    distribution: str | None = None
    elect_leader: bool | None = None
    claim: Claim | None = None
    members: list[Any] | None = None

    def __post_init__(self) -> None:
        require_names(self, MAX_NAME_BYTES, "node_name", "job_set_id", "scheme_version", "instance_id", "distribution")


class _Member(Struct):
    node_name: str
    instance_id: str | None = None
    agreed: Any = False

    def __post_init__(self) -> None:
        require_names(self, MAX_NAME_BYTES, "node_name", "instance_id")


class _LastRun(Struct):
    outcome: Literal["success", "failure", "cancelled", "unknown", "skipped"]
    finished_at: Any = None
    duration: Any = None
    exit_code: Any = None

    def __post_init__(self) -> None:
        self.finished_at = self.finished_at if is_valid_name(self.finished_at, MAX_TIMESTAMP_BYTES) else None
        self.duration = _convert_or_none(self.duration, _Number)
        self.exit_code = _convert_or_none(self.exit_code, _Integer)


class _Summary(Struct):
    running: _Number
    enabled: bool
    scheduled_in: _Number | None = None
    last: Any = None

    def __post_init__(self) -> None:
        self.last = _convert_or_none(self.last, _LastRun)


def parse(body: bytes) -> Report:
    """Decode the body of ``GET /peer``. Raise ``BadReport`` if an election field is invalid."""
    data = read_object(body)
    fields = msgspec.structs.asdict(convert(data, _ElectionFields))
    return Report(
        claim=fields.pop("claim") or Claim.NONE,
        members=_parse_members(fields.pop("members")),
        mutual_agreeing=_parse_names(data.get("mutual_agreeing")),
        quorate_vouched=_parse_names(data.get("quorate_vouched")),
        ran_reboot_jobs=limit_reboot_names(data.get("ran_reboot_jobs")),
        waiting_for=_parse_names(data.get("waiting_for")),
        summaries=_parse_summaries(data.get("job_summaries")),
        truncated=data.get("job_summaries_truncated") is True,
        **fields,
    )


def parse_reboot_ran(body: bytes) -> tuple[str, frozenset[str]]:
    """Return the job-set id and job names of a ``POST /reboot-ran``. Raise ``BadReport`` if it is invalid."""
    data = read_object(body)
    if not is_valid_name(data.get("job_set_id"), MAX_NAME_BYTES):
        raise BadReport("`job_set_id` is missing or invalid")
    return str(data["job_set_id"]), limit_reboot_names(data.get("names"))


def parse_stats(header: str) -> Mapping[str, float]:
    """Return the valid values in a node stats header."""
    try:
        data = read_object(header.encode(), MAX_STATS_BYTES)
    except BadReport, UnicodeEncodeError:
        data = {}
    stats = {key: _convert_or_none(data.get(key), _Number) for key in NODE_STATS}
    return MappingProxyType({key: float(value) for key, value in stats.items() if value is not None})


def parse_etag(tag: str | None) -> str | None:
    """Return ``tag`` if it is a short, well-formed strong ETag, and None otherwise."""
    if tag is None or not 2 < len(tag) <= MAX_ETAG_BYTES or not (tag[0] == tag[-1] == '"'):
        return None
    return tag if tag.isascii() and tag.isprintable() and '"' not in tag[1:-1] else None


def unzip(body: bytes, encoding: str | None) -> bytes:
    """Decompress ``body``, stopping one byte past the size limit. Raise ``BadReport`` if it is damaged."""
    if encoding in (None, "", "identity"):
        return body
    if encoding != "gzip":
        raise BadReport(f"the answer has the unknown encoding {encoding[:32]!r}")
    unpack = zlib.decompressobj(16 + zlib.MAX_WBITS)
    try:
        plain = unpack.decompress(body, MAX_BODY_BYTES + 1)
    except zlib.error as error:
        raise BadReport("the answer is not valid gzip") from error
    if not unpack.eof and len(plain) <= MAX_BODY_BYTES:
        raise BadReport("the answer is incomplete")
    return plain


def read_object(body: bytes, max_bytes: int = MAX_BODY_BYTES) -> dict[str, Json]:
    """Decode a JSON object. Raise ``BadReport`` if it is invalid or too long."""
    if len(body) > max_bytes:
        raise BadReport(f"the answer is longer than {max_bytes} bytes")
    try:
        # msgspec.json would reject a whole report for one lone surrogate or overflowing number.
        data = json.loads(body.decode(), parse_constant=_reject_constant)
    except (ValueError, RecursionError) as error:
        raise BadReport("the answer is not JSON") from error
    if not isinstance(data, dict):
        raise BadReport("the answer is not a JSON object")
    return data


def _reject_constant(text: str) -> float:
    raise ValueError(f"{text} is not a number")


def convert(value: Json, target: Any) -> Any:
    """Convert decoded JSON to the type ``target``. Raise ``BadReport`` if it does not match."""
    try:
        return msgspec.convert(value, target)
    except (msgspec.ValidationError, UnicodeError) as error:
        raise BadReport(f"the answer is invalid: {error!s:.200}") from error


def _convert_or_none(value: Json, target: Any) -> Any:
    try:
        return None if value is None else convert(value, target)
    except BadReport:
        return None


def is_valid_name(value: object, max_bytes: int, printable: Callable[[str], bool] = str.isprintable) -> bool:
    """Return whether ``value`` is a printable, non-blank string of at most ``max_bytes`` in UTF-8."""
    return isinstance(value, str) and bool(value.strip()) and printable(value) and len(value.encode()) <= max_bytes


def require_names(struct: Struct, max_bytes: int, *fields: str) -> None:
    """Raise ``ValueError`` unless each of the ``fields`` is None or a valid name."""
    for field in fields:
        if (value := getattr(struct, field)) is not None and not is_valid_name(value, max_bytes):
            raise ValueError(f"`{field}` is empty, too long or not printable")


def limit_reboot_names(names: object) -> frozenset[str]:
    """Return the @reboot job names that fit into a report."""
    return _parse_names(names, MAX_REBOOT_NAME_BYTES, MAX_REBOOT_NAMES, is_printable)


def _parse_names(
    value: object,
    max_bytes: int = MAX_NAME_BYTES,
    limit: int = MAX_SET_ENTRIES,
    printable: Callable[[str], bool] = str.isprintable,
) -> frozenset[str]:
    """Return the lowest ``limit`` valid names, so that the result does not depend on their order."""
    names = value if isinstance(value, list | set) else ()
    return frozenset(sorted({name for name in names if is_valid_name(name, max_bytes, printable)})[:limit])


def _parse_members(entries: list[Json] | None) -> tuple[Member, ...] | None:
    if entries is None:
        return None
    members = (_convert_or_none(entry, _Member) for entry in entries[:MAX_SET_ENTRIES])
    return tuple(Member(member.node_name, member.instance_id, member.agreed is True) for member in members if member)


def _parse_summaries(value: Json) -> Mapping[str, Json] | None:
    if not isinstance(value, dict):
        return None
    names = sorted(_parse_names(list(value), MAX_SUMMARY_NAME_BYTES, MAX_SUMMARIES, is_printable))
    summaries = {name: summary for name in names if (summary := _convert_or_none(value[name], _Summary))}
    return MappingProxyType(msgspec.to_builtins(summaries))


class Body(Struct, frozen=True):
    """An encoded report. ``shed``: its summaries were left out to make it fit. ``too_long``: peers will reject it."""

    content: bytes
    etag: str
    shed: bool = False
    too_long: bool = False


def build(report: Report, wall: float, *, shed: bool = False) -> Body:
    """Encode ``report`` at Unix time ``wall``. Leave out its summaries if it would exceed the size limit."""
    fields = msgspec.structs.asdict(report) | {"members": report.members or ()}
    del fields["summaries"], fields["truncated"]
    fields = msgspec.to_builtins(fields) | {key: sorted(v) for key, v in fields.items() if isinstance(v, frozenset)}
    summaries = {} if shed else report.summaries
    if summaries is not None:
        fields |= {"job_summaries": dict(summaries), "job_summaries_truncated": shed or report.truncated}
    content = encode(fields)
    if summaries:
        if len(content) > MAX_BODY_BYTES:
            return build(report, wall, shed=True)
        # The ETag covers absolute times, so that a running countdown does not change it.
        fields["job_summaries"] = {name: _make_absolute(summary, wall) for name, summary in summaries.items()}
    return Body(content, f'"{hashlib.sha256(encode(fields)).hexdigest()}"', shed, len(content) > MAX_BODY_BYTES)


def build_reboot_ran(job_set_id: str, names: Iterable[str]) -> bytes:
    """Encode the body of a ``POST /reboot-ran``."""
    return encode({"job_set_id": job_set_id, "names": sorted(names)})


def build_stats(stats: Mapping[str, float]) -> str:
    """Encode the value of the node stats header."""
    return encode({key: stats[key] for key in NODE_STATS if key in stats}).decode()


def _make_absolute(summary: Json, wall: float) -> Json:
    if isinstance(summary, dict) and isinstance(due := summary.get("scheduled_in"), int | float):
        return {**summary, "scheduled_in": round(wall + due)}
    return summary


def encode(value: object) -> bytes:
    """Return ``value`` as compact UTF-8 JSON."""
    return json.dumps(value, ensure_ascii=False, separators=(",", ":"), allow_nan=False).encode()
