"""Starts a run on the first host that takes it, and follows, finds and cancels it there."""

from __future__ import annotations

import math
from collections.abc import Awaitable
from typing import Final, TypeVar

import anyio

from cronstable.api import (
    Host,
    JobOptions,
    Occurrence,
    RunEnd,
    RunnerUnavailable,
    Seconds,
    StartRefused,
    StartRequest,
    WriteOutput,
)
from cronstable_ssh.connection import Connection, shorten
from cronstable_ssh.logins import Logins, Unanswered
from cronstable_ssh.protocol import Handle, format_command, format_request, parse_result
from cronstable_ssh.settings import Settings

T = TypeVar("T")

START_TIMEOUT: Final[Seconds] = 28.0
FIND_TIMEOUT: Final[Seconds] = 4.5
"""These two are below the daemon's limits, so that the runner can give its reasons."""
LOGIN_TIMEOUT: Final[Seconds] = 7.0
"""How long a host may be silent before a start goes on to the next."""
LAST_LOGIN_TIMEOUT: Final[Seconds] = 20.0
"""The same if there is no other host to ask."""
REQUEST_TIMEOUT: Final[Seconds] = 120.0
"""The limit of any login but a start's, with its wait behind other logins."""
MAX_HEARTBEAT: Final = 15
MAX_GRACE: Final[Seconds] = 1e9
"""A far longer one would overflow the arithmetic of a shell."""


class _Question:
    """A request with an answer of one line. It has its own task, because a login can outlast the daemon's call."""

    def __init__(self) -> None:
        self.done = anyio.Event()
        self.word = ""  # blank without an answer
        self.text = ""  # the rest of the answer, or why there is none


class SshRunner:
    """The ``Runner`` of one run."""

    def __init__(self, settings: Settings, host: Host, logins: Logins) -> None:
        self._settings = settings
        self._host = host
        self._logins = logins
        self._heartbeat = math.ceil(min(settings.lost_after / 5, MAX_HEARTBEAT))
        self._created_at = self._heard_at = self._now()
        self._connections: dict[Handle, Connection] = {}  # from the start, until ``follow`` takes it
        self._questions: dict[bytes, _Question] = {}
        self._answered: set[str] = set()  # the hosts whose shell has answered, so their key has no forced command
        self._barred: dict[str, str] = {}  # the hosts that get no further login, and why
        self._lost: RunEnd | None = None

    def _now(self) -> float:
        return self._host.clock.now().boot

    async def start(self, request: StartRequest) -> str:
        """Try the hosts in order. Each further attempt begins one host later."""
        occurrence, hosts, log = request.occurrence, self._settings.hosts, self._host.log
        command = format_command(self._settings.argv, request.variables)
        first, deadline = occurrence.attempt % len(hosts), self._now() + START_TIMEOUT
        run_id = request.variables.get("CRONSTABLE_RUN_ID")
        reasons: list[str] = []
        for target in hosts[first:] + hosts[:first]:
            run = Handle.of(target, occurrence, shorten(f"passed over {'; '.join(reasons)}") if reasons else "")
            timeout = LAST_LOGIN_TIMEOUT if target == hosts[first - 1] else LOGIN_TIMEOUT
            try:
                await self._start_on(run, command, request.options, timeout, deadline)
            except StartRefused as error:
                reasons.append(f"{target}: {error}")
                log.warning("job %s: passed over %s (run %s)", occurrence.job, reasons[-1], run_id)
            except BaseException:
                # The daemon calls ``find`` next, which could only run a forced command or find another daemon's run.
                self._barred = dict.fromkeys(hosts, "the start was not confirmed")
                raise
            else:
                log.info("job %s: sent to %s (run %s)", occurrence.job, target, run_id)
                return str(run)
        raise StartRefused(f"no host took the run: {'; '.join(reasons)}")

    async def _start_on(self, run: Handle, command: str, job: JobOptions, timeout: Seconds, deadline: float) -> None:
        """Send the start. If the host does not confirm it, ``follow`` learns whether it has arrived."""
        try:
            connection = await self._log_in(run.target, timeout, deadline - self._now())
        except Unanswered:
            raise
        except RunnerUnavailable as error:
            raise StartRefused(str(error)) from None
        word = text = ""
        try:
            # The daemon may have been frozen, and another leader may have dealt with this run.
            if (left := deadline - self._now()) <= 0:
                raise StartRefused("the time for the start ran out")
            cleans = "yes" if self._logins.take_cleanup(run.target, self._settings.config_file) else "no"
            arguments = (command, _list_streams(job), run.note, math.ceil(left), cleans, self._heartbeat)
            self._heard_at = self._now()
            with anyio.move_on_after(left):
                await connection.send(format_request("start", run, *arguments))
                word, text = await connection.expect("started", "refused", "exists")
        finally:
            if word != "started":
                await self._logins.close(connection)
        if word == "started":
            self._connections[run] = connection
        elif word == "refused":
            raise StartRefused(text)
        elif word == "exists":
            raise RunnerUnavailable(
                f"another daemon has started this occurrence on {run.target}; "
                "two clusters with a job of the same name need separate accounts"
            )

    async def follow(self, handle: str, write: WriteOutput) -> RunEnd:
        """Follow the run on one connection. After a break, the daemon calls this again."""
        if (run := Handle.parse(handle)) is None:
            return RunEnd(1, "the run's handle names no host", interrupted=True)
        if self._lost is not None:
            return self._lost
        heard_at, connection = self._heard_at, self._connections.pop(run, None)
        is_new_login = connection is None
        try:
            connection = connection or await self._send(run, format_request("follow", run, self._heartbeat))
            end = await self._read_run(run.target, connection, write)
            await connection.wait()
        except RunnerUnavailable as error:
            # Only a new login shows that the host is silent. The daemon itself may have been frozen.
            if is_new_login and self._heard_at == heard_at and self._is_silent_for_too_long():
                cause = f"{run.target} was silent for {self._settings.lost_after:g} s ({error})"
                return RunEnd(1, cause, lost=True, missing_output=f"the rest is on {run.target}, in ~/{run.folder}")
            raise RunnerUnavailable(f"{run.target}: {error}") from None
        finally:
            if connection is not None:
                await self._logins.close(connection)
        if end.lost and self._now() - self._created_at > 2 * START_TIMEOUT:
            # No start can still be on its way, so the daemon's questions of the next day need no logins.
            self._lost = end
        return end

    async def _read_run(self, target: str, connection: Connection, write: WriteOutput) -> RunEnd:
        words, is_shortened = ("stdout", "stderr", "alive", "shortened", "ended", "lost", "unknown"), False
        while True:
            word, text = await self._in_time(connection.expect(*words))
            if not word:
                raise RunnerUnavailable(await connection.read_error())
            self._heard_at = self._now()
            match word:
                case "stdout" | "stderr" if text.isdecimal():
                    left = int(text)
                    while left and (data := await self._in_time(connection.receive(left))):
                        await write("stdout" if word == "stdout" else "stderr", data)
                        left, self._heard_at = left - len(data), self._now()
                case "shortened":
                    is_shortened = True
                case "ended":
                    return parse_result(target, text, is_shortened=is_shortened)
                case "lost":
                    return RunEnd(1, f"{target} has restarted, or the run's supervisor there was killed", lost=True)
                case "unknown":
                    return RunEnd(1, f"{target} has no record of the run", lost=True)

    async def cancel(self, handle: str, grace: Seconds) -> None:
        """Have the host end the run's session."""
        if (run := Handle.parse(handle)) is not None:
            question = self._ask(run, format_request("cancel", run, round(100 * min(grace, MAX_GRACE))))
            await question.done.wait()
            if not question.word:
                raise RunnerUnavailable(f"{run.target}: {question.text}")

    async def find(self, occurrence: Occurrence) -> str | None:
        """Ask all hosts at once. A silent host may have the run, until ``lostAfter`` is over."""
        runs = [Handle.of(target, occurrence) for target in self._settings.hosts]
        questions = {run.target: self._ask(run, format_request("find", run)) for run in runs}

        async def wait(question: _Question) -> None:
            await question.done.wait()
            if question.word == "found":
                tasks.cancel_scope.cancel()

        with anyio.move_on_after(FIND_TIMEOUT):
            async with anyio.create_task_group() as tasks:
                for question in questions.values():
                    tasks.start_soon(wait, question)
        for target, question in questions.items():
            if question.word == "found":
                self._heard_at = self._now()
                return str(Handle.of(target, occurrence, question.text))
        silent = [f"{target}: {each.text or 'no answer yet'}" for target, each in questions.items() if not each.word]
        if silent and not self._is_silent_for_too_long():
            raise RunnerUnavailable("; ".join(silent))
        self._questions.clear()
        return None

    def _ask(self, run: Handle, request: bytes) -> _Question:
        """Send a request in the background, unless it is on its way or has been answered."""
        question = self._questions.get(request)
        if question is None or (question.done.is_set() and not question.word):
            question = self._questions[request] = _Question()
            self._logins.tasks.start_soon(self._fetch_answer, run, request, question)
        return question

    async def _fetch_answer(self, run: Handle, request: bytes, question: _Question) -> None:
        try:
            connection = await self._send(run, request)
            try:
                word, text = await self._in_time(connection.expect("found", "unknown", "accepted"))
                question.word, question.text = word, text if word else await connection.read_error()
                await connection.wait()
            finally:
                await self._logins.close(connection)
        except RunnerUnavailable as error:
            question.text = str(error)
        finally:
            question.done.set()

    async def _send(self, run: Handle, request: bytes) -> Connection:
        """Log in, and send a request that fits into the pipe's buffer."""
        timeout = min(max(self._settings.lost_after, LOGIN_TIMEOUT), LAST_LOGIN_TIMEOUT)
        connection = await self._log_in(run.target, timeout, REQUEST_TIMEOUT)
        with anyio.move_on_after(timeout, shield=True):
            await connection.send(request)
        return connection

    async def _log_in(self, target: str, timeout: Seconds, limit: Seconds) -> Connection:
        if target in self._barred:
            raise Unanswered(self._barred[target])
        try:
            connection = await self._logins.open(target, self._settings.config_file, timeout, limit)
        except Unanswered as error:
            if target not in self._answered:
                self._barred[target] = str(error)
            raise
        self._answered.add(target)
        return connection

    async def _in_time(self, read: Awaitable[T]) -> T:
        with anyio.move_on_after(2 * self._heartbeat + 3):
            return await read
        raise RunnerUnavailable("the connection has gone silent")

    def _is_silent_for_too_long(self) -> bool:
        return self._now() - self._heard_at >= self._settings.lost_after


def _list_streams(job: JobOptions) -> str:
    """Name the streams that the host is to store."""
    return ",".join(name for name, is_on in (("stdout", job.capture_stdout), ("stderr", job.capture_stderr)) if is_on)
