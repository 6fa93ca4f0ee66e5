"""Edits of the jobs."""

from dataclasses import replace

from tests.seeded.plan import RENAMED, WHEN, Job, Pool

PLAIN_EDITS = ("add", "remove", "rename", "reschedule", "disable", "command")
FLOW_EDITS = ("limit", "pool", "link", "unlink", "when", "move")
CALENDAR_EDITS = ("holiday", "closed", "extend")
"""These need a job whose series ends."""


def apply_edit(jobs, edit, name):
    """Return the jobs after an edit of the job ``name``. Its relatives follow."""
    target = next((job for job in jobs if job.name == name), None)
    if not edit:
        return jobs
    if target is None or edit == "add" or (edit in FLOW_EDITS and not target.flow):
        return (*jobs, Job(f"new{len(jobs)}-{name}", 4, 1, until=jobs[0].until, on_missed="run-all"))
    if edit == "remove":
        return link(job for job in jobs if job is not target)
    edited = (_edit_target(job, edit, jobs) if job is target else job for job in jobs)
    return link(_follow(job, edit, target) for job in edited)


def link(jobs):
    """Make a graph valid: drop unknown parents, and give a schedule to each job whose parents do not agree on one."""
    done = {}
    for job in jobs:
        after = tuple(each for each in job.after if each[0] in done)
        timings = {done[name].timing for name, _ in after}
        changes = {"after": after, "inherits": job.inherits and len(timings) == 1}
        if changes["inherits"]:
            changes |= zip(("period", "offset", "until", "extra", "inherited_calendars"), timings.pop(), strict=True)
        done[job.name] = replace(job, **changes)
    return tuple(done.values())


def _move(job):
    period = max(job.period, 2)
    return replace(job, period=period, offset=(job.offset + period // 2) % period, inherits=False)


def _edit_target(job, edit, jobs):
    if edit == "move" or (edit == "reschedule" and not job.flow):
        return _move(job)
    is_linkable = job.after and jobs[0].name not in dict(job.after)
    changes = {
        "rename": {"name": job.name + RENAMED},
        "disable": {"enabled": False},
        "command": {"revision": job.revision + 1},
        "pool": {"pool": None if job.pool else next((each.pool for each in jobs if each.pool), None)},
        "link": {"after": (*job.after, (jobs[0].name, "success")) if is_linkable else job.after},
        "unlink": {"after": job.after[1:]},
        "when": {"after": tuple((name, WHEN[WHEN.index(when) - 1]) for name, when in job.after)},
        "holiday": {"calendars": (*job.calendars, "holiday")},
        "closed": {"calendars": () if job.calendars else ("closed",)},
        "extend": {"extra": 41},
    }
    return replace(job, **changes.get(edit, {}))


def _follow(job, edit, target):
    """Return ``job`` after those edits of ``target`` that change other jobs too."""
    match edit:
        case "rename":
            return replace(job, after=tuple((name + RENAMED * (name == target.name), when) for name, when in job.after))
        case "reschedule" if target.flow and job.flow and not job.inherits and job.timing == target.timing:
            return _move(job)
        case "limit" if job.pool and job.pool == target.pool:
            # A smaller pool gets a deadline, so that its queue stays short.
            pool = job.pool
            return replace(job, pool=Pool(pool.name, pool.limit - 1, 5) if pool.limit > 1 else replace(pool, limit=2))
    return job
