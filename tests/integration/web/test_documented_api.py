"""The answers in ``docs/reference/http-api.md`` have the keys that a running daemon sends."""

import json
import re
from pathlib import Path

import httpx
import pytest

from tests.integration.daemon import Daemon

pytestmark = pytest.mark.integration

PAGE = Path(__file__).parents[3] / "docs/reference/http-api.md"
ANSWER = re.compile(r"^### GET (\S+)\n(?:(?!^###).)*?```json\n(.*?)```", re.DOTALL | re.MULTILINE)
ANSWERS = ANSWER.findall(PAGE.read_text(encoding="utf-8"))


@pytest.fixture(scope="module")
def daemon(tmp_path_factory, free_ports):
    """A daemon that leads and has run its job at least once."""
    directory = tmp_path_factory.mktemp("documented")
    config = (
        f"cluster: {{backend: filesystem, nodeName: node-a, filesystem: {{path: {directory}/shared, ttl: 5}}}}\n"
        "jobs:\n"
        "  - {name: refresh-cache, command: echo done >&2, schedule: '* * * * * * *', clusterPolicy: PreferLeader,\n"
        "     failsWhen: {producesStderr: false}}\n"
        "  - {name: charge-cards, command: 'true', schedule: '@yearly'}\n"
    )
    with Daemon(directory, *free_ports(1)) as daemon:
        daemon.start(config)
        daemon.wait_until(lambda: daemon.fetch_job("refresh-cache")["last_run"], "a run")
        for action in "pause", "resume":
            daemon.request("POST", f"/jobs/charge-cards/{action}")
        daemon.wait_until(lambda: daemon.request("GET", "/actions")[1]["actions"], "an action")
        yield daemon


def keys(value):
    """Return the key structure of a JSON document, without its values.

    The keys of ``evidence`` are ignored, because they depend on the decision's reason. So is ``fail_text``, which only
    some outcomes have.
    """
    if isinstance(value, dict):
        return {
            name: None if name == "evidence" else keys(inside) for name, inside in value.items() if name != "fail_text"
        }
    if isinstance(value, list):
        # The length of a list varies, so only the structure of its first element is compared.
        return [keys(value[0])] if value and isinstance(value[0], dict | list) else []
    return None


# /fleet needs several nodes and is covered by tests/live/test_gossip.py.
@pytest.mark.parametrize(("path", "text"), [pytest.param(p, t, id=p) for p, t in ANSWERS if p != "/fleet"])
def test_a_documented_answer_has_the_keys_of_a_real_one(daemon, path, text):
    if "/logs/" in path:
        # The newest run may have just begun, and have no output yet.
        runs = daemon.request("GET", "/jobs/refresh-cache/runs")[1]["runs"]
        run_id = max((run["started_at"], run["run_id"]) for run in runs if run["outcome"] == "success")[1]
        path += f"?run={run_id}" + ("&text=done" if path.endswith("/search") else "")
    status, real = daemon.request("GET", path.replace("{name}", "refresh-cache"))
    assert status == 200
    real.pop("running_on", None)  # It is present only while the job is running.
    assert keys(real) == keys(json.loads(text))


def test_a_daemon_without_a_token_refuses_to_be_shut_down_over_http(daemon):
    answer = httpx.post(f"{daemon.url}/shutdown", trust_env=False)
    assert answer.status_code == 403
    assert f"`{answer.text}`" in PAGE.read_text(encoding="utf-8")


def test_a_claimed_run_has_the_documented_evidence(daemon):
    """``keys`` ignores evidence, so this test checks it for the documented reason."""
    (documented,) = [json.loads(text)["decisions"][0] for path, text in ANSWERS if path == "/jobs/{name}/decisions"]

    def find_same():
        decisions = daemon.request("GET", "/jobs/refresh-cache/decisions?limit=100")[1]["decisions"]
        return [decision for decision in decisions if decision["reason"] == documented["reason"]]

    assert set(daemon.wait_until(find_same, "a claimed run")[0]["evidence"]) == set(documented["evidence"])
