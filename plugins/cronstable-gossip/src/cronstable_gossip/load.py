"""Samples this node's CPU and memory usage, which its peers display."""

from collections.abc import Callable, Mapping
from typing import Final

lazy import psutil

from cronstable.api import Host, Seconds

SAMPLE_TIMEOUT: Final[Seconds] = 5.0


class NodeLoad:
    """A sampler of CPU and memory usage. ``read`` replaces psutil in tests."""

    def __init__(self, host: Host, read: Callable[[], Mapping[str, float]] | None = None) -> None:
        self._host = host
        self._read = read or self._read_psutil
        self._process: psutil.Process | None = None

    async def sample(self) -> Mapping[str, float] | None:
        """Return the current usage, or None if it cannot be read."""
        try:
            return await self._host.threads.run(self._read, timeout=SAMPLE_TIMEOUT, lane="node-load")
        except Exception as error:  # noqa: BLE001 - psutil has its own exceptions, and the values are optional
            self._host.log.debug("cluster: the load of this node is not known: %s", type(error).__name__)
            return None

    def _read_psutil(self) -> Mapping[str, float]:
        # A Process measures CPU usage since its previous call, so it must be reused.
        process = self._process = self._process or psutil.Process()
        memory = psutil.virtual_memory()
        return {
            "cpu_percent": psutil.cpu_percent(),
            "cpu_count": float(psutil.cpu_count() or 1),
            "mem_percent": memory.percent,
            "mem_used_bytes": float(memory.total - memory.available),
            "mem_total_bytes": float(memory.total),
            "proc_rss_bytes": float(process.memory_info().rss),
            "proc_cpu_percent": process.cpu_percent(),
        }
