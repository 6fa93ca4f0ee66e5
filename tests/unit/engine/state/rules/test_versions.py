"""What the stored versions say of an edit."""

from dataclasses import replace

import pytest
from msgspec import convert, to_builtins

from cronstable.api import Outcome, RunKey, RunRecord
from cronstable.config.zones import find_zone
from cronstable.model.admission import AppliedRule, RuleScope
from cronstable.model.job_names import JobNames
from cronstable.model.job_rules import JobRules
from cronstable_daemon.engine.state.rules.records import MAX_RECORD_BYTES, decode, encode
from cronstable_daemon.engine.state.rules.versions import (
    KEPT_SECONDS,
    MAX_FORMER_VERSIONS,
    StoredVersions,
    VersionIndex,
    apply_edit,
    describe_jobs,
    list_name_uses,
)
from tests.daemons import make_job


def load(known, at, *specs, counted=None):
    """Each of the ``specs`` is a job, or a text with a name, a command and parents. Return what is stored."""
    jobs, rules = {}, {}
    for spec in specs:
        name, command, *parents = spec.split() if isinstance(spec, str) else (spec.name, None)
        jobs[name] = replace(make_job(name), command=command) if command else spec
        rules[name] = [AppliedRule("", None, RuleScope(tuple(parents), required=tuple(parents)))]
    versions = apply_edit(known, describe_jobs(jobs, JobRules(rules), counted or {}, {}), jobs, at)
    raw = encode(to_builtins(StoredVersions(versions, at)))
    assert len(raw) < MAX_RECORD_BYTES
    return convert(decode(raw), StoredVersions).versions


def bill(name, customer):
    return make_job(name, environment=(("CUSTOMER", customer),))


@pytest.mark.parametrize(
    ("before", "after", "renames"),
    [
        (["a x"], ["b x"], {"a": "b"}),
        (["a x"], ["b y"], {}),
        (["a x"], ["b x", "c x"], {}),
        (["a x", "b x"], ["c x"], {}),
        (["a x", "c z a"], ["b y", "c z b"], {}),
        (["a x", "b y a", "c z b"], ["d v", "e y d", "c z e"], {"b": "e"}),
        (["a x", "b y a"], ["a x", "c z a"], {}),
        ([bill("a", "1")], [bill("b", "1")], {"a": "b"}),
        ([bill("a", "1")], [bill("b", "2")], {}),
    ],
)
def test_a_rename_is_a_single_job_with_the_same_work(before, after, renames):
    versions = load(load([], 10, *before), 20, *after)
    assert {each.former_name: each.job for each in versions if each.former_name} == renames


def test_only_an_edit_that_changes_the_account_begins_a_version():
    first = load([], 10, "a x")
    assert [(each.since, each.until) for each in load(first, 20, "a y")] == [(10, None)]
    (old,) = VersionIndex(load(first, 20, make_job("a", "5 4 * * *")), 20).list_former("a")
    assert (old.since, old.until, old.make_job((), find_zone).schedule.text) == (10, 20, "* * * * *")
    assert VersionIndex(load(first, 9999, make_job("a", "5 4 * * *")), 20).list_former("a") == ()


def test_a_new_job_with_a_former_name_does_not_get_the_rows_of_the_renamed_one():
    names = JobNames()
    names.load_uses(list_name_uses(load(load(load([], 10, "a x"), 20, "b x"), 30, "b x", "a y")), {"a", "b"})
    old, new = (RunRecord(RunKey(str(at), "a", at), Outcome.FAILURE, 1, at, at, 0) for at in (15, 35))
    assert names.select("a", "a", [old, new]) == [new]
    assert [(row.key, row.former_name) for row in names.select("b", "a", [old, new])] == [(RunKey("15", "b", 15), "a")]


@pytest.mark.parametrize(
    ("edits", "beginnings"),
    [
        ([["a x", "b y a"]], (10, 10)),
        ([["a x"], ["a x", "b y a"]], (20, 20)),
        ([["a x", "b y"], ["a x", "b y a"]], (10, 20)),
        ([["a x", "c y a"], ["a x", "b y a"]], (10, 10)),
        ([["a x", "b y a"], ["a x", "c z a", "b y c"]], (10, 10)),
        ([[make_job("b", enabled=False)], ["b y"]], (10, 20)),
    ],
)
def test_a_job_joins_its_chain_with_its_first_enabled_version_that_has_a_parent(edits, beginnings):
    versions = []
    for number, specs in enumerate(edits, 1):
        versions = load(versions, 10 * number, *specs)
    assert VersionIndex(versions, 99).find_beginnings("b") == beginnings


@pytest.mark.parametrize(
    ("edits", "since"),
    [
        ([("a x", 100)], 10),
        ([("a x", 100), (make_job("a", "@daily"), 100)], 10),
        ([("a x", 50), ("a x", 100)], None),
        ([("a x", 50), (make_job("a", "@daily"), 100)], 20),
        ([("a x", 100), ("b y", 100), ("a x", 100)], 30),
    ],
)
def test_fifty_rows_are_a_whole_history_since_the_limit_has_been_higher(edits, since):
    versions = []
    for number, (spec, limit) in enumerate(edits, 1):
        versions = load(versions, 10 * number, spec, counted={"a": limit})
    assert VersionIndex(versions, 99).find_untrimmed("a", 50) == since


def test_the_limit_of_former_versions_never_drops_the_present_one():
    versions = []
    for at in range(MAX_FORMER_VERSIONS + 1):
        versions = load(versions, at, make_job("a", f"{at} * * * *"), counted={"a": 100})
    versions = load(versions, 50, make_job("a"))  # It no longer needs each occurrence, so it ranks last.
    assert [each.since for each in versions if each.until is None] == [50]
    assert len(VersionIndex(versions, 99).list_former("a")) == MAX_FORMER_VERSIONS


def test_the_record_stays_within_its_limits_and_keeps_the_jobs_that_need_each_occurrence():
    versions = load([], 0, "gone x")
    for at in range(1, 2 * MAX_FORMER_VERSIONS):
        versions = load(versions, at, make_job("a", f"{at} * * * *"))
    assert len(VersionIndex(versions, 99).list_former("a")) == MAX_FORMER_VERSIONS
    assert [each.job for each in load(versions, KEPT_SECONDS + 99, make_job("a", f"{at} * * * *"))] == ["a"]
    names = [f"{'é' * 80}{number}" for number in range(3000)]
    kept = {each.job for each in load([], 0, *(f"{name} x" for name in names), counted={names[-1]: 1000})}
    assert (names[-1] in kept, 1000 < len(kept) < 3000) == (True, True)
