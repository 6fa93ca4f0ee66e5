"""Orders jobs after their parents and finds cycles, in linear time and without recursion."""

from collections.abc import Collection, Mapping


def sort_jobs(parents: Mapping[str, Collection[str]]) -> tuple[list[str], list[list[str]]]:
    """Return the keys of ``parents``, each after its own parents, and cycles that have no job in common.

    A job in a cycle or below one is not in the order. In a cycle, each job is followed by one of its parents.
    """
    children: dict[str, list[str]] = {}
    unmet = dict.fromkeys(parents, 0)
    for job, names in parents.items():
        for parent in filter(parents.__contains__, names):
            children.setdefault(parent, []).append(job)
            unmet[job] += 1
    order = [job for job, count in unmet.items() if count == 0]
    for job in order:  # The list grows as jobs become ready.
        del unmet[job]
        for child in children.get(job, ()):
            unmet[child] -= 1
            if unmet[child] == 0:
                order.append(child)
    return order, _find_cycles(parents, unmet.keys())


def _find_cycles(parents: Mapping[str, Collection[str]], left: Collection[str]) -> list[list[str]]:
    """Each job in ``left`` has a parent there, so a walk along parents ends at a job that was visited."""
    visited: set[str] = set()
    cycles = []
    for start in left:
        walk, job = [], start
        while job not in visited:
            visited.add(job)
            walk.append(job)
            job = next(parent for parent in parents[job] if parent in left)
        if job in walk:
            cycles.append(walk[walk.index(job) :])
    return cycles
