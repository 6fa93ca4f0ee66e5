"""A job that replaces or drops a shared reporter, in whole daemons on virtual time."""

from unittest.mock import patch

import anyio
import pytest
from msgspec import structs

from cronstable.api import StartRun
from cronstable.config import job_options
from tests.daemons import REPORT, Fleet, Node, virtual
from tests.scenarios.paging_site import PAGER, add_pager

SHARED = {"url": {"value": "https://pager.test/"}, "headers": {"Authorization": "shared-key"}}
PAY = {"name": "pay", "command": "pay", "schedule": "@manual"}


class Webhook:
    def __init__(self, calls, settings):
        self._calls, self._settings = calls, settings

    async def send(self, message):
        is_group = message.group is not None
        self._calls.append((self._settings.url.value, [*dict(self._settings.headers)], is_group))


class RecordingNode(Node):
    def make_dependencies(self):
        def make(provided, settings, host):
            return Webhook(self.fleet.requests, settings)

        return structs.replace(super().make_dependencies(), make_notifier=make)


@pytest.mark.parametrize(
    ("url", "headers"), [("https://pager.test/team", ["Authorization"]), ("https://chat.test/", [])]
)
@virtual
async def test_an_alert_and_a_group_take_the_shared_key_only_to_its_host(url, headers, monkeypatch):
    monkeypatch.setenv("TEAM_URL", url)
    own = {"report": {"webhook": {"url": {"value": None, "fromEnvVar": "TEAM_URL"}}}}
    jobs = [{**PAY, "name": name, "alert": own} for name in "abc"]
    fleet = Fleet(*jobs, sharedDefaults={"alert": {"report": {"webhook": SHARED}, "groupInterval": 30}})
    fleet.node_class, fleet.failing, fleet.environ = RecordingNode, set("abc"), {"TEAM_URL": url}
    async with fleet.running():
        node = await fleet.start()
        for name in "abc":
            await node.do(StartRun(name))
        await anyio.sleep(60)
    assert fleet.requests == [(url, headers, False), (url, headers, True)]


@pytest.mark.parametrize("hook", ["alert", "onFailure"])
@pytest.mark.parametrize(("change", "actions"), [("upgrade", ["open"]), ("edit", ["open", "close"])])
@virtual
async def test_null_closes_an_open_page_after_an_edit_but_not_after_the_upgrade(hook, change, actions, monkeypatch):
    monkeypatch.setenv("PAGER", "unused")
    dropping = {**PAY, hook: {"report": {"apprise": None, **REPORT["report"]}}}
    first = dropping if change == "upgrade" else {**PAY, hook: REPORT}
    other = {**PAY, "name": "other", hook: REPORT}  # It keeps the former reporters known.
    fleet = Fleet(first, other, state="shared", sharedDefaults={hook: PAGER})
    add_pager(fleet)
    fleet.failing = {"pay"}
    async with fleet.running():
        with patch.object(job_options, "inherit_reporters", return_value={}):  # as in release 3.0
            node = await fleet.start("a", wait=5)
        await node.do(StartRun("pay"))
        await anyio.sleep(70)
        sent = len(fleet.messages)
        if change == "upgrade":
            await node.stop()
            await fleet.start("a")
        else:
            await node.reload(dropping, other)
        await anyio.sleep(200)
    assert [action for _, action in fleet.pages] == actions
    assert change == "edit" or len(fleet.messages) == sent


@virtual
async def test_the_secret_of_a_dropped_reporter_stays_masked():
    class Printing(Fleet):
        def script(self, process):
            process.stderr = b"https://pager.test/ is down"

    job = {**PAY, "onFailure": {"report": {"webhook": None, **REPORT["report"]}}}
    async with Printing(job, sharedDefaults={"onFailure": {"report": {"webhook": SHARED}}}).running() as fleet:
        await (await fleet.start()).do(StartRun("pay"))
        await anyio.sleep(5)
    assert [message.record.stderr.strip() for message in fleet.messages] == ["[redacted] is down"]
