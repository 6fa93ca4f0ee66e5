"""In a gossip cluster, each occurrence runs or is reported, and a rollout costs nothing. No finding has an excuse."""

import math
from collections import Counter

from cronstable.api import Outcome
from tests.seeded.evidence import show_time

UNSEEN = 1.0
"""The peers may not have heard of what a node did in its last second."""


def judge_losses(evidence):
    """After one kill, freeze, restart or edit, each occurrence has run or is named by a message."""
    for (name, at, attempt), count in Counter((run.job.name, run.at, run.attempt) for run in evidence.runs).items():
        if count > 1:
            yield "started-twice", f"{name}@{show_time(at)}#{attempt}"
    lost_at = min((each.start for each in evidence.episodes if each.kind in ("kill", "freeze")), default=math.inf)
    for job in evidence.plan.jobs:
        runs = [run for run in evidence.runs if run.job.name == job.name]
        yield from (_judge_frequent if len(job.times) > 1 else _judge_single)(evidence, job, runs, lost_at)


def _is_unseen(run, lost_at):
    return lost_at - UNSEEN < run.start <= lost_at


def _judge_single(evidence, job, runs, lost_at):
    # The report of a failed attempt does not say what became of its retry.
    told = [e for e in evidence.messages if e.job == job.name and e.event not in ("onFailure", "alert:recovered")]
    if not told and not any(run.code == 0 for run in runs):
        yield "loss-unreported", f"{job.name} has neither succeeded nor been reported"
    for row in (each.record for each in told):
        if row.outcome is Outcome.SKIPPED and runs and not _is_unseen(runs[0], lost_at):
            yield "false-miss", f"{runs[0]} is told as missed"
        cut = (run for run in runs if run.id == row.key.run_id and run.start <= lost_at < run.end + UNSEEN)
        if row.interrupted and not any(cut):
            yield "false-interruption", f"run {row.key.run_id} of {job.name}"
    has_thawed = any(each.kind == "freeze" and each.end < math.inf for each in evidence.episodes)
    if not has_thawed and len({(each.is_alert or each.event, each.record.outcome) for each in told}) < len(told):
        yield "told-twice", f"{job.name}: {[each.event for each in told]}"


def _judge_frequent(evidence, job, runs, lost_at):
    started = {run.at: run for run in runs}
    misses = [row for row in evidence.shown if row.job == job.name and row.record.missed]
    for at in sorted(job.times):
        run, rows = started.get(at), [row for row in misses if row.at <= at <= row.until]
        if not run and len(rows) != 1:
            yield "loss-unreported", f"{job.name}@{show_time(at)} has not started, and has {len(rows)} missed rows"
        if run and rows and not _is_unseen(run, lost_at):
            yield "false-miss", f"{run}, but also {rows[0]}"


def judge_rollout(evidence):
    """If no run holds a stop up, reloads and restarts lose no occurrence, and no node records a skip."""
    plan = evidence.plan
    if any(job.lasts for job in plan.jobs) or plan.has_event("kill", "freeze"):
        return
    started = {(run.job.name, run.at) for run in evidence.runs}
    for job in plan.jobs:
        lost = (at for at in sorted(job.times) if (job.name, at) not in started)
        yield from (("lost-in-rollout", f"{job.name}@{show_time(at)}") for at in lost)
        yield from (("skipped-in-rollout", f"{row}") for row in evidence.shown if row.job == job.name and row.reason)
