"""One state has one word, in the commands, the manual and the dashboard."""

import re
from pathlib import Path

import pytest

from cronstable.model.account import judge_row
from cronstable.model.decision import REASON_KINDS, ReasonKind
from cronstable.model.rows import make_skipped_row
from cronstable.model.runs import RunKey
from cronstable.model.state_words import State, name_json_row, name_record, name_state
from tests.row_words import add_words

REPO = Path(__file__).parents[3]


def skip(reason, detail=None):
    return {"outcome": "skipped", "skip_reason": reason, "skip_detail": detail}


@pytest.mark.parametrize(
    ("row", "word"),
    [
        ({"outcome": "success"}, "ok"),
        ({"outcome": "failure", "fail_reason": "lost: no result"}, "failed"),
        ({"outcome": "unknown"}, "interrupted"),
        ({"outcome": "cancelled", "fail_reason": "interrupted: the daemon stopped"}, "interrupted"),
        ({"outcome": "cancelled", "fail_reason": "replaced"}, "cancelled"),
        (skip("downtime"), "missed"),
        (skip("fate-unknown"), "may have run"),
        (skip("no-quorum"), "may have run"),
        (skip("paused"), "skipped"),
        (skip("dismissed", "export failed"), "dismissed"),
        (skip("not-admitted", "export failed"), "blocked"),
        (skip("not-admitted", "a succeeded, b was skipped and 2 more"), "blocked"),
        (skip("not-admitted", "export succeeded"), "skipped"),
        (skip("not-admitted", "it is a holiday"), "skipped"),
        (skip("not-admitted", "export broke") | {"skip_cause": "parent-not-ok"}, "blocked"),
        (skip("not-admitted", "the probe failed") | {"skip_cause": "of-a-plugin"}, "skipped"),
        (skip("of-a-newer-release"), "skipped"),
    ],
)
def test_a_row_has_one_word(row, word):
    assert name_json_row(add_words(row)) == word


@pytest.mark.parametrize(
    ("row", "word"),
    [
        ({"outcome": "skipped", "word": "of a newer node"}, "of a newer node"),
        ({"outcome": "failure"}, "failed"),
        ({"outcome": "running"}, "running"),
        (skip("dismissed"), "skipped"),
        (skip("downtime") | {"missed": True}, "missed"),
    ],
)
def test_a_command_prints_the_nodes_word_or_else_the_outcome(row, word):
    assert name_json_row(row) == word


@pytest.mark.parametrize("reason", REASON_KINDS)
def test_a_skip_agrees_with_the_audit(reason):
    row = make_skipped_row(RunKey("", "charge", 60), at=61, reason=reason)
    if judge_row(row).may_have_run:
        assert name_record(row) == "may have run"
    elif REASON_KINDS[reason] is ReasonKind.MISSED:
        assert name_record(row) == "missed"


def test_the_manual_explains_each_word_once():
    page = (REPO / "docs/concepts.md").read_text("utf-8")
    table = page.partition("| State | Meaning |")[2].partition("\n\n")[0]
    first_cells = " ".join(re.findall(r"(?m)^\|(.*?)\|", table))
    assert sorted(re.findall(r"`(.*?)`", first_cells)) == sorted(State)


def test_the_dashboard_has_the_same_words():
    script = (REPO / "cronstable_daemon/builtin/web/ui/model.js").read_text("utf-8")
    table = script.partition("const STATES = {")[2].partition("\n};")[0]
    assert {name_state(key) for key in re.findall(r'(?m)^  "?([a-z ]+)"?:', table)} == set(State)
