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


@pytest.fixture
def words(config):
    return lambda *rest: [sys.executable, "-m", "cronstable", "once", "job", "-c", str(config), *map(str, rest)]


@pytest.fixture
def once(words):
    def run(*command, options=("--scheduled-at", AT), **more):
        arguments = words(*options, "--", *command)
        return subprocess.run(arguments, capture_output=True, text=True, timeout=TIMEOUT, check=False, **more)

    return run


@pytest.fixture
def start(words):
    @contextmanager
    def run(*command, prefix=(), **options):
        # A suite that was started in the background ignores SIGINT.
        options["preexec_fn"] = lambda: signal.signal(signal.SIGINT, signal.SIG_DFL)
        arguments = [*prefix, *words("--scheduled-at", AT, "--", *command)]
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
def read_row(once):
    return lambda: json.loads(once(options=("--list", "--json")).stdout)["runs"][0]


def test_the_winner_passes_everything_on_and_a_loser_is_silent(once, config, read_row):
    config.write_text(config.read_text().replace("state.db", "state.db, noisy: true"))
    script = 'cat; echo "$@"; echo error >&2; exit 75'
    won = once("sh", "-c", script, "sh", "--list", "--", "-c", "a b", input="input\n")
    assert (won.returncode, won.stdout) == (75, "input\n--list -- -c a b\n")
    assert won.stderr == "cronstable once: the store is small\nerror\n"
    lost = once("echo", "again")
    assert (lost.returncode, lost.stdout, lost.stderr) == (0, "", "")
    row = read_row()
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


def test_a_program_that_cannot_start_leaves_the_time_to_other_servers(once, tmp_path):
    script = tmp_path / "script"
    assert once(script).returncode == 127
    script.write_text("#!/no/such/shell\n")
    assert once(script).returncode == 126
    script.chmod(0o700)
    done = once(script)
    assert (done.returncode, done.stderr) == (127, f"cronstable once: {script}: No such file or directory\n")
    script.write_text("echo $CRONSTABLE_FENCE\n")
    assert int(once(script, options=("--scheduled-at", AT, "--no-overlap")).stdout) > 0


def test_sigterm_is_forwarded_and_death_by_it_is_passed_on(start, read_row):
    with start("sh", "-c", "echo ready; exec cat", stdin=subprocess.PIPE) as process:
        process.terminate()
        assert process.wait(TIMEOUT) == -signal.SIGTERM
    assert read_row()["exit_code"] == -signal.SIGTERM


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


def test_a_refused_call_exits_with_78(once):
    done = once("echo", "ran", options=("--scheduled-at", "8000-01-01"))
    assert (done.returncode, done.stdout, "in the future" in done.stderr) == (78, "", True)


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
        ("job --list -- echo", "takes no command"),
    ],
)
def test_wrong_usage_is_explained(arguments, message):
    result = CliRunner().invoke(once_command, arguments.split())
    assert (result.exit_code, message in result.output) == (2, True), result.output
