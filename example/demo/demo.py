"""Starts a local cronstable cluster, so that you can kill the leader and watch another node take over.

Run it with ``make demo``, or with a backend as in ``make demo-postgres`` (see ``make help``). On a terminal, control
it with single keys. Otherwise set a script, such as ``DEMO_SCRIPT="wait run; kill; wait 10; quit"``.
``DEMO_PORT`` is the first node's port (8080 by default, 0 for any free ports).
"""

import argparse
import contextlib
import os
import select
import signal
import sys
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from datetime import UTC, datetime
from functools import partial
from typing import Any

from fleet import BACKENDS, FIRST_PORT, JOBS, LEADER_JOB, MAX_NODES, OTHER_JOBS, PREFER_JOB, Fleet, Node
from stores import DemoError, Directory, Peers

MAX_FIRST_PORT = 65536 - MAX_NODES
"""The highest DEMO_PORT that leaves a port for every node."""
POLL_INTERVAL = 0.2
"""Seconds between polls of the nodes."""
WAIT_TIMEOUT = 60.0
"""Seconds until a command such as ``wait leader`` fails."""
SKIP_POLL_SECONDS = 1.0
CATCH_UP_SECONDS = 5.0
DECISION_LIMIT = 60
"""Number of decisions fetched per poll. It covers a node that was frozen or busy for as many seconds."""
ROUTINE_SKIPS = ("not-leader", "not-owner", "fate-unknown")
"""The skips of followers and of a new cluster's first seconds, which are not printed."""
LATE_START = "catch-up"
DEFAULT_SCRIPT = (
    "wait run; wait 5; kill; wait moved; wait run; wait 3; restart; wait 5; term; wait moved; wait run; wait 3; quit"
)
"""The default script when there is no terminal."""

GOSSIP_SCRIPT = (
    "wait agreed; wait run; drift; wait drifted; wait 3; mend; wait agreed; clash; wait conflict; wait 3; mend; "
    "wait agreed; kill; wait moved; kill; wait nobody; wait 3; restart; wait agreed; grow; wait agreed; wait run; quit"
)
"""The default script for three gossip nodes."""
GROWN_SIZE = 5
"""The cluster size after the ``grow`` command."""
LEADERLESS_POLLS = 5
"""Consecutive polls without a leader before the demo reports it. A normal election is shorter."""

KEYS = {"k": "kill", "t": "term", "s": "stop", "c": "cont", "r": "restart", "q": "quit", "?": "help"}
SERVER_KEYS = {"a": "away", "b": "back"}
GOSSIP_KEYS = {"d": "drift", "n": "clash", "m": "mend", "g": "grow"}
LEASE_HELP = """\
  k  kill -9 the leader        another node takes over: at once with a local directory, or after a few seconds
                               with a server
  t  SIGTERM the leader        it hands over, so another node leads at once
  s  SIGSTOP the leader        like a frozen machine: it is replaced after a few seconds and wakes up as a follower
  c  SIGCONT frozen nodes
  r  restart dead nodes
  q  quit: stop the daemons and remove the directory"""
SERVER_HELP = """\
  a  take the store away       no node leads without it
  b  bring the store back      the runs that were due meanwhile start late"""
GOSSIP_HELP = """\
  k  kill -9 the leader        its port closes, so another node takes over at once; kill two of three, and the
                               last has no majority
  t  SIGTERM the leader        the same, with a clean shutdown
  s  SIGSTOP the leader        like a frozen machine: the others wait interval + connectTimeout (3 s); on waking,
                               it polls its peers before it runs a Leader job
  c  SIGCONT frozen nodes
  r  restart dead nodes
  d  edit one node's jobs      the others see it as syncing, and after three rounds as drifted
  n  duplicate a node's name   this is a conflict, so Leader jobs stop
  m  undo d and n
  g  grow to five nodes        no node leads until all agree on the new size
  q  quit: stop the daemons and remove the directory"""


@dataclass(frozen=True, slots=True)
class Run:
    """A run, as the job itself recorded it in the shared log file."""

    run_id: str
    scheduled_at: str
    node: str
    job: str


@dataclass(frozen=True, slots=True)
class Gap:
    """The scheduled times of a handover that have no run yet. ``deadline`` is when they count as missed."""

    nodes: str
    times: set[int]
    deadline: float


class Screen:
    """The demo's output. It uses colour on a terminal unless NO_COLOR is set."""

    def __init__(self) -> None:
        self._colour = sys.stdout.isatty() and not os.environ.get("NO_COLOR")

    def show(self, text: str, code: str = "") -> None:
        """Print at once; ``code`` is an ANSI colour."""
        print(f"\x1b[{code}m{text}\x1b[0m" if code and self._colour else text, flush=True)

    def announce(self, text: str) -> None:
        """Print a highlighted line with a timestamp."""
        self.show(f"{datetime.now(UTC):%H:%M:%S}  *** {text}", "1;33")


class Demo:
    """Prints the cluster's activity and executes the user's commands."""

    def __init__(self, fleet: Fleet, screen: Screen) -> None:
        self._fleet = fleet
        self._screen = screen
        self._runs = fleet.runs.open(encoding="utf-8")
        self._line = ""
        self._leader: str | None = None
        self._last_signal: tuple[str, float, str] | None = None
        self._last_leader_run: Run | None = None
        self._gap: Gap | None = None
        self._preferred_nodes: dict[str, str] = {}
        """The first node that ran the PreferLeader job, by scheduled time."""
        self._reasons: dict[str, str] = {}
        self._runs_seen: set[tuple[str, str]] = set()
        """The node and reason of each run of the Leader job since the latest fault or repair."""
        self._decided: dict[tuple[str, str], datetime] = {}
        self._dashboards_shown = False
        self._skips_due = 0.0
        self._moved = False
        self._views: dict[str, dict[str, Any]] = {}
        self._seen: dict[str, str] = {}
        self._leaderless = 0
        self.finished = False

    @property
    def keys(self) -> dict[str, str]:
        """The command for each key that this backend supports."""
        return KEYS | (GOSSIP_KEYS if not self._fleet.uses_lease else SERVER_KEYS if self._has_server else {})

    @property
    def _has_server(self) -> bool:
        return not isinstance(self._fleet.store, Directory | Peers)

    @property
    def _help(self) -> str:
        if self._has_server:
            return f"{SERVER_HELP}\n{LEASE_HELP}"
        return LEASE_HELP if self._fleet.uses_lease else GOSSIP_HELP

    def show_intro(self) -> None:
        """Print the nodes' addresses and files, and the help."""
        show = self._screen.show
        show(f"{len(self._fleet.nodes)} daemons, {self._fleet.store.title}", "1")
        for node in self._fleet.nodes:
            self._show_node(node)
        show(f"  the jobs are in {self._fleet.directory}/jobs.yaml, {self._fleet.store.hint}")
        self._show_legend()
        show(self._help)

    def _show_legend(self) -> None:
        self._screen.show("  each run shows its scheduled time (UTC), its node and its job")

    def _show_node(self, node: Node) -> None:
        self._screen.show(f"  {node.name}  {node.url}/  {node.url}/cluster  {node.url}/jobs")
        self._screen.show(f"          config {node.config}   log {node.log}")

    def poll(self) -> None:
        """Poll the nodes and print the changes."""
        # Read the runs first, so that a new leader is announced before its first run.
        runs = list(self._read_runs())
        self._poll_leader()
        if isinstance(self._fleet.store, Peers):
            self._poll_peers(self._fleet.store)
        for run in runs:
            self._show_run(run)
        self._report_gap()
        if time.monotonic() >= self._skips_due:
            self._skips_due = time.monotonic() + SKIP_POLL_SECONDS
            self._poll_skips()

    def _poll_leader(self) -> None:
        leader, term = None, ""
        self._views.clear()
        for node in self._fleet.nodes:
            view = node.get("/cluster")
            if view is None or "error" in view:
                # The node is down, or is restarting its election after a reload.
                continue
            self._views[node.name] = view
            if not view.get("conflict") and (view.get("is_leader") or self._is_owner(node, view)):
                leader, term = node, _describe_term(view)
        if leader is None or leader.name == self._leader:
            return
        if self._last_signal is not None and self._last_signal[0] != leader.name:
            name, at, how = self._last_signal
            took = time.monotonic() - at
            self._screen.announce(f"LEADERSHIP MOVED {name} -> {leader.name}, {took:.1f} s after {how}{term}")
            self._last_signal, self._moved = None, True
        else:
            self._screen.announce(f"LEADER is {leader.name}{term}")
        self._leader = leader.name
        if not self._dashboards_shown:
            if self._fleet.uses_lease:
                self._screen.show("  the cluster is new, so the leader starts its jobs in about five seconds")
            self._show_dashboards(leader)

    def _poll_peers(self, peers: Peers) -> None:
        """Print changes in peer status, and report a lasting lack of a leader."""
        for name, view in self._views.items():
            text = _describe_peers(view, peers.list_peers(name))
            if self._seen.get(name) != text:
                self._seen[name] = text
                self._screen.show(f"{datetime.now(UTC):%H:%M:%S}  {name}  sees  {text}")
        conflict = any(view["conflict"] for view in self._views.values())
        leads = any(view["quorate"] and not view["conflict"] for view in self._views.values())
        self._leaderless = 0 if leads or not self._views else self._leaderless + 1
        if self._leaderless == LEADERLESS_POLLS:
            self._screen.announce(f"NOBODY LEADS: {'a conflict' if conflict else 'no quorum'}")
            self._leader = None
            self._runs_seen.clear()

    def _is_owner(self, node: Node, view: dict[str, Any]) -> bool:
        """Return True if the node owns the Leader job under ``spread``. The demo treats that node as the leader."""
        if view.get("distribution") != "spread" or not view.get("quorate"):
            return False
        entry = node.get(f"/jobs/{LEADER_JOB}")
        return entry is not None and entry.get("clusterOwner") == node.name

    def _show_dashboards(self, leader: Node) -> None:
        """Print the dashboard URLs of the leader and of a follower, which stays up when the leader is killed."""
        self._dashboards_shown = True
        other = next(node for node in self._fleet.nodes if node is not leader)
        self._screen.show(f"  dashboard: {leader.url}/ is the leader's", "1")
        self._screen.show(f"             {other.url}/#/cluster stays: watch leadership move there")

    def _read_runs(self) -> Iterator[Run]:
        for text in iter(self._runs.readline, ""):
            self._line += text
            if not self._line.endswith("\n"):
                return
            words, self._line = self._line.split(), ""
            if len(words) == 4:
                yield Run(*words)

    def _show_run(self, run: Run) -> None:
        if run.job == LEADER_JOB:
            self._note_gap(run)
            self._last_leader_run = run
        decision = self._fetch_decision(run)
        # If the node has been killed since, only the job's own log line is available.
        due, reason = (decision["scheduled_at"], decision["reason"]) if decision else (run.scheduled_at, "?")
        self._screen.show(f"{due[11:19]}  {run.node}  ran  {run.job}{' (late)' if reason == LATE_START else ''}")
        if run.job == LEADER_JOB:
            self._runs_seen.add((run.node, reason))
        elif run.job == PREFER_JOB and self._preferred_nodes.setdefault(run.scheduled_at, run.node) != run.node:
            self._screen.announce(f"{run.job} ran twice: its policy, PreferLeader, allows that during a fault")

    def _note_gap(self, run: Run) -> None:
        """Track the times that were due during a handover, until each has had its run."""
        before, at = self._last_leader_run, int(_parse_scheduled_at(run).timestamp())
        if before is not None and before.node != run.node:
            times = range(int(_parse_scheduled_at(before).timestamp()) + 1, max(at + 1, int(time.time())))
            self._gap = Gap(f"from {before.node} to {run.node}", set(times), time.monotonic() + CATCH_UP_SECONDS)
        if self._gap is not None:
            self._gap.times.discard(at)

    def _report_gap(self) -> None:
        gap = self._gap
        if gap is not None and (not gap.times or time.monotonic() >= gap.deadline):
            outcome = f"{len(gap.times)} of its runs were missed" if gap.times else "no run was missed"
            self._screen.announce(f"{LEADER_JOB} moved {gap.nodes}: {outcome}")
            self._gap = None

    def _fetch_decision(self, run: Run) -> dict[str, Any] | None:
        """Fetch the decision behind a run from the node that started it."""
        for node in self._fleet.nodes:
            if node.name == run.node:
                return next((row for row in fetch_decisions(node, run.job) if row["run_id"] == run.run_id), None)
        return None

    def _poll_skips(self) -> None:
        """Print each new skip that is not routine."""
        for node in self._fleet.nodes:
            for job in JOBS:
                rows = fetch_decisions(node, job)
                seen = self._decided.get((node.name, job))
                for row in reversed(rows):
                    if row["verdict"] == "skip" and (seen is None or _parse_decided_at(row) > seen):
                        self._note_skip(node, job, row)
                if rows:
                    self._decided[node.name, job] = max(map(_parse_decided_at, rows))

    def _note_skip(self, node: Node, job: str, row: dict[str, Any]) -> None:
        if row["reason"] in ROUTINE_SKIPS or row.get("provisional"):  # Another node may still start it.
            return
        self._reasons = self._reasons or node.get("/ui/reasons.json") or {}
        due, words = row["scheduled_at"] or row["decided_at"], self._reasons.get(row["reason"], row["reason"])
        self._screen.show(f"{due[11:19]}  {node.name}  did not run {job}: {words}")

    def execute(self, words: str) -> Iterator[None]:
        """Execute one command, yielding while it waits."""
        verb, _, rest = words.partition(" ")
        if verb == "wait":
            yield from self._wait(rest.strip())
            return
        signals = {"kill": signal.SIGKILL, "term": signal.SIGTERM, "stop": signal.SIGSTOP}
        if verb in signals:
            self._signal_leader(signals[verb])
        elif verb == "cont":
            self._continue()
        elif verb == "restart":
            yield from self._restart()
        elif verb in ("drift", "clash"):
            self._misconfigure(verb)
        elif verb == "mend":
            self._restore_configs()
        elif verb == "grow":
            self._grow()
        elif verb in ("away", "back"):
            self._screen.announce("the store goes away" if verb == "away" else "the store comes back")
            self._toggle_store(verb == "away")
        elif verb == "quit":
            self._poll_skips()
            self.finished = True
        elif verb == "help":
            self._screen.show(self._help)
        else:
            raise DemoError(f"there is no command {words!r}; known: wait, {', '.join(self.keys.values())}")

    def _misconfigure(self, verb: str) -> None:
        """Give a follower different jobs (``drift``) or another node's name (``clash``)."""
        if self._fleet.uses_lease:
            raise DemoError(f"{verb} needs --backend gossip")
        living = [node for node in self._fleet.nodes if node.alive and not node.stopped]
        others = [node for node in living if node.name != self._leader]
        if len(living) < 2:
            self._screen.announce("this needs two running nodes: restart (r) first")
            return
        node, first = others[-1], living[0]
        if verb == "drift":
            self._screen.announce(f"{node.name} has other jobs from now on")
            self._fleet.write(node, jobs=OTHER_JOBS)
        else:
            self._screen.announce(f"{node.name} goes by the name of {first.name} from now on")
            self._fleet.write(node, node_name=first.name)
        self._fleet.signal(node, signal.SIGHUP)

    def _restore_configs(self) -> None:
        for node in self._fleet.nodes:
            if self._fleet.write(node):
                self._screen.announce(f"{node.name} has its jobs and its name again")
                self._fleet.signal(node, signal.SIGHUP)

    def _grow(self) -> None:
        if len(self._fleet.nodes) >= GROWN_SIZE:
            self._screen.announce(f"there are {len(self._fleet.nodes)} nodes already")
            return
        new = self._fleet.grow(GROWN_SIZE)
        self._screen.announce(
            f"{len(self._fleet.nodes)} nodes from now on, {', '.join(node.name for node in new)} are new"
        )
        for node in new:
            self._show_node(node)

    def _signal_leader(self, number: signal.Signals) -> None:
        leader = next((node for node in self._fleet.nodes if node.name == self._leader), None)
        if leader is None or not leader.alive or leader.stopped:
            self._screen.announce("no leader is running: wait for one, or restart (r), or continue (c)")
            return
        how = "kill -9" if number is signal.SIGKILL else number.name
        self._screen.announce(f"{how} {leader.name} (the leader)")
        self._last_signal, self._moved = (leader.name, time.monotonic(), how), False
        self._runs_seen.clear()
        self._fleet.signal(leader, number)

    def _continue(self) -> None:
        for node in self._fleet.nodes:
            if node.stopped:
                self._runs_seen.clear()
                self._screen.announce(f"SIGCONT {node.name}")
                self._fleet.signal(node, signal.SIGCONT)

    def _toggle_store(self, away: bool) -> None:
        if away:
            self._fleet.store.stop()
        else:
            self._fleet.store.start()
        # A leader keeps running jobs in the first seconds of an outage. Those runs do not show a recovery.
        self._leader = None
        self._runs_seen.clear()

    def _restart(self) -> Iterator[None]:
        for node in self._fleet.nodes:
            if not node.alive:
                self._screen.announce(f"starting {node.name} again")
                self._fleet.start(node)
                yield from self._wait_until(f"{node.name} to be ready", partial(_is_ready, node))

    def _list_conditions(self) -> dict[str, Callable[[], bool]]:
        return {
            "leader": lambda: self._leader is not None,
            "moved": lambda: self._moved,
            "run": lambda: any((self._leader, reason) in self._runs_seen for reason in ("leader", "owner")),
            "catch-up": lambda: (self._leader, "catch-up") in self._runs_seen,
            "nobody": lambda: self._leaderless >= LEADERLESS_POLLS,
            "drifted": lambda: "drifted" in self._list_statuses(),
            "conflict": lambda: any(view.get("conflict") for view in self._views.values()),
            "agreed": self._all_agree,
        }

    def _wait(self, what: str) -> Iterator[None]:
        """Wait for a number of seconds or for a named condition, such as ``leader``."""
        conditions = self._list_conditions()
        if what in conditions:
            yield from self._wait_until(what, conditions[what])
            return
        try:
            end = time.monotonic() + float(what)
        except ValueError:
            known = ", ".join(conditions)
            raise DemoError(f"cannot wait for {what!r}; give seconds or one of: {known}") from None
        while time.monotonic() < end:
            yield

    def _list_statuses(self) -> list[str]:
        return [peer["status"] for view in self._views.values() for peer in view["peers"]]

    def _all_agree(self) -> bool:
        count = len(self._fleet.nodes)
        whole = len(self._views) == count and all(not view["conflict"] for view in self._views.values())
        return whole and self._leader is not None and self._list_statuses() == ["agreed"] * (count * (count - 1))

    def _wait_until(self, what: str, condition: Callable[[], bool]) -> Iterator[None]:
        deadline = time.monotonic() + WAIT_TIMEOUT
        while not condition():
            if time.monotonic() > deadline:
                raise DemoError(f"timed out after {WAIT_TIMEOUT:g} s waiting for: {what}")
            yield


def _describe_term(view: dict[str, Any]) -> str:
    """Return the number of agreeing nodes for gossip, and nothing for a store."""
    if view.get("lease") is not None:
        return ""
    agreed = 1 + sum(peer["status"] == "agreed" for peer in view["peers"])
    return f" ({agreed} of {view['cluster_size']} agree)"


def _describe_peers(view: dict[str, Any], names: dict[str, str]) -> str:
    """Describe the status of a node's peers, and any conflict or lack of quorum."""
    seen = ", ".join(f"{names.get(peer['host'], peer['host'])} {peer['status']}" for peer in view["peers"])
    conflicts = [*view["conflict_names"], *map(str, view["conflicting_sizes"]), *view["conflicting_policies"]]
    if conflicts:
        return f"{seen}: conflict ({', '.join(conflicts)})"
    return seen if view["quorate"] else f"{seen}: no quorum"


def fetch_decisions(node: Node, job: str) -> list[dict[str, Any]]:
    """Fetch a node's decisions for a job, newest first. The list is empty if the node does not answer."""
    answer = node.get(f"/jobs/{job}/decisions?limit={DECISION_LIMIT}")
    return answer["decisions"] if answer else []


def _parse_decided_at(row: dict[str, Any]) -> datetime:
    return datetime.fromisoformat(row["decided_at"])


def _parse_scheduled_at(run: Run) -> datetime:
    return datetime.fromisoformat(run.scheduled_at)


def _is_ready(node: Node) -> bool:
    if not node.alive:
        raise DemoError(f"{node.name} ended at once; its log is {node.log}")
    return node.get("/readyz") is not None


# -- input ------------------------------------------------------------------------------------------------------------


def play(demo: Demo, script: str) -> None:
    """Execute commands that are separated by semicolons."""
    for words in filter(None, (part.strip() for part in script.split(";"))):
        for _ in demo.execute(words):
            demo.poll()
            time.sleep(POLL_INTERVAL)
        demo.poll()
        if demo.finished:
            return


def follow_keys(demo: Demo) -> None:
    """Act on single keys until ``q``."""
    with read_single_keys():
        while not demo.finished:
            demo.poll()
            ready, _, _ = select.select([sys.stdin], [], [], POLL_INTERVAL)
            if not ready:
                continue
            key = os.read(sys.stdin.fileno(), 1).decode("ascii", "replace")
            if not key:
                return
            for _ in demo.execute(demo.keys.get(key.lower(), "help")):
                demo.poll()
                time.sleep(POLL_INTERVAL)


@contextlib.contextmanager
def read_single_keys() -> Iterator[None]:
    """Read keys without line buffering or echo, and restore the terminal afterwards."""
    import termios
    import tty

    before = termios.tcgetattr(sys.stdin)
    try:
        tty.setcbreak(sys.stdin)
        yield
    finally:
        termios.tcsetattr(sys.stdin, termios.TCSAFLUSH, before)


def main() -> int:
    """Parse the options, run the demo and return its exit code."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--keep", action="store_true", help="leave the directory with configs and logs behind")
    parser.add_argument("--backend", choices=BACKENDS, default=BACKENDS[0], help="the election backend")
    parser.add_argument("--nodes", type=int, choices=range(3, MAX_NODES + 1), default=3, help="how many daemons")
    parser.add_argument("--spread", action="store_true", help="with gossip: spread Leader jobs across the nodes")
    options = parser.parse_args()
    if options.spread and options.backend != "gossip":
        parser.error("--spread needs --backend gossip")
    make_fleet = partial(Fleet, backend=options.backend, count=options.nodes, spread=options.spread)
    script = GOSSIP_SCRIPT if (options.backend, options.nodes) == ("gossip", 3) else DEFAULT_SCRIPT
    return run_demo(make_fleet, Demo, script, keep=options.keep)


def run_demo(make_fleet: Callable[..., Fleet], demo_class: type[Demo], default_script: str, *, keep: bool) -> int:
    """Run a demo. Return 0 after ``quit``, 1 after an error, or 130 after an interrupt."""
    for number in (signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, signal.default_int_handler)  # clean up as after Ctrl-C
    screen = Screen()
    port = os.environ.get("DEMO_PORT", str(FIRST_PORT))
    if not port.isascii() or not port.isdigit() or int(port) > MAX_FIRST_PORT:
        print(f"demo: DEMO_PORT={port!r} is not a port from 0 to {MAX_FIRST_PORT}", file=sys.stderr)
        return 1
    try:
        fleet = make_fleet([sys.executable, "-m", "cronstable"], first_port=int(port))
    except DemoError as error:
        print(f"demo: {error}", file=sys.stderr)
        return 1
    try:
        screen.show(f"starting {len(fleet.nodes)} daemons ...")
        fleet.start_all()
        demo = demo_class(fleet, screen)
        demo.show_intro()
        script = os.environ.get("DEMO_SCRIPT")
        if script is None and sys.stdin.isatty():
            follow_keys(demo)
        else:
            play(demo, script or default_script)
    except DemoError as error:
        print(f"demo: {error}", file=sys.stderr)
        return 1
    except KeyboardInterrupt:
        screen.show("interrupted")
        return 130
    finally:
        # A second Ctrl-C must not leave daemons behind. The cleanup has its own timeout.
        for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
            signal.signal(number, signal.SIG_IGN)
        fleet.close(keep=keep)
        screen.show(f"all daemons ended{'' if keep else ', directory removed'}: {fleet.directory}")
    return 0


if __name__ == "__main__":
    sys.exit(main())
