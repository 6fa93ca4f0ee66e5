"""A first-party notifier or state store yields its name to a third-party plugin that had it first."""

import pytest

from cronstable.plugin import hints
from cronstable.plugin.manager import load_plugins

NOTIFIER = """
    from cronstable.api import NotifierBackend, hookimpl

    @hookimpl
    def cronstable_notifiers():
        yield NotifierBackend(name="apprise", factory="somewhere:make")
"""


def test_a_plugin_keeps_the_notifier_name_apprise(install, monkeypatch):
    # The installed distribution would shadow a temporary one of the same name.
    monkeypatch.setattr(hints, "PROVIDERS", {**hints.PROVIDERS, (hints.NOTIFIER, "apprise"): "first-party"})
    install("first-party", NOTIFIER)
    assert load_plugins({}).notifiers["apprise"].plugin.distribution == "first-party"
    install("acme-chat", NOTIFIER)
    plugins = load_plugins({})
    assert plugins.notifiers["apprise"].plugin.distribution == "acme-chat"
    assert list(plugins.list_warnings()) == []


def test_a_plugin_keeps_the_notifier_name_mailto(install):
    install("acme-mail", NOTIFIER.replace("apprise", "mailto"))
    plugins = load_plugins({})
    assert [plugins.notifiers[name].plugin.builtin for name in ("mailto", "mail")] == [False, True]
    assert list(plugins.list_warnings()) == []


STORE = """
    from cronstable.api import StateStoreBackend, hookimpl

    @hookimpl
    def cronstable_state_stores():
        yield StateStoreBackend(name="redis", factory="somewhere:make")
"""
KEY = """
    from cronstable.api import ConfigFragment, hookimpl

    @hookimpl
    def cronstable_config_fragments():
        yield ConfigFragment(id="acme", schemas={"state.redis": {"type": "boolean"}})
"""


@pytest.mark.parametrize(("code", "owners"), [(STORE, ["acme-store"]), (KEY, [])], ids=["store", "key"])
def test_a_plugin_keeps_the_state_store_redis_or_its_key(install, monkeypatch, code, owners):
    assert hints.PROVIDERS[hints.STATE_STORE, "redis"] == "cronstable-redis"
    monkeypatch.setattr(hints, "PROVIDERS", {**hints.PROVIDERS, (hints.STATE_STORE, "redis"): "first-party"})
    install("first-party", STORE)
    install("acme-store", code)
    plugins = load_plugins({})
    assert [store.plugin.distribution for name, store in plugins.state_stores.items() if name == "redis"] == owners
    assert list(plugins.list_warnings()) == []


RUNNER = """
    from cronstable.api import RunnerBackend, hookimpl

    @hookimpl
    def cronstable_runners():
        schema = {"$id": f"urn:{__name__}", "type": "object", "additionalProperties": False, "examples": [{}]}
        yield RunnerBackend(name="docker", factory="somewhere:make", schema=schema)
"""


@pytest.mark.parametrize(
    ("code", "owners"), [(RUNNER, ["acme"]), (KEY.replace("state.redis", "jobs[].docker"), [])], ids=["runner", "key"]
)
def test_a_plugin_keeps_the_job_key_docker(install, monkeypatch, code, owners):
    monkeypatch.setattr(hints, "PATHS", {**hints.PATHS, "jobs[].docker": "first-party"})
    install("first-party", RUNNER)
    install("acme", code)
    plugins = load_plugins({})
    assert [runner.plugin.distribution for name, runner in plugins.runners.items() if name == "docker"] == owners
    assert list(plugins.list_warnings()) == []


LOG_STORE = """
    from cronstable.api import LogStoreBackend, hookimpl

    @hookimpl
    def cronstable_log_stores():
        schema = {"$id": f"urn:{__name__}", "type": "object", "additionalProperties": False, "examples": [{}]}
        yield LogStoreBackend(name="files", factory="somewhere:make", section="logs", schema=schema)
"""


@pytest.mark.parametrize("key", ["logs", "logs.level"])
def test_a_plugin_keeps_the_key_logs(install, monkeypatch, key):
    monkeypatch.setattr(hints, "PATHS", {**hints.PATHS, "logs": "first-party"})
    install("first-party", LOG_STORE)
    assert list(load_plugins({}).log_stores) == ["files"]
    install("acme", KEY.replace("state.redis", key))
    plugins = load_plugins({})
    assert (dict(plugins.log_stores), list(plugins.list_warnings())) == ({}, [])
