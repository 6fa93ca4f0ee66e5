"""``backfill`` and ``run --scheduled-at`` against a node that lives on virtual time."""

from zoneinfo import ZoneInfo

import pytest
from click.testing import CliRunner

from cronstable.cron.expression import Schedule
from cronstable.model.runs import RunKey, Trigger
from cronstable_daemon.cli import terminal
from cronstable_daemon.cli.remote import node_options, time_of_day
from cronstable_daemon.cli.remote.client import ErrorResponse
from cronstable_daemon.cli.remote.repair import backfill
from cronstable_daemon.cli.remote.run import run_command
from cronstable_daemon.http_api.refusal_codes import Code, advise_force
from tests.unit.cli.remote.fake_node import HOUR, START, FakeNode

RETRY = {"onFailure": {"retry": {"maximumRetries": 1, "initialDelay": 60}}}


@pytest.fixture
def node(monkeypatch):
    fake = FakeNode()
    monkeypatch.setattr(node_options, "select_node", lambda **_: fake)
    monkeypatch.setattr(backfill, "NodeTimer", lambda _: fake)
    return fake


def fill(*options, first="00:00", last="05:00"):
    arguments = ["a", "--from", first, "--to", last, *options]
    return CliRunner().invoke(backfill.backfill_command, arguments, standalone_mode=False)


@pytest.mark.parametrize(
    ("is_terminal", "column", "time"),
    [(True, "2027-01-15 03:00 CET", "2027-01-15 03:00 CET"), (False, "2027-01-15T02:00:00Z", "2027-01-15 02:00 UTC")],
)
def test_a_terminal_gets_times_in_the_zone_of_the_job(node, monkeypatch, is_terminal, column, time):
    for module in (terminal, time_of_day, backfill):
        monkeypatch.setattr(module, "is_terminal", lambda: is_terminal)
    node.entry["timezone"], node.failing = "Europe/Berlin", {2}
    node.add_row(0)
    assert fill("--dry-run", first="03:00").stdout.startswith(f"{column}  would run")
    result = fill(first="03:00")
    assert f"{column}  failed" in result.stdout
    assert f"the same command continues at {time}" in result.stderr
    assert f"started a for {time}," in CliRunner().invoke(run_command, ["a", "--scheduled-at", "03:00"]).stdout


def test_only_occurrences_without_a_success_run_oldest_first_and_one_at_a_time(node):
    node.add_row(0)
    node.add_row(1, "skipped", skipped_until=START + 2 * HOUR, skipped_count=2)
    node.add_row(3, "failure")
    node.add_row(4, "failure")
    node.add_row(4, trigger=Trigger.RETRY)
    node.add_row(5, trigger=Trigger.MANUAL, params=(("R", "us"),))
    assert (fill("--dry-run").stdout.count("would run"), node.starts) == (4, [])
    assert (fill().return_value, node.starts, node.most_at_once) == (0, [1, 2, 3, 5], 1)
    assert (fill("-p", "R=eu").return_value, len(node.starts)) == (0, 4)
    assert (fill("-p", "R=us").return_value, node.starts[4:]) == (0, [0, 1, 2, 3, 4])


@pytest.mark.parametrize("is_safe", [False, True])
def test_an_interrupted_time_needs_force_unless_the_job_is_safe_to_repeat(node, is_safe):
    node.keys = {"onUnfinishedClaim": "rerun"} if is_safe else {}
    node.add_row(0, "failure")
    node.add_row(1, "unknown", fail_reason="interrupted")
    result = fill(last="01:00")
    assert (result.return_value, node.starts) == ((0, [0, 1]) if is_safe else (1, [0]))
    assert ("it was interrupted or may have run" in result.stderr) != is_safe
    assert (fill("--force", last="01:00").return_value, node.starts) == (0, [0, 1])
    assert node.forced == ([] if is_safe else ["2027-01-15T01:00:00Z"])


@pytest.mark.parametrize("is_safe", [False, True])
def test_an_unknown_fate_needs_force_even_after_a_manual_run_has_failed(node, is_safe):
    node.keys = {"onUnfinishedClaim": "rerun"} if is_safe else {}
    node.add_row(0, "failure")
    node.add_row(1, "skipped", skip_reason="fate-unknown", skipped_until=START + 3 * HOUR, skipped_count=3)
    node.add_row(2, "failure", trigger=Trigger.MANUAL)
    result = fill(last="04:00")
    assert (result.return_value, node.starts) == ((0, [0, 1, 2, 3, 4]) if is_safe else (1, [0, 4]))
    assert ("may have run" in result.stderr) != is_safe
    assert (fill("--force", last="04:00").return_value, sorted(node.starts), node.forced) == (0, [0, 1, 2, 3, 4], [])


@pytest.mark.parametrize(("options", "first"), [((), [0, 1, 2]), (("--keep-going",), [0, 1, 2, 3, 4, 5])])
def test_a_failure_stops_it_and_the_same_command_continues(node, options, first):
    node.failing = {2}
    assert (fill(*options).return_value, node.starts) == (1, first)
    node.failing = set()
    assert (fill(*options).return_value, sorted(node.starts)) == (0, [0, 1, 2, 2, 3, 4, 5])


def test_after_ctrl_c_it_waits_for_the_run_that_goes_on(node):
    node.interrupt_at = 2
    assert fill().return_value == 130
    assert (fill().return_value, node.starts, node.most_at_once) == (0, [0, 1, 2, 3, 4, 5], 1)


def test_it_waits_for_a_full_pool_without_end(node):
    post, full_until = node.post, node.time + 600

    def post_if_room(*arguments):
        if node.time < full_until:
            refusal = advise_force(Code.MUST_WAIT, "pool db is full: b", "force it")
            raise ErrorResponse("refused", 409, {"error": refusal.text, "admission": "wait", **refusal.to_fields()})
        return post(*arguments)

    node.post = post_if_room
    result = fill(last="01:00")
    assert (result.return_value, node.starts, result.stdout.count("pool db is full: b\n")) == (0, [0, 1], 1)


def test_lost_answers_do_not_start_a_time_twice(node):
    node.lost_answers, node.failing = 2, {0}
    assert (fill().return_value, node.starts) == (1, [0])


@pytest.mark.parametrize(("policy", "at_once"), [("Allow", 3), ("Forbid", 1), ("Replace", 1), ("Queue", 1)])
def test_only_a_job_that_allows_overlaps_runs_beside_another_run(node, policy, at_once):
    node.keys = {"concurrencyPolicy": policy}
    if policy != "Allow":
        node.runs.append((node.time, RunKey("scheduled", "a", START + 10 * HOUR)))
    assert (fill("--parallel", "3").return_value, len(node.starts), node.most_at_once) == (0, 6, at_once)


@pytest.mark.parametrize(("is_retried", "code", "starts"), [(True, 0, [0, 1]), (False, 1, [0])])
def test_it_waits_for_a_retry_on_another_node_until_that_is_overdue(node, is_retried, code, starts):
    node.keys, node.failing, node.retries, node.entry["runs_source"] = RETRY, {0}, is_retried, "store"
    assert (fill(last="01:00").return_value, node.starts, node.most_at_once) == (code, starts, 1)


def test_a_run_without_a_result_is_a_failure_and_is_not_repeated(node):
    node.interrupt_at = 1
    fill()
    node.runs.clear()
    result = fill()
    assert (result.return_value, node.starts, "no node knows the result" in result.stdout) == (1, [0], True)


@pytest.mark.parametrize("kept", [3, 1000])
def test_times_before_the_history_need_force(node, kept):
    node.state["max_runs_per_job"] = kept
    for hour in (3, 4, 5):
        node.add_row(hour)
    assert "3 occurrences from 2027-01-15 00:00 UTC to 2027-01-15 02:00 UTC may have" in fill().exception.message
    assert (fill("--force").return_value, node.starts) == (0, [0, 1, 2])


def test_rows_that_its_own_runs_push_out_are_not_run_again(node):
    node.state["max_runs_per_job"] = 2
    node.add_row(5, trigger=Trigger.MANUAL)
    result = fill()
    assert (result.return_value, node.starts, "keeps 2 rows" in result.stderr) == (0, [0, 1, 2, 3, 4], True)
    assert "does not reach back" in fill().exception.message
    assert (fill("--force", last="04:00").stdout.count("not repeated"), len(node.starts)) == (3, 5)


def test_dates_are_whole_days_in_the_zone_of_the_job(node):
    node.schedule = Schedule.parse("30 0,23 * * *", job_name="a", zone=ZoneInfo("Asia/Tokyo"))
    node.entry["timezone"] = "Asia/Tokyo"
    assert (fill(first="2027-01-14", last="2027-01-14").return_value, node.starts) == (0, [-32.5, -9.5])


@pytest.mark.parametrize(
    ("new", "zone"),
    [
        ("45 2 * * *", "UTC"),
        ("15 2 * * *", "UTC"),
        ("30 2 * * *", "Europe/Berlin"),
        ("30 2 * * *", "America/New_York"),
        ("0 23 * * *", "UTC"),
    ],
)
@pytest.mark.parametrize("hole", ["failure", "skipped"])
def test_only_the_hole_is_filled_after_the_job_was_moved_and_at_its_old_time(node, new, zone, hole):
    node.schedule, node.entry["timezone"] = Schedule.parse(new, job_name="a", zone=ZoneInfo(zone)), zone
    for day in range(-7, 1):
        node.add_row(day * 24 + 2.5, hole if day == -3 else "success")
    result = fill(first="2027-01-10", last="2027-01-14")
    assert (result.return_value, node.starts, "earlier schedule" in result.stderr) == (0, [-69.5], True)
    assert (fill("--force", first="2027-01-10", last="2027-01-14").return_value, len(node.starts)) == (0, 6)


def test_a_new_default_neither_repeats_the_past_nor_counts_for_it(node):
    node.add_row(0, param_values=(("R", "us"),))
    assert [fill(*given, last="00:00").return_value for given in ((), ("-p", "R=us"))] == [0, 0]
    assert node.starts == []
    assert (fill("-p", "R=eu", last="00:00").return_value, node.starts) == (0, [0])


def test_it_stops_when_its_node_is_drained(node):
    node.entry["clusterPolicy"], node.drained_at = "Leader", 2
    result = fill("--keep-going", "--force")
    assert (result.return_value, node.starts, "n is drained" in result.stdout) == (1, [0, 1], True)


def test_a_range_ends_at_the_present(node):
    assert (fill(first="09:00", last="2027-02-01").return_value, node.starts) == (0, [9, 10])


@pytest.mark.parametrize(
    ("state", "options", "message"),
    [
        (None, (), "has no state store"),
        ({"open": False, "error": "disk gone"}, ("--force",), "cannot read its state store: disk gone"),
        ({"open": True, "topology": "single-node"}, (), "does not share its state store"),
        ({}, ("--from", "2020-01-01"), "more than 5,000 occurrences; begin with --to 2020-07-27T07:00:00Z"),
        ({}, ("--from", "06:00"), "--to is before --from"),
        ({}, ("--from", "11:00", "--to", "12:00"), "in the future"),
        ({}, ("--from", "2027-02-30"), "is not a date"),
        ({}, ("--from", "0001-01-02"), "after 1970"),
        ({}, ("-p", "X=1"), "unknown parameter 'X'; allowed: R"),
    ],
)
def test_what_it_cannot_do_is_refused_before_any_start(node, state, options, message):
    node.state, node.entry["runs_source"] = state, "peers"
    assert (message in fill(*options).exception.message, node.starts) == (True, [])


@pytest.mark.parametrize(
    ("options", "starts", "message"),
    [
        (["02:00"], [2, 2], "started a for 2027-01-15 02:00 UTC"),
        (["2027-01-15T03:00:00+01:00"], [2, 2], "started a for 2027-01-15 02:00 UTC"),
        (["02:30"], [2.5, 2.5], "due before: 2027-01-15 02:00 UTC"),
        (["11:00"], [], "2027-01-15 11:00 UTC is in the future"),
        (["11:00", "--force"], [11, 11], "started"),
        (["2027-01-15 2:00"], [2, 2], "started a for 2027-01-15 02:00 UTC"),
        (["2027-01-15"], [], "is due more than once on 2027-01-15"),
        (["02:00", "-p", "R"], [], "is not NAME=VALUE"),
        (["02:00", "-p", "X=1"], [], "unknown parameter"),
    ],
)
def test_run_starts_a_past_time_as_often_as_it_is_asked(node, options, starts, message):
    results = [CliRunner().invoke(run_command, ["a", "--scheduled-at", *options]) for _ in range(2)]
    assert (node.starts, message in results[0].output) == (starts, True)


def test_a_terminal_is_pointed_to_the_repair_before_a_run_without_a_time(node, monkeypatch):
    monkeypatch.setattr("cronstable_daemon.cli.remote.run.can_ask", lambda: True)
    node.entry["undone"] = {"count": 1, "series": [{"repair": {"command": "cronstable rerun a"}}]}
    result = CliRunner().invoke(run_command, ["a"], input="n\n")
    assert (result.exit_code, node.starts, "To repair it: cronstable rerun a" in result.stderr) == (1, [], True)
