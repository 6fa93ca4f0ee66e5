import hashlib

import pytest

from cronstable_daemon.features.cluster_view.rules.job_sets import (
    MAX_NAMES,
    Names,
    describe,
    find_missing,
    make_sketch,
    shorten,
)


def make_hashes(names):
    return {shorten(hashlib.sha256(name.encode()).hexdigest()): name for name in names}


@pytest.mark.parametrize("count", [0, 10, 255, 256, 20_000])
def test_a_few_added_jobs_are_named_among_any_number(count):
    common = [f"job-{index}" for index in range(count)]
    less, more = make_hashes(common), make_hashes([*common, "x", "y"])
    assert find_missing(more, make_sketch(less)).jobs == ("x", "y")
    assert find_missing(less, make_sketch(more)).jobs == ()
    assert len(make_sketch(more).lowest + make_sketch(more).cells) <= 3072


def test_where_many_jobs_differ_the_names_are_true_examples():
    common = [f"job-{index}" for index in range(5000)]
    mine = make_hashes([*common, *(f"mine-{index}" for index in range(5000))])
    found = find_missing(mine, make_sketch(make_hashes(common)))
    assert (len(found.jobs), found.is_complete) == (MAX_NAMES, False)
    assert all(name.startswith("mine") for name in found.jobs)


def test_a_job_counts_as_only_here_only_if_the_other_list_is_complete():
    difference = describe("b", Names(("x",), True), Names(("y",), False), {"x"})
    assert difference.describe("a") == "a and b have different jobs: only b has y; they differ in x; there may be more"
