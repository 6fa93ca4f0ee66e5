"""Stores history rows, and compares the pages of GET /runs with a read of all rows."""

import math
from unittest.mock import patch

from cronstable.api import Outcome, RunKey, RunRecord
from cronstable_daemon.builtin.web.documents import run_list
from cronstable_daemon.builtin.web.endpoints import periods
from cronstable_daemon.engine.state.rules.records import encode_run
from tests.audits import ask

MAX_PAGES = 15


def store(fleet, name, at, *, ended=None, outcome=Outcome.SUCCESS, reason=None, run_id=None, node="a"):
    ended, run_id = ended or at + 1.5, "" if reason else run_id or f"{name}{at}"
    row = RunRecord(RunKey(run_id, name, at), outcome, 0, None if reason else at, ended, 1.0, skip_reason=reason)
    fleet.add_record(f"runs/{name}", encode_run(row, node))


async def check_pages(node, /, limit, **query):
    """Compare the pages with the list from the whole histories. Those are read last, as the node learns from them."""
    pages = [await ask(node, "/runs", {**query, "limit": limit})]
    while (before := pages[-1]["next"]) and len(pages) < MAX_PAGES:
        pages.append(await ask(node, "/runs", {**query, "limit": limit, "before": before}))
    with patch.object(periods, "list_reaches", lambda *_: [0]), patch.object(run_list, "FEW_JOBS", math.inf):
        whole = await ask(node, "/runs", {**query, "limit": limit * len(pages)})
    assert [row for page in pages for row in page["runs"]] == whole["runs"]
    assert (pages[-1]["next"], pages[-1]["problems"]) == (whole["next"], whole["problems"])
    return whole["runs"]
