"""The audit equals what ran. The fewer faults a plan has, the more it must know. No finding has an excuse."""

from collections import Counter, defaultdict

from cronstable.api import Outcome
from tests.audits import find_series
from tests.daemons import DUE
from tests.seeded.evidence import AMNESIA, show_time
from tests.seeded.judges.nights import SECOND, describe_rows, get_first_night, list_runs
from tests.seeded.judges.story import Story
from tests.seeded.plan import RENAMED, WHOLE_HISTORY

DROPS = ("concurrency-forbid", "queue-full", "slot-held", "last-not-succeeded")


def judge_account(evidence):
    """After any events, only what has succeeded is done. A store that the node can read decides the rest."""
    plan = evidence.plan
    reads_all = plan.history == WHOLE_HISTORY and (plan.state == "shared" or plan.election is None)
    for (name, node), (_, history) in evidence.account.items():
        runs = (run for run in evidence.runs if run.job.family == name.partition(RENAMED)[0])
        succeeded = {run.nominal for run in runs if run.code == 0 and node in (None, run.life.hostname)} - {None}
        account = history.judge(DUE, evidence.last)
        for each in (each for each in account if each.standing == "done"):
            if sum(each.first <= at <= each.last for at in succeeded) < each.count:
                yield "audit-says-done", f"{name} from {show_time(each.first)} to {show_time(each.last)}"
        for at, rows in _group_rows(evidence, name, node).items() if reads_all else ():
            standing = next((each.standing for each in account if each.first <= at <= each.last), None)
            if standing not in _list_stored_standings(rows, has_succeeded=at in succeeded):
                yield f"audit-says-{standing}", "; ".join(map(str, rows))


def _group_rows(evidence, name, node):
    groups = defaultdict(list)
    for row in evidence.rows:
        if row.job == name and DUE <= (row.at or 0) <= evidence.last and node in (None, row.record.node):
            groups[row.at].append(row)
    return groups


def _list_stored_standings(rows, *, has_succeeded):
    """Return what the audit may say of an occurrence that has these rows in the store."""
    newest = max(row.attempt for row in rows)
    if all(row.record.outcome is Outcome.SUCCESS for row in rows if row.attempt == newest):
        return {"done"}
    if not has_succeeded and any(row.reason == "dismissed" for row in rows):
        return {"left_out"}
    details = [row.record.skip_detail or "" for row in rows if row.attempt == newest]
    if not has_succeeded and newest and all(each.endswith(" succeeded") for each in details):
        # The job follows a parent's failure, and a rerun of that parent has succeeded.
        return {"left_out", "not_done", "open"}
    if not has_succeeded and any(row.record.outcome is Outcome.FAILURE for row in rows):
        return {"not_done", "open"}
    return {"done", "left_out", "open", "unknown", "not_done"}


def judge_nights(evidence):
    """With a shared store, the audit has each night. A success whose result was lost is work that may have run."""
    if not evidence.has_shared_state or evidence.plan.has_event(*AMNESIA):
        return
    for (name, node), (_, history) in evidence.account.items():
        for night in (get_first_night(evidence.plan), SECOND):
            series = find_series(history, night)
            runs = [run for run in list_runs(evidence, name, night) if node in (None, run.life.hostname)]
            if series is None and (runs or (node is None and not _is_unseen(evidence.plan, history, night))):
                yield "audit-forgets", describe_rows(evidence, name, night)
            elif any(run.code == 0 for run in runs) and not (series.standing == "done" or series.may_have_run):
                yield f"audit-says-{series.cause}", describe_rows(evidence, name, night)


def _is_unseen(plan, history, night):
    """Without claims, a handover leaves no row. The account of a job that is minutes old begins with its first row."""
    is_before_rows = all((row.key.scheduled_at or SECOND) > night for row in history.rows)
    return plan.election == "lease" and night != SECOND and is_before_rows


def judge_standings(evidence):
    """After an orderly event, each standing is the true one. A short history may know less, but nothing wrong."""
    story = Story(evidence)
    is_whole = evidence.has_state and evidence.plan.history == WHOLE_HISTORY
    for name in story.new:
        figures, history = evidence.account[name, None]
        # A job that was renamed has the past of its former name.
        names = {at: job for job, at in story.list_occurrences() if job + RENAMED == name}
        names |= {at: job for job, at in story.list_occurrences() if job == name and not _is_decided(story, names, at)}
        standings = {at: (series := find_series(history, at)) and series.standing.value for at in names}
        if figures != Counter(filter(None, standings.values())):
            yield "audit-miscounts", f"{name}: {figures}"
        for at, standing in standings.items():
            is_silent = not is_whole and standing in ("unknown", None)
            if not is_silent and standing not in _list_true_standings(story, names[at], at):
                yield f"audit-says-{standing}", story.describe(names[at], at)


def _is_decided(story, names, at):
    return at in names and bool(story.list_rows(names[at], at))


def _needs_each(story, name):
    job = (story.old | story.new)[name]
    return job.on_missed == "run-all" or any(_needs_each(story, parent) for parent, _ in job.after)


def _is_dropped(story, name, at):
    """Return True if another run of the job, or of a parent that it needs, has kept an occurrence from a result."""
    job, end = (story.old | story.new)[name], story.get_end(name, at)
    if end is not None or story.is_paused(name, at):
        return end == "replaced"
    needed = ((parent, time) for parent, time, when in story.list_parents(job, at) if when == "success" and time)
    is_refused = any(row.reason in DROPS for row in story.list_rows(name, at))
    return is_refused or any(_is_dropped(story, *each) for each in needed)


def _list_true_standings(story, name, at):
    end = story.get_end(name, at)
    if _needs_each(story, name) and _is_dropped(story, name, at):
        return {"not_done"}
    if end is not None:
        return {{"success": "done", "replaced": "left_out"}.get(end, "not_done")}
    if not story.is_wanted(name, at):
        # It was due under the old jobs, or may have been.
        return {None, "left_out", "not_done"} if story.list_rows(name, at) else {None, "not_done"}
    if any(row.record.missed for row in story.list_rows(name, at)):
        # The job's keys might have left it out, but no daemon got as far as asking them.
        return {"not_done"}
    if story.new[name].after and _lacks_parent(story, name, at):
        # A pause or the child's own keys may have left it out first.
        by_rule = any(row.reason in ("not-admitted", "missed-by-rule") for row in story.list_rows(name, at))
        return {"not_done"} if by_rule else {"not_done", "left_out"}
    return {"left_out" if story.is_left_out(name, at) else "not_done"}


def _lacks_parent(story, name, at):
    """Return True if a parent that the occurrence needs has not succeeded, and the user has not asked for that."""
    parents = story.list_parents(story.new[name], at)
    needed = ((parent, time) for parent, time, when in parents if when == "success" and time is not None)
    return any(_list_true_standings(story, *each) == {"not_done"} or _loses_turn(story, name, *each) for each in needed)


def _loses_turn(story, child, parent, at):
    """Return True if a parent's occurrence was dropped, and the child is not due with the parent's next one."""
    following = at + (story.old | story.new)[parent].period
    due = {job for job, time in story.list_occurrences() if time == following}
    return _is_dropped(story, parent, at) and parent in due and child not in due
