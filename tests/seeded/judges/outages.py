"""While a shared state store is away, no run starts without its lock or its hold. No finding has an excuse."""

from cronstable_daemon.engine.state.history import MAX_AGE
from tests.seeded.evidence import show_time

IN_FLIGHT = 0.1
"""The seconds from the store's answer to the start of a process."""


def holds(plan):
    return plan.state == "shared"


def judge_starts(evidence):
    """A hold may rest on rows that were read a moment ago. A retry starts in any case."""
    for run in evidence.runs:
        job = run.job
        if run.attempt and job.retries:
            continue
        if job.has_slot and (outage := _find_outage(evidence, run, IN_FLIGHT)):
            yield "started-without-lock", f"{run}, although the store was away since {show_time(outage.start)}"
        # Only the runs of its own node hold an `EveryNode` job.
        if job.gated and job.policy != "EveryNode" and (outage := _find_outage(evidence, run, MAX_AGE + IN_FLIGHT)):
            yield "hold-unchecked", f"{run}, although the store was away since {show_time(outage.start)}"


def _find_outage(evidence, run, seconds):
    """Return an outage that had kept the run's node from the store for some seconds at the run's start, or None."""
    outages = evidence.find_episodes({"state-outage", "cut-off"}, run.start, run.start, run.life.node)
    return next((each for each in outages if each.start + seconds < run.start < each.end), None)
