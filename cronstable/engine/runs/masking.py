"""Finds the secrets of a run, so that its output is masked before anything else gets it."""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from functools import cached_property, partial
from typing import Final, TypeAlias

import anyio
from attrs import define

from cronstable.config.envfile import EnvFileError, read_env_file
from cronstable.engine.journal.request import RunRequest
from cronstable.model.clock import Clock, Seconds
from cronstable.model.job import Json
from cronstable.model.redaction import Mask, find_secret_sources, is_secret_variable
from cronstable.plugin.contract.system import Threads
from cronstable.plugin.text_files import read_leniently
from cronstable.system.background_tasks import Work
from cronstable.system.bounded_dict import BoundedDict
from cronstable.system.shared_read import SharedRead

READ_TIMEOUT: Final[Seconds] = 5.0
READ_INTERVAL: Final[Seconds] = 1.0
"""How old a run's secrets may be when it writes output. A file may be rotated during the run."""
FILES_KEPT: Final = 1024

_File: TypeAlias = tuple[str, bool]
"""A path, and whether it is an env file."""
_Read: TypeAlias = SharedRead[list[str] | None]


@define(kw_only=True, eq=False, repr=False, slots=False)
class Secrets:
    """Reads the secrets of the configuration. ``start`` runs work in the background."""

    _list_sources: Callable[[], Iterable[Mapping[str, Json]]]
    _environ: Mapping[str, str]
    _threads: Threads
    _start: Callable[[Work], object]
    _clock: Clock

    def __attrs_post_init__(self) -> None:
        self._reads: dict[_File, _Read] = BoundedDict(FILES_KEPT)

    @cached_property
    def _inherited(self) -> list[str]:
        return _select_secrets(self._environ.items())

    def open(self, request: RunRequest) -> RunMask:
        """Return the mask of a run. Its files are read at once, because they may be rotated before the first line."""
        options = request.job.options
        sources = [*self._list_sources(), *find_secret_sources(options.raw)]
        files = {(path, False) for source in sources if isinstance(path := source.get("fromFile"), str)}
        files |= {(path, False) for _, path in options.secret_files}
        files |= set() if options.env_file is None else {(options.env_file, True)}
        values = [*self._inherited, *_select_secrets(options.environment)]
        values += (str(each.get("value") or self._environ.get(str(each.get("fromEnvVar")), "")) for each in sources)
        values += list_file_secrets(request)
        params = [request.variables.get(name, "") for name in options.secret_params]
        mask = RunMask(values, params, {file: self._share_read(file) for file in files}, self._clock)
        if files and (options.capture_stdout or options.capture_stderr):
            self._start(partial(mask.refresh, math.inf))
        return mask

    def _share_read(self, file: _File) -> _Read:
        if file not in self._reads:
            self._reads[file] = SharedRead(partial(self._read, file))
        return self._reads[file]

    async def _read(self, file: _File) -> list[str] | None:
        with suppress(OSError, EnvFileError):
            return await self._threads.run(partial(_read_file, *file), timeout=READ_TIMEOUT, lane="secrets")
        return None


class RunMask:
    """The secrets of one run: ``known`` masks all of them, and ``params`` only the secret parameters."""

    def __init__(self, values: list[str], params: list[str], files: dict[_File, _Read], clock: Clock) -> None:
        self.known, self.params = Mask([*values, *params]), Mask(params)
        self._files = files
        self._clock = clock
        self._read_at: float | None = None
        self._reading = anyio.Lock(fast_acquire=True) if files else None
        self.unreadable = ""
        """The path of a file that could not be read even once, so that the mask may lack its secrets."""

    async def refresh(self, max_age: Seconds = READ_INTERVAL) -> None:
        """Add the present content of the files, unless it is fresh. A file that fails is not read again."""
        if self._reading is None:
            return
        # The caller holds output that a cancellation must not lose. The reads have a timeout of their own.
        with anyio.CancelScope(shield=True):
            async with self._reading:
                if self._read_at is None or self._clock.now().boot >= self._read_at + max_age:
                    for file in tuple(self._files):
                        await self._add(file)
                    self._read_at = self._clock.now().boot

    async def _add(self, file: _File) -> None:
        if (found := await self._files[file].get()) is not None:
            self.known.add(found)
            return
        del self._files[file]
        if self._read_at is None:
            self.unreadable = file[0]


def list_file_secrets(request: RunRequest) -> list[str]:
    """Return the values that a runner has got from the job's secret files. The files may have changed since."""
    return [request.variables[name] for name, _ in request.job.options.secret_files if name in request.variables]


def _read_file(path: str, is_env_file: bool) -> list[str]:
    return _select_secrets(read_env_file(path).items()) if is_env_file else [read_leniently(path).strip()]


def _select_secrets(variables: Iterable[tuple[str, str]]) -> list[str]:
    return [value for name, value in variables if is_secret_variable(name, value)]
