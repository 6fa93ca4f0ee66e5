"""The request to execute a run, and the request to end it."""

from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from types import MappingProxyType
from typing import Final

import anyio
from msgspec import Struct, field

from cronstable.model.clock import Seconds
from cronstable.model.end_cause import NO_CAUSE, EndCause
from cronstable.model.job import Job
from cronstable.model.runs import MAX_LABEL, RunKey, Trigger
from cronstable.plugin.contract.runner import Occurrence, StartRequest
from cronstable_daemon.engine.occurrences.ids import build_occurrence_env, make_start_id

START_TIMEOUT: Final[Seconds] = 30.0
"""How long an engine may take to start a run."""
FORCED_KILL_GRACE: Final[Seconds] = 1.0
"""The grace period between SIGTERM and SIGKILL in a forced shutdown."""
DEPLOYMENT: Final = "default"


class Cancellation:
    """A request to end one run. It may be made before, during or after the run."""

    def __init__(self) -> None:
        self.requested = False
        self._interrupt: Callable[[], None] | None = None
        self._on_grace: Callable[[], None] | None = None
        self.cause = NO_CAUSE
        self.by: str | None = None
        self.grace: Seconds | None = None

    def request(self, cause: EndCause, *, grace: Seconds | None = None, by: str | None = None) -> None:
        """Request the end of the run. The first request's cause is kept, and so is ``by``, the label of its caller.

        ``grace`` limits the seconds until SIGKILL, counted from now or from SIGTERM, whichever is later. None allows
        the full ``killTimeout``. With several requests, the earliest deadline applies.
        """
        if grace is not None and (self.grace is None or grace < self.grace):
            self.grace = grace
        if not self.requested:
            self.cause = cause
            self.by = by and by[:MAX_LABEL]
            self.requested = True
            if self._interrupt is not None:
                self._interrupt()
        if grace is not None and self._on_grace is not None:
            self._on_grace()

    @contextmanager
    def scope(self) -> Iterator[None]:
        """Cancel the enclosed block when the end is requested, or at once if it already was. For one task only."""
        with anyio.CancelScope() as scope:
            self._on_request(scope.cancel)
            yield
        self._interrupt = None

    @contextmanager
    def watch(self, call: Callable[[], None]) -> Iterator[None]:
        """Inside the block, call ``call`` when the end is requested, and again when a grace period is given."""
        self._on_request(call)
        self._on_grace = call
        try:
            yield
        finally:
            self._interrupt = self._on_grace = None

    def _on_request(self, call: Callable[[], None]) -> None:
        """Set the one callback for the request. It is called at once if the request was already made."""
        self._interrupt = call
        if self.requested:
            call()


class RunRequest(Struct, frozen=True):
    """A run to execute.

    ``variables`` override every other source of environment variables. For a retry, ``first_run_id`` is the run id of
    attempt 0. ``only_shown`` has the streams that are captured only to be shown. ``failsWhen`` does not see them.
    """

    key: RunKey
    job: Job
    cancellation: Cancellation = field(default_factory=Cancellation)
    variables: Mapping[str, str] = field(default_factory=lambda: MappingProxyType({}))
    first_run_id: str | None = None
    only_shown: frozenset[str] = frozenset()

    def to_start_request(self) -> StartRequest:
        """Return the run as its runner sees it."""
        key = self.key
        occurrence_id = self.variables.get("CRONSTABLE_OCCURRENCE_ID", key.run_id)
        if key.requested_for is not None:
            # An engine that knows the occurrence would answer with the earlier run's result, and run nothing.
            occurrence_id = make_start_id(self.first_run_id or key.run_id)
        occurrence = Occurrence(key.job, occurrence_id, key.attempt, key.nominal_time, key.run_id)
        params = self.job.options.fill_params(key.params)
        params |= {name: self.variables[name] for name in self.job.options.secret_params}
        return StartRequest(occurrence, self.variables, params, self.job.options, lambda: self.cancellation.requested)


def build_variables(job: Job, key: RunKey, node: str, first_run_id: str | None, fence: int | None) -> dict[str, str]:
    """Return the parameters and ``CRONSTABLE_*`` variables of a run on ``node``. ``fence`` is that of its claim."""
    own = build_occurrence_env(key, node, DEPLOYMENT, key.trigger is Trigger.CATCHUP, fence, first_run_id=first_run_id)
    return job.options.fill_params(key.params) | own
