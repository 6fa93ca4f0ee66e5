"""Timeouts and cancels on a real SSH server."""

import shutil
from collections import defaultdict
from contextlib import suppress

import anyio
import pytest

from cronstable.api import RunEnd, RunnerUnavailable

pytestmark = [pytest.mark.integration, pytest.mark.anyio]
WAIT = "touch began; until [ -e go ]; do sleep 0.1; done"
# This stands in for sudo. Only the target's own processes see its /run.
SWITCH = "install -m 4755 -o 2802 /usr/bin/setpriv /run/switch"
QUIET = ">/dev/null 2>&1"
STEPS = f"""
    env -i setsid sh -c 'trap "" TERM; touch child; sleep 701' {QUIET} &
    (env -i setsid sh -c 'touch has-output; sleep 702' &)
    (setsid sh -c 'touch has-id; sleep 703' {QUIET} &)
    (env -u CRONSTABLE_RUN_ID setsid sh -c 'touch detached; sleep 800' {QUIET} &)
    until [ -e child -a -e has-output -a -e has-id -a -e detached ]; do sleep 0.1; done
    {WAIT}
"""


async def test_a_cancel_ends_the_steps_in_other_sessions_and_nothing_else(node, any_system):
    runner, handle = await node.start(any_system, STEPS, node.request(CRONSTABLE_RUN_ID="run-1"))
    await node.start(any_system, "(setsid sleep 900 &); touch began", node.request(CRONSTABLE_RUN_ID="run-12"))
    await runner.cancel(handle, 0.5)
    await node.follow(runner, handle)
    assert [bool(any_system.find(f"sleep {seconds}")) for seconds in (70, 800, 900)] == [False, True, True]


async def test_the_host_enforces_the_timeout_without_a_daemon(node, any_system):
    request = node.request(options={"execution_timeout": 4.5, "kill_timeout": 0.2})
    handle = await node.runner("trap '' TERM; setsid sleep 700; :").start(request)
    await node.logins.close_all()
    await node.wait_for(lambda: not any_system.find("/bin/sh") + any_system.find("sleep"))
    assert any_system.count_logins() == 1
    end, _ = await node.follow(node.runner(), handle)
    assert (end, end.duration >= 4.7) == (RunEnd(137, timed_out=True), True)


async def test_a_run_that_ends_in_time_leaves_no_timer(node, db1):
    assert await node.run("sleep 1", request=node.request(options={"execution_timeout": 50})) == (RunEnd(), {})
    await node.wait_for(lambda: not db1.find("/bin/sh") + db1.find("sleep"))


@pytest.mark.parametrize("timeout", [None, 5])
async def test_a_command_gets_one_sigterm_and_its_whole_grace_period(node, db1, timeout):
    request = node.request(options={"execution_timeout": timeout, "kill_timeout": 50})
    runner, handle = await node.start(db1, f"trap 'touch term; sleep 2 && echo tidy; exit 5' TERM; {WAIT}", request)
    if timeout is None:
        await runner.cancel(handle, 50)
    await node.wait_for((db1.home / "term").exists)
    await node.runner().cancel(handle, 50)
    end, output = await node.follow(runner, handle)
    assert (end.exit_code, end.timed_out, output["stdout"]) == (5, timeout is not None, b"tidy\n")


async def test_a_second_cancel_shortens_the_grace_period(node, db1):
    runner, handle = await node.start(db1, f"env -i setsid sh -c 'trap \"\" TERM; {WAIT}' {QUIET}; :")
    await runner.cancel(handle, 700)
    await node.wait_for(lambda: not db1.find("env -i"))
    assert await runner.is_run_alive(handle)
    await runner.cancel(handle, 0)
    await node.follow(runner, handle)
    assert db1.find("began") == []


async def test_a_run_lives_until_the_step_of_another_user_has_ended(node, targets):
    db1 = targets.add("db1", prelude=f"{SWITCH}; chmod 777 home")
    runner, handle = await node.start(db1, f"setsid /run/switch --reuid 2802 sh -c '{WAIT}'; :")
    await runner.cancel(handle, 0)
    await node.wait_for(lambda: not db1.find("setsid"))
    assert await runner.is_run_alive(handle)
    (db1.home / "go").touch()
    assert (await node.follow(runner, handle))[0].interrupted
    assert not await runner.is_run_alive(handle)
    db1.cut_power()
    with pytest.raises(RunnerUnavailable):
        await runner.is_run_alive(handle)


async def test_a_cancel_reaches_a_command_that_hidepid_hides(node, targets):
    prelude = f"install -m 4755 -o 2802 {shutil.which('sleep')} /run/sleep; mount -o remount,hidepid=2 /proc"
    db1, runner = targets.add("db1", prelude=prelude), node.runner(["/run/sleep", "700"])
    handle = await runner.start(node.request())
    await node.wait_for(lambda: db1.find("/run/sleep 700"))
    await runner.cancel(handle, 700)
    assert (await node.follow(runner, handle))[0].exit_code == 143


async def test_a_cancel_needs_no_new_login(node, targets, db1):
    async def cancel():
        await node.wait_for(lambda: output)
        with suppress(RunnerUnavailable):
            await runner.cancel(handle, 0)

    output = defaultdict(bytes)
    runner, handle = await node.start(db1, f"echo a; {WAIT}")
    targets.configure("db1", f"Port {targets.closed_port}")
    async with anyio.create_task_group() as tasks:
        tasks.start_soon(cancel)
        assert (await node.follow(runner, handle, output))[0].interrupted
