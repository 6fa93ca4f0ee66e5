"""Replays ``tests/cases/claims/RULE.CASE.txt`` through the claim log. engine/claims/README.md defines the rules.

Input lines are ``TIME NODE EVENT ...``. Lines with ``->`` are the expected output, and the replay must reproduce the
file exactly. ``wall NODE +S`` offsets the wall clock of a node or of the ``store``. ``lease NODE`` sets the lease
holder. The events are:

- ``load JOB=DEFINITION``, ``begin [RUN]``, ``end``, ``clone NODE``, ``crash``, ``stop``.
- ``open``: run until the term is open or cannot open.
- ``want JOB@T[+ATTEMPT] JOB@T:REASON``: append these starts and skips. ``lost``, ``dropped``, ``late`` or ``full``
  injects a fault. ``rerun=JOB``, ``spawned=RUN``, ``waiting=T`` and ``unsettled`` set the other fields of the sweep
  result.
- ``again``: take one step with no new starts. ``arrive``: deliver the delayed append.
- ``spawn JOB@T``, ``refuse JOB@T:REASON``: start or drop a claim.
- ``trim``, ``delete NUMBER``, ``garbage NUMBER``, ``copy NUMBER TO``: change the stored log.
- ``known``: show the jobs that count only from a time after the floor.
- ``hide``: toggle an empty listing. ``forget``: make all nodes forget the lease's fence.
"""

import itertools
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path

import pytest

from cronstable.model.clock import Instant
from cronstable.model.lease import Appended, Fenced, Full, Span, Taken, Unknown, Won
from cronstable_daemon.engine.claims.rules import records as claim_records
from cronstable_daemon.engine.claims.rules.log import is_open, may_spawn, return_claims, step
from cronstable_daemon.engine.claims.rules.types import (
    Alarm,
    Append,
    AppendAnswered,
    Claim,
    ClaimState,
    Command,
    Dropped,
    Event,
    JobsLoaded,
    Logged,
    Read,
    ReadSpan,
    Ready,
    RecordReceived,
    Skip,
    SpanReceived,
    Spawn,
    Spawned,
    StandDown,
    Start,
    StartsRefused,
    SweepResult,
    TermBegan,
    TermEnded,
    TermPhase,
    Trim,
)
from tests.case_files import CASES

SCENARIOS = sorted((CASES / "claims").glob("*.txt"))
WINDOW = 60.0


@dataclass
class ScenarioRunner:
    """The nodes, claim log and lease of one scenario."""

    nodes: dict[str, ClaimState] = field(default_factory=dict)
    offsets: dict[str, float] = field(default_factory=dict)
    log: dict[int, bytes] = field(default_factory=dict)
    holders: list[str] = field(default_factory=list)
    late: list[tuple[str, int, bytes]] = field(default_factory=list)
    hidden: bool = False
    fence: int = 0
    nonces: Iterator[int] = field(default_factory=lambda: itertools.count(1))
    tokens: Iterator[int] = field(default_factory=lambda: itertools.count(1))
    output: list[str] = field(default_factory=list)

    def run_line(self, text: str) -> list[str]:
        self.output = []
        words = text.split()
        if words[0] == "wall":
            self.offsets[words[1]] = float(words[2])
        elif words[0] == "lease":
            self.holders = words[1:]
        else:
            getattr(self, f"on_{words[2]}")(float(words[0]), words[1], words[3:])
        return [f"    -> {line}" for line in self.output]

    # -- events

    def feed(self, at: float, node: str, event: Event) -> tuple[Command, ...]:
        now = Instant(at + self.offsets.get(node, 0.0), at)
        self.nodes[node], commands = step(self.get_state(node), event, now)
        return commands

    def get_state(self, node: str) -> ClaimState:
        if node not in self.nodes:
            self.nodes[node] = ClaimState(node, f"{node}{next(self.tokens)}", WINDOW)
        return self.nodes[node]

    def on_load(self, at: float, node: str, words: list[str]) -> None:
        self.feed(at, node, JobsLoaded(dict(word.split("=") for word in words)))

    def on_begin(self, at: float, node: str, words: list[str]) -> None:
        # Like the real stores, use a fence above all earlier ones and no lower than the winner's clock.
        self.fence = max(self.fence + 1, int(at + self.offsets.get(node, 0.0)))
        self.feed(at, node, TermBegan(tuple(words), self.fence))

    def on_known(self, at: float, node: str, words: list[str]) -> None:
        known = self.get_state(node).known
        self.output.append(f"jobs count from {dict(known.since.changed)}, unsure of {sorted(known.unsure)}")

    def on_clone(self, at: float, node: str, words: list[str]) -> None:
        self.nodes[node] = self.nodes[words[0]]

    def on_end(self, at: float, node: str, words: list[str]) -> None:
        self.feed(at, node, TermEnded())

    def on_open(self, at: float, node: str, words: list[str]) -> None:
        for _ in range(400):
            self.send_ready(at, node, SweepResult(), words)
            term = self.get_state(node).term
            if is_open(self.get_state(node)) or term is None or term.phase is TermPhase.OVER or words:
                return
        self.output.append("still not open")

    def on_want(self, at: float, node: str, words: list[str]) -> None:
        starts, skips, options = [], [], []
        waiting, rerun, spawned, settled = None, frozenset[str](), frozenset[str](), True
        for word in words:
            if word.startswith("waiting="):
                waiting = int(word.removeprefix("waiting="))
            elif word.startswith("rerun="):
                rerun = frozenset(word.removeprefix("rerun=").split(","))
            elif word.startswith("spawned="):
                spawned = frozenset(word.removeprefix("spawned=").split(","))
            elif word == "unsettled":
                settled = False
            elif ":" in word:
                job, _, rest = word.partition("@")
                skips.append(Skip(job, int(rest.partition(":")[0]), rest.partition(":")[2]))
            elif "@" in word:
                job, _, rest = word.partition("@")
                starts.append(Start(job, int(rest.partition("+")[0]), int(rest.partition("+")[2] or 0)))
            else:
                options.append(word)
        self.send_ready(at, node, SweepResult(tuple(starts), tuple(skips), waiting, rerun, spawned, settled), options)

    def on_again(self, at: float, node: str, words: list[str]) -> None:
        self.send_ready(at, node, SweepResult(), words)

    def send_ready(self, at: float, node: str, wants: SweepResult, fault: list[str]) -> None:
        nonce = f"nonce{next(self.nonces)}"
        for command in self.feed(at, node, Ready(nonce, wants)):
            self.execute(at, node, command, fault[0] if fault else "")

    def on_arrive(self, at: float, node: str, words: list[str]) -> None:
        sender, number, data = self.late.pop(0)
        self.output.append(
            f"record {number} of {sender} arrives late: {type(self.commit(sender, number, data)).__name__.lower()}"
        )

    def on_spawn(self, at: float, node: str, words: list[str]) -> None:
        for claim in self.find_claims(node, words):
            if node in self.holders and may_spawn(self.get_state(node), claim):
                self.feed(at, node, Spawned(claim.run_id))
                self.output.append(f"STARTED {format_start(claim.start)} fence={claim.fence}")
            else:
                self.output.append(f"may not start {format_start(claim.start)} now")

    def on_refuse(self, at: float, node: str, words: list[str]) -> None:
        for word in words:
            occurrence, _, reason = word.partition(":")
            for claim in self.find_claims(node, [occurrence]):
                self.feed(at, node, Dropped(claim.run_id, reason))

    def find_claims(self, node: str, words: list[str]) -> list[Claim]:
        pending = self.get_state(node).pending
        return [claim for word in words for claim in pending if f"{claim.start.job}@{claim.start.at}" == word]

    def on_crash(self, at: float, node: str, words: list[str]) -> None:
        del self.nodes[node]

    def on_stop(self, at: float, node: str, words: list[str]) -> None:
        while commands := self.feed(at, node, Ready(f"nonce{next(self.nonces)}", flush=True)):
            for command in commands:
                self.execute(at, node, command, "")
        _, ids = return_claims(self.nodes.pop(node))
        self.output.append(f"released, gives back {' '.join(ids) or 'nothing'}")

    def on_delete(self, at: float, node: str, words: list[str]) -> None:
        for word in words:
            del self.log[int(word)]

    def on_trim(self, at: float, node: str, words: list[str]) -> None:
        low = self.get_state(node).ledger.low
        self.log = {number: data for number, data in self.log.items() if number >= low}
        self.output.append(f"records {' '.join(map(str, self.log))} are left")

    def on_garbage(self, at: float, node: str, words: list[str]) -> None:
        self.log[int(words[0])] = b"garbage"

    def on_copy(self, at: float, node: str, words: list[str]) -> None:
        self.log[int(words[1])] = self.log[int(words[0])]

    def on_forget(self, at: float, node: str, words: list[str]) -> None:
        self.fence = 0

    def on_hide(self, at: float, node: str, words: list[str]) -> None:
        self.hidden = not self.hidden

    # -- the store

    def read_store_clock(self, at: float) -> float:
        return at + self.offsets.get("store", 0.0)

    def commit(self, node: str, number: int, data: bytes, at: float | None = None) -> Appended:
        if node not in self.holders:
            return Fenced()
        if number in self.log:
            return Taken(self.log[number])
        self.log[number] = data
        return Won(at)

    def execute(self, at: float, node: str, command: Command, fault: str) -> None:
        match command:
            case ReadSpan():
                last = 0 if self.hidden else max(self.log, default=0)
                self.feed(at, node, SpanReceived(Span(min(self.log, default=0), last, self.read_store_clock(at))))
            case Read(number):
                for after in self.feed(at, node, RecordReceived(number, self.log.get(number))):
                    self.execute(at, node, after, "")
            case Append(number, data):
                answer = self.append_with_fault(at, node, number, data, fault)
                name = type(answer.appended).__name__.lower()
                self.output.append(f"append {number}: {format_record(data)}: {name}")
                for after in self.feed(at, node, answer):
                    self.execute(at, node, after, "")
            case Spawn(claims):
                self.output.append(f"spawn {' '.join(f'{format_start(c.start)} as {c.run_id[:4]}' for c in claims)}")
            case StartsRefused(starts, reason):
                self.output.append(f"refused {' '.join(map(format_start, starts)) or 'nothing'}: {reason}")
            case Logged(skips):
                self.output.append(f"logged {' '.join(f'{s.job}@{s.at}:{s.reason}' for s in skips)}")
            case Alarm(kind, text):
                # Imitate the driver, which logs each kind of alarm once a minute.
                if not any(line.startswith("ALARM") for line in self.output) or kind != "claims-damaged":
                    self.output.append(f"ALARM {text}")
            case StandDown(problem):
                self.output.append(f"releases the lease: {problem.text}")
            case Trim(first):
                self.log = {number: data for number, data in self.log.items() if number >= first}
                self.output.append(f"trims all records below {first}")

    def append_with_fault(self, at: float, node: str, number: int, data: bytes, fault: str) -> AppendAnswered:
        match fault:
            case "lost":
                self.commit(node, number, data)
                return AppendAnswered(Unknown())
            case "dropped":
                return AppendAnswered(Unknown())
            case "late":
                self.late.append((node, number, data))
                return AppendAnswered(Unknown())
            case "full":
                return AppendAnswered(Full(self.read_store_clock(at)))
            case _:
                return AppendAnswered(self.commit(node, number, data, self.read_store_clock(at)))


def format_start(start: Start) -> str:
    return f"{start.job}@{start.at}{f'+{start.attempt}' if start.attempt else ''}"


def format_record(data: bytes) -> str:
    record = claim_records.decode(data)
    head = record.head
    words = [f"open fence={head.fence} floor={head.floor}" if head.is_opening else f"floor={head.floor}"]
    words += [f"claim {format_start(start)}" for start in record.starts]
    words += [f"skip {skip.job}@{skip.at}:{skip.reason}" for skip in record.skips]
    words += [f"started {run_id[:4]}" for run_id in record.spawned]
    words += [f"gives back {run_id[:4]}" for run_id in record.returned]
    metadata = record.changes.metadata
    if record.changes.rewind:
        words.append(f"rewinds, early {metadata['early']}")
    if head.is_opening and metadata.get("unknown", [0])[0]:
        words.append(f"unknown {metadata['unknown']}")
    return ", ".join(words)


def replay(text: str) -> str:
    """Return the scenario with its output lines regenerated from its input lines."""
    output: list[str] = []
    runner = ScenarioRunner()
    for line in text.splitlines():
        if line.startswith("    "):
            continue
        output.append(line)
        if line and not line.startswith("#"):
            output += runner.run_line(line)
    return "\n".join(output) + "\n"


@pytest.mark.parametrize("scenario", SCENARIOS, ids=lambda path: path.stem)
def test_claim_scenario_produces_the_expected_output(scenario: Path) -> None:
    text = scenario.read_text()
    assert replay(text) == text
