"""Implements ``archiveOutput``: stores the output of runs in ``logs/<job>``, with secrets redacted."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Final

from anyio.abc import TaskGroup
from attrs import define

from cronstable.config import Config
from cronstable.config.current import Current
from cronstable.config.envfile import read_env_file
from cronstable.engine.journal.observer import RunObserver
from cronstable.engine.journal.recent_output import RecentOutput
from cronstable.engine.state.client import StateClient
from cronstable.engine.state.rules.records import WriteKind, make_stream_name
from cronstable.model.clock import Seconds
from cronstable.model.job import Job, Json
from cronstable.model.output import measure_output
from cronstable.model.redaction import find_secret_sources, is_secret_variable, redact
from cronstable.model.runs import LiveRun, RunKey, RunRecord
from cronstable.plugin.contract.host import Host
from cronstable.plugin.errors import NotDelivered
from cronstable.plugin.text_files import read_leniently
from cronstable.system.delivery_queue import DeliveryQueue

MAX_ARCHIVED_BYTES: Final = 384 * 1024
"""The most bytes archived per output stream of a run. The end is kept, because it shows how the run went."""
READ_TIMEOUT: Final[Seconds] = 10.0


@define(kw_only=True, eq=False, repr=False, slots=False)
class Archive(RunObserver):
    """Archives the output of finished runs. Output is not stored if the secrets to redact cannot be read."""

    _tasks: TaskGroup
    _state: StateClient
    _host: Host
    _current: Current
    _output: RecentOutput
    _environ: Mapping[str, str]

    def __attrs_post_init__(self) -> None:
        self._threads = self._host.threads
        self._queue = DeliveryQueue("archived output", tasks=self._tasks, log=self._host.log, deadline=READ_TIMEOUT + 1)
        self._secrets_at_start: dict[str, frozenset[str] | None] = {}
        self._live: dict[str, tuple[Job, int]] = {}  # by run id: the job, and the last line that was prepared

    async def finish(self) -> None:
        """Wait briefly for queued output at shutdown."""
        await self._queue.finish()

    def on_started(self, job: Job, run: LiveRun) -> None:
        """Read the run's secrets now, because they may be rotated before it ends."""
        if not (self._state.configured and job.options.archive_output):
            return
        self._live[run.key.run_id] = (job, 0)
        if job.options.redact_archived_secrets:
            self._secrets_at_start[run.key.run_id] = None
            self._queue.submit(job.name, lambda: self._remember_secrets(job, run.key.run_id))

    def on_adopted(self, job: Job, run: LiveRun) -> None:
        if not run.pid:
            self.on_started(job, run)

    def on_ended(self, job: Job, key: RunKey, record: RunRecord | None) -> None:
        """Queue the captured output for archiving."""
        self._live.pop(key.run_id, None)
        captured = record is not None and (record.stdout is not None or record.stderr is not None)
        if record is not None and captured and self._state.configured and job.options.archive_output:
            self._queue.submit(job.name, lambda: self._store(job, record), measure_output(record))
        else:
            self._secrets_at_start.pop(key.run_id, None)

    async def prepare_partial(self, run_id: str) -> Mapping[str, str]:
        """Return an active run's redacted output by stream. It is empty if nothing is new or nothing may be stored."""
        job, prepared = self._live.get(run_id, (None, 0))
        lines = () if job is None else self._output.get_live_lines(run_id)
        if job is None or not job.options.save_limit or not lines or (last := lines[-1].number) == prepared:
            return {}
        streams = {line.stream for line in lines}
        texts = {name: "".join(f"{line.text}\n" for line in lines if line.stream == name) for name in streams}
        try:
            texts = await self._redact(job, texts, self._secrets_at_start.get(run_id))
        except Exception:  # noqa: BLE001 - the same failure is logged when the finished run is archived
            return {}
        if run_id in self._live:
            self._live[run_id] = (job, last)
        return texts

    async def find_secrets(self, job: Job, run_id: str) -> frozenset[str]:
        """Return the values to mask in a run's output, even if the job archives none. Raise if they cannot be read."""
        return (self._secrets_at_start.get(run_id) or frozenset()) | await self._read_secrets(job)

    async def _remember_secrets(self, job: Job, run_id: str) -> None:
        self._secrets_at_start[run_id] = await self._read_secrets(job)

    async def _read_secrets(self, job: Job) -> frozenset[str]:
        secrets = _find_secrets(self._current.config, job, self._environ)  # a generator, so the thread reads the files
        return await self._threads.run(lambda: frozenset(secrets), timeout=READ_TIMEOUT, lane="archive")

    async def _redact(self, job: Job, texts: dict[str, str], at_start: frozenset[str] | None) -> dict[str, str]:
        if not job.options.redact_archived_secrets:
            return texts
        if at_start is None:
            raise NotDelivered("the secrets of a run could not be looked up when it started")
        known = at_start | await self._read_secrets(job)
        return await self._threads.run(
            lambda: {name: redact(text, known) for name, text in texts.items()}, timeout=READ_TIMEOUT, lane="archive"
        )

    async def _store(self, job: Job, record: RunRecord) -> None:
        policy = self._state.policy
        streams = {"stdout": record.stdout, "stderr": record.stderr}
        texts = {name: text for name, text in streams.items() if text is not None}
        at_start = self._secrets_at_start.pop(record.key.run_id, frozenset())
        texts = await self._redact(job, texts, at_start)
        data: dict[str, Json] = {"runId": record.key.run_id, "finishedAt": record.finished_at}
        for name, text in texts.items():
            data[name] = keep_tail(text)
        keep = policy.max_runs_per_job if policy is not None else None
        self._state.write(WriteKind.LOG, make_stream_name("logs", job.name), data, keep=keep)


def keep_tail(text: str) -> str:
    """Truncate ``text`` from the front to fit a record, and note how much was discarded."""
    # Records are ASCII JSON, in which another character takes up to twelve bytes.
    size = len(text) if text.isascii() else len(text) * 12
    if size <= MAX_ARCHIVED_BYTES:
        return text
    kept = text[-(MAX_ARCHIVED_BYTES * len(text) // size) :]
    return f"[.... {len(text) - len(kept)} characters discarded ...]\n{kept}"


def _find_secrets(config: Config, job: Job, environ: Mapping[str, str]) -> Iterator[str]:
    """Yield the secrets in the configuration's sections, in this job's keys and in its secret-looking variables."""
    cluster = config.cluster.section if config.cluster is not None else {}
    state = config.state.section if config.state is not None else {}
    for source in find_secret_sources([config.sections, cluster, state, job.options.raw]):
        if isinstance(value := source.get("value"), str):
            yield value
        elif isinstance(path := source.get("fromFile"), str):
            yield read_leniently(path).strip()
        elif isinstance(name := source.get("fromEnvVar"), str):
            yield environ.get(name, "")
    variables = list(environ.items())
    if job.options.env_file is not None:
        variables += read_env_file(job.options.env_file).items()
    variables += job.options.environment
    yield from (value for name, value in variables if is_secret_variable(name, value))
