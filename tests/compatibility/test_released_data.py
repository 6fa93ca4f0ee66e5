"""Tests that the data written by release e49558c still opens. ``record.sh`` recorded it; never edit ``data/``."""

import json
import logging
import shutil
from pathlib import Path
from urllib.parse import unquote

import anyio
import pytest
from click.testing import CliRunner

from cronstable.api import ConfiguredStore
from cronstable.model.runs import Outcome, RunKey, Trigger
from cronstable.testing.clock import run_virtual
from cronstable_daemon.cli.state.commands import state_command
from cronstable_daemon.engine.claims.rules import records as claim_records
from cronstable_daemon.engine.gate.rules import pauses
from cronstable_daemon.engine.missed.rules import missed
from cronstable_daemon.engine.recovery import old_streams
from cronstable_daemon.engine.retry.rules import records as retry_records
from cronstable_daemon.engine.schedule.rules import reboot
from cronstable_daemon.engine.state.rules import counters, records, retention
from tests.compatibility.replay import CONFIG, ReleasedNode
from tests.daemons import Fleet

pytestmark = pytest.mark.slow

HERE = Path(__file__).parent
FIRST_TICK, LAST_TICK = 1798162382, 1798162392
LAST_FENCE = 1798162386
RETRY_DUE = 1798165980.84221


@pytest.fixture(autouse=True)
def working_copy(memory_path, monkeypatch):
    monkeypatch.chdir(shutil.copytree(HERE / "data", memory_path / "data"))
    shutil.copy(HERE / CONFIG, CONFIG)


def read_streams(prefix=""):
    """Return the decoded records by stream name, read through the filesystem store."""
    configured = ConfiguredStore(CONFIG)

    async def read():
        async with configured.open(logging.getLogger()) as (store, _):
            names = await store.streams(prefix)
            return {name: [records.decode(record.data) for record in await store.read(name)] for name in names}

    return anyio.run(read)


def read_stream(name):
    return read_streams(name)[name]


def read_released_json():
    """Return the released records by stream name, read without cronstable."""
    return {
        unquote(folder.name): [
            json.loads(path.read_bytes().splitlines()[0])["data"] for path in sorted(folder.iterdir())
        ]
        for folder in (HERE / "data/state/default/records").iterdir()
    }


def read_claims():
    paths = sorted(Path("election/default/claims/cluster%2Fleader").glob("0*"))
    return [claim_records.decode(path.read_bytes()) for path in paths]


def decode_marker(row):
    return reboot.Marker(row["host"], reboot.Boot(row["bootId"], None), row["jobDigest"], row["at"])


def run_daemon(wall, seconds):
    """Run a daemon in virtual time, and return the fake processes that it started."""
    fleet = Fleet(at=wall)
    fleet.node_class = ReleasedNode

    async def main():
        async with fleet.running():
            await (await fleet.start("node-a", wait=seconds)).stop()

    run_virtual(main)
    return fleet.starts


def test_the_store_returns_every_record():
    streams = read_streams()
    assert len(streams) == 21
    assert streams == read_released_json()
    result = CliRunner().invoke(state_command, ["check", "-c", CONFIG])
    assert result.exit_code == 0, result.output


def test_the_backup_restores_every_record():
    shutil.rmtree("state")
    result = CliRunner().invoke(state_command, ["restore", "-c", CONFIG, "backup.jsonl"])
    assert result.exit_code == 0, result.output
    assert read_streams() == read_released_json()


def test_a_new_backup_has_the_released_bytes():
    result = CliRunner().invoke(state_command, ["backup", "-c", CONFIG, "new.jsonl"])
    assert result.exit_code == 0, result.output
    assert Path("new.jsonl").read_bytes() == Path("backup.jsonl").read_bytes()


@pytest.mark.parametrize(
    ("prefix", "round_trip"),
    [
        ("runs/", lambda row: records.encode_run(records.decode_run("job", row), "another-node")),
        ("retries/", lambda row: retry_records.encode(retry_records.decode(row))),
        ("catchup/", lambda row: missed.Checkpoint.decode(row).encode(row["at"])),
        ("counters/", lambda row: counters.encode_counters(counters.decode_counters(row))),
        ("manifests/", lambda row: retention.decode_manifest(row).encode()),
        ("reboot/", lambda row: decode_marker(row).encode()),
    ],
)
def test_records_round_trip_unchanged(prefix, round_trip):
    rows = [row for stream in read_streams(prefix).values() for row in stream]
    assert rows
    assert [records.decode(records.encode(round_trip(row))) for row in rows] == rows


def test_runs_and_skips_keep_their_values():
    run = records.decode_run("failing", read_stream("runs/failing")[0])
    assert run.key == RunKey("efbcbd24ee544c79", "failing", None, 0, Trigger.MANUAL)
    assert (run.outcome, run.exit_code, run.node) == (Outcome.FAILURE, 3, "node-a")
    assert (run.started_at, run.finished_at) == (1798162380.8354359, 1798162380.8417428)
    skip = records.decode_run("paused", read_stream("runs/paused")[0])
    assert (skip.outcome, skip.skip_reason, skip.key.scheduled_at) == (Outcome.SKIPPED, "paused", FIRST_TICK)


def test_the_pause_keeps_its_values():
    _, (pause,) = pauses.replay(read_stream("paused/paused"))
    assert (pause.since, pause.until) == (1798162380.6278517, 1798169580.6278517)
    assert (pause.note, pause.by, pause.channel) == ("maintenance", "anonymous", "api")


def test_archived_output_keeps_its_text():
    (row,) = read_stream("logs/greet")
    assert (row["stdout"], row["stderr"]) == ("grüße\n", "warning\n")


def test_only_the_interrupted_run_is_open():
    streams = read_streams("inflight/")
    (run,) = [run for name, rows in streams.items() for run in old_streams.find_open_runs(name.split("/")[1], rows)]
    assert run.key == RunKey("d7071ee05724b9c8", "slow", None, 0, Trigger.MANUAL)
    assert (run.daemon.host, run.daemon.process[0]) == ("node-a", 22831)
    assert (run.process[0], run.started_at) == (23025, 1798162391.6154747)


def test_the_claim_log_keeps_its_fences_skips_and_run_ids():
    claims = read_claims()
    assert [claim.head.fence for claim in claims] == [1798162376] * 3 + [LAST_FENCE] * 5
    skips = [(skip.job, skip.at, skip.reason) for claim in claims for skip in claim.skips]
    assert skips == [("paused", at, "paused") for at in range(FIRST_TICK, LAST_TICK + 1, 2)]
    run_ids = {start.at: claim.derive_run_id(index) for claim in claims for index, start in enumerate(claim.starts)}
    assert run_ids == {row["scheduledAt"]: row["runId"] for row in read_stream("runs/tick")}


def test_a_daemon_waits_for_the_released_lease_and_continues_the_claim_log():
    lease = json.loads(Path("election/default/leases/cluster%2Fleader.lease").read_bytes())
    released = read_claims()
    ticks = [run for run in run_daemon(LAST_TICK + 1, 24) if run.key.job == "tick"]

    expected = list(range(LAST_TICK + 2, LAST_TICK + 25, 2))
    assert sorted(run.key.scheduled_at for run in ticks) == expected
    assert ticks[0].when > lease["expiresAt"]
    added = [claim for claim in read_claims() if claim not in released]
    assert sorted(start.at for claim in added for start in claim.starts) == expected
    assert min(claim.head.fence for claim in added) > LAST_FENCE


def test_a_daemon_resumes_the_released_state():
    runs = run_daemon(RETRY_DUE - 20, 22)

    (retry,) = [run for run in runs if run.key.job == "failing"]
    assert retry.key.attempt == 1
    assert retry.when == pytest.approx(RETRY_DUE, abs=0.5)
    assert "paused" not in {run.key.job for run in runs}
    assert [run.key.trigger for run in runs if run.key.job == "missed"].count(Trigger.CATCHUP) == 1
    assert [(row["runId"], row["outcome"]) for row in read_stream("runs/slow")] == [("d7071ee05724b9c8", "unknown")]
    counts = counters.decode_counters(read_stream("counters/node-a/15")[-1])["failing"]
    assert (counts.failure, counts.success) == (1, 1)
