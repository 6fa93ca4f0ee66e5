"""Decides which entries of the list a rerun repairs without a person's check, and in which order."""

from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from graphlib import CycleError, TopologicalSorter

from cronstable.model.cluster_facts import ClusterFacts
from cronstable.model.repairs import Repair, RepairEntry

type _Links = Mapping[str, Sequence[str]]


@dataclass(frozen=True, slots=True)
class RepairPlan:
    """The order of the reruns or confirmations that work through a ``RepairList``.

    ``queues``: one for each chain or single job, which does not depend on the others. Each of its steps has the entries
    whose repairs are for one time, and begins when the step before it has ended.
    ``left_out``: the other entries, each with the reason.
    ``paused``: by the job of a rerun, the descendants that a pause may keep from starting. The rerun ends without them.
    """

    queues: Sequence[Sequence[Sequence[RepairEntry]]]
    left_out: Sequence[tuple[RepairEntry, str]]
    paused: Mapping[str, Sequence[str]]


def make_plan(facts: ClusterFacts, entries: Sequence[RepairEntry]) -> RepairPlan:
    """Return the plan for ``entries``, which are oldest first and parents first."""
    children = _list_children(facts)
    chains = name_chains(facts)
    queues: dict[tuple[str, str | None], dict[int, list[RepairEntry]]] = {}
    left_out = []
    reasons: dict[tuple[str, Repair], str] = {}
    for entry in entries:
        repair = entry.repair
        # A child is left out together with the parent whose repair it shares.
        inherited = filter(None, (reasons.get((name, repair)) for name in facts.list_parents(entry.job.name)))
        reason = _explain_omission(facts, entry) or next(inherited, None)
        if reason:
            left_out.append((entry, reason))
            reasons[entry.job.name, repair] = reason
        else:
            chain = chains.get(repair.job, repair.job)
            steps = queues.setdefault((chain, repair.node), {})
            steps.setdefault(repair.first, []).append(entry)
    ordered = [[steps[at] for at in sorted(steps)] for steps in queues.values()]
    all_steps = (step for queue in ordered for step in queue)
    rerun = dict.fromkeys(entry.repair.job for step in all_steps for entry in step)
    return RepairPlan(ordered, left_out, _find_paused(facts, children, [*rerun]))


def _find_paused(facts: ClusterFacts, children: _Links, rerun: Sequence[str]) -> _Links:
    """Return, for each job of a rerun, the jobs from it downwards that are paused or wait for a paused job."""
    paused = [name for name in _reach(children, rerun) if name in facts.paused]
    if not paused:
        return {}
    below_pause = _reach(children, paused)
    found = {}
    for job in rerun:
        family = _reach(children, [job])
        stopped = []
        for name in family:
            awaited = set(facts.list_parents(name))
            if name == job:
                awaited -= set(facts.list_required(job))  # These parents are done, so they delay nothing.
            awaits_other_family = any(parent in below_pause and parent not in family for parent in awaited)
            if name in facts.paused or awaits_other_family:
                stopped.append(name)
        if stopped:
            found[job] = [*_reach(children, stopped)]
    return found


def _explain_omission(facts: ClusterFacts, entry: RepairEntry) -> str | None:
    """Return why the plan must leave an entry to a person, or None if a rerun may repair it."""
    repair = entry.repair
    if repair.job in facts.hidden:
        return repair.note
    if repair.force or repair.confirm:
        return f"{repair.job} may have succeeded, so check that first"
    for name in (repair.job, entry.job.name):
        if name in facts.paused:
            return f"{name} is paused"
    if repair.action not in ("rerun", "backfill"):
        return f"{entry.text}; {repair.note or 'only a manual run repairs it'}"
    job = facts.jobs.get(repair.job)
    return None if job is not None and job.options.enabled else f"{repair.job} is disabled"


def rank_jobs(facts: ClusterFacts) -> dict[str, int]:
    """Return the jobs of all chains, parents first. Each has a number that is higher than those of its parents."""
    parents = {name: facts.list_parents(name) for name in facts.scopes}
    ranks: dict[str, int] = {}
    with suppress(CycleError):  # Only a third party's rule can have one.
        for name in TopologicalSorter(parents).static_order():
            ranks[name] = max((ranks[parent] + 1 for parent in parents.get(name, ())), default=0)
    return ranks


def name_chains(facts: ClusterFacts) -> dict[str, str]:
    """Return one name for all jobs that are connected as parents and children."""
    children = _list_children(facts)
    neighbours = {name: [*facts.list_parents(name), *children.get(name, ())] for name in (*facts.scopes, *children)}
    chains: dict[str, str] = {}
    for first in neighbours:
        if first not in chains:
            chains |= dict.fromkeys(_reach(neighbours, [first]), first)
    return chains


def _list_children(facts: ClusterFacts) -> _Links:
    children: dict[str, list[str]] = {}
    for child in facts.scopes:
        for parent in facts.list_parents(child):
            children.setdefault(parent, []).append(child)
    return children


def _reach(links: _Links, jobs: Iterable[str]) -> dict[str, None]:
    """Return the jobs, and all that the links lead to."""
    found: dict[str, None] = {}
    queue = list(jobs)
    for name in queue:
        if name not in found:
            found[name] = None
            queue += links.get(name, ())
    return found
