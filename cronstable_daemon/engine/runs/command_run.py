"""One run of a job's command, from its plan to its record."""

from collections.abc import Callable

from cronstable.model.end_cause import EndCause, EndKind
from cronstable.model.runs import EXECUTION_TIMEOUT, LAUNCH_FAILED, LiveRun, Outcome, RunRecord
from cronstable.plugin.contract.runner import RunEnd, StartRefused
from cronstable_daemon.engine.memory.request import RunRequest
from cronstable_daemon.engine.runs.command import EXIT_CODE_LOST, CancelledBeforeSpawn, CommandRunner, RunTools
from cronstable_daemon.engine.runs.rules.outcome import make_timeout_cause
from cronstable_daemon.engine.runs.supervisor import RunSupervisor, RunVerdict
from cronstable_daemon.model.log_fields import about_run


class CommandRun:
    """Connects a ``CommandRunner`` with its supervisor. Nothing shows before ``execute``, so it may be dropped."""

    def __init__(self, request: RunRequest, tools: RunTools) -> None:
        self._request = request
        self._log = tools.log
        mask = tools.secrets.open(request)
        self._runner = CommandRunner(request, tools, mask)
        self._supervisor = RunSupervisor(
            self._runner, request, tools.clock, tools.sink, mask, tools.log, cancel_nowait=self._runner.cancel_nowait
        )

    async def plan(self) -> None:
        """Prepare the spawn early. Without this call, ``execute`` does so."""
        await self._runner.plan()

    async def execute(self, on_started: Callable[[LiveRun], None], permit: Callable[[], None]) -> RunRecord:
        """Run the command once and return the record. Failures of the command are recorded, not raised.

        ``on_started`` is called when the process runs. An exception from ``permit`` prevents the spawn and propagates.
        Cancelling this coroutine kills all processes of the run.
        """
        request, runner = self._request, self._runner
        try:
            handle = await runner.spawn(request.variables, permit, on_started)
            end = await self._supervisor.follow(handle, request.job.options.execution_timeout)
        except CancelledBeforeSpawn:
            result = RunVerdict(Outcome.CANCELLED, None, request.cancellation.cause)
        except StartRefused as error:
            result = self._fail_launch(str(error))
        else:
            result = self._judge(None if end is EXIT_CODE_LOST else end)
        return self._supervisor.make_record(result, runner.started, runner.ended)

    def _judge(self, end: RunEnd | None) -> RunVerdict:
        request, runner, supervisor = self._request, self._runner, self._supervisor
        if runner.start_error is not None:
            return self._fail_launch(runner.start_error)
        if runner.was_signalled and supervisor.timed_out:
            detail = "" if runner.awaited is None else f", with no answer from {runner.awaited}"
            cause = make_timeout_cause(request.job.options.execution_timeout or 0, detail)
            return supervisor.judge(RunEnd(EXECUTION_TIMEOUT), cause)
        if runner.was_signalled:
            return RunVerdict(Outcome.CANCELLED, None if end is None else end.exit_code, request.cancellation.cause)
        if end is None:
            return RunVerdict(Outcome.UNKNOWN, None, EndCause.parse(EXIT_CODE_LOST.failure))
        return supervisor.judge(end)

    def _fail_launch(self, error: str) -> RunVerdict:
        self._log.error("job %s: launch failed: %s", self._request.job.name, error, extra=about_run(self._request.key))
        return self._supervisor.judge(RunEnd(LAUNCH_FAILED), EndCause(EndKind.LAUNCH_FAILED, error))
