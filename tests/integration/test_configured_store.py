"""``ConfiguredStore`` reads only the ``state`` section, and what ``cronstable-once`` stores survives maintenance."""

import logging
import time
from datetime import UTC, datetime

import anyio
import pytest
from click.testing import CliRunner
from cronstable_once import Once

from cronstable.api import ConfiguredStore, InvalidSettings, StoreUnavailable
from cronstable_daemon.cli.state.commands import state_command
from cronstable_daemon.engine.state.rules.records import encode
from cronstable_daemon.engine.state.rules.retention import MANIFEST_INTERVAL, Manifest

DAEMON = """
jobs:
  - {name: a, command: "true", schedule: "@daily", user: nobody-of-this-name, env_file: /no/such.env}
  - {name: b, command: "true", schedule: "${UNSET_SCHEDULE}", keyOfAMissingPlugin: 1}
web: {listen: ["http://127.0.0.1:8080"], authToken: {fromFile: /no/such/token}}
"""


def use(path, work):
    async def main():
        async with ConfiguredStore(path).open(logging.getLogger()) as opened:
            return await work(*opened)

    return anyio.run(main)


async def locate(store, info):
    return info.location


def test_the_rest_of_a_daemons_files_is_ignored(tmp_path):
    (tmp_path / "a.yaml").write_text(f"{DAEMON}state: {{path: {tmp_path}/store, slotTtlSeconds: 1m}}\n")
    (tmp_path / "broken.yaml").write_text("state: [")
    (tmp_path / "unreadable.yaml").symlink_to("missing")
    (tmp_path / "jobs.crontab").write_text("nonsense with state\n")
    assert use(tmp_path, locate) == f"{tmp_path}/store/default"
    assert (ConfiguredStore(tmp_path).slot_ttl, ConfiguredStore(tmp_path).gc_grace) == (60, 604_800)


def test_the_section_may_be_included_and_use_variables_and_anchors(tmp_path, monkeypatch):
    monkeypatch.setenv("PLACE", str(tmp_path))
    (tmp_path / "a.yaml").write_text('include: [a.yaml, missing.yaml, "${PLACE}/_store.yaml"]\n')
    (tmp_path / "b.yaml").write_text("include: [_store.yaml]\n")
    (tmp_path / "_store.yaml").write_text('cluster: {filesystem: &it {path: "${PLACE}/store"}}\nstate: *it\n')
    assert use(tmp_path, locate) == f"{tmp_path}/store/default"


@pytest.mark.parametrize(
    ("files", "message"),
    [
        ({}, "has no state section"),
        ({"a": DAEMON}, "has no state section"),
        ({"a": "state: ["}, r"a\.yaml:\d+:\d+"),
        ({"a": "include: [missing.yaml]"}, r"missing\.yaml  cannot be read"),
        (
            {"a": f"{DAEMON}state:\n  path: x\n  slotTtlSeconds: 1\n"},
            r"used:\n\S+a\.yaml:8:3  state\.slotTtlSeconds .*$",
        ),
        ({"a": "state: {path: x}", "b": "state: {path: y}"}, "it can be given once"),
        ({"a": "state: {path: '${UNSET_PATH}'}"}, "UNSET_PATH is not set"),
        ({"a": "state: {backend: memory}"}, "exists only inside its daemon"),
    ],
)
def test_a_mistake_that_concerns_the_store_is_reported(tmp_path, files, message):
    for name, text in files.items():
        (tmp_path / f"{name}.yaml").write_text(text)
    with pytest.raises(InvalidSettings, match=message):
        ConfiguredStore(tmp_path)


def test_a_store_that_cannot_open_raises(tmp_path):
    (tmp_path / "a.yaml").write_text("state: {path: /dev/null/x}")
    with pytest.raises(StoreUnavailable, match="Not a directory"):
        use(tmp_path, locate)


def test_a_claim_survives_garbage_collection_a_repair_and_a_restore(tmp_path):
    source, target, backup = tmp_path / "source.yaml", tmp_path / "target.yaml", tmp_path / "backup"
    for path in (source, target):
        path.write_text(f"state: {{path: {path.with_suffix('')}}}\n")

    def call(config):
        with Once(config)("billing", scheduled_at=datetime(2020, 1, 1, tzinfo=UTC), no_overlap=True) as run:
            return run

    def maintain(command, config, *arguments):
        result = CliRunner().invoke(state_command, [command, "-c", str(config), *map(str, arguments)])
        assert result.exit_code == 0, result.output
        return result.output

    async def add_a_daemons_records(store, info):
        await store.append("runs/billing", encode({"finishedAt": 5.0}))
        for age in range(40, -1, -1):
            manifest = Manifest("node", "id", frozenset(), time.time() - age * MANIFEST_INTERVAL)
            await store.append("manifests/node", encode(manifest.encode()))

    assert call(source)
    use(source, add_a_daemons_records)
    assert maintain("gc", source) == "dropped  runs/billing\n1 stream dropped\n"
    assert maintain("check", source, "--repair") == "no damage\n"
    maintain("backup", source, backup)
    maintain("restore", target, backup)
    assert (call(source), call(target)) == (None, None)
