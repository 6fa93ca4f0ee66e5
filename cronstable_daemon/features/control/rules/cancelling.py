"""The messages of a cancellation, and the outcome that the nodes' answers give."""

from collections.abc import Collection, Sequence

from msgspec import Struct

from cronstable.model.cluster_runs import Cancelled, CancelReport
from cronstable.model.job import Job
from cronstable.model.runs import LiveRun, Trigger
from cronstable_daemon.http_api.refusal_codes import Code, Refusal
from cronstable_daemon.model.open_run import needs_repeat


class AskWork(Struct, frozen=True, tag="work"):
    """A request for the ``Work`` of a job."""

    job: str


class Work(Struct, frozen=True):
    """The ids of a job's active runs and waiting retry on a node. ``is_per_node``: each node runs it for itself.

    ``started`` has the item of ``ids`` for each run that has started, by run id.
    """

    ids: tuple[str, ...]
    is_per_node: bool
    started: dict[str, str]

    def select(self, runs: Collection[str] | None, *, pending: bool) -> tuple[str, ...]:
        """Return the ids that a ``CancelRun`` covers."""
        if runs is None:
            return self.ids
        named = {self.started[run] for run in runs if run in self.started}
        if pending:
            named |= set(self.ids).difference(self.started.values())
        return tuple(sorted(named))


class AskCancel(Struct, frozen=True, tag="cancel"):
    """A request to cancel what a ``Work`` has named, for the caller with the label ``by``."""

    job: str
    ids: tuple[str, ...]
    by: str


class Doubt(Struct, frozen=True):
    """A node that has not confirmed a cancellation.

    ``text`` says what is known of it. ``has_run`` is True if it is known to have had a run or a retry.
    """

    node: str
    text: str
    has_run: bool


class CancelAnswers(Struct):
    """The nodes' answers to a cancellation so far.

    ``spared`` lists the nodes whose runs go on, because each node runs the job for itself. ``gap`` says why some nodes
    may not have been asked. ``silent`` lists the nodes that are out of contact, and had no known run.
    ``stuck`` describes the runs that have outlived an earlier timeout or cancel.
    """

    confirmed: list[Cancelled] = []
    doubts: list[Doubt] = []
    answered: list[str] = []
    spared: list[str] = []
    silent: list[str] = []
    stuck: list[str] = []
    gap: str | None = None

    def add(self, cancelled: Cancelled) -> None:
        """Add a node's confirmation, unless it had nothing to cancel."""
        if cancelled.runs or cancelled.retry or cancelled.waiting:
            self.confirmed.append(cancelled)

    def replace_doubt(self, doubt: Doubt) -> None:
        """Add a doubt in place of those that only say that its node may have a run."""
        vague = [each for each in self.doubts if each.node == doubt.node and not each.has_run]
        self.doubts = [each for each in self.doubts if each not in vague]
        self.silent = [node for node in self.silent if node != doubt.node]
        self.doubts.append(doubt)

    def to_report(self) -> CancelReport:
        """Return the findings in the order of the nodes' names."""
        doubts = sorted(self.doubts, key=lambda doubt: doubt.node)
        notes = [
            *(doubt.text for doubt in doubts),
            *self.stuck,
            _describe_spared(self.spared),
            _describe_silent(self.silent),
            self.gap,
        ]
        confirmed = tuple(sorted(self.confirmed, key=lambda cancelled: cancelled.node))
        unconfirmed = tuple(dict.fromkeys(doubt.node for doubt in doubts if doubt.has_run))
        return CancelReport(confirmed, unconfirmed, "; ".join(filter(None, notes)) or None)

    def explain_refusal(self, own_node: str, *, is_unsure: bool) -> Refusal:
        """Return why nothing was cancelled. If a node has not answered, the text does not claim "not running"."""
        if (note := self.to_report().note) is None:
            return Refusal("the job is not running", Code.NOT_RUNNING)
        if is_unsure:
            return Refusal(f"no cancellation is confirmed: {note}")
        text = f"the job is not running on {own_node}; {note}"
        return Refusal(text, Code.NOT_RUNNING_HERE, {"node": own_node, "note": note})


def may_start_again(job: Job, run: LiveRun) -> bool:
    """Return True if the next daemon may do a cancelled run's work again, unless the state store has the cancel."""
    if run.key.trigger is Trigger.RETRY:
        return True  # The store may have missed the start too, so that the retry still waits there.
    if run.handle is not None and job.options.has_retries:
        return True  # The next daemon follows a remote run, and can take its end for a failure.
    return needs_repeat(job, run.key)


def _describe_silent(nodes: Sequence[str]) -> str | None:
    if not nodes:
        return None
    return f"{', '.join(nodes)} {'is' if len(nodes) == 1 else 'are'} out of contact, and may have a run of the job"


def _describe_spared(nodes: Sequence[str]) -> str | None:
    if not nodes:
        return None
    return (
        f"each node runs this job for itself, and it is still running on {', '.join(sorted(nodes))} (see --all-nodes)"
    )
