"""Runs a job in a running container, as an exec."""

from __future__ import annotations

import re
from collections.abc import Mapping
from contextlib import suppress
from functools import partial
from typing import Final

import anyio
from msgspec import Struct
from msgspec.structs import replace

from cronstable.api import Host, RunEnd, RunnerUnavailable, Seconds, StartRefused, WriteOutput
from cronstable_docker.client import Engine, NotSent, Refusal
from cronstable_docker.ends import KILLED, UNSTARTED_TIMEOUT, describe_absence, describe_unknown
from cronstable_docker.objects import Container, Exec
from cronstable_docker.output import Output, Stream, copy_frames
from cronstable_docker.processes import MARKER, Members, Shell, create_exec
from cronstable_docker.settings import SHELL, Settings
from cronstable_docker.shared import Shared
from cronstable_docker.spec import build_process
from cronstable_docker.stops import Stop

POLL_INTERVAL: Final[Seconds] = 0.1
MAX_POLL_INTERVAL: Final[Seconds] = 2.0
_WRAPPER: Final = (*SHELL, 'echo "cronstable-pid $$"; shift; exec "$@"')
"""Prints the process ID, and becomes the command. The run's name and ID come before the command, for ``find``."""
_PID_LINE: Final = re.compile(rb"cronstable-pid ([0-9]+)\n")
_SHELL_VARIABLE: Final = re.compile(r"[A-Za-z_][A-Za-z0-9_]*=")


class ExecHandle(Struct, frozen=True):
    """Names an exec to any daemon. ``pid`` is the command's process ID in the container, or 0 if it is unknown."""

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
        body["Cmd"] = [*_WRAPPER, name, variables[MARKER], *body["Cmd"]]
    exec_id = await create_exec(engine, container.id, body)
    return ExecHandle(container.id[:12], exec_id, 0, variables[MARKER]), is_wrapped


async def find_exec(engine: Engine, container: Container, name: str) -> ExecHandle | None:
    """Return the exec of the run ``name`` in a container. Docker lists only those that have not ended."""
    for exec_id in container.exec_ids or ():
        found = await engine.get(f"/exec/{exec_id}/json", Exec)
        arguments = (found.process_config.arguments if found and found.process_config else None) or []
        if found is not None and arguments[:3] == [*_WRAPPER[1:], name] and not _is_new(found, engine):
            return ExecHandle(container.id[:12], exec_id, 0, arguments[3])
    return None


def _is_new(found: Exec, engine: Engine) -> bool:
    return not found.running and (found.exit_code is None or (engine.is_podman and not found.can_remove))


class ExecRun:
    """Starts, follows and ends one exec. Its output reaches only the daemon that has started it."""

    def __init__(self, handle: ExecHandle, user: str | None, engine: Engine, shared: Shared, host: Host) -> None:
        self.handle = handle
        self._engine, self._shared, self._host = engine, shared, host
        self._shell = Shell(engine, handle.container, user)
        self._confirmed = anyio.Event()
        self._output: Output | None = None
        self._has_warned = False

    # -- starting -----------------------------------------------------------------------------------------------------

    async def start(self, *, is_wrapped: bool, timeout: Seconds) -> None:
        """Send the start, exactly once. If its answer is in doubt, ``follow`` asks the engine what has happened."""
        output = self._output = Output()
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
                self.handle = replace(self.handle, pid=int(match[1]) if match else 0)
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
            await output.drain(write, self._has_ended, is_lossy=False)
        clock, delay = self._host.clock, POLL_INTERVAL
        give_up_at = clock.now().boot + UNSTARTED_TIMEOUT
        while True:
            found = await self._inspect()
            if (stop := self._shared.stops.get(handle)) is not None:
                await stop.done.wait()
                return RunEnd(await self._read_exit_code())
            if found is None:
                return await self._describe_absence()
            if not found.running and not _is_new(found, self._engine):
                return await self._describe_end(found.exit_code or 0)
            if not found.running and clock.now().boot >= give_up_at:
                return describe_unknown("the engine has not confirmed the start of the command")
            if delay >= MAX_POLL_INTERVAL:
                self._warn_of_output()
            await clock.sleep(delay)
            delay = min(delay * 2, MAX_POLL_INTERVAL)

    async def _read_exit_code(self) -> int:
        """Return the exit code of a command that has been ended. The engine may not have noticed that yet."""
        found = await self._inspect()
        return KILLED if found is None or found.running or _is_new(found, self._engine) else found.exit_code or 0

    def _warn_of_output(self) -> None:
        if not self._has_warned:
            self._has_warned = True
            message = "docker: run %s goes on without its output, because the engine cannot attach to it again"
            self._host.log.warning(message, self.handle.run_id)

    async def _inspect(self) -> Exec | None:
        return await self._engine.get(f"/exec/{self.handle.exec_id}/json", Exec)

    async def _has_ended(self) -> bool:
        """An error counts as no, because the stream may still work."""
        with suppress(RunnerUnavailable):
            found = await self._inspect()
            return found is None or not (found.running or _is_new(found, self._engine))
        return False

    async def _describe_absence(self) -> RunEnd:
        if await self._engine.inspect(self.handle.container) is None:
            return describe_absence(self.handle.container)
        return describe_unknown("the engine has forgotten the command, as it does when it restarts")

    async def _describe_end(self, exit_code: int) -> RunEnd:
        if exit_code != KILLED:
            return RunEnd(exit_code)
        container = await self._engine.inspect(self.handle.container)
        if container is None or container.state.status != "running":
            return RunEnd(KILLED, "the container stopped during the run")
        return RunEnd(KILLED, "the command was killed with SIGKILL, as happens when its container runs out of memory")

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
                if not may_start and await ending.step(self.handle.pid, is_running=found is not None and found.running):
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
            await self._shell.send("KILL" if self._stop.is_due else "TERM", targets)
            self._was_asked = True
        return False
