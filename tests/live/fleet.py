"""A fleet of real daemons, which is monitored through GET /cluster."""

import contextlib
import fcntl
import http.client
import json
import os
import signal
import subprocess
import sys
import threading
import time
import urllib.request
from collections import Counter
from collections.abc import Callable
from contextlib import ExitStack
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import psutil
import yaml
from click.testing import CliRunner

from tests.integration.daemon import FAST_POLL, SLOW_POLL, wait_until
from tests.integration.forks import Fork

SLACK = 10.0
"""Extra seconds for a busy machine. The timeouts only prevent hangs and do not measure speed."""
ROUNDS = int(os.environ.get("CRONSTABLE_ENDURANCE_ROUNDS", "1"))
"""How often a test repeats its fault."""
PER_SECOND = "* * * * * * *"


def get(port: int, path: str, timeout: float = 5.0, token: str | None = None) -> tuple[int, bytes] | None:
    """Send a GET request and return status and body, or None if there is no answer."""
    connection = http.client.HTTPConnection("127.0.0.1", port, timeout=timeout)
    try:
        connection.request("GET", path, headers={"Authorization": f"Bearer {token}"} if token else {})
        answer = connection.getresponse()
        return answer.status, answer.read()
    except OSError, http.client.HTTPException:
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
    process: subprocess.Popen[bytes] | Fork | None = None
    answers: list[Answer] = field(default_factory=list)

    def start(self, hostname: str | None = None) -> None:
        """Start the daemon as a fork, unless PYTHONPATH selects other code, which needs a fresh interpreter."""
        environ = {**os.environ, "NODE": self.name}
        self.log.touch()
        if "PYTHONPATH" not in environ:
            self.process = Fork(["-c", self.config], stdout=self.log, stderr=self.log, env=environ, hostname=hostname)
            return
        with self.log.open("ab") as log:
            self.process = subprocess.Popen(
                [sys.executable, "-m", "cronstable", "-c", str(self.config)],
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                start_new_session=True,
                env=environ,
            )

    def send(self, number: int) -> None:
        assert self.process is not None
        os.kill(self.process.pid, number)

    def freeze(self) -> None:
        """Send SIGSTOP while the daemon is outside the filesystem lease's mutex, which would block any takeover."""
        path = yaml.safe_load(self.config.read_text())["cluster"].get("filesystem", {}).get("path")
        with ExitStack() as stack:
            for mutex in Path(path).glob("**/leases/*.lock") if path else ():
                fcntl.flock(stack.enter_context(mutex.open()), fcntl.LOCK_EX)
            self.send(signal.SIGSTOP)
            wait_until(self._is_frozen, 30, f"{self.name} to freeze")

    def _is_frozen(self) -> bool:
        """Linux stops the threads one by one, and the last of them could still take the mutex."""
        threads = [int(path.name) for path in Path(f"/proc/{self.process.pid}/task").glob("*")]
        try:
            return all(psutil.Process(pid).status() == psutil.STATUS_STOPPED for pid in (self.process.pid, *threads))
        except psutil.NoSuchProcess:  # A thread has just ended.
            return False

    def wait(self, timeout: float) -> int:
        assert self.process is not None
        return self.process.wait(timeout)

    def kill(self) -> None:
        self.send(signal.SIGKILL)
        self.wait(10)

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
        now = format_time(datetime.now(UTC))

        def list_runs() -> list[tuple[str, str]]:
            return [(node, scheduled) for node, scheduled, _ in self.occurrences() if scheduled > now]

        wait_until(list_runs, 60, "the next run")
        return list_runs()[0]

    def wait_for_more_runs(self, count: int) -> None:
        total = len(self.occurrences()) + count
        wait_until(lambda: len(self.occurrences()) >= total, 30, f"{count} more runs")

    def freeze_between_runs(self, *nodes: Node) -> None:
        """Freeze the nodes after the current second's run has started, when no claim or spawn is under way."""

        def has_run() -> bool:
            return format_time(datetime.now(UTC)) in {scheduled for _, scheduled, _ in self.occurrences()}

        while True:
            wait_until(has_run, 30, "a run within its second")
            for node in nodes:
                node.freeze()
            if has_run():
                return
            for node in nodes:
                node.send(signal.SIGCONT)

    def expect_no_traceback(self) -> None:
        for node in self.nodes:
            assert "Traceback" not in node.log.read_text(), node.name

    def heal(self) -> None:
        """Restart dead nodes and resume frozen ones."""
        for node in self.nodes:
            if node.alive:
                node.send(signal.SIGCONT)
            else:
                node.start()

    def count_starts(self) -> tuple[set[str], Counter[str]]:
        """Return the seconds between this test's first and last start, and the number of starts for each."""
        since = format_time(datetime.fromtimestamp(self.since, UTC))
        starts = Counter(scheduled for _, scheduled, _ in self.occurrences() if scheduled >= since)
        times = sorted(datetime.fromisoformat(text) for text in starts)
        seconds = int((times[-1] - times[0]).total_seconds())
        return {format_time(times[0] + timedelta(seconds=n)) for n in range(seconds)}, starts

    def expect_each_second_once(self, excused: Callable[[], set[str]] = set) -> None:
        """Wait until each second so far has a start or is ``excused``, and check that none has two.

        Late starts follow on-time starts, and a new leader gives up a claim only after one ttl.
        """
        due, _ = self.count_starts()

        def find_missing() -> set[str]:
            return due - set(self.count_starts()[1]) - excused()

        wait_until(lambda: not find_missing(), 60, f"the starts of {sorted(find_missing())}")
        assert not self.find_duplicates(), self.find_duplicates()

    def find_duplicates(self) -> list[str]:
        return [at for at, count in self.count_starts()[1].items() if count > 1]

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

    def print_logs(self) -> None:
        for node in self.nodes:
            if node.log.exists():
                print(f"--- {node.name}\n{node.log.read_text()[-4000:]}")


def format_time(at: datetime) -> str:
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


STAMP = (
    "  - name: tick\n"
    "    command: 'echo \"$NODE $CRONSTABLE_SCHEDULED_AT $(date +%s.%N)\" >> STAMPS'\n"
    f'    schedule: "{PER_SECOND}"\n'
    "    clusterPolicy: Leader\n"
)


STAMP_FACTS = (
    "  - name: tick\n"
    "    command: |\n"
    '      echo "$NODE/$CRONSTABLE_FENCE/$CRONSTABLE_CATCHUP $CRONSTABLE_SCHEDULED_AT $(date +%s.%N)" >> STAMPS\n'
    f'    schedule: "{PER_SECOND}"\n'
    "    clusterPolicy: Leader\n"
)
HOOK = '  - {name: hook, schedule: "@yearly", command: "true"}\n'


def request(node, path, data=None):
    return urllib.request.urlopen(f"http://127.0.0.1:{node.port}{path}", data, timeout=30)


def call(node, path, data=None):
    with request(node, path, data) as response:
        return json.load(response)


def invoke(command, node, *arguments):
    result = CliRunner().invoke(command, [*arguments, "--url", f"http://127.0.0.1:{node.port}"], catch_exceptions=False)
    return result.output
