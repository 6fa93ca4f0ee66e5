"""Searches the output of runs for a text, as far as one request may go."""

import re
from collections.abc import Iterable, Sequence
from contextlib import aclosing
from typing import Final

from aiohttp import web
from msgspec import Struct, field

from cronstable.api import Clock, Line, RunLog, strip_controls
from cronstable_daemon.builtin.web.endpoints.log_parts import (
    PAGE_CHARACTERS,
    LineGap,
    is_known,
    list_unfinished,
    read_parts,
)
from cronstable_daemon.builtin.web.endpoints.run_lookup import MAX_ID_LENGTH, describe_line
from cronstable_daemon.builtin.web.server.responses import fail, parse_flag, parse_number
from cronstable_daemon.builtin.web.server.routes import MAX_NUMBER
from cronstable_daemon.http_api.logs import LogOriginJson, LogSearchJson, UnsearchedJson

MATCHES: Final = 100
MAX_MATCHES: Final = 1_000
MAX_UNSEARCHED: Final = 1_000
SEARCH_TIME: Final = 2.0
"""Seconds after which a search answers with what it has found so far."""
MAX_TEXT: Final = 1_000


class LogSearch(Struct, kw_only=True):
    """One request of a search. It begins in the run ``first``, behind the line ``after``."""

    text: str
    ignores_case: bool
    limit: int
    first: str
    after: int
    clock: Clock
    _deadline: float | None = None
    _matches: list[tuple[LogOriginJson, Line]] = field(default_factory=list)
    _size: int = 0
    _searched: int = 0
    _unsearched: list[UnsearchedJson] = field(default_factory=list)
    _next: str | None = None

    @property
    def _is_over(self) -> bool:
        is_late = self._deadline is not None and self.clock.now().boot >= self._deadline
        is_full = len(self._matches) >= self.limit or self._size >= PAGE_CHARACTERS
        return is_late or is_full or len(self._unsearched) >= MAX_UNSEARCHED

    @property
    def is_finished(self) -> bool:
        """True if no further request is needed."""
        return self._next is None

    def leave_out(self, run: str, detail: str | None, *, has_failed: bool = False) -> None:
        """Note that a run, or a part of it, was not searched. An empty id stands for runs that are not known."""
        self._unsearched.append({"run_id": run or None, "detail": detail, "failed": has_failed})

    async def add_run(self, run: str, log: RunLog, facts: LogOriginJson) -> bool:
        """Search a run. Return False if the request must end, and the next one continue with that run."""
        if run and self._is_over:
            self._next = f"{run}:0"
            return False
        # The time counts from here, so that each request gets further than the last.
        self._deadline = self._deadline or self.clock.now().boot + SEARCH_TIME
        problem = log.problem
        cuts: list[str] = []
        after = self.after if run == self.first else 0
        try:
            reached = await self._read(log, after, facts, cuts)
            if reached is not None:
                self._next = f"{run}:{reached}"
        except OSError as error:
            problem = str(error)
        if cuts:
            more = f", and {len(cuts) - 1} more like it" if len(cuts) > 1 else ""
            self.leave_out(run, cuts[0] + more)
        if not self.is_finished:
            return False
        if is_known(log):
            self._searched += 1
        has_no_output_yet = log.active and not log.total
        if problem is not None or not (log.is_complete or has_no_output_yet):
            self.leave_out(run, problem or log.hint, has_failed=bool(problem))
        return True

    async def _read(self, log: RunLog, after: int, facts: LogOriginJson, cuts: list[str]) -> int | None:
        """Collect the matches of a log. Add to ``cuts`` a text for each gap or cut line that shows only on reading.

        If the request must end before the log does, return the number of the last line that was searched.
        """
        async with aclosing(read_parts(log, after, self.text)) as parts:
            async for part in parts:
                if isinstance(part, LineGap):
                    if part.cause not in (log.problem, log.hint):  # ``add_run`` reports these two.
                        cuts.append(part.describe())
                    continue
                reached = self._add_matches(part, facts)
                for line in part:
                    if line.cut_reason and line.number <= reached:
                        cuts.append(f"line {line.number} is cut: {line.cut_reason}")
                if reached < log.total and self._is_over:
                    return reached
        self._matches += ((facts, line) for line in self._select(list_unfinished(log)))
        return None

    def _add_matches(self, lines: Sequence[Line], facts: LogOriginJson) -> int:
        """Collect matches until the request must end. Return the number of the last line that was searched."""
        for line in self._select(lines):
            self._matches.append((facts, line))
            self._size += len(line.text)
            if self._is_over:
                return line.number
        return lines[-1].number

    def _select(self, lines: Sequence[Line]) -> Iterable[Line]:
        """Return the lines that have the text as ``cronstable logs`` shows them."""
        fold = str.casefold if self.ignores_case else str
        text = fold(self.text)
        return (line for line in lines if text in fold(strip_controls(line.text)))

    def describe(self, hint: str | None) -> LogSearchJson:
        return {
            "matches": [{**facts, **describe_line(line)} for facts, line in self._matches],
            "searched": self._searched,
            "unsearched": self._unsearched,
            "next": self._next,
            "hint": hint,
        }


def parse_search(request: web.Request, clock: Clock) -> LogSearch:
    """Return the search that a request describes, or fail with 400."""
    text = request.query.get("text", "")
    run = request.query.get("run", "")
    if not 0 < len(text) <= MAX_TEXT:
        fail(400, f"text must have from 1 to {MAX_TEXT} characters")
    after = parse_number(request, "after", 0, MAX_NUMBER)
    if after is not None and not run:
        fail(400, "after needs run")
    if (cursor := request.query.get("cursor")) is not None:
        found = re.fullmatch(rf"(.{{1,{MAX_ID_LENGTH}}}):([0-9]{{1,15}})", cursor)
        if found is None or run not in ("", found[1]):
            fail(400, "cursor must be the value of next in the previous answer")
        run = found[1]
        after = int(found[2])
    limit = parse_number(request, "limit", 1, MAX_MATCHES) or MATCHES
    ignores_case = parse_flag(request, "ignore_case")
    return LogSearch(text=text, ignores_case=ignores_case, limit=limit, first=run, after=after or 0, clock=clock)
