"""Sends each command to each real node in turn, with tokens on."""

import json
import os
import pkgutil
import signal
import subprocess
import sys
from datetime import UTC, datetime, timedelta

import pytest
from click.testing import CliRunner

from cronstable_daemon.cli.registry import COMMANDS
from tests.integration.daemon import wait_until
from tests.integration.forks import Fork
from tests.live.backends import on_backends
from tests.live.mesh import Mesh

pytestmark = pytest.mark.integration

TOKEN = "open-sesame"
NEEDS_STORE = "shared `state` store"
LEAP_DAYS = [f"{year}-02-29T02:30:00Z" for year in (2016, 2020, 2024)]
JOBS = """\
  - name: tick
    command: 'echo "$NODE $CRONSTABLE_SCHEDULED_AT 0" >> STAMPS'
    schedule: "* * * * * * *"
  - name: bill
    command: 'echo $CRONSTABLE_SCHEDULED_AT >> STAMPS.bill; test $CRONSTABLE_ATTEMPT != 0'
    schedule: "*/2 * * * * * *"
  - name: slow
    command: 'echo "begun $DB_PASSWORD"; while kill -0 $PPID; do sleep 0.2; done'
    schedule: "30 2 29 2 *"
    captureStdout: true
    concurrencyPolicy: Forbid
    environment: [{key: DB_PASSWORD, value: hunter22}]
  - name: export
    command: 'echo "$REGION $CRONSTABLE_SCHEDULED_AT" >> STAMPS.export'
    schedule: "30 2 29 2 *"
    params: {REGION: {default: eu}}
"""


class Operator:
    """Drives a fleet. ``has_state``: its nodes share a state store. ``gossips``: they elect without a lease."""

    def __init__(self, fleet, *, has_state, gossips=False):
        self.fleet, self.nodes = fleet, fleet.nodes
        self.has_state, self.gossips, self.shares_runs = has_state, gossips, has_state or gossips
        self.token_file = fleet.stamps.with_name("api-token")
        self.token_file.write_text(TOKEN)

    def start(self):
        for node in self.nodes:
            tokens = f"web:\n  authTokens: [{{value: {TOKEN}, scopes: [control], label: ops}}]\n"
            node.config.write_text(node.config.read_text().replace("web:\n", tokens))
            node.start()
        wait_until(lambda: all(node.is_ready() for node in self.nodes), 60, "the nodes")
        assert all(node.cluster() is None for node in self.nodes), "the API must need a token"

    def expect_same_effects(self):
        self.start()
        drain = self.refuse_drain if self.gossips else self.drain
        for step in (self.run, self.backfill, self.follow_and_cancel, self.why, self.rerun, self.pause, drain):
            for node, other in zip(self.nodes, [*self.nodes[1:], self.nodes[0]], strict=True):
                step(node, other)
        starts = [scheduled for _, scheduled, _ in self.fleet.occurrences()]
        assert len(starts) == len(set(starts))
        self.fleet.expect_no_traceback()

    # -- the steps: each sends a command to ``node``, and ``other`` is the next node

    def run(self, node, other):
        self.send(node, "run", "export", "--wait", "--scheduled-at", LEAP_DAYS[2], "-p", f"REGION={node.name}")
        assert self.read_exports(node.name) == LEAP_DAYS[2:]

    def backfill(self, node, other):
        region = f"all-{node.name}"
        command = ("backfill", "export", "--from", LEAP_DAYS[0], "--to", LEAP_DAYS[1], "-p", f"REGION={region}")
        if not self.has_state:
            assert "state" in self.send(node, *command, code=1)
            assert self.read_exports(region) == []
            return
        self.send(node, *command)
        wait_until(lambda: region in json.dumps(self.list_runs(other, "export")[:2][-1]), 30, "the rows")
        self.send(other, *command)
        assert self.read_exports(region) == LEAP_DAYS[:2]

    def follow_and_cancel(self, node, other):
        run_id = self.ask(other, "run", "slow")["run_id"]
        if not self.shares_runs:
            wait_until(self.fleet.occurrences, 60, "a leader's run")
            assert NEEDS_STORE in self.send(node, "logs", "slow")
            # The lease store carries a call to the leader, and to no other node.
            is_led_by_other = self.fleet.occurrences()[-1][0] == other.name
            assert NEEDS_STORE in self.send(node, "cancel", "slow", code=0 if is_led_by_other else 1)
            assert is_led_by_other or NEEDS_STORE in self.send(other, "cancel", "slow")
            wait_until(lambda: self.is_cancelled(other, run_id), 30, "the end")
            return
        wait_until(lambda: run_id in self.send(node, "list", "slow", "--json"), 30, "the run")
        output = self.fleet.stamps.with_name("followed")
        output.write_text("")
        command = ["logs", "-f", "slow", "--run", run_id, *self.address(node)]
        logs = Fork(command, stdout=output, stderr=node.log, env=os.environ)
        try:
            wait_until(lambda: "\n" in output.read_text(), 60, "the first line")
            assert output.read_text() == "begun [redacted]\n"
            assert self.send(node, "cancel", "slow") == f"cancelled slow: 1 run on {other.name}\n"
            assert logs.wait(30) == 0
        finally:
            logs.kill()
        wait_until(lambda: all(self.is_cancelled(each, run_id) for each in self.nodes), 30, "the end")

    def why(self, node, other):
        wait_until(lambda: len(self.fleet.occurrences()) >= 3, 60, "scheduled runs")
        runner, scheduled, _ = self.fleet.occurrences()[1]
        answer = self.send(node, "why", "tick", scheduled)
        assert f" on {runner}" in answer.splitlines()[1] or (not self.shares_runs and "share no history" in answer)

    def rerun(self, node, other):
        def list_failures():
            rows = (row for each in self.nodes for row in self.list_runs(each, "bill") if row["outcome"] == "failure")
            return [f"{row['scheduled_at'][:19]}Z" for row in rows if row["scheduled_at"][:19] > since]

        since = format_now()[:19]
        wait_until(list_failures, 30, "a failure")
        at = list_failures()[0]
        assert ": ok" in self.send(node, "rerun", "bill", "--scheduled-at", at, "--wait")
        assert "has succeeded" in self.send(other, "rerun", "bill", "--scheduled-at", at, code=1)
        assert self.fleet.stamps.with_suffix(".bill").read_text().split().count(at) == 2

    def pause(self, node, other):
        strict = () if self.gossips else ("--strict",)
        assert ("best effort" if self.gossips else "confirmed by the leader") in self.send(
            node, "pause", "tick", *strict
        )
        if self.gossips:
            wait_until(lambda: all("paused" in self.send(n, "status", "tick") for n in self.nodes), 30, "the pause")
        paused_at = format_now()
        wait_until(lambda: self.has_skipped_after(paused_at), 30, "a skip")
        assert not self.list_runners_after(paused_at)
        self.send(node, "resume", "tick", *strict)
        wait_until(lambda: self.list_runners_after(paused_at), 30, "a run after the pause")

    def drain(self, node, other):
        self.send(node, "drain", "--wait")
        drained_at = format_now()
        wait_until(lambda: self.list_runners_after(drained_at), 30, "a run on another node")
        assert node.name not in self.list_runners_after(drained_at)
        assert "drained" in self.send(node, "status")
        self.send(node, "undrain")
        assert "drained" not in self.send(node, "status")
        # The next step asks another node, which hears of the undrain a moment later.
        wait_until(lambda: all("drained" not in self.send(n, "status") for n in self.nodes), 30, "the undrain")

    def refuse_drain(self, node, other):
        assert "the gossip backend cannot drain a node; stop the node" in self.send(node, "drain", "--force", code=1)
        assert "drained" not in self.send(node, "status")
        self.send(node, "undrain")

    # -- commands and observations

    def address(self, node):
        return ["--url", f"http://127.0.0.1:{node.port}", "--token-file", str(self.token_file)]

    def invoke(self, node, name, *arguments, code=0):
        """Run a command in this process, and check its exit code."""
        command = pkgutil.resolve_name(COMMANDS[name].target)
        result = CliRunner().invoke(command, [*arguments, *self.address(node)], standalone_mode=False)
        error = result.exception
        returned = getattr(error, "exit_code", repr(error)) if error else result.return_value or 0
        assert returned == code, f"{result.output}{error}"
        return result

    def send(self, node, name, *arguments, code=0):
        """Run a command, and return all that it printed."""
        result = self.invoke(node, name, *arguments, code=code)
        return result.output + str(result.exception or "")

    def ask(self, node, name, *arguments):
        """Run a command, and return the JSON on its stdout. Warnings go to stderr."""
        return json.loads(self.invoke(node, name, *arguments, "--json").stdout)

    def list_runs(self, node, job):
        return self.ask(node, "runs", job)["runs"]

    def is_cancelled(self, node, run_id):
        rows = [row for row in self.list_runs(node, "slow") if row["run_id"] == run_id]
        return [(row["outcome"], row.get("cancelled_by")) for row in rows] == [("cancelled", "ops")]

    def has_skipped_after(self, time):
        rows = (row for node in self.nodes for row in self.list_runs(node, "tick") if row["skip_reason"] == "paused")
        return any((row.get("skipped_until") or row["scheduled_at"])[:19] > time[:19] for row in rows)

    def list_runners_after(self, time):
        return {node for node, scheduled, _ in self.fleet.occurrences() if scheduled > time}

    def read_exports(self, region):
        path = self.fleet.stamps.with_suffix(".export")
        return [time for name, time in map(str.split, path.read_text().splitlines()) if name == region]


def format_now():
    return datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%SZ")


@on_backends("postgres", release=["etcd", "redis"])
def test_each_command_has_the_same_effect_on_each_node(backend, make_fleet):
    Operator(make_fleet(backend_of=backend.section, jobs=JOBS + backend.state), has_state=True).expect_same_effects()


@on_backends("filesystem", release=["kubernetes", "consul"])
def test_without_a_state_store_each_command_works_or_asks_for_one(backend, make_fleet):
    Operator(make_fleet(2, backend_of=backend.section, jobs=JOBS), has_state=False).expect_same_effects()


def test_each_gossip_node_takes_each_command_or_says_why_it_cannot(make_fleet, tmp_path, free_ports):
    fleet = make_fleet(backend_of=Mesh(tmp_path, free_ports(3)).cluster_of, jobs=JOBS)
    Operator(fleet, has_state=False, gossips=True).expect_same_effects()


FLOW_STAMP = 'echo "$CRONSTABLE_JOB_NAME $CRONSTABLE_ATTEMPT" >> STAMPS.flow'
FLOW = f"""\
  - {{name: orders, command: '{FLOW_STAMP}; test -e STAMPS.mended', schedule: DUE, pool: db}}
  - {{name: report, command: '{FLOW_STAMP}', after: [orders]}}
  - {{name: other, command: '{FLOW_STAMP}', schedule: "30 2 29 2 *", pool: db}}
  - name: hog
    command: 'while kill -0 $PPID && ! test -e STAMPS.$UNTIL; do sleep 0.2; done; true'
    schedule: "30 2 29 2 *"
    pool: db
    params: {{UNTIL: {{default: ""}}}}
pools:
  db: {{limit: 1}}
"""


@pytest.mark.endurance
@pytest.mark.parametrize(("backend", "has_state"), [("filesystem", False), ("postgres", True)], indirect=["backend"])
def test_a_follower_takes_starts_into_a_pool_reruns_and_cancellations(backend, has_state, make_fleet):
    due = datetime.now(UTC) + timedelta(seconds=45)
    jobs = FLOW.replace("DUE", f'"{due.second} {due.minute} {due.hour} * * * *"')
    fleet = make_fleet(backend_of=backend.section, jobs=jobs + (backend.state if has_state else ""))
    operator, stamps = Operator(fleet, has_state=has_state), fleet.stamps.with_suffix(".flow")
    stamps.touch()
    operator.start()
    wait_until(lambda: any("is the leader" in node.log.read_text() for node in fleet.nodes), 30, "a leader")
    leader, one, two = sorted(fleet.nodes, key=lambda node: "is the leader" not in node.log.read_text())
    send = operator.send

    # A run on one follower fills the pool for the other, and for the schedule.
    send(one, "run", "hog", "-p", "UNTIL=first")
    assert "pool db is full: hog" in send(two, "run", "other", code=1)
    assert "other: ok" in send(two, "run", "other", "--force", "--wait")
    wait_until(lambda: "pool db is full" in send(leader, "status", "orders"), 60, "the wait")

    assert f"1 waiting attempt on {leader.name}" in send(two, "cancel", "orders")
    fleet.stamps.with_suffix(".first").touch()
    assert "orders has no result" in send(leader, "runs", "report")
    assert "would rerun 2 occurrences" in send(two, "rerun", "orders", "--dry-run")
    assert ": failed\nreport" in send(two, "rerun", "orders", "--wait", code=1)

    # The next leader continues a rerun that waits for the pool.
    fleet.stamps.with_suffix(".mended").touch()
    send(one, "run", "hog", "-p", "UNTIL=second")
    send(two, "rerun", "orders")
    assert "still waits" in send(one, "rerun", "orders", code=1)
    leader.send(signal.SIGKILL)
    wait_until(lambda: any("pool db is full" in send(each, "status", "orders") for each in (one, two)), 60, "it")
    assert stamps.read_text().splitlines() == ["other 0", "orders 1"]
    fleet.stamps.with_suffix(".second").touch()
    wait_until(lambda: "report" in stamps.read_text(), 30, "the child")
    assert stamps.read_text().splitlines() == ["other 0", "orders 1", "orders 2", "report 2"]

    if has_state:
        follower = next(node for node in (one, two) if "is the leader" not in node.log.read_text())
        send(follower, "run", "hog", "-p", "UNTIL=third")
        command = [sys.executable, "-m", "cronstable", "backfill", "other", *operator.address(follower)]
        command += ["--from", LEAP_DAYS[1], "--to", LEAP_DAYS[2]]
        with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as backfill:
            first = backfill.stdout.readline()
            fleet.stamps.with_suffix(".third").touch()
            assert backfill.wait(120) == 0
        assert "pool db is full: hog" in first
    fleet.expect_no_traceback()
