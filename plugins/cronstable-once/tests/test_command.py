"""``cronstable once`` behaves like the command that it runs."""

import json
import os
import pty
import signal
import subprocess
import sys
from contextlib import contextmanager, suppress

import pytest
from click.testing import CliRunner
from cronstable_once.command import once_command

pytestmark = pytest.mark.integration
AT = "2026-01-05T02:00:00Z"
TIMEOUT = 120

# Each signal is taken from the pending ones, and SIGUSR2 ends the program. Lower numbers are taken first.
COUNT_SIGNALS = """
import signal
signal.pthread_sigmask(signal.SIG_BLOCK, wanted := {signal.SIGINT, signal.SIGUSR1, signal.SIGUSR2})
print("ready", flush=True)
while (number := signal.sigwait(wanted)) != signal.SIGUSR2:
    print(number.name, flush=True)
"""


# A step that reports SIGTERM, and then lasts until its input ends. A shell gives a background step no input by itself.
STEP = """
import signal, sys
signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM])
print("ready", flush=True)
print(signal.sigwait([signal.SIGTERM]).name, flush=True)
open(3).read()
"""
MAIN = "from cronstable.cli import main; main()"
ELSEWHERE = ("-c", f"import socket; socket.gethostname = lambda: 'elsewhere'; {MAIN}")


def with_kill_timeout(seconds):
    return ("-c", f"from cronstable_once import supervisor; supervisor.KILL_TIMEOUT = {seconds}; {MAIN}")


@pytest.fixture
def words(config):
    def build(*rest, program=("-m", "cronstable")):
        return [sys.executable, *program, "once", "job", "-c", str(config), *map(str, rest)]

    return build


@pytest.fixture
def once(words):
    def run(*command, options=("--scheduled-at", AT), program=("-m", "cronstable"), **more):
        arguments = words(*options, "--", *command, program=program)
        return subprocess.run(arguments, capture_output=True, text=True, timeout=TIMEOUT, check=False, **more)

    return run


@pytest.fixture
def start(words):
    @contextmanager
    def run(*command, prefix=(), program=("-m", "cronstable"), **options):
        # A suite that was started in the background ignores SIGINT.
        options["preexec_fn"] = lambda: signal.signal(signal.SIGINT, signal.SIG_DFL)
        arguments = [*prefix, *words("--scheduled-at", AT, "--no-overlap", "--", *command, program=program)]
        with subprocess.Popen(
            arguments, stdout=subprocess.PIPE, text=True, start_new_session=True, **options
        ) as process:
            try:
                assert process.stdout.readline() == "ready\n"
                yield process
            finally:
                with suppress(ProcessLookupError):
                    os.killpg(process.pid, signal.SIGKILL)

    return run


@pytest.fixture
def read_row(config, monkeypatch):
    """Return a function that lists the newest record. It runs in this process, whose logging must stay as it is."""
    monkeypatch.setattr("cronstable_once.command._route_messages", lambda: None)

    def read():
        result = CliRunner().invoke(
            once_command, ["job", "-c", str(config), "--list", "--json"], catch_exceptions=False
        )
        return json.loads(result.stdout)["runs"][0]

    return read


def test_the_winner_passes_everything_on_and_a_loser_is_silent(once, config):
    config.write_text(config.read_text().replace("state.db", "state.db, noisy: true"))
    script = 'cat; echo "$@"; echo error >&2; exit 75'
    won = once("sh", "-c", script, "sh", "--list", "--", "-c", "a b", input="input\n")
    assert (won.returncode, won.stdout) == (75, "input\n--list -- -c a b\n")
    assert won.stderr == "cronstable once: the store is small\nerror\n"
    lost = once("echo", "again", program=ELSEWHERE)
    assert (lost.returncode, lost.stdout, lost.stderr) == (0, "", "")
    retry = once("echo", "again")
    assert (retry.returncode, retry.stdout, "on this server has failed (exit code 75)" in retry.stderr) == (
        78,
        "",
        True,
    )
    row = json.loads(once(options=("--list", "--json")).stdout)["runs"][0]
    assert (row["scheduled_at"], row["outcome"], row["exit_code"], row["node"]) == (
        AT,
        "failure",
        75,
        os.uname().nodename,
    )


def test_the_command_gets_the_callers_environment_and_descriptors_and_no_others(once):
    show = "import os; print(open('/proc/self/environ').read()); print(*sorted(map(int, os.listdir('/dev/fd'))))"
    given = {name: os.environ[name] for name in ("PATH", "PYTHONPATH")}
    with open(os.devnull) as passed:
        descriptor = passed.fileno()
        done = once(sys.executable, "-c", show, env=given | {"CRONSTABLE_FENCE": "1"}, pass_fds=[descriptor])
    variables, descriptors = done.stdout.splitlines()
    # The listing itself uses the lowest free descriptor.
    assert list(map(int, descriptors.split())) == [0, 1, 2, 3, max(descriptor, 4)]
    environment = dict(entry.split("=", 1) for entry in variables.strip("\0").split("\0"))
    added = "JOB_NAME SCHEDULED_AT OCCURRENCE_ID ATTEMPT RUN_ID NODE CATCHUP"
    assert set(environment) == {*given, *(f"CRONSTABLE_{name}" for name in added.split())}
    assert (environment["CRONSTABLE_JOB_NAME"], environment["CRONSTABLE_SCHEDULED_AT"]) == ("job", AT)


def test_a_program_that_cannot_start_leaves_the_time_to_other_servers(once, tmp_path, read_row):
    script = tmp_path / "script"
    assert once(script).returncode == 127
    assert [read_row()[key] for key in ("scheduled_at", "detail")] == [
        AT,
        "the program cannot start: No such file or directory",
    ]
    script.write_text("#!/no/such/shell\n")
    assert once(script).returncode == 126
    script.chmod(0o700)
    done = once(script)
    assert (done.returncode, done.stderr) == (127, f"cronstable once: {script}: No such file or directory\n")
    script.write_text("echo $CRONSTABLE_FENCE\n")
    assert int(once(script, options=("--scheduled-at", AT, "--no-overlap")).stdout) > 0
    assert read_row()["outcome"] == "success"


def test_sigterm_is_forwarded_and_death_by_it_is_passed_on(start, read_row):
    with start("sh", "-c", "echo ready; exec cat", stdin=subprocess.PIPE) as process:
        process.terminate()
        assert process.wait(TIMEOUT) == -signal.SIGTERM
    assert read_row()["exit_code"] == -signal.SIGTERM


@pytest.mark.parametrize(
    ("script", "send"),
    [
        ('"$@"; echo next step', os.kill),
        ('"$@"; echo next step', os.killpg),
        ('setsid "$@"; echo next step', os.killpg),
        ('(setsid "$@" &); cat', os.kill),
    ],
    ids=["to the wrapper", "to the group", "a step in its own session", "an orphan"],
)
def test_after_sigterm_the_lease_lasts_until_the_children_are_gone(start, once, script, send):
    later = ("--scheduled-at", AT.replace("05T", "06T"), "--no-overlap")
    command = ("sh", "-c", f"exec 3<&0; {script}", "sh", sys.executable, "-c", STEP)
    with start(*command, program=with_kill_timeout(10 * TIMEOUT), stdin=subprocess.PIPE) as process:
        send(process.pid, signal.SIGTERM)
        assert process.stdout.readline() == "SIGTERM\n"
        assert "skipped" in once("echo", "ran", options=later).stderr
        assert (process.communicate("", TIMEOUT)[0], process.returncode) == ("", -signal.SIGTERM)
    assert once("echo", "ran", options=later).stdout == "ran\n"


@pytest.mark.parametrize("is_wrapper", [True, False])
def test_a_child_that_ignores_sigterm_is_killed_and_a_bystander_is_not(start, is_wrapper):
    # The caller's shell leaves the wrapper a child of its own, which copies the input to the output.
    prefix = ["sh", "-c", 'exec 3<&0; cat <&3 & exec "$@"', "sh"]
    script = "(trap '' TERM; echo ready; echo $$; exec sleep 1000) & wait"
    with start("sh", "-c", script, prefix=prefix, program=with_kill_timeout(0), stdin=subprocess.PIPE) as process:
        command = int(process.stdout.readline())
        os.kill(process.pid if is_wrapper else command, signal.SIGTERM)
        assert process.wait(TIMEOUT) == -signal.SIGTERM
        assert process.communicate("bystander", TIMEOUT)[0] == "bystander"


def test_a_command_that_ends_by_itself_may_leave_a_child(start):
    with start("sh", "-c", "exec 3<&0; cat <&3 & echo ready", stdin=subprocess.PIPE) as process:
        assert process.wait(TIMEOUT) == 0
        assert process.communicate("alive", TIMEOUT)[0] == "alive"


def test_a_retry_after_a_kill_is_refused(start, once, config, read_row):
    config.write_text(config.read_text().replace("backend:", "slotTtlSeconds: 5, backend:"))
    with start("sh", "-c", "echo ready; exec cat", stdin=subprocess.PIPE) as process:
        process.kill()
    retry = once("echo", "again")
    assert (retry.returncode, retry.stdout, "ended without a result" in retry.stderr) == (78, "", True)
    assert read_row()["outcome"] == "lost"


def test_the_command_does_not_outlive_a_killed_wrapper(start):
    with start("sh", "-c", "echo ready; exec cat", stdin=subprocess.PIPE) as process:
        process.kill()
        assert process.stdout.read() == ""


def test_each_signal_arrives_once_from_the_terminal_the_group_and_the_wrapper(start):
    terminal, device = pty.openpty()
    take_terminal = ["sh", "-c", 'exec "$@" <"$0"', os.ttyname(device)]
    command = start(sys.executable, "-c", COUNT_SIGNALS, prefix=take_terminal)
    with open(terminal, "wb", buffering=0) as keyboard, open(device), command as process:
        senders = [lambda: keyboard.write(b"\x03"), lambda: os.killpg(process.pid, signal.SIGINT)]
        for send in (*senders, lambda: process.send_signal(signal.SIGINT)):
            send()
            assert process.stdout.readline() == "SIGINT\n"
            # The wrapper forwards in order, so a second SIGINT would come before this one.
            process.send_signal(signal.SIGUSR1)
            assert process.stdout.readline() == "SIGUSR1\n"
        process.send_signal(signal.SIGUSR2)
        assert (process.stdout.read(), process.wait(TIMEOUT)) == ("", 0)


def test_a_signal_that_the_caller_ignores_stays_ignored(start):
    with start("sh", "-c", "echo ready; exec cat", prefix=["nohup"], stdin=subprocess.PIPE) as process:
        os.killpg(process.pid, signal.SIGHUP)
        assert (process.communicate("alive", TIMEOUT)[0], process.returncode) == ("alive", 0)


def test_an_outage_exits_with_75_before_the_start_and_changes_no_exit_code_after_it(words, config):
    # Both calls wait out the retries at the same time.
    other = config.with_name("other.yaml")
    other.write_text(config.read_text().replace("state.db", "missing/state.db"))
    damage = f"echo {'x' * 200} > {config.with_name('state.db')}; exit 3"
    commands = [
        words("--scheduled-at", AT, "-c", other, "--", "echo", "ran"),
        words("--scheduled-at", AT, "--", "sh", "-c", damage),
    ]
    processes = [subprocess.Popen(each, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) for each in commands]
    before, after = [(*process.communicate(timeout=TIMEOUT), process.returncode) for process in processes]
    message = "cronstable once: job was not started: the store cannot be used: the store raised OperationalError\n"
    assert before == ("", message, 75)
    assert (after[2], "the outcome (failure) was not stored" in after[1]) == (3, True)


@pytest.mark.parametrize(
    ("options", "code", "cause"),
    [(("--scheduled-at", "8000-01-01"), 78, "in the future"), (("--schedule", "0 30 2 * * *"), 2, "Spring")],
)
def test_a_refused_call_says_why_and_is_listed(once, read_row, options, code, cause):
    done = once("echo", "ran", options=options)
    assert (done.returncode, done.stdout, cause in done.stderr) == (code, "", True)
    row = read_row()
    assert (row["outcome"], cause in row["detail"]) == ("refused", True)


def test_the_tolerance_takes_a_length(once):
    assert once("echo", "ran", options=("--schedule", "@daily", "--tolerance", "2d")).stdout == "ran\n"


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        ("", "write a name, a schedule and a command"),
        ("job --schedule @daily", "write a name, a schedule and a command"),
        ("job --schedule @daily echo", "put -- before COMMAND"),
        ("job --schedule 0 2 * * * -- echo", "quote the schedule"),
        ("job -- echo", "give the schedule"),
        ("job --scheduled-at yesterday -- echo", "is not a time such as"),
        ("job --schedule @daily --json -- echo", "need --list"),
        ("job --schedule @daily --tolerance soon -- echo", "a length such as 30m or 1h, not 'soon'"),
        ("job --list -- echo", "takes no command"),
    ],
)
def test_wrong_usage_is_explained(arguments, message, tmp_path):
    result = CliRunner().invoke(once_command, ["-c", str(tmp_path / "missing.yaml"), *arguments.split()])
    assert (result.exit_code, message in result.output) == (2, True), result.output
