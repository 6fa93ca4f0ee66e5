"""Finds and signals the processes of a run inside a running container. The Engine API cannot end an exec."""

from collections.abc import Mapping, Sequence
from typing import Final

import anyio
from msgspec import Struct

from cronstable.api import RunnerUnavailable
from cronstable_docker.client import TIMEOUT, Engine, Refusal, decode
from cronstable_docker.objects import Item
from cronstable_docker.output import Stream, copy_frames
from cronstable_docker.settings import SHELL

MARKER: Final = "CRONSTABLE_RUN_ID"
"""The variable that the processes of a run inherit."""
EXIT_FILES: Final = "/dev/shm/cronstable-exit-"
"""The beginning of the path of each job's file, which has the run ID and exit code of its last run in the container."""

# The scripts use only the shell's own commands, because an image may have no others.
_LIST: Final = """
for p in /proc/[0-9]*; do
  mark=-
  while IFS= read -r line || [ -n "$line" ]; do case $line in *"$1"*) mark=+;; esac; line=; done <"$p/environ"
  IFS= read -r line <"$p/stat" && printf '%s %s\\n' "$mark" "$line"
  line=
done 2>/dev/null
"""
_SIGNAL: Final = 'signal=$1; shift; kill "-$signal" "$@"'
_READ_EXIT_CODE: Final = f"""
for file in {EXIT_FILES}*; do
  [ -f "$file" ] && [ -O "$file" ] && read -r run code <"$file" && [ "$run" = "$1" ] && echo "$code"
done 2>/dev/null
"""
_OK: Final = "cronstable-ok"


class Process(Struct, frozen=True):
    """A living process. ``is_marked`` means that its environment has the run's marker."""

    pid: int
    parent: int
    group: int
    session: int
    is_marked: bool = False


def parse_listing(text: str) -> list[Process]:
    """Parse lines that have a mark and the content of ``/proc/PID/stat``. Zombies are left out."""
    processes = []
    for line in text.splitlines():
        mark, _, stat = line.partition(" ")
        pid, (state, *numbers) = stat.partition(" ")[0], stat.rpartition(")")[2].split()[:4] or [""]
        if state not in "ZX" and len(numbers) == 3 and all(map(str.isdecimal, (pid, *numbers))):
            parent, group, session = map(int, numbers)
            processes.append(Process(int(pid), parent, group, session, mark == "+"))
    return processes


class Members:
    """Selects a run's processes: the marked ones, their descendants, and all others in their sessions.

    An exec leads a new session. It remembers the members, because a child loses its parent when that ends.
    """

    def __init__(self, leader: int | None) -> None:
        self._pids = set() if leader is None else {leader}
        self._sessions = set(self._pids)

    def select(self, processes: Sequence[Process]) -> list[int]:
        """Return the arguments for ``kill``. A whole group is named where possible, so that no fork escapes."""
        # These sessions have the application's processes too.
        shared = {0, *(one.session for one in processes if one.pid == 1)}
        members = self._collect([one for one in processes if one.pid != 1], shared)
        self._pids = {one.pid for one in members}
        self._sessions = {one.session for one in members}
        targets = set()
        for member in members:
            if member.session in shared or member.group <= 1:
                targets.add(member.pid)
            else:
                targets.add(-member.group)  # ``kill`` takes a negative number for a group.
        return sorted(targets)

    def _collect(self, processes: Sequence[Process], shared: set[int]) -> set[Process]:
        members = {one for one in processes if one.is_marked or one.pid in self._pids}
        while True:
            pids = {one.pid for one in members}
            sessions = (self._sessions | {one.session for one in members}) - shared
            related = {one for one in processes if one.parent in pids or one.session in sessions}
            if related <= members:
                return members
            members |= related


class Shell:
    """Runs short scripts in a container, as the job's user."""

    def __init__(self, engine: Engine, container: str, user: str | None) -> None:
        self._engine, self._container, self._user = engine, container, user

    async def exists(self) -> bool:
        """Return True if the container can run /bin/sh."""
        try:
            return await self._run(":", (), self._user) is not None
        except Refusal:
            return False

    async def list_processes(self, run_id: str) -> list[Process] | None:
        """Return the container's processes, or None if the shell cannot be run."""
        text = await self._run(f"{{ {_LIST} :; }}", [f"{MARKER}={run_id}"], self._user)
        return None if text is None else parse_listing(text)

    async def read_exit_code(self, run_id: str) -> int | None:
        """Return the exit code that a run has left in the container."""
        text = await self._run(f"{{ {_READ_EXIT_CODE} :; }}", [run_id], self._user)
        code = (text or "").partition("\n")[0]
        return int(code) if code.isdecimal() else None

    async def send(self, signal: str, targets: Sequence[int]) -> None:
        """Signal processes and groups. Root is tried too where the job's user fails, as it does after ``sudo``."""
        arguments = [signal, *map(str, targets)]
        if await self._run(_SIGNAL, arguments, self._user) is None and signal == "KILL":
            await self._run(_SIGNAL, arguments, "0")

    async def _run(self, script: str, arguments: Sequence[str], user: str | None) -> str | None:
        """Return a script's output, or None if it has failed."""
        command = [*SHELL, f"{script} && echo {_OK}", "cronstable", *arguments]
        output = bytearray()

        async def collect(stream: Stream, data: bytes) -> None:
            output.extend(data if stream == "stdout" else b"")

        # The container's own working directory may have been deleted.
        body = {"Cmd": command, "User": user or "", "WorkingDir": "/"}
        exec_id = await create_exec(self._engine, self._container, body)
        with anyio.move_on_after(TIMEOUT):
            async with self._engine.open("POST", f"/exec/{exec_id}/start", {"Detach": False, "Tty": False}) as response:
                await copy_frames(response, collect)
            text = output.decode(errors="replace")
            return text if text.endswith(f"{_OK}\n") else None
        raise RunnerUnavailable(f"a shell in the container did not answer within {TIMEOUT:g} s")


async def create_exec(engine: Engine, container: str, body: Mapping[str, object]) -> str:
    """Create an exec with both streams attached, and return its ID. It does not run yet."""
    body = {**body, "AttachStdout": True, "AttachStderr": True}
    return decode(await engine.call("POST", f"/containers/{container}/exec", body), Item).id
