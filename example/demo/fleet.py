"""Configures, starts and queries the demo's daemons."""

import fcntl
import http.client
import json
import os
import random
import shutil
import signal
import socket
import subprocess
import tempfile
import time
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from stores import Apiserver, DemoError, Directory, Etcd, Peers, Postgres, Store, spawn

MAX_NODES = 10
FIRST_PORT = 8080
BACKENDS = ("filesystem", "etcd", "gossip", "kubernetes", "postgres")
LEADER_JOB = "leader-every-second"
PREFER_JOB = "prefer-every-5-seconds"
OTHER_JOBS = "other-jobs.yaml"
"""A second job file with one changed schedule, and therefore a different job-set ID."""
JOBS = (LEADER_JOB, PREFER_JOB, "all-every-10-seconds")
START_TIMEOUT = 60.0
STOP_TIMEOUT = 10.0
REQUEST_TIMEOUT = 0.5
PORTS = range(16_000, 20_000)
"""Ports below the ephemeral range, so that no outgoing connection takes one before the daemon binds it."""
_unused_ports = iter(random.sample(PORTS, len(PORTS)))
"""Ports not yet handed out. The order is random, so that parallel demos rarely collide."""

_JOBS_TEMPLATE = """\
# The job set. All nodes include this one file, so they have the same job-set ID.
defaults:
  captureStdout: true
  environment:
    - key: DEMO_RUNS
      value: "{runs}"
jobs:
  - name: leader-every-second
    command: &note |
      echo "$CRONSTABLE_RUN_ID $CRONSTABLE_SCHEDULED_AT $CRONSTABLE_NODE $CRONSTABLE_JOB_NAME" >> "$DEMO_RUNS"
    schedule: "* * * * * * *"
    clusterPolicy: Leader
  - name: prefer-every-5-seconds
    command: *note
    schedule: "*/5 * * * * * *"
    clusterPolicy: PreferLeader
  - name: all-every-10-seconds
    command: *note
    schedule: "*/10 * * * * * *"
    clusterPolicy: EveryNode
"""

_NODE_TEMPLATE = """\
# {name}: its name, election backend and API address.
include:
  - {jobs}
cluster:
  nodeName: {node_name}
{section}web:
  listen:
    - http://127.0.0.1:{port}
"""


@dataclass(slots=True)
class Node:
    """One daemon. ``stopped`` is True between SIGSTOP and SIGCONT."""

    name: str
    port: int
    config: Path
    log: Path
    process: subprocess.Popen[bytes] | None = None
    stopped: bool = False

    @property
    def url(self) -> str:
        """The base URL of the node's API."""
        return f"http://127.0.0.1:{self.port}"

    @property
    def alive(self) -> bool:
        """Whether the daemon's process exists."""
        return self.process is not None and self.process.poll() is None

    def get(self, path: str) -> Any:
        """Return the JSON response for a path, or None if the request fails."""
        if not self.alive or self.stopped:
            return None
        # http.client ignores the environment's proxy, which must not receive these local requests.
        connection = http.client.HTTPConnection("127.0.0.1", self.port, timeout=REQUEST_TIMEOUT)
        try:
            connection.request("GET", path, headers={"Accept": "application/json"})
            answer = connection.getresponse()
            return json.loads(answer.read()) if answer.status == 200 else None
        except OSError, http.client.HTTPException, ValueError:
            return None
        finally:
            connection.close()


class Fleet:
    """The demo's nodes, their store and their temporary directory."""

    def __init__(
        self, command: list[str], backend: str, first_port: int = FIRST_PORT, count: int = 3, *, spread: bool = False
    ) -> None:
        self._command = command
        self.directory = Path(tempfile.mkdtemp(prefix="cronstable-demo-"))
        self.uses_lease = backend != "gossip"
        self.runs = self.directory / "runs.log"
        self.runs.touch()
        names = [f"node-{chr(97 + i)}" for i in range(count)]
        self.store = self._make_store(backend, names, spread=spread)
        jobs = self._render_jobs()
        (self.directory / "jobs.yaml").write_text(jobs, encoding="utf-8")
        (self.directory / OTHER_JOBS).write_text(jobs.replace("*/5", "*/7"), encoding="utf-8")
        self.nodes: list[Node] = []
        self._add_nodes(names, find_free_ports(first_port, count))

    def _render_jobs(self) -> str:
        return _JOBS_TEMPLATE.format(runs=self.runs)

    def _add_nodes(self, names: list[str], ports: list[int]) -> None:
        self.nodes += [
            Node(name, port, self.directory / f"{name}.yaml", self.directory / f"{name}.log")
            for name, port in zip(names, ports, strict=True)
        ]
        for node in self.nodes:
            self.write(node)

    def write(self, node: Node, *, node_name: str | None = None, jobs: str = "jobs.yaml") -> bool:
        """Write a node's configuration, optionally with another name or job file. Return True if it changed."""
        section = self.store.render_section(node.name)
        text = _NODE_TEMPLATE.format(
            name=node.name, node_name=node_name or node.name, jobs=jobs, section=section, port=node.port
        )
        if node.config.exists() and node.config.read_text(encoding="utf-8") == text:
            return False
        node.config.write_text(text, encoding="utf-8")
        return True

    def grow(self, count: int) -> list[Node]:
        """Grow a gossip cluster to ``count`` nodes, reload the existing ones, and return the new ones."""
        if not isinstance(self.store, Peers):
            raise DemoError("grow needs --backend gossip")
        old, names = list(self.nodes), [f"node-{chr(97 + i)}" for i in range(len(self.nodes), count)]
        self.store.add(dict(zip(names, find_free_ports(0, len(names)), strict=True)))
        self._add_nodes(names, find_free_ports(0, len(names)))
        for node in old:
            self.signal(node, signal.SIGHUP)
        new = self.nodes[len(old) :]
        for node in new:
            self.start(node)
        return new

    def _make_store(self, backend: str, names: list[str], *, spread: bool) -> Store:
        if backend == "filesystem":
            return Directory(self.directory)
        try:
            if backend == "gossip":
                ports = dict(zip(names, find_free_ports(0, len(names)), strict=True))
                return Peers(self.directory, ports, self._command, spread=spread)
            if backend == "kubernetes":
                return Apiserver(self.directory, *find_free_ports(0, 1))
            if backend == "postgres":
                return Postgres(*find_free_ports(0, 1))
            return Etcd(self.directory, *find_free_ports(0, 2))
        except DemoError:
            shutil.rmtree(self.directory, ignore_errors=True)
            raise

    def start(self, node: Node) -> None:
        """Start the daemon of ``node``; its output goes to its log file."""
        node.process = spawn([*self._command, "-c", str(node.config)], node.log)
        node.stopped = False

    def start_all(self) -> None:
        """Start the store and all nodes that are not running, and wait until they are ready."""
        self.store.start()
        for node in self.nodes:
            if not node.alive:
                self.start(node)
        deadline = time.monotonic() + START_TIMEOUT
        waiting = [node for node in self.nodes if not node.stopped]
        while waiting:
            waiting = [node for node in waiting if node.get("/readyz") is None]
            for node in waiting:
                if not node.alive:
                    raise DemoError(f"{node.name} ended at once; its log says:\n{read_tail(node.log)}")
            if waiting and time.monotonic() > deadline:
                names = ", ".join(node.name for node in waiting)
                raise DemoError(f"not ready after {START_TIMEOUT:g} s: {names}\n{read_tail(waiting[0].log)}")
            time.sleep(0.1 if waiting else 0)

    def signal(self, node: Node, number: signal.Signals) -> None:
        """Send a signal to a node's daemon, but not to its jobs."""
        if node.process is None:
            return
        with ExitStack() as stack:
            # A leader that freezes inside the filesystem lease's mutex blocks the takeover, so avoid that moment.
            for mutex in self.directory.glob("**/leases/*.lock") if number is signal.SIGSTOP else ():
                fcntl.flock(stack.enter_context(mutex.open()), fcntl.LOCK_EX)
            node.process.send_signal(number)  # does nothing once the process was waited for
        if number is signal.SIGKILL:
            node.process.wait()
        elif number in (signal.SIGSTOP, signal.SIGCONT):
            node.stopped = number is signal.SIGSTOP

    def close(self, *, keep: bool = False) -> None:
        """End every daemon that was started here and remove the directory."""
        for node in self.nodes:
            if node.alive:
                self.signal(node, signal.SIGTERM)
                self.signal(node, signal.SIGCONT)
        deadline = time.monotonic() + STOP_TIMEOUT
        for node in self.nodes:
            if node.process is None:
                continue
            try:
                node.process.wait(timeout=max(0.0, deadline - time.monotonic()))
            except subprocess.TimeoutExpired:
                self.signal(node, signal.SIGKILL)
        self.store.close()
        if not keep:
            shutil.rmtree(self.directory, ignore_errors=True)


def find_free_ports(first: int, count: int) -> list[int]:
    """Return ``count`` free ports, preferring consecutive ones from ``first``. With 0, any ports will do."""
    others = filter(_is_free, _unused_ports)
    if not first:
        return [next(others) for _ in range(count)]
    wanted = range(first, first + count)
    return [port if _is_free(port) else next(other for other in others if other not in wanted) for port in wanted]


def _is_free(port: int) -> bool:
    try:
        socket.create_server(("127.0.0.1", port)).close()
    except OSError:
        return False
    return True


def read_tail(path: Path, lines: int = 15) -> str:
    """Return the last lines of a text file."""
    try:
        return "\n".join(path.read_text(encoding="utf-8", errors="replace").splitlines()[-lines:])
    except OSError as error:
        return f"({path} cannot be read: {os.strerror(error.errno or 0)})"
