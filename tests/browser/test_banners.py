"""The page and ``cronstable status`` name the same troubles."""

import re
import signal
from pathlib import Path

from playwright.sync_api import expect

from cronstable_daemon.builtin.web.documents.troubles import list_troubles
from cronstable_daemon.cli.main import run
from cronstable_daemon.cli.remote.status_summary import format_summary
from cronstable_daemon.cli.terminal import BAD, WARNING
from tests.browser.conftest import HOSTILE

REFERENCE = Path(__file__).parents[2] / "docs/reference/http-api.md"
LED = {"enabled": True, "quorate": True, "leader": "b", "is_leader": False}
NODES = {"up": 3, "total": 3, "silent": [], "drained": []}
SILENT = [{"node": "c", "since": "2026-11-30T19:50:12+00:00"}]
KINDS = {
    "no quorum": {"cluster": LED | {"quorate": False, "has_prefer_leader_jobs": True}},
    "no leader": {"cluster": LED | {"leader": None}},
    "silent": {"nodes": NODES | {"up": 2, "silent": SILENT}},
    "drained": {"nodes": NODES | {"drained": ["c"]}},
    "runs": {"runs": {"source": "store", "note": "c sent no update", "running": 0}},
}


def list_documented_conditions():
    table = REFERENCE.read_text().partition("this answer also has `conditions`")[2].partition("\n## ")[0]
    cells = re.findall(r"^\| (.*?) \|", table, re.MULTILINE)[1:]
    return re.findall(r"`([a-z-]+)`", " ".join(cells))


def simplify(text):
    return text.replace("`", "").lower()


def expect_banners(page, lines):
    """Wait until the banners have these texts, in any order."""
    script = """(lines) => String([...document.querySelectorAll(".banner")]
        .map((banner) => banner.textContent.toLowerCase()).sort()) === String(lines.sort())"""
    page.wait_for_function(script, arg=[*map(simplify, lines)])


def test_each_kind_of_trouble_is_a_banner_with_the_words_and_the_colour_of_status(node, open_page, mock_response):
    reasons = list_documented_conditions()
    assert {"log-store", "peer-unreachable", "stdout"} < {*reasons}
    conditions = [{"reason": each, "message": f"{each} says: `{each}` {HOSTILE}"} for each in reasons]
    page = open_page("about:blank")
    for name, facts in (KINDS | {"conditions": {"conditions": conditions}}).items():
        summary = node.get("summary") | {"cluster": LED, "nodes": NODES} | facts
        summary["troubles"] = list_troubles(summary)
        cells = [cell for cell in format_summary(summary, []) if cell.style in (BAD, WARNING)]
        assert len(cells) >= len(facts.get("conditions", [name]))
        mock_response(page, "summary", summary)
        page.goto(node.url)
        expect_banners(page, [cell.text for cell in cells])
        expect(page.locator(".banner.bad")).to_have_count(sum(cell.style == BAD for cell in cells))
    assert page.locator(".banner code").all_inner_texts() == reasons


def test_a_node_that_never_leads_is_calm_until_nobody_else_can(daemons, open_page, tmp_path, capsys):
    election = {"backend": "filesystem", "filesystem": {"path": str(tmp_path / "election"), "ttl": 5}}
    state = {"path": str(tmp_path / "state"), "topology": "shared"}
    edge, main = (
        daemons({"name": "sync"}, name=name, cluster={**election, "nodeName": name, **keys}, state=state)
        for name, keys in (("edge", {"neverLead": True}), ("main", {}))
    )
    edge.wait_for("jobs/sync", lambda job: job and job.get("start_on") == ["main"])
    edge.wait_for("cluster", lambda view: view.get("leader") == "main")
    page = open_page(edge.url)
    page.get_by_role("button", name="Run sync").click()
    expect(page.get_by_role("dialog").get_by_role("link", name="main")).to_be_visible()
    expect(page.locator(".banner")).to_have_count(0)
    page.keyboard.press("Escape")

    main.request("POST", "drain", {"force": True})
    edge.config.write_text(edge.config.read_text() + "nonsense: true\n")
    edge.signal(signal.SIGHUP)
    edge.wait_for("summary", lambda summary: summary["nodes"]["drained"] and len(summary["troubles"]) == 4)
    page.get_by_role("link", name="Cluster").click()
    roles = page.get_by_role("table", name="Members").locator("td:nth-child(3)")
    expect(roles).to_have_text(["follower, never leads", "follower, drained"])
    run(("status", "--url", edge.url))
    printed = simplify(capsys.readouterr().out)
    expect(page.locator("[data-key=leader]")).to_contain_text("do not run; edge never leads; main is drained")
    expect(page.locator(".banner")).to_have_count(3)
    for part in ("[data-key=leader] article", "[data-key=nodes] article", "[data-key=reload] pre"):
        assert simplify(page.locator(part).inner_text()) in printed


def test_the_members_name_a_node_that_gives_way(daemons, open_page, tmp_path, monkeypatch):
    monkeypatch.setenv("CRONSTABLE_KEEP_GOING", "1")
    cluster = {"backend": "filesystem", "filesystem": {"path": str(tmp_path / "election"), "ttl": 5}}
    state = {"path": str(tmp_path / "state"), "topology": "shared"}
    node = daemons({"name": "sync", "user": "who-has-left"}, cluster=cluster, state=state)
    node.wait_for("cluster", lambda view: view and view.get("is_leader"))
    page = open_page(f"{node.url}#/cluster")
    roles = page.get_by_role("table", name="Members").locator("td:nth-child(3)")
    expect(roles).to_have_text(["leader, gives way"])
