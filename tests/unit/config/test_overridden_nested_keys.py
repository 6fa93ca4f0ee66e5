"""A plugin keeps a key that a later release has added to a built-in section."""

import pytest

from cronstable.api import ConfigFragment, hookimpl
from cronstable.model.job import get_alert_policy
from cronstable.plugin import manager
from cronstable.plugin.discovery import DiscoveredPlugin


@pytest.fixture
def load_with_key(load_files, monkeypatch):
    def load(path, text):
        class Old:
            @hookimpl
            def cronstable_config_fragments(self):
                yield ConfigFragment(id="urn:old", schemas={path: {"examples": ["x"]}})

        info = manager.PluginInfo("old", "old", "1", "old", builtin=False)
        monkeypatch.setattr(manager, "discover", lambda *_: [DiscoveredPlugin(info, namespace=Old())])
        return type(load_files)(load_files.directory, manager.load_plugins({}))(text).config

    return load


@pytest.mark.parametrize(("below", "value"), [("", 600), ("", "10m"), (".unit", {"unit": "day"})])
def test_alerts_stay_on_and_are_not_grouped(load_with_key, below, value):
    alert = {"groupInterval": value, "afterFailures": 3}
    text = f"jobs: [{{name: a, command: a, schedule: '@daily', alert: {alert}}}]"
    (job,) = load_with_key(f"jobs[].alert.groupInterval{below}", text).jobs
    assert job.options.raw["alert"] == alert
    policy = get_alert_policy(job.options)
    assert (policy.group_interval, policy.after_failures) == (0, 3)


@pytest.mark.parametrize("key", ["minDuration", "minNodes"])
def test_a_key_below_a_number_of_notify_keeps_the_name(load_with_key, key):
    assert load_with_key(f"notify.{key}.unit", f"notify: {{{key}: {{unit: day}}}}") is not None


@pytest.mark.parametrize("path", ["sharedDefaults", "sharedDefaults.killTimeout"])
def test_shared_defaults_of_a_plugin_reach_no_job(load_with_key, path):
    config = load_with_key(path, "sharedDefaults: {killTimeout: 7}\njobs: [{name: a, command: a, schedule: '@daily'}]")
    assert config.jobs[0].options.kill_timeout == 30
    assert config.sections["sharedDefaults"] == {"killTimeout": 7}


def test_the_daemon_has_no_window_if_a_plugin_keeps_the_key(load_with_key):
    state = load_with_key("state.catchUpWindow", "state: {backend: memory, catchUpWindow: 600}").state
    assert (state.section["catchUpWindow"], state.catch_up_window) == (600, 0)
