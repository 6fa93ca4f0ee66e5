"""Implements ``archiveOutput``: stores the output of runs in ``logs/<job>``."""

import json
from collections.abc import Mapping
from typing import Final

from msgspec import Struct

from cronstable.model.job import Job, Json, only_shows_stdout
from cronstable.model.output import WITHHELD, choose_output
from cronstable.model.runs import LiveRun, RunKey, RunRecord
from cronstable_daemon.engine.memory.observer import RunObserver
from cronstable_daemon.engine.memory.recent_output import RecentOutput
from cronstable_daemon.engine.state.client import StateClient
from cronstable_daemon.engine.state.rules.records import WriteKind, make_stream_name

MAX_ARCHIVED_BYTES: Final = 384 * 1024
"""The most bytes archived per output stream of a run. The end is kept, because it shows how the run went."""


class Archive(RunObserver):
    """Archives the output of finished runs."""

    def __init__(self, *, state: StateClient, output: RecentOutput) -> None:
        self._state = state
        self._output = output
        self._prepared: dict[str, int] = {}  # by the id of an active run: the last line that was prepared
        self._without_stdout: set[str] = set()  # the ids of the active runs whose stdout is only shown

    def on_started(self, job: Job, run: LiveRun) -> None:
        if self._state.configured and job.options.archive_output and job.options.save_limit:
            self._prepared[run.key.run_id] = 0
            if only_shows_stdout(job.options):
                self._without_stdout.add(run.key.run_id)

    def on_adopted(self, job: Job, run: LiveRun) -> None:
        if not run.pid:
            self.on_started(job, run)

    def on_ended(self, job: Job, key: RunKey, record: RunRecord | None) -> None:
        """Queue the captured output for the store."""
        self._prepared.pop(key.run_id, None)
        self._without_stdout.discard(key.run_id)
        if record is None or not (self._state.configured and job.options.archive_output):
            return
        record = choose_output(record, is_masked=job.options.redact_archived_secrets)
        policy = self._state.policy
        streams = (("stdout", record.stdout), ("stderr", record.stderr))
        texts = {name: keep_tail(text) for name, text in streams if text is not None}
        if texts and WITHHELD not in texts.values():
            data: dict[str, Json] = {"runId": key.run_id, "finishedAt": record.finished_at, **texts}
            keep = policy.max_runs_per_job if policy is not None else None
            self._state.write(WriteKind.LOG, make_stream_name("logs", job.name), data, keep=keep)

    def prepare_partial(self, run_id: str) -> Mapping[str, str]:
        """Return an active run's output by stream. It is empty if nothing is new or nothing may be stored."""
        lines = self._output.get_live_lines(run_id) if run_id in self._prepared else ()
        if not lines or lines[-1].number == self._prepared[run_id]:
            return {}
        self._prepared[run_id] = lines[-1].number
        streams = {line.stream for line in lines}
        if run_id in self._without_stdout:
            streams.discard("stdout")
        output = {}
        for stream in streams:
            output[stream] = "".join(f"{line.text}\n" for line in lines if line.stream == stream)
        return output


class ArchivedRun(Struct, rename="camel"):
    """A record of the archive. ``interrupted``: it has only the output that a run list had."""

    run_id: str
    finished_at: float = 0.0
    stdout: str | None = None
    stderr: str | None = None
    interrupted: bool = False


def keep_tail(text: str) -> str:
    """Truncate ``text`` from the front to fit a record, and note how much was discarded."""
    kept = text[-MAX_ARCHIVED_BYTES:]
    # Records are ASCII JSON, in which a quote, an escape or an emoji takes up to twelve bytes.
    while (size := len(json.dumps(kept)) - 2) > MAX_ARCHIVED_BYTES:
        fitting = len(kept) * MAX_ARCHIVED_BYTES // size * 99 // 100  # an estimate, with a margin of 1 %
        kept = kept[-fitting:]
    return text if len(kept) == len(text) else f"[.... {len(text) - len(kept)} characters discarded ...]\n{kept}"
