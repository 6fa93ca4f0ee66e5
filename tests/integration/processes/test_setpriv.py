"""A start as another user has the same result through ``setpriv`` as through the exec helper, and needs no Python."""

import os
import shutil
import sys
import tempfile
from pathlib import Path

import anyio
import pytest

from cronstable.process import setpriv
from cronstable.process.spawn import SpawnFailed, SpawnSpec, abort_start
from cronstable.process.user import ProcessUser

pytestmark = [
    pytest.mark.integration,
    pytest.mark.anyio,
    pytest.mark.skipif(os.geteuid() != 0, reason="needs root to switch users"),
    pytest.mark.skipif(not os.path.exists(setpriv.SETPRIV), reason="setpriv is missing: apt-get install util-linux"),
]

USER = ProcessUser(54321, 54322, (54322, 7, 54323))
ENV = {"PATH": "/no/such/place:/usr/bin:/bin"}
TEXT = 'it\'s "$HOME" `id` \\n\n}\nexit 3\né %s'
STATUS = ("grep", "-E", "^(Uid|Gid|Groups|Cap|SigBlk|Umask|NoNewPrivs)", "/proc/self/status")
FILES = {
    "script": (0o755, '#!/bin/sh\necho "$0"'),
    "for-root": (0o700, "#!/bin/sh\n"),
    "no-interpreter": (0o755, "#!/usr/no/such/shell\n"),
    "no-first-line": (0o755, "echo ran\n"),
    "closed/id": (0o755, "#!/bin/sh\necho hidden"),
}


@pytest.fixture
def place():
    """A folder with the ``FILES``. Unlike ``tmp_path``, it is open to all users."""
    with tempfile.TemporaryDirectory(dir="/tmp") as name:
        (path := Path(name)).chmod(0o755)
        (path / "closed").mkdir(mode=0o700)
        for file, (mode, text) in FILES.items():
            (path / file).write_text(text)
            (path / file).chmod(mode)
        yield path


async def start(spawner, argv, env=ENV, cwd=None, user=USER):
    """Return the exit code and both streams, or the reason why the start has failed."""
    process = spawner.spawn(SpawnSpec(argv, env, cwd, capture_stdout=True, capture_stderr=True, identity=user))
    try:
        with anyio.fail_after(30):
            await process.wait_started()
            return await process.wait(), await process.read("stdout"), await process.read("stderr")
    except SpawnFailed as error:
        await process.wait()
        return str(error)
    finally:
        process.release()


async def finish_trial(spawner, user=USER):
    assert await start(spawner, ("true",), user=user) == (0, b"", b"")
    with anyio.fail_after(30):
        while spawner.get_owned_pids():
            await anyio.lowlevel.checkpoint()


@pytest.mark.parametrize(
    ("argv", "keys", "needs_python"),
    [
        (STATUS, {}, False),
        (STATUS, {"user": ProcessUser(None, 7, (7,))}, False),
        (("grep", "-c", "^SigIgn.*0000000$", "/proc/self/status"), {}, False),
        (("cat", "/proc/self/limits", "-"), {}, False),
        (("ls", "/proc/self/fd"), {}, False),
        (("cat", "/proc/self/cmdline"), {}, False),
        (("/bin/sh", "-c", "pwd; echo err >/dev/stderr; exit 7"), {"cwd": "PLACE"}, False),
        (("printf", "%s|", TEXT, "", "a=b"), {}, False),
        (("printenv", "A", "B", "IFS", "PWD"), {"env": {**ENV, "A": TEXT, "B": "\udcff", "IFS": "o"}}, False),
        (("env",), {"cwd": "/"}, False),
        (("PLACE/script",), {}, False),
        (("id", "-u"), {"env": {"PATH": "PLACE/closed:/usr/bin"}}, False),
        (("PLACE/for-root",), {}, False),
        (("PLACE/closed/id",), {}, False),
        (("true",), {"cwd": "PLACE/closed"}, False),
        (("true",), {"cwd": "PLACE/missing"}, True),
        (("./script",), {"cwd": "PLACE"}, True),
        (("no-such-command",), {}, True),
        (("PLACE/no-interpreter",), {}, True),
        (("PLACE/no-first-line",), {}, True),
        (("PLACE",), {}, True),
        (("true",), {"env": {}}, True),
        (("printenv", "a.b"), {"env": {**ENV, "a.b": "c"}}, True),
        (("printenv", "OPTIND"), {"env": {**ENV, "OPTIND": "x"}}, True),
        (("true", "x" * 200_000), {}, True),
        (("true", "\0"), {}, True),
    ],
    ids=lambda value: ascii(value)[:40],
)
async def test_the_result_is_that_of_the_exec_helper(spawner, monkeypatch, place, argv, keys, needs_python):
    argv = tuple(word.replace("PLACE", str(place)) for word in argv)
    env = {name: value.replace("PLACE", str(place)) for name, value in keys.get("env", ENV).items()}
    call = spawner, argv, env, keys.get("cwd", "").replace("PLACE", str(place)) or None, keys.get("user", USER)
    with monkeypatch.context() as patch:
        patch.setattr(setpriv, "SETPRIV", "/no/such/setpriv")
        expected = await start(*call)
    await finish_trial(spawner, call[-1])
    if not needs_python:
        monkeypatch.setattr(sys, "executable", shutil.which("false"))
    assert await start(*call) == expected


async def test_the_variables_of_the_job_do_not_reach_a_program_of_root(spawner):
    await finish_trial(spawner)
    _, _, stderr = await start(spawner, ("true",), {**ENV, "LD_DEBUG": "files"})
    assert b"needed by true" in stderr
    assert b"setpriv" not in stderr


async def test_a_setpriv_that_does_not_work_costs_no_run(spawner, monkeypatch):
    monkeypatch.setattr(setpriv, "SETPRIV", shutil.which("false"))
    await finish_trial(spawner)
    assert await start(spawner, ("id", "-u")) == (0, b"54321\n", b"")


async def test_a_setpriv_that_hangs_is_named_and_can_be_ended(spawner, monkeypatch, place):
    monkeypatch.setattr(setpriv, "SETPRIV", str(place / "script"))
    await finish_trial(spawner)
    (place / "script").write_text("#!/bin/sh\nexec sleep 600")
    process = spawner.spawn(SpawnSpec(("true",), ENV, identity=USER))
    assert process.describe_wait() == "the helper that starts the command"
    assert not await abort_start(process)
    process.release()


async def test_a_path_that_may_hang_still_goes_through_the_exec_helper(spawner, monkeypatch):
    await finish_trial(spawner)
    monkeypatch.setattr(spawner, "may_hang", lambda spec: True)
    monkeypatch.setattr(sys, "executable", shutil.which("false"))
    for user in (USER, ProcessUser(0, os.getgid(), tuple(os.getgroups()))):
        assert "without an answer" in await start(spawner, ("true",), user=user)


async def test_only_the_daemons_own_ids_and_groups_need_no_switch(spawner):
    gid, groups = os.getgid(), tuple(os.getgroups())
    own = ProcessUser(0, gid, (gid, *groups))
    others = ProcessUser(0, gid, (*groups, 54323)), ProcessUser(0, 54322, groups), ProcessUser(54321, gid, groups)
    for user in (own, *others):
        process = spawner.spawn(SpawnSpec(("true",), ENV, identity=user))
        assert (process.direct, await process.wait()) == (user is own, 0)
        process.release()
    assert (await start(spawner, ("/no/such",), user=own)).startswith("cannot execute '/no/such': No such file")
