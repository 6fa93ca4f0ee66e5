"""Finds the secrets of a run, so that its output and the words of its runner and reporters are masked at once."""

import math
from collections.abc import Callable, Iterable, Iterator, Mapping
from functools import cached_property, partial
from typing import Final, NamedTuple

import anyio
from attrs import define

from cronstable.config.envfile import EnvFileError, read_env_file
from cronstable.model.clock import Clock, Seconds
from cronstable.model.job import Job, JobOptions, Json, reads_stdout
from cronstable.model.printable import strip_controls
from cronstable.model.redaction import Mask, find_secret_sources
from cronstable.model.secret_names import is_secret_variable
from cronstable.plugin.contract.notifier import Message, Report
from cronstable.plugin.contract.system import Threads
from cronstable.system.connection import redact_urls
from cronstable.system.mounts import FILE_LANE
from cronstable.system.text_files import read_leniently
from cronstable_daemon.engine.memory.request import RunRequest
from cronstable_daemon.system.background_tasks import Work
from cronstable_daemon.system.shared_read import SharedRead

READ_TIMEOUT: Final[Seconds] = 5.0
READ_INTERVAL: Final[Seconds] = 1.0
"""How old a run's secrets may be when it writes output. A file may be rotated during the run."""
MAX_BUFFERED_BYTES: Final = 1 << 20
"""How much of a line that is passed on uncaptured may wait for its end."""
QUOTED_LENGTH: Final = 250
"""The characters that a reporter's error keeps from the end of the output that it quotes."""
MAY_BE_CUT_LENGTH: Final = 1000
"""From this length on, the quoted output may be only the end of what a program has written."""
_NO_OPTIONS: Final = JobOptions()


class _File(NamedTuple):
    """A file with secrets. An env file has variables, and any other file is one secret."""

    path: str
    is_env_file: bool = False


class _SecretFile:
    """Reads a file for all runs, and remembers its secrets for the time when it is deleted, emptied or unreadable."""

    def __init__(self, file: _File, threads: Threads) -> None:
        self._file = file
        self._threads = threads
        self.values: list[str] | None = None
        """The secrets that the file had last, or None if it has never been read."""
        self.read = SharedRead(self._read).get
        """Updates ``values``, and returns the type of the error if that fails."""

    async def _read(self) -> type[Exception] | None:
        lane = f"secrets{FILE_LANE}{self._file.path}"
        try:
            found = await self._threads.run(partial(_read_file, *self._file), timeout=READ_TIMEOUT, lane=lane)
        except (OSError, EnvFileError) as error:
            return type(error)
        if any(found) or self.values is None:
            self.values = found
        return None


@define(kw_only=True, eq=False, repr=False, slots=False)
class SecretReader:
    """Reads the secrets of the configuration. ``start`` runs work in the background."""

    _list_sources: Callable[[], Iterable[Mapping[str, Json]]]
    _environ: Mapping[str, str]
    _threads: Threads
    _start: Callable[[Work], object]
    _clock: Clock

    def __attrs_post_init__(self) -> None:
        self._files: dict[_File, _SecretFile] = {}

    @cached_property
    def _inherited(self) -> list[str]:
        return _select_secrets(self._environ.items())

    def load(self, jobs: Iterable[Job]) -> None:
        """Read the files of a new configuration, because one may be gone before the first run needs it."""
        files = _list_files(self._list_sources()).union(*(_list_job_files(job.options) for job in jobs))
        self._files = {file: self._find_file(file) for file in files}
        if files:
            self._start(self._read_files)

    async def _read_files(self) -> None:
        for file in tuple(self._files.values()):
            await file.read()

    def open(self, request: RunRequest) -> RunMask:
        """Return the mask of a run. Its files are read at once, because they may be rotated before the first line."""
        options = request.job.options
        params = [request.variables.get(name, "") for name in options.secret_params]
        mask = self._make_mask(request.job, partial(_list_given_secrets, request), params)
        if mask.has_files and (reads_stdout(options) or options.capture_stderr or params):
            self._start(partial(mask.refresh, math.inf))
        return mask

    async def mask_answer(self, message: Message, text: str) -> str:
        """Return what a reporter says about a message as one line, without secrets and without the paths of URLs.

        The lines after the first quote a program or a server. They are shortened only once they are masked.
        """
        job = message.job if isinstance(message, Report) else None
        mask = self._make_mask(job, list_given=list, params=[])
        await mask.refresh()
        is_cut = len(text) >= MAY_BE_CUT_LENGTH
        head, _, quoted = strip_controls(text).partition("\n")
        if quoted.strip() and mask.unreadable:
            quoted = f"its output is withheld, because {mask.unreadable} cannot be read"
        quoted = redact_urls(mask.apply(quoted, is_cut=is_cut), paths=True)
        quoted = " ".join(quoted.split())[-QUOTED_LENGTH:]
        head = redact_urls(mask.apply(head), paths=True)
        return f"{head}: {quoted}" if quoted else head

    def _make_mask(self, job: Job | None, list_given: Callable[[], list[str]], params: list[str]) -> RunMask:
        options = _NO_OPTIONS if job is None else job.options
        sources = list(self._list_sources())
        own = _list_job_files(options)
        files = {file: self._find_file(file) for file in _list_files(sources) | own}
        return RunMask(partial(self._list_values, job, sources, list_given), params, files, own, self._clock)

    def _list_values(
        self, job: Job | None, sources: Iterable[Mapping[str, Json]], list_given: Callable[[], list[str]]
    ) -> list[str]:
        """Return the secrets that are in no file."""
        values = [*self._inherited, *list_given()]
        sources = [*sources, *_find_job_sources(_NO_OPTIONS if job is None else job.options)]
        values += (str(each.get("value") or self._environ.get(str(each.get("fromEnvVar")), "")) for each in sources)
        if job is not None:
            values += _select_secrets(job.options.environment)
            values += (value for name, value in job.options.environment if name in job.options.masked_variables)
        if job is not None and job.runner is not None:
            values += _select_secrets(find_runner_variables(job.options.raw.get(job.runner)))
        return values

    def _find_file(self, file: _File) -> _SecretFile:
        if file not in self._files:
            self._files[file] = _SecretFile(file, self._threads)
        return self._files[file]


class RunMask:
    """The secrets of one run. ``apply`` masks all of them, and ``params`` only the secret parameters.

    ``list_values`` is called for the first text, because many runs write nothing. ``own`` has the job's own files.
    """

    def __init__(
        self,
        list_values: Callable[[], list[str]],
        params: list[str],
        files: dict[_File, _SecretFile],
        own: set[_File],
        clock: Clock,
    ) -> None:
        self._known = Mask(params)
        self.params = Mask(params)
        self._list_values: Callable[[], list[str]] | None = list_values
        self._files = files
        self._own = own
        self._clock = clock
        self._read_at: float | None = None
        self._reading = anyio.Lock(fast_acquire=True) if files else None
        self.unreadable = ""
        """The path of a file that this daemon has never been able to read, so that the mask may lack its secrets."""

    @property
    def has_files(self) -> bool:
        """True if some secrets must be read first."""
        return bool(self._files)

    def apply(self, text: str, *, start: int = 0, is_cut: bool = False, is_unfinished: bool = False) -> str:
        """Return the text without secrets. See ``Mask.apply``."""
        if text and self._list_values is not None:
            self._known.add(self._list_values())
            self._list_values = None
        return text and self._known.apply(text, start=start, is_cut=is_cut, is_unfinished=is_unfinished)

    async def apply_to_error(self, text: str) -> str:
        """Return a runner's error without secrets."""
        await self.refresh()
        return self.apply(text)

    async def refresh(self, max_age: Seconds = READ_INTERVAL) -> None:
        """Add the present content of the files, unless it is fresh. A file that hangs is not read again."""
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
        source = self._files[file]
        error = await source.read()
        if error is not None and issubclass(error, TimeoutError):
            del self._files[file]
        if source.values is not None:
            self._known.add(source.values)
        # No job can read a missing file. But another daemon may have given the job's own to this run.
        elif self._read_at is None and (file in self._own or error is not FileNotFoundError):
            self.unreadable = file.path


class MaskedRelay:
    """Masks a stream that is passed on without being captured, and ends its last line.

    It buffers an incomplete line, because that may end within a secret.
    """

    def __init__(self, mask: RunMask) -> None:
        self._mask = mask
        self._buffer = bytearray()

    async def feed(self, data: bytes) -> bytes:
        """Add bytes, and return those that may be passed on."""
        await self._mask.refresh()
        self._buffer += data
        if (end := data.rfind(b"\n")) >= 0:
            return self._take(len(self._buffer) - len(data) + end + 1)
        if len(self._buffer) <= MAX_BUFFERED_BYTES:
            return b""
        masked = self._take(len(self._buffer))
        self._buffer += masked[-MAX_BUFFERED_BYTES // 2 :]
        return masked[: -MAX_BUFFERED_BYTES // 2]

    def finish(self) -> bytes:
        """Return the last line, if it had no line ending. Without one, the next line of the log would join it."""
        return self._take(len(self._buffer)) + b"\n" if self._buffer else b""

    def _take(self, size: int) -> bytes:
        text = self._buffer[:size].decode("utf-8", "surrogateescape")
        del self._buffer[:size]
        return self._mask.apply(text).encode("utf-8", "surrogateescape")


def _list_files(sources: Iterable[Mapping[str, Json]]) -> set[_File]:
    paths = (source.get("fromFile") for source in sources)
    return {_File(path) for path in paths if isinstance(path, str)}


def _find_job_sources(options: JobOptions) -> Iterator[Mapping[str, Json]]:
    """Yield the secrets of a job's keys. The job can still print those of a reporter that it has dropped."""
    return find_secret_sources([options.raw, options.merged_hooks])


def _list_job_files(options: JobOptions) -> set[_File]:
    files = _list_files(_find_job_sources(options)) | {_File(path) for _, path in options.secret_files}
    if options.env_file is None:
        return files
    return files | {_File(options.env_file, is_env_file=True)}


def _list_given_secrets(request: RunRequest) -> list[str]:
    """Return the secrets among the variables of a request: those of plugins, of secret files and of parameters.

    The files may have changed since. A parameter that is not declared ``secret`` is none, as the history shows it.
    """
    options = request.job.options
    variables = request.variables
    declared = (*(name for name, _ in options.secret_files), *options.secret_params)
    params = options.params
    others = (pair for pair in variables.items() if pair[0] not in params)
    return [*(variables[name] for name in declared if name in variables), *_select_secrets(others)]


def find_runner_variables(value: object, *, is_env: bool = False) -> Iterator[tuple[str, str]]:
    """Yield the variables in each ``env`` or ``environment`` of a runner's section, as a mapping or as a list."""
    if isinstance(value, list | tuple):
        for entry in value:
            if is_env and isinstance(entry, Mapping):
                yield str(entry.get("name", entry.get("key"))), str(entry.get("value") or "")
            elif is_env and isinstance(entry, str):
                name, _, text = entry.partition("=")
                yield name, text
            else:
                yield from find_runner_variables(entry)
    elif isinstance(value, Mapping):
        for key, child in value.items():
            if is_env and isinstance(child, str | int):
                yield str(key), str(child)
            else:
                yield from find_runner_variables(child, is_env=key in ("env", "environment"))


def _read_file(path: str, is_env_file: bool) -> list[str]:
    return _select_secrets(read_env_file(path).items()) if is_env_file else [read_leniently(path).strip()]


def _select_secrets(variables: Iterable[tuple[str, str]]) -> list[str]:
    return [value for name, value in variables if is_secret_variable(name, value) or _is_proxy_login(name, value)]


def _is_proxy_login(name: str, value: str) -> bool:
    return name.lower().endswith("_proxy") and "@" in value
