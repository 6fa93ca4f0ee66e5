"""Checks the phase of ``ClaimLogClient``, and what its members answer, at nine moments in the life of whole daemons."""

import re

import anyio
import pytest

from cronstable.model.lease import HeldTerm
from cronstable_daemon.engine.claims.client import Phase
from cronstable_daemon.engine.claims.driver import ClaimsDriver
from cronstable_daemon.engine.claims.writer import ClaimWriter
from tests.daemons import Fleet, make_job, virtual

JOB = make_job()

ANSWERS = """
member                no log  starting  follower  won  opening  leading  cut off  stopping  left
needs_claim(job)      -       x         x         x    x        x        x        x         -
uses_log              -       x         x         x    x        x        x        x         x
uses_log_for(job)     -       x         x         x    x        x        x        x         x
follows_log           -       -         x         x    x        x        x        x         x
has_lease             -       -         -         x    x        x        x        x         -
had_lease_last_round  -       -         -         -    x        x        x        x         x
expects_open_log      -       -         -         x    x        x        -        x         -
may_work(session)     -       -         -         -    x        x        -        -         -
admission_log         -       -         -         -    -        x        x        x         -
open_log              -       -         -         -    -        x        -        -         -
has_lost_store        -       -         -         -    -        -        x        -         -
"""
PHASES = {
    "no log": Phase.NO_LOG,
    "starting": Phase.STARTING,
    "follower": Phase.FOLLOWER,
    "won": Phase.WON,
    "opening": Phase.OPENING,
    "leading": Phase.LEADING,
    "cut off": Phase.LEADING,  # The term ends only when the store answers again.
    "stopping": Phase.STOPPING,
    "left": Phase.LEFT,
}


def read_table():
    """Return the members that are true in each phase."""
    header, *body = ANSWERS.strip().splitlines()
    _, *phases = re.split(r" {2,}", header)
    rows = [line.split() for line in body]
    return {phase: {row[0]: row[column] == "x" for row in rows} for column, phase in enumerate(phases, 1)}


TABLE = read_table()


def ask(claims, member):
    name, _, argument = member.rstrip(")").partition("(")
    value = getattr(claims, name)
    if argument == "session":
        return claims.session is not None and value(claims.session)
    return value(JOB) if argument else bool(value)


class Samples(dict):
    """The answers of the newest daemon's ``ClaimLogClient``, by phase. The first sample of a phase counts."""

    def take(self, phase):
        answers = {member: ask(self.claims, member) for member in TABLE[phase]}
        self.setdefault(phase, {**answers, "phase": self.claims.phase})


@pytest.fixture
def samples(monkeypatch):
    """Sample the three phases that last only until the driver's next step."""
    samples, run, run_round, lead = Samples(), ClaimsDriver.run, ClaimWriter.run_round, ClaimWriter._lead

    async def sample_run(driver):
        samples.claims = driver._claims
        samples.pop("starting", None)
        samples.take("starting")
        await run(driver)

    async def sample_round(writer):
        if "follower" in samples and writer._claims is samples.claims and writer.log.term is not None:
            samples.take("won")
        return await run_round(writer)

    async def sample_lead(writer):
        if "won" in samples:
            samples.take("opening")
        return await lead(writer)

    monkeypatch.setattr(ClaimsDriver, "run", sample_run)
    monkeypatch.setattr(ClaimWriter, "run_round", sample_round)
    monkeypatch.setattr(ClaimWriter, "_lead", sample_lead)
    return samples


@virtual
async def test_the_table_shows_what_each_member_answers_in_each_phase(samples):
    async with Fleet(JOB, election="lease").running() as fleet:
        await fleet.start("a", wait=2)
        samples.take("no log")

    async with Fleet(JOB, election="claims", lasts=600).running() as fleet:
        first = await fleet.start("a", wait=2)
        node = await fleet.start("b", wait=2)
        samples.take("follower")
        await first.stop()
        await fleet.wait_until(10)
        samples.take("leading")
        node.cut_off = True
        await anyio.sleep(20)
        samples.take("cut off")
        node.heal()
        await anyio.sleep(20)
        node.request_stop()
        samples.take("stopping")
        await anyio.sleep(10)
        assert node.is_running
        samples.take("left")

    assert samples.keys() == TABLE.keys()
    wrong = [(phase, member) for phase, row in TABLE.items() for member in row if samples[phase][member] != row[member]]
    assert wrong == []
    assert {moment: sample["phase"] for moment, sample in samples.items()} == PHASES


@virtual
async def test_a_new_term_that_the_driver_has_not_seen_allows_no_work(samples, monkeypatch):
    async with Fleet(JOB, election="claims").running() as fleet:
        await fleet.start("a", wait=2)
        claims = samples.claims
        assert claims.phase is Phase.LEADING
        with monkeypatch.context() as patch:
            patch.setattr(claims.session, "term", HeldTerm(claims.log.term.fence - 1, ()))
            assert claims.phase is Phase.WON_AGAIN
            assert claims.has_lease
            assert claims.had_lease_last_round
            assert not claims.may_work(claims.session)
            assert claims.open_log is None
