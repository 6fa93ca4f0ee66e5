"""Runs a job as one Celery task. The handle is the task id."""

import hashlib
import math
from collections.abc import Callable, Mapping
from typing import Final

from cronstable.api import (
    Host,
    InvalidSettings,
    Occurrence,
    RunEnd,
    RunnerUnavailable,
    Seconds,
    StartRefused,
    StartRequest,
    WriteOutput,
)
from cronstable_celery.engines import Engine
from cronstable_celery.messages import Describe, Publish, Read, Record, Reply, Request, Revoke, Target
from cronstable_celery.poller import Question
from cronstable_celery.settings import CelerySettings, find_url_mistake

ACCEPTED: Final = "/accepted"
"""Ends the handle of a task that stores no result. Its run is over once the broker has the task."""
KEEP_MARGIN: Final[Seconds] = 60.0
"""A task's first record outlasts ``lostAfter`` by this time, in which the workers are asked."""
MAX_KEEP: Final[Seconds] = 365 * 86_400.0

_TEXTS: Final = ("JOB_NAME", "OCCURRENCE_ID", "SCHEDULED_AT", "SCHEDULED_DATE", "TIMEZONE", "RUN_ID", "NODE")
_HEADERS: Final[Mapping[str, type]] = {
    **{f"CRONSTABLE_{name}": str for name in _TEXTS},
    **{f"CRONSTABLE_{name}": int for name in ("ATTEMPT", "CATCHUP", "FENCE")},
    "TRACEPARENT": str,
    "TRACESTATE": str,
}


def make_task_id(occurrence: Occurrence) -> str:
    """Return the task id of an attempt. It has the form of a UUID, which some result backends and tools expect."""
    digits = hashlib.sha256(f"{occurrence.id}/{occurrence.attempt}".encode()).hexdigest()
    return f"{digits[:8]}-{digits[8:12]}-{digits[12:16]}-{digits[16:20]}-{digits[20:32]}"


class CeleryRunner:
    """One run."""

    def __init__(self, settings: CelerySettings, host: Host, get_engine: Callable[[Target], Engine]) -> None:
        self._settings = settings
        self._host = host
        self._get_engine = get_engine
        self._patience: Seconds = settings.options.get("countdown", 0) + settings.lost_after
        self._overdue_at = host.clock.now().boot + self._patience
        self._unconfirmed = False
        self._lost: Record | None = None
        self._revoked: dict[str, Revoke] = {}
        self._questions: dict[str, Question] = {}

    async def warm_up(self) -> None:
        """Start the client process, which imports Celery and the app."""
        (await self._choose_engine(RunnerUnavailable)).client.warm_up()

    async def start(self, request: StartRequest) -> str:
        """Publish the task once."""
        settings, task_id, variables = self._settings, make_task_id(request.occurrence), request.variables
        headers = {name.lower(): kind(variables[name]) for name, kind in _HEADERS.items() if name in variables}
        if request.params:
            headers["cronstable_params"] = dict(request.params)
        options = {**settings.options, "headers": {**settings.options.get("headers", {}), **headers}}
        engine = await self._choose_engine(StartRefused)
        self._unconfirmed = True
        keep = math.ceil(min(self._patience + KEEP_MARGIN, MAX_KEEP))
        reply = await engine.client.call(Publish(task_id, settings.task, settings.args, settings.kwargs, options, keep))
        if reply.error is not None:
            raise (RunnerUnavailable if reply.in_doubt else StartRefused)(reply.error)
        self._unconfirmed = False
        if reply.stores_result:
            return task_id
        if settings.app and not options.get("ignore_result") and settings.task not in engine.unfollowed:
            engine.unfollowed.add(settings.task)
            self._host.log.warning(
                "Celery task %s stores no result, so its runs end when the broker accepts it; "
                "executionTimeout, concurrencyPolicy and onLeaseLost do not reach the task",
                settings.task,
            )
        return task_id + ACCEPTED

    async def follow(self, handle: str, write: WriteOutput) -> RunEnd:
        """Wait for the result. The return value is the run's stdout, and a traceback is its stderr.

        Once the task is lost, each call only reads its record. Questions to the workers would delay other tasks.
        """
        if handle.endswith(ACCEPTED):
            return RunEnd()
        if self._lost is None:
            engine = await self._choose_engine(RunnerUnavailable)
            record = await engine.poller.wait(handle, self._settings.lost_after, self._overdue_at, self._revoked)
        else:
            found = await self._read(handle)
            record = found if found and found.end else self._lost
        if record.stdout:
            await write("stdout", record.stdout.encode())
        if record.stderr:
            await write("stderr", record.stderr.encode())
        assert record.end is not None
        if record.end.lost:
            self._lost = record
        return record.end

    async def cancel(self, handle: str, grace: Seconds) -> None:
        """Revoke the task. A worker forgets a task after the first signal, so SIGKILL cannot follow SIGTERM."""
        self._revoked[handle] = Revoke(handle.removesuffix(ACCEPTED), "SIGTERM" if grace else "SIGKILL")
        await self._call(self._revoked[handle])

    async def is_run_alive(self, handle: str) -> bool:
        """Ask the workers, unless the task has a result or was lost. They have denied a lost task several times."""
        if self._lost is not None:
            return False
        record = await self._read(handle)
        if record is not None and record.end is not None:
            return False
        is_located = await self._ask_workers(handle)
        self._questions.pop(handle, None)
        return is_located

    async def find(self, occurrence: Occurrence) -> str | None:
        """Look for the task's record in the result backend. If it has none, ask the workers."""
        task_id = make_task_id(occurrence)
        handle = await self._find(task_id)
        # A call that times out keeps its question. Asking again would hold up the client, and with it the next call.
        self._questions.pop(task_id, None)
        return handle

    async def _find(self, task_id: str) -> str | None:
        record = await self._read(task_id)
        if self._unconfirmed:
            # The first record is written before the publish, so it cannot confirm a publish that failed.
            return task_id if record is not None and record.received else None
        # The record is read again, because a worker forgets a task when it ends.
        if record is None and not await self._ask_workers(task_id) and await self._read(task_id) is None:
            return None
        reply = await self._call(Describe(self._settings.task, self._settings.options))
        return task_id if reply.stores_result else task_id + ACCEPTED

    async def _read(self, task_id: str) -> Record | None:
        return (await self._call(Read([task_id]))).records.get(task_id)

    async def _ask_workers(self, task_id: str) -> bool:
        """Return True if a worker has the task."""
        if task_id not in self._questions:
            self._questions[task_id] = (await self._choose_engine(RunnerUnavailable)).poller.ask_for(task_id)
        await self._questions[task_id].done.wait()
        reply = self._questions[task_id].reply
        if reply.error is not None:
            del self._questions[task_id]
            raise RunnerUnavailable(reply.error)
        return task_id in reply.located

    async def _call(self, request: Request) -> Reply:
        reply = await (await self._choose_engine(RunnerUnavailable)).client.call(request)
        if reply.error is not None:
            raise RunnerUnavailable(reply.error)
        return reply

    async def _choose_engine(self, failure: type[Exception]) -> Engine:
        """Read the secrets and return their engine. A rotated secret leads to a new one."""
        settings, urls = self._settings, {}
        for key, source in settings.urls.items():
            try:
                urls[key] = (await source.reveal(self._host)).strip()
            except InvalidSettings as error:
                raise failure(f"`{key}`: {error}") from None
            if source.value is None and (mistake := find_url_mistake(urls[key])):
                raise failure(f"`{key}` {mistake}")
        return self._get_engine(Target(settings.app, urls.get("broker"), urls.get("resultBackend"), settings.tls))
