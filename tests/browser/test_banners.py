"""The page and ``cronstable status`` name the same troubles."""

import re
import signal
from pathlib import Path

import yaml
from playwright.sync_api import expect

from cronstable_daemon.builtin.web.documents.troubles import list_troubles
from cronstable_daemon.cli.main import run
from cronstable_daemon.cli.remote.status_summary import format_summary
from cronstable_daemon.cli.terminal import BAD, WARNING
from tests.browser.checks import CLUSTER, UNREADABLE
from tests.browser.conftest import HOSTILE
from tests.live.mesh import Mesh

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
    assert sorted(page.locator(".banner code").all_inner_texts()) == sorted(reasons)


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


def test_a_gossip_node_in_the_minority_names_the_leader_until_nobody_leads(daemons, open_page, tmp_path, free_ports):
    mesh = Mesh(tmp_path, free_ports(3))
    jobs = [[{"name": "sync"}], [{"name": "sync"}], [{"name": "sync"}, {"name": "extra"}]]
    _, b, c = (
        daemons(*jobs[index], name=name, cluster=yaml.safe_load(mesh.cluster_of(index)) | {"nodeName": name})
        for index, name in enumerate(mesh.names)
    )
    c.wait_until_ready()
    page = open_page(f"{c.url}#/cluster")
    expect(page.locator("#lead")).to_have_text("in the minority, node-a leads")
    roles = page.get_by_role("table", name="Members").locator("td:nth-child(3)")
    expect(roles).to_have_text(["leader", "follower", "in the minority"])
    expect(page.locator(".fleet .head")).to_contain_text("node-a leadsother jobs")
    page.get_by_role("link", name="Jobs").click()
    expect(page.locator('[data-job="sync"] .chip')).to_have_text("no run yet")

    b.signal(signal.SIGKILL)
    expect(page.locator("#lead")).to_have_text("nobody leads")
    expect(page.locator(".banner", has_text="unreachable")).to_have_text([re.compile(": connection refused$")])
    expect(page.locator('[data-job="sync"] .c-last')).to_have_text(re.compile("(nobody|none) leads"))
    for width in (1280, 390):
        page.set_viewport_size({"width": width, "height": 844})
        page.wait_for_function(f"({UNREADABLE})('.c-last .why').length === 0")


def test_a_phone_shows_the_names_each_banner_and_the_last_selected_job(daemons, open_page, mock_response):
    token = {"label": "team-web-on-call", "value": "secret", "scopes": ["control"], "jobs": ["web-*", "frontend-*"]}
    node = daemons(*({"name": f"web-{n}"} for n in range(47)), web={"authTokens": [token]})
    node.headers = {"Authorization": "Bearer secret"}
    node.wait_until_ready()
    troubles = [{"reason": str(n), "severity": "error", "message": "the store fails; " * 12} for n in range(4)]
    row = {"job": "web-1", "node": "a", "reason": "catch-up", "count": 1}
    late = [row | {"scheduled_at": f"2026-01-02T03:0{minute}:00+00:00"} for minute in range(9, 0, -1)]
    missed = row | {"scheduled_at": "2026-01-02T03:00:00+00:00", "reason": "outside-window", "missed": True}
    page = open_page("about:blank", size=(390, 844))
    mock_response(page, "summary", node.get("summary") | {"node_name": "worker-eu-west-1a", "troubles": troubles})
    mock_response(page, "cluster", CLUSTER | {"node_name": "worker-eu-west-1a", "leader": "worker-eu-west-1b"})
    mock_response(page, "handover", {"occurrences": [*late, missed]})
    page.goto(f"{node.url}#token=secret")
    expect(page.locator(".banner")).to_have_count(4)
    expect(page.locator("#lead")).to_have_text("worker-eu-west-1b leads")
    assert page.evaluate(UNREADABLE, "#node, #lead, #limit, #access, .banner .content") == []

    page.get_by_role("button", name="Select all").click()
    expect(page.get_by_label("Selected jobs")).to_be_in_viewport(ratio=1)
    page.evaluate("scrollTo(0, document.body.scrollHeight)")
    expect(page.locator('[data-job="web-46"]')).to_be_in_viewport()
    assert page.evaluate(UNREADABLE, '[data-job="web-46"]') == []

    page.goto(f"{node.url}#/cluster")
    expect(page.locator(".transitions li").first).to_contain_text("missed")
    assert page.get_by_role("table", name="Peers").bounding_box()["height"] < 200


def test_the_members_name_a_node_that_gives_way(daemons, open_page, tmp_path, monkeypatch):
    monkeypatch.setenv("CRONSTABLE_KEEP_GOING", "1")
    cluster = {"backend": "filesystem", "filesystem": {"path": str(tmp_path / "election"), "ttl": 5}}
    state = {"path": str(tmp_path / "state"), "topology": "shared"}
    node = daemons({"name": "sync", "user": "who-has-left"}, cluster=cluster, state=state)
    node.wait_for("cluster", lambda view: view and view.get("is_leader"))
    page = open_page(f"{node.url}#/cluster")
    roles = page.get_by_role("table", name="Members").locator("td:nth-child(3)")
    expect(roles).to_have_text(["leader, gives way"])
