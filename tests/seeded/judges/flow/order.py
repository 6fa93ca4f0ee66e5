"""A child starts after its parents have ended as it requires, or is skipped for a true reason."""

import re
from itertools import pairwise

from tests.seeded import excuses
from tests.seeded.evidence import AMNESIA, STATE_FAULTS, UNCERTAIN, show_time
from tests.seeded.judges.flow.truth import describe_end, find_verdict, is_lost, list_configs
from tests.seeded.plan import RENAMED, get_parents

ENOUGH = {
    "success": {"success"},
    "failure": {"failure", "interrupted"},
    "always": {"success", "failure", "cancelled", "interrupted", "nothing"},
}
"""The ends of a parent that let a child start, by ``when``."""
WORDS = {
    "succeeded": "success",
    "failed": "failure",
    "cancelled": "cancelled",
    "interrupted": "interrupted",
    "no": "nothing",  # "has no result"
    "missed": "nothing",
    "disabled": "nothing",
}
"""The end that a word in the reason of a skip asserts."""


def _list_parents(evidence, jobs, name, at, life):
    """Yield the track, the awaited time and the ``when`` of each parent of an occurrence."""
    for parent, when in get_parents(jobs.get(name)):
        track, awaited = evidence.get_track(parent, life), jobs[name].find_awaited(jobs[parent], at)
        if not jobs[name].inherits and jobs[parent].enabled and _was_off(track, awaited):
            skipped = (row.until for row in track.skips if row.until <= row.made)
            awaited = max((time for time in (*track.started, *skipped) if time <= at), default=awaited)
        yield track, awaited, when


def _was_off(track, at):
    """Return True if a time of the present schedule was no occurrence, because the job had another definition."""
    # Nobody can tell when an edit was made that the first daemon after a downtime has found.
    is_in_doubt = at in track.possible and at not in track.owed
    is_edited = is_in_doubt or not track.is_deployed(at - 1, track.evidence.end)
    return is_edited and not (track.was_attempted(at) or track.get_skips(at))


def judge_order(evidence):
    """No child starts before its parents have really ended as required, after all their retries."""
    for track in evidence.flow_tracks:
        for run in (run for run in track.runs if evidence.follows_parents(track, run.at, run.attempt)):
            configs = list_configs(evidence, run.life, run.start)
            # An attempt that was admitted may start after an edit: behind its own job, or on the next leader.
            configs += run.life.get_configs(run.at, run.start) if run.job.queue else []
            configs = _list_before_edit(track, run, configs[-1]) + configs
            faults = [list(_list_unmet(evidence, run, jobs)) for jobs in configs]
            for text, excuse in faults[-1] if all(faults) else ():
                yield "child-too-early", text, excuse


def _list_before_edit(track, run, present):
    """Return the job sets in which a run has waited for a parent that is gone, or that now has another schedule.

    Its wait keeps that parent and that time.
    """

    def is_edited(old):
        new = present.get(old.name)
        return new is None or new.timing != old.timing

    configs = (jobs for life in track.lives for jobs in life.get_configs(run.at, run.start))
    return [jobs for jobs in configs if any(is_edited(jobs[name]) for name, _ in get_parents(jobs.get(run.job.name)))]


def _list_unmet(evidence, run, jobs):
    for track, at, when in _list_parents(evidence, jobs, run.job.name, run.at, run.life):
        end, last = describe_end(evidence, track, at, run.start)
        if end not in ENOUGH[when]:
            text = f"{run} needs {when} of {track.name(at)}, but that was: {end}, {last}"
            yield text, _excuse_view(evidence, track, at, last, run.life, run.start) if when != "success" else None


def _excuse_view(evidence, track, at, last, life, now):
    """Name the reason why a daemon took a parent for ended, or for ended otherwise than it had."""
    if last is None:
        return None
    if last.start > now and evidence.find_episodes(AMNESIA, at - 1, now):
        return "the_log_forgot_it"
    if last.life is not life and excuses.died_with_the_only_copy(evidence, last):
        return "died_with_the_only_copy"
    runs = [run for run in track.runs if run.at == at]
    is_decided_again = len(track.attempts.get((at, 0), ())) > 1 or (track.get_skips(at) and not evidence.has_state)
    if is_decided_again and evidence.find_episodes(AMNESIA, last.start, now):
        return "the_log_forgot_it"
    if track.job.policy == "PreferLeader" and any(not run.claimed and run.life is not life for run in runs):
        return "prefer_leader_without_store"
    # The row of a run that counts as interrupted is judged by promise 4.
    if last.end <= now and find_verdict(evidence, last) <= now + 1:
        return "counts_as_interrupted"
    return is_lost(evidence, last, life, now) if last.start <= now < last.end else None


def judge_skips(evidence):
    """The reason for the skip of a child names a parent, and is true. Such a skip is no alert of its own."""
    for track in evidence.flow_tracks:
        for row in evidence.list_shown(track):
            if row.reason in ("not-admitted", "missed-by-rule"):
                yield from _judge_skip(evidence, track, row)
            cancels = (each for each in evidence.episodes if each.kind == "cancel" and each.job == row.job)
            if row.reason == "cancelled" and not any(each.start <= row.made for each in cancels):
                yield "skip-untrue", f"{row}, but nobody had cancelled the job"
    for message in evidence.messages:
        if message.record.skip_reason == "not-admitted" and not message.lists_undone:
            name = message.record.key.job
            yield "alert-per-descendant", f"{message.event} for a skip of {name} at {show_time(message.at)}"


def _order_parent(parent):
    return *parent[1:], parent[0].job.name


def _judge_skip(evidence, track, row):
    detail = row.record.skip_detail or ""
    words = set(re.findall(r"[\w-]+", detail))
    # A successor may write the row of a skip that its predecessor decided.
    configs = [jobs for life in track.lives for jobs in life.get_configs(min(row.at, row.made), row.made)]
    parents = {each for jobs in configs for each in _list_parents(evidence, jobs, row.job, row.at, row.life)}
    named = sorted((each for each in parents if each[0].job.name in words), key=_order_parent)
    if not named:
        # The log has no room for a rule's words, so they are lost if the leader dies before it stores the row.
        is_copied = not detail and row.record.finished_at < row.made - 1
        yield "skip-names-no-parent", f"{row}: {detail!r}", "row_made_from_the_log" if is_copied else None
    # After a rename, the reason has the new name for the result of the parent that is gone.
    present = row.life.get_configs(row.made, row.made)[-1]
    if any(row.at < _find_load(row.life, parent.job.name) for parent, _, _ in named):
        named += sorted((each for each in parents if each[0].job.name not in present), key=_order_parent)
    named += [*_list_before_rename(evidence, named, row.life)]
    said = {end for word, end in WORDS.items() if word in words}
    lies = [_find_lie(evidence, row, said, *each) for each in named]
    if named and all(lies):
        kind, truth, excuse = max(lies, key=lambda lie: bool(lie[2]))
        yield kind, f"{row}: {detail!r}, but {truth}", excuse


def _list_before_rename(evidence, parents, life):
    """Yield each parent's occurrence that has run only under its former name. The new name keeps that result."""
    for track, at, when in parents:
        if track.job.name.endswith(RENAMED) and not track.was_attempted(at):
            former = evidence.get_track(track.job.name.removesuffix(RENAMED), life)
            if former.was_attempted(at):
                yield former, at, when


def _find_load(life, name):
    """Return when a daemon last loaded a job that it did not have before."""
    loads = pairwise([(None, {}), *life.configs])
    return max((at for (_, before), (at, jobs) in loads if name in jobs and name not in before), default=0)


def _find_lie(evidence, row, said, track, at, when):
    end, last = describe_end(evidence, track, at, row.made)
    truth = f"{track.name(at)} was: {end}, {last}"
    if row.reason == "missed-by-rule" and end == "failure" and (last.id, "onFailure") in evidence.told and said:
        is_lost = last.life is not row.life and excuses.died_with_the_only_copy(evidence, last)
        return "alert-per-descendant", truth, "died_with_the_only_copy" if is_lost else None
    if not said:
        if end == "nothing" and not track.get_skips(at):
            return None
        return "parent-unknown", truth, _excuse_ignorance(evidence, track, at, last, row)
    if end in said and end not in ENOUGH[when]:
        return None
    if last is None and said & {"interrupted", "cancelled", "failure"} and _has_row(evidence, track, at, said):
        return None
    could_go_on = last and end in ("failure", "interrupted") and last.attempt < last.job.retries + last.job.rerun
    if could_go_on and _has_row(evidence, track, at, said):
        return None
    return "skip-untrue", truth, _excuse_view(evidence, track, at, last, row.life, row.made)


def _has_row(evidence, track, at, said):
    """Return True if an attempt of an occurrence that never had a process ended as said."""
    ends = {"cancelled": "cancelled", "unknown": "interrupted", "failure": "failure", "skipped": "nothing"}
    rows = (row for row in evidence.list_shown(track) if row.at == at and (at, row.attempt) not in track.attempts)
    return any(
        ("interrupted" if r.reason == "claimed-not-started" else ends.get(r.record.outcome)) in said for r in rows
    )


def _could_read(evidence, skip, row):
    """Return True if the daemon that made ``row`` could know an earlier skip, and that skip says that nothing ran."""
    if skip.made > row.made or skip.reason in UNCERTAIN:
        return False
    is_stored = evidence.has_state and not evidence.find_episodes(
        STATE_FAULTS, skip.made - excuses.REOPEN_TIME, row.made
    )
    return skip.life is row.life or is_stored


def _excuse_ignorance(evidence, track, at, last, row):
    """Name the reason why no store could tell how a parent had ended."""
    if last is None:
        return None if any(_could_read(evidence, skip, row) for skip in track.get_skips(at)) else "it_never_ran"
    if why := _excuse_view(evidence, track, at, last, row.life, row.made):
        return why
    if last.life is row.life:
        return None
    # For an operator's rerun, the log may have dropped the result.
    if not evidence.has_state and (
        row.attempt or not last.claimed or evidence.find_episodes(AMNESIA, last.start - 1, row.made)
    ):
        return "no_store_has_the_result"
    configs = (jobs for life in track.lives for jobs in life.get_configs(last.end, row.made))
    if not evidence.has_state and any(track.job.name not in jobs for jobs in configs):
        return "results_went_with_the_job"
    return excuses.for_lost_result(evidence, last)
