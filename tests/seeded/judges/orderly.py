"""An orderly event costs no work. No finding has an excuse."""

from collections import Counter

from tests.daemons import DUE
from tests.seeded.judges.story import ACCEPTED, MOMENT, Story
from tests.seeded.plan import ORDERLY, SECOND_NIGHT


def holds(plan):
    """It needs claims or a single daemon, and ``Leader`` jobs without retries that alert of each miss."""
    is_orderly = len(plan.events) <= 1 and all(each.kind in ORDERLY for each in plan.events)
    return is_orderly and plan.setup in ("single", "both", "log") and all(job.alert_repeats for job in plan.jobs)


def judge_work(evidence):
    """Each occurrence succeeds, unless the user asked to leave it out or a message is enough."""
    story = Story(evidence)
    if evidence.plan.has_event("drain") and not any(each.kind == "drained" for each in evidence.episodes):
        yield "drain-refused", "the leader of a healthy cluster did not hand over"
    for name, at in story.list_occurrences():
        end = story.get_end(name, at)
        if end == "success" or story.is_left_out(name, at):
            continue
        job = story.list_versions(name, at)[-1]
        had_to_start = end is None and not story.may_be_missed(job, at)
        if at == DUE + SECOND_NIGHT:
            yield "second-night-lost", story.describe(name, at)
        elif had_to_start and at < story.began and Story(evidence.run_calmly()).get_end(name, at):
            yield "waiting-work-lost", story.describe(name, at)
        elif had_to_start and job.on_missed == "run-all":
            yield "run-all-has-a-hole", story.describe(name, at)
        elif end is None and _is_overtaken(story, job, at):
            continue
        elif had_to_start and _is_in_window(story, job, at):
            yield "restart-not-caught-up", story.describe(name, at)
        elif end == "interrupted" and job.rerun:
            yield "not-rerun", story.describe(name, at)
        elif not story.is_told(name, at):
            yield f"{end or 'loss'}-unreported", story.describe(name, at)


def _is_overtaken(story, job, at):
    """Return True if a restart has left a time to a newer one. If those have only failed, an alert must follow."""
    made = [row.made for row in story.list_rows(job.name, at) if row.is_overtaken]
    if not made or not any(at < later <= made[0] for later in job.times):
        return False
    ends = {story.get_end(job.name, later) for later in job.times if later > at}
    is_told = any(each.is_alert and each.job == job.name and each.at >= made[0] for each in story.messages)
    return is_told or "success" in ends or "failure" not in ends


def _is_in_window(story, job, at):
    """Return True if a single daemon must start an occurrence after its restart. ``onMissed`` has its own rules."""
    if story.plan.election or job.on_missed != "skip":
        return False
    # Of a job whose runs may not overlap, only the newest time starts, even if its chain needs an older one.
    is_newest = not any(at < later <= story.ended for later in job.times)
    return is_newest or job.overlap not in ("Forbid", "Replace")


def judge_starts(evidence):
    """Each start respects the job's keys, its pool and its parents."""
    story, attempts = Story(evidence), Counter()
    for index, run in enumerate(story.runs):
        job, earlier = run.job, story.runs[:index]
        own = [each for each in earlier if each.job.name == job.name]
        active = [each for each in earlier if each.end > run.start]
        attempts[job.name, run.at, run.attempt] += 1
        repeats = [each for each in own if each.at == run.at]
        versions = story.list_versions(job.name, run.at)
        broken = {
            "started-twice": attempts[job.name, run.at, run.attempt] > 1,
            "repeated": repeats and not (job.rerun and all(each.code is None for each in repeats)),
            "never-due": not versions,
            "overlap": job.overlap != "Allow" and any(each in active for each in own),
            "pool-overfilled": job.pool and sum(each.job.pool == job.pool for each in active) >= job.pool.limit,
            "parent-ignored": versions and not any(_follows_parents(story, each, run) for each in versions),
            "block-ignored": job.gated and not repeats and all(story.list_last_failures(job.name, run.start - MOMENT)),
            f"{job.on_missed}-goes-backwards": _goes_backwards(story, run, own),
        }
        yield from ((kind, story.describe(job.name, run.at)) for kind, is_broken in broken.items() if is_broken)


def _follows_parents(story, child, run):
    for parent, at, when in story.list_parents(child, run.at):
        if any(each.end > run.start for each in story.list_attempts(parent, at)):
            return False
        if when != "always" and story.get_end(parent, at) not in ACCEPTED[when]:
            return False
    return True


def _goes_backwards(story, run, earlier):
    """Return True for a catch-up after a newer time. With ``run-all``, a start on time may pass the backlog.

    A child's order is that in which its parents end.
    """
    job = run.job
    if job.on_missed == "skip" or job.after or run.attempt or not run.catch_up or run.at < story.began:
        return False
    return any(each.at > run.at and (each.catch_up or job.on_missed == "run-once") for each in earlier)
