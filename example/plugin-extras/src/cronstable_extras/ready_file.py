"""A service that touches a file regularly while this node is ready."""

from collections.abc import Mapping
from pathlib import Path

from cronstable.api import Host, Seconds, Service, Started


def make(settings: object, host: Host) -> Service:
    """Create the service from its validated section."""
    assert isinstance(settings, Mapping)
    return ReadyFile(Path(str(settings["file"])), float(settings.get("interval", 10)))


class ReadyFile:
    """A ``Service`` that touches ``file`` every ``interval`` seconds."""

    def __init__(self, file: Path, interval: Seconds) -> None:
        self._file, self._interval = file, interval

    async def run(self, host: Host, *, task_status: Started) -> None:
        """Run until cancelled. A disk can hang, so file access uses a thread and a timeout."""
        task_status.started()
        while True:
            if host.snapshot().ready:
                try:
                    await host.threads.run(self._file.touch, timeout=5.0, lane="readyFile")
                except (OSError, TimeoutError) as error:
                    host.log.warning("extrasReadyFile: %s was not touched: %s", self._file, error or "no answer in 5 s")
            await host.clock.sleep(self._interval)
