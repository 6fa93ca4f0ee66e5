"""What pools and parents add to the excuses for a broken promise."""

from tests.seeded.excuses import ended_without_state
from tests.seeded.plan import get_pool


def _find_rows(evidence, text):
    return [row for row in evidence.rows if str(row) in text]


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
        and row.made > run.end + min(waits)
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


def skip_was_never_stored(evidence, text):
    """Without claims, a daemon ended between a skip and its row. The next one takes the occurrence for downtime."""
    for row in (row for row in _find_rows(evidence, text) if row.reason == "downtime" and row.count == 1):
        track = evidence.get_track(row.job, row.life)
        skips = (each for each in evidence.list_shown(track) if each.at == row.at and each.life is not row.life)
        if not track.claimed and any(e.reason and ended_without_state(evidence, e.life, e.made) for e in skips):
            return True
    return False


_BY_KIND = {
    "retry-dropped": retry_waited_too_long,
    "on-missed-ignored": wait_died_with_its_node,
    "no-fate": wait_died_with_its_node,
    "no-fate-under-wrong-clock": wait_died_with_its_node,
    "no-fate-while-down": wait_died_with_its_node,
    "wait-lost": skip_was_never_stored,
    "wrong-reason": skip_was_never_stored,
}


def excuse_promise(evidence, finding):
    """Name the excuse for a finding of the promises or of the flow, or return None."""
    if finding.judge not in ("promises", "flow") or not evidence.flow_tracks:
        return None
    excuse = _BY_KIND.get(finding.kind)
    return excuse.__name__ if excuse and excuse(evidence, finding.text) else None
