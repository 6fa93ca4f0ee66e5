"""Tests three real daemons while their PostgreSQL server fails in several ways."""

import json
import os
import re
import signal
import subprocess
import sys
import time

import pytest

from tests.integration.daemon import wait_until
from tests.live.backends import create_postgres, find_abandoned
from tests.live.fleet import ROUNDS

pytestmark = pytest.mark.integration

ENDURANCE = "CRONSTABLE_ENDURANCE_ROUNDS" in os.environ
OUTAGE = 10 if ENDURANCE else 0
"""Minimum seconds of an outage. It always lasts until the leader has stepped down."""


@pytest.fixture
def primary(free_ports):
    with create_postgres(free_ports) as server:
        server.start()
        yield server


def wait_for_runs(fleet):
    since = time.time()
    wait_until(lambda: any(started > since + 1 for *_, started in fleet.occurrences()), 60, "a new run")


def expect_exact(fleet, server):
    def find_excused():
        records = server.query("SELECT value FROM cronstable_keys WHERE starts_with(key, 'log/')")
        # In a long test, only the daemons' logs still show what the store has trimmed.
        text = "".join(node.log.read_text() for node in fleet.nodes)
        logged = re.findall(r"(\S+) was claimed and is not known to have started", text)
        return find_abandoned(value for (value,) in records) | set(logged)

    fleet.expect_each_second_once(find_excused)
    assert not fleet.two_leaders_at()
    fleet.expect_no_traceback()


@pytest.fixture
def start_fleet(make_fleet):
    def start(url):
        section = f"  backend: postgres\n  postgres:\n    url: {url}\n"
        fleet = make_fleet(backend_of=lambda i: f"{section}    ttl: 4\nstate:\n{section}")
        fleet.start()
        wait_for_runs(fleet)
        return fleet

    return start


def test_each_occurrence_starts_once_through_server_faults(primary, free_ports, start_fleet):
    def interrupt(begin, end):
        begin()
        until = time.monotonic() + OUTAGE
        wait_until(lambda: time.monotonic() > until and not fleet.leaders(), 30, "the leader to step down")
        end()
        wait_for_runs(fleet)

    with create_postgres(free_ports, primary=primary, wal_retrieve_retry_interval=200) as standby:
        standby.start()
        primary.query("ALTER SYSTEM SET synchronous_standby_names = '*'")
        primary.query("SELECT pg_reload_conf()")
        wait_until(
            lambda: primary.query("SELECT sync_state FROM pg_stat_replication") == [("sync",)], 30, "the standby"
        )
        fleet = start_fleet(f"postgresql://postgres@127.0.0.1:{primary.port},127.0.0.1:{standby.port}/postgres")
        assert primary.query(
            "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE application_name = 'cronstable'"
        )
        wait_for_runs(fleet)
        for _ in range(ROUNDS if ENDURANCE else 0):
            interrupt(primary.stop, primary.start)
            interrupt(lambda: primary.send(signal.SIGSTOP), lambda: primary.send(signal.SIGCONT))
            interrupt(standby.stop, standby.start)
        interrupt(primary.kill, primary.start)
        # The old primary stays silent, as after a power loss.
        interrupt(lambda: primary.send(signal.SIGSTOP), lambda: standby.query("SELECT pg_promote()"))
        expect_exact(fleet, standby)

        leader = fleet.wait_for_leader(30)
        good = leader.config.read_text()
        leader.config.write_text(good.replace(f"127.0.0.1:{primary.port},", "", 1).replace("/postgres\n", "/typo\n", 1))
        leader.send(signal.SIGHUP)
        wait_until(lambda: "cluster section is not in force" in leader.log.read_text(), 30, "the refusal")
        assert 'database "typo" does not exist' in leader.log.read_text()
        wait_for_runs(fleet)
        fleet.wait_until_whole()


@pytest.mark.release
def test_failover_and_state_commands_through_pgbouncer(primary, free_ports, start_fleet, tmp_path):
    if not primary.find("pgbouncer"):
        pytest.skip("pgbouncer is not installed: apt-get install pgbouncer")
    with primary.run_pgbouncer(*free_ports(1)) as url:
        fleet = start_fleet(url)
        old = fleet.wait_for_leader(30)
        old.send(signal.SIGKILL if ENDURANCE else signal.SIGTERM)
        fleet.wait_for_leader(30, other_than=old)
        wait_for_runs(fleet)
        expect_exact(fleet, primary)
        fleet.stop()

        copy, backup = tmp_path / "copy.yaml", tmp_path / "backup.jsonl"
        copy.write_text(json.dumps({"state": {"backend": "postgres", "postgres": {"url": url, "schema": "copy"}}}))
        for arguments in (["backup", "-c", old.config, backup], ["restore", "-c", copy, backup], ["check", "-c", copy]):
            subprocess.run([sys.executable, "-m", "cronstable", "state", *arguments], check=True, timeout=60)
    runs = "SELECT data FROM {}.cronstable_records WHERE stream = 'runs/tick' ORDER BY number"
    assert primary.query(runs.format("copy")) == primary.query(runs.format("public")) != []


@pytest.mark.endurance
@pytest.mark.parametrize("options", [["--single-transaction"], ["--exit-on-error"], ["--exit-on-error", "--jobs=2"]])
def test_the_database_is_restored_while_nodes_run(primary, start_fleet, tmp_path, options):
    def run(program, *arguments):
        subprocess.run([primary.find(program), "-d", url, *arguments], check=True, timeout=60)

    url, dump = primary.url.removesuffix("postgres") + "app", tmp_path / "dump"
    primary.query("CREATE DATABASE app")
    fleet = start_fleet(url)
    run("pg_dump", "-Fc", "-f", dump)
    primary.query("DROP DATABASE app WITH (FORCE)")
    primary.query("CREATE DATABASE app")
    wait_until(lambda: all("have disappeared" in str(node.cluster()) for node in fleet.nodes), 60, "the nodes to wait")
    wait_until(lambda: not fleet.leaders(), 30, "the leader to step down")
    run("pg_restore", *options, dump)
    wait_for_runs(fleet)
