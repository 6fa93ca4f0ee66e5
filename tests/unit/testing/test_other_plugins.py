"""A contract tests only the plugin that it is given, whatever else a site has installed."""

import anyio
import pytest

from cronstable.testing.admission import load_rule
from cronstable.testing.notifier_contract import NotifierContract, NotifierHarness
from cronstable.testing.validator_contract import ValidatorContract, ValidatorHarness
from tests.unit.testing.planted_plugins import find_check

HEAD = """
from cronstable.api import *

def refuse(*_):
    raise RuntimeError("the site's policy refuses this")
"""
TESTED = """
class Room:
    def __init__(self, settings, host):
        self.url, self.http = settings["url"], host.http

    async def send(self, message):
        await self.http.request("POST", self.url, content=template_variables(message)["subject"].encode(), timeout=10)

class Gate:
    def __init__(self, context):
        pass

    def get_scope(self, job):
        return RuleScope()

    def decide(self, request, view):
        return Admission.start()

@hookimpl
def cronstable_notifiers():
    schema = {"$id": "urn:room", "type": "object", "additionalProperties": False, "examples": [{"url": "x"}]}
    yield NotifierBackend(name="room", factory="tested:Room", schema=schema | {"properties": {"url": {}}})

@hookimpl
def cronstable_admission_rules():
    yield RuleProvider(name="gate", factory="tested:Gate")

@hookimpl
def cronstable_check_jobs(jobs):
    for i, job in enumerate(jobs):
        if job.options.execution_timeout is None:
            yield Problem(("jobs", i, "executionTimeout"), "needs a timeout")
"""
OTHERS = {
    "validator of files": "@hookimpl\ndef cronstable_check_config(config): yield Problem((), 'refused')",
    "validator of jobs": "@hookimpl\ndef cronstable_check_jobs(jobs): refuse()",
    "validator that edits": "@hookimpl\ndef cronstable_check_jobs(jobs): jobs[0].options.raw['onFailure'].clear()",
    "wrapper": "@hookimpl(wrapper=True)\ndef cronstable_check_jobs():\n    yield\n    return [Problem((), 'refused')]",
    "rule": "@hookimpl\ndef cronstable_admission_rules(): yield RuleProvider(name='no', factory='other:refuse')",
    "observer": (
        "@hookimpl\ndef cronstable_run_observers():\n"
        "    yield ObserverProvider(name='no', factory='other:refuse', key='onFailure', check=refuse)"
    ),
    "service": "@hookimpl\ndef cronstable_services(): yield ServiceProvider(name='no', factory='other:refuse')",
    "broken plugin": "refuse()",
}
OWNER = """
@hookimpl
def cronstable_config_fragments():
    yield ConfigFragment(id="urn:owner", schemas={"jobs[].owner": {"type": "string", "examples": ["ops"]}})
"""
JOB = "jobs:\n  - {name: a, command: x, schedule: '@daily', onFailure: {retry: {maximumRetries: 0}}%s}"


def check_notifier():
    harness = NotifierHarness("room", "url: http://${RECEIVER}/")
    anyio.run(getattr(NotifierContract(), find_check(NotifierContract, "every_event")), harness)


def check_validator(job=JOB):
    harness = ValidatorHarness("tested", job % "" + "  # problem: needs a timeout")
    for word in ("marked", "unchanged"):
        anyio.run(getattr(ValidatorContract(), find_check(ValidatorContract, word)), harness)


def check_rule(job=JOB):
    assert [*load_rule("gate", job % ", executionTimeout: 5").scopes] == ["a"]


each_contract = pytest.mark.parametrize("check", [check_notifier, check_validator, check_rule])


@pytest.fixture(autouse=True)
def tested(install):
    """The tested plugin's own validator would refuse the job of the notifier contract."""
    install("tested", HEAD + TESTED)


@each_contract
@pytest.mark.parametrize("other", OTHERS)
def test_another_plugin_fails_no_contract(install, check, other):
    install("other", HEAD + OTHERS[other])
    check()


@pytest.mark.parametrize("check", [check_validator, check_rule])
def test_a_harness_may_use_and_require_another_plugin(install, check):
    install("other", HEAD + OWNER + OTHERS["validator of files"])
    check("requiredPlugins: [other]\n" + JOB % ", owner: ops%s")


def test_the_validator_of_a_rules_own_plugin_still_counts():
    with pytest.raises(ValueError, match="needs a timeout"):
        load_rule("gate", JOB % "")


@each_contract
def test_a_plugin_that_claims_the_same_names_can_be_disabled(install, monkeypatch, check):
    install("other", HEAD + TESTED)
    with pytest.raises((AssertionError, ValueError), match="only one plugin can provide it"):
        check()
    monkeypatch.setenv("CRONSTABLE_DISABLED_PLUGINS", "other")
    check()


@each_contract
def test_a_plugin_that_the_site_has_disabled_is_tested_all_the_same(monkeypatch, check):
    monkeypatch.setenv("CRONSTABLE_DISABLED_PLUGINS", "tested")
    check()
