"""Nothing starts by itself in a maintenance window, and nothing is lost. No finding has an excuse."""

from collections import Counter

from tests.daemons import DUE
from tests.seeded.evidence import AMNESIA, show_time
from tests.seeded.judges import nights

ON_ITS_WAY = 10
"""The seconds into a window in which a claim from before it may still start."""
INTENDED = ("pause", "pause-jobs", "cancel", "clock", "store-clock", "full", "no-room")
"""The events after which a time may be left out or missed."""


def judge_starts(evidence):
    start, end = (DUE + each for each in evidence.plan.maintenance)
    scheduled = [run for run in evidence.runs if run.at is not None]
    if not evidence.plan.has_event("clock", "store-clock"):
        for run in scheduled:
            # A frozen daemon makes the start that it had decided on.
            is_decided = run.at < start and (run.start < start + ON_ITS_WAY or evidence.plan.has_event("freeze"))
            if start <= run.start < end - 0.01 and not is_decided:
                yield "started-in-window", str(run)
    if not evidence.plan.has_event(*AMNESIA):
        postponed = (run for run in scheduled if start <= run.at < end and run.job.policy != "PreferLeader")
        places = ((run, run.life.node if run.job.policy == "EveryNode" else None) for run in postponed)
        counts = Counter((run.job.family, run.at, run.attempt, place) for run, place in places)
        for (name, at, *_), count in counts.items():
            if count > 1:
                yield "started-twice", f"{name}@{show_time(at)}"


def judge_rare_jobs(evidence):
    """If the night and one fault fall into the window, each job runs once afterwards."""
    plan = evidence.plan
    if not nights.has_rare_jobs(plan):
        return
    yield from nights.judge_second_night(evidence)
    start, end = (DUE + each for each in plan.maintenance)
    night = nights.get_first_night(plan)
    if night < start or evidence.healed > end or len(plan.events) > 1 or plan.has_event(*AMNESIA, *INTENDED):
        return
    # A node under a new name has no past.
    for job in (job for job in plan.jobs if not (job.policy == "EveryNode" and plan.renames)):
        for machine in plan.machines if job.policy == "EveryNode" else (None,):
            successes = sum(run.code == 0 for run in nights.list_runs(evidence, job.name, night, machine))
            if successes != 1:
                yield "lost-in-window", f"{successes} successes of {nights.describe_rows(evidence, job.name, night)}"
