"""A real shell agrees with the commands that a crontab yields."""

import os
import subprocess
from pathlib import Path

import pytest

from cronstable.config import format_findings, load
from cronstable.config.shell_text import remove_quoted
from cronstable.testing.clock import VirtualClock
from cronstable.testing.host import FakeHost
from cronstable_daemon.engine.runs.prepare import prepare
from tests.daemons import get_plugins, virtual


def run_line(line: str, directory: Path) -> subprocess.CompletedProcess[str]:
    (path := directory / "c.cron").write_text(f"@daily {line}\n")
    result = load(str(path), plugins=get_plugins(), environ={"PATH": "/usr/bin:/bin"}, hostname="host", now=0)
    assert result.config is not None, format_findings(result.findings)
    command = ["/bin/sh", "-c", result.config.jobs[0].command]
    return subprocess.run(command, capture_output=True, text=True, check=False, timeout=20)


@pytest.mark.parametrize(
    ("line", "stdin"),
    [
        ("cat%hello", "hello\n"),
        ("cat%hello%world", "hello\nworld\n"),
        ("cat%hello%", "hello\n"),
        ("cat%", ""),
        ("cat % a  b", " a  b\n"),
        ("cat%100\\% of $HOME `x` \\", "100% of $HOME `x` \\\n"),
        ("cat # comment%text", "text\n"),
        ("cat%INPUT%INPUT_", "INPUT\nINPUT_\n"),
        ("printf '%s' a\\%b; true%x", None),
    ],
)
def test_what_follows_a_percent_sign_is_standard_input(tmp_path: Path, line: str, stdin: str | None) -> None:
    line = line if stdin is not None else line.replace("'%s'", "'\\%s'")
    done = run_line(line, tmp_path)
    assert (done.returncode, done.stdout, done.stderr) == (0, "a%b" if stdin is None else stdin, "")


def test_a_command_with_standard_input_keeps_its_exit_code(tmp_path: Path) -> None:
    assert run_line("cat > /dev/null; exit 3%x", tmp_path).returncode == 3


@pytest.mark.parametrize(
    "command", ["a $(b", "a 'b", 'a "$(b "c")', "a `b", "a ${b", 'a "it\'s"', "a \\'", "a # it's", "a '\\' $((1))"]
)
def test_open_quotes_agree_with_the_shell(command):
    shell = subprocess.run(["/bin/sh", "-nc", command], capture_output=True, check=False, timeout=20)
    assert (remove_quoted(command)[1] is None) == (shell.returncode == 0)


async def find_start(directory, home, shared="{}"):
    """Return the directory in which a crontab's job starts. None is that of the daemon."""
    (directory / "c.cron").write_text("@daily ./nightly\n")
    (directory / "a.yaml").write_text(f"sharedDefaults: {shared}\n")
    environ = {"HOME": str(home)}
    (job,) = load(str(directory), plugins=get_plugins(), environ=environ, hostname="host", now=0).config.jobs
    return (await prepare(job, {}, environ=environ, threads=FakeHost(VirtualClock.of_loop()).threads)).cwd


@virtual
async def test_a_job_starts_in_its_home_if_it_has_one(tmp_path):
    assert await find_start(tmp_path, "/usr") == "/usr"
    assert await find_start(tmp_path, "/usr", "{workingDirectory: /etc}") == "/etc"
    for unusable in (tmp_path / "missing", "/bin/sh", "/", "."):
        assert await find_start(tmp_path, unusable) is None


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can run a job as another user")
@virtual
async def test_a_home_that_is_closed_to_the_jobs_user_does_not_fail_the_job(tmp_path):
    (closed := tmp_path / "closed").mkdir(0o700)
    (below := closed / "open").mkdir(0o755)
    for home, start in (("/usr", "/usr"), (closed, None), (below, None)):
        shared = f"{{user: nobody, environment: [{{key: HOME, value: {home}}}]}}"
        assert await find_start(tmp_path, "/root", shared) == start
