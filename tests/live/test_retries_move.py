"""Tests retry sequences, cluster slots and boot markers on real daemons that are killed and restarted."""

from __future__ import annotations

import contextlib
import http.client
import json
import os
import signal
import time
from collections import Counter
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from datetime import datetime
from functools import partial
from pathlib import Path
from typing import Any

import pytest

pytestmark = pytest.mark.integration

Fleet = Any
Wait = Callable[[Callable[[], object], float, str], None]
RETRIES = 3
MANUAL = tuple(f"manual-{n}" for n in range(4))
DUE = ("due-0", "due-1")


def send_request(port: int, method: str, path: str) -> tuple[int, Any]:
    connection = http.client.HTTPConnection("127.0.0.1", port, timeout=10)
    try:
        connection.request(method, path)
        answer = connection.getresponse()
        return answer.status, json.loads(answer.read() or b"null")
    finally:
        connection.close()


def read_rows(file: Path) -> list[list[str]]:
    return [line.split() for line in file.read_text().splitlines()] if file.exists() else []


@dataclass
class SharedStore:
    """A store for election and state. ``section(i)`` is node i's YAML, and ``records()`` lists the retry records."""

    section: Callable[[int], str]
    records: Callable[[], Iterable[tuple[str, bytes]]]


KEYS = b"live/state/records/retries"
STATE = "state:\n  backend: {0}\n  slotTtlSeconds: 5\n{1}"


@pytest.fixture
def directory(tmp_path: Path) -> SharedStore:
    """Provide shared directories for the election and the state."""
    for name in ("shared", "state"):
        (tmp_path / name).mkdir()
    lease = f"  backend: filesystem\n  filesystem:\n    path: {tmp_path / 'shared'}\n    ttl: 5\n"
    state = STATE.format("filesystem", f"  path: {tmp_path / 'state'}\n  topology: shared\n")

    def records() -> Iterable[tuple[str, bytes]]:
        for path in (tmp_path / "state").glob("*/records/retries*/*.json"):
            with contextlib.suppress(FileNotFoundError):  # trimmed in between
                yield path.parent.name, path.read_bytes()

    return SharedStore(lambda i: lease + state, records)


@pytest.fixture
def keyspace(etcd: Any) -> SharedStore:
    """Provide an etcd for the election and the state."""
    state = STATE.format("etcd", f"  etcd:\n    endpoints: [{etcd.url}]\n    prefix: live/state\n")
    return SharedStore(lambda i: etcd.section(i) + state, lambda: etcd.pairs(KEYS, KEYS[:-1] + b"t"))


def make_failing_job(name: str, schedule: str) -> str:
    """Return the YAML of a job that records its occurrence and attempt and then fails."""
    return f"""\
  - name: {name}
    command: 'echo "{name} $CRONSTABLE_OCCURRENCE_ID $CRONSTABLE_ATTEMPT $NODE" >> STAMPS; exit 3'
    schedule: "{schedule}"
    clusterPolicy: Leader
    onFailure:
      retry: {{maximumRetries: {RETRIES}, initialDelay: 4, maximumDelay: 4, backoffMultiplier: 1}}
"""


FAILING_JOBS = "".join(
    [make_failing_job(name, "0 0 1 1 *") for name in MANUAL]
    + [make_failing_job(name, "*/20 * * * * * *") for name in DUE]
)


@dataclass(frozen=True)
class RetryRecord:
    """A retry record written at wall time ``at``. ``waits`` is True if the attempt is pending, False if settled."""

    job: str
    host: str
    attempt: int
    waits: bool
    at: float


def read_retry_records(shared: SharedStore, since: float) -> list[RetryRecord]:
    """Return the retry records written at or after ``since``, oldest first."""
    found = []
    for stream, raw in shared.records():
        # Stores add their own prefix or suffix to the JSON.
        data = json.JSONDecoder().raw_decode(raw[raw.index(b"{") :].decode())[0]["data"]
        at = datetime.fromisoformat(data["at"]).timestamp()
        if at >= since and data["kind"] in ("pending", "settled"):
            name = stream.rpartition("retries")[2].replace("%2F", "/").split("/")[1]
            found.append(RetryRecord(name, data["host"], data.get("attempt", 0), data["kind"] == "pending", at))
    return sorted(found, key=lambda record: record.at)


def find_latest_records(shared: SharedStore, since: float, host: str) -> dict[str, RetryRecord]:
    """Return the latest retry record that ``host`` wrote for each job."""
    return {record.job: record for record in read_retry_records(shared, since) if record.host == host}


class Scenario:
    """A fleet, with queries over the stamps and retry records written since ``begin``."""

    def __init__(self, fleet: Fleet, shared: SharedStore, waiting: Wait) -> None:
        self.fleet, self.shared, self.waiting = fleet, shared, waiting
        self.begin()

    def begin(self) -> None:
        self.before, self.since = len(read_rows(self.fleet.stamps)), time.time()

    def list_attempts(self, names: tuple[str, ...], attempt: int) -> list[list[str]]:
        """Return the stamps of the named jobs with an attempt number of at least ``attempt``."""
        return [
            row for row in read_rows(self.fleet.stamps)[self.before :] if row[0] in names and int(row[2]) >= attempt
        ]

    def kill_between_attempts(self) -> tuple[Any, set[str]]:
        """Kill the leader while second retries are pending. Return it and the jobs interrupted during an attempt.

        On a busy machine an attempt can begin just before the kill, which ends its retry sequence. If no sequence was
        left pending, try again.
        """
        for _ in range(10):
            old = self.fleet.wait_for_leader(30)
            self.begin()
            self.waiting(lambda: len(self.list_attempts(DUE, 0)) >= len(DUE), 60, "an occurrence")
            for name in MANUAL:
                assert send_request(old.port, "POST", f"/jobs/{name}/start")[0] == 200
            self.waiting(partial(self.all_at_or_beyond, 2, old), 60, "the second retries")
            if self.all_at(2, old):
                old.send(signal.SIGKILL)
                old.wait(10)
                interrupted = self.find_interrupted(old)
                if len(interrupted) < len(MANUAL):
                    return old, interrupted
                old.start()
            else:
                self.waiting(
                    lambda: len(self.list_attempts(MANUAL, RETRIES)) >= len(MANUAL), 60, "the sequences to end"
                )
            self.fleet.wait_until_whole(60)
        pytest.fail("no retry was pending at the kill in ten tries")

    def all_at(self, attempt: int, node: Any) -> bool:
        found = find_latest_records(self.shared, self.since, node.name)
        return all(name in found and found[name].waits and found[name].attempt == attempt for name in MANUAL)

    def all_at_or_beyond(self, attempt: int, node: Any) -> bool:
        """Return True if all manual jobs wait for ``attempt``, or if any has passed it."""
        found = find_latest_records(self.shared, self.since, node.name)
        beyond = any(record.attempt > attempt for name, record in found.items() if name in MANUAL)
        return beyond or self.all_at(attempt, node)

    def is_complete(self, killed: Any) -> bool:
        """Return True if every manual job has made its last retry or was interrupted by the kill."""
        return {row[0] for row in self.list_attempts(MANUAL, RETRIES)} | self.find_interrupted(killed) >= set(MANUAL)

    def find_interrupted(self, killed: Any) -> set[str]:
        """Return the manual jobs that had no pending retry when the node was killed."""
        found = find_latest_records(self.shared, self.since, killed.name)
        return {name for name in MANUAL if name not in found or not found[name].waits}


STORES = ["directory"] if int(os.environ.get("CRONSTABLE_ENDURANCE_ROUNDS", "2")) <= 2 else ["directory", "keyspace"]
"""The stores to test. etcd is added only in endurance runs, because the contract tests cover it."""


@pytest.mark.parametrize("where", STORES)
def test_pending_retries_move_from_a_killed_node_and_run_once(
    make_fleet: Callable[..., Fleet], where: str, request: pytest.FixtureRequest, waiting: Wait, rounds: int
) -> None:
    """Only pending retries move. A kill during an attempt ends the sequence, because its result is unknown."""
    shared: SharedStore = request.getfixturevalue(where)
    fleet = make_fleet(jobs=FAILING_JOBS, backend_of=shared.section)
    fleet.start()
    fleet.wait_until_whole()
    scenario = Scenario(fleet, shared, waiting)
    moved, ended, kills = 0, set(), max(1, rounds - 1)
    for kill in range(kills):
        old, interrupted = scenario.kill_between_attempts()

        waiting(partial(scenario.is_complete, old), 90, "the last retries")
        waiting(lambda: len(scenario.list_attempts(DUE, RETRIES)) >= len(DUE), 90, "the last retries of scheduled jobs")
        rest = set(MANUAL) - scenario.find_interrupted(old)
        moved += len({row[0] for row in scenario.list_attempts((*MANUAL, *DUE), 2) if row[3] != old.name})
        ended |= {row[1] for row in scenario.list_attempts(MANUAL, 0) if row[0] not in rest}
        print(f"kill {kill + 1}: {len(rest)} retries pending, {len(interrupted)} interrupted; {moved} moved so far")
        if kill + 1 < kills:
            old.start()
            fleet.wait_until_whole(60)
    assert moved > 0
    attempts = Counter((row[1], int(row[2])) for row in read_rows(fleet.stamps))
    assert [attempt for attempt, count in attempts.items() if count > 1] == []
    # Every manually started sequence that was not interrupted made all its attempts.
    for occurrence in {row[1] for row in read_rows(fleet.stamps) if row[0] in MANUAL} - ended:
        assert {attempt for found, attempt in attempts if found == occurrence} == set(range(RETRIES + 1))


def has_ended(port: int, job: str) -> bool:
    """Return True if the node has no active run of ``job``."""
    return not send_request(port, "GET", f"/jobs/{job}")[1]["running"]


SLOTS = """\
  - name: alone
    command: 'echo "start $NODE $(date +%s.%N)" >> STAMPS; sleep 0.7; echo "end $NODE $(date +%s.%N)" >> STAMPS'
    schedule: "* * * * * * *"
    clusterPolicy: EveryNode
    concurrencyPolicy: Forbid
    concurrencyScope: cluster
  - name: newest
    command: 'echo "newest $NODE" >> STAMPS; exec sleep 300'
    schedule: "0 0 1 1 *"
    clusterPolicy: EveryNode
    concurrencyPolicy: Replace
    concurrencyScope: cluster
    killTimeout: 1
  - name: long
    command: 'exec sleep 300'
    schedule: "0 0 1 1 *"
    clusterPolicy: EveryNode
    concurrencyPolicy: Forbid
    concurrencyScope: cluster
"""


@pytest.mark.release("tests/scenarios/state/test_slots.py")
def test_cluster_scope_applies_forbid_and_replace_across_nodes(
    make_fleet: Callable[..., Fleet], directory: SharedStore, waiting: Wait
) -> None:
    fleet = make_fleet(2, jobs=SLOTS, backend_of=directory.section)
    fleet.start()
    fleet.wait_until_whole()
    a, b = fleet.nodes
    assert send_request(a.port, "POST", "/jobs/long/start")[0] == 200
    assert send_request(b.port, "POST", "/jobs/long/start") == (
        409,
        {"error": "node-a runs the job, and its concurrencyScope is cluster"},
    )
    assert send_request(a.port, "POST", "/jobs/newest/start")[0] == 200
    waiting(lambda: ["newest", "node-a"] in read_rows(fleet.stamps), 30, "the run that is to be replaced")
    assert send_request(b.port, "POST", "/jobs/newest/start")[0] == 200
    waiting(lambda: ["newest", "node-b"] in read_rows(fleet.stamps), 60, "the run that replaces it")
    rows = send_request(a.port, "GET", "/jobs/newest/runs")[1]["runs"]
    assert [row["outcome"] for row in rows if row["node"] == "node-a"] == ["cancelled"]

    def runs() -> list[tuple[float, str, str]]:
        return sorted((float(row[2]), row[0], row[1]) for row in read_rows(fleet.stamps) if row[0] in ("start", "end"))

    waiting(lambda: len(runs()) >= 12, 60, "some runs")
    waiting(lambda: "slot-held" in a.log.read_text() + b.log.read_text(), 60, "a run that found the slot held")
    for first, second in zip(runs()[::2], runs()[1::2], strict=False):
        assert (first[1], second[1], first[2]) == ("start", "end", second[2])
    # Cancel the long runs, which would otherwise outlive their daemons.
    for name, node in (("long", a), ("newest", b)):
        assert send_request(node.port, "POST", f"/jobs/{name}/cancel") == (200, {"cancelled": name, "instances": 1})
        waiting(partial(has_ended, node.port, name), 30, f"{name} to end")


REBOOT = """\
  - name: once
    command: 'echo "once $NODE" >> STAMPS'
    schedule: "@reboot"
    clusterPolicy: EveryNode
  - name: stays
    command: 'echo "stays $NODE" >> STAMPS; exec sleep 300'
    schedule: "@reboot"
    clusterPolicy: EveryNode
"""


def test_a_restarted_daemon_does_not_repeat_reboot_jobs(
    make_fleet: Callable[..., Fleet], directory: SharedStore, waiting: Wait
) -> None:
    fleet = make_fleet(1, jobs=REBOOT, backend_of=directory.section)
    fleet.start()
    (node,) = fleet.nodes
    waiting(lambda: len(read_rows(fleet.stamps)) >= 2, 30, "both runs")

    def expect_logged(text: str) -> Callable[[], bool]:
        return lambda: text in node.log.read_text()

    node.send(signal.SIGKILL)
    node.wait(10)
    node.start()
    waiting(expect_logged("job once: @reboot already ran since this boot"), 30, "the first job's log line")
    waiting(expect_logged("job stays: @reboot"), 30, "the second job's log line")
    assert sorted(read_rows(fleet.stamps)) == [["once", "node-a"], ["stays", "node-a"]]
    send_request(node.port, "POST", "/jobs/stays/cancel")
