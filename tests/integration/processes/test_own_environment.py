"""A job keeps apart from the daemon: in its variables, in its home, and in what root does for it."""

import os
import pwd
import tempfile
from pathlib import Path

import pytest
from msgspec.structs import replace

from cronstable.model.runs import LAUNCH_FAILED, RunKey
from cronstable.process import clean_environment, exec_paths, setpriv, spawn
from cronstable.process.clean_environment import STANDARD_PATH
from cronstable_daemon.engine.memory.request import RunRequest
from tests.commands import run_command

pytestmark = [pytest.mark.integration, pytest.mark.anyio]
as_root = pytest.mark.skipif(os.geteuid() != 0, reason="needs root to switch users")

OWN = pwd.getpwuid(os.geteuid())
OTHER = pwd.getpwnam("daemon")
LOCALE = {"LANG": "C.UTF-8", "LANGUAGE": "de", "LC_TIME": "C"}
OF_SERVICE = ("PATH", "HOME", "USER", "RUNTIME_DIRECTORY", "CRONSTABLE_TOKEN", "CRONSTABLE_TIMEZONE", "LANGCHAIN_KEY")


@pytest.fixture
def read_variables(tools, job_of):
    async def read(*, inherits, **options):
        job = job_of(("/usr/bin/env",), capture_stdout=True, raw={"inheritEnvironment": inherits}, **options)
        request = RunRequest(RunKey("run", "job", 60), job, variables={"CRONSTABLE_RUN_ID": "run"})
        record = await run_command(request, replace(tools, environ=dict.fromkeys(OF_SERVICE, "/x") | LOCALE))
        return dict(line.split("=", 1) for line in record.stdout.splitlines())

    return read


@pytest.mark.parametrize(
    ("options", "account"),
    [
        ({}, OWN),
        ({"user": OWN.pw_name}, OWN),
        ({"group": os.getegid()}, OWN),
        pytest.param({"user": OTHER.pw_name}, OTHER, marks=as_root),
    ],
)
async def test_a_job_that_does_not_inherit_gets_only_the_locale(read_variables, tmp_path, options, account):
    (file := tmp_path / "env").write_text("B=2\n")
    assert await read_variables(inherits=False, environment=(("A", "1"),), env_file=str(file), **options) == {
        **LOCALE,
        "PATH": STANDARD_PATH,
        "HOME": account.pw_dir,
        "LOGNAME": account.pw_name,
        "USER": account.pw_name,
        "A": "1",
        "B": "2",
        "CRONSTABLE_RUN_ID": "run",
        "CRONSTABLE_SCHEDULED_DATE": "1970-01-01",
        "CRONSTABLE_TIMEZONE": "UTC",
    }


@pytest.mark.parametrize(
    ("original", "command", "environment", "seen"),
    [
        (None, "true", (), "C.UTF-8"),
        (None, "true", (("LANG", "C"),), ""),
        (None, "LANG=C true", (), ""),
        (None, "true", (("LANG", "C"), ("LC_CTYPE", "C.UTF-8")), "C.UTF-8"),
        ("POSIX", "true", (("LANG", "C"),), "POSIX"),
        ("C.UTF-8", "true", (("LANG", "C"),), "C.UTF-8"),
    ],
)
async def test_pythons_own_locale_does_not_override_lang(
    tools, job_of, monkeypatch, original, command, environment, seen
):
    monkeypatch.setattr(clean_environment, "_read_original_ctype", lambda: original)
    job = job_of(f'{command}; echo "$LC_CTYPE"', capture_stdout=True, environment=environment)
    request = RunRequest(RunKey("run", "job", 60), job)
    record = await run_command(request, replace(tools, environ={"LC_CTYPE": "C.UTF-8"}))
    assert record.stdout == f"{seen}\n"


async def test_other_jobs_get_all_variables(read_variables):
    variables = await read_variables(inherits=True)
    assert {variables[name] for name in OF_SERVICE} == {"/x"}


@as_root
@pytest.mark.parametrize(("directory", "rest"), [("~", ""), ("~/..", "/.."), (f"~{OTHER.pw_name}", "")])
@pytest.mark.parametrize("user", [OTHER.pw_name, OTHER.pw_uid])
async def test_a_tilde_is_the_home_of_another_user(run, user, directory, rest):
    record = await run("pwd -P", capture_stdout=True, user=user, working_directory=directory)
    assert record.stdout == f"{os.path.realpath(OTHER.pw_dir + rest)}\n"


@as_root
async def test_a_user_without_an_account_does_not_get_the_daemons_home(run, monkeypatch):
    monkeypatch.setenv("HOME", "/")
    record = await run("true", user=54321, group=54321, working_directory="~")
    assert (record.exit_code, "uid 54321 has no home" in record.fail_reason) == (LAUNCH_FAILED, True)


async def test_a_tilde_stays_the_daemons_home_for_its_own_user(run, tmp_path, monkeypatch):
    monkeypatch.setenv("HOME", str(tmp_path))
    record = await run("pwd -P", capture_stdout=True, user=OWN.pw_name, working_directory="~")
    assert record.stdout == f"{tmp_path.resolve()}\n"


@as_root
@pytest.mark.parametrize("has_setpriv", [True, False])
async def test_root_starts_nothing_with_the_variables_shell_or_home_of_a_user(run, monkeypatch, has_setpriv):
    starts, start_process = [], spawn.start_process

    def record_start(launch, **streams):
        starts.append(repr((launch.argv, launch.env, launch.cwd)))
        return start_process(launch, **streams)

    monkeypatch.setattr(spawn, "start_process", record_start)
    if not has_setpriv:
        monkeypatch.setattr(setpriv, "SETPRIV", "/no/setpriv")
    with tempfile.TemporaryDirectory(dir="/tmp") as home:
        Path(home).chmod(0o755)
        (shell := Path(home, "shell")).write_text('#!/bin/sh\necho "$(/usr/bin/id -u) $PWD $PYTHONHOME"')
        shell.chmod(0o755)
        variables = tuple((name, home) for name in ("LD_PRELOAD", "LD_LIBRARY_PATH", "PYTHONHOME", "PATH", "ENV"))
        options = {"shell": str(shell), "working_directory": home, "environment": variables}
        for _ in range(2):  # The first start tries setpriv out, and the second uses it.
            record = await run("true", capture_stdout=True, user=OTHER.pw_name, **options)
            assert record.stdout == f"{OTHER.pw_uid} {home} {home}\n"
    assert starts
    assert [start for start in starts if home in start] == []


def test_the_daemon_opens_no_special_file_that_a_script_names(tmp_path):
    os.mkfifo(fifo := tmp_path / "fifo")
    fifo.chmod(0o777)
    (script := tmp_path / "script").write_text(f"#!/usr/..{fifo}\n")
    script.chmod(0o755)
    with open(os.open(fifo, os.O_RDWR | os.O_NONBLOCK), "r+b", buffering=0) as pipe:
        pipe.write(b"unread")
        assert not exec_paths.is_program(str(script))
        assert pipe.read(6) == b"unread"
