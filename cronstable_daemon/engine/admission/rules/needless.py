"""Finds the ancestor for which a child is skipped, if that ancestor had nothing to do.

A rule sees only that a parent was skipped. Its words would make the child look blocked.
"""

from collections.abc import Iterable, Mapping

from cronstable.model.admission import ParentOccurrence
from cronstable.model.job import Job
from cronstable.model.job_rules import JobRules
from cronstable.model.runs import Outcome
from cronstable_daemon.engine.claims.values import ResultTracker


def find_idle_ancestor(
    child: str, parents: Iterable[ParentOccurrence], results: ResultTracker, rules: JobRules, jobs: Mapping[str, Job]
) -> str | None:
    """Return the nearest ancestor that had nothing to do, or None if one that the child needs has gone wrong."""
    required = rules.list_required([child])
    queue = list(parents)
    found = None
    for name, at in queue:  # The list grows by the parents of each ancestor that was skipped too.
        result = results.get(name, at)
        if result is None or result.outcome is Outcome.SUCCESS:
            continue
        if result.has_nothing_to_do:
            found = found or name
        elif result.outcome is Outcome.SKIPPED and not result.is_missed:
            for parent in filter(None, map(jobs.get, rules.list_parents(name))):
                # A child with a schedule of its own follows an earlier occurrence of its parent.
                earlier = (parent.name, parent.schedule.prev_before(at + 1) or at)
                if earlier not in queue:
                    queue.append(earlier)
        elif name in required:
            return None
    return found
