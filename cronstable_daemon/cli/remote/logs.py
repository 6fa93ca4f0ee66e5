"""``cronstable logs``, which prints, follows, saves or searches the output of runs."""

import json
from collections.abc import Generator, Iterable, Iterator, Sequence
from contextlib import closing, suppress
from datetime import UTC, datetime, tzinfo
from functools import partial
from typing import Any, Final, TextIO

import click
from msgspec import Struct, field
from msgspec.structs import replace

from cronstable.model.clock import Seconds
from cronstable.model.state_words import name_json_row
from cronstable_daemon.cli.registry import FAILED
from cronstable_daemon.cli.remote.client import (
    ErrorResponse,
    EventData,
    Message,
    NodeClient,
    NodeError,
    build_job_path,
    to_object,
    to_rows,
)
from cronstable_daemon.cli.remote.log_search import TROUBLE, LogSearch, fetch_log_page
from cronstable_daemon.cli.remote.log_writer import LineWriter
from cronstable_daemon.cli.remote.node_options import EPILOG, JOB, build_query, node_options, ran_on_option
from cronstable_daemon.cli.remote.polling import MAX_FAILURES, may_pass, poll, sleep
from cronstable_daemon.cli.remote.run_finder import ListedRun, RunFinder
from cronstable_daemon.cli.remote.run_ids import expand_run_id, require_run
from cronstable_daemon.cli.remote.time_of_day import find_zone
from cronstable_daemon.cli.remote.waiting import AnyRun
from cronstable_daemon.cli.terminal import format_table_time, format_time, is_terminal, parse_time, sanitize_output
from cronstable_daemon.http_api.events import LogStartJson
from cronstable_daemon.http_api.jobs import JobJson
from cronstable_daemon.http_api.logs import LineTextJson, LogPageJson
from cronstable_daemon.http_api.refusal_codes import Code
from cronstable_daemon.http_api.runs import ActiveRunJson, RunRowJson
from cronstable_daemon.http_api.summary import SummaryJson

IDLE_TIMEOUT: Final[Seconds] = 1.0
"""Seconds without a new line after which ``logs`` without ``-f`` stops reading an active run."""
FETCH_TIMEOUT: Final[Seconds] = 4.0
"""The same for the first line in a cluster, where the node may have to fetch it from another."""
SAVED_LINE: Final = ":kept-"
"""Part of the id of a line that comes from a run's record or from the archive."""
STREAMED_LINES: Final = 2_000
"""Lines of one connection after which the command catches up in pages."""
PAGE_LINES: Final = 10_000
MAX_DOUBTS: Final = 3
"""How often ``-f`` asks again for output that a node lacks. That node may just have started, or another may have it."""
_EXCLUSIVE: Final = (
    ("--grep", "--follow"),
    ("--grep", "--tail"),
    ("--grep", "--from-line"),
    ("--tail", "--from-line"),
    ("--limit", "--follow"),
)


class _SearchFailed(click.ClickException):
    """Any error of ``--grep``. As with grep, its exit code differs from that of a search without a match."""

    exit_code = TROUBLE


class _JobRemoved(Exception):
    """The followed job is not in the node's configuration, and its last run has ended."""


class _LogOptions(Struct, frozen=True, kw_only=True):
    """The command's arguments."""

    node: NodeClient
    job: str
    ran_on: str | None
    follow: bool
    run_id: str | None
    tail: int | None
    from_line: int | None
    limit: int | None
    output: TextIO | None
    grep: str | None
    ignore_case: bool
    times: bool
    as_json: bool

    @property
    def selects_lines(self) -> bool:
        """True if only a part of a log is wanted."""
        return any(each is not None for each in (self.tail, self.from_line, self.limit))

    @property
    def saves_whole_log(self) -> bool:
        """True if a file is to get all of a log."""
        return self.output is not None and not self.selects_lines

    def check(self) -> None:
        """Raise ``UsageError`` for options that exclude each other."""
        given = {
            "--grep": self.grep is not None,
            "--follow": self.follow,
            "--tail": self.tail is not None,
            "--from-line": self.from_line is not None,
            "--limit": self.limit is not None,
        }
        for first, second in _EXCLUSIVE:
            if given[first] and given[second]:
                raise click.UsageError(f"{first} cannot be combined with {second}")
        if self.grep == "" or (self.ignore_case and self.grep is None):
            raise click.UsageError("give the text to search for, as in --grep ERROR")


class _RunPrinter(Struct, kw_only=True):
    """Prints the messages of one run's log stream."""

    options: _LogOptions
    writer: LineWriter
    summary: SummaryJson  # the node's, or empty with ``follow``
    listed: ListedRun | None  # the row of a later run that ``follow`` shows
    zone: tzinfo | None  # for ``times``
    shown: str = ""  # the id of the run, once the stream has named it
    _has_ended: bool = False
    _has_cut_line: bool = False
    _cutoff: datetime | None = None
    _checked_time: str | None = None  # many lines in a row have the same time
    _hint: str = ""  # what the job does not keep
    _told: set[str] = field(default_factory=set)  # the sentences of hints that were printed

    @property
    def is_first(self) -> bool:
        return self.listed is None

    def print_all(self, messages: Iterable[Message]) -> None:
        """Print the messages. Without ``follow``, stop at the first line that is newer than the command."""
        # The node's clock gives the time. Without this limit, a run that keeps writing would never let us exit.
        self._cutoff = parse_time(self.summary.get("generated_at"))
        printed = 0
        for message in messages:
            if message.event == "line":
                if self._is_newer(message):
                    self._show_present_state(message, is_first=not printed)
                    break
                self._show(message)
                printed += 1
                if printed == self.options.limit:
                    break
            elif message.event == "run":
                self._begin(message.data)
            elif message.event == "gap":
                gap = f"lines {message.data.get('from')} to {message.data.get('to')} are missing"
                self.writer.add_gap(self._add_hints(gap, message.data.get("hint")))
            elif message.event == "unfinished":
                self._show_unfinished(to_rows(message.data.get("lines")))
            elif message.event == "end":
                self._end(message.data)
            if not message.has_next:
                self.writer.flush()
        if self.options.saves_whole_log and not self._has_ended:
            self.writer.end_early("the run is still active")
            self.writer.notify(f"run {self.shown} is still active; -f waits for its end")
        self.writer.flush()
        self._explain("", self._hint)

    def _is_newer(self, line: Message) -> bool:
        at = line.data.get("at")
        if self._cutoff is None or at == self._checked_time:
            return False
        self._checked_time = at
        written = parse_time(at)
        return written is not None and written > self._cutoff

    def _show_present_state(self, newer: Message, *, is_first: bool) -> None:
        """End the log of a run that keeps writing. ``newer`` may be the end of a progress bar, and its only output."""
        if is_first:
            self._show(newer)
        options = self.options
        page = fetch_log_page(options.node, options.job, run=self.shown, node=options.ran_on, last=1)
        self._show_unfinished(to_rows(page.get("unfinished")))

    def _show(self, message: Message) -> None:
        # A saved line has only the time at which its run ended.
        self._write(message.data, has_time=self.options.times and SAVED_LINE not in message.id)
        if (reason := message.data.get("cut")) and not self._has_cut_line:
            self._has_cut_line = self.writer.is_short = True
            self.writer.notify(f"line {message.data.get('number')} is the first that is cut: {reason}")

    def _write(self, line: EventData | LineTextJson, *, has_time: bool, is_unfinished: bool = False) -> None:
        if self.options.as_json:
            self.writer.add(json.dumps({**line, "unfinished": True} if is_unfinished else line))
            return
        when = f"{format_table_time(line.get('at'), self.zone)}  " if has_time else ""
        self.writer.add(when + sanitize_output(str(line.get("line", ""))), is_stderr=line.get("stream") == "stderr")

    def _show_unfinished(self, lines: Sequence[LineTextJson]) -> None:
        if self.options.follow:
            self.writer.draw([str(line.get("line", "")) for line in lines])
            return
        for line in lines:
            self._write(line, has_time=self.options.times, is_unfinished=True)

    def _begin(self, run: EventData) -> None:
        node, job, follow = self.options.node, self.options.job, self.options.follow
        self.shown = str(run.get("run_id") or "")
        if (note := run.get("note")) and self.is_first and not self.options.run_id:
            self.writer.notify(str(note))
        other = None if run.get("node") == self.summary.get("node_name") else run.get("node")
        if self.shown:
            self._print_heading(other)
        # The other node's clock may be ahead, which must not cut off a finished run.
        if other is not None and self._cutoff is not None and _is_over(node, job, self.shown):
            self._cutoff = None
        self._hint = str(run.get("hint") or "") if self.is_first else ""
        if follow:
            self._explain("", self._hint)

    def _print_heading(self, other: str | None) -> None:
        node, job = self.options.node, self.options.job
        history = [] if self.options.follow else node.get_runs(job, build_query(node=self.options.ran_on))
        zone = _fetch_zone(node, job) if history and is_terminal() else UTC
        if heading := _format_heading(history, self.shown, other, self._fetch_handle(history), zone):
            self.writer.notify(heading)

    def _fetch_handle(self, history: Sequence[RunRowJson]) -> str | None:
        """Return the runner's name for the shown run, which says where it ran."""
        rows: Sequence[AnyRun | ActiveRunJson] = history if self.listed is None else [self.listed]
        if not any(row.get("run_id") == self.shown for row in rows):
            with suppress(_JobRemoved, NodeError):
                entry = _fetch_job(self.options.node, self.options.job, self.options.ran_on)
                rows = [*to_rows(entry.get("running_on")), *to_rows([entry.get("last_run")])]
        return next((row.get("handle") for row in rows if row.get("run_id") == self.shown), None)

    def _add_hints(self, text: str, *hints: str | None) -> str:
        """Return ``text`` with those sentences of the node's hints that were not printed yet."""
        parts = [text]
        for hint in filter(None, hints):
            for sentence in str(hint).split(". "):
                if sentence not in self._told:
                    self._told.add(sentence)
                    parts.append(sentence)
        return "; ".join(filter(None, parts))

    def _explain(self, text: str, *hints: str | None) -> None:
        if notice := self._add_hints(text, *hints):
            self.writer.notify(notice)

    def _end(self, end: EventData) -> None:
        options = self.options
        if options.run_id and end.get("reason") == "no-output":
            require_run(options.node, options.job, options.run_id)
        self._has_ended = True
        problem = _explain_end(end, self.shown)
        self.writer.draw(())
        # The hint of a run without output may only say that it has printed nothing.
        is_silent = end.get("reason") == "no-output" and not (end.get("lost") or end.get("detail"))
        cause = end.get("detail") or end.get("hint") or problem
        if self.shown and cause and not is_silent:
            self.writer.end_early(str(cause))
        self._explain(problem, end.get("hint"), self._hint)
        if self.shown and end.get("detail") and not options.follow:
            raise click.exceptions.Exit(FAILED)


@click.command("logs", epilog=EPILOG)
@click.argument("job", type=JOB)
@node_options
@ran_on_option
@click.option("-f", "--follow", is_flag=True, help="Print new lines as they arrive.")
@click.option("--run", "run_id", metavar="ID", help="Show this run instead of the newest. A unique prefix is enough.")
@click.option("-n", "--tail", type=click.IntRange(0), metavar="N", help="Begin with the last N lines.")
@click.option("--from-line", type=click.IntRange(1), metavar="N", help="Begin with line N.")
@click.option("--limit", type=click.IntRange(1), metavar="N", help="Stop after N lines or matches.")
@click.option("-o", "--output", type=click.File("w", "utf-8", lazy=True), metavar="FILE", help="Save both streams.")
@click.option("--grep", metavar="TEXT", help="Search all runs, or the one of --run, for this plain text.")
@click.option("-i", "--ignore-case", is_flag=True, help="With --grep, ignore upper and lower case.")
@click.option("-t", "--times", is_flag=True, help="Prefix each line with its time, if that is still known.")
@click.option("--json", "as_json", is_flag=True, help="Print a JSON object for each line of output.")
def logs_command(**arguments: Any) -> None:
    """Show the output of the active or most recent run of JOB, on whichever node it ran.

    The node keeps the start and the end of the output in memory, and a section `logs` keeps all of it. The job's
    stderr goes to stderr, unless you give -o FILE or -o -. With -f, the command reconnects if needed and continues
    with later runs until Ctrl-C. Times are in the job's time zone on a terminal, and otherwise in UTC.

    \f
    --grep prints each match with its run, the run's start and the line's number, newest run first.

    \b
    cronstable logs nightly-backup --tail 50 --url http://node-a:8080
    cronstable logs nightly-backup --grep ERROR
    cronstable logs nightly-backup --run 9cc2b32 --from-line 99990 --limit 20
    cronstable logs nightly-backup -o backup.log

    Exit code: 0 on success, 1 if the request fails, the job or run is unknown or the run's output cannot be fetched,
    2 for wrong usage, 130 after Ctrl-C. With -o, it is also 1 if the file lacks anything, such as the end of an active
    run. With --grep: 0 if a line matches, 1 if none does, 2 if the search fails, or finds nothing and is incomplete.
    """
    options = _LogOptions(**arguments)
    options.check()
    node, job = options.node, options.job
    try:
        options = replace(options, run_id=options.run_id and expand_run_id(node, job, options.run_id))
        shows_times = options.times or options.grep is not None
        zone = _fetch_zone(node, job) if shows_times and is_terminal() else UTC
        if options.grep is None:
            _print_runs(options, zone)
        else:
            raise click.exceptions.Exit(_search(options, options.grep, zone))
    except click.ClickException as error:
        if options.grep is None:
            raise
        raise _SearchFailed(error.message) from error


def _search(options: _LogOptions, text: str, zone: tzinfo | None) -> int:
    search = LogSearch(
        node=options.node,
        job=options.job,
        text=text,
        ignore_case=options.ignore_case,
        run_id=options.run_id,
        ran_on=options.ran_on,
        limit=options.limit,
        times=options.times,
        as_json=options.as_json,
        zone=zone,
    )
    return search.print_matches(LineWriter(options.output))


def _print_runs(options: _LogOptions, zone: tzinfo | None) -> None:
    """Print the log of one run, and with ``follow`` those of the later runs."""
    writer = LineWriter(options.output)
    summary = to_object(None if options.follow else options.node.get(SummaryJson, "/summary"))

    def print_run(stream: Generator[Message], listed: ListedRun | None = None) -> str:
        printer = _RunPrinter(options=options, writer=writer, zone=zone, summary=summary, listed=listed)
        with closing(stream) as messages:
            printer.print_all(messages)
        return printer.shown

    if not options.follow or options.run_id is not None:
        print_run(_open_first_log(options, writer))
        writer.finish()
        if writer.is_short and options.output is not None:
            raise click.exceptions.Exit(FAILED)
        return
    finder = RunFinder(partial(_fetch_latest_runs, options), writer.notify)
    finder.mark_seen(print_run(_open_first_log(options, writer)))
    try:
        for run in _follow_later_runs(options, finder):
            print_run(_stream_log(options, run.get("run_id")), run)
    except _JobRemoved:
        writer.notify(f"the job {options.job} was removed")


def _open_first_log(options: _LogOptions, writer: LineWriter) -> Generator[Message]:
    """Yield the events of the first run's log, from the line that the options name."""
    if not options.selects_lines and options.output is None:
        yield from _stream_log(options, options.run_id)
        return
    end = fetch_log_page(options.node, options.job, run=options.run_id, node=options.ran_on, last=1)
    run_id = str(end.get("run_id") or "")
    total = end.get("total") or 0
    after = 0  # the number of lines to pass over
    if options.tail is not None:
        after = total - options.tail
    elif options.from_line:
        after = options.from_line - 1
    if after <= 0 or not total:
        yield from _stream_log(options, run_id or options.run_id)
        return
    # A stream that begins after a line has no "run" event.
    start = LogStartJson(run_id=run_id, started_at=end.get("started_at"), hint=end.get("hint"))
    if ran_on := end.get("node"):
        start["node"] = ran_on
    yield Message("run", start, "")
    if after >= total and options.from_line and not options.follow:
        writer.notify(f"run {run_id}: the log ends at line {total}")
    else:
        position = f"{run_id}{SAVED_LINE if end.get('saved') else ':'}{min(after, total)}"
        yield from _stream_log(options, run_id, position)


def _fetch_zone(node: NodeClient, job: str) -> tzinfo | None:
    return find_zone(node.get(JobJson, build_job_path(job, "?removed=true")))


def _format_heading(
    history: Sequence[RunRowJson], run_id: str, other: str | None, handle: str | None, zone: tzinfo | None
) -> str:
    """Say which run is shown, unless it is this node's command and nothing has happened to the job since."""
    index = next((i for i, row in enumerate(history) if row.get("run_id") == run_id), None)
    has_newer_rows = index is not None and index > 0
    if other is None and handle is None and not has_newer_rows:
        return ""
    text = f"run {run_id}"
    if other is not None:
        text += f" on {other}"
    if handle is not None:
        text += f" as {handle}"
    if index is not None:
        text += f", started {format_time(history[index].get('started_at'), zone)}: {name_json_row(history[index])}"
    if has_newer_rows and history[0].get("skip_reason"):
        text += f"; the job was skipped later, at {format_time(history[0].get('finished_at'), zone)}"
    return text


def _explain_end(end: EventData, shown: str) -> str:
    """Return why the output is missing or incomplete, or "" if it is not."""
    reason = end.get("reason")
    if detail := end.get("detail"):
        return f"run {shown}: output is missing: {detail}" if shown else f"no run is known: {detail}"
    if reason == "no-output":
        return f"run {shown}: no output was kept" if shown else "no run yet"
    return f"run {shown}: the rest of the output is no longer kept" if reason == "forgotten" else ""


def _stream_log(options: _LogOptions, run_id: str | None, last: str = "") -> Generator[Message]:
    """Yield the events of a run's log after the event ``last``.

    Close the generator explicitly. A close by the garbage collector would swallow a Ctrl-C.
    """
    return _LogStream(options, run_id, last, None if options.follow else IDLE_TIMEOUT).read()


class _LogStream(Struct):
    """Reads a run's log over as many connections as it takes. Without ``follow``, it stops at an active run's end.

    The node limits the rate of a stream, so the bulk of a long log is read in pages.
    """

    options: _LogOptions
    run_id: str | None
    last: str  # the id of the last line
    idle_timeout: Seconds | None
    _in_cluster: bool = False
    _received: bool = False
    _has_begun: bool = False
    _failures: int = 0
    _doubts: int = 0

    def read(self) -> Generator[Message]:
        """Yield the events."""
        while True:
            before = self.last
            try:
                if (yield from self._read_connection()):
                    return
            except TimeoutError:
                if not self.options.follow and not self._expects_more():
                    # The stream of an active run may also be silent because the log store is slow.
                    last_page = yield from self._read_pages()
                    yield from _end_active_log(last_page)
                    return
            except NodeError as error:
                self._failures += 1
                # The node drops a client that reads nothing for a while, as behind a pager.
                has_answered = self._received or bool(self.last) or self.options.run_id is None
                may_retry = has_answered if self.options.follow else self.last != before
                if not (may_retry and may_pass(error)) or self._failures > MAX_FAILURES:
                    raise
            sleep()

    def _read_connection(self) -> Generator[Message, None, bool]:
        """Yield events until the log ends, which returns True, or the connection does."""
        options = self.options
        while True:
            draws = "true" if options.follow and not options.as_json else None
            query = build_query(run=self.run_id, node=options.ran_on, unfinished=draws)
            path = build_job_path(options.job, f"/logs{query}")
            with closing(options.node.stream(path, self.last, self.idle_timeout)) as stream:
                for count, message in enumerate(stream):
                    if message.event == "end" and self._doubt(message.data):
                        return False
                    if self._accept(message):
                        yield message
                    if message.event == "end":
                        return True
                    if count >= STREAMED_LINES and message.event == "line" and message.has_next:
                        break
                else:
                    return False
            yield from self._read_pages()

    def _accept(self, message: Message) -> bool:
        """Note the position of an event. Return False if a reconnect has repeated it."""
        self._failures = 0
        self._received = True
        self.last = message.id or self.last
        if message.event == "line":
            self._doubts = 0
        elif message.event == "run":
            if self._has_begun:
                return False
            self._in_cluster = "node" in message.data
            self.run_id = str(message.data.get("run_id") or "") or self.run_id
            self._has_begun = bool(self.run_id)
        return True

    def _doubt(self, end: EventData) -> bool:
        """Return True to ask again for a log that ends with a loss."""
        self._doubts += 1
        is_loss = bool(end.get("detail") or end.get("lost")) or end.get("reason") == "forgotten"
        return is_loss and self.options.follow and self.run_id is not None and self._doubts <= MAX_DOUBTS

    def _read_pages(self) -> Generator[Message, None, LogPageJson]:
        """Yield the lines that the node has now after the last one, and the gaps between them. Return the last page."""
        options = self.options
        is_saved = SAVED_LINE in self.last
        separator = SAVED_LINE if is_saved else ":"  # between the run and the number in the id of a line
        run_id, _, position = self.last.rpartition(separator)
        run_id = run_id or self.run_id or ""
        after = int(position or 0)
        end: int | None = None  # the length of the log at the first page
        query: dict[str, str | int | None] = {"run": run_id, "node": options.ran_on, "saved": str(is_saved).lower()}
        page: LogPageJson | None = None
        while run_id and (end is None or after < end):
            page = fetch_log_page(options.node, options.job, **query, after=after, limit=PAGE_LINES)
            lines = to_rows(page.get("lines"))
            if not lines:
                break
            end = end or page.get("total") or 0
            for line in lines:
                if (number := line.get("number") or 0) > after + 1:
                    cause = page.get("detail") or page.get("hint")
                    yield Message("gap", {"from": after + 1, "to": number - 1, "hint": cause}, self.last)
                after = number
                self.last = f"{run_id}{separator}{number}"
                yield Message("line", line, self.last, has_next=line is not lines[-1])
        return to_object(page)

    def _expects_more(self) -> bool:
        """Return True if the stream was silent only because the node is slow."""
        node = self.options.node
        if self.idle_timeout is None or not (self._received or self.last):
            raise NodeError(f"{node.label} stopped responding before the end of the log")
        if _is_over(node, self.options.job, self.run_id):
            self.idle_timeout = None
        elif self._in_cluster and not self.last and self.idle_timeout < FETCH_TIMEOUT:
            self.idle_timeout = FETCH_TIMEOUT
        else:
            return False
        return True


def _end_active_log(page: LogPageJson) -> Iterator[Message]:
    """Yield what the last page of an active run's log has besides its lines."""
    if page.get("unfinished"):
        yield Message("unfinished", {"lines": page["unfinished"]}, "")
    if page.get("detail"):
        yield Message("end", {"detail": page["detail"]}, "")


def _is_over(node: NodeClient, job: str, run_id: str | None) -> bool:
    """Return True if the run is in the history, or if its job is neither running nor queued."""
    if any(row.get("run_id") == run_id for row in node.get_runs(job)):
        return True
    try:
        entry = _fetch_job(node, job, None)
    except _JobRemoved:
        return True
    return not (entry.get("running") or entry.get("running_on") or entry.get("queued"))


def _fetch_job(node: NodeClient, job: str, ran_on: str | None) -> JobJson:
    try:
        return node.get(JobJson, build_job_path(job, build_query(node=ran_on, removed="true")))
    except ErrorResponse as error:
        if error.refusal.code == Code.UNKNOWN_JOB:
            raise _JobRemoved from None
        raise


def _follow_later_runs(options: _LogOptions, finder: RunFinder) -> Iterator[ListedRun]:
    """Yield each run that the finder has not seen, until ``_JobRemoved`` is raised."""

    def look() -> list[ListedRun] | None:
        job = _fetch_job(options.node, options.job, options.ran_on)
        return finder.take_new(to_rows(job.get("running_on"))) or None

    while True:
        # In a cluster, a look can take seconds. With one look for each run, the command would fall behind.
        yield from poll(look)


def _fetch_latest_runs(options: _LogOptions, limit: int) -> list[RunRowJson]:
    return options.node.get_runs(options.job, build_query(limit=limit, node=options.ran_on))
