"""GET /jobs/{name}/trends: run statistics for recent time windows."""

from collections.abc import Sequence
from typing import Final

from cronstable.api import HostSnapshot, RunRecord
from cronstable_daemon.builtin.web.documents.encoding import format_time
from cronstable_daemon.builtin.web.documents.runs import compute_stats
from cronstable_daemon.http_api.runs import StatsJson
from cronstable_daemon.http_api.trends import TrendsJson

WINDOWS: Final = {"1h": 3_600, "24h": 86_400, "7d": 604_800, "30d": 2_592_000}
"""The name of each time window and its length in seconds."""


def describe_trends(name: str, snapshot: HostSnapshot, records: Sequence[RunRecord], wall: float) -> TrendsJson:
    """Return the statistics of the runs that ended in each time window. ``records`` must be newest first."""

    def within(label: str) -> StatsJson:
        return compute_stats([r for r in reversed(records) if r.order >= wall - WINDOWS[label]])

    whole = compute_stats(records[::-1])
    state = snapshot.state
    is_store_open = state is not None and state.info is not None and state.error is None
    oldest = records[-1].order if records else wall
    partial_windows = [label for label, length in WINDOWS.items() if oldest > wall - length]
    return {
        "name": name,
        "source": "durable" if is_store_open else "memory",
        "generated_at": format_time(wall),
        "since": format_time(oldest) if records else None,
        "partial": partial_windows,
        "windows": {"1h": within("1h"), "24h": within("24h"), "7d": within("7d"), "30d": within("30d"), "all": whole},
    }
