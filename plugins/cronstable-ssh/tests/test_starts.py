"""The choice of a host, on real SSH servers."""

from dataclasses import replace

import anyio
import pytest
from cronstable_ssh.connection import Connection

from cronstable.api import RunEnd, RunnerUnavailable, StartRefused

pytestmark = [pytest.mark.integration, pytest.mark.anyio]
BOTH = ("db1", "db2")
WHERE = "printf $MACHINE"
SMALL_DISK = "mount -t tmpfs -o size=16k none home"


async def test_each_attempt_begins_one_host_later_and_logs_in_once(node, db1, db2):
    places = [(await node.run(WHERE, BOTH, node.request(attempt)))[1]["stdout"] for attempt in range(3)]
    assert (places, db1.count_logins()) == ([b"db1", b"db2", b"db1"], 2)


@pytest.mark.parametrize(
    ("server", "client", "reason"),
    [
        (None, "", "Connection refused"),
        ({}, "User nobody", "Permission denied"),
        ({}, "HostKeyAlias other\nStrictHostKeyChecking no", "Host key verification failed"),
        ({"prelude": SMALL_DISK}, "", "its disk may be full"),
        ({"prelude": "chmod 500 home"}, "", "Permission denied"),
        ({"prelude": "mount --bind /bin/false /usr/bin/setsid"}, "", "its supervisor did not start"),
        ({"shell": "/usr/sbin/nologin"}, "", "exit code 1: This account is currently not available"),
        ({"key_options": 'command="echo Your password has expired. >&2; exit 1"'}, "", "Your password has expired"),
        ({"key_options": 'command="kill -9 $PPID"'}, "", "exit code 255"),
        ({"key_options": 'command="cat"'}, "", "no shell answered within 7 s"),
    ],
)
async def test_a_host_is_passed_over_with_its_reason(node, targets, db2, server, client, reason):
    if server is not None:
        targets.add("db1", **server)
    targets.configure("db1", client)
    runner, request = node.runner(WHERE, BOTH), node.request()
    handle = await runner.start(request)
    assert await node.follow(runner, handle) == (RunEnd(), {"stdout": b"db2"})
    assert reason in handle.partition("(passed over db1: ")[2]
    assert "@" not in handle
    assert reason in node.host.log_lines[0][1]
    assert await node.runner(WHERE, BOTH).find(request.occurrence) == handle


async def test_a_run_that_no_host_takes_has_all_reasons(node):
    with pytest.raises(StartRefused, match=r"db1: Connection refused; db2: Connection refused$"):
        await node.run("true", BOTH)
    node.environ["PATH"] = "/nonexistent"
    with pytest.raises(StartRefused, match="install openssh-client"):
        await node.run("true")


async def test_a_login_to_a_jump_host_is_not_one_to_the_host_behind_it(node, targets, db2):
    jump = targets.add("jump", key_options="")
    targets.configure("db1 db2", "ProxyJump jump")
    assert await node.run(WHERE, BOTH) == (RunEnd(), {"stdout": b"db2"})
    assert jump.count_logins() == 2


async def test_the_reason_names_a_jump_host_that_is_down(node, targets, db1, free_ports):
    (port,) = free_ports(1)
    targets.configure("db1", f"ProxyJump 127.0.0.1:{port}")
    with pytest.raises(StartRefused, match=f"db1: jump host 127.0.0.1 port {port}: Connection refused"):
        await node.run(WHERE, ["db1"])


async def run_together(node, count, hosts):
    async def run():
        results.append((await node.run(WHERE, hosts))[1]["stdout"])

    results = []
    async with anyio.create_task_group() as tasks:
        for _ in range(count):
            tasks.start_soon(run)
    return results


@pytest.mark.parametrize(("options", "count"), [("", 30), ("MaxStartups 2", 8)])
async def test_runs_that_are_due_together_all_run(node, targets, options, count):
    db1 = targets.add("db1", options=options)
    assert await run_together(node, count, ["db1"]) == [b"db1"] * count
    assert ("past MaxStartups" in db1.read_log()) == bool(options)


async def test_they_give_up_on_a_silent_host_together(node, db1, db2):
    with db1.silence():
        assert await run_together(node, 33, BOTH) == [b"db2"] * 33


@pytest.mark.parametrize("proxy", ["ProxyJump jump", "ProxyCommand ssh -F {} -W %h:%p jump"])
@pytest.mark.parametrize(("persist", "logins"), [("no", 2), ("30", 1)])
async def test_runs_share_a_jump_hosts_connection_only_if_it_outlives_them(node, targets, db1, proxy, persist, logins):
    jump = targets.add("jump", key_options="")
    targets.configure("jump", f"ControlMaster auto\nControlPath {targets.folder}/shared\nControlPersist {persist}")
    targets.configure("db1", proxy.format(targets.config))
    runs = {name: await node.start(db1, f"touch began; until [ -e {name} ]; do sleep 0.1; done") for name in "ab"}
    for name, run in runs.items():
        (db1.home / name).touch()
        assert await node.follow(*run) == (RunEnd(), {})
    assert jump.count_logins() == logins


@pytest.mark.parametrize("shell", ["/bin/sh", "/bin/false"])
async def test_a_run_that_is_cancelled_during_a_login_starts_nowhere(node, targets, db2, shell):
    db1 = targets.add("db1", shell=shell)
    with pytest.raises(StartRefused, match="cancelled"):
        await node.run("true", BOTH, replace(node.request(), is_cancelled=lambda: db1.count_logins() > 0))
    assert (db1.runs.exists(), db2.count_logins()) == (False, 0)


async def test_a_forced_command_runs_once_and_on_one_host(node, targets, db2):
    db1 = targets.add("db1", key_options='command="echo ran >>forced"')
    runner, request = node.runner("true", BOTH), node.request()
    with pytest.raises(RunnerUnavailable, match="forced command are not supported"):
        await runner.start(request)
    with pytest.raises(RunnerUnavailable):
        await runner.find(request.occurrence)
    assert ((db1.home / "forced").read_text(), db2.count_logins()) == ("ran\n", 0)


async def test_the_next_leader_does_not_repeat_a_forced_command(node, targets):
    db1, runner = targets.add("db1", key_options='command="true"'), node.runner()
    for _ in range(3):
        with pytest.raises(RunnerUnavailable, match="forced command"):
            await node.follow(runner, "db1/ab-0")
    assert db1.count_logins() == 1


async def test_a_leader_that_was_frozen_during_the_login_sends_no_start(node, db1, db2):
    async def freeze():
        node.host.clock.skipped += 600

    async with anyio.create_task_group() as tasks:
        tasks.start_soon(freeze)
        with pytest.raises(StartRefused, match="db1: the time for the start ran out"):
            await node.run("true", BOTH)
    assert (db1.count_logins(), db2.count_logins(), db1.runs.exists()) == (1, 0, False)


async def test_the_host_refuses_a_start_that_was_delayed_on_its_way(node, db1, monkeypatch):
    send = Connection.send
    monkeypatch.setattr(Connection, "send", lambda self, data: send(self, b"cronstable_login=-60.00\n" + data))
    with pytest.raises(StartRefused, match="too late"):
        await node.run("true")
    assert [*db1.runs.iterdir()] == []


@pytest.mark.parametrize("arrives", [True, False])
async def test_a_start_without_an_answer_stays_with_its_host(node, db1, db2, monkeypatch, arrives):
    async def send_and_break(self, data):
        monkeypatch.undo()
        await self.send(data if arrives else data[:-2])
        if arrives:
            await self.expect("following")
        db1.signal_sshd("kill", "worker@")

    monkeypatch.setattr(Connection, "send", send_and_break)
    end, _ = await node.run("exit 3", BOTH)
    assert end == (RunEnd(3) if arrives else RunEnd(1, "db1 has no record of the run", lost=True))
    assert db2.count_logins() == 0


async def test_another_daemons_run_is_neither_repeated_nor_taken_for_ours(node, db1, db2):
    runner, request = node.runner("touch again", BOTH), node.request()
    await node.run("true", request=request)
    with pytest.raises(RunnerUnavailable, match="deploymentId"):
        await runner.start(request)
    with pytest.raises(RunnerUnavailable):
        await runner.find(request.occurrence)
    assert ((db1.home / "again").exists(), db2.count_logins()) == (False, 0)
