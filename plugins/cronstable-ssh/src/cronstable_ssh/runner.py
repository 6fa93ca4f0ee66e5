"""Starts a run on the first host that takes it, and follows, finds and cancels it there."""

import math
from typing import Final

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
from cronstable_ssh.follower import Follower
from cronstable_ssh.logins import ForcedCommand, Logins
from cronstable_ssh.protocol import Handle, format_command, format_request, format_time, parse_status
from cronstable_ssh.settings import Settings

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
RECONNECT_DELAY: Final[Seconds] = 2.0
MAX_STATUS_AGE: Final[Seconds] = 3.0
"""How long a status proves that the run lives."""
DISCARD_WAIT: Final[Seconds] = 30.0
"""How long the connection of an ended run stays open, so that removing its output needs no login."""


class _Question:
    """A request with an answer of one line. It has its own task, because a login can outlast the daemon's call."""

    def __init__(self) -> None:
        self.done = anyio.Event()
        self.word = ""  # blank without an answer
        self.text = ""  # the rest of the answer, or why there is none
        self.done_at = math.inf


class SshRunner:
    """The ``Runner`` of one run."""

    def __init__(self, settings: Settings, host: Host, logins: Logins) -> None:
        self._settings = settings
        self._host = host
        self._logins = logins
        self._heartbeat = math.ceil(min(settings.lost_after / 5, MAX_HEARTBEAT))
        self._created_at = self._heard_at = self._now()
        self._connections: dict[Handle, Connection] = {}  # those that wait for ``follow`` or ``discard_output``
        self._following: dict[Handle, tuple[Follower, Connection]] = {}
        self._has_output = True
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
        site = await self._choose_site(request)
        reasons: list[str] = []
        for target in hosts[first:] + hosts[:first]:
            note = shorten(f"passed over {'; '.join(reasons)}") if reasons else ""
            run = Handle.of(target, occurrence, note, site)
            try:
                await self._start_on(run, command, request, deadline, has_fallback=target != hosts[first - 1])
            except StartRefused as error:
                _check_cancel(request)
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

    async def _choose_site(self, request: StartRequest) -> str:
        if request.occurrence.scheduled_at is None:
            return ""  # Its id is random, so no other site has it.
        return self._settings.deployment or await request.read_site()

    async def _start_on(
        self, run: Handle, command: str, request: StartRequest, deadline: float, *, has_fallback: bool
    ) -> None:
        """Send the start. If the host does not confirm it, ``follow`` learns whether it has arrived."""
        job, timeout = request.options, LOGIN_TIMEOUT if has_fallback else LAST_LOGIN_TIMEOUT
        try:
            connection = await self._log_in(run.target, timeout, deadline - self._now(), has_fallback=has_fallback)
        except ForcedCommand:
            raise
        except RunnerUnavailable as error:
            raise StartRefused(str(error)) from None
        word = text = ""
        try:
            _check_cancel(request)
            # The daemon may have been frozen, and another leader may have dealt with this run.
            if (left := deadline - self._now()) <= 0:
                raise StartRefused("the time for the start ran out")
            cleans = "yes" if self._logins.take_cleanup(run.target, self._settings.config_file) else "no"
            run_id = request.variables.get("CRONSTABLE_RUN_ID", "")
            limits = format_time(job.execution_timeout), format_time(job.kill_timeout)
            arguments = (command, _list_streams(job), run.note, math.ceil(left), cleans, run_id, *limits)
            self._heard_at = self._now()
            with anyio.move_on_after(left):
                await connection.send(format_request("start", run, *arguments))
                word, text = await connection.expect("following", "refused", "exists")
        finally:
            if word != "following":
                await self._logins.close(connection)
        if word == "following":
            self._connections[run] = connection
        elif word == "refused":
            raise StartRefused(shorten(text))
        elif word == "exists":
            raise RunnerUnavailable(
                f"another daemon has started this occurrence on {run.target}; "
                "if it belongs to another site, give each site its own `ssh.deploymentId`"
            )

    async def follow(self, handle: str, write: WriteOutput) -> RunEnd:
        """Follow the run. Once it has written output, this reconnects by itself, and reads on where it was."""
        if (run := Handle.parse(handle)) is None:
            return RunEnd(1, "the run's handle names no host", interrupted=True)
        if self._lost is not None:
            return self._lost
        follower = Follower(run.target, write, self._host.clock, self._heartbeat)
        while (end := await self._try_to_follow(run, follower)) is None:
            await self._host.clock.sleep(RECONNECT_DELAY)
        if end.lost and follower.status.end is not None and self._now() - self._created_at > 2 * START_TIMEOUT:
            # No start can still be on its way, so the daemon's questions of the next day need no logins.
            self._lost = end
        return end

    async def _try_to_follow(self, run: Handle, follower: Follower) -> RunEnd | None:
        """Return the run's end, or None to go on over a new connection."""
        heard_at, is_new_login = follower.heard_at, run not in self._connections
        try:
            return await self._read_run(run, follower)
        except RunnerUnavailable as error:
            if is_new_login and follower.status.end is not None:
                return await follower.finish(follower.status.end)
            # Only a new login shows that the host is silent. The daemon itself may have been frozen.
            if is_new_login and follower.heard_at == heard_at and self._is_silent_for_too_long():
                cause = f"{run.target} was silent for {self._settings.lost_after:g} s ({error})"
                return RunEnd(1, cause, lost=True, missing_output=f"the rest is on {run.target}, in ~/{run.folder}")
            if not follower.has_written and follower.status.end is None:
                raise RunnerUnavailable(f"{run.target}: {error}") from None
            if follower.heard_at != heard_at:
                self._host.log.warning("ssh: the connection of the run %s broke, trying again: %s", run, error)
            return None

    async def _read_run(self, run: Handle, follower: Follower) -> RunEnd:
        waiting = self._connections.pop(run, None)
        connection = waiting or await self._send(run, format_request("follow", run))
        try:
            if waiting is None:
                with connection.limit_silence(self._heartbeat):
                    await connection.read_answer("following")
            self._following[run] = follower, connection
            end = await follower.read(connection)
        except BaseException:
            await self._logins.close(connection)
            raise
        finally:
            self._following.pop(run, None)
            self._heard_at = max(self._heard_at, follower.heard_at)
        self._has_output = follower.has_written
        if self._has_output and not end.lost:
            self._connections[run] = connection
            self._logins.tasks.start_soon(self._log_out_later, run)
        else:
            await self._log_out(connection)
        return end

    async def _log_out_later(self, run: Handle) -> None:
        await self._host.clock.sleep(DISCARD_WAIT)
        if (connection := self._connections.pop(run, None)) is not None:
            await self._log_out(connection)

    async def _log_out(self, connection: Connection) -> None:
        try:
            await connection.send(b"exit\n")
            await connection.wait()
        finally:
            await self._logins.close(connection)

    async def discard_output(self, handle: str) -> None:
        """Remove the run's output from its host. Its result stays."""
        if (run := Handle.parse(handle)) is None or not self._has_output:
            return
        if (connection := self._connections.pop(run, None)) is not None:
            try:
                with anyio.move_on_after(LOGIN_TIMEOUT):
                    await connection.send(b"discard\n")
                    if (await connection.expect("accepted"))[0]:
                        return
            finally:
                await self._log_out(connection)
        await self._wait_for_answer(run, format_request("discard", run))

    async def cancel(self, handle: str, grace: Seconds) -> None:
        """Have the host end the run's processes."""
        if (run := Handle.parse(handle)) is None:
            return
        centiseconds = format_time(grace)
        if run in self._following:
            # This reaches a host that allows no further login. But the connection may have broken unnoticed.
            _, connection = self._following[run]
            await connection.send(f"cancel {centiseconds}\n".encode())
        await self._wait_for_answer(run, format_request("cancel", run, centiseconds))

    async def is_run_alive(self, handle: str) -> bool:
        """Return whether the run has a process. Without a fresh status from ``follow``, that takes a login."""
        if (run := Handle.parse(handle)) is None or self._lost is not None:
            return False
        if run in self._following:
            follower, _ = self._following[run]
            if self._now() - follower.heard_at <= MAX_STATUS_AGE:
                return follower.status.end is None
        request = format_request("status", run)
        if request in self._questions and self._now() - self._questions[request].done_at > MAX_STATUS_AGE:
            del self._questions[request]
        line = await self._wait_for_answer(run, request)
        self._questions.pop(request, None)
        self._heard_at = self._now()
        return parse_status(run.target, line).end is None

    async def find(self, occurrence: Occurrence) -> str | None:
        """Ask all hosts at once. A silent host may have the run, until ``lostAfter`` is over."""
        runs = [Handle.of(target, occurrence) for target in self._settings.hosts]
        questions = {run.target: self._ask(run, format_request("find", run, occurrence.run_id)) for run in runs}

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
                name, _, note = question.text.partition(" ")
                return str(Handle(target, shorten(name), shorten(note)))
        silent = [f"{target}: {each.text or 'no answer yet'}" for target, each in questions.items() if not each.word]
        if silent and not self._is_silent_for_too_long():
            raise RunnerUnavailable("; ".join(silent))
        self._questions.clear()
        return None

    async def _wait_for_answer(self, run: Handle, request: bytes) -> str:
        question = self._ask(run, request)
        await question.done.wait()
        if not question.word:
            raise RunnerUnavailable(f"{run.target}: {question.text}")
        return question.text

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
                with connection.limit_silence(self._heartbeat):
                    word, text = await connection.expect("found", "unknown", "accepted", "status")
                question.word, question.text = word, text if word else await connection.read_error()
                await connection.wait()
            finally:
                await self._logins.close(connection)
        except RunnerUnavailable as error:
            question.text = str(error)
        finally:
            question.done_at = self._now()
            question.done.set()

    async def _send(self, run: Handle, request: bytes) -> Connection:
        """Log in, and send a request that fits into the socket's buffer."""
        timeout = min(max(self._settings.lost_after, LOGIN_TIMEOUT), LAST_LOGIN_TIMEOUT)
        connection = await self._log_in(run.target, timeout, REQUEST_TIMEOUT)
        with anyio.move_on_after(timeout, shield=True):
            await connection.send(request)
        return connection

    async def _log_in(self, target: str, timeout: Seconds, limit: Seconds, *, has_fallback: bool = False) -> Connection:
        if target in self._barred:
            raise RunnerUnavailable(self._barred[target])
        try:
            connection = await self._logins.open(
                target, self._settings.config_file, timeout, limit, has_fallback=has_fallback
            )
        except ForcedCommand as error:
            if target not in self._answered:
                self._barred[target] = str(error)
            raise
        self._answered.add(target)
        return connection

    def _is_silent_for_too_long(self) -> bool:
        return self._now() - self._heard_at >= self._settings.lost_after


def _check_cancel(request: StartRequest) -> None:
    if request.is_cancelled():
        raise StartRefused("it was cancelled before a host took it")


def _list_streams(job: JobOptions) -> str:
    """Name the streams that the host is to store."""
    return ",".join(name for name, is_on in (("stdout", job.capture_stdout), ("stderr", job.capture_stderr)) if is_on)
