"""Describes a run that has no recorded end, and what can become of it.

See cronstable_daemon/engine/recovery/README.md.
"""

from enum import Enum, auto

from msgspec import Struct

from cronstable.model.end_cause import EndCause, EndKind
from cronstable.model.job import Job
from cronstable.model.runs import Outcome, RunKey, RunRecord, Trigger


def needs_repeat(job: Job, key: RunKey) -> bool:
    """Return True if another attempt follows when the run ``key`` is interrupted."""
    is_scheduled = key.scheduled_at is not None and key.trigger is not Trigger.MANUAL
    return is_scheduled and job.options.enabled and job.options.rerun_unfinished


def is_repeated_from_memory(job: Job, *, has_state: bool, stopping: bool) -> bool:
    """Return True if a daemon itself starts the repeat of an unclaimed run, which no run list can pass on.

    Only a runner interrupts a run while its daemon goes on with the job.
    """
    return job.runner is not None and not (has_state or stopping)


class DaemonId(Struct, frozen=True):
    """Identifies one daemon process. ``process`` holds its pid and start token."""

    token: str
    host: str
    process: tuple[int, str]


class OpenRun(Struct, frozen=True, omit_defaults=True, rename="camel"):
    """A run that was claimed or started, and has no recorded end. Run lists store it in this form."""

    key: RunKey
    node: str | None
    started_at: float | None  # None if only its claim is known
    claimed: bool = False  # a claim log tracks it
    process: tuple[int, str] | None = None  # pid and start token
    output: dict[str, str] = {}  # the end of each archived stream, already redacted
    daemon: DaemonId | None = None  # None if the source does not name it
    handle: tuple[str, str] | None = None  # the name of its runner, and that runner's handle
    first_run_id: str | None = None  # of attempt 0, if this is the retry of a durable run
    takeovers: int = 0  # how often a durable run without a claim has moved to another daemon
    left: bool = False  # its daemon is stopping and no longer follows it
    cancelled_by: str | None = None  # it is not repeated, and the daemon that adopts a remote run cancels it again

    def needs_repeat(self, job: Job) -> bool:
        """Return True if another attempt follows when this run is interrupted."""
        return self.cancelled_by is None and needs_repeat(job, self.key)

    def make_interrupted_record(self, now: float) -> RunRecord:
        """Return the history row for an interruption that was noticed at wall time ``now``."""
        kind = EndKind.MAY_HAVE_STARTED if self.started_at is None else EndKind.NODE_DOWN
        return RunRecord(
            self.key,
            Outcome.UNKNOWN,
            exit_code=None,
            started_at=self.started_at,
            finished_at=now,
            duration=None,
            fail_reason=EndCause(kind).format(),
            stdout=self.output.get("stdout"),
            stderr=self.output.get("stderr"),
            node=self.node,
            handle=None if self.handle is None else self.handle[1],
            cancelled_by=self.cancelled_by,
        )


class Fate(Enum):
    """The state of an open run whose daemon is gone."""

    FINISHED = auto()
    """It has a result, or a caller has cancelled it. No repeat follows."""
    FOLLOWED = auto()
    """This daemon will find out how it ends, for example because it has adopted the process."""
    INTERRUPTED = auto()
    """It started, and is recorded as interrupted."""
    MAY_HAVE_STARTED = auto()
    """Only its claim is known, and it is recorded as interrupted."""
