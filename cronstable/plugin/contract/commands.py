"""Commands that a plugin can give the daemon, and their outcomes."""

from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from datetime import UTC, datetime
from typing import Literal, Protocol

from cronstable.model.account import Series, Standing
from cronstable.model.admission import OccurrenceStatus
from cronstable.model.cluster_runs import CancelReport


@dataclass(frozen=True, slots=True)
class Actor:
    """The sender of a command. ``label`` is logged; ``channel`` is, for example, ``api``, ``cli`` or ``signal``.

    ``reason`` and ``alias`` are the sender's own words: why it acts, and a name that it gives itself.
    ``limited``: the sender reaches only some jobs, so it can neither protect a pause nor shorten a protected one.
    ``own_pauses_only``: the sender is a user of the machine, and can change no pause of another sender.
    """

    label: str
    channel: str
    reason: str = field(default="", repr=False)
    alias: str = field(default="", repr=False)
    limited: bool = field(default=False, repr=False)
    own_pauses_only: bool = field(default=False, repr=False)


@dataclass(frozen=True, slots=True)
class StartRun:
    """A command to start a job now, whichever node leads. ``concurrencyPolicy`` still applies.

    Commands with the same ``idempotency_key`` start one run. Without a key, so do those with the same ``scheduled_at``
    and ``params``. ``scheduled_at`` is a Unix time that the job gets in ``CRONSTABLE_SCHEDULED_AT``.

    ``params`` holds (name, value) pairs for parameters that the job declares. A key that is repeated with other values
    is refused.

    ``force`` starts the job even if an admission rule objects, for example because a pool is full. It also
    starts a time that was dismissed, whose retry is active, or whose run was interrupted. ``once`` refuses a time that
    has succeeded or is in progress, in place of a warning.

    With ``outlasts_stop``, a start that is queued behind a run still takes its turn while the daemon is stopping.

    With a ``refusal``, nothing starts. It is the answer, unless the command repeats one that has started a run.
    """

    job: str
    idempotency_key: str | None = field(default=None, repr=False)
    scheduled_at: int | None = field(default=None, repr=False)
    params: tuple[tuple[str, str], ...] = field(default=(), repr=False)
    force: bool = field(default=False, repr=False)
    once: bool = field(default=False, repr=False)
    outlasts_stop: bool = field(default=False, repr=False)
    refusal: Refused | None = field(default=None, repr=False)


@dataclass(frozen=True, slots=True)
class RerunOccurrence:
    """A command to repeat an occurrence of a job, and the occurrences of its descendants that depend on it.

    ``scheduled_at`` is a Unix time, by default the job's newest. Without ``force``, an occurrence is refused if it was
    dismissed, or has or may have succeeded, and such a descendant is not repeated. ``dry_run`` only lists the
    occurrences with their statuses, even while they are in progress. If the occurrence has a pending retry, that retry
    starts now.

    If each node runs the job for itself, ``node`` says whose occurrence is meant. Without it, that is this node's, and
    the command is refused if only other nodes need the repair.
    """

    job: str
    scheduled_at: int | None = None
    force: bool = False
    dry_run: bool = False
    node: str | None = field(default=None, repr=False)


@dataclass(frozen=True, slots=True)
class RerunJobs:
    """A command to repeat those of up to 200 ``occurrences`` that need a repair and cannot have succeeded.

    None of them may set ``force`` or ``dry_run``. A descendant of several is repeated once, after all of them.
    """

    occurrences: tuple[RerunOccurrence, ...]
    dry_run: bool = False


@dataclass(frozen=True, slots=True)
class Rerun:
    """An occurrence that a ``RerunOccurrence`` covers. ``attempt`` is the number of the attempt that repeats it.

    ``status`` is the occurrence's status before the command. ``detail`` says what it waits for, or why it was skipped.
    ``standing``, ``text`` and ``cause`` are those of its ``Series``, or None if the history lacks the occurrence.
    """

    job: str
    scheduled_at: int
    attempt: int
    status: OccurrenceStatus
    detail: str | None = field(default=None, repr=False, compare=False)
    standing: Standing | None = field(default=None, repr=False, compare=False)
    text: str | None = field(default=None, repr=False, compare=False)
    cause: str | None = field(default=None, repr=False, compare=False)


@dataclass(frozen=True, slots=True)
class DismissOccurrences:
    """A command to give up a job's occurrences from the Unix time ``first`` to ``last`` that are not done.

    The history records the sender and the ``reason``. ``dry_run`` only lists the occurrences.
    If each node runs the job for itself, ``node`` says whose occurrences are meant.

    With ``succeeded``, the sender confirms that the work of one occurrence is done, by its run or by hand. The
    descendants that were skipped for it then start. That needs no ``reason``. With ``only_unknown`` too, the command is
    refused unless the occurrence may have run. It then starts only descendants that need each occurrence, and does not
    warn of the others.

    With ``incident``, both times are 0. The command then closes the job's incident, releases a job that
    ``onlyIfLastSucceeded`` holds, and gives no occurrence up.
    """

    job: str
    first: int
    last: int
    reason: str
    dry_run: bool = False
    succeeded: bool = field(default=False, repr=False)
    incident: bool = field(default=False, repr=False)
    node: str | None = field(default=None, repr=False)
    only_unknown: bool = field(default=False, repr=False)


@dataclass(frozen=True, slots=True)
class CancelRun:
    """A command to end a job's active runs, waiting retry and waiting attempts. They are neither reported nor retried.

    It applies on any node. For a job that each node runs for itself, it reaches other nodes only with ``all_nodes``.
    With ``runs``, it ends only the started runs with those ids. It then drops what waits only with ``pending``.
    """

    job: str
    all_nodes: bool = field(default=False, repr=False)
    runs: tuple[str, ...] | None = field(default=None, repr=False)
    pending: bool = field(default=False, repr=False)


@dataclass(frozen=True, slots=True)
class Pause:
    """A command to skip a job's scheduled runs until the Unix time ``until``.

    ``note``, ``since`` (Unix time), ``by`` and ``channel`` are for display only.
    With ``protect``, a ``limited`` sender cannot shorten or resume the pause. Only the host sets ``protected_until``,
    which is the Unix time until which that holds, or 0.
    """

    job: str
    until: float
    note: str = ""
    since: float | None = None
    by: str = ""
    channel: str = ""
    protect: bool = field(default=False, repr=False)
    protected_until: float = field(default=0.0, repr=False)

    def describe(self) -> str:
        """Return the sender, the end and the note, as in ``by ops until 2026-11-30T06:00:00Z (migration)``."""
        end = "further notice"
        with suppress(OverflowError, ValueError, OSError):
            end = f"{datetime.fromtimestamp(self.until, UTC):%Y-%m-%dT%H:%M:%SZ}"
        return f"{self.by and f'by {self.by} '}until {end}{self.note and f' ({self.note})'}"


@dataclass(frozen=True, slots=True)
class Resume:
    """A command to end a job's pause."""

    job: str


@dataclass(frozen=True, slots=True)
class PauseJobs:
    """Like ``Pause``, for the named ``jobs`` and all that match a shell pattern, even those added later.

    ``dry_run`` changes nothing, and returns the same outcome without a confirmation.
    With ``keep_others``, it replaces only the earlier pause for all jobs, and a job keeps its other pauses.
    """

    jobs: tuple[str, ...]
    patterns: tuple[str, ...]
    until: float
    note: str = ""
    since: float | None = None
    by: str = ""
    channel: str = ""
    protect: bool = field(default=False, repr=False)
    dry_run: bool = field(default=False, repr=False)
    keep_others: bool = field(default=False, repr=False)


@dataclass(frozen=True, slots=True)
class ResumeJobs:
    """Like ``Resume``, for the named ``jobs`` and all that match a shell pattern.

    With ``keep_others``, it ends only the pause for all jobs, if there was a recent one.
    """

    jobs: tuple[str, ...]
    patterns: tuple[str, ...]
    dry_run: bool = field(default=False, repr=False)
    keep_others: bool = field(default=False, repr=False)


@dataclass(frozen=True, slots=True)
class MuteJobs(PauseJobs):
    """A command to suppress the reports about the failures of jobs until the Unix time ``until``. The jobs run.

    It selects jobs like ``PauseJobs``, and has the same outcome. It cannot ``protect``.
    """


@dataclass(frozen=True, slots=True)
class UnmuteJobs(ResumeJobs):
    """A command to end the mutes of jobs. Each job that still needs a person is then reported."""


@dataclass(frozen=True, slots=True)
class Drain:
    """A command to hand leadership over and stop competing for it. Without ``force``, the last candidate refuses."""

    force: bool = False


@dataclass(frozen=True, slots=True)
class Undrain:
    """A command to compete for leadership again."""


@dataclass(frozen=True, slots=True)
class Shutdown:
    """A command to stop the daemon as SIGTERM does."""


Command = (
    StartRun
    | RerunOccurrence
    | RerunJobs
    | DismissOccurrences
    | CancelRun
    | Pause
    | Resume
    | PauseJobs
    | ResumeJobs
    | MuteJobs
    | UnmuteJobs
    | Drain
    | Undrain
    | Shutdown
)


@dataclass(frozen=True, slots=True)
class Done:
    """The command succeeded. ``detail`` is the id of the started run, or the number of cancelled runs.

    After an idempotent start, ``duplicate`` is True if an earlier command started the run. ``idempotency_scope`` says
    where a repetition is recognised. After a cancellation, ``cancelled`` names the nodes that have confirmed it.

    After a pause or resume in a cluster, ``confirmed`` says whether the leader has acknowledged it. For several jobs,
    ``detail`` is their number. ``message`` describes the result for people. After a start, it is a warning.
    ``replaced`` has the pauses that the jobs had before, and ``blocked`` the descendants that a pause stops too.
    With ``keep_others``, ``kept`` has the pauses that last beyond the new pause or the resume.

    After a ``RerunOccurrence``, ``reruns`` lists the occurrences, the named one first. In a dry run, ``message`` says
    why the command would be refused, and ``repeats`` is as in ``Refused``. ``refusal`` is that outcome, with its code.
    ``spared`` lists the descendants that are not repeated, because they were dismissed, or have or may have succeeded.

    After ``RerunJobs``, ``outcomes`` has one item for each of its occurrences: ``Refused`` if it is left out, or else
    as above. An item has no ``reruns`` if another item includes its occurrence.

    After ``DismissOccurrences``, ``dismissed`` lists the occurrences as they were before, and ``message`` is a warning.
    ``blocked`` names the descendants that need the job. Their skips for these occurrences are given up too. After a
    confirmation, ``reruns`` lists those that start instead. With ``incident``, ``detail`` describes what was open.
    """

    detail: str | int | None = None
    duplicate: bool = field(default=False, repr=False)
    idempotency_scope: Literal["cluster", "node"] | None = field(default=None, repr=False)
    cancelled: CancelReport | None = field(default=None, repr=False, compare=False)
    confirmed: bool | None = field(default=None, repr=False)
    message: str | None = field(default=None, repr=False)
    reruns: tuple[Rerun, ...] = field(default=(), repr=False)
    repeats: bool = field(default=False, repr=False)
    dismissed: tuple[Series, ...] = field(default=(), repr=False)
    blocked: tuple[str, ...] = field(default=(), repr=False)
    spared: tuple[Rerun, ...] = field(default=(), repr=False)
    outcomes: tuple[CommandOutcome, ...] = field(default=(), repr=False)
    replaced: tuple[Pause, ...] = field(default=(), repr=False, compare=False)
    kept: tuple[Pause, ...] = field(default=(), repr=False)
    refusal: Refused | None = field(default=None, repr=False, compare=False)


@dataclass(frozen=True, slots=True)
class NoSuchJob:
    """The command named a job that does not exist."""

    job: str


@dataclass(frozen=True, slots=True)
class Refused:
    """The command was refused. ``reason`` may be shown to the caller. ``temporary``: a store caused it, not the job.

    ``invalid``: the command or a parameter is wrong. ``admission`` is set if ``StartRun.force`` would override
    the refusal. It is ``wait`` if the cause may pass, as with a full pool.

    ``repeats`` is set if ``StartRun.once`` has refused a time that has succeeded or is in progress. It is also set if
    ``RerunOccurrence.force`` would override the refusal.

    ``code`` and ``values`` are those of the HTTP API's errors. Decide by them, because ``reason`` may be reworded.
    """

    reason: str
    temporary: bool = field(default=False, repr=False)
    invalid: bool = field(default=False, repr=False)
    admission: Literal["wait", "skip"] | None = field(default=None, repr=False)
    repeats: bool = field(default=False, repr=False)
    code: str = field(default="other", repr=False, compare=False)
    values: dict[str, str | int | list[str]] = field(default_factory=dict, repr=False, compare=False)


CommandOutcome = Done | NoSuchJob | Refused


@dataclass(frozen=True, slots=True)
class Action:
    """A command that ``node`` has received at the Unix time ``at``, or a reload that has changed something there.

    ``kind``: ``start``, ``rerun``, ``cancel``, ``dismiss``, ``confirm``, ``pause``, ``resume``, ``mute``, ``unmute``,
    ``drain``, ``undrain``, ``shutdown`` or ``reload``.
    ``outcome``: ``done``, ``refused``, or ``unknown`` if the sender has stopped waiting.
    ``detail`` has the rest of the command in words, and ``result`` the rest of the outcome.
    ``patterns``: those that select the jobs. ``tokens``: the labels of the tokens that a reload has changed.
    """

    id: str
    at: float
    node: str
    kind: str
    by: Actor
    outcome: str = "done"
    jobs: tuple[str, ...] = ()
    patterns: tuple[str, ...] = ()
    forced: bool = False
    detail: str = ""
    result: str = ""
    tokens: tuple[str, ...] = ()


class Actions(Protocol):
    """Reads the record of actions from the state store and the other nodes. Use it on the event loop."""

    async def read(
        self, since: float, before: float, limit: int, *selections: Sequence[str]
    ) -> tuple[Sequence[Action], Sequence[str]]:
        """Return up to ``limit`` actions, newest first, and the reasons why some may be missing.

        ``since`` and ``before`` are Unix times. Each selection is a list of job names or shell patterns. If any are
        given, only actions on a job that matches every selection are returned.
        """
