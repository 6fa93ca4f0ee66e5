"""What really happened, and what an operator could see of it. All times are true Unix times, except those in rows."""

import math
import re
from collections import Counter, defaultdict
from dataclasses import dataclass, field
from datetime import datetime
from functools import cached_property
from itertools import pairwise

from cronstable.api import Outcome, RunRecord, WaitingAttempt
from cronstable_daemon.engine.retry.rules.ownership import LOCK_TTL
from tests.daemons import DUE
from tests.seeded.plan import TTL, WINDOW, Job, Plan

LOG_FAULTS = frozenset({"log-outage", "log-lossy", "log-slow", "log-mute", "no-room", "full", "cut-off"})
STATE_FAULTS = frozenset({"state-outage", "state-lossy", "state-slow", "cut-off"})
AMNESIA = frozenset({"rollback", "new-store"})
SINGLE_WINDOW = 600
"""How late a single daemon catches up an occurrence after a restart or a freeze."""
MISSED = frozenset({"outside-window", "late-resync", "downtime"})
"""The reasons of occurrences that should have run."""
UNCERTAIN = frozenset({"fate-unknown", "job-not-remembered", "claimed-not-started"})
"""The reasons of skips that cannot rule out a start, or cannot tell whether the job was due."""
OPENING = 4
"""The seconds that a healthy leader may take to decide what is due."""


def show_time(at):
    return "-" if at is None else f"{at - DUE:.2f}".removesuffix(".00")


def get_machine(hostname):
    """Return the machine of a host name. The replacements of "a" are "a1", "a2" and so on."""
    return hostname[0]


@dataclass(eq=False)
class Life:
    """One daemon process on the machine ``node``. Its ``hostname`` is also its node name.

    ``configs``: (time, jobs by name) for each load. ``lines``: (time, level, text) for each log line.
    ``samples``: (time, leads, ``blocked`` of the snapshot) for each second. ``missed``: that metric, by job.
    """

    node: str
    start: float
    end: float = math.inf
    killed: bool = False
    stopping: float = math.inf
    configs: list = field(default_factory=list)
    lines: list = field(default_factory=list)
    samples: list = field(default_factory=list)
    missed: Counter = field(default_factory=Counter)
    hostname: str = ""

    def __post_init__(self):
        self.hostname = self.hostname or self.node

    def list_lines(self, level, start, end):
        return [text for at, each, text in self.lines if each >= level and start <= at <= end]

    def get_configs(self, start, end):
        """Return the job sets that it had between two times."""
        ends = [at for at, _ in self.configs[1:]] + [self.end]
        return [jobs for (at, jobs), until in zip(self.configs, ends, strict=True) if at <= end and start <= until]

    def led(self, start, end):
        """Return True if it led, and did not stop, from ``start`` to ``end``."""
        seen = [leads for at, leads, _ in self.samples if start - 1 < at < end + 1]
        return self.start <= start and end <= min(self.end, self.stopping) and len(seen) > end - start and all(seen)


@dataclass(eq=False)
class Run:
    """A process that really ran. ``code`` is None if a signal ended it. ``clock_error`` is that of its node."""

    id: str
    job: Job
    at: int | None
    attempt: int
    life: Life
    start: float
    end: float = math.inf
    code: int | None = 0
    claimed: bool = True
    catch_up: bool = False
    clock_error: float = 0.0
    stands_for: int | None = None  # the occurrence for which a manual run was started
    is_partial: bool = False  # it was started for one customer

    @property
    def nominal(self):
        return self.stands_for or self.at

    def __str__(self):
        times = f"{show_time(self.start)}..{show_time(self.end)}"
        return f"{self.job.name}@{show_time(self.at)}#{self.attempt} on {self.life.node} ({times}, run {self.id})"


@dataclass(eq=False)
class Row:
    """A history row that ``life`` made at ``made``. An inherited one was stored for another daemon."""

    record: RunRecord
    life: Life
    made: float
    is_inherited: bool = False

    def __post_init__(self):
        record = self.record
        self.job, self.at, self.attempt = record.key.job, record.key.scheduled_at, record.key.attempt
        self.until = getattr(record, "skipped_until", None) or self.at
        self.count = getattr(record, "skipped_count", None) or 1
        self.reason = record.skip_reason if record.outcome is Outcome.SKIPPED else None
        self.is_overtaken = getattr(record, "skip_cause", None) == "overtaken"

    def __str__(self):
        times = show_time(self.at) + (f"..{show_time(self.until)} x{self.count}" if self.until != self.at else "")
        why = " ".join(filter(None, (self.reason, self.record.fail_reason, self.record.key.run_id)))
        origin = f"by {self.life.node} at {show_time(self.made)}"
        return f"{self.job}@{times}#{self.attempt} {self.record.outcome} ({why}) {origin}"


@dataclass(frozen=True)
class Message:
    """A report that reached the receiver. ``event`` is a hook's name, or "alert:" and the alert's kind.

    ``lists_undone``: the alert of an incident that waits for a repair. Its ``record`` is only the first undone row.
    ``sender``: the job whose reporter got it, if that is not the job of ``record``. An undone row may be a child's.
    """

    event: str
    record: RunRecord
    life: Life
    at: float
    lists_undone: bool = False
    sender: str = ""

    @property
    def job(self):
        return self.sender or self.record.key.job

    @property
    def is_alert(self):
        return self.event.startswith("alert:")


@dataclass
class Episode:
    """An event as it was carried out. ``amount``: a clock's error or a pause's length. ``job``: the paused job."""

    kind: str
    nodes: str
    start: float
    end: float = math.inf
    amount: int = 0
    job: str = ""
    note: str = ""


@dataclass(frozen=True)
class Append:
    """A write to the claim log. ``refused`` is None, "size" or "room". ``oldest``: when its oldest record was made."""

    at: float
    life: Life
    size: int
    refused: str | None = None
    oldest: float = math.inf


@dataclass(frozen=True)
class Sighting:
    """An attempt that ``life`` showed as waiting at ``at``."""

    at: float
    life: Life
    wait: WaitingAttempt


@dataclass(frozen=True)
class Request:
    """A manual start or a repair that ``life`` was asked for at ``start``. ``answer`` is None if it gave none."""

    command: object
    life: Life
    start: float
    end: float
    answer: object

    @property
    def job(self):
        return self.command.job

    @property
    def is_forced(self):
        return getattr(self.command, "force", False)


@dataclass(frozen=True)
class Repeat:
    """An attempt that ``life`` added at ``made``, because an operator asked for a rerun."""

    job: str
    at: int
    attempt: int
    life: Life
    made: float


# asyncio may format the result of the main task, which takes seconds for this one.
@dataclass(repr=False)
class Evidence:
    """The occurrences from ``first`` to ``last`` are judged. All events were over at ``healed``.

    ``shown``: the rows that any node has shown. ``rows``: those in the state store at the end, if there is one.
    ``log``: the times at which the records that are left in the claim log were written.
    ``confirmed``: (job, time, attempt) of each confirmed rerun. ``account``: the result of ``take_account`` at the end.
    ``run_calmly``: a function that returns the evidence of the same plan without its events.
    """

    plan: Plan
    first: int
    healed: float
    last: int
    end: float
    lives: list = field(default_factory=list)
    episodes: list = field(default_factory=list)
    runs: list = field(default_factory=list)
    shown: list = field(default_factory=list)
    rows: list = field(default_factory=list)
    messages: list = field(default_factory=list)
    appends: list = field(default_factory=list)
    log: list = field(default_factory=list)
    sightings: list = field(default_factory=list)
    requests: list = field(default_factory=list)
    confirmed: set = field(default_factory=set)
    account: dict = field(default_factory=dict)
    run_calmly: object = None

    @property
    def has_state(self):
        return self.plan.state is not None

    @property
    def has_shared_state(self):
        return self.plan.state == "shared"

    def is_elected(self, job):
        return self.plan.election is not None and job.policy != "EveryNode"

    def is_claimed(self, job):
        return self.plan.election == "claims" and self.is_elected(job)

    def find_episodes(self, kinds, start, end, node=None):
        """Return the faults of some kinds that touch a period, on one node or on any."""
        found = (each for each in self.episodes if each.kind in kinds and each.start <= end and start <= each.end)
        return [each for each in found if node is None or node in each.nodes]

    def find_beginning(self):
        """Return the first time that was due: a new cluster starts nothing for five seconds after its first append."""
        return next((int(each.at) + 6 for each in self.appends if not each.refused), self.first)

    def find_new_logs(self, start, end):
        """Return when each log began that was missing or new in a period. It begins once a node can write to it."""
        losses = (each.end for each in self.episodes if each.kind == "new-store" and each.end <= end)
        written = [each.at for each in self.appends if not each.refused]
        begins = (max(loss, next((at - TTL for at in written if at > loss), loss)) for loss in losses)
        return [begin for begin in begins if start <= begin]

    def find_losses(self, at, until=math.inf):
        """Return the faults before ``until`` by which the election store has lost what was written at ``at``."""
        lost = self.find_episodes(AMNESIA, at, until)
        return [each for each in lost if each.kind == "new-store" or each.end - each.amount <= at + 2]

    def has_forgotten(self, at, until=math.inf):
        return bool(self.find_losses(at, until))

    def measure_longest(self, kinds, start, end, node):
        """Return the length of the longest spell of faults on a node that touches a period, up to that period's end.

        Faults count as one spell if the daemon had no time to recover between them.
        """
        longest, begin, finish = 0, 0, -math.inf
        for each in sorted(self.find_episodes(kinds, 0, end, node), key=lambda each: each.start):
            begin, finish = each.start if each.start > finish + 2 else begin, max(finish, each.end)
            longest = max(longest, min(finish, end) - begin) if finish >= start else 0
        return longest

    def is_well(self, life, start, end, *, apart_from=()):
        """Return True if a daemon ran throughout a period, and no fault touched it, its clock or its stores."""
        kinds = {*LOG_FAULTS, *STATE_FAULTS, *AMNESIA, "freeze", "clock"}.difference(apart_from)
        return life.start <= start and end <= life.end and not self.find_episodes(kinds, start, end, life.node)

    @cached_property
    def tracks(self):
        """One track for each job, or for each job and node if every node runs it.

        In a cluster, a new host name is a new node. A single daemon stays the same node under any name.
        """
        jobs = {name: job for life in self.lives for _, config in life.configs for name, job in config.items()}
        nodes = defaultdict(list)
        for life in self.lives:
            nodes[life.hostname if self.plan.election else life.node].append(life)
        return [
            Track(self, job, lives)
            for job in jobs.values()
            for lives in ([self.lives] if self.is_elected(job) else nodes.values())
        ]

    @cached_property
    def told(self):
        """The messages by run id and event."""
        told = defaultdict(list)
        for message in self.messages:
            told[message.record.key.run_id, message.event].append(message)
        return dict(told)

    def get_configs(self, node, at):
        """Return the job sets that a machine may have had at a time. One that stops or is down has the last or next."""
        lives = [life for life in self.lives if life.node == node]
        if running := [jobs for life in lives for jobs in life.get_configs(at - 1, at + 1)]:
            before = [life.configs[-1][1] for life in lives if life.start < at and life.end < at + 1][-1:]
            after = [life.configs[0][1] for life in lives if life.start > at][:1]
            steady = any(life.start <= at - 1 and at + 1 <= min(life.end, life.stopping) for life in lives)
            return running if steady else before + running + after
        before = [life.configs[-1][1] for life in lives if life.end < at][-1:]
        return before + [life.configs[0][1] for life in lives if life.start > at][:1]

    @cached_property
    def deployed(self):
        """The job sets that each machine may have had, by second and machine."""
        nodes = sorted({life.node for life in self.lives})
        seconds = range(self.first - 1, int(self.end) + 1)
        return {at: {node: self.get_configs(node, at) for node in nodes} for at in seconds}

    # -- pools, parents and reruns

    @cached_property
    def repeats(self):
        lines = ((life, at, text) for life in self.lives for at, _, text in life.lines if " repeats " in text)
        found = (
            (life, at, re.fullmatch(r"job (.+?): .* repeats (\S+) as attempt (\d+)", text)) for life, at, text in lines
        )
        return [
            Repeat(each[1], int(datetime.fromisoformat(each[2]).timestamp()), int(each[3]), life, at)
            for life, at, each in found
            if each
        ]

    def list_repeats(self, track, at):
        own = (each for each in self.repeats if (each.job, each.at) == (track.job.name, at))
        return [each for each in own if track.node in (None, each.life.node)]

    def follows_parents(self, track, at, attempt):
        """Return True for the first attempt of an occurrence, and for that of an operator's rerun."""
        return bool(at) and (not attempt or any(each.attempt == attempt for each in self.list_repeats(track, at)))

    @cached_property
    def flow_tracks(self):
        return [track for track in self.tracks if track.job.flow]

    @cached_property
    def _tracks_by_name(self):
        return {(track.job.name, track.node): track for track in self.tracks}

    @cached_property
    def _waits(self):
        waits = defaultdict(lambda: defaultdict(list))
        for each in self.sightings:
            track = self.get_track(each.wait.job, each.life)
            waits[track][each.wait.scheduled_at, each.wait.attempt].append(each)
        return waits

    def get_track(self, name, life):
        """Return the track of a job, as a daemon sees it."""
        return self._tracks_by_name.get((name, None)) or self._tracks_by_name[name, life.node]

    def get_waits(self, track):
        """Return the sightings of a track by scheduled time and attempt."""
        return dict(self._waits[track])

    def list_shown(self, track):
        return [row for row in self.shown if row.job == track.job.name and track.node in (None, row.life.node)]


def is_due(config, name, at):
    return name in config and config[name].is_due(at)


class Track:
    """The occurrences, runs and rows of one job: on one ``node``, or in the whole cluster if that is None.

    ``possible``: the times at which some machine had the job due. ``owed``: the judged times at which all machines had,
    or the one that led. ``skips``: the rows that skip first attempts. ``given_up``: ``onPermanentFailure`` by time.
    ``is_best_effort``: an election without claims decides where the job runs, as with gossip.
    """

    def __init__(self, evidence, job, lives):
        self.evidence, self.job, self.lives = evidence, job, lives
        self.elected, self.claimed = evidence.is_elected(job), evidence.is_claimed(job)
        self.is_best_effort = self.elected and not self.claimed
        self.node = node = None if self.elected else lives[0].node
        self._hostnames = {life.hostname for life in lives}
        self.runs = [run for run in evidence.runs if run.job.name == job.name and (self.elected or run.life in lives)]
        self.rows = [row for row in evidence.rows if self._is_about(row.record, row.life)]
        self.attempts, self.rows_by_run = defaultdict(list), defaultdict(list)
        for run in self.runs:
            if run.at is not None:
                self.attempts[run.at, run.attempt].append(run)
        for row in self.rows:
            self.rows_by_run[row.record.key.run_id].append(row)
        self.started = {at: runs[0] for (at, attempt), runs in self.attempts.items() if not attempt}
        self._recorded = {row.at for row in self.rows if not row.reason}
        # As in the API, a skip that was written again counts once, and a gap that has grown replaces the shorter one.
        skips = [row for row in self.rows if row.reason and row.at is not None and not row.attempt]
        skips.sort(key=lambda row: (row.count, -row.made))
        self.skips = sorted({(row.at, row.reason): row for row in skips}.values(), key=lambda row: row.made)
        self.given_up = defaultdict(list)
        for each in evidence.messages:
            if each.event == "onPermanentFailure" and self._is_about(each.record, each.life):
                self.given_up[each.record.key.scheduled_at].append(each)
        self.possible, self.owed = [], []
        first, last = self._find_judged_period()
        if self.claimed:
            first = max(first, evidence.find_beginning())
        for at, configs in evidence.deployed.items():
            sets = [jobs for name in configs if node in (None, name) for jobs in configs[name]]
            if any(due := [is_due(jobs, job.name, at) for jobs in sets]):
                self.possible.append(at)
                is_agreed = all(due) and len({jobs[job.name].period for jobs in sets}) == 1
                if first <= at <= last and (is_agreed or self._is_due_on_leader(at)):
                    self.owed.append(at)

    def _find_judged_period(self):
        """A node owes nothing from before its name was first used, or after the last daemon of that name."""
        first, last = self.lives[0], self.lives[-1]
        others = [life for life in self.evidence.lives if life.node == self.node and life not in self.lives]
        is_new = any(life.start < first.start for life in others)
        is_replaced = any(life.start > last.start for life in others)
        end = min(last.end, last.stopping) - 1 if is_replaced else self.evidence.last
        return first.start + 1 if is_new else self.evidence.first, end

    def _is_about(self, record, life):
        return record.key.job == self.job.name and (self.elected or (record.node or life.hostname) in self._hostnames)

    def _is_due_on_leader(self, at):
        leaders = (life for life in self.lives if self.elected and life.led(at - 2, at + 2))
        return any(all(is_due(c, self.job.name, at) for c in life.get_configs(at - 2, at + 2)) for life in leaders)

    def name(self, at):
        return f"{self.job.name}@{show_time(at)}" + (f" on {self.node}" if self.node else "")

    def get_skips(self, at):
        """Return the rows that skip an occurrence or enclose it."""
        return [row for row in self.skips if row.at <= at <= row.until]

    def was_attempted(self, at):
        """Return True if an occurrence started, or has the row of a run that may have."""
        return at in self.started or at in self._recorded

    def is_deployed(self, start, end):
        """Return True if no daemon lacked the job or had another schedule for it between two times."""
        specs = (jobs.get(self.job.name) for life in self.lives for jobs in life.get_configs(start, end))
        shapes = {job.timing if job and job.enabled else None for job in specs}
        return len(shapes) == 1 and None not in shapes

    def find_able(self, start, end, *, seconds=OPENING, apart_from=()):
        """Return a daemon that was well and in charge of the job for some seconds between two times, or None."""
        for life in self.lives:
            for at in range(math.ceil(start), int(min(end, life.end, life.stopping)) - seconds):
                is_well = self.evidence.is_well(life, at - 2, at + seconds, apart_from=apart_from)
                if is_well and (not self.elected or life.led(at, at + seconds)):
                    return life
        return None

    def is_started_by_window(self, run):
        """Return True for a late run that a single daemon may start without ``onMissed``."""
        has_window = self.evidence.plan.election is None and run.job.on_missed == "skip"
        return has_window and run.catch_up and run.start - run.at <= SINGLE_WINDOW

    def waits_in_window(self, at):
        """Return True if the plan ends before the occurrence's turn, during an older late run that a chain needs."""
        active = (run for run in self.started.values() if run.end == math.inf and not run.life.killed)
        return any(self.is_started_by_window(run) and run.at < at <= run.life.start for run in active)

    def find_leader_in_window(self, at):
        """Return a daemon that could have caught up an occurrence. Only a new log needs the state store for that."""
        find = self.evidence.find_episodes
        for loss in find({"new-store"}, at - 2 * TTL, at + WINDOW):
            if find(STATE_FAULTS, loss.end, at + WINDOW):
                return None
        if self.claimed and self.is_deployed(at - 1, at + WINDOW):
            return self.find_able(at, at + WINDOW - 1, apart_from=STATE_FAULTS - LOG_FAULTS)
        return None

    def list_fast_loads(self, at):
        """Return each daemon that took the job on while its clock showed ``at`` or later, with that clock's fault."""
        name, found = self.job.name, []
        for life in self.lives:
            for (_, before), (loaded, jobs) in pairwise([(None, {}), *life.configs]):
                if loaded <= at and is_due(jobs, name, at) and not is_due(before, name, at):
                    clocks = self.evidence.find_episodes({"clock"}, loaded, loaded, life.node)
                    found += [(life, each) for each in clocks if at <= loaded + each.amount]
        return found

    def list_newer(self, run):
        """Return the runs of newer occurrences, unless the retry of ``run`` had its chance before the first."""
        # After a restart, a retry and a late start begin in the same instant. Their order counts.
        later = set(self.runs[self.runs.index(run) :])
        newer = [each for each in self.runs if each.at != run.at and (each in later or (each.at or 0) > run.at)]
        due, start = run.end + run.job.delay, newer[0].start if newer else 0
        was_paused = any(self.may_be_paused(at) for at in range(int(due), int(start)))
        # A successor waits one ttl for word from the former leader.
        wait = TTL + 3
        if self.evidence.has_shared_state and self.evidence.find_episodes({"kill", *STATE_FAULTS}, 0, due):
            # The job's lock in the state store may not have been released. Its next user waits until it has expired.
            is_new = due < run.life.start + LOCK_TTL or any(each.life is not run.life for each in newer[:1])
            wait += int(LOCK_TTL) * is_new
        return [] if self.find_able(due, start, seconds=wait) and not was_paused else newer

    def _list_pauses(self):
        return [each for each in self.evidence.episodes if each.kind == "pause" and each.job == self.job.name]

    def may_be_paused(self, at):
        """Return True if an occurrence was in a pause, by the clock of any node."""
        errors = {0, *(each.amount for each in self.evidence.episodes if each.kind == "clock")}
        return any(
            pause.start + min(0, error) - 1 <= at <= pause.end + max(0, error) + 1
            for pause in self._list_pauses()
            for error in errors
            if not error or self.evidence.find_episodes({"clock"}, pause.start, pause.end)
        )

    def is_surely_paused(self, at, life):
        """Return True if an occurrence was in a pause that a daemon must know of."""
        find = self.evidence.find_episodes
        for pause in self._list_pauses():
            deadline = pause.start + pause.amount if pause.amount else pause.end
            end = min([pause.end, deadline, *(each.start for each in find({"resumed"}, pause.start, pause.end))])
            if pause.start + 1 < at < end - 1 and not find({"clock"}, pause.start, pause.end):
                was_told = life.node in pause.nodes and life.start < pause.start
                can_read = self.evidence.has_state if life.node in pause.nodes else self.evidence.has_shared_state
                is_stored = can_read and pause.nodes and life.start > pause.start + 1
                if was_told or (is_stored and not find(STATE_FAULTS, pause.start - 16, life.start + 6)):
                    return True
        return False
