"""How the dashboard, the API and the commands show the runs of a runner, also on a node that did not start them."""

import json
import queue
import re
import threading
from contextlib import redirect_stdout
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from io import StringIO
from types import SimpleNamespace

import pytest
import yaml
from jsonschema import validate
from playwright.sync_api import expect

from cronstable_daemon.cli.main import run


class Handler(BaseHTTPRequestHandler):
    def do_POST(self):
        self.server.keys.put(self.headers["Idempotency-Key"])
        if self.path == "/hang":
            self.rfile.read()
        else:
            self.send_error(503)


@pytest.fixture(scope="module")
def cluster(daemons, free_ports, tmp_path_factory):
    """Two nodes. ``owner`` has finished the run with the handle ``failed``, and is running ``active``."""
    with ThreadingHTTPServer(("127.0.0.1", *free_ports(1)), Handler) as server:
        server.keys, url, shared = queue.Queue(), f"http://127.0.0.1:{server.server_port}", tmp_path_factory.mktemp("s")
        threading.Thread(target=server.serve_forever, daemon=True).start()
        jobs = [
            {"name": "fails", "http": {"url": url, "headers": {"A": "1", "B": "2"}}},
            {"name": "twin", "http": {"headers": {"B": "2", "A": "1"}, "url": url}},
            {"name": "hangs", "http": {"url": f"{url}/hang", "timeout": 600}},
            {"name": "local"},
        ]
        election = {"backend": "filesystem", "filesystem": {"path": str(shared)}}
        sections = {"state": {"path": str(shared / "state")}, "defaults": {"monitorResources": True}}
        nodes = [daemons(*jobs, name=name, cluster={**election, "nodeName": name}, **sections) for name in "ab"]
        try:
            for node in nodes:
                node.wait_until_ready()
            owner, other = nodes
            owner.run("fails")
            owner.request("POST", "jobs/hangs/start")
            failed, active = server.keys.get(timeout=30), server.keys.get(timeout=30)
            other.wait_for("jobs", lambda found: active in str(found) and failed in str(found))
            yield SimpleNamespace(owner=owner, other=other, failed=failed, active=active)
            owner.request("POST", "jobs/hangs/cancel")
        finally:
            for node in nodes:
                node.stop()
            server.shutdown()


def run_cli(node, *arguments):
    with redirect_stdout(StringIO()) as output:
        run((*arguments, "--url", node.url))
    return output.getvalue()


def test_the_api_names_runner_and_handle_only_where_they_apply(cluster):
    node = cluster.other
    fails, _, hangs, local = jobs = node.get("jobs")
    assert (fails["runner"], fails["last_run"]["handle"]) == ("http", cluster.failed)
    assert hangs["running_on"][0]["handle"] == cluster.active
    assert "runner" not in local
    assert cluster.owner.get("jobs/hangs")["pids"] == []
    assert [node.get(f"jobs/{name}/resources")["monitored"] for name in ("hangs", "local")] == [False, True]
    assert [group["jobs"] for group in node.get("schedule/duplicates")["groups"]] == [["fails", "twin"]]
    components = node.get("openapi.json")["components"]
    validate(jobs, {"items": {"$ref": "#/components/schemas/Job"}, "components": components})
    validate(node.get("jobs/fails/runs"), {"$ref": "#/components/schemas/Runs", "components": components})


def test_the_commands_show_runner_and_handle(cluster):
    assert "http" in run_cli(cluster.other, "list", "fails").split()
    assert f"running as {cluster.active}" in run_cli(cluster.other, "status")
    assert cluster.failed in run_cli(cluster.other, "runs", "fails")


def test_diff_names_only_the_key_that_changed(cluster, tmp_path):
    config, path = yaml.safe_load(cluster.owner.config.read_text()), tmp_path / "new.yaml"
    config["jobs"][0]["http"]["method"] = "PUT"
    path.write_text(yaml.safe_dump(config))
    changed = json.loads(run_cli(cluster.owner, "diff", str(path), "--json"))["changed"]
    assert {job: list(keys) for job, keys in changed.items()} == {"fails": ["http.method"]}
    path.write_text(cluster.owner.config.read_text().replace("/hang", "/other"))
    assert "a hidden value such as a URL changes" in run_cli(cluster.owner, "diff", str(path))


def test_the_dashboard_shows_runner_handle_and_reason_but_no_process(cluster, open_page):
    url = cluster.owner.url
    page = open_page(f"{url}#/jobs/job/hangs/resources")
    expect(page.locator("#drawer .summary")).to_contain_text(cluster.active)
    expect(page.get_by_role("tab", selected=True)).to_have_text("Details")
    expect(page.locator("#panel h3")).to_have_text(["Schedule", "Actions"])
    expect(page.locator("#panel dt")).to_have_text(
        [
            "Runner",
            "Task",
            "Zone",
            "Cluster policy",
            "Overlap",
            "Timeout",
            "If missed",
            "Alert",
            "Captured",
            "Running as",
        ]
    )
    page.goto(f"{url}#/jobs/job/fails/history")
    expect(page.locator("#panel .handle")).to_have_text(cluster.failed)
    row = page.locator("[role=row][data-job=fails]")
    expect(row.locator(".tag")).to_have_text("http")
    expect(row.locator(".exit")).to_have_text(re.compile(r"^\S+ answered 503 Service Unavailable$"))
    page.goto(f"{url}#/jobs")
    words, cell = (row.locator(part).bounding_box() for part in (".exit", ".c-last"))
    assert words["x"] + words["width"] <= cell["x"] + cell["width"], "the end of the words is what has happened"
    page.goto(f"{url}#/jobs/job/local/resources")
    expect(page.locator("#panel h3")).to_have_text(["Schedule", "Resources"])
