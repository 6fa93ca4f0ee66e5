"""Tests the stored form of outbox entries."""

import json
from dataclasses import replace

import pytest

from cronstable.model.runs import Outcome, RunKey, RunRecord, Trigger
from cronstable_daemon.engine.claims.rules.metadata import OUTBOX, measure
from cronstable_daemon.engine.state.rules.result_entries import (
    ALERT,
    ROW,
    identify,
    list_row_keys,
    make_report_key,
    pack,
    unpack,
)
from cronstable_daemon.model.open_run import OpenRun

KEY = RunKey("0123456789abcdef", "backup", 1_800_000_000)
SUCCESS = RunRecord(KEY, Outcome.SUCCESS, 0, 1_800_000_000.012345, 1_800_000_001.1234567, 1.111111, node="a")
FAILURE = replace(SUCCESS, outcome=Outcome.FAILURE, exit_code=3, fail_reason="why")
INTERRUPTED = OpenRun(KEY, "a", None).make_interrupted_record(5.0)
MANUAL = replace(FAILURE, key=RunKey("id", "a/b~c", None, 2, Trigger.MANUAL, 7), handle="pod")
GAP = RunRecord(RunKey("", "job", 1), Outcome.SKIPPED, None, None, 9.0, None, None, "paused", node="a", skipped_count=2)
REFUSED = replace(GAP, skip_reason="not-admitted", skipped_count=None, skip_detail="orders failed")


@pytest.mark.parametrize("record", [SUCCESS, FAILURE, INTERRUPTED, MANUAL, GAP, REFUSED])
@pytest.mark.parametrize("recipients", [set(), {("onFailure", "mail"), ("onPermanentFailure", ALERT)}])
def test_an_entry_gives_back_its_row_and_recipients(record, recipients):
    key = make_report_key(identify(record), recipients) if recipients else ROW + identify(record)
    assert unpack(key, json.loads(json.dumps(pack(record, "other", recipients)))) == (record, recipients)


def test_an_entry_is_small_and_has_no_output():
    assert measure(OUTBOX + ROW + identify(SUCCESS), pack(SUCCESS, "a")) <= 120
    value = pack(replace(FAILURE, stdout="sesame", stderr="sesame", fail_reason="x" * 9000), "a")
    assert "sesame" not in str(value)
    assert measure("", value) < 500


def test_an_interruption_and_its_result_have_different_keys():
    keys = {ROW + identify(record) for record in (INTERRUPTED, FAILURE)}
    assert len(keys) == 2
    assert keys <= set(list_row_keys(KEY.run_id))


@pytest.mark.parametrize("value", [{}, {"r": []}, {"r": [1]}, {"r": ["job"]}, {**pack(SUCCESS, "a"), "to": 1}])
def test_a_damaged_entry_is_refused(value):
    assert unpack("row/id", value) is None
