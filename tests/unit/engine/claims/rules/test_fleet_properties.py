"""Property tests of claims in a modelled fleet with freezes, crashes, lost answers, clones and wrong clocks.

Appends are linearisable and tied to the term. Reads and listings may be stale, as on NFS. No attempt may start twice,
fences must grow, and an old term must not append. Once the faults stop, every occurrence must be decided.
"""

import itertools
import random
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from copy import copy
from dataclasses import dataclass, field, replace
from datetime import UTC

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from msgspec import structs

from cronstable.cron.expression import Schedule
from cronstable.model.clock import Instant
from cronstable.model.lease import Appended, Fenced, Full, Span, Taken, Unknown, Won
from cronstable_daemon.engine.claims.rules import known_jobs, sweep
from cronstable_daemon.engine.claims.rules import log as claim_log
from cronstable_daemon.engine.claims.rules import records as claim_records
from cronstable_daemon.engine.claims.rules.log import is_open, may_spawn, return_claims, step
from cronstable_daemon.engine.claims.rules.sweep import CatchUpRules, ClaimableJob, DueOccurrences, LocalChecks
from cronstable_daemon.engine.claims.rules.types import (
    CLAIMS_PER_APPEND,
    Alarm,
    Append,
    AppendAnswered,
    Claim,
    ClaimState,
    Command,
    Event,
    JobsLoaded,
    Ledger,
    Logged,
    Read,
    ReadSpan,
    Ready,
    RecordReceived,
    SpanReceived,
    Spawn,
    Spawned,
    StandDown,
    Start,
    StartsRefused,
    SweepResult,
    Term,
    TermBegan,
    TermEnded,
    TermPhase,
)

WINDOW = 60.0
TTL = 6.0
MARGIN = 1.0
EPOCH = 1_800_000_000
STALE_SECONDS = 2.0
"""Seconds for which a new record may be invisible to reads and listings."""
FAULT_SECONDS = 40.0
"""Seconds during which faults are injected. It is shorter than the window, so no occurrence expires."""


def make_job(name: str, order: int, text: str, *, coalesce: bool = False) -> ClaimableJob:
    return ClaimableJob(name, order, Schedule.parse(text, job_name=name, zone=UTC), coalesce)


TICKS = (
    make_job("five", 0, "*/5 * * * * * *"),
    make_job("seven", 1, "*/7 * * * * * *"),
    make_job("forbid", 2, "*/10 * * * * * *", coalesce=True),
)
BURST = tuple(make_job(f"burst-{n}", n, "0,30 * * * * * *") for n in range(120))


@dataclass
class Options:
    """The faults to inject and the bugs to plant in the modelled driver."""

    jobs: tuple[ClaimableJob, ...] = TICKS
    crashes: bool = True
    stops: bool = True
    freezes: bool = True
    clocks: bool = True
    clones: bool = True
    lost: float = 0.2
    full: float = 0.05
    stale: float = 0.2
    rerun: bool = False
    pauses: bool = True
    retries: bool = True
    prompt: float = 0.8
    # planted in the driver
    retry_unlogged: bool = False
    skip_unlogged: bool = False


@dataclass
class Node:
    """One modelled process: its state machine, due occurrences and driver state."""

    name: str
    state: ClaimState
    horizon: DueOccurrences
    offset: float = 0.0
    term: int = 0
    deadline: float = -1.0
    alive: bool = True
    frozen_until: float = -1.0
    spawning: list[Claim] = field(default_factory=list)
    retry: list[Start] = field(default_factory=list)
    paused: frozenset[str] = frozenset()


class World:
    """Several nodes that share one lease and one claim log."""

    def __init__(self, rng: random.Random, options: Options) -> None:
        self.rng = rng
        self.options = options
        self.t = float(EPOCH)
        self.nonces = (f"{n:016x}" for n in itertools.count(1))
        self.log: dict[int, bytes] = {}
        self.truth = Ledger()
        self.written: dict[int, float] = {}
        self.late: list[tuple[int, int, bytes]] = []
        self.term = 0
        self.holder: str | None = None
        self.until = -1.0
        self.returned: tuple[str, ...] = ()
        self.starts: Counter[tuple[str, int, int]] = Counter()
        self.fence = 0
        self.skipped_here: set[tuple[str, int]] = set()
        self.lost_claims = 0
        self.tokens = itertools.count()
        self.nodes = [self.make_node(f"n{i}") for i in range(3)]

    # -- nodes ---------------------------------------------------------------------------------------------------------

    def make_node(self, name: str) -> Node:
        node = Node(name, ClaimState(name, f"{name}-{next(self.tokens)}", WINDOW), DueOccurrences(WINDOW))
        if self.options.clocks and self.options.pauses:
            node.offset = self.rng.uniform(-4, 4)
        if self.options.pauses and self.rng.random() < 0.3:
            node.paused = frozenset({"seven"})
        node.horizon.load(self.options.jobs, self.wall(node))
        self.feed(node, JobsLoaded({job.name: job.schedule.text for job in self.options.jobs}))
        return node

    def wall(self, node: Node) -> float:
        return self.t + node.offset

    def feed(self, node: Node, event: Event) -> tuple[Command, ...]:
        node.state, commands = step(node.state, event, Instant(self.wall(node), self.t))
        return commands

    def is_leader(self, node: Node) -> bool:
        return node.term == self.term and self.t < node.deadline

    # -- the lease -----------------------------------------------------------------------------------------------------

    def renew(self, node: Node) -> None:
        if node.term and node.term == self.term and self.holder == node.name:
            self.until = self.t + TTL
            node.deadline = self.t + TTL - MARGIN
        elif self.t >= self.until:
            returned, self.returned = self.returned, ()
            self.term += 1
            self.holder, self.until = node.name, self.t + TTL
            node.term, node.deadline = self.term, self.t + TTL - MARGIN
            self.feed(node, TermBegan(returned, self.term))
        elif node.term:
            node.term = 0
            node.horizon.forget_waiting()
            self.feed(node, TermEnded())

    # -- the log -------------------------------------------------------------------------------------------------------

    def commit(self, term: int, number: int, data: bytes) -> Appended:
        if term != self.term:
            return Fenced()
        if number in self.log:
            return Taken(self.log[number])
        self.log[number] = data
        self.written[number] = self.t
        self.truth = claim_records.apply(self.truth, number, claim_records.decode(data))
        return Won(self.t)

    def append(self, node: Node, number: int, data: bytes) -> AppendAnswered:
        draw = self.rng.random()
        if draw < self.options.lost / 3:
            return AppendAnswered(Unknown("lost before the commit"))
        if draw < 2 * self.options.lost / 3:
            self.commit(node.term, number, data)
            return AppendAnswered(Unknown("lost after the commit"))
        if draw < self.options.lost:
            self.late.append((node.term, number, data))
            return AppendAnswered(Unknown("late"))
        if draw < self.options.lost + self.options.full:
            # A store may report a full log even though it already has this record.
            return AppendAnswered(Full(self.t))
        return AppendAnswered(self.commit(node.term, number, data))

    def list_records(self) -> SpanReceived:
        last = max(self.log, default=0)
        if self.rng.random() < self.options.stale:
            last = max(0, last - self.rng.randrange(1, 6))
            last = max([last, *(n for n, at in self.written.items() if self.t - at >= STALE_SECONDS)])
        return SpanReceived(Span(min(1, last), last, self.t))

    def read(self, number: int) -> RecordReceived:
        data = self.log.get(number)
        if self.t - self.written.get(number, self.t) < STALE_SECONDS and self.rng.random() < 2 * self.options.stale:
            data = None
        return RecordReceived(number, data)

    # -- the driver ----------------------------------------------------------------------------------------------------

    def act(self, node: Node) -> None:
        """Run one round of a node's driver."""
        if not node.alive or self.t < node.frozen_until:
            return
        if self.rng.random() < 0.5 or not node.term:
            self.renew(node)
        if node.term == 0:
            return
        while node.spawning and self.rng.random() < self.options.prompt:
            self.spawn(node, node.spawning.pop(0))
        if node.spawning:
            return
        for command in self.feed(node, Ready(next(self.nonces), self.wants(node))):
            self.execute(node, command)

    def wants(self, node: Node) -> SweepResult:
        term = node.state.term
        if term is None or term.phase is not TermPhase.OPEN:
            return SweepResult()
        rules = CatchUpRules(
            repeat=frozenset(job.name for job in self.options.jobs) if self.options.rerun else frozenset()
        )
        local = LocalChecks(paused=lambda job, at: job in node.paused)
        known = node.state.known.since
        wall = self.wall(node)
        wants = sweep.sweep(node.horizon, node.state.ledger, known, rules, local, wall, term.opened_at)
        if self.options.skip_unlogged:
            self.skipped_here |= {(skip.job, skip.at) for skip in wants.skips if self.is_leader(node)}
            wants = structs.replace(wants, skips=())
        retry, node.retry = tuple(node.retry), []
        return structs.replace(wants, starts=(*retry, *wants.starts))

    def execute(self, node: Node, command: Command) -> None:
        match command:
            case Append(number, data):
                assert node.state.pending_append is not None
                record = node.state.pending_append.record
                at_stake = sum(not claim.queued for claim in node.state.pending) + len(record.starts)
                assert at_stake <= CLAIMS_PER_APPEND, "a crash would lose more than one chunk"
                early = [s for s in record.starts if s.at > record.head.at and s.attempt == 0 and not s.late]
                assert not early, f"claimed before its time: {early}"
                for after in self.feed(node, self.append(node, number, data)):
                    self.execute(node, after)
            case ReadSpan():
                self.feed(node, self.list_records())
            case Read(number):
                self.feed(node, self.read(number))
            case Spawn(claims):
                node.spawning += [claim for claim in claims if claim not in node.spawning]
            case Logged(skips):
                self.skipped_here |= {(skip.job, skip.at) for skip in skips if skip.reason != "claimed-not-started"}
            case StandDown():
                self.until, node.term = self.t, 0
                self.feed(node, TermEnded())
            case StartsRefused() | Alarm():
                pass

    def spawn(self, node: Node, claim: Claim) -> None:
        if not self.is_leader(node) or not may_spawn(node.state, claim):
            return
        # A clone may log a skip for a claim that the original is about to start. That is no second start.
        given_away = claim.run_id not in self.truth.unstarted
        assert self.options.clones or not given_away, "started although the log had given it away"
        self.record_start(node, claim.start)
        # Clones share one lease, but each opens the term with its own fence.
        falls = claim.fence < self.fence and not self.options.clones
        assert not falls, f"{claim.start} was started with {claim.fence} after {self.fence}"
        self.fence = claim.fence
        self.feed(node, Spawned(claim.run_id))
        if self.options.retries and claim.start.attempt == 0 and self.rng.random() < 0.2:
            again = structs.replace(claim.start, attempt=1)
            if self.options.retry_unlogged:
                self.record_start(node, again)
            else:
                node.retry.append(again)

    def record_start(self, node: Node, start: Start) -> None:
        self.starts[start.job, start.at, start.attempt] += 1
        assert self.starts[start.job, start.at, start.attempt] == 1, f"{start} was started twice"
        assert (start.job, start.at) not in self.skipped_here, f"{start} was skipped before"

    # -- faults --------------------------------------------------------------------------------------------------------

    def crash(self, node: Node) -> None:
        unspawned = [claim for claim in node.state.pending if not claim.queued]
        self.lost_claims += len(unspawned) + (
            len(node.state.pending_append.record.starts) if node.state.pending_append else 0
        )
        node.alive = False

    def stop(self, node: Node) -> None:
        """Model SIGTERM: finish the pending append, return unspawned claims and release the lease."""
        for _ in range(60):
            if node.term != self.term or not is_open(node.state):
                break
            commands = self.feed(node, Ready(next(self.nonces), flush=True))
            if not commands:
                break
            for command in commands:
                self.execute(node, command)
        node.spawning.clear()
        pending_append = node.state.pending_append
        node.state, ids = return_claims(node.state)
        node.alive = False
        if node.term == self.term and self.holder == node.name:
            self.until = self.t
            self.returned = ids
        elif pending_append is not None:
            self.lost_claims += len(pending_append.record.starts)

    def clone(self, node: Node) -> None:
        """Add a copy of ``node`` with the same memory, unless it has a pending append or claim."""
        if node.state.pending_append is None and not node.state.pending and not node.spawning and len(self.nodes) < 5:
            twin = copy(node)
            twin.horizon, twin.retry, twin.spawning = DueOccurrences(WINDOW), [], []
            node.retry.clear()
            twin.horizon.load(self.options.jobs, self.wall(twin))
            self.nodes.append(twin)

    def inject_fault(self) -> None:
        options, rng = self.options, self.rng
        node = rng.choice(self.nodes)
        kinds: list[Callable[[], None]] = []
        if options.crashes:
            kinds.append(lambda: self.crash(node) if node.alive else None)
        if options.stops:
            kinds.append(lambda: self.stop(node) if node.alive else None)
        if options.freezes:
            kinds.append(lambda: setattr(node, "frozen_until", self.t + rng.uniform(1, 15)))
        if options.clocks:
            kinds.append(lambda: setattr(node, "offset", rng.uniform(-6, 6)))
        if options.clones:
            kinds.append(lambda: self.clone(node) if node.alive else None)
        if self.late:
            kinds.append(lambda: self.arrive())
        if kinds:
            rng.choice(kinds)()

    def arrive(self) -> None:
        """Deliver one delayed append to the store."""
        self.commit(*self.late.pop(self.rng.randrange(len(self.late))))

    def revive(self) -> None:
        for i, node in enumerate(self.nodes):
            if not node.alive:
                self.nodes[i] = self.make_node(node.name)

    # -- the run -------------------------------------------------------------------------------------------------------

    def simulate(self) -> None:
        while self.t < EPOCH + FAULT_SECONDS:
            self.t += self.rng.choice((0.05, 0.2, 0.5))
            for node in list(self.nodes):
                self.act(node)
            if self.rng.random() < 0.15:
                self.inject_fault()
            if self.rng.random() < 0.3:
                self.revive()
        self.heal()
        self.check()

    def heal(self) -> None:
        self.revive()
        while self.late:
            self.arrive()
        self.options = replace(self.options, lost=0.0, stale=0.0)
        for node in self.nodes:
            node.frozen_until, node.offset = -1.0, 0.0
        self.nodes = [node for node in self.nodes if node.name != self.holder or node.term == self.term] or self.nodes
        end = self.t + 3 * TTL
        while self.t < end:
            self.t += 0.1
            for node in self.nodes:
                self.act(node)

    def check(self) -> None:
        records = [claim_records.decode(self.log[number]) for number in sorted(self.log)]
        assert sorted(self.log) == list(range(1, len(records) + 1))
        term, fence = "", 0
        for record in records:
            if record.head.is_opening:
                assert record.head.fence > fence, "a fence did not grow"
                term, fence = record.head.term, record.head.fence
            assert record.head.term == term, "a record of an older term, or of none, after a newer one opened"
            assert record.head.fence == fence
        skips = [skip for record in records for skip in record.skips]
        unstarted = sum(skip.reason == "claimed-not-started" for skip in skips)
        if not self.options.rerun:
            assert unstarted <= self.lost_claims + self.count_abandonable(), (
                "claims were given up that no crash explains"
            )
        decided = {(skip.job, skip.at) for skip in skips} | {(job, at) for job, at, _ in self.starts}
        begin = records[0].head.floor
        for job in self.options.jobs:
            for at in job.schedule.fires(begin, int(self.t) - 2, 1000):
                assert (job.name, at) in decided, f"{job.name} at {at - EPOCH} was neither started nor skipped"

    def count_abandonable(self) -> int:
        """Return how many claims a change of term may abandon. Only freezes, crashes and clones cause that."""
        return 10_000 if self.options.freezes or self.options.clones or self.options.crashes else 0


def simulate(seed: int, options: Options) -> World:
    world = World(random.Random(seed), options)
    world.simulate()
    return world


MILD = Options(crashes=False, freezes=False, clones=False, clocks=False, pauses=False, retries=False)
"""Only lost answers, stale reads and orderly stops. These faults must not lose any claim."""


@pytest.mark.slow
@given(seed=st.integers(0, 2**32))
@settings(max_examples=60, deadline=None)
def test_no_attempt_starts_twice_and_every_occurrence_is_decided(seed: int) -> None:
    assert simulate(seed, Options()).starts


@pytest.mark.slow
@given(seed=st.integers(0, 2**32))
@settings(max_examples=40, deadline=None)
def test_guarantees_hold_with_reruns(seed: int) -> None:
    assert simulate(seed, Options(rerun=True)).starts


@pytest.mark.slow
@given(seed=st.integers(0, 2**32))
@settings(max_examples=40, deadline=None)
def test_without_clones_a_reassigned_claim_never_starts(seed: int) -> None:
    assert simulate(seed, Options(rerun=True, clones=False)).starts


@pytest.mark.slow
@given(seed=st.integers(0, 2**32))
@settings(max_examples=40, deadline=None)
def test_orderly_stops_and_lost_answers_lose_no_claim(seed: int) -> None:
    assert simulate(seed, MILD).starts


@pytest.mark.slow
@given(seed=st.integers(0, 2**32))
@settings(max_examples=15, deadline=None)
def test_a_burst_is_claimed_in_chunks(seed: int) -> None:
    assert simulate(seed, Options(jobs=BURST, clones=False)).starts


# -- planted bugs -----------------------------------------------------------------------------------------------------

Plant = Callable[[pytest.MonkeyPatch], Options]


def substitute(patch: pytest.MonkeyPatch, function: Callable[..., object], faulty: Callable[..., object]) -> None:
    patch.setattr(claim_log, function.__name__, faulty)


def ignores_the_append_result(patch: pytest.MonkeyPatch) -> Options:
    real = claim_log._handle_answer
    substitute(patch, claim_log._handle_answer, lambda state, event, now: real(state, AppendAnswered(Won()), now))
    return Options()


def retries_an_unknown_append_with_a_new_nonce(patch: pytest.MonkeyPatch) -> Options:
    real = claim_log._handle_answer

    def forgets(state: ClaimState, event: AppendAnswered, now: Instant) -> claim_log.Result:
        if isinstance(event.appended, Unknown):
            return structs.replace(state, pending_append=None), ()
        return real(state, event, now)

    substitute(patch, claim_log._handle_answer, forgets)
    return MILD


def skips_the_number_of_an_unknown_append(patch: pytest.MonkeyPatch) -> Options:
    real = claim_log._handle_answer

    def gives_up(state: ClaimState, event: AppendAnswered, now: Instant) -> claim_log.Result:
        if isinstance(event.appended, Unknown) and state.pending_append is not None:
            return structs.replace(
                state, pending_append=None, ledger=structs.replace(state.ledger, last=state.pending_append.number)
            ), ()
        return real(state, event, now)

    substitute(patch, claim_log._handle_answer, gives_up)
    return MILD


def starts_without_an_open_record(patch: pytest.MonkeyPatch) -> Options:
    def opens_in_memory(state: ClaimState, term: Term, nonce: str, now: Instant) -> claim_log.Result:
        fence, state = max(state.ledger.fence, state.fence) + 1, known_jobs.compare_with_log(state, now, (), 0)
        return structs.replace(
            state, term=structs.replace(term, phase=TermPhase.OPEN, nonce=nonce, fence=fence, opened_at=now.wall)
        ), ()

    substitute(patch, claim_log._open, opens_in_memory)
    return Options()


def claims_the_next_chunk_before_the_first_is_spawned(patch: pytest.MonkeyPatch) -> Options:
    substitute(patch, claim_log.list_unspawned, lambda state: ())
    return Options(jobs=BURST, clones=False)


def trusts_a_fast_clock_with_the_floor(patch: pytest.MonkeyPatch) -> Options:
    real = claim_log.compute_next_floor
    substitute(
        patch,
        claim_log.compute_next_floor,
        lambda ledger, wall, at, window, waiting: max(int(wall), real(ledger, wall, at, window, waiting)),
    )
    return Options()


def moves_the_floor_past_waiting_occurrences(patch: pytest.MonkeyPatch) -> Options:
    substitute(patch, claim_log._find_oldest_waiting, lambda *arguments: None)
    substitute(
        patch,
        claim_log.compute_next_floor,
        lambda ledger, wall, at, window, waiting: max(
            ledger.floor, int(wall) - 4 if waiting is None else min(int(wall) - 4, waiting - 1)
        ),
    )
    return Options(clocks=False)


def sweeps_only_when_leadership_is_gained(patch: pytest.MonkeyPatch) -> Options:
    def once(horizon: DueOccurrences, wall: float) -> None:
        """Show each occurrence to only one sweep."""
        real(horizon, wall)
        for name in horizon._due:
            horizon._due[name] = [at for at in horizon._due[name] if (name, at) not in shown.setdefault(horizon, set())]
            shown[horizon] |= {(name, at) for at in horizon._due[name]}

    shown: dict[DueOccurrences, set[tuple[str, int]]] = {}
    real = DueOccurrences.advance
    patch.setattr(DueOccurrences, "advance", once)
    return Options(stops=False)


def retries_without_an_append(patch: pytest.MonkeyPatch) -> Options:
    return Options(retry_unlogged=True, rerun=True, prompt=0.2)


def skips_without_an_append(patch: pytest.MonkeyPatch) -> Options:
    return Options(skip_unlogged=True)


def releases_without_giving_back(patch: pytest.MonkeyPatch) -> Options:
    substitute(patch, claim_log._collect_to_return, lambda state: ())
    return replace(MILD, jobs=BURST)


def trusts_the_listing(patch: pytest.MonkeyPatch) -> Options:
    real = claim_log._handle_answer

    def takes_the_next_number(state: ClaimState, event: AppendAnswered, now: Instant) -> claim_log.Result:
        pending_append = state.pending_append
        if (
            pending_append is None
            or not isinstance(event.appended, Taken)
            or event.appended.record == pending_append.data
        ):
            return real(state, event, now)
        after = structs.replace(state.ledger, last=pending_append.number)
        term = state.term and structs.replace(state.term, cursor=pending_append.number + 1)
        return structs.replace(state, pending_append=None, ledger=after, term=term), ()

    substitute(patch, claim_log._handle_answer, takes_the_next_number)
    return Options(stale=0.5)


def sweeps_future_occurrences(patch: pytest.MonkeyPatch) -> Options:
    real = sweep.sweep
    patch.setattr(
        sweep,
        "sweep",
        lambda horizon, ledger, known, rules, local, wall, at: real(
            horizon, ledger, known, rules, local, wall + 20, at
        ),
    )
    substitute(patch, claim_log._split_claimable, lambda ledger, starts, now: (starts, ()))
    return Options()


def recognises_records_by_node_name(patch: pytest.MonkeyPatch) -> Options:
    substitute(
        patch,
        claim_log.is_own_record,
        lambda data, pending_append: claim_records.decode(data).head.node == pending_append.record.head.node,
    )
    return Options(stale=0.5)


def keeps_its_claims_through_another_term(patch: pytest.MonkeyPatch) -> Options:
    substitute(patch, claim_log._carry_over_claims, lambda state, fence: state)
    return Options(rerun=True, clones=False, crashes=False, stops=False, clocks=False, prompt=0.2)


def carries_claims_over_with_the_old_fence(patch: pytest.MonkeyPatch) -> Options:
    real = claim_log._carry_over_claims

    def own(state: ClaimState, fence: int) -> ClaimState:
        won_with = {claim.run_id: claim.fence for claim in state.pending}
        state = real(state, fence)
        return structs.replace(
            state, pending=tuple(structs.replace(claim, fence=won_with[claim.run_id]) for claim in state.pending)
        )

    substitute(patch, claim_log._carry_over_claims, own)
    return Options(clones=False, crashes=False, clocks=False, prompt=0.2)


def reuses_its_fence(patch: pytest.MonkeyPatch) -> Options:
    real = claim_log._make_head
    substitute(
        patch,
        claim_log._make_head,
        lambda state, term, nonce, floor, now: real(
            state, structs.replace(term, fence=int(now.wall)), nonce, floor, now
        ),
    )
    return Options()


PLANTED: tuple[Plant, ...] = (
    ignores_the_append_result,
    retries_an_unknown_append_with_a_new_nonce,
    skips_the_number_of_an_unknown_append,
    starts_without_an_open_record,
    claims_the_next_chunk_before_the_first_is_spawned,
    trusts_a_fast_clock_with_the_floor,
    moves_the_floor_past_waiting_occurrences,
    sweeps_only_when_leadership_is_gained,
    retries_without_an_append,
    skips_without_an_append,
    releases_without_giving_back,
    trusts_the_listing,
    sweeps_future_occurrences,
    recognises_records_by_node_name,
    keeps_its_claims_through_another_term,
    carries_claims_over_with_the_old_fence,
    reuses_its_fence,
)


@contextmanager
def planted(plant: Plant) -> Iterator[Options]:
    with pytest.MonkeyPatch.context() as patch:
        yield plant(patch)


def find_failing_seed(options: Options, seeds: int) -> int | None:
    """Return the first seed that violates a guarantee, or None."""
    for seed in range(seeds):
        try:
            simulate(seed, options)
        except AssertionError, KeyError, IndexError:
            return seed
    return None


@pytest.mark.release
@pytest.mark.parametrize("plant", PLANTED, ids=lambda plant: plant.__name__)
def test_a_planted_bug_is_found(plant: Plant) -> None:
    with planted(plant) as options:
        assert find_failing_seed(options, 300) is not None
