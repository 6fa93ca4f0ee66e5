"""Starts the runs of a backfill through the API, and follows them to their ends."""

from collections import deque
from collections.abc import Callable, Iterable, Iterator
from enum import Enum, auto
from http import HTTPStatus
from typing import Final, Protocol

from msgspec import Struct

from cronstable.model.clock import EpochSeconds, Seconds
from cronstable.model.decision import Reason
from cronstable.model.job import Json
from cronstable_daemon.cli.remote.client import ErrorResponse, NodeClient, NodeError, build_job_path, to_rows
from cronstable_daemon.cli.remote.polling import may_pass
from cronstable_daemon.cli.remote.repair.backfill_rules import SETTLE_TIME, Run, RunTracker
from cronstable_daemon.cli.remote.waiting import format_result
from cronstable_daemon.cli.schedule_tools import format_rfc3339
from cronstable_daemon.http_api.actions import DrainedJson, StartedJson
from cronstable_daemon.http_api.jobs import JobJson
from cronstable_daemon.http_api.runs import RunRowJson, RunsJson

MAX_ROWS: Final = 10_000
"""The most rows of a history that the API returns."""
PAGE_ROWS: Final = 50
MIN_POLL: Final[Seconds] = 0.05
MAX_POLL: Final[Seconds] = 1.0
OUTAGE_TIME: Final[Seconds] = 60.0
"""How long a request is repeated while the node or its store does not answer."""
REFUSAL_TIME: Final[Seconds] = 10.0
"""How long a refused start is repeated. The cause may pass, such as a run that has only just started."""
ADMISSION_POLL: Final[Seconds] = 2.0
"""The delay before a start is retried that an admission rule refused, as for a full pool. There is no retry limit."""
LOST_TIME: Final[Seconds] = 120.0
"""How long a run may be neither active nor in the history. The row of a lost node's run arrives within this time."""


class BackfillClock(Protocol):
    """The node's time, and a way to wait."""

    def now(self) -> float: ...

    def sleep(self, seconds: Seconds) -> None: ...


class Step(Enum):
    """What has happened to an occurrence."""

    STARTED = auto()
    WAITING = auto()
    SUCCEEDED = auto()
    SKIPPED = auto()
    """Its run had nothing to do."""
    FAILED = auto()
    FORGOTTEN = auto()
    """An earlier backfill has run it, and the history has dropped the result."""
    STOPPED = auto()
    """It is not started, and neither is any other."""


class Event(Struct, frozen=True):
    """A step of the occurrence ``at``, with a text for the user."""

    at: EpochSeconds
    step: Step
    text: str


class BackfillPlan(Struct, frozen=True):
    """How to run ``job``. ``exclusive``: start only while it is idle. ``horizon``: see ``find_horizon``.

    ``forced``: the times that are started although they were dismissed, or their run was interrupted.
    """

    job: str
    parallel: int
    exclusive: bool
    keep_going: bool
    horizon: float
    can_drain: bool
    forced: frozenset[EpochSeconds]


class _Flight(Struct):
    """An occurrence in progress. Its run ``run_id`` counts as lost if nothing shows it until ``deadline``."""

    run_id: str
    deadline: float
    is_own: bool
    may_be_forgotten: bool = False


def fetch_rows(node: NodeClient, job: str, limit: int) -> tuple[list[RunRowJson], bool]:
    """Return the newest rows of a job's history, and whether it has more."""
    document = node.get(RunsJson, build_job_path(job, f"/runs?limit={limit}"))
    return to_rows(document.get("runs")), bool(document.get("truncated"))


class Backfill:
    """Runs one backfill. It saves no state, because a later backfill continues from the job's history."""

    def __init__(self, node: NodeClient, plan: BackfillPlan, tracker: RunTracker, timer: BackfillClock) -> None:
        self._node = node
        self._plan = plan
        self._tracker = tracker
        self._timer = timer
        self._waiting: deque[EpochSeconds] = deque()
        self._flights: dict[EpochSeconds, _Flight] = {}
        self._newest: RunRowJson | None = None
        self._refused_since: float | None = None
        self._began = self._not_before = timer.now()
        self.is_stopped = False

    def run(self, times: Iterable[EpochSeconds]) -> Iterator[Event]:
        """Run the occurrences in order. After a failure, start no more, but wait for those in progress."""
        self._waiting.extend(times)
        pause = MIN_POLL
        last: dict[EpochSeconds, Event] = {}
        while self._flights or (self._waiting and not self.is_stopped):
            self._insist(self._refresh)
            for event in self._advance():
                if event.step is Step.STOPPED or (event.step is Step.FAILED and not self._plan.keep_going):
                    self.is_stopped = True
                if event != last.get(event.at):
                    pause = MIN_POLL
                    last[event.at] = event
                    yield event
            self._timer.sleep(pause)
            pause = min(MAX_POLL, pause * 1.5)

    def _refresh(self) -> None:
        entry = self._node.get(JobJson, build_job_path(self._plan.job))
        rows, has_more = fetch_rows(self._node, self._plan.job, PAGE_ROWS + self._plan.parallel)
        if has_more and self._newest is not None and self._newest not in rows:
            rows, _ = fetch_rows(self._node, self._plan.job, MAX_ROWS)
        self._newest = rows[0] if rows else None
        self._tracker.add(entry, rows, self._timer.now())

    def _advance(self) -> Iterator[Event]:
        for at, flight in tuple(self._flights.items()):
            if (event := self._follow(at, flight)) is not None:
                yield event
        while self._waiting and not self.is_stopped and len(self._flights) < self._plan.parallel:
            at = self._waiting[0]
            if (event := self._begin(at)) is not None:
                yield event
            if at not in self._flights and (event is None or event.step is Step.WAITING):
                return
            self._waiting.popleft()

    def _begin(self, at: EpochSeconds) -> Event | None:
        """Start an occurrence, or join the run that it already has."""
        tracker, now = self._tracker, self._timer.now()
        if (success := tracker.get_success(at)) is not None:
            return Event(at, Step.SUCCEEDED, _describe(success))
        retried = tracker.get_latest(at) if tracker.expects_retry(at, now) else None
        run_id = tracker.get_running(at)
        if not run_id and retried is not None:
            run_id = retried.id
        if run_id:
            self._flights[at] = _Flight(run_id, now + LOST_TIME, is_own=False)
            return Event(at, Step.WAITING, f"already in progress (run {run_id})")
        if (wait := tracker.find_wait(at)) is not None:
            self._refused_since = None
            return Event(at, Step.WAITING, f"already in progress: {wait}")
        if now < at + SETTLE_TIME:
            # The schedule may be starting it.
            return None
        if self._plan.exclusive and tracker.is_busy:
            self._refused_since = None
            return Event(at, Step.WAITING, "waiting for another run of the job to end")
        return None if now < self._not_before else self._start(at, now)

    def _start(self, at: EpochSeconds, now: float) -> Event | None:
        """Ask the node to start an occurrence. Return None if there is nothing to show yet."""
        if self._plan.can_drain:
            drained, _ = self._insist(self._find_drained)
            if drained is not None:
                return Event(at, Step.STOPPED, f"not started, because {drained} is drained; continue on another node")
        body: dict[str, Json] = {"scheduledAt": format_rfc3339(at), "params": dict(self._tracker.values)}
        force = "&force=true" if at in self._plan.forced else ""
        path = build_job_path(self._plan.job, f"/start?onOverlap=refuse&onRepeat=refuse{force}")
        key = self._tracker.make_key(at)
        try:
            answer, is_repeated = self._insist(lambda: self._node.post(StartedJson, path, body, key))
        except ErrorResponse as error:
            if error.status != HTTPStatus.CONFLICT:
                raise
            if error.document.get("admission") == "wait":
                self._refused_since = None
                self._not_before = self._timer.now() + ADMISSION_POLL
                return Event(at, Step.WAITING, str(error.refusal.values.get("cause", "")))
            self._refused_since = self._refused_since or now
            if now < self._refused_since + REFUSAL_TIME:
                return None
            raise
        self._refused_since = None
        run_id = str(answer.get("run_id"))
        # A request that was sent twice may be its own duplicate. Otherwise another backfill has used the key.
        is_old = bool(answer.get("duplicate")) and not is_repeated
        if is_old and at <= self._plan.horizon:
            self._flights[at] = _Flight(run_id, self._began + SETTLE_TIME, is_own=True, may_be_forgotten=True)
            return None
        self._flights[at] = _Flight(run_id, self._timer.now() + LOST_TIME, is_own=True)
        return Event(at, Step.STARTED, f"{'already ' if is_old else ''}started (run {run_id})")

    def _find_drained(self) -> str | None:
        """Return the name of the node if it is drained. A token that is limited to some jobs may not ask."""
        try:
            status = self._node.get(DrainedJson, "/drain/status")
        except ErrorResponse as error:
            if error.status != HTTPStatus.FORBIDDEN:
                raise
            return None
        return str(status.get("node")) if status.get("drained") else None

    def _follow(self, at: EpochSeconds, flight: _Flight) -> Event | None:
        """Return the news of an occurrence in progress, if any, and end its flight once the result is final."""
        tracker, now = self._tracker, self._timer.now()
        if (success := tracker.get_success(at)) is not None:
            return self._end(Event(at, Step.SUCCEEDED, _describe(success)))
        if (run_id := tracker.get_running(at)) is not None:
            flight.run_id = run_id
            flight.deadline = now + LOST_TIME
            flight.may_be_forgotten = False
            return None
        if (run := tracker.get_finished(flight.run_id)) is None:
            if tracker.is_queued:
                flight.deadline = max(flight.deadline, now + SETTLE_TIME)
            if now < flight.deadline:
                return None
            if flight.may_be_forgotten:
                text = f"not repeated: a backfill started run {flight.run_id}, and the history has dropped its result"
                return self._end(Event(at, Step.FORGOTTEN, text))
            text = f"no node knows the result of run {flight.run_id}; `cronstable rerun --scheduled-at` repeats it"
            return self._end(Event(at, Step.FAILED, text))
        run = tracker.get_latest(at) or run
        if run.row.get("skip_reason") == Reason.NOTHING_TO_DO:
            return self._end(Event(at, Step.SKIPPED, _describe(run)))
        if tracker.expects_retry(at, now):
            return Event(at, Step.WAITING, f"{_describe(run)}; waiting for a retry")
        if flight.is_own:
            note = "; the job is paused, which delays retries" if tracker.is_paused else ""
            return self._end(Event(at, Step.FAILED, _describe(run) + note))
        # The backfill has only joined this failed run, so the occurrence still gets a start of its own.
        del self._flights[at]
        self._waiting = deque(sorted((at, *self._waiting)))
        return None

    def _end(self, event: Event) -> Event:
        del self._flights[event.at]
        return event

    def _insist[T](self, request: Callable[[], T]) -> tuple[T, bool]:
        """Repeat a request during an outage. Return its answer, and whether it was sent more than once."""
        deadline = self._timer.now() + OUTAGE_TIME
        is_repeated = False
        while True:
            try:
                return request(), is_repeated
            except NodeError as error:
                if not may_pass(error) or self._timer.now() >= deadline:
                    raise
            is_repeated = True
            self._timer.sleep(MAX_POLL)


def _describe(run: Run) -> str:
    retry = f", retry {run.attempt}" if run.attempt else ""
    return f"{format_result(run.row)} (run {run.id}{retry})"
