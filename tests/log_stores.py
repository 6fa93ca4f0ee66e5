"""A log store in memory, as a plugin for the whole daemons of ``tests/daemons.py``."""

from collections import Counter
from contextlib import asynccontextmanager
from contextvars import ContextVar
from dataclasses import dataclass, field, replace

import anyio
from msgspec import structs

from cronstable.api import Line, LogStoreBackend, StoredLog
from cronstable.plugin.manager import PluginInfo, Provided
from tests.daemons import get_plugins

SCHEMA = {
    "$id": "https://example.org/kept",
    "type": "object",
    "properties": {
        "place": {"type": "string"},
        "token": {"type": "object", "properties": {"value": {"type": "string"}}, "additionalProperties": False},
    },
    "additionalProperties": False,
    "examples": [{}],
}
_PLACES = ContextVar("places")


@dataclass
class Place:
    """A folder or bucket. ``faults`` says which calls "raise" or "hang". Lines become readable after ``delay``."""

    logs: dict = field(default_factory=dict)
    lines: dict = field(default_factory=dict)
    faults: dict = field(default_factory=dict)
    problem: str | None = None
    delay: float = 0.0
    users: int = 0
    lines_read: int = 0
    place: str | None = None
    calls: Counter = field(default_factory=Counter)

    def check(self, call):
        if self.faults.get(call) == "raise":
            raise OSError("no such bucket") if call in ("find", "read", "list") else RuntimeError("hunter22")

    async def reach(self, call):
        self.calls[call] += 1
        self.check(call)
        await (anyio.sleep_forever() if self.faults.get(call) == "hang" else anyio.lowlevel.checkpoint())

    def get_texts(self, run_id):
        return [line.text for _, line in self.lines.get(run_id, ())]

    def open(self, job, run_id, started_at):
        self.check("open")
        self.logs[run_id], self.lines[run_id] = StoredLog(job, run_id, started_at, is_complete=False), []
        return _Writer(self, run_id)

    def _list_saved(self, run_id):
        return [line for at, line in self.lines[run_id] if at + self.delay <= anyio.current_time()]

    async def find(self, job, run_id):
        await self.reach("find")
        if (log := self.logs.get(run_id)) is None or log.job != job:
            return None
        return log if len(self._list_saved(run_id)) == len(self.lines[run_id]) else replace(log, is_complete=False)

    async def list_logs(self, job, limit, before=None):
        await self.reach("list")
        logs = [log for log in reversed(self.logs.values()) if log.job == job]
        return logs[logs.index(before) + 1 if before else 0 :][:limit]

    async def count_lines(self, log):
        return max((line.number for line in self._list_saved(log.run_id)), default=0)

    async def read(self, log, after=0, containing=""):
        lines = [line for line in self._list_saved(log.run_id) if line.number > after]
        for first in range(0, len(lines), 500):
            await self.reach("read")
            self.lines_read += 500
            yield [line for line in lines[first : first + 500] if containing in line.text.lower()]


@dataclass
class _Writer:
    place: Place
    run_id: str

    def write(self, stream, first, texts, at):
        self.place.check("write")
        now = anyio.current_time()
        self.place.lines[self.run_id] += ((now, Line(n, stream, text, at)) for n, text in enumerate(texts, first))

    async def ready(self):
        await self.place.reach("ready")

    def close(self):
        self.place.check("close")
        self.place.logs[self.run_id] = replace(self.place.logs[self.run_id], is_complete=True)


@asynccontextmanager
async def open_store(settings, host):
    """Provide the place that the section names. ``own`` is a folder of each node."""
    name = settings.get("place", "shared")
    place = _PLACES.get()[host.snapshot().node_name if name == "own" else name]
    await place.reach("enter")
    place.users += 1
    try:
        yield place
        await place.reach("leave")
    finally:
        place.users -= 1


class Places(dict):
    """The places by name, for the daemons that the current task starts."""

    def __init__(self):
        _PLACES.set(self)

    def __missing__(self, name):
        return self.setdefault(name, Place(place=name))


def add_plugin(*sections):
    """Return the installed plugins, and a log store for each of ``sections``."""
    plugins, info = get_plugins(), PluginInfo("kept", "acme-kept", "1.0", __name__, builtin=False)
    stores = {
        name: Provided(LogStoreBackend(name=name, factory=f"{__name__}:open_store", section=name, schema=SCHEMA), info)
        for name in sections
    }
    return structs.replace(plugins, log_stores={**plugins.log_stores, **stores})
