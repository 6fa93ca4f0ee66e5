"""GET /jobs/{name}/trends: run statistics for recent time windows."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from cronstable.api import HostSnapshot, Json, RunRecord
from cronstable_builtin.web.documents.as_json import compute_stats, format_time

WINDOWS: Final = (("1h", 3_600.0), ("24h", 86_400.0), ("7d", 604_800.0), ("30d", 2_592_000.0), ("all", None))
"""The name of each time window and its length in seconds."""


def describe_trends(name: str, snapshot: HostSnapshot, records: Sequence[RunRecord], wall: float) -> dict[str, Json]:
    """Return the statistics of the runs that ended in each time window. ``records`` must be newest first."""
    windows: dict[str, Json] = {}
    for label, length in WINDOWS:
        within = [r for r in records if length is None or r.order >= wall - length]
        windows[label] = compute_stats(within[::-1])
    state = snapshot.state
    source = "durable" if state is not None and state.info is not None and state.error is None else "memory"
    oldest = records[-1].order if records else wall
    partial: list[Json] = [label for label, length in WINDOWS if length is not None and oldest > wall - length]
    covered = {"since": format_time(oldest) if records else None, "partial": partial}
    return {"name": name, "source": source, "generated_at": format_time(wall), **covered, "windows": windows}
