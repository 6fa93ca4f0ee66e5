"""Identifies and signals processes that are not children of this daemon."""

import os
from contextlib import suppress
from pathlib import Path
from typing import Protocol

from msgspec import Struct

from cronstable.process.proc_stat import UNKNOWN_START, read_stat_fields
from cronstable.process.process_scan import ProcessScanner, ProcSource, make_run_mark
from cronstable.process.process_tree import ProcessTree, SessionTree


class Orphan(Struct, frozen=True):
    """The first process of a run whose daemon is gone. ``process`` is its pid and start token."""

    job: str
    process: tuple[int, str]


class ProcessTable(Protocol):
    """Access to processes that an earlier daemon started."""

    def identify(self, pid: int) -> str | None:
        """Return a token that distinguishes this process from later ones with the same pid, or None if it exited.

        Return "" if the process exists but cannot be read now, as at the limit of open files.
        """

    def open_tree(self, process: tuple[int, str], run_id: str) -> ProcessTree:
        """Return the processes of a run, to end them. ``process`` is its first one, which must just have been alive."""

    def find_orphans(self, node: str) -> dict[str, Orphan]:
        """Return the runs of ``node`` whose parent is no longer a daemon, by run id. Blocks."""


def is_alive(table: ProcessTable, process: tuple[int, str]) -> bool:
    """Return True if the process with this pid and start token still exists, or if that cannot be ruled out now."""
    pid, token = process
    return token != "" and table.identify(pid) in (token, "")


class ProcTable:
    """A ``ProcessTable`` for Linux. It identifies a process by the machine's boot id and the process's start tick."""

    def __init__(self, scanner: ProcessScanner, root: str = "/proc") -> None:
        self._scanner = scanner
        self._root = root
        self._source = ProcSource(root)
        self._boot_id: str | None = None

    def identify(self, pid: int) -> str | None:
        try:
            process = self._source.describe(pid)
            if process is None or not process.is_running:
                return None
            if self._boot_id is None:
                self._boot_id = Path(self._root, "sys/kernel/random/boot_id").read_text("ascii", "replace").strip()
        except FileNotFoundError, PermissionError:
            return None
        except OSError:
            return "" if Path(self._root, str(pid)).is_dir() else None
        return "" if process.start == UNKNOWN_START else f"{self._boot_id}:{process.start}"

    def open_tree(self, process: tuple[int, str], run_id: str) -> ProcessTree:
        pid, token = process
        return SessionTree(self._scanner, pid, int(token.rpartition(":")[2]), [make_run_mark(run_id)])

    def find_orphans(self, node: str) -> dict[str, Orphan]:
        orphans: dict[str, Orphan] = {}
        for pid in list_pids(self._root):
            with suppress(OSError):
                variables = self._read_orphan_variables(pid, node)
                run_id = variables.get("CRONSTABLE_RUN_ID")
                if run_id and (token := self.identify(pid)):
                    orphans.setdefault(run_id, Orphan(variables.get("CRONSTABLE_JOB_NAME", ""), (pid, token)))
        return orphans

    def _read_orphan_variables(self, pid: int, node: str) -> dict[str, str]:
        """Return the environment of a process, or nothing unless it is an orphan of ``node``."""
        fields = read_stat(pid, self._root)
        if len(fields) <= 4 or int(fields[2]) != pid:
            # The first process of a run leads its process group. One that sleeps within an exec cannot be read.
            return {}
        variables = os.fsdecode(Path(self._root, str(pid), "environ").read_bytes()).split("\0")
        if f"CRONSTABLE_NODE={node}" not in variables:
            return {}
        if b"cronstable" in Path(self._root, fields[1].decode(), "cmdline").read_bytes():
            return {}
        return {name: value for name, _, value in (text.partition("=") for text in variables)}


def list_pids(root: str = "/proc") -> list[int]:
    """Return the pids of all processes in ascending order, or [] if /proc is unreadable."""
    try:
        return sorted(int(name) for name in os.listdir(root) if name.isdigit())
    except OSError:
        return []


def read_stat(pid: int, root: str = "/proc") -> list[bytes]:
    """Return the fields of /proc/PID/stat after the program name (state, parent, ...), or [] if it is unreadable."""
    try:
        return read_stat_fields(pid, root)
    except OSError:
        return []
