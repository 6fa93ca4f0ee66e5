"""Decides when each log in the spool is uploaded."""

from collections.abc import Callable
from functools import partial
from typing import Final

import anyio

from cronstable.api import Host, Seconds
from cronstable_logs.bucket import Bucket
from cronstable_logs.failures import describe
from cronstable_logs.folder import Folder
from cronstable_logs.names import LogName
from cronstable_logs.spool import Spool
from cronstable_logs.upkeep import Health, Sweeper
from cronstable_logs.upload import Upload
from cronstable_logs.wakeup import Wakeup

INTERVAL: Final[Seconds] = 2.0
"""How often the new lines of active runs are sent."""
MAX_RETRY_DELAY: Final[Seconds] = 60.0
COLLECT_INTERVAL: Final[Seconds] = 60.0
SLOW_AFTER: Final[Seconds] = 3.0
TIMEOUT: Final[Seconds] = 1800.0
WORKERS: Final = 6


class Uploads:
    """Uploads a log at once when its run ends, and every few seconds before that."""

    def __init__(self, host: Host, spool: Spool, bucket: Bucket, health: Health, sweeper: Sweeper) -> None:
        self._host, self._spool, self._bucket, self._health, self._sweeper = host, spool, bucket, health, sweeper
        self._folder = Folder(spool.open)
        self._uploads: dict[LogName, Upload] = {}
        self._ended: dict[LogName, None] = {}  # These go first.
        self._due: dict[LogName, None] = {}
        self._changed: dict[LogName, None] = {}  # These become due at the next tick.
        self._failed: dict[LogName, None] = {}
        self._errors: dict[LogName, str] = {}
        self._busy: set[LogName] = set()
        self._work, self._change, self._progress = Wakeup(), Wakeup(), Wakeup()

    @property
    def error(self) -> str | None:
        """Why the latest attempt to upload some log failed, or None."""
        return next(iter(self._errors.values()), None)

    def add(self, name: LogName, *, has_ended: bool) -> None:
        """Note that a log in the spool has changed."""
        self._track(name).is_leftover = False
        if has_ended:
            self._changed.pop(name, None)
            self._ended[name] = None
            self._work.set()
        else:
            self._changed[name] = None
            self._change.set()

    def _track(self, name: LogName) -> Upload:
        if name not in self._uploads:
            self._uploads[name] = Upload(self._folder, self._bucket, name)
            self._uploads[name].is_leftover = True
        return self._uploads[name]

    async def finish(self, timeout: Seconds) -> None:
        """Upload what is left, unless the bucket fails."""
        self._due |= self._changed | self._failed
        self._work.set()
        with anyio.move_on_after(timeout):
            while (self._ended or self._due or self._busy) and not self._health.error:
                await self._progress.wait_for_next()
        if self._uploads:
            self._host.log.warning("logs: %d log(s) wait in %s", len(self._uploads), self._spool.label)

    async def run(self, is_open: Callable[[LogName], bool]) -> None:
        """Upload until cancelled. ``is_open`` says whether a log still has a writer."""
        async with anyio.create_task_group() as tasks:
            tasks.start_soon(self._collect)
            tasks.start_soon(self._tick)
            for number in range(WORKERS):
                tasks.start_soon(self._work_off, f"logs-upload-{number}", is_open)

    async def _collect(self) -> None:
        """Queue the logs that earlier daemons have left."""
        find: Callable[[], list[LogName]] = self._list_all
        while True:
            try:
                for name in await self._host.threads.run(find, timeout=TIMEOUT, lane="logs-collect"):
                    if name not in self._uploads:
                        self._due[self._track(name).name] = None
                        self._work.set()
                find = self._spool.collect
            except OSError:
                pass  # The spool's probe reports it.
            await self._host.clock.sleep(COLLECT_INTERVAL)

    def _list_all(self) -> list[LogName]:
        self._spool.collect()
        return [entry.name for folder in self._folder.list_folders() for entry in self._folder.scan(folder)]

    async def _tick(self) -> None:
        retry_at, delay = 0.0, INTERVAL
        while True:
            if not self._changed and not self._failed:
                await self._change.wait_for_next()
            await self._host.clock.sleep(INTERVAL)
            self._due |= self._changed
            self._changed.clear()
            if self._failed and (now := self._host.clock.now().boot) >= retry_at:
                delay = min(MAX_RETRY_DELAY, 2 * delay) if now < retry_at + MAX_RETRY_DELAY else INTERVAL
                retry_at = now + delay
                self._due |= self._failed
                self._failed.clear()
            self._work.set()

    async def _work_off(self, lane: str, is_open: Callable[[LogName], bool]) -> None:
        while True:
            await self._health.wait_until_working()
            waiting = (name for queue in (self._ended, self._due) for name in queue if name not in self._busy)
            if (name := next(waiting, None)) is None:
                await self._work.wait_for_next()
                continue
            for queue in (self._ended, self._due, self._changed, self._failed):
                queue.pop(name, None)
            self._busy.add(name)
            async with anyio.create_task_group() as tasks:
                tasks.start_soon(self._doubt_while_slow)
                await self._send(self._track(name), lane, is_open)
                tasks.cancel_scope.cancel()
            self._busy.remove(name)
            self._progress.set()

    async def _doubt_while_slow(self) -> None:
        """Let a probe tell a large upload from a server that has stopped answering."""
        while True:
            await self._host.clock.sleep(SLOW_AFTER)
            self._health.doubt()

    async def _send(self, upload: Upload, lane: str, is_open: Callable[[LogName], bool]) -> None:
        name = upload.name
        try:
            size = await self._host.threads.run(partial(upload.send, is_open), timeout=TIMEOUT, lane=lane)
        except FileNotFoundError:  # The run has ended or begun a part meanwhile.
            self._changed[name] = None
            self._change.set()
        except OSError as error:
            self._errors[name], self._failed[name] = describe(error), None
            self._health.doubt()
            self._change.set()
        else:
            self._errors.pop(name, None)
            if size is not None:
                del self._uploads[name]
                self._sweeper.add(size)
