"""What the user asked for in one run of a plan, and what really ran. No answer depends on the reason in a row."""

import math
from collections import defaultdict

from cronstable.api import Outcome
from tests.seeded.edits import apply_edit
from tests.seeded.evidence import show_time
from tests.seeded.plan import RENAMED

MOMENT = 0.1
"""The seconds that a daemon may take to act on what it knows."""
POLL = 2.0
"""The seconds that a node may take to learn of the end of another node's run."""
ACCEPTED = {"success": {"success"}, "failure": {"failure", "interrupted"}}
"""The ends of a parent that start a child. ``always`` accepts any."""


class Story:
    """A view of the evidence of a plan with at most one event, which lasted from ``began`` to ``ended``."""

    def __init__(self, evidence):
        self.plan, self.runs, self.rows = evidence.plan, evidence.runs, evidence.shown
        self.messages = [each for each in evidence.messages if each.is_alert or each.event == "onFailure"]
        self.event, jobs = next(iter(self.plan.events), None), self.plan.jobs
        editions = jobs, apply_edit(jobs, self.event.edit, self.event.job) if self.event else jobs
        self.old, self.new = ({job.name: job for job in jobs} for jobs in editions)
        self.began = min((each.start for each in evidence.episodes), default=math.inf)
        self.ended = max((each.end for each in evidence.episodes), default=math.inf)
        self.runs_of = defaultdict(list)
        for run in self.runs:
            self.runs_of[run.job.name].append(run)

    # -- the configuration

    def list_editions(self, at):
        """Return the job sets that can have been in force at a time."""
        return [self.old] * (at < self.ended) + [self.new] * (at > self.began)

    def list_versions(self, name, at):
        """Return the job of an occurrence from each job set under which it can have been due."""
        return [jobs[name] for jobs in self.list_editions(at) if name in jobs and at in jobs[name].times]

    def list_occurrences(self):
        """Return (job, time) of all that can have been due."""
        every = {(name, at) for jobs in (self.old, self.new) for name in jobs for at in jobs[name].times}
        return sorted(each for each in every if self.list_versions(*each))

    def is_wanted(self, name, at):
        """Return True if an occurrence was due under every job set from its time on."""
        return all(name in jobs and at in jobs[name].times for jobs in (*self.list_editions(at), self.new))

    def is_paused(self, name, at):
        is_covered = self.plan.has_event("pause-jobs") and self.event.job in ("", name)
        return is_covered and self.began <= at <= self.ended

    # -- what really ran

    def list_attempts(self, name, at):
        return [run for run in self.runs_of[name] if run.at == at]

    def is_running(self, name, when):
        return any(run.start - MOMENT <= when <= run.end + MOMENT for run in self.runs_of[name])

    def is_replaced(self, run):
        grace = self.plan.grace
        is_cut_short = bool(grace) and run.end >= run.life.stopping + grace - MOMENT / 10
        return not is_cut_short and self._has_successor(run.job, run.at, run.end, due_by=self._find_stored_end(run))

    def _find_stored_end(self, run):
        """Return a run's end by its daemon's clock, which decides what is due. See ``ReadingTime``."""
        rows = (row for row in self.list_rows(run.job.name, run.at) if row.attempt == run.attempt)
        ends = (row.record.finished_at for row in rows if row.record.outcome is Outcome.CANCELLED)
        return next(ends, run.end)

    def _has_successor(self, job, at, end, *, due_by):
        """Return True if a newer occurrence of a ``Replace`` job was due, and took the place right after ``end``."""
        newer = (each for each in self.runs_of[job.name] if at < each.at <= due_by)
        return job.overlap == "Replace" and any(0 <= each.start - end <= POLL for each in newer)

    def get_end(self, name, at):
        """Return "success", "failure", "replaced" or "interrupted", or None if the occurrence never started."""
        for run in self.list_attempts(name, at)[-1:]:
            if run.code is None:
                return "replaced" if self.is_replaced(run) else "interrupted"
            return "failure" if run.code else "success"
        return None

    def find_awaited(self, child, parent, at):
        """Return the time of the parent's occurrence that a child's depends on, or None."""
        if child.inherits:
            return at
        times = (time for name, time in self.list_occurrences() if name == parent and time <= at)
        return max((time for time in times if self._existed(parent, time)), default=None)

    def _existed(self, name, at):
        """Return True if a time was an occurrence. During a deployment, that depends on which daemon met it."""
        is_certain = len(self.list_versions(name, at)) == len(self.list_editions(at))
        return is_certain or bool(self.list_attempts(name, at) or self.list_rows(name, at))

    def list_parents(self, child, at):
        """Return the name, the awaited time and the ``when`` of each parent."""
        return [(parent, self.find_awaited(child, parent, at), when) for parent, when in child.after]

    def list_last_failures(self, name, when):
        """Return for the job's last run before a time whether it failed. Runs that end together are all the last."""
        names = (name, name.removesuffix(RENAMED))  # A hold outlasts a rename.
        ended = [run for run in self.runs if run.job.name in names and run.end <= when]
        return [run.code != 0 for run in ended if run.end == max(each.end for each in ended)] or [False]

    # -- why an occurrence has no result

    def is_left_out(self, name, at):
        """Return True if the user asked that an occurrence has no result."""
        if not self.is_wanted(name, at) or self.is_paused(name, at):
            return True
        if end := self.get_end(name, at):
            return end == "replaced"
        versions = self.list_versions(name, at)
        return any(self._is_refused(job, at) or self._is_ruled_out(job, at) for job in versions)

    def _is_refused(self, job, at):
        if job.gated:
            decided = max([at, *(row.made for row in self.list_rows(job.name, at))])
            return any(self.list_last_failures(job.name, decided))
        if job.overlap == "Replace":
            return any(self._has_successor(job, at, row.made, due_by=row.made) for row in self.list_rows(job.name, at))
        if job.overlap == "Queue":
            return self.is_running(job.name, at) and self._has_queued(job.name, at)
        return job.overlap == "Forbid" and self.is_running(job.name, at)

    def _has_queued(self, name, at):
        """Return True if an earlier occurrence was still waiting at ``at``."""
        starts = (run.start for run in self.runs_of[name] if run.at < at)
        skips = (row.made for row in self.rows if row.job == name and row.reason and row.at < at)
        return any(when > at for when in (*starts, *skips))

    def _is_ruled_out(self, child, at):
        for parent, time, when in self.list_parents(child, at):
            if time is not None and when != "always":
                end = self.get_end(parent, time)
                if end not in ACCEPTED[when] and (end or when == "failure" or self.is_left_out(parent, time)):
                    return True
        return False

    def may_be_missed(self, job, at):
        """Return True if a parent never ran, or if the wait for the pool lasted as long as the user allows."""
        if any(not self.get_end(parent, time) for parent, time, _ in self.list_parents(job, at)):
            return True
        limit = job.pool and job.pool.max_wait
        return bool(limit) and any(row.made >= at + limit - MOMENT for row in self.list_rows(job.name, at))

    # -- what the user hears

    def list_rows(self, name, at):
        return [row for row in self.rows if row.job == name and row.at <= at <= row.until]

    def describe(self, name, at):
        return f"{name}@{show_time(at)}: {'; '.join(map(str, self.list_rows(name, at))) or 'no row'}"

    def is_told(self, name, at):
        """Return True if a message names an occurrence. The misses of one moment share an alert."""
        missed = [row.made for row in self.list_rows(name, at) if row.record.missed]
        for message in self.messages:
            record = message.record
            if record.key.job == name and record.outcome is not Outcome.SUCCESS:
                if record.key.scheduled_at <= at <= (record.skipped_until or record.key.scheduled_at):
                    return True
                if message.is_alert and any(abs(message.at - made) <= MOMENT for made in missed):
                    return True
        return False
