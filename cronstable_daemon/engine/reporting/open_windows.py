"""Works out which maintenance windows are open, and for how long that answer holds."""

import math
from collections.abc import Iterable, Mapping
from types import MappingProxyType

from msgspec import Struct

from cronstable.cron.lengths import DAY
from cronstable.model.job import Job
from cronstable.model.maintenance import WindowSet
from cronstable.plugin.contract.commands import Pause
from cronstable.plugin.contract.host import Maintenance


class OpenWindows(Struct, frozen=True):
    """The windows of the jobs, from the wall time ``since`` until one of them opens or closes.

    ``mutes`` last longer than the windows in ``maintenance``. ``unmuted_at`` has the end of a mute of the last day.
    """

    since: float
    until: float
    maintenance: Mapping[str, Maintenance]
    mutes: Mapping[str, Pause]
    unmuted_at: Mapping[str, float]


def find_open_windows(jobs: Iterable[Job], now: float) -> OpenWindows:
    """Look at the windows once for all the jobs that share them."""
    names: dict[WindowSet, list[str]] = {}
    for job in jobs:
        if job.windows:
            names.setdefault(job.windows, []).append(job.name)
    maintenance: dict[str, Maintenance] = {}
    mutes: dict[str, Pause] = {}
    unmuted_at: dict[str, float] = {}
    for windows, own in names.items():
        if (found := _describe(windows, now)) is not None:
            maintenance |= dict.fromkeys(own, found)
        if (mute := windows.muting.find_span(now)) is not None:
            note = f"maintenance window {mute.name}"
            mutes |= {name: Pause(name, mute.end, note, mute.start, channel="maintenance") for name in own}
        elif ended := windows.muting.list_spans(now - DAY, now):
            unmuted_at |= dict.fromkeys(own, ended[-1].end)
    views = (view for each in names for view in (each, each.pausing, each.muting))
    until = min((_find_change(view, now) for view in views), default=math.inf)
    return OpenWindows(now, until, MappingProxyType(maintenance), MappingProxyType(mutes), unmuted_at)


def _describe(windows: WindowSet, now: float) -> Maintenance | None:
    """Return the window that pauses the jobs, or else the one that only mutes them."""
    if (span := windows.pausing.find_span(now)) is not None:
        return Maintenance(span.name, span.start, span.end, pauses=True)
    if (span := windows.find_span(now)) is not None:
        return Maintenance(span.name, span.start, span.end, pauses=False)
    return None


def _find_change(windows: WindowSet, now: float) -> float:
    span = windows.find_next(now)
    if span is None:
        return math.inf
    return span.end if span.start <= now else span.start
