"""Tests the resend rule of engine/claims/README.md when the log is full."""

from cronstable.model.clock import Instant
from cronstable.model.lease import Full, Span, Taken, Unknown, Won
from cronstable_daemon.engine.claims.rules.log import LATE_WRITE_LIMIT, return_claims, step
from cronstable_daemon.engine.claims.rules.types import (
    Append,
    AppendAnswered,
    ClaimState,
    Command,
    Event,
    Read,
    ReadSpan,
    Ready,
    RecordReceived,
    SpanReceived,
    Start,
    StartsRefused,
    SweepResult,
    TermBegan,
)

NOON = 1_800_000_000.0
DUE = SweepResult(starts=(Start("job", int(NOON) + 60, 0, late=False),))


class Leader:
    """A leader with an open term and a manual clock."""

    def __init__(self) -> None:
        self.state: ClaimState = ClaimState("a", "token", 3600.0)
        self.now = 0.0
        self.nonces = (f"{number:016x}" for number in range(1, 100))
        self.feed(TermBegan(()))
        opening = self.run_to_append()
        self.answer(Won(NOON))
        assert opening.number == 1
        self.now = 60.0  # past the floor of the new log

    def feed(self, event: Event) -> tuple[Command, ...]:
        self.state, commands = step(self.state, event, Instant(NOON + self.now, self.now))
        return commands

    def run_to_append(self, wants: SweepResult = SweepResult()) -> Append:  # noqa: B008 - immutable
        """Run the state machine until it appends, and return that command."""
        for _ in range(10):
            for command in self.feed(Ready(next(self.nonces), wants)):
                match command:
                    case Append():
                        return command
                    case ReadSpan():
                        self.feed(SpanReceived(Span(0, 0)))
                    case Read(number):
                        self.feed(RecordReceived(number, None))
                    case _:
                        raise AssertionError(command)
        raise AssertionError("nothing is appended")

    def answer(self, appended: Won | Taken | Full | Unknown) -> tuple[Command, ...]:
        return self.feed(AppendAnswered(appended))


def test_a_full_log_refuses_the_first_try_of_an_append() -> None:
    leader = Leader()
    leader.run_to_append(DUE)
    assert any(isinstance(command, StartsRefused) for command in leader.answer(Full()))
    assert leader.state.pending_append is None


def test_a_full_log_does_not_settle_a_resent_append() -> None:
    leader = Leader()
    first = leader.run_to_append(DUE)
    # The driver was cancelled before the answer came, so the append is resent.
    assert leader.run_to_append(DUE) == first
    assert not any(isinstance(command, StartsRefused) for command in leader.answer(Full()))
    assert leader.run_to_append(DUE) == first
    leader.answer(Taken(first.data))
    assert [claim.start for claim in leader.state.pending] == list(DUE.starts)


def test_each_unanswered_try_restarts_the_late_write_limit() -> None:
    leader = Leader()
    first = leader.run_to_append(DUE)
    for second in range(60, 100, 5):
        leader.now = float(second)
        leader.answer(Unknown())
        assert leader.run_to_append(DUE) == first
    leader.now += LATE_WRITE_LIMIT - 1
    leader.answer(Full())
    assert leader.run_to_append(DUE) == first
    leader.now += 2
    assert any(isinstance(command, StartsRefused) for command in leader.answer(Full()))
    assert leader.state.pending_append is None


def test_a_stop_returns_the_run_ids_of_an_unanswered_append() -> None:
    leader = Leader()
    leader.run_to_append(DUE)
    pending_append = leader.state.pending_append
    assert pending_append is not None
    _, ids = return_claims(leader.state)
    assert ids == (pending_append.record.derive_run_id(0),)
