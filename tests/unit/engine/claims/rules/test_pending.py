"""Tests the final check before a spawn, and unclaimed PreferLeader starts during a store outage."""

from datetime import UTC

from msgspec.structs import replace

from cronstable.cron.expression import Schedule
from cronstable.model.clock import Instant
from cronstable.model.decision import Decision, Reason, Verdict
from cronstable.model.job import Job, JobOptions
from cronstable.model.policies import ClusterPolicy
from cronstable_daemon.engine.claims.rules.handover import Handover
from cronstable_daemon.engine.claims.rules.pending import PendingClaims
from cronstable_daemon.engine.claims.rules.session import Session
from cronstable_daemon.engine.claims.rules.types import Claim, Start, Term, TermPhase

WINDOW = 60.0
AT = 1_800_000_000
CACHE = Job(
    "cache",
    "true",
    Schedule.parse("0 * * * *", job_name="cache", zone=UTC),
    JobOptions(cluster_policy=ClusterPolicy.PREFER_LEADER),
)


def make_session_with_old_claim() -> Session:
    session = Session("a", "a1", Handover("a1", 15.0), window=WINDOW)
    session.state = replace(session.state, pending=(Claim("run", Start("cache", AT), 7),))
    return session


def test_a_recent_unspawned_claim_starts_during_an_outage() -> None:
    session, now = make_session_with_old_claim(), Instant(AT + 30.0, 30.0)
    assert PendingClaims().take_unclaimed(session, {"cache": CACHE}, now) == [(CACHE, AT)]


def test_an_old_unspawned_claim_does_not_start_during_an_outage() -> None:
    session, now = make_session_with_old_claim(), Instant(AT + 63_000.0, 63_000.0)
    assert PendingClaims().take_unclaimed(session, {"cache": CACHE}, now) == []


def test_growing_fence_rule_defers_a_launch_with_an_old_fence() -> None:
    """A term in between may have started a run with a higher fence."""
    session, now, run = make_session_with_old_claim(), Instant(AT + 30.0, 30.0), Decision(Verdict.RUN, Reason.LEADER)
    launching = session.state.pending[0]
    carried = replace(launching, fence=9)
    session.state = replace(session.state, term=Term(phase=TermPhase.OPEN, fence=9), pending=(carried,))
    refused = PendingClaims().permit(session, launching, run, True, now)
    assert (refused.verdict, refused.reason) == (Verdict.DEFER, Reason.FENCED)
    assert session.state.pending == (carried,)
    assert PendingClaims().permit(session, carried, run, True, now) == run
