"""Which daemons get the default store, which deployment of it, and how commands find that."""

import fcntl
import json
import logging
import os

import pytest
from click.testing import CliRunner

from cronstable.configured_store import ConfiguredStore
from cronstable.plugin.errors import InvalidSettings
from cronstable.plugin.manager import load_plugins
from cronstable.system import node_files
from cronstable_daemon.cli.loading import load_once
from cronstable_daemon.cli.state.commands import state_command
from cronstable_daemon.lifecycle.identity import list_daemon_names
from cronstable_daemon.loading.loaders import create_loader
from cronstable_daemon.start.default_store import DefaultStore
from cronstable_daemon.system.directory_names import DirectoryNames

PLUGINS = load_plugins({})
NEEDS_STORE = {"onMissed": "run-once", "concurrencyPolicy": "Forbid", "concurrencyScope": "cluster"}


class Machine:
    """Loads files as a starting daemon does. The daemon counts as running until ``stop``."""

    def __init__(self, folder):
        self.folder, self.directory, self._running = folder, folder / "lib", []

    def write(self, jobs="a", file="c.yaml", keys=None, **sections):
        listed = [{"name": name, "command": "true", "schedule": "@daily", **(keys or {})} for name in jobs]
        (self.folder / file).write_text(json.dumps({"jobs": listed, **sections}))
        return str(self.folder / file)

    def start(self, path):
        store = DefaultStore(path, os.environ, logging.getLogger("test"))
        read = create_loader(path, PLUGINS, keep_going=True, locate_store=store.locate)
        self._running.append(store)
        self.store = store
        self.reload = lambda: store.load(read)
        return self.reload()

    def deploy(self, *arguments, **keys):
        """Write a file, start a daemon on it, and return its deployment."""
        return self.start(self.write(*arguments, **keys)).config.state.settings.deployment

    def stop(self):
        for store in self._running:
            if store._file is not None:
                store._file.close()


@pytest.fixture
def machine(tmp_path, monkeypatch):
    machine = Machine(tmp_path)
    monkeypatch.setenv("STATE_DIRECTORY", f"{machine.directory}:/other")
    yield machine
    machine.stop()


def find_location(path):
    result = CliRunner().invoke(state_command, ["info", "-c", path, "--json"])
    return json.loads(result.output)["location"] if result.exit_code == 0 else result.output


def test_it_is_the_store_that_a_written_section_with_its_path_has(machine):
    default = machine.start(machine.write()).config
    written = machine.start(machine.write(state={"path": str(machine.directory / "state")})).config
    assert (default.state.is_default, written.state.is_default) == (True, False)
    assert (default.state.settings, default.job_set_id) == (written.state.settings, written.job_set_id)


def test_a_cluster_gets_none(machine):
    path = machine.write(cluster={"backend": "filesystem", "filesystem": {"path": str(machine.folder)}})
    assert machine.start(path).config.state is None
    assert "has no state section" in find_location(path)
    assert not (machine.directory / "state").exists()


@pytest.mark.parametrize(("value", "warnings"), [("", 0), ("lib", 1), (":/lib", 1), ("{}/c.yaml/lib", 1)])
def test_without_a_usable_directory_the_daemon_runs_and_is_told_once(machine, monkeypatch, caplog, value, warnings):
    monkeypatch.setenv("STATE_DIRECTORY", value.format(machine.folder))
    for result in (machine.start(machine.write(keys={"onMissed": "run-all"})), machine.reload()):
        assert result.config.state is None
        assert any("without a `state` section" in finding.message for finding in result.findings)
    assert caplog.text.count("this daemon has no state store") == warnings


def test_a_store_with_data_is_not_given_up(machine):
    (machine.directory / "state/default").mkdir(parents=True)
    (machine.directory / "state/default.owner").mkdir()  # Even root cannot write it.
    assert machine.deploy() == "default"


@pytest.mark.parametrize("text", ["state: {path: [}", "state: {path: /x, maxRunsPerJob: many}", None])
def test_a_section_with_errors_does_not_fall_back_to_it(machine, text):
    (machine.folder / "d").mkdir()
    machine.write(file="d/jobs.yaml")
    section = machine.folder / "d/state.yaml"
    section.write_text("state: {path: /x}")
    machine.start(str(machine.folder / "d"))
    section.unlink()
    if text is None:
        section.symlink_to(section)
    else:
        section.write_text(text)
    assert machine.start(str(machine.folder / "d")).config is None


@pytest.mark.parametrize("second_file", ["c.yaml", "other.yaml"], ids=["containers", "services"])
def test_daemons_with_other_jobs_keep_their_own_deployments_in_any_order(machine, second_file):
    assert [machine.deploy("abx"), machine.deploy("cdx", second_file)] == ["default", "default-2"]
    machine.stop()
    assert [machine.deploy("cex", second_file), machine.deploy("ax")] == ["default-2", "default"]
    assert find_location(machine.write("ce", second_file)) == str(machine.directory / "state/default-2")


@pytest.fixture
def deploy_with(machine, monkeypatch):
    def deploy(value, jobs="abc", file="c.yaml"):
        monkeypatch.setenv("VALUE", value)
        return machine.deploy(jobs, file, keys={"command": "bill $VALUE"})

    return deploy


def leave_two_deployments(machine, deploy_with):
    """Do what release 3.0 did for two daemons that differ only in a variable."""
    deploy_with("two")
    machine.stop()
    (machine.directory / "state/default.owner").rename(machine.directory / "two")
    deploy_with("one")
    machine.stop()
    (machine.directory / "two").rename(machine.directory / "state/default-2.owner")


def test_tenants_that_have_their_deployments_keep_them_through_an_edit(machine, deploy_with):
    leave_two_deployments(machine, deploy_with)
    assert [deploy_with("two"), deploy_with("one")] == ["default-2", "default"]
    machine.stop()
    assert [deploy_with("two", "abcd"), deploy_with("one", "abcd")] == ["default-2", "default"]


@pytest.mark.parametrize("is_stopped", [True, False])
@pytest.mark.parametrize(("last", "expected"), [("one", "default"), ("two", "default-2")])
def test_of_equal_deployments_a_new_variable_continues_the_last_used(machine, deploy_with, last, expected, is_stopped):
    leave_two_deployments(machine, deploy_with)
    for file in machine.directory.glob("state/*.owner"):
        os.utime(file, (0, 0))
    deploy_with(last)
    if is_stopped:
        machine.stop()
    assert deploy_with("three") == expected


@pytest.mark.parametrize("is_stopped", [True, False])
@pytest.mark.parametrize(
    ("old", "new", "file"),
    [("abc", "abc", "c.yaml"), ("a", "abcd", "c.yaml"), ("abcd", "d", "c.yaml"), ("ab", "ac", "moved.yaml")],
)
def test_a_new_variable_is_no_new_tenant(machine, deploy_with, old, new, file, is_stopped):
    assert [deploy_with("1", "xyz"), deploy_with("1", old)] == ["default", "default-2"]
    if is_stopped:
        machine.stop()
    assert deploy_with("2", new, file) == "default-2"


def test_a_common_job_that_never_starts_by_itself_joins_no_services(machine):
    def deploy(name):
        jobs = [{"name": name, "schedule": "@daily"}, {"name": "test-alert", "schedule": "@manual"}]
        (machine.folder / "c.yaml").write_text(json.dumps({"jobs": [job | {"command": "true"} for job in jobs]}))
        return machine.start(str(machine.folder / "c.yaml")).config.state.settings.deployment

    assert [deploy("charge"), deploy("report")] == ["default", "default-2"]


def test_a_standby_writes_the_owner_file_only_when_it_takes_over(machine, deploy_with):
    file = machine.directory / "state/default.owner"
    deploy_with("1")
    old, before = machine.store, file.read_bytes()
    deploy_with("2")
    assert (machine.store.take(), file.read_bytes()) == (True, before)
    old.release()
    assert machine.store.take()
    assert json.loads(file.read_bytes()).keys() == json.loads(before).keys()
    assert file.read_bytes() != before


def test_a_daemon_of_the_last_release_is_awaited_until_it_exits(machine):
    machine.deploy()
    machine.stop()
    with open(machine.directory / "state/default.owner") as released:
        fcntl.flock(released, fcntl.LOCK_SH)
        assert (machine.deploy("ab"), machine.store.take()) == ("default", False)
    assert machine.store.take()


def test_a_container_without_the_written_section_of_the_last_one_continues_its_data(machine):
    directory, names = machine.directory / "state", DirectoryNames()
    directory.mkdir(parents=True)
    path = machine.write(state={"path": str(directory)})
    held = list_daemon_names(machine.start(path).config, path=path, hostname="old", environ={})
    names.take(held.directory, held.in_directory)
    assert machine.deploy() == "default"
    names.release()


@pytest.mark.parametrize(
    ("jobs", "file", "expected"),
    [("z", "c.yaml", "default"), ("a", "moved.yaml", "default"), ("z", "o.yaml", "default-2")],
)
def test_an_edit_or_a_move_keeps_the_deployment(machine, jobs, file, expected):
    machine.deploy()
    machine.stop()
    assert machine.deploy(jobs, file) == expected


def test_a_container_that_starts_before_the_last_one_stops_continues_its_data(machine):
    assert [machine.deploy("abc"), machine.deploy("abcd")] == ["default", "default"]


def test_the_data_of_a_running_daemon_with_a_written_section_stays_its_own(machine):
    directory, names = machine.directory / "state", DirectoryNames()
    directory.mkdir(parents=True)
    machine.start(machine.write(state={"path": str(directory)}))
    reload_first = machine.reload
    assert names.take(str(directory), ["a"]) is None
    assert machine.deploy("z", "other.yaml") == "default-2"
    machine.write()
    assert reload_first().config.state.settings.deployment == "default"
    names.release()


def test_a_damaged_owner_file_loses_no_data(machine):
    machine.deploy()
    machine.stop()
    (machine.directory / "state/default.owner").write_bytes(b"\0" * 500)
    assert machine.deploy() == "default"
    assert json.loads((machine.directory / "state/default.owner").read_text())


def test_a_daemon_that_a_person_starts_beside_the_service_is_a_second_daemon(machine, monkeypatch):
    path = machine.write()
    service = machine.start(path).config
    monkeypatch.delenv("STATE_DIRECTORY")
    by_hand = machine.start(path).config
    names = [list_daemon_names(each, path=path, hostname="a", environ={}) for each in (service, by_hand)]
    assert by_hand.state is None
    assert names[0].on_machine == names[1].on_machine


def test_commands_outside_the_service_assume_its_store(machine, monkeypatch):
    monkeypatch.delenv("STATE_DIRECTORY")
    monkeypatch.setattr(node_files, "SERVICE_DIRECTORY", str(machine.directory))
    path = machine.write(keys=NEEDS_STORE)
    assert load_once(path).findings == ()
    assert not machine.directory.exists()
    with monkeypatch.context() as of_service:
        of_service.setenv("STATE_DIRECTORY", str(machine.directory))
        machine.start(path)
    assert find_location(path) == str(machine.directory / "state/default")
    assert "has no state section" in find_location(machine.write("z", "unrelated.yaml"))


def test_a_new_volume_can_take_a_backup_before_the_first_start(machine):
    machine.directory.mkdir()
    assert find_location(machine.write()) == str(machine.directory / "state/default")


def test_programs_such_as_once_need_a_written_section(machine):
    machine.deploy()
    with pytest.raises(InvalidSettings, match="has no state section"):
        ConfiguredStore(machine.write())
