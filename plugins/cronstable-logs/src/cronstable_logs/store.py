"""Builds the log store from its parts."""

import os
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import asynccontextmanager
from functools import partial
from typing import Final

import anyio

from cronstable.api import EpochSeconds, Host, LogStore, LogWriter, Seconds
from cronstable_logs.bucket import Bucket
from cronstable_logs.connection import Connection
from cronstable_logs.folder import MIN_FILE_SIZE, Folder
from cronstable_logs.location import Location
from cronstable_logs.log_file import LogFile
from cronstable_logs.names import LogName
from cronstable_logs.reader import Reader
from cronstable_logs.retention import Limits
from cronstable_logs.settings import Remote, Settings
from cronstable_logs.spool import Spool
from cronstable_logs.upkeep import Health, Sweeper
from cronstable_logs.uploads import Uploads
from cronstable_logs.writers import Writers

SAVE_TIMEOUT: Final[Seconds] = 2.0
UPLOAD_TIMEOUT: Final[Seconds] = 2.5
"""Together, these are below the five seconds that the host gives a store to stop."""


class FileStore(Reader):
    """Implements ``LogStore`` and ``HasPlace``. ``find_problem`` returns ``problem``."""

    def __init__(
        self,
        host: Host,
        locations: Sequence[Location],
        label: str,
        writers: Writers,
        find_problem: Callable[[], str | None],
    ) -> None:
        super().__init__(host, locations, label, writers)
        self._find_problem = find_problem

    @property
    def problem(self) -> str | None:
        return self._find_problem()

    @property
    def place(self) -> str | None:
        return self._locations[-1].place

    def open(self, job: str, run_id: str, started_at: EpochSeconds) -> LogWriter:
        self.remember(name := LogName.of(job, run_id, started_at))
        return self._writers.open(name)


@asynccontextmanager
async def open_store(settings: Settings, host: Host) -> AsyncIterator[LogStore]:
    """The store's factory."""
    location = settings.location
    opened = (
        _open_folder(location, settings, host) if isinstance(location, str) else _open_url(location, settings, host)
    )
    async with opened as store:
        yield store


@asynccontextmanager
async def _open_folder(path: str, settings: Settings, host: Host) -> AsyncIterator[LogStore]:
    folder = Folder(lambda: path, host.ids.token(), host.fs)
    health = Health(host, folder, "logs-probe", None)
    sweeper = Sweeper(host, folder, _get_limits(settings), health, partial(_log_removal, host))
    writers = Writers(host, folder, settings.max_run_size, lambda name, file: _count(sweeper, file))

    def find_problem() -> str | None:
        error = writers.error or health.error
        return error and f"cannot write to {path}: {error}"

    async with anyio.create_task_group() as tasks:
        for part in (health, sweeper, writers):
            tasks.start_soon(part.run)
        yield FileStore(host, [folder], path, writers, find_problem)
        await writers.finish(SAVE_TIMEOUT + UPLOAD_TIMEOUT)
        tasks.cancel_scope.cancel()


@asynccontextmanager
async def _open_url(remote: Remote, settings: Settings, host: Host) -> AsyncIterator[LogStore]:
    connection, spool = Connection(host, remote), Spool(remote, os.environ)
    bucket, folder = Bucket(connection, host.ids.token()), Folder(spool.open)
    health = Health(host, bucket, "logs-probe-url", connection.refresh)
    sweeper = Sweeper(host, bucket, _get_limits(settings), health, partial(_log_removal, host))
    spool_health = Health(host, folder, "logs-probe", None)
    spool_sweeper = Sweeper(host, folder, Limits(None, remote.max_spool_size), spool_health, partial(_log_loss, host))
    uploads = Uploads(host, spool, bucket, health, sweeper)

    def on_saved(name: LogName, file: LogFile) -> None:
        _count(spool_sweeper, file)
        uploads.add(name, has_ended=file.has_ended)

    writers = Writers(host, folder, settings.max_run_size, on_saved)

    def find_problem() -> str | None:
        if error := writers.error or spool_health.error:
            return f"cannot write to {spool.label}: {error}"
        error = health.error or uploads.error
        return error and f"cannot upload to {remote.url}: {error}"

    try:
        async with anyio.create_task_group() as tasks:
            for part in (health, sweeper, spool_health, spool_sweeper, writers):
                tasks.start_soon(part.run)
            tasks.start_soon(uploads.run, writers.is_open)
            yield FileStore(host, [folder, bucket], remote.url, writers, find_problem)
            await writers.finish(SAVE_TIMEOUT)
            await uploads.finish(UPLOAD_TIMEOUT)
            tasks.cancel_scope.cancel()
    finally:
        spool.close()
        await connection.close()


def _get_limits(settings: Settings) -> Limits:
    return Limits(settings.keep, settings.max_size, settings.spares_newest)


def _count(sweeper: Sweeper, file: LogFile) -> None:
    if file.has_ended:
        sweeper.add(max(file.size, MIN_FILE_SIZE))


def _log_removal(host: Host, count: int) -> None:
    host.log.info("logs: removed %d log(s) to stay below logs.maxSize", count)


def _log_loss(host: Host, count: int) -> None:
    host.log.warning("logs: %d log(s) are lost: more than logs.maxSpoolSize waited for the upload", count)
