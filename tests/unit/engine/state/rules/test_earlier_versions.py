"""What a node with a new store takes from the versions of a peer."""

import random
from dataclasses import replace

import pytest

from cronstable_daemon.engine.state.rules.earlier_versions import add_earlier_versions
from tests.daemons import make_job
from tests.unit.engine.state.rules.test_versions import load


def summarise(versions):
    return sorted((each.job, each.since, each.until or 0, each.former_name) for each in versions)


def draw_edit(rng, jobs, at):
    """Add, remove, rename, move or disable one job. ``jobs`` is by name."""
    jobs = dict(jobs)
    kind = rng.choice(["add", "remove", "rename", "move", "disable"]) if len(jobs) > 1 else "add"
    if kind == "add":
        return jobs | {f"job{at}": replace(make_job(f"job{at}"), command=f"work {at}")}
    job = jobs.pop(rng.choice(sorted(jobs)))
    if kind == "rename":
        job = replace(job, name=f"job{at}")
    elif kind == "move":
        job = replace(job, schedule=make_job(schedule=f"{rng.randrange(60)} * * * *").schedule)
    elif kind == "disable":
        job = replace(job, options=replace(job.options, enabled=not job.options.enabled))
    return jobs if kind == "remove" else jobs | {job.name: job}


@pytest.mark.parametrize("seed", range(40))
def test_a_node_that_comes_later_ends_with_the_versions_of_its_peer(seed):
    rng = random.Random(seed)
    created_at = rng.randrange(15, 200, 10)
    asked_at = rng.randrange(created_at, 210, 10)
    jobs, peer, own = {}, [], []
    for at in range(10, 210, 5):
        if at % 10 == 0:
            jobs = draw_edit(rng, jobs, at)
            peer = load(peer, at, *jobs.values())
        if at >= created_at:
            own = load(own, at, *jobs.values())
        if at == asked_at:
            own = add_earlier_versions(own, peer, created_at, at)
    assert set(own) == set(peer)
    assert set(add_earlier_versions(own, peer, created_at, 300)) == set(own)


@pytest.mark.parametrize(
    ("peer_edits", "own_edits", "expected"),
    [
        pytest.param({10: ["a x", "b y"]}, {50: ["a x"]}, [("a", 10, 0, ""), ("b", 10, 50, "")], id="lacks a job"),
        pytest.param({10: ["a x"]}, {50: ["a x", "b y"]}, [("a", 10, 0, ""), ("b", 50, 0, "")], id="has another job"),
        pytest.param({10: ["a x"]}, {50: ["b x"]}, [("b", 10, 50, "a"), ("b", 50, 0, "")], id="has another name"),
        pytest.param({10: ["a x"], 60: ["a x", "b y"]}, {50: ["a x"]}, [("a", 10, 0, "")], id="lacks a later job"),
        pytest.param({10: ["a x"], 60: ["b x"]}, {50: ["a x"]}, [("a", 10, 0, "")], id="lacks a later rename"),
        pytest.param(
            {10: ["a x"], 60: ["b x"], 70: ["b y"]},
            {10: ["a x"], 80: ["b y"]},
            [("a", 10, 80, ""), ("b", 80, 0, "")],
            id="has missed a rename",
        ),
    ],
)
def test_other_jobs_than_the_peer_has_count_as_an_edit_at_the_creation_of_the_store(peer_edits, own_edits, expected):
    peer, own = [], []
    for at, jobs in peer_edits.items():
        peer = load(peer, at, *jobs)
    for at, jobs in own_edits.items():
        own = load(own, at, *jobs)
    assert summarise(add_earlier_versions(own, peer, 50, 100)) == expected
