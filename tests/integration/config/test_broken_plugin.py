"""A real daemon with a notifier whose library is missing."""

import pytest

pytestmark = pytest.mark.integration

HOOKS = """
from cronstable.api import NotifierBackend, hookimpl

@hookimpl
def cronstable_notifiers():
    schema = {"$id": "urn:pager", "type": "object", "additionalProperties": False, "examples": [{}]}
    yield NotifierBackend(name="pager", factory="pager_send:make", schema=schema)
"""
CAUSE = "plugin pager (pager 1.0) cannot be used: pager_send:make did not load: ModuleNotFoundError"
JOB = {"name": "a", "command": "false", "schedule": "@reboot"}
PAGED = {"jobs": [{**JOB, "onFailure": {"report": {"pager": {}}}}]}


def test_the_daemon_runs_and_names_the_library_until_it_is_installed(tmp_path, install, daemon):
    def read_fault():
        conditions = daemon.request("GET", "/summary")[1].get("conditions", [])
        return "".join(row["message"] for row in conditions if row["reason"] == "plugin-broken")

    install("pager", HOOKS)
    site = tmp_path / "installed/pager"
    (site / "pager_send.py").write_text("from pager_client import make")
    daemon.start(PAGED, environ={"PYTHONPATH": str(site)})
    daemon.wait_for_log(f"ERROR (cronstable) {CAUSE}")
    daemon.wait_for_log(f"pager could not be told: {CAUSE}")
    assert "pager_client" in read_fault()

    daemon.reload({"jobs": [JOB]})
    daemon.wait_until(lambda: not read_fault(), "no fault of an unused plugin")
    daemon.reload(PAGED)
    daemon.wait_until(read_fault, "the fault after a reload")
    daemon.reload({**PAGED, "requiredPlugins": ["pager"]})
    daemon.wait_for_log("the edited configuration is not valid")

    (site / "pager_client.py").write_text("make = print")
    daemon.reload({**PAGED, "requiredPlugins": ["pager"]})
    daemon.wait_until(lambda: not read_fault(), "the end of the fault")
    daemon.stop()
    assert daemon.read_log().count(f"ERROR (cronstable) {CAUSE}") == 2
