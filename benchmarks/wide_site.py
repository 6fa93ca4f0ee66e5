"""Prints the node's CPU time for commands, routes and an outage on a site with many jobs."""

import argparse
import json
import math
import os
import subprocess
import sys
import threading
import time
import urllib.request
from collections.abc import Callable, Iterator, Mapping
from contextlib import AbstractContextManager, closing, contextmanager
from dataclasses import dataclass
from functools import partial
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

from harness import Daemon, create_directory, find_free_ports, list_windows, sleep_until, wait_for
from setups import Server

TIMEOUT = 300
IDLE_CPU = 0.01
"""A node is idle if it uses less CPU time than this in a second."""


@dataclass(frozen=True)
class Node:
    """A daemon, and the program and the variables for its commands."""

    daemon: Daemon
    program: str
    environ: Mapping[str, str]

    def type_in(self, *words: str) -> str:
        """Return a command's output. The code 1 is no failure, because it can say that something is to repair."""
        done = subprocess.run([self.program, *words], env=self.environ, capture_output=True, check=False)
        if done.returncode > 1 or not done.stdout:
            sys.exit(f"{words} has failed: {done.stderr.decode()}")
        return done.stdout.decode()

    def request(self, path: str, body: object = None) -> None:
        """Send a GET request, or a POST request with ``body``."""
        data = None if body is None else json.dumps(body).encode()
        url = f"http://127.0.0.1:{self.daemon.port}{path}"
        request = urllib.request.Request(url, data, {"Content-Type": "application/json"})
        with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request, timeout=TIMEOUT) as response:
            response.read()

    def wait_until_idle(self) -> float:
        """Return the node's CPU time once it is idle."""

        def is_idle() -> bool:
            before = self.daemon.read_cpu_seconds()
            time.sleep(1)
            return self.daemon.read_cpu_seconds() - before < IDLE_CPU

        wait_for(is_idle, "idle node", TIMEOUT)
        return self.daemon.read_cpu_seconds()

    def measure(self, title: str, action: Callable[[], object]) -> None:
        """Print the CPU time of an action, with the work that follows it."""
        before = self.daemon.read_cpu_seconds()
        action()
        print_row(title, self.wait_until_idle() - before)

    def measure_command(self, *words: str) -> None:
        """Like ``measure``, for a command."""
        self.measure(f"`{' '.join(words)}`", partial(self.type_in, *words))


def print_row(title: str, seconds: float) -> None:
    """Print a row of the table."""
    print(f"| {title} | {seconds:.2f} |", flush=True)


@contextmanager
def run_node(program: str, config: Path, port: int, directory: Path) -> Iterator[Node]:
    """Start a daemon, and kill it afterwards."""
    environ = {**os.environ, "STATE_DIRECTORY": str(directory), "CRONSTABLE_URL": f"http://127.0.0.1:{port}"}
    command = [program, "-c", str(config)]
    log = directory / "log"
    with log.open("ab") as output, subprocess.Popen(command, env=environ, stdout=output, stderr=output) as process:
        try:
            daemon = Daemon(process, port, log, time.monotonic())
            daemon.wait_until_up(TIMEOUT)
            yield Node(daemon, program, environ)
        finally:
            process.kill()


@dataclass(frozen=True)
class Site:
    """The files and the server of one node."""

    program: str
    directory: Path
    port: int
    url: str
    names: list[str]

    def run(self, due: float, **defaults: object) -> AbstractContextManager[Node]:
        """Start the node. Each job is due once a day, at the time of ``due``."""
        store = {"backend": "postgres", "postgres": {"url": self.url}}
        sections = {"web": {"listen": [f"http://127.0.0.1:{self.port}"]}, "state": store, "cluster": store}
        schedule = time.strftime("%S %M %H * * * *", time.gmtime(due))
        jobs = [{"name": name, "command": f"true {name}", "schedule": schedule} for name in self.names]
        config = self.directory / "jobs.yaml"
        config.write_text(json.dumps({**sections, "defaults": defaults, "jobs": jobs}))
        return run_node(self.program, config, self.port, self.directory)


@contextmanager
def create_site(program: str, count: int) -> Iterator[Site]:
    """Yield a site whose jobs belong to a hundred teams."""
    port, server_port = find_free_ports(2)
    with create_directory() as directory, closing(Server(server_port)) as server:
        server.start()
        yield Site(program, directory, port, server.url, [f"team{i % 100:02}-job{i}" for i in range(count)])


def measure_pauses(program: str, count: int) -> None:
    """Pause and mute jobs. Each change also rewrites the node's copy."""
    with create_site(program, count) as site, site.run(due=time.time() - 3600) as node:
        node.wait_until_idle()
        for words in ("pause --all", "resume --all", "mute team*", "unmute team*", "pause team*", "status"):
            node.measure_command(*words.split())
        node.measure_command("resume", site.names[0])
        node.measure_command("resume", "team*")

        def pause_singly() -> None:
            for name in site.names[:20]:
                node.request(f"/jobs/{name}/pause", {})

        node.measure("20 times `POST /jobs/JOB/pause`", pause_singly)
        node.measure("`POST /pause` for all jobs", partial(node.request, "/pause", {"all": True}))


class Receiver(BaseHTTPRequestHandler):
    """Counts the messages of a webhook."""

    messages = 0

    def do_POST(self) -> None:
        self.rfile.read(int(self.headers["Content-Length"]))
        Receiver.messages += 1
        self.send_response(204)
        self.end_headers()

    def log_message(self, *_: object) -> None:
        """Log nothing."""


@dataclass(frozen=True)
class Recovery:
    """A node that has reported an outage. The CPU seconds are those of an ordinary start, and of this one."""

    node: Node
    ordinary_cpu: float
    cpu: float


@contextmanager
def recover(program: str, count: int) -> Iterator[Recovery]:
    """Let the node be down while all jobs are due. Yield once it has started again, has alerted, and is idle."""
    Receiver.messages = 0
    with create_site(program, count) as site, HTTPServer(("127.0.0.1", 0), Receiver) as receiver:
        threading.Thread(target=receiver.serve_forever, daemon=True).start()
        webhook = {"url": {"value": f"http://127.0.0.1:{receiver.server_port}"}}
        alert = {"groupInterval": 5, "report": {"webhook": webhook}}
        due = time.time() + 45 + count / 250
        run = partial(site.run, due, alert=alert, startingDeadlineSeconds=5)
        with run() as node:
            ordinary_cpu = node.wait_until_idle()
        if time.time() > due:
            sys.exit("the jobs were due before the outage, because the machine is too busy")
        sleep_until(due + 6)
        with run() as node:
            wait_for(lambda: Receiver.messages, "alert", TIMEOUT)
            node.wait_until_idle()
            # A node checks its alerts 15 s after it leads, and at each full minute. That must not count for a command.
            sleep_until(math.ceil((time.time() + 16) / 60) * 60 + 2)
            yield Recovery(node, ordinary_cpu, node.wait_until_idle())
        receiver.shutdown()


def measure_outage(program: str, count: int) -> None:
    """Measure the recovery from an outage, and the questions after it."""
    with recover(program, count) as recovery:
        node = recovery.node
        print_row("an ordinary start", recovery.ordinary_cpu)
        print_row(f"a start after the outage, with {Receiver.messages} messages", recovery.cpu)
        for words in ("status", "runs", "audit --to-repair"):
            node.measure_command(*words.split())
        for path in ("/jobs", "/runs", "/audit/to-repair"):
            node.measure(f"`GET {path}`", partial(node.request, path))


def write_folder(folder: Path, count: int, port: int, *, hour: int, prefix: str = "job") -> Path:
    """Write a hundred files of daily jobs, and eleven maintenance windows, of which one is always open."""
    folder.mkdir()
    today = {"name": "now", "schedule": time.strftime("0 %H * * *", time.gmtime()), "for": "2h", "jobs": ["*0"]}
    site = {"web": {"listen": [f"http://127.0.0.1:{port}"]}, "maintenance": [today, *list_windows(10)]}
    (folder / "site.yaml").write_text(json.dumps(site))
    for team in range(100):
        jobs = [
            {"name": f"{prefix}{i}", "command": f"true {i}", "schedule": f"{i % 60} {(hour + i % 7) % 24} * * *"}
            for i in range(team, count, 100)
        ]
        (folder / f"team{team}.yaml").write_text(json.dumps({"jobs": jobs}, indent=1))
    return folder


def measure_client(program: str, title: str, *words: str | Path) -> None:
    """Print the CPU time of a command's own process."""
    before = os.times()
    if subprocess.run([program, *words], capture_output=True, check=False).returncode not in (0, 3):
        sys.exit(f"{title} has failed")
    after = os.times()
    print_row(title, after.children_user + after.children_system - before.children_user - before.children_system)


def measure_deployment(program: str, count: int) -> None:
    """Compare two releases of the files, ask what is due, and let a standby take over. The store is the default one."""
    port, new_port = find_free_ports(2)
    hour = time.gmtime().tm_hour + 3
    with create_directory() as directory:
        old = write_folder(directory / "old", count, port, hour=hour)
        moved = write_folder(directory / "moved", count, new_port, hour=hour + 1)
        renamed = write_folder(directory / "renamed", count, port, hour=hour, prefix="task")
        small = write_folder(directory / "small", 1, port, hour=hour, prefix="task")
        measure_client(program, "`--validate-config`, the command itself", "-v", "-c", old)
        measure_client(program, "`next -c`, the command itself", "next", "-c", old, "--until", "1d")
        for title, new in {"equal": old, "all moved": moved, "all renamed": renamed}.items():
            measure_client(program, f"`diff OLD NEW`, {title}, the command itself", "diff", old, new)
        with run_node(program, old, port, directory) as node:
            print_row("a start", node.wait_until_idle())
            for words in ("next", "next --until 1d"):
                node.measure_command(*words.split())
            for path in ("/schedule/next?count=1000", "/schedule/pressure", "/summary", "/jobs", "/definitions"):
                node.measure(f"`GET {path}`", partial(node.request, path))
            url = node.environ["CRONSTABLE_URL"]
            measure_client(program, "`diff NEW`, all removed, the command itself", "diff", small, "--url", url)
            with run_node(program, moved, new_port, directory) as standby:
                before = standby.daemon.read_cpu_seconds()
                time.sleep(3)
                print_row("a second of standing by", (standby.daemon.read_cpu_seconds() - before) / 3)
                before = standby.daemon.read_cpu_seconds()
                node.daemon.process.terminate()
                wait_for(lambda: standby.daemon.get("/jobs/job0", TIMEOUT), "takeover", TIMEOUT)
                print_row("the takeover, until the first answer", standby.daemon.read_cpu_seconds() - before)
                print_row("the takeover, until the node is idle", standby.wait_until_idle() - before)


def main() -> None:
    """Print the table."""
    parts = {"pauses": measure_pauses, "outage": measure_outage, "deployment": measure_deployment}
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("part", choices=parts)
    parser.add_argument("jobs", type=int)
    parser.add_argument("--program", default=str(Path(sys.executable).with_name("cronstable")))
    options = parser.parse_args()
    print("| Action | The node's CPU time (s) |\n|---|--:|")
    parts[options.part](options.program, options.jobs)


if __name__ == "__main__":
    main()
