"""Each promise can fail. Its judge gets the evidence of a flawless cluster, with one thing changed."""

import logging
from dataclasses import replace
from types import SimpleNamespace

import pytest

from cronstable.api import Outcome, RunKey, RunRecord
from tests.daemons import DUE
from tests.seeded.evidence import Append, Episode, Evidence, Life, Message, Row, Run
from tests.seeded.judges import PROMISES
from tests.seeded.judges.promises.lateness import judge_single_window
from tests.seeded.judges.promises.occurrences import judge_daemons, judge_fates, judge_starts
from tests.seeded.judges.promises.results import judge_reports, judge_retries
from tests.seeded.judges.promises.stores import judge_blocked_leaders, judge_clocks
from tests.seeded.plan import HOUR, Job, Plan

TICK = Job("tick", 2)
RARE = Job("rare", 60, 30)
BLOCKED = SimpleNamespace(cause="log-full", text="the log has no room", remedy="free some")


class Case:
    """Node a leads and runs everything on time, and b follows. Times count from ``DUE``."""

    def __init__(self, job=TICK, setup="both"):
        plan = Plan(setup, 7, "ab", (job,), ())
        self.job, self.evidence = job, Evidence(plan, DUE + 1, healed=DUE + 100, last=DUE + 140, end=DUE + 160)
        self.a, self.b = self.evidence.lives = [Life(name, DUE, configs=[(DUE, {job.name: job})]) for name in "ab"]
        for life in self.evidence.lives:
            life.samples = [(DUE + second + 0.3, life is self.a, None) for second in range(160)]
        for at in filter(job.is_due, range(1, 160)):
            self.run(at)

    def run(self, at, *, start=None, attempt=0, code=0, life=None, job=None, row=True, **fields):
        start, life = DUE + (at if start is None else start), life or self.a
        run = Run(
            f"r{at}-{start}-{attempt}{life.node}",
            job or self.job,
            DUE + at,
            attempt,
            life,
            start,
            start + 0.1,
            code,
            **fields,
        )
        self.evidence.runs.append(run)
        self.evidence.runs.sort(key=lambda each: each.start)
        if row:
            self.evidence.rows.append(Row(self.describe(run), life, run.end))
        return run

    def describe(self, run, outcome=None):
        outcome = outcome or (Outcome.SUCCESS if run.code == 0 else Outcome.FAILURE)
        key, why = RunKey(run.id, run.job.name, run.at, run.attempt), "interrupted" * (outcome is Outcome.UNKNOWN)
        return RunRecord(key, outcome, run.code, run.start, run.end, 0.1, why, node=run.life.node)

    def drop(self, first, last=None):
        span = range(DUE + first, DUE + (last or first) + 1)
        self.evidence.runs = [run for run in self.evidence.runs if run.at not in span]
        self.evidence.rows = [row for row in self.evidence.rows if row.at not in span]

    def rerun(self, at, **changes):
        self.drop(at)
        return self.run(at, **changes)

    def skip(self, at, reason, until=None, count=None, *, made=None, told=True):
        made = DUE + (made or (until or at) + 21)
        record = RunRecord(RunKey("", self.job.name, DUE + at), Outcome.SKIPPED, None, None, made, None)
        record = replace(record, skip_reason=reason, skipped_until=until and DUE + until, skipped_count=count)
        self.evidence.rows.append(Row(record, self.a, made))
        if told:
            self.a.lines.append((made, logging.WARNING, f"job {self.job.name}: missed"))
            self.a.missed[self.job.name] += count or 1
        return record

    def tell(self, run, *events, after=0.1, outcome=None):
        self.evidence.messages += [
            Message(each, self.describe(run, outcome), run.life, run.end + after) for each in events
        ]

    def fault(self, kind, start, end, nodes="ab", **fields):
        self.evidence.episodes.append(Episode(kind, nodes, DUE + start, DUE + end, **fields))

    def outage(self, start, end):
        """Let nobody lead for a while. What was due before the window has no fate yet."""
        self.fault("log-outage", start, end)
        self.a.samples = [(at, not start < at - DUE < end, None) for at, *_ in self.a.samples]
        self.drop(start, end - 21)

    def stall(self, start, end, blocked=None):
        """Let the leader start everything that is due in a period at its end."""
        self.fault("log-mute", start, end, "a")
        self.a.samples = [(at, True, blocked if start < at - DUE < end else None) for at, *_ in self.a.samples]
        for at in range(start, end, 2):
            self.rerun(at, start=end)

    def kill(self, at):
        self.fault("kill", at, at + 1, "a")
        self.a.end, self.a.killed = DUE + at, True

    def find(self, *rules):
        """Return the kinds of the findings, each with its excuse if it has one."""
        found = replace(PROMISES, rules=rules or PROMISES.rules).find(self.evidence)
        return {f"{each.kind}: {each.excuse}" if each.excuse else each.kind for each in found}


@pytest.mark.parametrize("setup", ["both", "log"])
def test_a_flawless_cluster_has_no_findings(setup):
    assert Case(setup=setup).find() == set()


@pytest.mark.parametrize(("cut_off", "excuse"), [("b", ": prefer_leader_without_store"), ("a", "")])
def test_a_second_start_is_excused_only_by_its_cause(cut_off, excuse):
    case = Case(replace(TICK, policy="PreferLeader"))
    case.fault("log-outage", 40, 60, cut_off)
    case.run(50, life=case.b, claimed=False)
    assert case.find(judge_starts) == {f"started-twice{excuse}"}


def test_a_daemon_must_not_fail():
    case = Case()
    case.a.lines.append((DUE + 5, logging.ERROR, "a run observer failed\nTraceback (most recent call last):"))
    case.b.end = DUE + 9
    assert case.find(judge_daemons) == {"traceback", "exited"}


@pytest.mark.parametrize(
    ("until", "count", "expected"),
    [(58, 10, set()), (56, 9, {"no-fate"}), (58, 9, {"gap-miscounted"}), (60, 11, {"two-fates"}), (60, 10, set())],
)
def test_a_gap_row_counts_exactly_the_occurrences_without_another_fate(until, count, expected):
    case = Case()
    case.outage(40, 79)
    case.skip(40, "outside-window", until, count)
    assert case.find() == expected


@pytest.mark.parametrize("reason", ["paused", "concurrency-forbid", "fate-unknown", "disabled", "stopping", "fenced"])
def test_a_skip_needs_a_true_reason(reason):
    case = Case()
    case.drop(50)
    case.skip(50, reason)
    assert case.find(judge_fates) == {"wrong-reason"}


def test_a_run_needs_a_row_with_its_real_outcome():
    case = Case()
    case.rerun(50, row=False)
    case.rerun(60).code = 1
    assert case.find(judge_fates) == {"run-without-row", "wrong-row"}


def test_an_occurrence_in_the_window_is_caught_up():
    case = Case()
    case.outage(40, 79)
    case.drop(70)
    case.skip(40, "outside-window", 70, 11)
    assert case.find() == {"not-caught-up"}


@pytest.mark.parametrize(
    ("on_missed", "starts", "expected"),
    [
        ("skip", False, set()),
        ("skip", True, {"started-too-late"}),
        ("run-once", False, {"on-missed-ignored"}),
        ("run-once", True, set()),
        ("run-all", False, {"on-missed-ignored"}),
    ],
)
def test_on_missed_decides_what_is_older_than_the_window(on_missed, starts, expected):
    case = Case(replace(RARE, on_missed=on_missed))
    case.outage(25, 70)
    _ = case.run(30, start=70) if starts else case.skip(30, "outside-window", made=70)
    assert case.find() == expected


@pytest.mark.parametrize("how", ["disabled", "paused"])
def test_time_in_which_a_job_was_off_is_neither_run_nor_missed(how):
    for starts, expected in {True: "ran-while-off", False: "missed-while-off"}.items():
        case = Case(RARE)
        if how == "paused":
            case.fault("pause", 20, 40, job="rare")
        for life in case.evidence.lives if how == "disabled" else ():
            life.configs += [(DUE + 20, {"rare": replace(RARE, enabled=False)}), (DUE + 40, {"rare": RARE})]
        if not starts:
            case.drop(30)
            case.skip(30, "outside-window", made=31)
        assert case.find() == {expected}


def test_a_missed_run_is_a_warning_a_metric_and_an_alert():
    case = Case(replace(RARE, alert=True, alert_on_missed=True))
    case.outage(25, 70)
    case.skip(30, "outside-window", made=70, told=False)
    assert case.find() == {"missed-unwarned", "missed-uncounted", "missed-unalerted"}


@pytest.mark.parametrize(
    ("events", "expected"),
    [
        (("onFailure", "onPermanentFailure", "alert:failing"), set()),
        (("alert:failing",), {"failure-unreported"}),
        (("onFailure", "onPermanentFailure"), {"alert-unreported"}),
        (("onFailure", "alert:failing"), {"retry-unreported"}),
        (("onFailure", "onFailure", "onPermanentFailure", "alert:failing"), {"told-twice"}),
    ],
)
def test_a_failure_is_told_to_each_reporter(events, expected):
    case = Case(replace(TICK, alert=True))
    case.tell(case.rerun(50, code=1), *events)
    assert case.find() == expected


def test_an_interrupted_run_is_told():
    case = Case()
    case.rerun(50, code=None)
    case.kill(50.1)
    assert case.find(judge_reports) == {"interruption-unreported"}


@pytest.mark.parametrize(("dies", "excuse"), [(53, ""), (50.2, ": result_was_never_stored")])
def test_a_finished_run_does_not_look_interrupted(dies, excuse):
    case = Case()
    run = case.rerun(50, row=False)
    case.kill(dies)
    case.evidence.rows.append(Row(case.describe(run, Outcome.UNKNOWN), case.b, DUE + 65))
    case.tell(run, "onFailure", after=15, outcome=Outcome.UNKNOWN)
    assert case.find(judge_reports) == {f"looks-interrupted{excuse}", f"false-failure{excuse}"}


@pytest.mark.parametrize(
    ("ending", "expected"), [("retry", set()), ("report", {"retry-dropped"}), ("silence", {"retry-unreported"})]
)
def test_a_failure_with_retries_left_is_retried(ending, expected):
    case = Case(replace(RARE, retries=2))
    case.tell(case.rerun(30, code=1), "onFailure", *["onPermanentFailure"] * (ending == "report"))
    if ending == "retry":
        case.run(30, start=32, attempt=1)
    assert case.find() == expected


@pytest.mark.parametrize(("edit", "excuse"), [({"revision": 1}, ""), ({"enabled": False}, ": job_was_withdrawn")])
def test_an_edit_keeps_a_retry(edit, excuse):
    case = Case(replace(RARE, retries=2))
    case.tell(case.rerun(30, code=1), "onFailure", "onPermanentFailure", after=1)
    case.a.configs.append((DUE + 31, {"rare": replace(case.job, **edit)}))
    assert case.find(judge_retries) == {f"retry-dropped{excuse}"}


@pytest.mark.parametrize(("is_killed", "expected"), [(False, {"restart-not-caught-up"}), (True, set())])
def test_a_single_daemon_catches_up_an_orderly_restart(is_killed, expected):
    case = Case(RARE, setup="single")
    earlier = replace(case.a, stopping=DUE + 25, end=DUE + 25, killed=is_killed)
    case.a.start, case.evidence.lives = DUE + 35, [earlier, case.a]
    case.drop(30)
    case.skip(30, "downtime", made=35)
    assert case.find(judge_single_window) == expected


def test_jobs_run_on_time_after_the_last_fault():
    case = Case()
    case.rerun(130, start=135)
    assert case.find() == {"not-recovered"}


def test_a_fast_clock_decides_nothing_far_ahead_and_the_log_is_trimmed():
    case = Case()
    case.run(HOUR, start=50, clock_error=HOUR)
    case.evidence.log = [DUE + second / 2 for second in range(320)]
    assert case.find() == {"decided-ahead", "log-not-trimmed"}


def test_only_if_last_succeeded_follows_the_run_that_really_was_last():
    case = Case(replace(TICK, gated=True))
    case.rerun(130, code=1)
    case.drop(136)
    case.skip(136, "last-not-succeeded", made=136)
    assert case.find(judge_clocks) == {"gate-ignored", "gate-stuck"}


@pytest.mark.parametrize(
    ("refused", "oldest", "expected"),
    [("size", 70, {"record-too-large"}), ("room", 5, {"log-stays-full"}), ("room", 60, set())],
)
def test_a_log_stays_full_only_of_records_that_are_needed(refused, oldest, expected):
    case = Case()
    case.evidence.appends = [Append(DUE + at, case.a, 500, refused, DUE + oldest) for at in range(70, 95)]
    assert case.find() == expected


@pytest.mark.parametrize(
    ("happens", "warns", "expected"),
    [(True, True, set()), (True, False, {"rollback-unnamed"}), (False, True, {"rollback-imagined"})],
)
def test_a_rollback_is_named(happens, warns, expected):
    case = Case()
    case.evidence.appends.append(Append(DUE + 48, case.a, 500))
    if happens:
        case.fault("rollback", 50, 50, amount=5)
    if warns:
        case.a.lines.append((DUE + 51, logging.WARNING, "cluster: the store went back in time"))
    assert case.find() == expected


@pytest.mark.parametrize(
    ("end", "blocked", "warns", "expected"),
    [
        (60, BLOCKED, True, set()),
        (60, None, True, {"blocked-in-silence"}),
        (60, BLOCKED, False, {"blocked-unlogged"}),
        (60, SimpleNamespace(**vars(BLOCKED) | {"remedy": ""}), True, {"blocked-unexplained"}),
        (90, BLOCKED, True, {"blocked-keeps-lease"}),
        (130, BLOCKED, True, {"blocked-keeps-lease", "blocked-for-ever"}),
    ],
)
def test_a_leader_that_starts_nothing_says_so_and_gives_way(end, blocked, warns, expected):
    case = Case()
    case.stall(40, end, blocked)
    if warns:
        case.a.lines.append((DUE + 45, logging.WARNING, "cluster: this node leads but cannot start jobs"))
    assert case.find(judge_blocked_leaders) == expected


@pytest.mark.parametrize(
    ("kind", "expected"), [("confirmed-pause", "ran-after-pause"), ("drained", "ran-while-drained")]
)
def test_a_start_against_a_confirmed_command_is_found(kind, expected):
    case = Case()
    case.evidence.episodes.append(Episode(kind, "a", DUE + 20, DUE + 40, job="tick"))
    assert case.find() == {expected}


def test_a_cancellation_must_end_the_runs_that_it_reports():
    case = Case()
    case.evidence.episodes.append(Episode("cancel", "ab", DUE + 20, DUE + 21, amount=9, job="tick"))
    assert case.find() == {"cancel-ignored"}
