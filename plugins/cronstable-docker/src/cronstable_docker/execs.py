"""Runs a job in a running container, as an exec."""

import re
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import replace
from functools import partial
from typing import Final

import anyio
from msgspec import Struct, structs

from cronstable.api import Host, RunEnd, RunnerUnavailable, Seconds, StartRefused, WriteOutput
from cronstable_docker.client import Engine, Refusal
from cronstable_docker.connection import NotSent
from cronstable_docker.ends import (
    KILLED,
    SAME_MOMENT,
    UNSTARTED_TIMEOUT,
    describe_absence,
    describe_kill,
    describe_unknown,
)
from cronstable_docker.objects import Container, Event, Exec, Top
from cronstable_docker.output import Output, Stream, copy_frames
from cronstable_docker.processes import EXIT_FILES, MARKER, Members, Shell, create_exec
from cronstable_docker.settings import SHELL, Settings
from cronstable_docker.shared import Shared
from cronstable_docker.spec import build_process
from cronstable_docker.stops import Stop

POLL_INTERVAL: Final[Seconds] = 0.1
MAX_POLL_INTERVAL: Final[Seconds] = 2.0
GIVEN_UP: Final = 126
"""The exit code that Docker shows once it has failed to send an exec's output, even while the command still runs."""
_GIVEN_UP_IN_EVENT: Final = 127
"""The exit code in the event log, if Docker has failed to send both streams."""
_WRAPPER: Final = """trap : TERM INT HUP QUIT USR1 USR2; echo "cronstable-pid $$"
exec 3>&2 2>/dev/null
(shift 2; exec "$@" 2>&3 3>&-)
set -- "$1" "$2" "$?"
[ -O "$2" ] && [ ! -h "$2" ] || set -C
echo "$1 $3" >"$2"
exit "$3"
"""
"""Prints its process ID, runs the command, and leaves the exit code in a file.

The run's name, its ID and that file come before the command. The shell outlasts signals to its group, and its own
remarks are dropped. Others can write to the file's folder, so it overwrites only a file of its own user.
"""
_PID_LINE: Final = re.compile(rb"cronstable-pid ([0-9]+)\n")
_SHELL_VARIABLE: Final = re.compile(r"[A-Za-z_][A-Za-z0-9_]*=")
_BROKEN: Final = "the connection to the engine broke, and the engine cannot attach to the command again"
_RESULT_GONE: Final = describe_unknown("the engine has forgotten the command, or has lost its exit code")


class ExecHandle(Struct, frozen=True):
    """Names an exec to any daemon. ``pid`` is its first process's ID in the container, or 0 if it is unknown."""

    container: str
    exec_id: str
    pid: int
    run_id: str

    def __str__(self) -> str:
        return f"{self.container}/{self.exec_id}/{self.pid}/{self.run_id}"

    @classmethod
    def parse(cls, text: str) -> ExecHandle | None:
        """Return None if the text is not the handle of an exec."""
        match = re.fullmatch(r"(\w+)/(\w+)/([0-9]+)/(.+)", text)
        return match and cls(match[1], match[2], int(match[3]), match[4])


async def prepare_exec(
    engine: Engine, container: Container, settings: Settings, name: str, variables: Mapping[str, str]
) -> tuple[ExecHandle, bool]:
    """Create the exec of a run, which starts nothing. Return its handle, and whether it will print its process ID."""
    body = build_process(settings, variables)
    # Some shells drop variables such as "spring.profiles.active".
    keeps_variables = all(map(_SHELL_VARIABLE.match, (*(container.config.env or ()), *body["Env"])))
    is_wrapped = keeps_variables and await Shell(engine, container.id, settings.user).exists()
    if is_wrapped:
        body["Cmd"] = [*SHELL, _WRAPPER, name, variables[MARKER], EXIT_FILES + settings.digest[:12], *body["Cmd"]]
    exec_id = await create_exec(engine, container.id, body)
    return ExecHandle(container.id[:12], exec_id, 0, variables[MARKER]), is_wrapped


async def find_exec(engine: Engine, container: Container, name: str) -> ExecHandle | None:
    """Return the exec of the run ``name`` in a container. Docker lists only those that have not ended."""
    for exec_id in container.exec_ids or ():
        found = await engine.get(f"/exec/{exec_id}/json", Exec)
        if found is None or found.process_config is None:
            continue
        arguments = found.process_config.arguments or []
        if len(arguments) > 3 and arguments[2] == name and not _is_new(found, engine):
            return ExecHandle(container.id[:12], exec_id, 0, arguments[3])
    return None


def _is_new(found: Exec, engine: Engine) -> bool:
    if found.running:
        return False
    return found.exit_code is None or (engine.is_podman and not found.can_remove)


def _is_in_doubt(found: Exec) -> bool:
    """Return True if Docker may have given the exec up. One that could not be started has the same exit code."""
    return found.exit_code == GIVEN_UP and found.pid > 0


class ExecRun:
    """Starts, follows and ends one exec. Its output reaches only the daemon that has started it."""

    def __init__(self, handle: ExecHandle, user: str | None, engine: Engine, shared: Shared, host: Host) -> None:
        self.handle = handle
        self._engine, self._shared, self._host = engine, shared, host
        self._shell = Shell(engine, handle.container, user)
        self._confirmed = anyio.Event()
        self._output: Output | None = None
        self._gap: str | None = "another daemon has started the command, and only that one got its output"
        self._host_pid = 0
        self._is_result_gone = False

    # -- starting -----------------------------------------------------------------------------------------------------

    async def start(self, *, is_wrapped: bool, timeout: Seconds) -> None:
        """Send the start, exactly once. If its answer is in doubt, ``follow`` asks the engine what has happened."""
        output = self._output = Output()
        self._gap = _BROKEN
        self._shared.spawn(partial(self._attach, output, is_wrapped))
        with anyio.move_on_after(timeout):
            await self._confirmed.wait()
        if isinstance(output.error, NotSent | Refusal):
            output.close()
            raise StartRefused(str(output.error))

    async def _attach(self, output: Output, is_wrapped: bool) -> None:
        try:
            await output.fill(partial(self._read, is_wrapped))
        finally:
            self._confirmed.set()

    async def _read(self, is_wrapped: bool, write: WriteOutput) -> None:
        first_line = bytearray()

        async def take_pid(stream: Stream, data: bytes) -> None:
            if stream == "stdout" and not self._confirmed.is_set():
                first_line.extend(data)
                if b"\n" not in data:
                    return
                match = _PID_LINE.match(first_line)
                self.handle = structs.replace(self.handle, pid=int(match[1]) if match else 0)
                data = bytes(first_line[match.end() if match else 0 :])
                self._confirmed.set()
            await write(stream, data)

        path = f"/exec/{self.handle.exec_id}/start"
        async with self._engine.open("POST", path, {"Detach": False, "Tty": False}) as response:
            if not is_wrapped:
                self._confirmed.set()
            await copy_frames(response, take_pid)

    # -- following ----------------------------------------------------------------------------------------------------

    async def follow(self, handle: str, write: WriteOutput) -> RunEnd:
        """Copy the output, and return the end. A run that is being ended lasts until all its processes are gone."""
        if (output := self._output) is not None:
            self._output = None
            is_complete = await output.drain(write, self._has_ended)
            found = await self._inspect()
            # A connection that was cut looks like one that the engine has closed, but then the command still runs.
            if is_complete and found is not None and not await self._is_running(found):
                self._gap = None
        return replace(await self._wait(handle), missing_output=self._gap)

    async def _wait(self, handle: str) -> RunEnd:
        clock, delay = self._host.clock, POLL_INTERVAL
        give_up_at = clock.now().boot + UNSTARTED_TIMEOUT
        while not self._is_result_gone:
            found = await self._inspect()
            if (stop := self._shared.stops.get(handle)) is not None:
                await stop.done.wait()
                return await self._describe_stop(stop)
            if found is not None and _is_new(found, self._engine):
                if clock.now().boot >= give_up_at:
                    return describe_unknown("the engine has not confirmed the start of the command")
            elif not await self._is_running(found):
                return await self._describe_end(found)
            await clock.sleep(delay)
            delay = min(delay * 2, MAX_POLL_INTERVAL)
        return _RESULT_GONE

    async def _inspect(self) -> Exec | None:
        found = await self._engine.get(f"/exec/{self.handle.exec_id}/json", Exec)
        if found is not None and not self._engine.is_podman:
            self._host_pid = found.pid
        return found

    async def is_alive(self) -> bool:
        """Return True if the command runs, or if a stop has not ended all its processes yet."""
        if (stop := self._shared.stops.get(str(self.handle))) is not None and not stop.done.is_set():
            return await self._has_processes()
        return not self._is_result_gone and await self._is_running(await self._inspect())

    async def _has_ended(self) -> bool:
        """An error counts as no, because the stream may still work."""
        with suppress(RunnerUnavailable):
            found = await self._inspect()
            return found is None or not (found.running or _is_new(found, self._engine))
        return False

    async def _is_running(self, found: Exec | None) -> bool:
        """Return True if the command runs. Where the engine may have given the exec up, its processes decide."""
        if found is not None and not _is_in_doubt(found):
            return found.running
        if not await self._has_processes():
            return False
        is_listed = await self._is_listed_by_engine()
        if is_listed:
            return True
        if (processes := await self._shell.list_processes(self.handle.run_id)) is None:
            # A container that had a shell may only be short of processes or memory.
            return is_listed is None and self.handle.pid > 0
        return any(process.is_marked and self.handle.pid in (0, process.pid) for process in processes)

    async def _is_listed_by_engine(self) -> bool | None:
        """Look for the process without a shell. Return None if its ID is unknown, or a proxy forbids the call."""
        if self._host_pid:
            with suppress(Refusal):
                top = await self._engine.fetch(f"/containers/{self.handle.container}/top", Top)
                return top.has_process(self._host_pid)
        return None

    async def _has_processes(self) -> bool:
        container = await self._engine.inspect(self.handle.container)
        return container is not None and not container.state.has_ended

    async def _describe_stop(self, stop: Stop) -> RunEnd:
        found = await self._inspect()
        if not stop.has_signalled:
            return await self._describe_end(found)
        exit_code = await self._find_exit_code(found, None)
        return RunEnd(KILLED if exit_code is None else exit_code)

    async def _describe_end(self, found: Exec | None) -> RunEnd:
        """Return the end of a command that is gone."""
        if self._gap is None and found is not None and not found.running and found.exit_code not in (GIVEN_UP, KILLED):
            return RunEnd(found.exit_code or 0)
        if found is not None and found.exit_code == KILLED:
            await self._host.clock.sleep(SAME_MOMENT)  # Docker may log the cause after the end.
        events = await self._engine.list_events(self.handle.container)
        own = {event.action.partition(":")[0]: event for event in events if event.get("execID") == self.handle.exec_id}
        birth, death = own.get("exec_start"), own.get("exec_die")
        exit_code = await self._find_exit_code(found, death)
        container = await self._engine.inspect(self.handle.container)
        if exit_code is None:
            self._is_result_gone = container is not None
            return _RESULT_GONE if self._is_result_gone else describe_absence(self.handle.container)
        if found is not None and found.exit_code == GIVEN_UP != exit_code:
            self._gap = self._gap or _BROKEN
        end = describe_kill(death, events, container) if exit_code == KILLED else RunEnd(exit_code)
        return replace(end, duration=None if birth is None or death is None else death.time - birth.time)

    async def _find_exit_code(self, found: Exec | None, death: Event | None) -> int | None:
        """Return the exit code of a command that is gone, or None if nothing tells it."""
        if found is not None and not (found.running or _is_new(found, self._engine) or _is_in_doubt(found)):
            return found.exit_code
        if death is not None and death.exit_code not in (None, _GIVEN_UP_IN_EVENT):
            return death.exit_code
        return await self._shell.read_exit_code(self.handle.run_id) if await self._has_processes() else None

    # -- ending -------------------------------------------------------------------------------------------------------

    async def end(self, stop: Stop) -> None:
        """Send SIGTERM to the run's processes, and SIGKILL after the grace period. Return when all are gone."""
        ending = _Ending(self._shell, self.handle.run_id, stop)
        give_up_at = self._host.clock.now().boot + UNSTARTED_TIMEOUT
        has_warned = False
        while True:
            with suppress(RunnerUnavailable):
                container, found = await self._engine.inspect(self.handle.container), await self._inspect()
                if container is None or container.state.has_ended:
                    return
                may_start = (
                    found is not None and _is_new(found, self._engine) and self._host.clock.now().boot < give_up_at
                )
                if not may_start and await ending.step(self.handle.pid, is_running=await self._is_running(found)):
                    return
            if ending.obstacle and not has_warned:
                has_warned = True
                self._host.log.warning("docker: run %s cannot be ended: %s", self.handle.run_id, ending.obstacle)
            await stop.pause()


class _Ending:
    """Signals the processes of one exec. ``obstacle`` says why that is impossible."""

    def __init__(self, shell: Shell, run_id: str, stop: Stop) -> None:
        self._shell, self._run_id, self._stop = shell, run_id, stop
        self._members: Members | None = None
        self._knows_leader = False
        self._was_asked = False
        self.obstacle = ""

    async def step(self, pid: int, *, is_running: bool) -> bool:
        """Signal the processes that are left. Return True if the run has ended."""
        if self._members is None:
            # The process ID of an ended command may belong to another process by now.
            self._knows_leader = is_running and pid > 0
            self._members = Members(pid if self._knows_leader else None)
        processes = await self._shell.list_processes(self._run_id)
        if not processes:
            self.obstacle = "/bin/sh cannot run in its container; use an image with a shell, or `image`"
            return not is_running and not self._was_asked and not self._knows_leader
        if not (targets := self._members.select(processes)):
            return self._knows_leader or not is_running
        if self._stop.is_due or not self._was_asked:
            self._stop.has_signalled = True
            await self._shell.send("KILL" if self._stop.is_due else "TERM", targets)
            self._was_asked = True
        return False
