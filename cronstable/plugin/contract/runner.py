"""The protocol through which a job runs in another system, which is called its engine."""

from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass, field
from typing import Literal, Protocol, runtime_checkable

from cronstable.model.clock import EpochSeconds, Seconds
from cronstable.model.job import JobOptions

WriteOutput = Callable[[Literal["stdout", "stderr"], bytes], Awaitable[None]]
"""Receives a piece of a run's output. Pieces need not be whole lines. A cancelled call has still taken its piece."""


@dataclass(frozen=True, slots=True)
class Occurrence:
    """One attempt at one occurrence of a job. Every node derives the same values.

    ``id`` has 32 hex digits and is equal for all attempts. With ``attempt``, it is the identity of the run in an
    engine. Each manual start has its own ``id``, even if it names the time of another run.
    ``scheduled_at`` is None for @reboot runs, and for manual runs that name no time.
    ``run_id`` is that of the run to start or to find. It differs if two daemons start one attempt, and may be blank.
    """

    job: str
    id: str
    attempt: int = 0
    scheduled_at: EpochSeconds | None = None
    run_id: str = field(default="", compare=False, repr=False)


async def read_no_site() -> str:
    """Stand in for ``StartRequest.read_site`` where there is no daemon."""
    return ""


@dataclass(frozen=True, slots=True)
class StartRequest:
    """A run to start. ``variables`` holds the job's ``environment``, the trace context and ``CRONSTABLE_*``.

    ``params`` holds the value of each of the job's parameters. They are in ``variables`` too. They come from callers,
    so pass them on as data, and never put them into a command or a template.
    ``options`` has the job's other keys. With them, an engine can enforce ``executionTimeout`` while no daemon does.
    ``is_cancelled()`` returns True once the run has been cancelled. A slow start can then raise ``StartRefused``.
    ``await read_site()`` returns within 2 s a text that tells this cluster or single daemon from others with the same
    jobs. It is blank without a daemon. It can change during a run, so ``find`` must use ``Occurrence.run_id`` instead.
    """

    occurrence: Occurrence
    variables: Mapping[str, str] = field(default_factory=dict, repr=False)
    params: Mapping[str, str] = field(default_factory=dict, repr=False)
    options: JobOptions = field(default_factory=lambda: JobOptions(capture_stdout=True), compare=False, repr=False)
    is_cancelled: Callable[[], bool] = field(default=bool, compare=False, repr=False)
    read_site: Callable[[], Awaitable[str]] = field(default=read_no_site, compare=False, repr=False)


@dataclass(frozen=True, slots=True)
class RunEnd:
    """How a run ended. The job's ``failsWhen`` and ``skipExitCodes`` judge ``exit_code``.

    ``failure`` says in plain words what went wrong, and always fails the run.
    ``retry_after`` is the least delay before a retry, as the engine asked for it. ``maximumDelay`` limits it.
    ``lost`` is True if the engine has no result and the failure is only presumed. The host then repeats ``follow`` on
    the same ``Runner`` for a day. The first end that is not lost corrects the history.
    ``duration`` is the engine's measure of a run that has ended by itself, and not through ``cancel``. If it is within
    ``executionTimeout``, the run has not timed out, even if its output took longer to read.
    ``missing_output`` says why output may be missing. It becomes the log's last line, and searches and alerts mention
    the gap. It does not fail the run.
    ``interrupted`` is True if the run may have done all, some or none of its work, and ``failure`` says why. It then
    counts as an interrupted run, which is not retried.
    ``timed_out`` is True if the engine itself has ended the run at its ``executionTimeout``.
    """

    exit_code: int = 0
    failure: str | None = None
    retry_after: Seconds | None = None
    lost: bool = False
    duration: Seconds | None = field(default=None, compare=False)
    missing_output: str | None = None
    interrupted: bool = False
    timed_out: bool = False


class StartRefused(Exception):
    """The run has certainly not started. The text becomes the run's reason."""


class RunnerUnavailable(OSError):
    """The engine gave no usable answer, so the call may have taken effect."""


class Runner(Protocol):
    """Starts and follows runs in an engine. The host does timeouts, retries, reports and history.

    A handle is a short text that names a run to any daemon. The host stores or shows handles, the texts of
    ``StartRefused`` and ``RunnerUnavailable``, and ``RunEnd.failure``. They must contain no secret.
    Every method may raise ``RunnerUnavailable``. Any other ``OSError`` means the same, but its text is not shown.
    """

    async def start(self, request: StartRequest) -> str:
        """Hand a run to the engine and return its handle, or raise ``StartRefused``. The host waits 30 s.

        ``executionTimeout`` counts from the return of this call.
        """

    async def follow(self, handle: str, write: WriteOutput) -> RunEnd:
        """Write the run's output from its beginning, and return when it has ended. An unknown handle is a failure.

        After an outage the host calls this again, and drops the output that it already has. Cancelling this call must
        not end a durable run.
        """

    async def cancel(self, handle: str, grace: Seconds) -> None:
        """Ask the engine to end the run, by force after ``grace`` seconds. ``follow`` then returns.

        The call may be repeated, also for a run that has ended. The earliest deadline applies.
        """

    async def find(self, occurrence: Occurrence) -> str | None:
        """Return the handle of this attempt, even if it has ended, or None if it is unknown. The host waits 5 s."""


@runtime_checkable
class SupportsWarmUp(Protocol):
    """A ``Runner`` whose client is slow to load."""

    async def warm_up(self) -> None:
        """Begin to load the engine's client, without starting a run. Keep it loaded for at least ten minutes.

        The host calls this up to a minute before the job is due. It waits 5 s and ignores errors.
        The run gets a new ``Runner``, so store the client in the object that ``lifespan`` yields.
        A manual run has no warm-up, so ``start`` must be able to load the client too.
        """


@runtime_checkable
class SupportsLiveness(Protocol):
    """A ``Runner`` that can tell a run that will not end from an engine that is silent."""

    async def is_run_alive(self, handle: str) -> bool:
        """Return True if the engine says now that the run still works, and False if it has ended or is unknown.

        The host waits 5 s. It asks during ``follow``, if a run outlasts the grace period of a timeout or a cancel. A
        living run then stays active, and is reported as stuck. It also asks about a lost run, and adopts a living one.
        """


@runtime_checkable
class SupportsDiscard(Protocol):
    """A ``Runner`` whose engine keeps the output of ended runs."""

    async def discard_output(self, handle: str) -> None:
        """Remove the output of a run whose end has been recorded. Keep its result, because another daemon may ask.

        The host calls this at most once, waits 30 s and ignores errors. A daemon that stops or dies may not call it.
        """
