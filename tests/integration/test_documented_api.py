"""The answers in ``docs/reference/http-api.md`` have the keys that a running daemon sends."""

from __future__ import annotations

import http.client
import json
import re
import select
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

pytestmark = pytest.mark.integration

PAGE = Path(__file__).parents[2] / "docs/reference/http-api.md"
DEADLINE = 60.0
ANSWER = re.compile(r"^### GET (\S+)\n(?:(?!^###).)*?```json\n(.*?)```", re.DOTALL | re.MULTILINE)
ANSWERS = ANSWER.findall(PAGE.read_text(encoding="utf-8"))


def get(port: int, path: str) -> tuple[int, bytes]:
    connection = http.client.HTTPConnection("127.0.0.1", port, timeout=10.0)
    try:
        connection.request("GET", path, headers={"Accept": "application/json"})
        answer = connection.getresponse()
        return answer.status, answer.read()
    finally:
        connection.close()


def is_ready(port: int) -> bool:
    try:
        status, body = get(port, "/jobs/refresh-cache")
    except OSError:
        return False
    return status == 200 and json.loads(body)["last_run"] is not None


@pytest.fixture(scope="module")
def port(tmp_path_factory: pytest.TempPathFactory, free_ports: Callable[[int], list[int]]) -> Iterator[int]:
    """A daemon that leads and has run its job at least once."""
    directory = tmp_path_factory.mktemp("documented")
    (number,) = free_ports(1)
    config = directory / "cronstable.yaml"
    config.write_text(
        f"cluster: {{backend: filesystem, nodeName: node-a, filesystem: {{path: {directory}/shared, ttl: 5}}}}\n"
        f"web: {{listen: ['http://127.0.0.1:{number}']}}\n"
        "jobs:\n"
        "  - {name: refresh-cache, command: echo done >&2, schedule: '* * * * * * *', clusterPolicy: PreferLeader,\n"
        "     failsWhen: {producesStderr: false}}\n"
        "  - {name: charge-cards, command: 'true', schedule: '@yearly'}\n",
        encoding="utf-8",
    )
    with (directory / "log").open("wb") as log:
        daemon = subprocess.Popen([sys.executable, "-m", "cronstable", "-c", str(config)], stdout=log, stderr=log)
    try:
        deadline = time.monotonic() + DEADLINE
        while not is_ready(number):
            assert daemon.poll() is None, (directory / "log").read_text(encoding="utf-8")
            assert time.monotonic() < deadline, (directory / "log").read_text(encoding="utf-8")
            select.select([], [], [], 0.1)
        yield number
    finally:
        daemon.terminate()
        daemon.wait(timeout=DEADLINE)


def keys(value: Any) -> Any:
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
def test_a_documented_answer_has_the_keys_of_a_real_one(port: int, path: str, text: str) -> None:
    if "/logs/" in path:
        # The newest run may have just begun, and have no output yet.
        runs = json.loads(get(port, "/jobs/refresh-cache/runs")[1])["runs"]
        run_id = max((run["started_at"], run["run_id"]) for run in runs if run["outcome"] == "success")[1]
        path += f"?run={run_id}" + ("&text=done" if path.endswith("/search") else "")
    status, body = get(port, path.replace("{name}", "refresh-cache"))
    assert status == 200
    real, documented = json.loads(body), json.loads(text)
    real.pop("running_on", None)  # It is present only while the job is running.
    assert keys(real) == keys(documented)


def test_ten_answers_are_documented_in_full() -> None:
    of_a_job = [f"/jobs/{{name}}{end}" for end in ("", "/runs", "/decisions", "/logs/page", "/logs/search")]
    assert [path for path, _ in ANSWERS] == [*of_a_job, "/activity", "/cluster", "/fleet", "/node", "/summary"]


def test_a_daemon_without_a_token_refuses_to_be_shut_down_over_http(port: int) -> None:
    connection = http.client.HTTPConnection("127.0.0.1", port, timeout=10.0)
    try:
        connection.request("POST", "/shutdown")
        answer = connection.getresponse()
        body = answer.read().decode()
    finally:
        connection.close()
    assert answer.status == 403
    assert f"`{body}`" in PAGE.read_text(encoding="utf-8")


def test_a_claimed_run_has_the_documented_evidence(port: int) -> None:
    """``keys`` ignores evidence, so this test checks it for the documented reason."""
    (documented,) = [json.loads(text)["decisions"][0] for path, text in ANSWERS if path == "/jobs/{name}/decisions"]
    deadline = time.monotonic() + DEADLINE
    same: list[dict[str, Any]] = []
    while not same:
        assert time.monotonic() < deadline, "no run was claimed"
        _, body = get(port, "/jobs/refresh-cache/decisions?limit=100")
        same = [d for d in json.loads(body)["decisions"] if d["reason"] == documented["reason"]]
        select.select([], [], [], 0.1)
    assert set(same[0]["evidence"]) == set(documented["evidence"])
