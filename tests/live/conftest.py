"""Fixtures that run a fleet of real daemons and monitor them through GET /cluster."""

from __future__ import annotations

import base64
import contextlib
import fcntl
import http.client
import json
import os
import re
import shutil
import signal
import subprocess
import sys
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any, Protocol

import pytest
import yaml

pytest.register_assert_rewrite("tests.live.operating")

TTL = 5
PER_SECOND = "* * * * * * *"
FAST_POLL, SLOW_POLL = 0.02, 0.15
"""Seconds between polls. Fast polls all the time would cost the daemons more CPU than their own work."""


Ports = Callable[[int], list[int]]


def get(port: int, path: str, timeout: float = 5.0) -> tuple[int, bytes] | None:
    """Send a GET request and return status and body, or None if there is no answer."""
    connection = http.client.HTTPConnection("127.0.0.1", port, timeout=timeout)
    try:
        connection.request("GET", path)
        answer = connection.getresponse()
        return answer.status, answer.read()
    except (OSError, http.client.HTTPException):
        return None
    finally:
        connection.close()


@dataclass(frozen=True)
class Answer:
    """One poll of a node. ``leads`` was its status at some moment between ``asked`` and ``received``."""

    asked: float
    received: float
    leads: bool


@dataclass
class Node:
    """One daemon with its files, process and poll results."""

    name: str
    port: int
    config: Path
    log: Path
    process: subprocess.Popen[bytes] | None = None
    answers: list[Answer] = field(default_factory=list)

    def start(self) -> None:
        with self.log.open("ab") as log:
            self.process = subprocess.Popen(
                [sys.executable, "-m", "cronstable", "-c", str(self.config)],
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                start_new_session=True,
                env={**os.environ, "NODE": self.name},
            )

    def send(self, number: int) -> None:
        assert self.process is not None
        os.kill(self.process.pid, number)

    def freeze(self) -> None:
        """Send SIGSTOP while the daemon is outside the filesystem lease's mutex, which would block any takeover."""
        path = yaml.safe_load(self.config.read_text())["cluster"].get("filesystem", {}).get("path")
        with ExitStack() as held:
            for mutex in Path(path).glob("**/leases/*.lock") if path else ():
                fcntl.flock(held.enter_context(mutex.open()), fcntl.LOCK_EX)
            self.send(signal.SIGSTOP)
            os.waitid(os.P_PID, self.process.pid, os.WSTOPPED | os.WEXITED | os.WNOWAIT)

    def wait(self, timeout: float) -> int:
        assert self.process is not None
        return self.process.wait(timeout)

    @property
    def alive(self) -> bool:
        return self.process is not None and self.process.poll() is None

    def is_ready(self) -> bool:
        """Return whether startup is complete. The API and the election start before the state store is open."""
        answer = get(self.port, "/readyz")
        return answer is not None and answer[0] == 200

    def fetch_reasons(self, job: str) -> set[str]:
        """Return the reasons of this node's recent decisions on ``job``."""
        answer = get(self.port, f"/jobs/{job}/decisions")
        return set() if answer is None else {row["reason"] for row in json.loads(answer[1])["decisions"]}

    def cluster(self) -> dict[str, Any] | None:
        answer = get(self.port, "/cluster")
        return json.loads(answer[1]) if answer is not None and answer[0] == 200 else None


class Fleet:
    """Daemons that share one election. ``backend_of(i)`` returns the YAML below ``cluster`` for node ``i``."""

    def __init__(self, directory: Path, ports: list[int], backend_of: Callable[[int], str], jobs: str) -> None:
        self.stamps = directory / "stamps"
        self.since = 0.0
        self.nodes: list[Node] = []
        self._stop = threading.Event()
        self._changed_at = float("-inf")
        for i, port in enumerate(ports):
            name = f"node-{chr(97 + i)}"
            config = directory / f"{name}.yaml"
            config.write_text(
                f"web:\n  listen:\n    - http://127.0.0.1:{port}\n"
                f"cluster:\n  nodeName: {name}\n{backend_of(i)}"
                f"jobs:\n{jobs.replace('STAMPS', str(self.stamps))}"
            )
            self.nodes.append(Node(name, port, config, directory / f"{name}.log"))
        self._threads = [threading.Thread(target=self._poll, args=(n,), daemon=True) for n in self.nodes]

    def start(self) -> None:
        for node in self.nodes:
            node.start()
        self.start_polling()

    def start_polling(self) -> None:
        for thread in self._threads:
            thread.start()

    def _poll(self, node: Node) -> None:
        """Record a node's answers. Poll fast for a second after any node's view changes, when leaders could overlap."""
        before = None
        while not self._stop.wait(FAST_POLL if time.monotonic() < self._changed_at + 1 else SLOW_POLL):
            asked = time.monotonic()
            view = node.cluster()
            if view is not None:
                node.answers.append(Answer(asked, time.monotonic(), bool(view.get("is_leader"))))
            state = view and [view.get(key) for key in ("is_leader", "leader", "quorate")]
            if state != before:
                before, self._changed_at = state, time.monotonic()

    def leaders(self) -> list[Node]:
        """Return the nodes that currently report that they lead."""
        return [n for n in self.nodes if n.alive and (n.cluster() or {}).get("is_leader")]

    def wait_for_leader(self, within: float, *, other_than: Node | None = None) -> Node:
        found: list[Node] = []

        def has_leader() -> bool:
            now = time.monotonic()
            recent = [n for n in self.nodes if n is not other_than and n.answers and now - n.answers[-1].received < 0.5]
            found[:] = [n for n in recent if n.answers[-1].leads]
            return bool(found)

        wait_until(has_leader, within, "a leader")
        return found[0]

    def wait_until_whole(self, within: float = 30.0) -> None:
        """Wait until every node is ready and has quorum, and exactly one leads."""

        def is_healthy() -> bool:
            views = [n.cluster() for n in self.nodes]
            return (
                all(v is not None and v.get("quorate") for v in views)
                and sum(bool(v and v["is_leader"]) for v in views) == 1
                and all(n.is_ready() for n in self.nodes)
            )

        wait_until(is_healthy, within, "a healthy cluster")

    def two_leaders_at(self) -> list[tuple[float, float, str, str]]:
        """Return the intervals in which two nodes both reported that they lead."""
        spans = [(n.name, span) for n in self.nodes for span in _find_leading_spans(n.answers)]
        assert spans, "no poll has seen a leader"
        return [
            (max(a[0], b[0]), min(a[1], b[1]), x, y)
            for i, (x, a) in enumerate(spans)
            for y, b in spans[i + 1 :]
            if x != y and max(a[0], b[0]) < min(a[1], b[1])
        ]

    def occurrences(self) -> list[tuple[str, str, float]]:
        """Return (node, scheduled time, start time) for each start in the stamps file."""
        if not self.stamps.exists():
            return []
        rows = [line.split() for line in self.stamps.read_text().splitlines()]
        return [(r[0], r[1], float(r[2])) for r in rows if len(r) == 3]

    def wait_for_next_run(self) -> tuple[str, str]:
        """Wait for a run that is not due yet, and return its node and scheduled time."""
        now = _format_time(datetime.now(UTC))

        def list_runs() -> list[tuple[str, str]]:
            return [(node, scheduled) for node, scheduled, _ in self.occurrences() if scheduled > now]

        wait_until(list_runs, 60, "the next run")
        return list_runs()[0]

    def freeze_between_runs(self, *nodes: Node) -> None:
        """Freeze the nodes after the current second's run has started, when no claim or spawn is under way."""

        def has_run() -> bool:
            return _format_time(datetime.now(UTC)) in {scheduled for _, scheduled, _ in self.occurrences()}

        while True:
            wait_until(has_run, 30, "a run within its second")
            for node in nodes:
                node.freeze()
            if has_run():
                return
            for node in nodes:
                node.send(signal.SIGCONT)

    def heal(self) -> None:
        """Restart dead nodes and resume frozen ones."""
        for node in self.nodes:
            if node.alive:
                node.send(signal.SIGCONT)
            else:
                node.start()

    def count_starts(self) -> tuple[set[str], Counter[str]]:
        """Return the seconds between this test's first and last start, and the number of starts for each."""
        since = _format_time(datetime.fromtimestamp(self.since, UTC))
        starts = Counter(scheduled for _, scheduled, _ in self.occurrences() if scheduled >= since)
        times = sorted(datetime.fromisoformat(text) for text in starts)
        seconds = int((times[-1] - times[0]).total_seconds())
        return {_format_time(times[0] + timedelta(seconds=n)) for n in range(seconds)}, starts

    def expect_each_second_once(self, excused: Callable[[], set[str]] = set) -> None:
        """Wait until each second so far has a start or is ``excused``, and check that none has two.

        Late starts follow on-time starts, and a new leader gives up a claim only after one ttl.
        """
        due, _ = self.count_starts()

        def find_missing() -> set[str]:
            return due - set(self.count_starts()[1]) - excused()

        wait_until(lambda: not find_missing(), 60, f"the starts of {sorted(find_missing())}")
        assert [at for at, count in self.count_starts()[1].items() if count > 1] == []

    def stop(self) -> None:
        self._stop.set()
        for node in self.nodes:
            if node.alive:
                with contextlib.suppress(ProcessLookupError):
                    node.send(signal.SIGCONT)
                    node.send(signal.SIGKILL)
                node.wait(10)
        for thread in self._threads:
            if thread.ident is not None:
                thread.join(10)


def _format_time(at: datetime) -> str:
    return at.astimezone(UTC).strftime("%Y-%m-%dT%H:%M:%SZ")


def _find_leading_spans(answers: list[Answer]) -> list[tuple[float, float]]:
    """Return the intervals in which a node certainly led. A gap of over half a second between polls ends one."""
    stretches: list[list[Answer]] = []
    before: Answer | None = None
    for answer in answers:
        if answer.leads and before is not None and before.leads and answer.received - before.received <= 0.5:
            stretches[-1].append(answer)
        elif answer.leads:
            stretches.append([answer])
        before = answer
    return [(stretch[0].received, stretch[-1].asked) for stretch in stretches]


def wait_until(condition: Callable[[], object], within: float, what: str) -> None:
    """Wait for a condition with a deadline. A condition that is expensive to check is checked less often."""
    deadline = time.monotonic() + within
    pause = threading.Event()
    while True:
        began = time.monotonic()
        if condition():
            return
        if began > deadline:
            pytest.fail(f"waited {within:g} s for {what}")
        pause.wait(min(SLOW_POLL, max(FAST_POLL, 50 * (time.monotonic() - began))))


STAMP = (
    "  - name: tick\n"
    "    command: 'echo \"$NODE $CRONSTABLE_SCHEDULED_AT $(date +%s.%N)\" >> STAMPS'\n"
    f'    schedule: "{PER_SECOND}"\n'
    "    clusterPolicy: Leader\n"
)


class Store(Protocol):
    """An election store. ``bound`` is the maximum time in seconds to replace a dead leader."""

    bound: float

    def section(self, i: int) -> str:
        """Return the YAML below ``cluster`` for node ``i``."""
        ...

    def take_down(self) -> None: ...
    def bring_up(self) -> None: ...
    def records(self) -> list[bytes]:
        """Return the current claim records."""
        ...

    def read_numbered_records(self) -> dict[int, bytes]:
        """Return the current claim records by number."""
        ...


def find_abandoned(store: Store) -> set[str]:
    """Return the scheduled times that the log lists as ``claimed-not-started``."""
    skips = [skip for record in store.records() for skip in json.loads(record).get("x", [])]
    return {_format_time(datetime.fromtimestamp(at, UTC)) for _, at, reason in skips if reason == "claimed-not-started"}


class Directory:
    """A shared directory. With ``topology="shared"``, a takeover waits for the ttl, as on a network mount."""

    bound = TTL + 1 + max(1.0, TTL / 3)

    def __init__(self, path: Path, topology: str = "auto") -> None:
        self.path = path
        self._topology = topology
        self._away = path.with_name("away")
        path.mkdir(exist_ok=True)

    def section(self, i: int) -> str:
        where = f"    path: {self.path}\n    ttl: {TTL}\n    topology: {self._topology}\n"
        return f"  backend: filesystem\n  filesystem:\n{where}"

    def take_down(self) -> None:
        os.rename(self.path, self._away)
        self.path.write_text("")

    def bring_up(self) -> None:
        self.path.unlink()
        os.rename(self._away, self.path)

    def records(self) -> list[bytes]:
        return list(self.read_numbered_records().values())

    def read_numbered_records(self) -> dict[int, bytes]:
        found = self.path.glob("default/claims/*/" + "[0-9]" * 12)
        records = {}
        for record in found:
            # The leader may trim a record at any time.
            with contextlib.suppress(FileNotFoundError):
                records[int(record.name)] = record.read_bytes()
        return records


class Etcd:
    """A single etcd member that keeps its data across restarts."""

    bound = TTL + 2.0
    election = "live/leader"

    def __init__(self, binary: str, directory: Path, port: int, peer_port: int) -> None:
        self._binary, self._directory = binary, directory
        self.port, self._peer_port = port, peer_port
        self.process: subprocess.Popen[bytes] | None = None

    @property
    def url(self) -> str:
        return f"http://127.0.0.1:{self.port}"

    def section(self, i: int) -> str:
        where = f"    endpoints:\n      - {self.url}\n    electionName: {self.election}\n    ttl: {TTL}\n"
        return f"  backend: etcd\n  etcd:\n{where}"

    def bring_up(self) -> None:
        peer = f"http://127.0.0.1:{self._peer_port}"
        command = [self._binary, "--name", "m", "--data-dir", str(self._directory / "etcd"), "--log-level", "error"]
        command += ["--listen-client-urls", self.url, "--advertise-client-urls", self.url]
        command += ["--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer, "--initial-cluster", f"m={peer}"]
        self.process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL, stderr=None)

    def take_down(self) -> None:
        if self.process is not None and self.process.poll() is None:
            self.process.kill()
            self.process.wait(10)

    def call(self, path: str, body: dict[str, str]) -> dict[str, Any] | None:
        connection = http.client.HTTPConnection("127.0.0.1", self.port, timeout=5)
        try:
            connection.request("POST", path, json.dumps(body))
            found: dict[str, Any] = json.loads(connection.getresponse().read())
            return found
        except (OSError, http.client.HTTPException, ValueError):
            return None
        finally:
            connection.close()

    def pairs(self, key: bytes, end: bytes = b"") -> list[tuple[str, bytes]]:
        """Return the key-value pairs at ``key``, or in the range [key, end)."""
        body = {"key": base64.b64encode(key).decode(), "range_end": base64.b64encode(end).decode()}
        found = self.call("/v3/kv/range", body) or {}
        return [(base64.b64decode(kv["key"]).decode(), base64.b64decode(kv["value"])) for kv in found.get("kvs", [])]

    def values(self, key: bytes, end: bytes = b"") -> list[bytes]:
        """Return the values at ``key``, or in the range [key, end)."""
        return [value for _, value in self.pairs(key, end)]

    def records(self) -> list[bytes]:
        return list(self.read_numbered_records().values())

    def read_numbered_records(self) -> dict[int, bytes]:
        log = f"{self.election}/log/".encode()
        return {int(key[-12:]): value for key, value in self.pairs(log, log[:-1] + b"0")}

    @property
    def leader(self) -> str | None:
        """The value of the leader key."""
        return next((value.decode() for value in self.values(self.election.encode())), None)


@pytest.fixture(scope="module")
def etcd(tmp_path_factory: pytest.TempPathFactory, free_ports: Ports) -> Iterator[Etcd]:
    """Start a real etcd, or skip the test if it is not installed."""
    binary = shutil.which("etcd") or shutil.which("etcd", path="/usr/bin")
    if binary is None:
        pytest.skip("etcd is not installed: apt-get install etcd-server")
    server = Etcd(binary, tmp_path_factory.mktemp("etcd"), *free_ports(2))
    server.bring_up()
    try:
        wait_until(lambda: server.call("/v3/kv/range", {"key": "eA=="}), 30, "etcd to answer")
        yield server
    finally:
        server.take_down()


@pytest.fixture(scope="module", params=["filesystem", "etcd"])
def store(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Store:
    """Provide each kind of store that has a claim log."""
    if request.param == "filesystem":
        return Directory(tmp_path_factory.mktemp("store") / "shared", "shared")
    server: Store = request.getfixturevalue("etcd")
    return server


@pytest.fixture(params=["filesystem", "etcd"])
def fresh_store(request: pytest.FixtureRequest, tmp_path: Path) -> Store:
    """Provide each kind of store with an empty claim log."""
    if request.param == "filesystem":
        return Directory(tmp_path / "shared")
    server: Etcd = request.getfixturevalue("etcd")
    server.election = f"live/{tmp_path.name}"
    return server


@pytest.fixture(scope="module")
def module_fleet(store: Store, tmp_path_factory: pytest.TempPathFactory, free_ports: Ports) -> Iterator[Fleet]:
    """Run three daemons for a whole module, because starting them with a new log takes ten seconds."""
    fleet = Fleet(tmp_path_factory.mktemp("fleet"), free_ports(3), store.section, STAMP_FACTS)
    try:
        fleet.start()
        yield fleet
    finally:
        fleet.stop()


@pytest.fixture
def fleet(module_fleet: Fleet) -> Iterator[Fleet]:
    """Restore the module's fleet after the previous test and wait until it runs jobs."""
    fleet = module_fleet
    fleet.heal()
    fleet.wait_until_whole()
    count = len(fleet.occurrences())
    # A new claim log starts nothing for five seconds.
    wait_until(lambda: len(fleet.occurrences()) >= count + 2, 30, "an occurrence")
    fleet.since = time.time()
    yield fleet
    for node in fleet.nodes:
        print(f"--- {node.name}\n{node.log.read_text()[-4000:]}")


STAMP_FACTS = (
    "  - name: tick\n"
    "    command: |\n"
    '      echo "$NODE/$CRONSTABLE_FENCE/$CRONSTABLE_CATCHUP $CRONSTABLE_SCHEDULED_AT $(date +%s.%N)" >> STAMPS\n'
    f'    schedule: "{PER_SECOND}"\n'
    "    clusterPolicy: Leader\n"
)


@pytest.fixture
def make_fleet(tmp_path: Path, free_ports: Ports) -> Iterator[Callable[..., Fleet]]:
    """Provide a fleet factory. Its fleets are always stopped, and their logs are shown if the test fails."""
    fleets: list[Fleet] = []

    def make(
        count: int = 3,
        *,
        path_of: Callable[[int], Path] | None = None,
        backend_of: Callable[[int], str] | None = None,
        jobs: str = STAMP,
    ) -> Fleet:
        def make_filesystem_section(i: int) -> str:
            return Directory(path_of(i) if path_of is not None else tmp_path / "shared").section(i)

        fleet = Fleet(tmp_path, free_ports(count), backend_of or make_filesystem_section, jobs)
        fleets.append(fleet)
        return fleet

    yield make
    for fleet in fleets:
        fleet.stop()
        for node in fleet.nodes:
            if node.log.exists():
                print(f"--- {node.name}\n{node.log.read_text()[-4000:]}")


@pytest.fixture
def waiting() -> Callable[[Callable[[], object], float, str], None]:
    """Provide ``wait_until`` to test modules."""
    return wait_until


@pytest.fixture
def rounds() -> int:
    """Return how often to repeat a fault: twice by default, ten times in ``make endurance``."""
    return int(os.environ.get("CRONSTABLE_ENDURANCE_ROUNDS", "2"))


@pytest.fixture(name="find_abandoned")
def find_abandoned_fixture(tmp_path: Path) -> Callable[[Store], set[str]]:
    """Provide ``find_abandoned``. In a long test, only the daemons' logs still show what the store has trimmed."""

    def find(store: Store) -> set[str]:
        text = "".join(log.read_text() for log in tmp_path.glob("*.log"))
        return find_abandoned(store) | set(re.findall(r"(\S+) was claimed and is not known to have started", text))

    return find
