"""``cronstable logs --grep``, which searches the output of a job's runs on the node."""

import json
from collections.abc import Iterator
from datetime import tzinfo
from typing import Final

from msgspec import Struct, field

from cronstable.model.clock import Seconds
from cronstable.model.printable import format_count, format_names
from cronstable_daemon.cli.remote.client import NodeClient, build_job_path, to_rows
from cronstable_daemon.cli.remote.log_writer import LineWriter
from cronstable_daemon.cli.remote.node_options import build_query
from cronstable_daemon.cli.remote.run_ids import require_run
from cronstable_daemon.cli.terminal import format_table_time, sanitize, sanitize_output
from cronstable_daemon.http_api.logs import LogMatchJson, LogPageJson, LogSearchJson

FOUND: Final = 0
NOT_FOUND: Final = 1
TROUBLE: Final = 2
"""The exit codes, which are those of grep."""
MATCHES_PER_REQUEST: Final = 1_000
NAMED_RUNS: Final = 5
NAMED_CAUSES: Final = 20
DOCUMENT_TIMEOUT: Final[Seconds] = 120.0
"""For one answer, the node may have to wait for several others that are idle or dead."""


def fetch_log_page(node: NodeClient, job: str, /, **query: str | int | None) -> LogPageJson:
    """Fetch a page of a log, or raise ``NodeError``."""
    return node.get(LogPageJson, build_job_path(job, f"/logs/page{build_query(**query)}"), DOCUMENT_TIMEOUT)


class _SearchSummary(Struct):
    """What the pages of a search say besides their matches. ``left_out`` has the ids of runs by the reason."""

    searched: int = 0
    left_out: dict[str, list[str | None]] = field(default_factory=dict)
    has_failed: bool = False
    hint: str = ""

    def add(self, page: LogSearchJson) -> None:
        self.searched += page.get("searched") or 0
        self.hint = str(page.get("hint") or self.hint)
        for run in to_rows(page.get("unsearched")):
            self.left_out.setdefault(str(run.get("detail")), []).append(run.get("run_id"))
            self.has_failed |= bool(run.get("failed"))


class LogSearch(Struct, kw_only=True):
    """One search. The fields are the command's arguments. ``zone`` is the time zone to print."""

    node: NodeClient
    job: str
    text: str
    ignore_case: bool
    run_id: str | None
    ran_on: str | None
    limit: int | None
    times: bool
    as_json: bool
    zone: tzinfo | None

    def print_matches(self, writer: LineWriter) -> int:
        """Print the matches, newest run first, and then the runs that were left out. Return the exit code."""
        found = 0
        summary = _SearchSummary()
        for page in self._fetch_pages():
            matches = to_rows(page.get("matches"))
            if self.limit is not None:
                matches = matches[: self.limit - found]
            for match in matches:
                writer.add(json.dumps(match) if self.as_json else self._format_match(match))
            writer.flush()
            summary.add(page)
            found += len(matches)
            if found == self.limit:
                break
        if self.run_id and not (found or summary.searched or summary.has_failed):
            require_run(self.node, self.job, self.run_id)
        writer.finish()
        causes = [*summary.left_out.items()]
        for detail, runs in causes[:NAMED_CAUSES]:
            writer.notify(f"{_name_runs(runs)} not searched in full: {detail}")
        if len(causes) > NAMED_CAUSES:
            others = [run for _, runs in causes[NAMED_CAUSES:] for run in runs]
            writer.notify(f"{_name_runs(others)} not searched in full either; --run names the cause")
        if found:
            return FOUND
        text = f"no match in {format_count(summary.searched, 'run')}"
        if summary.left_out:
            text += ", but the search is incomplete"
        if summary.hint:
            text += f"; {summary.hint}"
        writer.notify(text)
        return TROUBLE if summary.left_out else NOT_FOUND

    def _fetch_pages(self) -> Iterator[LogSearchJson]:
        query: dict[str, str | int | None] = {
            "text": self.text,
            "ignore_case": "true" if self.ignore_case else None,
            "run": self.run_id,
            "node": self.ran_on,
            "limit": min(self.limit or MATCHES_PER_REQUEST, MATCHES_PER_REQUEST),
        }
        while True:
            path = build_job_path(self.job, f"/logs/search{build_query(**query)}")
            page = self.node.get(LogSearchJson, path, DOCUMENT_TIMEOUT)
            yield page
            if not page.get("next"):
                return
            query["cursor"] = str(page["next"])

    def _format_match(self, match: LogMatchJson) -> str:
        run_start = match.get("started_at") or match.get("at")
        when = format_table_time(match.get("at") if self.times else run_start, self.zone)
        place = sanitize(f"{match.get('run_id')}  {when}  {match.get('number')}")
        return f"{place}: {sanitize_output(str(match.get('line', '')))}"


def _name_runs(runs: list[str | None]) -> str:
    """Name the runs, up to the verb. None stands for runs whose ids are unknown."""
    known = [str(run) for run in dict.fromkeys(runs) if run]
    if not known:
        return "some runs were"
    return f"run {known[0]} was" if len(known) == 1 else f"runs {format_names(known, NAMED_RUNS)} were"
