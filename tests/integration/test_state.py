"""Tests durable state in a real directory: recovery after SIGKILL, and a store that hangs or denies access."""

import contextlib
import ctypes
import itertools
import json
import os
import signal
import time
from datetime import datetime
from functools import partial

import pytest

from tests.integration.daemon import Daemon, wait_for_run_list

pytestmark = pytest.mark.integration


DROP_CAPABILITIES = """\
import ctypes, os, sys
if os.geteuid() == 0:
    for capability in (1, 2):  # CAP_DAC_OVERRIDE, CAP_DAC_READ_SEARCH
        if ctypes.CDLL(None).prctl(24, capability, 0, 0, 0):  # PR_CAPBSET_DROP
            sys.exit("cannot drop the capabilities that override file permissions")
os.execv(sys.executable, [sys.executable, *sys.argv[1:]])
"""
"""A script that runs Python with the remaining arguments and makes file permissions apply even to root."""


class StatefulDaemon(Daemon):
    """A daemon whose state is in a directory beside its log."""

    @property
    def state(self):
        return self.directory / "state" / "default"

    def start_jobs(self, jobs, **options):
        self.start(f"state:\n  path: {self.directory / 'state'}\njobs:\n{jobs}", **options)

    def read_watermark(self, job):
        """Return the job's stored catch-up watermark, or 0 while it is catching up."""
        try:
            newest = max(self.state.glob(f"records/catchup%2F{job}/*.json"))
            record = json.loads(newest.read_text().splitlines()[0])
        except OSError, ValueError:
            return 0
        through: int = record["data"]["through"]
        return through if record["data"]["kind"] == "close" else 0

    def outcomes(self, job):
        status, answer = self.request("GET", f"/jobs/{job}/runs")
        return [run["outcome"] for run in answer["runs"]] if status == 200 else []


@pytest.fixture
def daemon(tmp_path):
    with StatefulDaemon(tmp_path, may_fork=True) as daemon:
        yield daemon


LONG = """\
  - name: long
    command: echo $$ > pid.new; mv pid.new pid; exec sleep 600
    schedule: '@yearly'
    concurrencyPolicy: Forbid
  - name: short
    command: 'echo the password is $DB_PASSWORD'
    schedule: '@yearly'
    captureStdout: true
    archiveOutput: true
    environment:
    - {key: DB_PASSWORD, value: hunter22}
"""


def test_history_pauses_and_orphans_are_recovered_after_sigkill(daemon):
    daemon.start_jobs(LONG)
    assert daemon.request("POST", "/jobs/short/start")[0] == 200
    daemon.wait_until(lambda: daemon.outcomes("short") == ["success"], "the short run")
    assert daemon.request("POST", "/jobs/short/pause", {"durationSeconds": 3600, "note": "tea"})[0] == 200
    assert daemon.request("POST", "/jobs/long/start")[0] == 200
    daemon.wait_until((daemon.directory / "pid").exists, "the long run")
    pid = int((daemon.directory / "pid").read_text())
    wait_for_run_list(daemon.directory, '"job":"long"')
    daemon.wait_until(lambda: list(daemon.state.glob("records/paused%2Fshort/*.json")), "the record of the pause")
    daemon.wait_until(lambda: list(daemon.state.glob("records/logs%2Fshort/*.json")), "the archived output")
    daemon.kill()

    daemon.start_jobs(LONG)
    daemon.wait_until(lambda: daemon.outcomes("short") == ["success"], "the history")
    daemon.wait_until(lambda: (daemon.fetch_job("short").get("paused") or {}).get("note") == "tea", "the pause")
    daemon.wait_until(lambda: daemon.fetch_job("long").get("pids") == [pid], "the run that outlived its daemon")
    assert daemon.request("POST", "/jobs/long/start")[0] in (200, 409)
    assert (daemon.directory / "pid").read_text().strip() == str(pid)
    # A stopping daemon does not wait for an adopted run, and the next daemon adopts it again.
    daemon.stop()
    os.kill(pid, 0)
    daemon.start_jobs(LONG)
    daemon.wait_until(lambda: daemon.fetch_job("long").get("pids") == [pid], "the run once more")
    os.kill(pid, signal.SIGKILL)
    daemon.wait_until(lambda: "unknown" in daemon.outcomes("long"), "the row of the run that outlived its daemon")
    daemon.wait_until(lambda: daemon.fetch_job("long").get("pids") == [], "the run to be gone")
    assert daemon.request("POST", "/jobs/long/start")[0] == 200
    daemon.wait_until(lambda: (daemon.directory / "pid").read_text().strip() != str(pid), "the next run")

    (archived,) = daemon.state.glob("records/logs%2Fshort/*.json")
    assert "the password is [redacted]" in archived.read_text()
    assert not [path for path in daemon.state.rglob("*.json") if "hunter22" in path.read_text()]
    assert "Traceback" not in daemon.read_log()


def test_a_run_that_died_with_its_daemon_is_unknown_and_blocks_nothing(daemon):
    daemon.start_jobs(LONG)
    assert daemon.request("POST", "/jobs/long/start")[0] == 200
    daemon.wait_until((daemon.directory / "pid").exists, "the long run")
    pid = int((daemon.directory / "pid").read_text())
    wait_for_run_list(daemon.directory, '"job":"long"')
    daemon.kill()
    os.kill(pid, signal.SIGKILL)
    daemon.start_jobs(LONG)
    daemon.wait_until(lambda: daemon.outcomes("long") == ["unknown"], "the row")
    assert daemon.request("POST", "/jobs/long/start")[0] == 200
    daemon.wait_until(lambda: (daemon.directory / "pid").read_text().strip() != str(pid), "the next run")


EACH_SECOND = """\
  - name: tick
    command: 'echo $CRONSTABLE_CATCHUP $CRONSTABLE_SCHEDULED_AT >> stamps'
    schedule: '* * * * * * *'
    onMissed: run-all
"""


def read_scheduled_times(stamps):
    """Return the scheduled times in the stamps file, in file order."""
    lines = stamps.read_text().splitlines() if stamps.exists() else []
    return [int(datetime.fromisoformat(line.split()[1]).timestamp()) for line in lines]


def test_missed_occurrences_are_caught_up_once(daemon):
    stamps = daemon.directory / "stamps"
    simulate_outage(daemon, stamps)
    before = len(read_scheduled_times(stamps))
    daemon.start_jobs(EACH_SECOND)

    def has_caught_up():
        late = [line.startswith("1") for line in stamps.read_text().splitlines()[before:]]
        return sum(late) >= 3 and not late[-1]

    daemon.wait_until(has_caught_up, "the missed runs, and runs on time after them")
    daemon.stop()
    times = read_scheduled_times(stamps)
    assert len(times) == len(set(times)), times
    caught = [at for at, line in zip(times, stamps.read_text().splitlines(), strict=True) if line.startswith("1")]
    assert caught == sorted(caught)
    gaps = [later - earlier for earlier, later in itertools.pairwise(sorted(times))]
    # The kill may lose one occurrence that was decided but not yet spawned.
    assert sum(gap > 1 for gap in gaps) <= 1, times


def simulate_outage(daemon, stamps):
    """Run a daemon, kill it and wait four seconds."""
    before = len(read_scheduled_times(stamps))
    daemon.start_jobs(EACH_SECOND)

    def is_settled():
        found = read_scheduled_times(stamps)
        return len(found) >= before + 3 and daemon.read_watermark("tick") == found[-1] == int(time.time())

    # A kill between a spawn and its watermark would repeat that occurrence, so check again on the frozen daemon.
    while True:
        daemon.wait_until(is_settled, "three runs and their watermark")
        daemon.process.send_signal(signal.SIGSTOP)
        if is_settled():
            break
        daemon.process.send_signal(signal.SIGCONT)
    daemon.kill()
    end = time.time() + 4
    daemon.wait_until(lambda: time.time() > end, "four seconds without a daemon")


@contextlib.contextmanager
def block_access(directory):
    """Block all access below ``directory`` by mounting a FUSE file system that never answers."""
    fuse, libc = os.open("/dev/fuse", os.O_RDWR), ctypes.CDLL(None, use_errno=True)
    try:
        options = f"fd={fuse},rootmode=40000,user_id=0,group_id=0".encode()
        if libc.mount(b"nobody", bytes(directory), b"fuse", 0, options):
            raise OSError(ctypes.get_errno(), "mount", str(directory))
        try:
            yield
        finally:
            # Closing the device makes the blocked calls fail, so that they return.
            os.close(fuse)
            fuse = -1
            libc.umount2(bytes(directory), 2)
    finally:
        if fuse >= 0:
            os.close(fuse)


@pytest.mark.skipif(os.geteuid() != 0 or not os.path.exists("/dev/fuse"), reason="mounting needs root and /dev/fuse")
def test_runs_start_while_the_store_hangs(daemon):
    daemon.may_fork = False  # The interpreter's exit is tested too.
    daemon.start_jobs(EACH_SECOND)
    daemon.wait_until(lambda: list(daemon.state.glob("records/catchup%2Ftick/*.json")), "the first watermark")
    stamps = daemon.directory / "stamps"
    with block_access(daemon.state / "records"):
        before = len(read_scheduled_times(stamps))
        daemon.wait_until(lambda: "state: the store failed" in daemon.read_log(), "the daemon to notice")
        daemon.wait_until(lambda: len(read_scheduled_times(stamps)) >= before + 4, "four runs")
        assert daemon.request("GET", "/readyz")[0] == 200
    daemon.stop()


def test_denied_permissions_lose_no_stored_record_and_no_run(daemon):
    """Make the store unreadable, then unwritable, then unwritable for one job, and restore it each time."""
    stamps, records = daemon.directory / "stamps", daemon.state / "records"

    def read_stream(stream):
        return {path.name: path.read_bytes() for path in records.glob(f"{stream}/*.json")}

    def rows():
        data = (json.loads(raw.splitlines()[0])["data"] for raw in read_stream("runs%2Ftick").values())
        return {str(row["scheduledAt"]) for row in data if row["outcome"] == "success"}

    def has_rows(expected):
        return expected <= rows()

    def fetch_state(key):
        status, answer = daemon.request("GET", "/state")
        return answer[key] if status == 200 else None

    daemon.start_jobs(EACH_SECOND, python_options=("-c", DROP_CAPABILITIES))
    daemon.wait_until(lambda: len(rows()) >= 2, "the first rows")
    for directory, mode in ((daemon.state, 0), (daemon.state / "tmp", 0o500)):
        before, began, recoveries = (
            read_stream("runs%2Ftick"),
            len(read_scheduled_times(stamps)),
            daemon.read_log().count(RECOVERY_MESSAGE),
        )
        directory.chmod(mode)
        daemon.wait_until(lambda: "Permission denied" in (fetch_state("error") or ""), "the permission error")
        daemon.wait_until(partial(has_run, stamps, began + 3), "runs without a store")
        assert daemon.request("GET", "/readyz")[0] == 200
        directory.chmod(0o700)
        daemon.wait_for_log(RECOVERY_MESSAGE, recoveries + 1)
        wanted = {str(at) for at in read_scheduled_times(stamps)}
        daemon.wait_until(partial(has_rows, wanted), "the rows of all runs, also of those that had to wait")
        assert before.items() <= read_stream("runs%2Ftick").items()

    before = read_stream("runs%2Ftick")
    (records / "runs%2Ftick").chmod(0o500)
    # Only this stream is unwritable. Its records wait, while other streams continue.
    daemon.wait_until(partial(has_run, stamps, len(read_scheduled_times(stamps)) + 3), "runs without rows")
    mark = daemon.read_watermark("tick")
    daemon.wait_until(lambda: daemon.read_watermark("tick") > mark, "the watermark to go on")
    (records / "runs%2Ftick").chmod(0o700)
    daemon.wait_until(partial(has_rows, {str(at) for at in read_scheduled_times(stamps)}), "the rows that waited")
    assert not fetch_state("dropped_writes")
    assert before.items() <= read_stream("runs%2Ftick").items()

    # An unreadable record hides only its own row, and only while it is unreadable.
    victim = max(records.glob("runs%2Ftick/*.json"))
    victim.chmod(0)
    daemon.wait_until(
        lambda: daemon.outcomes("tick") and "cannot be read: Permission denied" in daemon.read_log(), "the gap"
    )
    assert fetch_state("error") is None
    victim.chmod(0o600)
    daemon.stop()
    assert "Traceback" not in daemon.read_log()
    times = read_scheduled_times(stamps)
    assert len(times) == len(set(times)) == times[-1] - times[0] + 1, "a run that was missed or doubled"


RECOVERY_MESSAGE = "the store answers again"


def has_run(stamps, count):
    return len(read_scheduled_times(stamps)) >= count


FAILING = """\
  - name: bad
    command: exit 3
    schedule: '@yearly'
    onFailure:
      retry: {maximumRetries: 5, initialDelay: 600, maximumDelay: 600, backoffMultiplier: 1}
"""


def test_a_store_added_by_a_reload_persists_retries(daemon):
    daemon.start(f"jobs:\n{FAILING}")
    daemon.reload(f"state: {{path: {daemon.directory / 'state'}}}\njobs:\n{FAILING}")
    daemon.wait_until(daemon.state.exists, "the store to be opened")
    daemon.wait_until(lambda: daemon.request("POST", "/jobs/bad/start")[0] in (200, 202), "the job to be started")
    daemon.wait_until(lambda: list(daemon.state.glob("records/retr*bad*/*.json")), "the stored retry")
    daemon.stop()


BOOT = """\
  - {name: once, command: echo once >> stamps, schedule: '@reboot'}
  - {name: stays, command: echo stays >> stamps; exec sleep 300, schedule: '@reboot'}
"""


def test_a_restarted_daemon_does_not_repeat_reboot_jobs(daemon):
    (stamps := daemon.directory / "stamps").touch()
    daemon.start_jobs(BOOT)
    daemon.wait_until(lambda: len(stamps.read_text().split()) >= 2, "both runs")
    daemon.kill()
    daemon.start()
    daemon.wait_for_log("job once: @reboot already ran since this boot")
    daemon.wait_for_log("job stays: @reboot")
    assert sorted(stamps.read_text().split()) == ["once", "stays"]
