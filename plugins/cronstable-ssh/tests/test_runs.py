"""A run on a real SSH server: its output, its end, and faults of its host."""

import os
import time
from collections import defaultdict
from dataclasses import replace

import anyio
import psutil
import pytest
from cronstable_ssh import runner as runner_module

from cronstable.api import JobOptions, RunEnd, RunnerUnavailable

pytestmark = [pytest.mark.integration, pytest.mark.anyio]
WAIT = "touch began; until [ -e go ]; do sleep 0.1; done"
TEXT = "a'b\"c $(touch x) `touch x` \\n\\ %s ü\n~.\n}\n"


async def test_arguments_and_variables_stay_text(node, any_system):
    command = ["/bin/sh", "-c", 'printf %s "$0$PATH"; printf %s "$folder" >&2; exit 255', TEXT]
    result = await node.run(command, request=node.request(folder=TEXT * 2000, PATH="/nonexistent"))
    assert result == (RunEnd(255), {"stdout": f"{TEXT}/nonexistent".encode(), "stderr": TEXT.encode() * 2000})
    await node.wait_for(lambda: not any_system.find("supervise") + any_system.find("cat"))


@pytest.mark.parametrize(
    ("command", "code", "output"),
    [
        ("echo a; echo b >/dev/stdout; echo c >/dev/stderr", 0, {"stdout": b"a\nb\n", "stderr": b"c\n"}),
        ("printf 'ended 0 1 whole\\n\\0\\377'; exit 3", 3, {"stdout": b"ended 0 1 whole\n\0\xff"}),
        ('cat; [ "$PWD" = "$HOME" ] && umask', 0, {"stdout": b"0022\n"}),
        ("kill -INT $$", 130, {}),
        ("kill -KILL 0", 137, {}),
        ("head -c 5000000 /dev/zero", 0, {"stdout": bytes(5_000_000)}),
    ],
)
async def test_the_command_has_its_own_output_and_exit_code(node, db1, command, code, output):
    assert await node.run(command) == (RunEnd(code), output)


async def test_a_missing_program_is_named(node, any_system):
    end, output = await node.run(["/opt/nothing"])
    assert (end, b"/opt/nothing" in output["stderr"]) == (RunEnd(127), True)


async def test_a_background_child_goes_on_and_fills_no_disk(node, any_system):
    assert await node.run(f"({WAIT}; seq 99999 && touch done) & echo a") == (RunEnd(), {"stdout": b"a\n"})
    await node.wait_for(lambda: not any_system.find("supervise"))
    (any_system.home / "go").touch()
    await node.wait_for((any_system.home / "done").exists)
    assert [path.read_text() for path in any_system.runs.glob("*/stdout")] == ["a\n"]
    await node.wait_for(lambda: not any_system.find("cat"))


async def test_a_missing_locale_adds_no_output(node, targets):
    targets.add("db1", system="bash", options="AcceptEnv LC_*")
    targets.configure("db1", "SetEnv LC_ALL=xx_XX.UTF-8")
    request = node.request(LC_TIME="yy_YY", LC_ALL="zz_ZZ")
    assert await node.run(["printenv", "LC_ALL"], request=request) == (RunEnd(), {"stdout": b"zz_ZZ\n"})


async def test_variables_that_are_special_in_bash_arrive(node, any_system):
    variables = dict.fromkeys(("UID", "EUID", "GROUPS", "RANDOM", "SECONDS", "LINENO"), "a b")
    end, output = await node.run(["env"], request=node.request(**variables))
    assert (end, [*output]) == (RunEnd(), ["stdout"])
    assert {f"{name}=a b" for name in variables} <= set(output["stdout"].decode().splitlines())


async def test_a_variable_that_the_shell_refuses_is_named(node, targets):
    targets.add("db1", system="bash")
    end, output = await node.run(["true"], request=node.request(PPID="1"))
    assert (end, b"reserves the variable PPID" in output["stderr"]) == (RunEnd(127), True)


async def test_the_text_of_a_login_is_no_output(node, targets):
    db1 = targets.add("db1", shell="/bin/bash", options="Banner /etc/passwd")
    (db1.home / ".bashrc").write_text("touch read; echo refused; echo oops >&2; printf %99999s")
    targets.configure("db1", "RequestTTY force\nRemoteCommand top")
    assert await node.run("ls") == (RunEnd(), {"stdout": b"read\n"})


@pytest.mark.parametrize("system", ["dash", "busybox", pytest.param("uutils", marks=pytest.mark.release)])
async def test_a_full_disk_costs_only_output(node, targets, system):
    targets.add("db1", system=system, prelude="mount -t tmpfs -o size=128k none home")
    end, output = await node.run("seq 200000 && exit 3")
    assert end == RunEnd(3, missing_output="db1 could not store it, and its disk may be full")
    assert output["stdout"].startswith(b"1\n2\n")


async def test_output_is_live_and_its_deletion_is_told(node, db1):
    async def delete():
        await node.wait_for(lambda: output)
        (db1.runs.parent / handle / "stdout").write_text("")
        (db1.home / "go").touch()

    output = defaultdict(bytes)
    runner, handle = await node.start(db1, f"echo a; {WAIT}")
    async with anyio.create_task_group() as tasks:
        tasks.start_soon(delete)
        assert (await node.follow(runner, handle, output))[0] == RunEnd(missing_output="it was deleted on db1")


async def test_no_secret_is_in_a_command_line_or_a_file(node, db1):
    secret = os.urandom(8).hex()
    request = replace(node.request(TOKEN=secret), options=JobOptions(capture_stdout=False))
    _, handle = await node.start(db1, f'echo "${{TOKEN:?}}"; {WAIT}', request)
    assert secret not in str([process.info for process in psutil.process_iter(["cmdline"])])
    assert secret not in str([path.read_text() for path in db1.folder.rglob("*") if path.is_file()])
    assert (db1.runs.parent / handle).stat().st_mode & 0o77 == 0


async def test_a_cancel_reaches_other_process_groups_and_waits_for_them(node, any_system):
    inner = f'trap "trap \\"\\" TERM; sleep 0.3; echo tidy; exit" TERM; {WAIT}'
    runner, handle = await node.start(any_system, f"timeout 700 sh -c '{inner}'; echo next")
    await runner.cancel(handle, 1e30)
    end, output = await node.follow(runner, handle)
    assert (end.exit_code, end.interrupted, end.duration, output["stdout"]) == (143, True, None, b"tidy\n")


async def test_the_host_uses_force_without_a_daemon(node, any_system):
    runner, handle = await node.start(any_system, f"trap '' TERM; {WAIT}")
    await runner.cancel(handle, 1)
    await node.logins.close_all()
    await node.wait_for(lambda: not any_system.find("/bin/sh"))
    assert (await node.follow(node.runner(), handle))[0].exit_code == 137


async def test_a_cancel_after_the_end_changes_nothing(node, db1):
    runner, handle = await node.start(db1, "touch began")
    await node.follow(runner, handle)
    await runner.cancel(handle, 0)
    end, _ = await node.follow(runner, handle)
    assert (end, end.duration < 60) == (RunEnd(), True)


async def test_a_broken_connection_is_not_a_lost_run_even_for_a_frozen_daemon(node, db1):
    runner, handle = await node.start(db1, f"echo a; {WAIT}; echo b")
    db1.signal_sshd("kill", "worker@")
    node.host.clock.skipped += 600
    with pytest.raises(RunnerUnavailable):
        await node.follow(runner, handle)
    (db1.home / "go").touch()
    assert await node.follow(runner, handle) == (RunEnd(), {"stdout": b"a\nb\n"})


async def test_a_dead_host_loses_the_run_after_lost_after(node, db1):
    runner, handle = await node.start(db1, WAIT)
    db1.cut_power()
    for _ in range(2):
        with pytest.raises(RunnerUnavailable):
            await node.follow(runner, handle)
    node.host.clock.skipped += 300
    end, _ = await node.follow(runner, handle)
    assert (end.lost, end.failure) == (True, "db1 was silent for 300 s (Connection refused)")
    assert (db1.home / end.missing_output.partition("~/")[2] / "stdout").exists()


async def test_after_a_restart_a_process_number_proves_nothing(node, db1):
    _, handle = await node.start(db1, WAIT)
    db1.cut_power()
    db1.boot()
    runner, other = await node.start(db1, WAIT)
    for name in ("supervisor", "command"):
        old, new = (db1.runs.parent / each / name for each in (handle, other))
        old.write_text(f"{new.read_text().split()[0]} {old.read_text().split(' ', 1)[1]}")
    next_leader = node.runner()
    await next_leader.cancel(handle, 0)
    node.host.clock.skipped += 60
    for _ in range(3):
        end, _ = await node.follow(next_leader, handle)
        assert (end.lost, "db1 has restarted" in end.failure, db1.count_logins()) == (True, True, 3)
    (db1.home / "go").touch()
    assert (await node.follow(runner, other))[0] == RunEnd()


async def test_a_silent_host_hides_no_run_on_another_and_is_no_answer(node, db1, db2, monkeypatch):
    request, hosts = node.request(), ("db1", "db2")
    handle = await node.runner(hosts=["db2"]).start(request)
    with db1.silence():
        assert await node.runner(hosts=hosts).find(request.occurrence) == handle
        monkeypatch.setattr(runner_module, "FIND_TIMEOUT", 0.2)
        runner, unknown = node.runner(hosts=hosts), node.request().occurrence
        with pytest.raises(RunnerUnavailable, match="db1: no answer"):
            await runner.find(unknown)
        node.host.clock.skipped += 300
        assert await runner.find(unknown) is None


async def test_a_login_that_is_slower_than_the_daemons_calls_still_cancels(node, db1):
    runner, handle = await node.start(db1, WAIT)
    with db1.silence():
        for _ in range(3):
            with anyio.move_on_after(0.05):
                await runner.cancel(handle, 0)
    assert ((await node.follow(runner, handle))[0].interrupted, db1.count_logins()) == (True, 2)


async def test_hosts_that_share_a_home_keep_their_runs_apart(node, targets, db1):
    targets.add("db2", prelude=f"mount --bind {db1.home} home")
    await node.run("true", request=(request := node.request()))
    assert await node.runner(hosts=["db2"]).find(request.occurrence) is None


async def test_a_start_removes_the_runs_that_ended_two_days_ago(node, db1):
    handles = [(await node.start(db1, command))[1] for command in (WAIT, "touch began", "touch began")]
    await node.wait_for(lambda: len([*db1.runs.glob("*/*.pipe")]) == 2)
    folders = [db1.runs.parent / handle for handle in handles]
    for folder, hours in zip(folders, (49, 47, 49), strict=True):
        os.utime(folder, (time.time() - hours * 3600,) * 2)
    node.host.clock.skipped += 600
    await node.run("true")
    await node.wait_for(lambda: not folders[2].exists())
    assert [folder.exists() for folder in folders] == [True, True, False]
