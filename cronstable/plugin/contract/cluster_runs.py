"""Protocols for showing the runs of all nodes, and for carrying them between nodes."""

from collections.abc import AsyncGenerator, AsyncIterator, Callable, Collection, Sequence
from contextlib import aclosing
from dataclasses import dataclass, field
from typing import Final, Protocol

from cronstable.model.account import JobHistory
from cronstable.model.clock import EpochSeconds
from cronstable.model.cluster_runs import Coverage, JobRuns, Member
from cronstable.model.daily_counts import Day
from cronstable.model.error_line import LINES_READ, find_error_line
from cronstable.model.job import Job
from cronstable.model.runs import Line, Outcome, RunRecord

MAX_HISTORY_ROWS: Final = 10_000


@dataclass(frozen=True, slots=True)
class OutputPage:
    """Consecutive lines of a run's output. ``done`` is True if no more will follow.

    ``saved``: the lines come from the run's record or the archive, so they are numbered unlike the live lines.
    ``problem``: the reason why the remaining output is not available, or None.
    ``is_absent``: that reason is only that the node does not have the output.
    The other fields are those of ``RunLog``, whose ``problem`` is ``detail`` here. Only ``read_own_output`` sets them
    all.
    """

    lines: tuple[Line, ...] = ()
    saved: bool = False
    done: bool = True
    problem: str | None = None
    total: int | None = field(default=None, compare=False, repr=False)
    kept: int = field(default=0, compare=False, repr=False)
    active: bool = field(default=False, compare=False, repr=False)
    is_complete: bool = field(default=False, compare=False, repr=False)
    detail: str | None = field(default=None, compare=False, repr=False)
    unfinished: tuple[Line, ...] = field(default=(), compare=False, repr=False)
    is_absent: bool = field(default=False, compare=False, repr=False)


@dataclass(frozen=True, slots=True)
class RunLog:
    """One copy of a run's output, as it is now.

    ``read(after, containing)`` yields the lines after the number ``after`` in batches, and raises ``OSError``. Close it
    if you stop early. It may skip the whole lines whose text lacks ``containing``, after ``strip_controls`` and in any
    case. An entry without a ``stream`` then stands for the lines up to its number. Any other jump is a gap.
    ``total``: the number of the last line. ``kept``: how many lines the copy has, at most. ``saved``: see
    ``OutputPage``. ``active``: more lines may follow. ``is_complete``: no line is known to be missing.
    ``problem``: why a better copy could not be read. ``hint``: why lines are missing, and which key would keep them.
    ``started_at``: the Unix time of the run's start, if the log store knows it.
    ``gap_hint``: why lines are missing where the numbers jump. ``unfinished``: the lines that an active run is
    redrawing, such as a progress bar. They have no numbers. For a run on this node, they change as it goes on.
    """

    read: Callable[[int, str], AsyncGenerator[Sequence[Line]]]
    total: int = 0
    kept: int = 0
    saved: bool = False
    active: bool = False
    is_complete: bool = False
    problem: str | None = None
    hint: str | None = None
    started_at: float | None = None
    gap_hint: str | None = field(default=None, repr=False)
    unfinished: Collection[Line] = field(default=(), repr=False)

    async def read_error_line(self) -> str:
        """Return the line that best explains a failure, as an alert shows it, or an empty string. Raise ``OSError``."""
        return find_error_line(*await read_last_output(self))


async def read_last_output(log: RunLog) -> tuple[str | None, str | None]:
    """Return stdout and stderr of the last lines of a log. A stream without lines is None."""
    async with aclosing(log.read(max(0, log.total - LINES_READ), "")) as pages:
        lines = [line async for page in pages for line in page]
    stdout = "".join(f"{line.text}\n" for line in lines if line.stream == "stdout")
    stderr = "".join(f"{line.text}\n" for line in lines if line.stream == "stderr")
    return stdout or None, stderr or None


class RunLogs(Protocol):
    """Finds the output of runs in the log store, in the memory of their nodes and in the archive.

    Use it on the event loop. A call may take half a minute if it has to wake an idle node.
    """

    def explain(self, job: str) -> str | None:
        """Name the streams that a job does not keep, with their keys. Return None if it keeps both."""

    async def open(self, job: str, run_id: str, node: str | None, *, saved: bool | None = None) -> RunLog:
        """Return the most complete copy of a run that ran on ``node``, which is None if it is unknown.

        ``saved`` restricts the choice to the copies of one numbering.
        """

    def open_all(
        self, job: str, runs: Sequence[tuple[str, str | None]], first: str = ""
    ) -> AsyncGenerator[tuple[str, RunLog]]:
        """Yield the id and the copy of each (id, node) in ``runs``, and then of the job's other stored runs.

        Those come newest first, from the log stores of all nodes. With ``first``, skip the runs before that id. Runs
        that cannot be listed come last: the id is empty, and the copy has a ``problem`` or a ``hint``.
        """


class ClusterRuns(Protocol):
    """This node's copy of the runs of all nodes. Use it on the event loop.

    The copy may lag, or lack a node. A run in it is a reason to hold a start back, but the lack of one proves nothing.
    """

    @property
    def version(self) -> int:
        """A number that grows whenever a result of ``get_job`` may have changed."""

    async def refresh(self, job: str | None = None) -> None:
        """Fetch the other nodes' latest runs, and the stored history of ``job``. Wait at most a second for each."""

    def get_job(self, job: Job, node: str | None = None) -> JobRuns:
        """Return a job's runs on all nodes, or on ``node``."""

    def get_day(self, job: str, own: Day | None, node: str | None = None) -> Day | None:
        """Return a job's outcome counts on all nodes, or on ``node``. ``own`` holds those of this node."""

    def get_coverage(self) -> Coverage:
        """Return the source of the other nodes' runs."""

    def list_members(self) -> Sequence[Member]:
        """Return the known nodes, including this one, sorted by name."""

    def list_removed(self) -> Sequence[str]:
        """Return the sorted names of the jobs that run on some node and are not in this node's configuration."""

    def list_changed(self, version: int) -> Sequence[tuple[str, str]]:
        """Return the (job, node) pairs whose runs have changed since ``version``."""

    def read_output(self, job: str, run_id: str, node: str, after: int, *, saved: bool) -> AsyncIterator[OutputPage]:
        """Yield a run's output after line ``after``, from ``node`` or the archive. See ``OutputPage`` for ``saved``."""

    async def read_own_output(self, job: str, run_id: str, after: int, *, saved: bool) -> OutputPage:
        """Return the next page of output that this node has in memory, with secrets masked. Do not wait for lines."""

    async def answer(self, request: bytes) -> bytes:
        """Answer a peer's ``PeerExchange.ask``. Raise ``ValueError`` if the request is malformed."""


class Histories(Protocol):
    """Reads the past of jobs from the state store and the other nodes. Use it on the event loop."""

    async def read(
        self,
        jobs: Sequence[str],
        since: EpochSeconds,
        limit: int = MAX_HISTORY_ROWS,
        *,
        only_unsettled: bool = False,
        outcomes: Collection[Outcome] = (),
        having: Callable[[RunRecord], bool] | None = None,
    ) -> Sequence[JobHistory]:
        """Return the histories back to the Unix time ``since``: one per job, or per job and node. Name a few jobs.

        Of each store, at most ``limit`` rows per job are read. With a lower limit than the default, a history lacks its
        ``parents``. What cannot be read is in ``JobHistory.problems``. A daemon that is too busy raises
        ``TimeoutError``.

        ``only_unsettled`` leaves out each job whose history cannot be too short to show what is to repair. The others
        need each occurrence or once did, or a restart may have lost their last result.

        With ``outcomes``, a history may lack the rows with other outcomes. It still has each row that replaces or
        outranks a wanted one. Do not ``judge`` such a history.

        With ``having``, a job may be left out if none of its rows from ``since`` on passes that test.
        """

    async def refresh(self, jobs: Sequence[str] = (), *, since: EpochSeconds = 0) -> None:
        """Bring what is to repair up to date for the next snapshot. See ``HostSnapshot.unread_jobs`` for the rest.

        Without ``jobs``, it waits a second at most. Those of the ``jobs`` that can owe work are read again, back to
        ``since`` at least. That takes up to two minutes, or ten seconds if no read succeeds.
        """

    async def list_removed(self) -> Sequence[str]:
        """Return the sorted names of the jobs that an edit has removed within a year. ``read`` accepts them too."""


class PeerExchange(Protocol):
    """Carries opaque messages of up to 256 KiB between authenticated nodes.

    A stopping host keeps using the exchange of its election after that has ended. ``ask`` may then always fail.
    """

    def list_peers(self) -> Sequence[str]:
        """Return the names of the other nodes that are in contact."""

    async def ask(self, node: str, request: bytes) -> bytes:
        """Return the result of ``ClusterRuns.answer`` on ``node``. Raise ``OSError`` on failure or after a timeout."""
