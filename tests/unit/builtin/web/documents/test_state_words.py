"""The word that the node sends for a job."""

import pytest

from cronstable_daemon.builtin.web.documents.job_state import add_states

DOUBT = {"to_repair": 2, "may_have_run": [{"node": None, "count": 2}]}
INTERRUPTED = {"outcome": "unknown", "fail_reason": "interrupted: the node was lost"}


@pytest.mark.parametrize(
    ("fields", "state"),
    [
        ({"health": "undone", **DOUBT}, "may have run"),
        ({"health": "missed", **DOUBT}, "may have run"),
        ({"health": "undone", **DOUBT, "to_repair": 3}, "not done"),
        ({"health": "failing", **DOUBT, "incident": INTERRUPTED}, "interrupted"),
        ({"health": "failing", "incident": {"outcome": "failure"}, "running": True}, "failed"),
        ({"health": "running", "running": True, "enabled": False}, "running"),
        ({"paused": {"until": None}, "queued": True}, "paused"),
        ({"last_run": {"outcome": "skipped", "skip_reason": "downtime"}}, "skipped"),
        ({"runs_note": "no store"}, "not known here"),
        ({}, "no run yet"),
    ],
)
def test_trouble_comes_before_activity_and_the_last_result(fields, state):
    entry = {"health": "ok", **fields}
    add_states(entry)
    assert entry["state"] == state
