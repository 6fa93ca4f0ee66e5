"""The run table gives the same answer however the rows arrive."""

import random

import pytest

from cronstable.model.runs import LiveRun, Outcome, RunKey, RunRecord
from cronstable_daemon.features.cluster_view.rules.merging import NodeRuns, add_rows
from cronstable_daemon.features.cluster_view.rules.table import RETIRED_AFTER, RunTable


def make_row(node, at, outcome, run_id=None):
    key = RunKey("" if outcome == "skipped" else run_id or f"{node}{at}", "j", int(at))
    return RunRecord(key, Outcome(outcome), None, at, at, 0.0, node=node)


def fill(rows):
    table = RunTable()
    for row in rows:
        table.add("j", row.node, [row], 1e6, share=True)
    return table


@pytest.mark.parametrize("seed", range(10))
def test_order_and_duplicates_do_not_matter(seed):
    rng = random.Random(seed)
    outcomes = ["success", *rng.choices(["success", "failure", "skipped"], [1, 30, 10], k=120)]
    rows = [make_row(rng.choice("abc"), at, outcome) for at, outcome in enumerate(outcomes, 1)]
    runs = fill(rng.sample(rows * 2, 2 * len(rows))).get("j")
    assert runs == fill(rows).get("j")
    assert runs.history == tuple(rows[-20:])
    assert runs.streak == outcomes[::-1][: outcomes[::-1].index("success")].count("failure")


def test_a_skip_does_not_hide_the_run_of_another_node():
    ran = make_row("a", 10, "failure")
    assert fill([ran, make_row("b", 10.5, "skipped")]).get("j").history == (ran,)


@pytest.mark.parametrize(("lost", "successor"), [("a", "b"), ("b", "a")])
def test_a_run_that_was_taken_over_is_shown_once(lost, successor):
    table, run = RunTable(), LiveRun(RunKey("r", "j", 10), 0, 10.0)
    table.set_running(successor, {"other": [LiveRun(RunKey("o", "other", 5), 0, 5.0)]})
    for node in (lost, successor):
        table.set_running(node, {"j": [run]})
    assert table.get("j").running == ((successor, run),)


def test_a_run_with_a_row_is_not_shown_as_running_although_its_lost_node_still_lists_it():
    table, row = RunTable(), make_row("b", 10, "success", "r")
    table.set_running("a", {"j": [LiveRun(row.key, 0, 10.0)]})
    table.add("j", "b", [row], 1e6, share=True)
    assert (table.get("j").running, table.get("j").history) == ((), (row,))


def test_the_real_result_replaces_an_interruption():
    real = make_row("a", 10, "success", "r")
    assert fill([make_row("a", 20, "unknown", "r"), real]).get("j").history == (real,)


def test_a_new_run_shows_after_the_clock_was_set_back():
    table, new = fill([make_row("a", 5000, "failure")]), make_row("a", 100, "success")
    table.add("j", "a", [new], 100, share=True)
    assert (table.get("j").last.run, table.get("j").streak) == (new, 0)


def test_pruning_forgets_replaced_nodes_and_removed_jobs():
    table = fill([make_row(f"pod-{at}", at, "success") for at in range(50)])
    before = table.get("j")
    table.prune({"j"}, (), 2 * RETIRED_AFTER)
    assert (table.get("j"), len(table.list_changed(0))) == (before, 20)
    table.prune((), (), 0)
    assert table.get("j").history == ()


@pytest.mark.parametrize("seed", range(60))
def test_a_single_row_is_added_as_if_it_came_twice(seed):
    """One new success takes a short cut, and two copies take the full merge."""
    rng, part = random.Random(seed), NodeRuns()
    outcomes = [Outcome.SUCCESS] * rng.choice([3, 60]) + [Outcome.FAILURE, Outcome.UNKNOWN]
    outcomes += [Outcome.SKIPPED] * rng.choice([1, 60])
    for step in range(80):
        number = step - rng.choice([0] * 8 + [1, 3])
        key = RunKey(f"run{number}", "job", number, params=rng.choice([()] * 5 + [(("customer", "x"),)]))
        new = RunRecord(key, rng.choice(outcomes), 0, number, number + 1.0, 1.0, node="a")
        merged = add_rows(part, [new, new], (), step, 100.0)
        assert add_rows(part, [new], (), step, 100.0) == merged
        part = merged


def test_the_last_failure_outlasts_the_node_that_had_it():
    table = RunTable()
    for at in range(1, 30):
        node, outcome = ("old", Outcome.FAILURE) if at == 1 else ("new", Outcome.SUCCESS)
        row = RunRecord(RunKey(str(at), "job", at), outcome, 0, at, at, 0, node=node)
        table.add("job", node, [row], at, share=False)
    table.prune({"job"}, {"new"}, now=10 * 86_400)
    assert table.get("job").last_failure == 1
