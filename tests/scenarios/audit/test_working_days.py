"""A job with ``onlyOn`` on whole daemons, and the warnings of `diff` and the log about a month's second or lost run."""

import json

import pytest

from tests.audits import ask
from tests.daemons import DUE, virtual
from tests.scenarios.audit.cluster import deploy, job, running
from tests.terminal import type_in

INVOICES = job("invoices", "0 8 * * *", onlyOn=["mid"], onMissed="run-all")
JOBS = [INVOICES, job("mail", after=["invoices"], command="mail")]


def close(*days):
    """The first working day from the 14th on. The story begins on Friday, the 15th."""
    dates = [f"2027-01-{day}" for day in days] + ["2029-01-01"]
    return {"bank": {"dates": dates}, "mid": {"workingDay": 1, "within": "14..31", "except": ["bank"]}}


async def change_dates(fleet, node, calendars, how, caplog, tmp_path):
    """Deploy the calendars. Return the node to ask, and the warnings of `diff` and of the log."""
    (tmp_path / "new.yaml").write_text(json.dumps({"jobs": fleet.jobs, "calendars": calendars}))
    said = await type_in(node, f"diff {tmp_path}/new.yaml")
    caplog.clear()
    fleet.sections["calendars"] = calendars
    node = await deploy(fleet, fleet.jobs, how)
    logged = [each.getMessage() for each in caplog.records if "with its new dates" in each.getMessage()]
    return node, [line for line in said.text.splitlines() if "if deployed now" in line], logged


@pytest.mark.parametrize(
    ("setup", "how"), [("alone", "restart"), ("alone without a store", "reload"), ("shared store", "restart")]
)
@virtual
async def test_a_holiday_that_comes_after_the_run_is_told_of(setup, how, caplog, tmp_path):
    async with running(setup, *JOBS, calendars=close(14)) as (fleet, node):
        await fleet.wait_until(20)
        node, announced, logged = await change_dates(fleet, node, close(14, 15), how, caplog, tmp_path)
        for lines in (announced, logged):
            assert ["runs a second time in the month 2027-01" in each for each in lines] == [True, True]
            assert "cronstable pause invoices --until 2027-01-18T08:01:00" in lines[0]
        assert [(each.job, each.at) for each in fleet.starts] == [("invoices", DUE), ("mail", DUE)]


@pytest.mark.parametrize(("setup", "how"), [("alone", "restart"), ("shared store", "reload")])
@virtual
async def test_the_command_of_the_warning_gives_a_month_its_lost_run(setup, how, caplog, tmp_path):
    async with running(setup, *JOBS, calendars=close(14, 15)) as (fleet, node):
        await fleet.wait_until(20)
        said = await type_in(node, "why invoices 08:00")
        assert "`onlyOn` limits it to the calendar mid" in said.text
        node, announced, logged = await change_dates(fleet, node, close(14), how, caplog, tmp_path)
        assert ["gets no run in the month 2027-01" in each for each in (*announced, *logged)] == [True] * 4
        assert (fleet.starts, (await type_in(node, "audit")).code) == ([], 0)
        for line in logged:
            said = await type_in(node, line.rpartition(": cronstable ")[2])
            assert said.code == 0, said.text
        await fleet.wait_until(200)
        assert [(each.job, each.at) for each in fleet.starts] == [("invoices", DUE), ("mail", DUE)]
        assert (await type_in(node, "audit")).code == 0


@pytest.mark.parametrize(
    ("dates", "effect"),
    [
        ("01-15 02-28 02-01 04-01", "gets no run in 2027-03 and runs a second time in 2027-02"),
        ("01-15 01-20 02-01 03-01 04-01", "runs a second time in 2027-01"),
        ("01-15 02-02 03-05 04-01 05-03", None),
    ],
)
@virtual
async def test_later_months_are_checked_too(dates, effect, caplog, tmp_path):
    def define(text):
        return {"mid": {"dates": [f"2027-{day}" for day in text.split()]}}

    async with running("alone", INVOICES, calendars=define("01-15 02-01 03-01 04-01")) as (fleet, node):
        await fleet.wait_until(20)
        _, announced, logged = await change_dates(fleet, node, define(dates), "reload", caplog, tmp_path)
        assert [effect in each for each in (*announced, *logged)] == ([True, True] if effect else [])


@virtual
async def test_diff_lists_the_coming_days_of_another_working_day(tmp_path):
    async with running("alone", INVOICES, calendars={"mid": {"workingDay": 1}}) as (_, node):
        (tmp_path / "new.yaml").write_text(json.dumps({"jobs": [INVOICES], "calendars": {"mid": {"workingDay": 2}}}))
        said = await type_in(node, f"diff {tmp_path}/new.yaml")
        assert "~ calendar mid\n    - 2027-01-01\n    - 2027-02-01\n" in said.text


@virtual
async def test_a_former_version_keeps_its_days_when_the_calendar_is_gone():
    every = {**INVOICES, "schedule": "* * * * *"}
    async with running("alone", every, calendars=close(14, 15)) as (fleet, node):
        await fleet.wait_until(130)
        del fleet.sections["calendars"]
        node = await deploy(fleet, [job("invoices", "0 9 * * *", onMissed="run-all")], "restart")
        assert ((await ask(node, "/audit", {"from": DUE}))["undone"], fleet.starts) == ([], [])
