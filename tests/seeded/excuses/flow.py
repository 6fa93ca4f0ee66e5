"""What pools and parents add to the excuses for a broken promise."""

import re

from cronstable_builtin.cluster_view.rules.node_status import POLL_INTERVAL, VALID_FOR
from tests.daemons import DUE
from tests.seeded.evidence import is_due
from tests.seeded.excuses import ended_without_state, is_covered
from tests.seeded.plan import get_parents, get_pool


def _find_rows(evidence, text):
    return [row for row in evidence.rows if str(row) in text]


def _find_occurrence(evidence, text):
    """Return the track and the time with which a finding begins."""
    return next((each, at) for each in evidence.tracks for at in each.owed if text.startswith(f"{each.name(at)} "))


def _find_waits(evidence, text):
    """Return the sightings of the occurrence with which a finding begins."""
    waits = ((track, key, seen) for track in evidence.flow_tracks for key, seen in evidence.get_waits(track).items())
    return next((seen for track, (at, _), seen in waits if text.startswith(f"{track.name(at)} ")), ())


def retry_waited_too_long(evidence, text):
    """A retry that waits past ``maxWaitSeconds`` is given up, and the failure is permanent."""
    run = next(run for run in evidence.runs if run.id in text)
    track = evidence.get_track(run.job.name, run.life)
    configs = (jobs for life in track.lives for jobs in life.get_configs(run.end, evidence.end))
    waits = [pool.max_wait for jobs in configs if (pool := get_pool(jobs.get(run.job.name))) and pool.max_wait]
    return bool(waits) and any(
        (row.at, row.attempt) == (run.at, run.attempt + 1)
        and "is full" in (row.record.fail_reason or "")
        and (row.made > run.end + min(waits) or evidence.find_episodes({"clock"}, run.end, row.made))
        for row in evidence.list_shown(track)
    )


def wait_died_with_its_node(evidence, text):
    """Rows outlive a node only with a state store. Nothing else knows what waited there without a claim.

    No store has the wait of a ``PreferLeader`` occurrence that left the log, because the log took no claim.
    """
    last = next(reversed(_find_waits(evidence, text)), None)
    if last is None:
        return False
    track, at = evidence.get_track(last.wait.job, last.life), last.wait.scheduled_at
    is_refused = any(each.refused and each.life is last.life and at <= each.at <= last.at for each in evidence.appends)
    if track.claimed and track.job.policy == "PreferLeader" and is_refused:
        return last.life.killed and last.life.end <= last.at + 1
    return not evidence.has_state and not track.claimed and last.life.killed


def row_died_with_its_node(evidence, text):
    """A daemon skipped an occurrence, and ended before it could store the row. The next one had another schedule."""
    track, at = _find_occurrence(evidence, text)
    rows = (row for row in evidence.list_shown(track) if row.at == at and row.reason)
    is_lost = evidence.has_state and any(ended_without_state(evidence, row.life, row.made) for row in rows)
    return is_lost and not track.is_deployed(at, evidence.end)


def skip_was_never_stored(evidence, text):
    """Without claims, a daemon ended between a skip and its row. The next one takes the occurrence for downtime."""
    for row in (row for row in _find_rows(evidence, text) if row.reason == "downtime" and row.count == 1):
        track = evidence.get_track(row.job, row.life)
        skips = (each for each in evidence.list_shown(track) if each.at == row.at and each.life is not row.life)
        if not track.claimed and any(e.reason and ended_without_state(evidence, e.life, e.made) for e in skips):
            return True
    return False


def repeated_before_its_row(evidence, text):
    """The log keeps one decision per occurrence. A rerun replaced a skip whose leader had died before its row."""
    track, at = _find_occurrence(evidence, text)
    last = (each for each in evidence.appends if each.life.killed and each.life.end - each.at < 1)
    has_rerun = any(each.at == at and each.attempt for each in (*track.runs, *track.rows))
    return has_rerun and bool(evidence.list_repeats(track, at)) and any(at <= each.at for each in last)


def backlog_outlasts_the_test(evidence, text):
    """A clock that was slow has left a backlog of a hundred runs per job, and a pool is still working it off.

    That holds up the jobs with the backlog, the other jobs of their pools, and the descendants of all these.
    """
    name, node = re.match(r"([^@]+)@\S+(?: on (\w))?", text).groups()
    jobs = {track.job.name: track.job for track in evidence.tracks}
    node = node if jobs[name].policy == "EveryNode" else None
    old = (run for run in evidence.runs if run.catch_up and run.at < evidence.first and node in (None, run.life.node))
    busy = [run.job for run in old if run.start > evidence.end - 30]

    def is_held_up(job):
        is_own = any(each.name == job.name or (get_pool(job) and get_pool(job) == get_pool(each)) for each in busy)
        return is_own or any(is_held_up(jobs[parent]) for parent, _ in get_parents(job))

    return is_held_up(jobs[name])


def waited_before_the_edit(evidence, text):
    """A leader that had the old schedule took the occurrence up, so its successor inherits the wait."""
    run = next(run for run in evidence.runs if text.startswith(str(run)))
    seen = evidence.get_waits(evidence.get_track(run.job.name, run.life)).get((run.at, 0), ())
    return any(is_due(jobs, run.job.name, run.at) for each in seen for jobs in each.life.get_configs(run.at, each.at))


def waited_in_time(evidence, text):
    """The leader took the occurrence up within its window. What became of the wait is judged with the waits."""
    return bool(_find_waits(evidence, text))


def withdrawn_before_a_slow_clock_saw_it(evidence, text):
    """A job that is edited again before its leader's clock has reached a time was never due at that time."""
    track, at = _find_occurrence(evidence, text)
    slow = [each for each in evidence.find_episodes({"clock"}, at, at, track.node) if each.amount < 0]
    return any(not track.is_deployed(at, min(each.end, at - each.amount) + 1) for each in slow)


def trimmed_without_a_record(evidence, text):
    """A leader that can write nothing still trims. For its successor, the first seconds of that time are unknown."""
    rows = (row for row in _find_rows(evidence, text) if row.reason == "fate-unknown")
    return any(abs(each.start - row.at) <= 6 for row in rows for each in evidence.episodes if each.kind == "full")


def took_over_a_full_log(evidence, text):
    """Such a hole reaches up to the next record. A log that is still full may have taken none for long."""
    spells = [(each.start, each.end) for each in evidence.episodes if each.kind == "full"]
    for row in (row for row in _find_rows(evidence, text) if row.reason == "fate-unknown"):
        lines = (each for life in evidence.lives for each in life.lines)
        holes = (at for at, _, line in lines if "of the claim log is missing" in line and at <= row.made)
        if any(row.at <= at and is_covered(row.at, at, spells) for at in holes):
            return True
    return False


def full_log_kept_the_wait(evidence, text):
    """A leader dropped a wait for lack of room, and stopped before the log could take that. Its successor decides."""
    spells = [(each.start, each.end) for each in evidence.episodes if each.kind == "full"]
    rows = (row for row in _find_rows(evidence, text) if row.reason == "too-many-waiting")
    return any(start <= row.made and row.life.end <= end for row in rows for start, end in spells)


def missed_time_was_repeated(evidence, text):
    """An operator's rerun of a missed occurrence is a further attempt, and no second fate."""
    gaps = [row for row in _find_rows(evidence, text) if row.count > 1]
    return any(each.job == row.job and row.at <= each.at <= row.until for row in gaps for each in evidence.repeats)


def decided_again_by_slow_clock(evidence, text):
    """Without a store, a daemon that starts with a slow clock cannot know what its predecessor has decided."""
    rows = _find_rows(evidence, text)
    is_local = not evidence.has_state and not any(evidence.get_track(row.job, row.life).claimed for row in rows)
    return is_local and any(row.at < row.life.start for row in rows)


def permit_of_a_killed_node(evidence, text):
    """The permit of a manual run stays in its killed node's status. A leader that has just started cannot tell its age.

    It counts the run until it has seen that status unchanged for long enough.
    """
    name, now = re.match(r"([^@]+)@.* could have started at ([\d.]+)", text).groups()
    now = DUE + float(now)
    leaders = [life for life in evidence.lives if life.led(now, now) and now < life.start + VALID_FOR + POLL_INTERVAL]
    pools = {get_pool(jobs.get(name)) for life in leaders for jobs in life.get_configs(now, now)} - {None}
    lost = (run for run in evidence.runs if run.at is None and run.life.killed and run.end >= run.life.end)
    return any(get_pool(run.job) in pools and run.life.end <= life.start for run in lost for life in leaders)


_NO_FATE = (wait_died_with_its_node, repeated_before_its_row, backlog_outlasts_the_test)
_BY_KIND = {
    "retry-dropped": (retry_waited_too_long,),
    "not-caught-up": (waited_in_time, repeated_before_its_row),
    "on-missed-ignored": _NO_FATE,
    "no-fate": (*_NO_FATE, withdrawn_before_a_slow_clock_saw_it, row_died_with_its_node),
    "no-fate-under-wrong-clock": _NO_FATE,
    "no-fate-while-down": _NO_FATE,
    "still-waiting": (backlog_outlasts_the_test,),
    "idle-wait": (backlog_outlasts_the_test, permit_of_a_killed_node),
    "wait-lost": (backlog_outlasts_the_test, skip_was_never_stored),
    "new-job-caught-up": (waited_before_the_edit,),
    "wrong-reason": (trimmed_without_a_record, took_over_a_full_log, skip_was_never_stored),
    "two-fates": (decided_again_by_slow_clock, full_log_kept_the_wait, missed_time_was_repeated),
}


def excuse_promise(evidence, finding):
    """Name the excuse for a finding of the promises or of the flow, or return None."""
    if finding.judge not in ("promises", "flow") or not evidence.flow_tracks:
        return None
    return next((each.__name__ for each in _BY_KIND.get(finding.kind, ()) if each(evidence, finding.text)), None)
