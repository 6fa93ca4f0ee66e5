"""Tests the commands and the output of the demo on each backend. The failovers themselves are tested in ``live``."""

import http.client
import json
import os
import pty
import re
import select
import shutil
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

pytestmark = pytest.mark.integration

REPO = Path(__file__).parents[2]
DEMO = [sys.executable, str(REPO / "example" / "demo" / "demo.py")]
RUNNERS_DEMO = [sys.executable, str(REPO / "example" / "demo" / "runners.py")]
TIMEOUT = 120.0
ETCD = shutil.which("etcd", path=f"{os.environ.get('PATH', '')}:/usr/bin:/usr/local/bin")

ON_GOSSIP = pytest.mark.release
WITH_A_FREEZE = pytest.mark.release

MOVED = re.compile(r"LEADERSHIP MOVED (node-[abc]) -> (node-[abc]), ([0-9.]+) s after (.+)")
FIRST = re.compile(r"LEADER is (node-[abc])\b(?! \()")
RUN = re.compile(r"(node-[abc])  ran  leader-every-second\r?\n")


def build_env(**more: str) -> dict[str, str]:
    """Return the environment without demo settings, and with free ports so that tests can run in parallel."""
    kept = {key: value for key, value in os.environ.items() if key not in ("DEMO_SCRIPT", "NO_COLOR")}
    return {**kept, "DEMO_PORT": "0", **more}


def run_script(script: str, *options: str, demo: list[str] = DEMO) -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        [*demo, *options],
        env=build_env(DEMO_SCRIPT=script),
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        timeout=TIMEOUT,
        check=False,
    )


def parse_ports(output: str) -> list[int]:
    return [int(port) for port in re.findall(r"http://127\.0\.0\.1:(\d+)/cluster", output)]


def assert_nothing_is_left(output: str, count: int = 3) -> None:
    """Assert that the daemons' ports are closed and their directory is removed."""
    found = parse_ports(output)
    assert len(found) == count
    for port in found:
        with socket.socket() as sock:
            assert sock.connect_ex(("127.0.0.1", port)) != 0
    directory = re.search(r"config (\S+)/node-a\.yaml", output)
    assert directory is not None
    assert not Path(directory[1]).exists()


@pytest.fixture(scope="module")
def frozen() -> subprocess.CompletedProcess[str]:
    """A demo whose leader was frozen and woke up."""
    done = run_script("wait run; stop; wait moved; wait catch-up; wait run; cont; wait run; quit")
    assert done.returncode == 0, done.stderr
    return done


@pytest.fixture(scope="module")
def killed() -> subprocess.CompletedProcess[str]:
    """A demo whose leader was killed and restarted, and whose next leader was stopped."""
    done = run_script("wait run; kill; wait moved; wait run; restart; term; wait moved; wait run; quit")
    assert done.returncode == 0, done.stderr
    return done


def test_jobs_continue_on_a_new_leader_after_a_kill(
    killed: subprocess.CompletedProcess[str],
) -> None:
    done = killed
    first, moved = FIRST.search(done.stdout), MOVED.search(done.stdout)
    assert first is not None
    assert moved is not None
    assert moved[1] == first[1]
    assert moved[2] != first[1]
    assert moved[4] == "kill -9"
    before, after = done.stdout[: moved.start()], done.stdout[moved.end() :].partition("SIGTERM")[0]
    assert set(RUN.findall(before)) == {first[1]}
    assert set(RUN.findall(after)) == {moved[2]}
    assert_nothing_is_left(done.stdout)


@WITH_A_FREEZE
def test_late_runs_are_marked_and_nothing_is_missed(frozen: subprocess.CompletedProcess[str]) -> None:
    before, _, after = frozen.stdout.partition("SIGSTOP node-")
    assert "(late)" not in before
    assert "ran  leader-every-second (late)" in after
    assert "no run was missed" in after


def test_the_demo_prints_no_internal_term_and_only_keys_that_work(killed: subprocess.CompletedProcess[str]) -> None:
    assert re.findall(r"(?i)fence|lease|ttl|claim|fate-|not-leader|catch-up|warning", killed.stdout) == []
    assert re.findall(r"(?m)^  ([a-z])  ", killed.stdout) == list("ktscrq")


def test_a_killed_node_restarts_and_sigterm_hands_over(killed: subprocess.CompletedProcess[str]) -> None:
    done = killed
    (_, second, _, _), (left, third, _, how) = MOVED.findall(done.stdout)
    assert (left, how) == (second, "SIGTERM")
    assert third != second
    assert_nothing_is_left(done.stdout)


@WITH_A_FREEZE
def test_a_frozen_leader_wakes_up_as_a_follower(frozen: subprocess.CompletedProcess[str]) -> None:
    done = frozen
    first, moved = FIRST.search(done.stdout), MOVED.search(done.stdout)
    assert first is not None
    assert moved is not None
    awake = done.stdout.partition(f"SIGCONT {first[1]}")[2]
    assert awake != ""
    assert first[1] not in RUN.findall(awake)


@pytest.mark.skipif(ETCD is None, reason="etcd is not installed: apt-get install etcd-server")
@pytest.mark.release
def test_etcd_demo_survives_a_store_outage() -> None:
    done = run_script("wait leader; away; wait 2; back; wait leader; wait run; quit", "--backend", "etcd")
    assert done.returncode == 0, done.stderr
    assert FIRST.search(done.stdout)
    assert RUN.findall(done.stdout.partition("the store comes back")[2])
    assert_nothing_is_left(done.stdout)
    port = re.search(r"--endpoints http://127\.0\.0\.1:(\d+) get", done.stdout)
    assert port is not None
    with socket.socket() as sock:
        assert sock.connect_ex(("127.0.0.1", int(port[1]))) != 0


@pytest.mark.skipif(shutil.which("openssl") is None, reason="no openssl on this machine, which makes the certificates")
@pytest.mark.parametrize(
    ("count", "options"),
    [(5, ("--spread",)), pytest.param(9, ("--spread",), marks=pytest.mark.endurance)],
    ids=["demo-grand-tour", "demo-cluster-large"],
)
@ON_GOSSIP
def test_gossip_demo_survives_a_kill(count: int, options: tuple[str, ...]) -> None:
    script = "wait run; kill; wait moved; quit"
    done = run_script(script, "--backend", "gossip", "--nodes", str(count), *options)
    assert done.returncode == 0, done.stderr
    moved = re.search(r"LEADERSHIP MOVED (node-[a-j]) -> (node-[a-j]), [0-9.]+ s after kill -9", done.stdout)
    assert moved is not None
    assert moved[1] != moved[2]
    assert_nothing_is_left(done.stdout, count)


GOSSIP_SCRIPTS = {
    "start": "wait agreed",
    "drift": "drift; wait drifted; mend; wait agreed",
    "clash": "clash; wait conflict; wait nobody; mend; wait agreed; wait leader",
    "kill": "kill; wait moved; kill; wait nobody; restart; wait agreed",
    "grow": "grow; wait agreed; grow; wait run; quit",
}
AGREED = "node-a  sees  node-b agreed, node-c agreed\n"


@pytest.fixture(scope="module")
def gossip() -> dict[str, str]:
    """The output of each of ``GOSSIP_SCRIPTS``. They run in one demo, and its help text separates them."""
    if shutil.which("openssl") is None:
        pytest.skip("no openssl on this machine, which makes the certificates")
    done = run_script("; help; ".join(GOSSIP_SCRIPTS.values()), "--backend", "gossip")
    assert done.returncode == 0, done.stdout + done.stderr
    assert_nothing_is_left(done.stdout, 5)
    return dict(zip(GOSSIP_SCRIPTS, done.stdout.split("edit one node's jobs")[1:], strict=True))


@ON_GOSSIP
def test_a_node_with_other_jobs_is_drifted_until_restored(gossip: dict[str, str]) -> None:
    (name,) = re.findall(r"(node-[bc]) has other jobs", gossip["drift"])
    broken, restored = gossip["drift"].split(f"{name} has its jobs and its name again")
    assert AGREED in gossip["start"]
    assert re.search(rf"node-[abc]  sees  .*{name} drifted", broken)
    assert re.search(rf"{name}  sees  .*: no quorum\n", broken)
    assert AGREED in restored
    assert "NOBODY LEADS" not in gossip["start"] + gossip["drift"], "two of three go on"


@ON_GOSSIP
def test_a_duplicate_name_blocks_leadership_until_restored(gossip: dict[str, str]) -> None:
    broken, restored = gossip["clash"].split("has its jobs and its name again")
    assert "goes by the name of node-a" in broken
    assert re.search(r"node-a  sees  .*node-[bc] conflict.*: conflict \(node-a\)\n", broken)
    assert "NOBODY LEADS: a conflict" in broken
    assert "LEADER is node-" in restored


@ON_GOSSIP
def test_one_of_three_nodes_has_no_quorum_until_the_others_restart(gossip: dict[str, str]) -> None:
    before, _, after = gossip["kill"].partition("NOBODY LEADS: no quorum")
    assert re.search(r"LEADERSHIP MOVED (node-[abc]) -> (?!\1)node-[abc], [0-9.]+ s after kill -9", before)
    assert re.search(r"node-[abc]  sees  node-[ab] unreachable, node-[bc] unreachable: no quorum\n", before)
    assert "LEADER" in after


@ON_GOSSIP
def test_three_nodes_grow_to_five_that_all_agree(gossip: dict[str, str]) -> None:
    assert "*** 5 nodes from now on, node-d, node-e are new" in gossip["grow"]
    assert "node-e  sees  node-a agreed, node-b agreed, node-c agreed, node-d agreed\n" in gossip["grow"]
    assert "*** there are 5 nodes already" in gossip["grow"]


def test_a_lease_backend_refuses_gossip_commands_and_omits_their_help() -> None:
    done = run_script("drift")
    assert done.returncode == 1
    assert "drift needs --backend gossip" in done.stderr
    assert "kill -9 the leader        another node takes over" in done.stdout
    assert "edit one node's jobs" not in done.stdout


@pytest.mark.release
def test_postgres_demo_elects_a_leader_and_removes_its_server() -> None:
    done = run_script("wait leader; quit", "--backend", "postgres")
    if "is not installed" in done.stderr:
        pytest.skip(done.stderr.strip())
    assert done.returncode == 0, done.stderr
    assert "LEADER is node-" in done.stdout
    [port] = re.findall(r"postgres@127.0.0.1:(\d+)", done.stdout)
    with pytest.raises(ConnectionRefusedError):
        socket.create_connection(("127.0.0.1", int(port)), timeout=5)
    assert_nothing_is_left(done.stdout)


@pytest.mark.release
def test_kubernetes_demo_survives_a_store_outage() -> None:
    done = run_script("wait leader; away; wait 2; back; wait leader; wait run; quit", "--backend", "kubernetes")
    assert done.returncode == 0, done.stderr
    assert FIRST.search(done.stdout)
    assert RUN.findall(done.stdout.partition("the store comes back")[2])
    assert_nothing_is_left(done.stdout)


def test_the_away_command_is_refused_for_a_directory() -> None:
    done = run_script("away")
    assert done.returncode == 1
    assert "only a store that is a server can be taken away" in done.stderr
    assert_nothing_is_left(done.stdout)


def test_an_unknown_command_is_refused_and_keep_leaves_the_logs() -> None:
    done = run_script("dance", "--keep")
    (kept,) = re.findall(r"config (\S+)/node-a\.yaml", done.stdout)
    assert len(list(Path(kept).glob("node-*.log"))) == 3
    shutil.rmtree(kept)
    assert done.returncode == 1
    assert "there is no command 'dance'" in done.stderr
    assert_nothing_is_left(done.stdout)


def test_an_invalid_port_is_refused() -> None:
    done = subprocess.run(
        DEMO, env=build_env(DEMO_PORT="http"), capture_output=True, text=True, timeout=60, check=False
    )
    assert done.returncode == 1
    assert done.stderr == "demo: DEMO_PORT='http' is not a port from 0 to 65526\n"


@contextmanager
def run_on_terminal(**variables: str) -> Iterator[tuple[subprocess.Popen[bytes], int]]:
    """Run the demo on a pseudo terminal."""
    terminal, child_end = pty.openpty()
    process = subprocess.Popen(
        DEMO, env=build_env(**variables), stdin=child_end, stdout=child_end, stderr=subprocess.STDOUT
    )
    os.close(child_end)
    try:
        yield process, terminal
    finally:
        if process.poll() is None:
            process.send_signal(signal.SIGTERM)
            process.wait(timeout=TIMEOUT)
        os.close(terminal)


def read_until(fd: int, pattern: re.Pattern[str], seen: str = "") -> str:
    """Append terminal output to ``seen`` until the new part matches ``pattern``, and return all of it."""
    deadline = time.monotonic() + TIMEOUT
    text = seen
    while not pattern.search(text, len(seen)):
        left = deadline - time.monotonic()
        assert left > 0, f"waited in vain for {pattern.pattern}:\n{text}"
        if select.select([fd], [], [], left)[0]:
            try:
                data = os.read(fd, 4096)
            except OSError:
                # The other side of a pseudo terminal was closed.
                data = b""
            assert data, f"ended before {pattern.pattern}:\n{text}"
            text += data.decode()
    return text


def test_a_demo_without_colour_serves_the_printed_dashboard_url_until_an_interrupt() -> None:
    with run_on_terminal(NO_COLOR="1") as (process, terminal):
        text = read_until(terminal, re.compile(r"dashboard: http://127\.0\.0\.1:(\d+)/ is the leader's"))
        port = re.search(r"dashboard: http://127\.0\.0\.1:(\d+)/", text)
        first = FIRST.search(text)
        assert port is not None
        assert first is not None
        connection = http.client.HTTPConnection("127.0.0.1", int(port[1]), timeout=TIMEOUT)
        connection.request("GET", "/")
        page = connection.getresponse()
        assert (page.status, page.headers.get_content_type()) == (200, "text/html")
        assert b"ui/main.js" in page.read()
        connection.request("GET", "/cluster")
        assert json.loads(connection.getresponse().read())["leader"] == first[1]
        connection.request("GET", "/events?kinds=finished")
        events = connection.getresponse()
        assert events.headers.get_content_type() == "text/event-stream"
        lines = iter(events.readline, b"")
        assert (
            next(line for line in lines if line.startswith(b"event: ") and b"hello" not in line) == b"event: finished\n"
        )
        connection.close()
        text = read_until(terminal, RUN, text)
        process.send_signal(signal.SIGINT)
        text = read_until(terminal, re.compile("directory removed"), text)
        assert process.wait(timeout=TIMEOUT) == 130
    assert "\x1b[" not in text
    assert_nothing_is_left(text)


def test_single_keys_act_on_a_terminal_and_colour_is_used() -> None:
    with run_on_terminal() as (process, terminal):
        text = read_until(terminal, RUN)
        assert "\x1b[1;33m" in text
        os.write(terminal, b"t")
        text = read_until(terminal, MOVED, text)
        os.write(terminal, b"q")
        text = read_until(terminal, re.compile("directory removed"), text)
        assert process.wait(timeout=TIMEOUT) == 0
    assert_nothing_is_left(text)


def test_the_runners_demo_shows_a_takeover_on_each_durable_runner():
    done = run_script("wait run; kill; wait takeover; quit", demo=RUNNERS_DEMO)
    assert done.returncode == 0, done.stdout + done.stderr
    durable = {"kubernetesJob", "celery"} if shutil.which("redis-server") else {"kubernetesJob"}
    takeovers = set(re.findall(r"TAKEOVER \S+ -> (\S+): (\S+) (\S+)", done.stdout))
    successes = set(re.findall(r"(node-.)  success +(\S+) +\S+ *(.*)", done.stdout))
    assert {runner for _, runner, _ in takeovers & successes} == durable, done.stdout
    assert {runner for _, runner, _ in successes} == {"command", "http", *durable}
    assert ("apt-get install redis-server" in done.stdout) == ("celery" not in durable)
    assert "STAND-IN" in done.stdout
    assert_nothing_is_left(done.stdout)
