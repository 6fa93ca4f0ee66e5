"""Checks that every YAML case has a test, and that base cases have variants."""

from __future__ import annotations

import ast
from collections import Counter
from collections.abc import Mapping
from pathlib import Path
from types import MappingProxyType
from typing import Any, TypeAlias

import pytest

from tests.case_files import read_case

Sources: TypeAlias = Mapping[Path, ast.Module]
Case: TypeAlias = Mapping[str, Any]

ONE_DAEMON = "tests/live/test_one_daemon.py"
FAILOVER = "tests/live/test_failover.py"
HAND_WRITTEN = MappingProxyType(
    {
        "exec-forbid-survives-crash": (
            ONE_DAEMON,
            "test_forbid_does_not_stay_stuck_after_the_daemon_was_killed_during_a_run",
        ),
        "exec-lock-loss-reacquired": (
            FAILOVER,
            "test_a_deposed_leader_abandons_its_retry_and_can_lead_again",
        ),
        "exec-reboot-once": (ONE_DAEMON, "test_reboot_runs_once_and_not_again_on_reload"),
        "reload-configmap-symlink-swap": (
            "tests/unit/daemon/test_reload.py",
            "test_a_configmap_whose_data_link_is_swapped_is_noticed",
        ),
        "reload-env-file-change": (ONE_DAEMON, "test_an_edited_env_file_applies_to_the_next_run"),
        "reload-reload-while-long-job-runs": (
            ONE_DAEMON,
            "test_sighup_applies_an_edit_and_leaves_running_jobs_alone",
        ),
        "reload-removed-job-running": (
            ONE_DAEMON,
            "test_a_job_deleted_while_it_runs_finishes_and_is_never_scheduled_again",
        ),
        "reload-renamed-command-next-run": (ONE_DAEMON, "test_a_changed_command_applies_to_the_next_run"),
        "signal-no-orphans-after-daemon-exit": (
            ONE_DAEMON,
            "test_a_second_signal_ends_the_runs_and_leaves_no_orphan",
        ),
        "signal-sighup-reloads": (ONE_DAEMON, "test_sighup_applies_an_edit_and_leaves_running_jobs_alone"),
        "signal-sigint-same-as-sigterm": (
            ONE_DAEMON,
            "test_a_stop_signal_lets_the_run_end_starts_nothing_more_and_exits_with_0",
        ),
        "signal-sigterm-drains": (
            ONE_DAEMON,
            "test_a_stop_signal_lets_the_run_end_starts_nothing_more_and_exits_with_0",
        ),
    }
)
"""The cases covered by a hand-written test that does not read the case file."""
LATER: Mapping[str, str] = MappingProxyType({})
"""Cases that wait for a part that does not exist yet."""
HAND_WRITTEN_VARIANTS = MappingProxyType(
    {
        "lock-loss-reacquired": (
            (FAILOVER, "test_a_leader_frozen_past_its_lease_starts_nothing_when_it_wakes"),
            (FAILOVER, "test_a_store_outage_stops_leader_jobs_and_they_are_caught_up_afterwards"),
        )
    }
)
"""The base cases whose variants are hand-written cluster tests."""
BY_NAME = ("config", "schedule")
"""The kinds for which one parametrised test runs every file."""
PLAYED = frozenset({"run", "subreaper", "clock", "daemon", "http", "tail", "look"})
"""The values of ``input.how`` for which one parametrised test runs every file."""
PAIRED = frozenset({"config", "exec", "reload", "report", "signal", "web"})
"""The kinds in which each base case needs two variants."""


@pytest.fixture(scope="module")
def given(repo: Path) -> Mapping[str, Case]:
    return {path.stem: read_case(path) for path in sorted((repo / "tests/cases").glob("*.yaml"))}


@pytest.fixture(scope="module")
def extra(repo: Path) -> Mapping[str, Case]:
    paths = sorted((repo / "tests/cases/extra").glob("*.yaml"))
    return {path.stem: read_case(path) for path in paths}


@pytest.fixture(scope="module")
def words(suite_sources: Sources) -> frozenset[str]:
    """Return the string constants of all other test modules."""
    return frozenset(
        node.value
        for path, tree in suite_sources.items()
        if path.name != Path(__file__).name or path.parent.name != "architecture"
        for node in ast.walk(tree)
        if isinstance(node, ast.Constant) and isinstance(node.value, str)
    )


def is_named(stem: str, words: frozenset[str]) -> bool:
    names = {stem, f"{stem}.yaml", f"extra/{stem}", stem.removeprefix("web-")}
    return bool(names & words)


def test_a_case_file_is_named_after_its_kind_and_id(given: Mapping[str, Case], extra: Mapping[str, Case]) -> None:
    both = [*given.items(), *extra.items()]
    assert [stem for stem, case in both if stem != f"{case['kind']}-{case['id']}"] == []
    assert [name for name, count in Counter(stem for stem, _ in both).items() if count > 1] == []


def test_every_case_has_a_test_or_is_listed_as_pending(
    given: Mapping[str, Case], extra: Mapping[str, Case], words: frozenset[str]
) -> None:
    left = [
        stem
        for stem, case in [*given.items(), *extra.items()]
        if case["kind"] not in BY_NAME
        and case["input"].get("how") not in PLAYED
        and stem not in HAND_WRITTEN
        and stem not in LATER
        and not is_named(stem, words)
    ]
    assert left == []
    assert set(HAND_WRITTEN) | set(LATER) <= set(given)


def test_the_referenced_tests_exist(suite_sources: Sources) -> None:
    variants = [where for pair in HAND_WRITTEN_VARIANTS.values() for where in pair]
    missing = [
        f"{path}::{name}"
        for path, name in [*HAND_WRITTEN.values(), *variants]
        if not any(isinstance(node, ast.FunctionDef) and node.name == name for node in suite_sources[Path(path)].body)
    ]
    assert missing == []


def test_a_base_case_has_two_variants(given: Mapping[str, Case], extra: Mapping[str, Case]) -> None:
    variants = Counter((case["kind"], case["like"]) for case in extra.values() if "like" in case)
    known = {(case["kind"], case["id"]) for case in given.values()}
    assert set(variants) - known == set()
    alone = [
        stem
        for stem, case in given.items()
        if case["kind"] in PAIRED
        and stem not in LATER
        and variants[case["kind"], case["id"]] + len(HAND_WRITTEN_VARIANTS.get(case["id"], ())) < 2
    ]
    assert alone == []


def test_every_variant_names_its_base_case(extra: Mapping[str, Case]) -> None:
    assert [stem for stem, case in extra.items() if case["kind"] in PAIRED and "like" not in case] == []
