"""Plans that once broke a promise. Seeds beyond those of CI drew them, and most are cut down to what matters."""

import pytest

from tests.fates.flow import run as flow
from tests.fates.plan import YEAR, Fault, JobSpec, Plan, draw_plan
from tests.fates.run import run_plan

OUTLAST = {"fails": "always", "retries": 3, "delay": 4.0}

PLANS = {
    "a clock jumps forward before the downtime is settled": Plan(
        "single",
        892,
        "a",
        (JobSpec("tick", 2, offset=1), JobSpec("outlast", 6, offset=5, **OUTLAST)),
        (
            Fault("clock", 11.06, 11.49, amount=-YEAR),
            Fault("kill", 22.52, 9.56, cue="failing"),
            Fault("state-lossy", 29.43, 37.83),
        ),
    ),
    "a fast clock dates the checkpoint of a new job": Plan(
        "single",
        928,
        "a",
        (JobSpec("outlast", 6, **OUTLAST),),
        (
            Fault("all-down", 16.66, 0.98, cue="failed"),
            Fault("boot-clock", 17.12, 2.69, amount=25, variant=True),
            Fault("stop", 19.09, 16.76, cue="failing", variant=True),
        ),
    ),
    "a new log's window holds an old time of a Forbid job": Plan(
        "both",
        951,
        "abc",
        (JobSpec("long", 5, offset=4, lasts=12.5, forbid=True),),
        (
            Fault("cancel", 23.25, 16.48, target="follower", job="long"),
            Fault("all-down", 32.51, 1.01, cue="append"),
            Fault("new-store", 40.14, 3.14, variant=True),
            Fault("all-down", 42.47, 14.06, cue="append"),
        ),
    ),
    "the release of a retry's lock fails": Plan(
        "both",
        958,
        "ab",
        (JobSpec("doomed", 15, offset=4, lasts=1.0, fails="always", retries=2, delay=1.0),),
        (
            Fault("state-lossy", 19.61, 16.03, target="all"),
            Fault("state-lossy", 46.75, 6.87),
            Fault("state-lossy", 65.6, 43.35),
        ),
    ),
    "only the state store has heard of a job": Plan(
        "both",
        884,
        "ab",
        (JobSpec("tick", 1), JobSpec("plot", 3, on_missed="run-all")),
        (
            Fault("redeploy", 16.35, 6.16, job="plot", edit="disable"),
            Fault("full", 24.92, 15.13),
            Fault("redeploy", 39.73, 7.43, variant=True, job="flaky", edit="add"),
        ),
    ),
    "a slow clock makes the newest rows look like old ones": Plan(
        "single",
        1072,
        "a",
        (JobSpec("tick", 1),),
        (Fault("boot-clock", 20.24, 1.02, amount=-25), Fault("boot-clock", 30.53, 2.93, amount=-25, variant=True)),
    ),
    "a rollback forgets the end of a run": Plan(
        "both",
        1079,
        "ab",
        (JobSpec("rare", 60, offset=16, lasts=3.0),),
        (
            Fault("rollback", 16.55, 8.11),
            Fault("state-outage", 26, 14, target="all"),
            Fault("drain", 28, 14, variant=True),
        ),
    ),
    "a report is delivered while its daemon writes a handover note": Plan(
        "log",
        1124,
        "ab",
        (
            JobSpec("long", 5, offset=1, lasts=12.5),
            JobSpec("broken", 6, offset=4, lasts=3.0, fails="always", alert=True),
        ),
        (Fault("stop", 60.3, 32.97, cue="failed"),),
    ),
    "the log is full twice within a minute": Plan(
        "log",
        1089,
        "ab",
        (JobSpec("tick", 2, offset=1),),
        (Fault("no-room", 14.81, 16.77), Fault("no-room", 49.22, 27.39)),
    ),
    "a retry ends before its failure is reported": Plan(
        "both",
        1096,
        "ab",
        (JobSpec("flaky", 30, offset=12, lasts=1.5, fails="first", retries=2, delay=7.0),),
        (Fault("all-down", 12.32, 42.27, cue="append", variant=True),),
    ),
    "a run ends on a drained node while the leader is away": Plan(
        "log",
        1315,
        "ab",
        (JobSpec("long", 60, offset=25, lasts=4.5),),
        (Fault("drain", 25, 55, variant=True), Fault("log-outage", 28.5, 45, variant=True)),
    ),
    "the log is lost after early starts": Plan(
        "log", 55, "ab", (JobSpec("tick", 2),), (Fault("clock", 20, 3, amount=25), Fault("new-store", 26, 1))
    ),
    "a trim without a record takes the list of jobs": draw_plan("log", 1356),
    "a full log has no room for the starts of its claims": draw_plan("log", 1393),
    "a new log begins under a fast clock": draw_plan("log", 1403),
    "a slow clock loads a job that the log lacks": draw_plan("log", 1423),
    "a stop outlasts early starts": draw_plan("single", 1470),
    "a rollback brings trimmed records back": draw_plan("both", 1505),
}


@pytest.mark.parametrize("name", PLANS)
def test_the_promises_hold(name):
    assert [str(each) for each in run_plan(PLANS[name])[1] if not each.excuse] == []


FLOW_SEEDS = {
    "a daemon is killed while an early occurrence waits": ("single", 1002),
    "a daemon resumes saved waits and stops at once": ("single", 1054),
    "a retry starts during an outage that outlasts its claim": ("both", 3055),
    "a newer run of a parent ends the retry that a stopped leader left": ("both", 3002),
}


@pytest.mark.parametrize("name", FLOW_SEEDS)
def test_the_promises_hold_for_waiting_occurrences(name):
    flow.check_seed(*FLOW_SEEDS[name])
