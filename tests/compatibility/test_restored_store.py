"""Opens what each release since 2.7 keeps of a restore: the node's file, the forgotten period and the actions.

Two nodes ran the jobs of one night, and then their store was restored from a backup. Never edit ``data/``.
"""

import json
import sys
from pathlib import Path

import anyio
import pytest

from cronstable.system.node_files import StateDirectoryFiles
from tests.audits import ask
from tests.compatibility.recording import run_release
from tests.compatibility.replay import list_repeats, open_store, read_actions, run_daemon, run_state_command
from tests.compatibility.stores import load_files
from tests.daemons import Fleet
from tests.integration.daemon import wait_until


@pytest.fixture(params=["release_2_7", *list_repeats("2.8.0")])
def released(request):
    """CI also takes 2.7, because the node's file has changed since."""
    return json.loads((Path(__file__).with_name(request.param) / "data/restore.json").read_bytes())


@pytest.fixture
def store(released, memory_path, free_ports):
    with open_store("directory", memory_path, free_ports) as store:
        store.write_config(released["config"])
        yield store


@pytest.mark.integration
@pytest.mark.skipif(sys.platform != "linux", reason="the recorded path of the configuration needs /proc")
def test_a_real_daemon_finds_the_nodes_file_and_notices_the_restore(released, store, monkeypatch):
    store.load(released["restored"]["contents"])
    load_files(released["restored"]["home"])
    monkeypatch.setenv("HOME", str(Path("home").absolute()))
    monkeypatch.delenv("XDG_STATE_HOME")
    store.sections["cluster"]["filesystem"]["ttl"] = 9  # With less, requests time out on a busy machine.
    with run_release(sys.executable, store, released["config"], file=released["config_path"]):
        wait_until(Path("told").exists, 60, "the message store_rollback")
    recorded = [path for path in map(Path, released["restored"]["home"]) if path.match(".node-*")]
    assert [*Path("home").rglob(".node-*")] == recorded


@pytest.mark.parametrize("has_file", [True, False])
def test_only_the_nodes_file_keeps_the_forgotten_night_from_being_repeated(released, store, has_file):
    store.load(released["restored"]["contents"])
    if has_file:
        load_files(released["restored"]["home"])
    fleet = Fleet(at=released["restored"]["at"] + 1)
    fleet.disks["node-a"] = StateDirectoryFiles(
        {"XDG_STATE_HOME": str(Path("home/.local/state").absolute())}, released["config_path"]
    )
    run_daemon("directory", fleet, lambda _: anyio.sleep(45))
    assert [message.event for message in fleet.messages] == (["store_rollback"] if has_file else [])
    assert sorted(start.job for start in fleet.starts) == ([] if has_file else ["cleanup", "nightly"])


def test_a_daemon_shows_the_actions_the_forgotten_period_and_the_work_to_check(released, store):
    store.load(released["contents"])
    (problem,) = released["actions"]["problems"]
    assert "may have forgotten the actions" in problem
    assert [each["cause"] for each in released["audit"]["undone"]] == ["fate-unknown"] * 2

    async def scenario(node):
        await anyio.sleep(15)
        assert await read_actions(node) == released["actions"]
        # Only the text for people has changed since.
        undone = [
            {**each, "text": each["text"].replace("unknown: ", "may have run: ")}
            for each in released["audit"]["undone"]
        ]
        assert (await ask(node, "/audit", {"from": released["due"]}))["undone"] == undone

    run_daemon("directory", fleet := Fleet(at=released["ended"] + 1), scenario)
    assert (fleet.starts, fleet.messages) == ([], [])
    run_state_command("check")


@pytest.mark.parametrize("has_record", [True, False])
def test_only_the_stored_period_keeps_a_later_node_from_repeating_its_night(released, store, has_record):
    store.load(released["contents"])
    if not has_record:
        Path("store/state/default/docs/forgotten.json").unlink()
    run_daemon("directory", fleet := Fleet(at=released["ended"] + 1), lambda _: anyio.sleep(45), "node-b")
    assert [start.job for start in fleet.starts] == ([] if has_record else ["cleanup"])
