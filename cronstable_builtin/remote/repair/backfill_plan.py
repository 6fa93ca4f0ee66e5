"""Finds out what a backfill has to do for a job, and for the jobs that come after it."""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterator, Mapping, Sequence
from graphlib import CycleError, TopologicalSorter
from http import HTTPStatus
from itertools import pairwise
from typing import Final

from msgspec import Struct

from cronstable.cli.terminal import sanitize
from cronstable.engine.retry.rules.policy import read_retry_policy
from cronstable.model.clock import EpochSeconds
from cronstable.model.job import Json
from cronstable.model.results import is_done
from cronstable.model.runs import Outcome, Params
from cronstable_builtin.remote.client import ErrorResponse, NodeClient, NodeError, build_job_path, to_rows
from cronstable_builtin.remote.param_options import read_param_options
from cronstable_builtin.remote.repair.backfill_driver import MAX_ROWS, fetch_rows
from cronstable_builtin.remote.repair.backfill_rules import Row, SeenRuns, find_covered
from cronstable_builtin.remote.start_options import LAST_TIME, list_occurrences
from cronstable_builtin.remote.time_of_day import get_job_zone

MAX_OCCURRENCES: Final = 5000
"""The most occurrences in a range. Each run takes an idempotency key, and a store holds about 9,000."""


class PastRuns(Struct, frozen=True):
    """A job's ``entry`` and ``keys``, its ``rows`` (newest first), and the limit ``kept`` on their number."""

    name: str
    entry: Row
    keys: Mapping[str, Json]
    rows: Sequence[Row]
    kept: int | None
    evidence: SeenRuns


class Left(Struct, frozen=True):
    """The times of a range that have not succeeded, and that no parent's success has made needless.

    ``covered``: they have succeeded under an earlier schedule. ``blocked``: each with a parent that has not succeeded.
    ``interrupted``: their last run was interrupted, or their fate is unknown, so they may have succeeded.
    """

    todo: list[EpochSeconds]
    covered: list[EpochSeconds]
    blocked: dict[EpochSeconds, str]
    interrupted: list[EpochSeconds]

    @property
    def count(self) -> int:
        """The number of times that are not known to be done."""
        return len(self.todo) + len(self.blocked) + len(self.interrupted)


class Planner:
    """Reads the histories of jobs through ``node``. With ``force``, it accepts a store that is not shared."""

    def __init__(self, node: NodeClient, now: float, *, force: bool) -> None:
        self._node = node
        self._now = now
        self._force = force
        self._histories: dict[str, PastRuns] = {}
        self._needless: dict[str, set[EpochSeconds]] = {}
        self.planned: dict[str, set[EpochSeconds]] = {}
        """The times of each job that count as successes, because a dry run would have run them."""

    def read(self, job: str, params: Params = ()) -> PastRuns:
        """Read a job's history for the ``params`` that a caller has named. Refuse an unreliable history."""
        node = self._node
        entry = node.get(build_job_path(job))
        rows, kept = self._read_rows(job, entry)
        definition = next(iter(to_rows(node.get(build_job_path(job, "/definition")).get("jobs"))), {}).get("keys")
        keys = definition if isinstance(definition, dict) else {}
        defaults = tuple((str(each.get("name")), str(each.get("default"))) for each in to_rows(entry.get("params")))
        evidence = SeenRuns(read_param_options(entry).mask_params(params), defaults, read_retry_policy(keys))
        evidence.values = params
        evidence.add(entry, rows, self._now)
        history = self._histories[job] = PastRuns(job, entry, keys, rows, kept, evidence)
        return history

    def _read_rows(self, job: str, entry: Row) -> tuple[Sequence[Row], int | None]:
        node = self._node
        try:
            before = node.get("/state")
        except ErrorResponse as error:
            if error.status != HTTPStatus.NOT_FOUND:
                raise
            raise NodeError(
                f"{node.label} has no state store, so it cannot tell what has succeeded; add a `state` section, "
                "or repeat single times with `cronstable rerun --scheduled-at`"
            ) from None
        rows, has_more = fetch_rows(node, job, MAX_ROWS)
        state = node.get("/state")
        # Without its store, a node lists only the rows in its memory.
        if not (before.get("open") and state.get("open")) or _count_read_errors(state) > _count_read_errors(before):
            cause = state.get("error") or before.get("error") or "it did not answer"
            raise NodeError(f"{node.label} cannot read its state store: {sanitize(cause)}")
        if "runs_source" in entry and state.get("topology") != "shared" and not self._force:
            raise NodeError(
                f"{node.label} does not share its state store, so it may not know what has succeeded on other nodes; "
                "--force goes by the history of this node"
            )
        kept = state.get("max_runs_per_job")
        return rows, min(kept, MAX_ROWS) if isinstance(kept, int) else MAX_ROWS if has_more else None

    def find_left(self, job: PastRuns, times: Sequence[EpochSeconds], *, checks_parents: bool) -> Left:
        """Sort the ``times`` of a job that have not succeeded."""
        open_times = [at for at in times if job.evidence.get_success(at) is None]
        covered = set() if self._force or not open_times else self._find_covered(job, times) & {*open_times}
        open_times = [at for at in open_times if at not in covered]
        blocked, needless = dict[EpochSeconds, str](), self._needless.setdefault(job.name, set())
        for name, when in _list_parents(job) if checks_parents and open_times else ():
            unmet, made_needless = self._check_parent(name, when, open_times)
            needless.update(made_needless)
            for at in unmet:
                blocked.setdefault(at, f"its parent {name} has not {'failed' if when == 'failure' else 'succeeded'}")
        blocked = {at: why for at, why in sorted(blocked.items()) if at not in needless}
        todo = [at for at in open_times if at not in blocked and at not in needless]
        interrupted = self._find_interrupted(job, todo)
        return Left([at for at in todo if at not in interrupted], sorted(covered), blocked, sorted(interrupted))

    def _find_interrupted(self, job: PastRuns, times: Sequence[EpochSeconds]) -> set[EpochSeconds]:
        """Return the times that only ``force`` repeats."""
        is_allowed = self._force or job.keys.get("onUnfinishedClaim") == "rerun"
        return set() if is_allowed else set(filter(job.evidence.may_have_succeeded, times))

    def _check_parent(
        self, name: str, when: str, times: Sequence[EpochSeconds]
    ) -> tuple[list[EpochSeconds], list[EpochSeconds]]:
        """Return the ``times`` at which the parent lacks the result ``when``, and those that it makes needless."""
        parent = self._histories.get(name) or self.read(name)
        planned, needless_for_parent = self.planned.get(name, set()), self._needless.get(name, set())
        known = sorted({*parent.evidence.list_times(), *planned, *needless_for_parent})
        unmet, needless = [], []
        for at in times:
            due = self._find_parent_time(name, known, at)
            result = None if due is None else parent.evidence.get_result(due)
            has_succeeded = is_done(result) or due in planned
            has_failed = result is not None and result.outcome in (Outcome.FAILURE, Outcome.UNKNOWN)
            if (when == "failure" and has_succeeded) or due in needless_for_parent:
                needless.append(at)
            elif not (has_failed if when == "failure" else has_succeeded):
                unmet.append(at)
        return unmet, needless

    def _find_parent_time(self, name: str, known: Sequence[EpochSeconds], at: EpochSeconds) -> EpochSeconds | None:
        """Return the parent's newest occurrence at or before ``at``, or None if it has no row."""
        if not (index := bisect_right(known, at)):
            return None
        due = known[index - 1]
        return due if due == at or not list_occurrences(self._node, name, due + 1, at, 1) else None

    def _find_covered(self, job: PastRuns, times: Sequence[EpochSeconds]) -> set[EpochSeconds]:
        """Return the times whose period has succeeded at another time. The schedule is read around them for that."""
        later = list_occurrences(self._node, job.name, times[-1] + 1, LAST_TIME, 2)
        ahead = [*times, *later]
        reach = max((after - before for before, after in pairwise(ahead)), default=0)
        first = max(1, times[0] - reach)
        earlier = list_occurrences(self._node, job.name, first, times[0] - 1, MAX_OCCURRENCES) if reach else []
        return find_covered(job.evidence, [*earlier, *ahead], first, get_job_zone(job.entry))

    def list_descendants(self, job: str, times: Sequence[EpochSeconds]) -> Iterator[tuple[str, list[EpochSeconds]]]:
        """Yield the enabled jobs that come after ``job``, parents first, each with its times that wait for ``times``.

        A list is cut after one more than ``MAX_OCCURRENCES``.
        """
        entries = (each for each in self._node.get_rows("/jobs") if each.get("enabled") is not False)
        parents = {str(each.get("name")): _list_names(each.get("parents")) for each in entries}
        try:
            order = list(TopologicalSorter(parents).static_order())
        except CycleError:  # Only a third party's rule can have one.
            order = []
        spans = {job: self._find_span(job, times)}
        for name in order:
            if name != job and (own := [spans[parent] for parent in parents.get(name, ()) if parent in spans]):
                first, last = min(span[0] for span in own), max(span[1] for span in own)
                if found := list_occurrences(self._node, name, first, last, MAX_OCCURRENCES + 1):
                    spans[name] = self._find_span(name, found)
                    yield name, found

    def _find_span(self, job: str, times: Sequence[EpochSeconds]) -> tuple[EpochSeconds, EpochSeconds]:
        """Return the past time in which one of the ``times`` is the job's newest occurrence."""
        following = list_occurrences(self._node, job, times[-1] + 1, LAST_TIME, 1)
        return times[0], min([int(self._now), *(at - 1 for at in following)])


def _list_parents(job: PastRuns) -> Iterator[tuple[str, str]]:
    """Yield the parents whose result matters, each with the ``when`` of its item in ``after``."""
    after = job.keys.get("after")
    items = (each for each in (after if isinstance(after, list) else [after]) if isinstance(each, dict))
    whens = {str(each.get("job")): str(each.get("when", "success")) for each in items}
    for name in _list_names(job.entry.get("parents")):
        if whens.get(name) != "always":
            yield name, whens.get(name, "success")


def _list_names(value: Json) -> list[str]:
    return [str(each) for each in value] if isinstance(value, list) else []


def _count_read_errors(state: Row) -> int:
    operations = state.get("operations")
    totals = operations.get("read") if isinstance(operations, dict) else None
    errors = totals.get("errors") if isinstance(totals, dict) else None
    return errors if isinstance(errors, int) else 0
