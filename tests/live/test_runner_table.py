"""A real daemon puts the same questions to each runner's real engine. The answers are a table of the reference.

Every engine runs a shell script. For HTTP and Celery, the handler and the task start it.
"""

import os
import subprocess
import tempfile
import threading
from contextlib import suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import psutil
import pytest

from tests.integration.daemon import Daemon, wait_for_run_list
from tests.live.backends import load_support

pytestmark = pytest.mark.integration

REFERENCE = Path(__file__).parents[2] / "docs/reference/runners.md"
WAIT = "touch began; while [ -e began ]; do sleep 0.2; done"
NOT_ASKED = "-"


def read_table():
    """Return the answers by runner and question."""
    section = REFERENCE.read_text().partition("## Differences between the runners")[2].partition("\n## ")[0]
    lines = [line.split("|")[1:-1] for line in section.splitlines() if line.startswith("| ")]
    head, *rows = [[cell.strip() for cell in line] for line in lines]
    return {key.strip("`"): {row[0]: row[i] for row in rows} for i, key in enumerate(head) if i}


# -- the engines: each fixture is a function from a script to the value of the runner's key ----------------------------


@pytest.fixture
def shared():
    """A folder that has the same path in every engine. Its removal ends the scripts that still wait."""
    with tempfile.TemporaryDirectory(prefix="runners-", dir="/tmp") as folder:
        os.chmod(folder, 0o755)
        yield Path(folder)


@pytest.fixture
def command():
    return lambda script: script


@pytest.fixture
def docker(shared, monkeypatch):
    with load_support("docker", "engines.py")["run_engine"]("Docker") as engine:
        engine.add_image()
        monkeypatch.setenv("DOCKER_HOST", f"unix://{engine.socket}")
        keys = {"image": engine.image, "network_mode": "none", "pull_policy": "never"}
        yield lambda script: keys | {"command": script, "volumes": [f"{shared}:{shared}"]}


@pytest.fixture(name="kubernetesJob")
def kubernetes(shared):
    if "CRONSTABLE_KUBE_NODE" not in os.environ:
        pytest.skip("there is no node with real pods: make test-kubernetes")
    spec = {
        "containers": [{"name": "main", "volumeMounts": [{"name": "shared", "mountPath": str(shared)}]}],
        "volumes": [{"name": "shared", "hostPath": {"path": str(shared)}}],
    }
    return lambda script: {"image": "busybox:1", "command": script, "podTemplate": {"spec": spec}}


@pytest.fixture
def celery(tmp_path, free_ports):
    servers = load_support("celery", "celery_servers.py")
    with servers["Redis"](tmp_path, free_ports, {}, durable=False) as redis, servers["run_worker"](redis):
        keys = {"task": "shop.run_script", "broker": redis.url, "resultBackend": redis.url}
        yield lambda script: keys | {"args": [script.replace("$", "$$")]}


class Handler(BaseHTTPRequestHandler):
    def do_POST(self):
        code = subprocess.call(["/bin/sh", "-c", self.server.scripts[int(self.path[1:])]])
        with suppress(OSError):
            self.send_response_only(500 if code else 204)
            self.end_headers()


@pytest.fixture
def http(free_ports):
    def add(script):
        server.scripts.append(script)
        return {"url": f"http://127.0.0.1:{server.server_port}/{len(server.scripts) - 1}"}

    with ThreadingHTTPServer(("127.0.0.1", *free_ports(1)), Handler) as server:
        server.scripts = []
        threading.Thread(target=server.serve_forever).start()
        yield add
        server.shutdown()


class Trial:
    """The job of one question. ``patience`` is the time in which the engine certainly starts or ends a script."""

    def __init__(self, daemon, folder, key, make_section, expected):
        self.daemon, self.folder, self.name = daemon, folder, folder.name
        self.patience = 20 if key == "kubernetesJob" else 6
        # Work that is to be ended never finishes, so that a late end cannot change the answer.
        self.work = f"touch began; sleep {700 if expected == 'is ended' else 2 * self.patience} && touch done"
        if key == "celery" and expected == "is ended":
            self.work = WAIT  # The task kills only its shell, whose `sleep` would go on.
        self._key, self._make_section = key, make_section
        folder.mkdir()
        folder.chmod(0o777)

    def start(self, script, **keys):
        section = self._make_section(f"cd {self.folder}; {script}")
        job = {"name": self.name, "schedule": "@manual", self._key: section, **keys}
        self.daemon.reload({"jobs": [job], "state": {"path": "state"}})
        self.daemon.wait_until(lambda: self.daemon.request("GET", f"/jobs/{self.name}")[0] == 200, "the reload")
        self.run_id = self.post("start")[1]["run_id"]
        if "began" in script:
            self.daemon.wait_until((self.folder / "began").exists, "the script")

    def post(self, action):
        return self.daemon.request("POST", f"/jobs/{self.name}/{action}")

    def wait_for_row(self):
        return self.daemon.wait_until(
            lambda: self.daemon.request("GET", f"/jobs/{self.name}/runs")[1]["runs"], "a row"
        )[0]

    def wait_until_idle(self):
        def is_idle():
            return all(process.info["cwd"] != str(self.folder) for process in psutil.process_iter(["cwd"]))

        self.daemon.wait_until(is_idle, "the end of the script")

    def describe_work(self):
        self.wait_until_idle()
        return "goes on" if (self.folder / "done").exists() else "is ended"

    def kill_daemon(self):
        """Kill the daemon once it has stored the run."""
        wait_for_run_list(self.daemon.directory, self.run_id)
        self.daemon.kill()


# -- the questions -----------------------------------------------------------------------------------------------------


def describe(row):
    return {"success": "succeeds", "failure": "fails", "unknown": "is interrupted"}[row["outcome"]]


def ask_exit_code(trial):
    trial.start("exit 3")
    row = trial.wait_for_row()
    return f"{describe(row)} with {row['exit_code']}"


def ask_abort(trial):
    trial.start("kill $$; sleep 1")
    return describe(trial.wait_for_row())


def ask_stderr(trial):
    trial.start("echo oops >&2", failsWhen={"producesStderr": True})
    return describe(trial.wait_for_row())


def ask_forbid(trial):
    trial.start(WAIT, concurrencyPolicy="Forbid")
    status, _ = trial.post("start")
    (trial.folder / "began").unlink()
    trial.wait_for_row()
    return "is refused" if status == 409 else f"gets {status}"


def ask_timeout(trial):
    trial.start(trial.work, executionTimeout=trial.patience)
    assert trial.wait_for_row()["exit_code"] == -100
    return trial.describe_work()


def cancel(trial, script, **keys):
    trial.start(script, **keys)
    trial.post("cancel")
    assert trial.wait_for_row()["outcome"] == "cancelled"


def ask_cancel(trial):
    cancel(trial, trial.work)
    return trial.describe_work()


def ask_stubborn_step(trial):
    cancel(trial, f"setsid sh -c 'trap \"\" TERM; {trial.work}'; :", killTimeout=1)
    return trial.describe_work()


def ask_grace(trial):
    cancel(trial, f"trap 'sleep 3; touch done; exit' TERM; {WAIT}", killTimeout=50)
    return "completes" if (trial.folder / "done").exists() else "is cut short"


def ask_unseen_end(trial):
    trial.start(WAIT)
    trial.kill_daemon()
    (trial.folder / "began").unlink()
    trial.wait_until_idle()
    trial.daemon.start()
    return describe(trial.wait_for_row())


def ask_unseen_timeout(trial):
    trial.start(trial.work, executionTimeout=trial.patience)
    trial.kill_daemon()
    answer = trial.describe_work()
    trial.daemon.start()
    return answer


QUESTIONS = {
    "A run whose work exits with 3": ask_exit_code,
    "A run that aborts with `kill $$`": ask_abort,
    "A run that writes to stderr, with `producesStderr`": ask_stderr,
    "A second start, with `Forbid`": ask_forbid,
    "The work at a timeout": ask_timeout,
    "The work at a cancel": ask_cancel,
    "A step under `setsid` that ignores SIGTERM": ask_stubborn_step,
    "A clean-up within `killTimeout`": ask_grace,
    "A run that ends well while the daemon is dead": ask_unseen_end,
    "The work at a timeout while the daemon is dead": ask_unseen_timeout,
}


@pytest.mark.release
@pytest.mark.parametrize("key", ["command", "docker", "kubernetesJob", "celery", "http"])
def test_the_reference_has_each_runners_answers(key, shared, tmp_path, request):
    check_answers(Daemon(tmp_path, may_fork=True), shared, key, request.getfixturevalue(key))


@pytest.mark.rotate("linux")
def test_a_command_answers_alike_on_each_linux(linux, shared, tmp_path, command):
    check_answers(Daemon(tmp_path, prefix=linux.prefix), shared, "command", command)


@pytest.mark.rotate("linux")
def test_ssh_answers_alike_on_each_linux(linux, shared, tmp_path):
    linux.add_target()
    check_answers(Daemon(tmp_path, may_fork=True), shared, "ssh", linux.targets.section)


@pytest.mark.release
@pytest.mark.parametrize("key", ["docker", "kubernetesJob"])
def test_a_container_can_say_error_or_nothing_to_do(key, shared, tmp_path, request):
    check_own_verdicts(Daemon(tmp_path, may_fork=True), shared, key, request.getfixturevalue(key))


def test_a_command_can_say_error_or_nothing_to_do(shared, tmp_path, command):
    check_own_verdicts(Daemon(tmp_path, may_fork=True), shared, "command", command)


@pytest.mark.rotate("linux")
def test_a_script_over_ssh_can_say_error_or_nothing_to_do(linux, shared, tmp_path):
    linux.add_target()
    check_own_verdicts(Daemon(tmp_path, may_fork=True), shared, "ssh", linux.targets.section)


def check_own_verdicts(daemon, shared, key, make_section):
    script = "seq 5000; printf 'an ERR'; sleep 0.3; echo 'OR: shop 7'; seq 5000"
    with daemon:
        daemon.start({"jobs": [], "state": {"path": "state"}})
        failing = Trial(daemon, shared / "error", key, make_section, "")
        failing.start(script, captureStdout=True, saveLimit=10, failsWhen={"outputContains": ["ERROR"]})
        row = failing.wait_for_row()
        assert (row["outcome"], row["exit_code"], row["fail_text"]) == ("failure", 0, "wrote an error to stdout")
        assert daemon.request("GET", "/jobs/error/logs/page?last=1")[1]["error_line"] == "an ERROR: shop 7"
        skipping = Trial(daemon, shared / "idle", key, make_section, "")
        skipping.start("exit 99", skipExitCodes=[99])
        row = skipping.wait_for_row()
        assert (row["outcome"], row["exit_code"], row["skip_reason"]) == ("skipped", 99, "nothing-to-do")


def check_answers(daemon, shared, key, make_section):
    expected, answers = read_table()[key], dict.fromkeys(QUESTIONS, NOT_ASKED)
    with daemon:
        daemon.start({"jobs": [], "state": {"path": "state"}})
        for question, ask in QUESTIONS.items():
            if expected[question] != NOT_ASKED:
                answers[question] = ask(Trial(daemon, shared / ask.__name__, key, make_section, expected[question]))
    assert answers == expected
