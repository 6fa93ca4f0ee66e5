"""Encodes and decodes the body of ``GET /decisions``: a node's latest decisions on one job, for display only.

Any invalid value rejects the whole response, because a partial list would mislead the reader.
"""

import math
from collections.abc import Iterable, Mapping
from datetime import UTC, datetime
from typing import Annotated, Final

import msgspec
from msgspec import Meta, Struct

from cronstable.api import DecisionRecord, Json, Verdict
from cronstable_gossip.payload import (
    MAX_BODY_BYTES,
    MAX_NAME_BYTES,
    BadReport,
    convert,
    encode,
    is_valid_name,
    read_object,
    require_names,
)

MAX_DECISIONS: Final = 500
MAX_JOB_BYTES: Final = 512
MAX_CODE_BYTES: Final = 64
"""Maximum length of a reason code, a run id or an evidence key."""
MAX_FACTS: Final = 32
MAX_FACT_BYTES: Final = 512
MAX_INTEGER: Final = 2**64

_Time = Annotated[float, Meta(ge=0, le=253_402_300_799)]  # up to the year 9999
_Fact = str | int | float | bool | None


class _Decision(Struct, kw_only=True):
    scheduled_at: _Time | None = None
    decided_at: _Time
    verdict: Verdict
    reason: str  # Not an enum, because a newer node may know more reasons.
    evidence: Annotated[dict[str, _Fact], Meta(max_length=MAX_FACTS)]
    run_id: str | None = None
    provisional: bool

    def __post_init__(self) -> None:
        require_names(self, MAX_CODE_BYTES, "reason", "run_id")
        if not all(
            is_valid_name(name, MAX_CODE_BYTES) and _is_valid_fact(fact) for name, fact in self.evidence.items()
        ):
            raise ValueError("`evidence` has an entry that is too large or not printable")


class _Response(Struct):
    node_name: str
    decisions: list[_Decision]

    def __post_init__(self) -> None:
        require_names(self, MAX_NAME_BYTES, "node_name")


def can_query(job: str) -> bool:
    """Return whether the job name fits into a decision query."""
    try:
        return 0 < len(job.encode()) <= MAX_JOB_BYTES
    except UnicodeEncodeError:
        return False


def build(node_name: str, records: Iterable[DecisionRecord]) -> bytes:
    """Encode ``records``, which are ordered newest first, up to the limits on count and size."""
    rows: list[bytes] = []
    room = MAX_BODY_BYTES - 2 * MAX_NAME_BYTES
    for record in records:
        row = encode(_build_row(record))
        room -= len(row) + 1
        if room < 0 or len(rows) == MAX_DECISIONS:
            break
        rows.append(row)
    return b'{"node_name":%b,"decisions":[%b]}' % (encode(node_name), b",".join(rows))


def _build_row(record: DecisionRecord) -> Json:
    decision = record.decision
    facts = [(name, value) for name, value in decision.evidence.items() if name.strip()][:MAX_FACTS]
    return {
        "scheduled_at": record.scheduled_at,
        "decided_at": record.decided_at,
        "verdict": decision.verdict.value,
        "reason": decision.reason.value,
        "evidence": {_make_printable(name, MAX_CODE_BYTES): _sanitize_fact(value) for name, value in facts},
        "run_id": record.run_id,
        "provisional": record.provisional,
    }


def _sanitize_fact(value: _Fact) -> Json:
    return value if _is_valid_fact(value) else _make_printable(str(value), MAX_FACT_BYTES)


def _make_printable(text: str, max_bytes: int) -> str:
    """Replace unprintable characters and truncate to ``max_bytes``."""
    shown = "".join(c if c.isprintable() else "\N{REPLACEMENT CHARACTER}" for c in text[:max_bytes])
    return shown.encode()[:max_bytes].decode(errors="ignore")


def parse(body: bytes, node_name: str, limit: int) -> tuple[Mapping[str, Json], ...]:
    """Decode a peer's decisions into the format of ``GET /jobs/{name}/decisions``, without the ``node`` key.

    Raise ``BadReport`` if the body is invalid, exceeds ``limit`` or names a node other than ``node_name``.
    """
    response: _Response = convert(read_object(body), _Response)
    if response.node_name != node_name:
        raise BadReport(f"it answers as {response.node_name}, and is known as {node_name}")
    if len(response.decisions) > limit:
        raise BadReport(f"the answer has more than the {limit} decisions that were asked for")
    return tuple(
        msgspec.to_builtins(row)
        | {"scheduled_at": format_time(row.scheduled_at), "decided_at": format_time(row.decided_at)}
        for row in response.decisions
    )


def format_time(wall: float | None) -> str | None:
    """Format a Unix time as RFC 3339 in UTC. None stays None."""
    return None if wall is None else datetime.fromtimestamp(wall, UTC).isoformat()


def _is_valid_fact(value: _Fact) -> bool:
    if isinstance(value, str):
        return value.isprintable() and len(value.encode()) <= MAX_FACT_BYTES
    return value is None or (abs(value) <= MAX_INTEGER if isinstance(value, int) else math.isfinite(value))
