"""Measures this node's CPU and memory use: of its cgroup (v2) if that has limits, otherwise of the machine."""

import os
import re
from collections import deque
from collections.abc import Callable, Iterable
from typing import Final

import anyio
import psutil
from msgspec import Struct
from msgspec.structs import replace

from cronstable.api import FileSystem, Host, Instant
from cronstable_daemon.builtin.web.settings import NodeHistory
from cronstable_daemon.http_api.node import LoadHistoryJson, NodeUseJson

CGROUP_MOUNT: Final = "/sys/fs/cgroup"
READ_TIMEOUT: Final = 5.0
FULL_SAMPLE_INTERVAL: Final = 300.0
"""Seconds between samples that also check for new cgroup limits and mounts."""
_MAX_FILE_BYTES: Final = 65536
_BUSY_TICKS: Final = re.compile(r"cpu +(\d+) (\d+) (\d+) \d+ \d+ (\d+) (\d+) (\d+)")  # all except idle and iowait
_AVAILABLE_KB: Final = re.compile(r"MemAvailable: +(\d+) kB")


class LoadSample(Struct, frozen=True):
    """One measurement. ``source`` is ``cgroup-v2`` or ``host``, ``cpu`` is total CPU seconds, and sizes are bytes."""

    at: Instant
    source: str
    cpu: float
    cores: float
    memory_used: int
    memory_total: int
    quick_until: float = 0.0
    """Boot time until which the next sample may use ``measure_quickly``."""

    @property
    def memory_percent(self) -> float | None:
        """The used memory as a percentage of the total."""
        return round(100 * self.memory_used / self.memory_total, 2) if self.memory_total else None


class Cgroup(Struct, frozen=True):
    """The usage of a cgroup and its effective limits. A missing value is None."""

    cpu_used: float | None = None
    cpu_limit: float | None = None
    memory_used: int | None = None
    memory_limit: int | None = None


class NodeLoad:
    """Samples the node's load periodically or on request, and keeps the history in memory."""

    def __init__(self, host: Host, history: NodeHistory) -> None:
        self._host = host
        self._history = history
        self._points: deque[list[float | None]] = deque(maxlen=history.points if history.enabled else 0)
        self._last: LoadSample | None = None
        self._cpu_percent: float | None = None
        self._sampling: anyio.CancelScope | None = None

    def configure(self, history: NodeHistory) -> None:
        """Begin a new history if its settings have changed."""
        if history != self._history:
            self._history = history
            self._points = deque(maxlen=history.points if history.enabled else 0)
            if self._sampling is not None:
                self._sampling.cancel()

    async def run(self) -> None:
        """Take a sample every ``interval`` seconds while the history is enabled, until cancelled."""
        while True:
            with anyio.CancelScope() as self._sampling:
                await self._sample_while_enabled()
                await anyio.sleep_forever()

    async def _sample_while_enabled(self) -> None:
        while self._history.enabled:
            await self._sample()
            # Align with the daemon's other timers, so that an idle daemon wakes up less often.
            await self._host.clock.sleep(self._history.interval - self._host.clock.now().boot % self._history.interval)

    async def describe(self) -> NodeUseJson | None:
        """Return the ``resources`` object of GET /node, or None if the load cannot be read."""
        if not self._history.enabled or self._last is None:
            await self._sample()
        usage = self._last
        return None if usage is None else await self._read(lambda: _describe_usage(usage, self._cpu_percent))

    def describe_history(self) -> LoadHistoryJson:
        """Return the load history. Each point is [Unix time, CPU percent, memory percent], oldest first."""
        return {"enabled": self._history.enabled, "interval": self._history.interval, "points": [*self._points]}

    async def _sample(self) -> None:
        usage = measure_quickly(self._host, self._last) or await self._read(lambda: _measure(self._host))
        if usage is None:
            return
        percent = compute_cpu_percent(self._last, usage)
        self._last = usage
        if percent is not None:
            self._cpu_percent = percent
        self._points.append([round(usage.at.wall, 3), percent, usage.memory_percent])

    async def _read[T](self, read: Callable[[], T]) -> T | None:
        try:
            return await self._host.threads.run(read, timeout=READ_TIMEOUT, lane="web")
        except Exception as error:  # noqa: BLE001 - psutil raises various errors on unusual systems
            self._host.log.debug("web: cannot read this node's load: %s", type(error).__name__)
            return None


def compute_cpu_percent(before: LoadSample | None, now: LoadSample) -> float | None:
    """Return the CPU use between two measurements, from 0 to 100, or None if they are not comparable."""
    if before is None or before.source != now.source or now.at.boot <= before.at.boot or now.cores <= 0:
        return None
    used = (now.cpu - before.cpu) / (now.at.boot - before.at.boot) / now.cores
    return round(max(0.0, min(1.0, used)) * 100, 2)


def _describe_usage(usage: LoadSample, cpu_percent: float | None) -> NodeUseJson:
    process = psutil.Process()
    times = process.cpu_times()
    return {
        "source": usage.source,
        "cpu_percent": cpu_percent,
        "cpu_cores": round(usage.cores, 3),
        "memory_used_bytes": usage.memory_used,
        "memory_total_bytes": usage.memory_total,
        "memory_percent": usage.memory_percent,
        "load_average": [round(value, 2) for value in os.getloadavg()],
        "process": {
            "cpu_seconds": round(times.user + times.system, 3),
            "rss_bytes": process.memory_info().rss,
            "threads": process.num_threads(),
        },
    }


def _measure(host: Host) -> LoadSample:
    """Measure the cgroup if it has a limit, and otherwise the machine. This may block."""
    now = host.clock.now()
    memory = psutil.virtual_memory()
    cores = float(os.cpu_count() or 1)
    group = read_cgroup(host.fs)
    has_limit = bool(group.cpu_limit or group.memory_limit)
    if has_limit and group.cpu_used is not None and group.memory_used is not None:
        usable_cores = min(cores, group.cpu_limit or cores)
        usable_memory = min(memory.total, group.memory_limit or memory.total)
        return LoadSample(now, "cgroup-v2", group.cpu_used, usable_cores, group.memory_used, usable_memory)
    times = psutil.cpu_times()
    # Guest time is already included in user time.
    busy = sum(times) - sum(getattr(times, name, 0.0) for name in ("idle", "iowait", "guest", "guest_nice"))
    # Reading /proc never blocks, unless a program such as lxcfs has mounted its own files there.
    mounts = host.fs.mounts()
    is_kernel_proc = mounts is not None and " /proc/stat " not in mounts and " /proc/meminfo " not in mounts
    quick_until = now.boot + FULL_SAMPLE_INTERVAL if is_kernel_proc else 0.0
    return LoadSample(now, "host", busy, cores, memory.total - memory.available, memory.total, quick_until)


def measure_quickly(host: Host, last: LoadSample | None) -> LoadSample | None:
    """Update the last measurement from /proc without a thread, or return None if a full measurement is needed.

    Calling psutil in a thread for every sample would double the CPU use of an idle daemon.
    """
    now = host.clock.now()
    if last is None or now.boot >= last.quick_until:
        return None
    ticks = _BUSY_TICKS.match(_read_file(host.fs, "/proc/stat"))
    available = _AVAILABLE_KB.search(_read_file(host.fs, "/proc/meminfo"))
    if ticks is None or available is None:
        return None
    cpu = sum(map(int, ticks.groups())) / os.sysconf("SC_CLK_TCK")
    return replace(last, at=now, cpu=cpu, memory_used=last.memory_total - 1024 * int(available[1]))


def read_cgroup(fs: FileSystem) -> Cgroup:
    """Read the usage of this process's cgroup (v2) and the tightest limits of the group and its ancestors.

    Inactive file pages do not count as used memory, because the kernel can reclaim them at once.
    """
    membership = _read_file(fs, "/proc/self/cgroup")
    path = next((line.removeprefix("0::") for line in membership.splitlines() if line.startswith("0::/")), None)
    if path is None or ".." in path:
        return Cgroup()
    parts = [part for part in path.split("/") if part]
    levels = ["/".join([CGROUP_MOUNT, *parts[:depth]]) for depth in range(len(parts), -1, -1)]
    cpu_limit = _find_tightest(_parse_cores(_read_file(fs, f"{level}/cpu.max")) for level in levels)
    memory_limit = _find_tightest(_parse_int(_read_file(fs, f"{level}/memory.max")) for level in levels)
    own = levels[0]
    used = _parse_int(_read_file(fs, f"{own}/memory.current"))
    reclaimable = _parse_stat(_read_file(fs, f"{own}/memory.stat")).get("inactive_file", 0)
    microseconds = _parse_stat(_read_file(fs, f"{own}/cpu.stat")).get("usage_usec")
    return Cgroup(
        cpu_used=None if microseconds is None else microseconds / 1e6,
        cpu_limit=cpu_limit,
        memory_used=None if used is None else max(0, used - reclaimable),
        memory_limit=memory_limit,
    )


def _find_tightest[N: (int, float)](limits: Iterable[N | None]) -> N | None:
    return min((limit for limit in limits if limit is not None), default=None)


def _read_file(fs: FileSystem, path: str) -> str:
    try:
        fd = fs.open(path, os.O_RDONLY)
        try:
            return fs.read(fd, _MAX_FILE_BYTES).decode("ascii", "replace").strip()
        finally:
            fs.close(fd)
    except OSError:
        return ""


def _parse_int(text: str) -> int | None:
    return int(text) if text.isdigit() else None


def _parse_cores(text: str) -> float | None:
    """Return the number of cores that a ``cpu.max`` file allows, or None if it sets no limit."""
    quota, _, period = text.partition(" ")
    return int(quota) / int(period) if quota.isdigit() and _parse_int(period) else None


def _parse_stat(text: str) -> dict[str, int]:
    return {name: int(value) for name, value in re.findall(r"^(\w+) (\d+)$", text, re.MULTILINE)}
