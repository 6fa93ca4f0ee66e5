"""This project's plugins keep their names and keys, and another plugin is told what to rename."""

import pytest

from cronstable.config.schema import compose
from cronstable.plugin import hints
from cronstable.plugin.manager import load_plugins

HEADER = """from cronstable.api import *
SCHEMA = {"$id": f"urn:{__name__}", "type": "object", "additionalProperties": False, "examples": [{}]}
"""


def provide(hook, descriptor):
    return f"{HEADER}@hookimpl\ndef cronstable_{hook}():\n    yield {descriptor}\n"


def key(path):
    return provide("config_fragments", f"ConfigFragment(id='urn:acme', schemas={{{path!r}: {{'examples': ['x']}}}})")


def command(name):
    return provide("cli_commands", f"CliCommand(name={name!r}, help='Help.', target='a:b')")


def load_errors():
    plugins = load_plugins({})
    assert compose(plugins).conflicts == ()
    return {health.plugin.name: health.error for health in plugins.health if health.error}


@pytest.mark.parametrize(
    "path",
    [
        "heartbeat",
        "requiredPlugins",
        "sharedDefaults.team",
        "calendars.closed",
        "cluster.neverLead",
        "notify.minNodes.unit",
        "state.catchUpWindow",
        "jobs[].http",
        "jobs[].tags.team",
        "jobs[].except[]",
        "jobs[].alert.groupInterval",
        "jobs[].failsWhen.outputContains",
    ],
)
def test_a_built_in_key_is_refused(install, path):
    install("acme", key(path))
    remedy = "in the plugin, give it a name that begins with 'acme'"
    assert load_errors() == {"acme": f"the configuration key {path!r} belongs to cronstable; {remedy}"}


@pytest.mark.parametrize("path", ["acmeTags", "cluster.acme", "jobs[].tagsOfAcme", "jobs[].alert.acme", "web.acme"])
def test_a_new_key_in_a_built_in_section_is_allowed(install, path):
    install("acme", key(path))
    assert load_errors() == {}


@pytest.mark.parametrize("name", ["health", "status", "import crontab"])
def test_a_built_in_command_is_refused(install, name):
    install("acme", command(name))
    assert load_errors()["acme"].startswith(f"the command {name!r} belongs to cronstable; ")


def test_each_name_to_change_is_listed(install):
    install("acme", command("audit") + provide("notifiers", "NotifierBackend(name='mailto', factory='a:b')"))
    assert load_errors()["acme"] == (
        "the notifier 'mailto' belongs to cronstable; the command 'audit' belongs to cronstable; "
        "in the plugin, give each a name that begins with 'acme'"
    )


NOTIFIER = provide("notifiers", "NotifierBackend(name='apprise', factory='a:b')")
STORE = provide("state_stores", "StateStoreBackend(name='redis', factory='a:b', schema=SCHEMA)")
RUNNER = provide("runners", "RunnerBackend(name='docker', factory='a:b', schema=SCHEMA)")
LOG_STORE = provide("log_stores", "LogStoreBackend(name='files', factory='a:b', section='logs', schema=SCHEMA)")


@pytest.mark.parametrize(
    ("ours", "theirs", "conflict"),
    [
        (NOTIFIER, NOTIFIER, "notifier 'apprise'"),
        (command("once"), command("once"), "command 'once'"),
        (STORE, key("state.redis"), "configuration key 'state.redis'"),
        (RUNNER, key("jobs[].docker"), "configuration key 'jobs[].docker'"),
        (LOG_STORE, key("logs"), "configuration key 'logs'"),
    ],
    ids=["notifier", "command", "store", "runner", "log store"],
)
def test_an_installed_plugin_of_this_project_wins(install, monkeypatch, ours, theirs, conflict):
    # The installed distribution would shadow a temporary one of the same name.
    monkeypatch.setattr(hints, "FIRST_PARTY", {*hints.FIRST_PARTY, "first-party"})
    install("first-party", ours)
    for name in ("acme", "zeta"):  # One loads before ours, and one after it.
        install(name, theirs)
    errors = load_errors()
    assert list(errors) == ["acme", "zeta"]
    assert all(error.startswith(f"the {conflict} belongs to first-party; ") for error in errors.values())
