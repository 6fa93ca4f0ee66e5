"""Tests which occurrences the sweep starts and skips. engine/claims/README.md defines the rules in the test names."""

from datetime import UTC
from types import MappingProxyType

from cronstable.cron.expression import Schedule
from cronstable_daemon.engine.claims.rules.records import apply
from cronstable_daemon.engine.claims.rules.sweep import (
    CatchUpMode,
    CatchUpRules,
    ClaimableJob,
    DueOccurrences,
    LocalChecks,
    compute_auto_window,
    sweep,
)
from cronstable_daemon.engine.claims.rules.types import (
    Head,
    KnownSince,
    Ledger,
    Record,
    Skip,
    Start,
    SweepResult,
)

HOUR = 1_800_000_000
FOREVER = KnownSince()


def make_job(
    name: str = "job", *, every: int = 10, coalesce: bool = False, deadline: float | None = None
) -> ClaimableJob:
    text = f"*/{every} * * * * * *"
    return ClaimableJob(name, 0, Schedule.parse(text, job_name=name, zone=UTC), coalesce, deadline)


def make_horizon(*jobs: ClaimableJob, at: float = HOUR, window: float = 60.0) -> DueOccurrences:
    horizon = DueOccurrences(window)
    horizon.load(jobs, at)
    return horizon


def run_sweep(
    horizon: DueOccurrences,
    at: float,
    *,
    ledger: Ledger | None = None,
    known: KnownSince = FOREVER,
    rules: CatchUpRules | None = None,
    local: LocalChecks | None = None,
    opened_at: float = 0.0,
) -> SweepResult:
    return sweep(horizon, ledger or Ledger(), known, rules or CatchUpRules(), local or LocalChecks(), at, opened_at)


def list_starts(wants: SweepResult) -> list[int]:
    return [start.at - HOUR for start in wants.starts]


def list_skips(wants: SweepResult) -> list[tuple[int, str]]:
    return [(skip.at - HOUR, skip.reason) for skip in wants.skips]


def make_ledger(*starts: Start, floor: int = 0) -> Ledger:
    head = Head("n", "n", 1, "node", "token", HOUR, floor, 1, FOREVER)
    return apply(Ledger(), 1, Record(head, starts))


def test_window_rule_starts_unclaimed_occurrences_on_time_first_then_oldest() -> None:
    assert list_starts(run_sweep(make_horizon(make_job()), HOUR + 15)) == [10, -40, -30, -20, -10, 0]


def test_window_rule_leaves_out_claimed_occurrences() -> None:
    ledger = make_ledger(Start("job", HOUR), Start("job", HOUR - 20), floor=HOUR - 40)
    assert list_starts(run_sweep(make_horizon(make_job()), HOUR + 5, ledger=ledger)) == [-30, -10]


def test_window_rule_leaves_out_future_occurrences() -> None:
    horizon = make_horizon(make_job(), at=HOUR + 3600)
    assert max(list_starts(run_sweep(horizon, HOUR + 5))) == 0
    assert max(list_starts(run_sweep(horizon, HOUR + 9.9))) == 0
    assert max(list_starts(run_sweep(horizon, HOUR + 10))) == 10


def test_window_rule_repeats_undecided_occurrences_in_every_sweep() -> None:
    horizon = make_horizon(make_job())
    assert list_starts(run_sweep(horizon, HOUR + 5)) == list_starts(run_sweep(horizon, HOUR + 6))


def test_window_rule_keeps_a_swept_occurrence_while_it_waits() -> None:
    horizon = make_horizon(make_job(every=20))
    assert list_starts(run_sweep(horizon, HOUR + 15, rules=CatchUpRules(limit=1))) == [-40]
    assert list_starts(run_sweep(horizon, HOUR + 75, rules=CatchUpRules(limit=1))) == [-40]
    horizon.forget_waiting()
    assert -40 not in list_starts(run_sweep(horizon, HOUR + 76))


def test_window_rule_expires_an_unswept_occurrence() -> None:
    horizon = make_horizon(make_job(every=20))
    horizon.advance(HOUR + 75)
    assert list_starts(run_sweep(horizon, HOUR + 75)) == [20, 40, 60]


def test_window_rule_limits_only_late_starts() -> None:
    horizon = make_horizon(make_job("b"), make_job("a", every=30))
    wants = run_sweep(horizon, HOUR + 60, rules=CatchUpRules(limit=2))
    assert [(s.job, s.at - HOUR, s.late) for s in wants.starts] == [
        ("b", 50, False),
        ("b", 60, False),
        ("a", 60, False),
        ("b", 10, True),
        ("b", 20, True),
    ]
    assert wants.waiting == HOUR + 30


def test_window_rule_moves_a_rare_late_start_ahead_only_while_on_time_starts_are_left() -> None:
    def list_order(local: LocalChecks) -> list[tuple[str, int]]:
        horizon = make_horizon(make_job("frequent"), make_job("rare", every=30), at=HOUR + 75, window=40)
        wants = run_sweep(horizon, HOUR + 75, rules=CatchUpRules(limit=2), local=local)
        return [(start.job, start.at - HOUR) for start in wants.starts]

    assert list_order(LocalChecks()) == [("frequent", 70), ("rare", 60), ("frequent", 40)]
    assert list_order(LocalChecks(has_starts_left=True)) == [("rare", 60), ("frequent", 70), ("frequent", 40)]


def test_window_rule_treats_occurrences_before_the_term_as_late() -> None:
    wants = run_sweep(make_horizon(make_job()), HOUR + 2, opened_at=HOUR + 1.5)
    assert wants.starts[-1] == Start("job", HOUR, late=True)


def test_window_rule_coalesces_forbid_and_replace_jobs() -> None:
    wants = run_sweep(make_horizon(make_job(coalesce=True)), HOUR + 5)
    assert list_starts(wants) == [0]
    assert list_skips(wants) == [(at, "coalesced") for at in (-50, -40, -30, -20, -10)]


def test_window_rule_honours_modes_last_and_none() -> None:
    assert list_starts(run_sweep(make_horizon(make_job()), HOUR + 5, rules=CatchUpRules(CatchUpMode.LAST))) == [0]
    wants = run_sweep(make_horizon(make_job()), HOUR + 5, rules=CatchUpRules(CatchUpMode.NONE))
    assert list_starts(wants) == [0]
    assert {reason for _, reason in list_skips(wants)} == {"catch-up-off"}


def test_window_rule_honours_the_starting_deadline() -> None:
    wants = run_sweep(make_horizon(make_job(deadline=25)), HOUR + 5)
    assert list_starts(wants) == [0, -20, -10]
    assert list_skips(wants) == [(-50, "starting-deadline"), (-40, "starting-deadline"), (-30, "starting-deadline")]


def test_window_rule_derives_the_auto_window_from_the_worst_handover() -> None:
    assert compute_auto_window(7) == 60
    assert compute_auto_window(40) == 120


def test_a_forward_clock_jump_catches_up_only_the_window() -> None:
    horizon = make_horizon(make_job(every=1))
    assert len(run_sweep(horizon, HOUR + 86_400 * 365).starts) == 60


def test_a_backward_clock_step_recomputes_the_window() -> None:
    horizon = make_horizon(make_job())
    horizon.advance(HOUR + 7200)
    assert list_starts(run_sweep(horizon, HOUR + 5)) == [0, -50, -40, -30, -20, -10]


def test_floor_rule_reports_the_oldest_waiting_occurrence() -> None:
    wants = run_sweep(make_horizon(make_job(coalesce=True)), HOUR + 5)
    assert wants.waiting == HOUR - 50


def test_known_since_rule_does_not_back_fill_a_new_job() -> None:
    known = KnownSince("set", HOUR - 1000, MappingProxyType({"job": HOUR - 25}))
    assert list_starts(run_sweep(make_horizon(make_job()), HOUR + 5, known=known)) == [0, -20, -10]


def test_known_since_rule_forgets_a_removed_job() -> None:
    horizon = make_horizon(make_job("old"))
    run_sweep(horizon, HOUR + 5, rules=CatchUpRules(limit=1))
    horizon.load([make_job("new", every=30)], HOUR + 6)
    assert {start.job for start in run_sweep(horizon, HOUR + 7).starts} == {"new"}


def test_cluster_policy_rule_skips_an_occurrence_started_unclaimed() -> None:
    local = LocalChecks(started=lambda name, at: at == HOUR)
    wants = run_sweep(make_horizon(make_job()), HOUR + 5, local=local)
    assert list_starts(wants) == [-50, -40, -30, -20, -10]
    assert list_skips(wants) == [(0, "started-unclaimed")]


def test_late_owner_rule_skips_occurrences_scheduled_in_a_pause() -> None:
    local = LocalChecks(paused=lambda name, at: HOUR - 45 <= at <= HOUR - 15)
    wants = run_sweep(make_horizon(make_job()), HOUR + 5, local=local)
    assert list_starts(wants) == [0, -50, -10]
    assert list_skips(wants) == [(-40, "paused"), (-30, "paused"), (-20, "paused")]


def test_an_active_forbid_run_turns_starts_into_skips() -> None:
    wants = run_sweep(make_horizon(make_job(coalesce=True)), HOUR + 5, local=LocalChecks(blocked=lambda name: True))
    assert wants.starts == ()
    assert wants.skips[-1] == Skip("job", HOUR, "concurrency-forbid")


def test_an_occurrence_expires_unless_a_sweep_has_picked_it_up() -> None:
    horizon = make_horizon(make_job(every=30))
    run_sweep(horizon, HOUR)
    # There was no claim and no sweep for two windows.
    assert sorted(list_starts(run_sweep(horizon, HOUR + 120))) == [-30, 0, 90, 120]
