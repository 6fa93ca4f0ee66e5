"""Finds the runs that ``cronstable logs -f`` has yet to show."""

from collections.abc import Callable, Sequence
from typing import Final

from cronstable_daemon.cli.remote.start_options import read_time
from cronstable_daemon.cli.terminal import format_time
from cronstable_daemon.http_api.runs import ActiveRunJson, RunRowJson
from cronstable_daemon.system.bounded_dict import BoundedDict

USUAL_ROWS: Final = 20
MAX_ROWS: Final = 1_000

type ListedRun = RunRowJson | ActiveRunJson


class RunFinder:
    """Returns each run once that is active, or starts after the finder was made.

    ``fetch_rows`` returns at most so many rows of the job's history, newest first.
    """

    def __init__(self, fetch_rows: Callable[[int], list[RunRowJson]], notify: Callable[[str], None]) -> None:
        self._fetch_rows = fetch_rows
        self._notify = notify
        self._seen: dict[str, None] = BoundedDict(2 * MAX_ROWS)
        rows = fetch_rows(USUAL_ROWS)
        self._since = max(map(_read_start, rows), default=0.0)
        self._newest = rows[0] if rows else None  # of the previous look

    def mark_seen(self, run_id: str) -> None:
        """Leave a run out from now on."""
        self._seen[run_id] = None

    def take_new(self, active: Sequence[ActiveRunJson]) -> list[ListedRun]:
        """Return the runs of ``active`` and of the history that were not seen yet, oldest first."""
        ended = [row for row in self._read_history() if _read_start(row) > self._since]
        runs: list[ListedRun] = [*ended, *active]
        new = []
        for run in sorted(runs, key=_read_start):
            run_id = run.get("run_id")
            if run_id and run_id not in self._seen:
                self.mark_seen(run_id)
                new.append(run)
        return new

    def _read_history(self) -> list[RunRowJson]:
        """Return at least the rows since the previous look, or else tell the user which period they lack."""
        rows = self._fetch_rows(USUAL_ROWS)
        if self._may_have_gap(rows):
            rows = self._fetch_rows(MAX_ROWS)
        if self._newest is not None and self._may_have_gap(rows):
            first, last = format_time(self._newest.get("finished_at")), format_time(rows[-1].get("finished_at"))
            self._notify(f"runs that ended between {first} and {last} may be missing, because too many have followed")
        if rows:
            self._newest = rows[0]
        return rows

    def _may_have_gap(self, rows: Sequence[RunRowJson]) -> bool:
        if len(rows) < USUAL_ROWS:
            return False
        return self._newest is None or _read_end(rows[-1]) > _read_end(self._newest)


def _read_start(run: ListedRun) -> float:
    return read_time(run.get("started_at")) or 0.0


def _read_end(row: RunRowJson) -> float:
    return read_time(row.get("finished_at")) or 0.0
