"""Protects the host from a plugin's runner: limits its calls, repeats them in an outage and hides its error texts."""

from collections import Counter
from contextlib import suppress
from typing import Final, Literal

import anyio

from cronstable.model.clock import Seconds
from cronstable.plugin.bugs import Bug, describe_bug, suppress_plugin_errors
from cronstable.plugin.contract.host import Host
from cronstable.plugin.contract.runner import (
    Occurrence,
    RunEnd,
    Runner,
    RunnerUnavailable,
    StartRefused,
    StartRequest,
    SupportsDiscard,
    SupportsLiveness,
    WriteOutput,
)
from cronstable_daemon.engine.memory.request import START_TIMEOUT, RunRequest
from cronstable_daemon.engine.runs.masking import SecretReader
from cronstable_daemon.model.log_fields import about_run

START_TRIES: Final = 3
CALL_TIMEOUT: Final[Seconds] = 5.0
DISCARD_TIMEOUT: Final[Seconds] = 30.0
RETRY_DELAY: Final[Seconds] = 2.0


def _describe(error: Exception) -> Bug:
    """Describe a runner's error. Only the texts of the protocol's own errors are known to hold no secret."""
    if isinstance(error, RunnerUnavailable | StartRefused):
        return Bug(str(error), place=None)
    if isinstance(error, OSError):
        return Bug("no answer in time" if isinstance(error, TimeoutError) else type(error).__name__, place=None)
    return describe_bug(error, with_text=False)


async def _drop_output(stream: str, data: bytes) -> None:
    await anyio.lowlevel.checkpoint()


class GuardedRunner:
    """A ``Runner`` that wraps the runner of one run. It raises only ``StartRefused`` and ``RunnerUnavailable``."""

    def __init__(self, runner: Runner, run: RunRequest, host: Host, secrets: SecretReader, *, idempotent: bool) -> None:
        self._runner = runner
        self._run = run
        self._host = host
        self._secrets = secrets
        self._tries = START_TRIES if idempotent else 1
        self._warned = False
        self._logged_bugs: set[Bug] = set()
        self._late_end: RunEnd | None = None
        self.has_accepted_cancel = False
        self.bytes_written = 0

    async def start(self, request: StartRequest) -> str:
        """Start the run. Repeat an unconfirmed start if that is safe, and finally look the run up."""
        unconfirmed = None
        for left in reversed(range(self._tries)):
            try:
                with anyio.fail_after(START_TIMEOUT):
                    return await self._runner.start(request)
            except Exception as error:
                # A refusal says nothing about an earlier try.
                if isinstance(error, StartRefused) and unconfirmed is None:
                    raise
                unconfirmed = self._summarize(error)
            if left:
                await self._host.clock.sleep(RETRY_DELAY)
            if self._run.cancellation.requested:
                break
        with suppress(RunnerUnavailable):
            if (handle := await self.find(request.occurrence)) is not None:
                return handle
        name = self._run.job.runner
        raise RunnerUnavailable(f"{name} did not confirm the start ({unconfirmed}); the run may have started")

    async def follow(self, handle: str, write: WriteOutput) -> RunEnd:
        """Follow the run through outages. Output that the runner writes a second time is dropped."""
        written = Counter[str]()
        position = Counter[str]()

        async def write_new(stream: Literal["stdout", "stderr"], data: bytes) -> None:
            new = data[written[stream] - position[stream] :]
            position[stream] += len(data)
            written[stream] += len(new)
            self.bytes_written += len(new)
            await write(stream, new)

        if self._late_end is not None:
            with suppress_plugin_errors():  # Only the output is still needed.
                await self._runner.follow(handle, write_new)
            return self._late_end
        while True:
            position.clear()
            try:
                return await self._runner.follow(handle, write_new)
            except OSError as error:
                await self.wait_after(error)
            except Exception as error:  # noqa: BLE001 - a plugin can raise anything
                return RunEnd(1, f"the runner {self._run.job.runner} failed: {self._summarize(error)}")

    async def has_result(self, handle: str) -> bool:
        """Return True if the engine has the end of a lost run. The runner may wait for that end."""
        with suppress_plugin_errors():
            if not (end := await self._runner.follow(handle, _drop_output)).lost:
                self._late_end = end
        return self._late_end is not None

    @property
    def supports_liveness(self) -> bool:
        """Whether ``is_run_alive`` can have an answer."""
        return isinstance(self._runner, SupportsLiveness)

    async def is_run_alive(self, handle: str) -> bool | None:
        """Ask the engine once whether the run still works. Return None if it does not say."""
        if handle and isinstance(self._runner, SupportsLiveness):
            with anyio.move_on_after(CALL_TIMEOUT), suppress_plugin_errors():
                return await self._runner.is_run_alive(handle)
        return None

    @property
    def supports_discard(self) -> bool:
        """Whether ``discard_output`` does anything."""
        return isinstance(self._runner, SupportsDiscard)

    async def discard_output(self, handle: str) -> None:
        """Tell the engine once that a run's output is no longer needed."""
        if isinstance(self._runner, SupportsDiscard):
            with anyio.move_on_after(DISCARD_TIMEOUT), suppress_plugin_errors():
                await self._runner.discard_output(handle)

    async def cancel(self, handle: str, grace: Seconds) -> None:
        """Repeat the request until the engine accepts it."""
        while True:
            try:
                with anyio.fail_after(CALL_TIMEOUT):
                    await self._runner.cancel(handle, grace)
                self.has_accepted_cancel = True
                return
            except Exception as error:  # noqa: BLE001 - a plugin can raise anything
                await self.wait_after(error)

    async def find(self, occurrence: Occurrence) -> str | None:
        """Ask the engine once for the run's handle."""
        try:
            with anyio.fail_after(CALL_TIMEOUT):
                return await self._runner.find(occurrence)
        except Exception as error:  # noqa: BLE001 - a plugin can raise anything
            raise RunnerUnavailable(self._summarize(error)) from None

    def _summarize(self, error: Exception) -> str:
        """Describe an error for the run's result. The place of a bug goes only to the log, once for each run."""
        bug = _describe(error)
        if bug.place is not None and bug not in self._logged_bugs:
            self._logged_bugs.add(bug)
            self._host.log.error("job %s: a bug in the runner %s: %s", self._run.job.name, self._run.job.runner, bug)
        return bug.summary

    async def wait_after(self, error: Exception) -> None:
        """Wait before the next try. Only the run's first outage is logged."""
        if not self._warned:
            self._warned = True
            job = self._run.job
            message = "job %s: %s is unavailable, trying again: %s (run %s)"
            reason = await self._secrets.open(self._run).apply_to_error(str(_describe(error)))
            self._host.log.warning(
                message, job.name, job.runner, reason, self._run.key.run_id, extra=about_run(self._run.key)
            )
        await self._host.clock.sleep(RETRY_DELAY)
