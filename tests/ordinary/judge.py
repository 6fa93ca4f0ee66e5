"""Compares the two runs of a plan. Every finding fails the test."""

from collections import Counter
from dataclasses import dataclass

from tests.daemons import DUE
from tests.fates.evidence import show_time
from tests.ordinary.audit import check_audit
from tests.ordinary.plan import SECOND_NIGHT
from tests.ordinary.story import ACCEPTED, MOMENT


@dataclass(frozen=True)
class Finding:
    kind: str
    job: str
    at: int
    detail: str

    def __str__(self):
        return f"{self.kind}: {self.job}@{show_time(self.at)}: {self.detail}"


def judge(calm, eventful):
    """Return the findings of both runs. The kinds of the run without the event begin with "calm-"."""
    findings = []
    for story, other, prefix in ((calm, eventful, "calm-"), (eventful, calm, "")):
        audit = () if story.account is None else check_audit(story)
        for kind, name, at in (*_check_work(story, other), *_check_starts(story), *audit):
            rows = "; ".join(map(str, story.list_rows(name, at))) or "no row"
            detail = f"{rows}; in the other run: {other.get_end(name, at) or 'no start'}"
            findings.append(Finding(prefix + kind, name, at, detail))
    return findings


def _check_work(story, other):
    """Yield each occurrence that did not succeed, unless the user asked for that or a message is enough."""
    for name, at in story.list_occurrences():
        end = story.get_end(name, at)
        if end == "success" or story.is_left_out(name, at):
            continue
        job = story.list_versions(name, at)[-1]
        had_to_start = end is None and not story.may_be_missed(job, at)
        if at == DUE + SECOND_NIGHT:
            yield "second-night-lost", name, at
        elif had_to_start and at < story.began and other.get_end(name, at):
            yield "waiting-work-lost", name, at
        elif had_to_start and job.on_missed == "run-all":
            yield "run-all-has-a-hole", name, at
        elif end == "interrupted" and job.rerun:
            yield "not-rerun", name, at
        elif not story.is_told(name, at):
            yield f"{end or 'loss'}-untold", name, at


def _check_starts(story):
    """Yield each start that must not have happened when it did."""
    attempts = Counter()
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
        yield from ((kind, job.name, run.at) for kind, is_broken in broken.items() if is_broken)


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
